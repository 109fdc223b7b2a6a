//! Opens and writes the file of a log, which may be a descriptor that the process has inherited.

use std::fs::File;
use std::io::{self, ErrorKind, Write};
use std::path::Path;
use std::time::Duration;

use almandine_platform::fs::{FileAccess, inherited_output};

const RETRY: Duration = Duration::from_millis(1);

/// Opens `path` for appending.
pub(super) fn open(path: &Path) -> io::Result<File> {
    inherited_output(path).unwrap_or_else(|| File::options().create(true).append(true).open(path))
}

/// Opens `path` after a rotation. A new file gets the permissions of the `rotated` one, so a log shipper can still read it.
pub(super) fn reopen(path: &Path, rotated: &File) -> io::Result<File> {
    let is_new = !path.try_exists()?;
    let file = open(path)?;
    if is_new && let Some(access) = FileAccess::of(&rotated.metadata()?) {
        access.writable().apply(path)?;
    }
    Ok(file)
}

/// Writes all bytes. It also waits for a descriptor that the parent has made non-blocking, so that no line is torn.
pub(super) fn write_all(mut file: &File, mut bytes: &[u8]) -> io::Result<()> {
    while !bytes.is_empty() {
        match file.write(bytes) {
            Ok(0) => return Err(ErrorKind::WriteZero.into()),
            Ok(written) => bytes = &bytes[written..],
            Err(error) if error.kind() == ErrorKind::WouldBlock => std::thread::sleep(RETRY),
            Err(error) if error.kind() == ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    Ok(())
}
