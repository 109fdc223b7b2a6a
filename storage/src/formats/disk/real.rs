//! The [`Disk`] implementation for the real file system.
//!
//! Files are opened through `spare::open`, which falls back on reserved file descriptors if the process has run out.

use std::fs::{self, File, OpenOptions};
use std::io::{self, BufRead, BufReader, Seek, SeekFrom, Write};
use std::path::Path;

use almandine_platform::fs::{
    FileAccess, open_dir, rename, sync_all, sync_data, sync_dir, sync_file,
};

use super::spare;
use super::{Disk, DiskDir, DiskFile};

/// Bytes read at a time.
const READ_BUFFER: usize = 1 << 18;
/// The kernel caches a larger write as one unit, all of which each later fsync would have to visit.
const AHEAD_PART: usize = 16 << 10;

/// The host's file system.
#[derive(Debug, Clone, Copy, Default)]
pub struct RealDisk;

impl Disk for RealDisk {
    type File = File;
    type Reader = BufReader<File>;
    type Dir = File;

    fn create(&self, path: &Path) -> io::Result<File> {
        spare::open(|| File::create(path))
    }

    fn append(&self, path: &Path) -> io::Result<File> {
        let mut file = open_to_write(path)?;
        file.seek(SeekFrom::End(0))?;
        Ok(file)
    }

    fn read(&self, path: &Path) -> io::Result<BufReader<File>> {
        let file = spare::open(|| File::open(path))?;
        Ok(BufReader::with_capacity(READ_BUFFER, file))
    }

    fn length(&self, path: &Path) -> io::Result<u64> {
        Ok(fs::metadata(path)?.len())
    }

    fn truncate(&self, path: &Path, length: u64) -> io::Result<()> {
        let file = open_to_write(path)?;
        file.set_len(length)?;
        sync_all(&file)
    }

    fn sync_file(&self, path: &Path) -> io::Result<()> {
        spare::open(|| sync_file(path))
    }

    fn write_again(&self, path: &Path, position: u64) -> io::Result<()> {
        let (mut source, mut target) = (self.read(path)?, open_to_write(path)?);
        source.seek(SeekFrom::Start(position))?;
        target.seek(SeekFrom::Start(position))?;
        // `io::copy` could let the file system share the blocks instead of writing them.
        loop {
            let bytes = source.fill_buf()?;
            if bytes.is_empty() {
                return Ok(());
            }
            Write::write_all(&mut target, bytes)?;
            let count = bytes.len();
            source.consume(count);
        }
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        if let Some(access) = FileAccess::at(to)? {
            access.apply(from)?;
        }
        rename(from, to)
    }

    fn copy_access(&self, model: &Path, path: &Path) -> io::Result<()> {
        // A read-only model must not keep the node from appending after a restart.
        FileAccess::at(model)?.map_or(Ok(()), |access| access.writable().apply(path))
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        fs::remove_file(path)
    }

    fn exists(&self, path: &Path) -> bool {
        path.exists()
    }

    fn create_dir(&self, path: &Path) -> io::Result<()> {
        match fs::create_dir(path) {
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Ok(()),
            Err(error) => Err(error),
            // Files in the directory are durable only if its entry in the parent is.
            Ok(()) => super::sync_parent(path),
        }
    }

    fn open_dir(&self, path: &Path) -> io::Result<File> {
        spare::open(|| open_dir(path))
    }
}

fn open_to_write(path: &Path) -> io::Result<File> {
    spare::open(|| OpenOptions::new().write(true).open(path))
}

impl DiskDir for File {
    fn sync_entries(&self) -> io::Result<()> {
        sync_dir(self)
    }
}

impl DiskFile for File {
    fn write_all(&self, bytes: &[u8]) -> io::Result<()> {
        Write::write_all(&mut &*self, bytes)
    }

    fn write_ahead(&self, bytes: &[u8]) -> io::Result<()> {
        let position = (&*self).stream_position()?;
        for part in bytes.chunks(AHEAD_PART) {
            DiskFile::write_all(self, part)?;
        }
        (&*self).seek(SeekFrom::Start(position)).map(drop)
    }

    fn sync(&self) -> io::Result<()> {
        sync_data(self)
    }

    fn set_len(&self, length: u64) -> io::Result<()> {
        self.set_len(length)?;
        (&*self).seek(SeekFrom::Start(length)).map(|_| ())
    }
}
