//! Opens and writes the file of a log, which may be a descriptor that the process has inherited.

use std::fs::File;
use std::io::{self, ErrorKind, Write};
use std::path::Path;
use std::time::Duration;

use almandine_platform::fs::{inherited_output, options_with_mode};

const RETRY: Duration = Duration::from_millis(1);

/// Opens `path` for appending. A new file gets `mode`.
pub(super) fn open(path: &Path, mode: u32) -> io::Result<File> {
    inherited_output(path)
        .unwrap_or_else(|| options_with_mode(mode).create(true).append(true).open(path))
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
