//! This host's file system. Files are readable only by their owner.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Read, Write};
use std::path::{Path, PathBuf};

use almandine_platform::fs::sync_all;
use almandine_storage::formats::disk::{replace_file, sync_parent};
use anyhow::Result;

use super::{FileInfo, Listing, Sink, Store, is_between};

pub(super) struct Local;

fn if_found<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        other => other.map(Some),
    }
}

fn list_matching(dir: &Path, is_wanted: impl Fn(&str) -> bool) -> Result<Listing> {
    let mut listing = Listing::default();
    for entry in if_found(fs::read_dir(dir))?.into_iter().flatten() {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().into_owned();
        if !is_wanted(&name) {
            continue;
        }
        match if_found(fs::metadata(entry.path()))? {
            Some(found) if found.is_dir() => listing.directories.push(name),
            Some(found) => listing.files.push(FileInfo {
                name,
                bytes: found.len(),
                modified: found.modified()?,
            }),
            None => {}
        }
    }
    Ok(listing)
}

impl Store for Local {
    fn url_prefix(&self) -> &str {
        ""
    }

    fn list(&self, dir: &Path) -> Result<Listing> {
        list_matching(dir, |_| true)
    }

    fn list_between(
        &self,
        dir: &Path,
        after: Option<&str>,
        before: Option<&str>,
    ) -> Result<Vec<FileInfo>> {
        Ok(list_matching(dir, |name| is_between(name, after, before))?.files)
    }

    /// Needs no lock, because [`Store::create`] never replaces a file.
    fn claim(&self, dir: &Path) -> Result<()> {
        let dir = std::path::absolute(dir)?;
        let missing = dir.ancestors().take_while(|path| !path.exists()).count();
        fs::create_dir_all(&dir)?;
        for created in dir.ancestors().take(missing) {
            sync_parent(created)?;
        }
        Ok(())
    }

    fn size(&self, file: &Path) -> Result<Option<u64>> {
        Ok(if_found(fs::metadata(file))?
            .filter(|it| it.is_file())
            .map(|it| it.len()))
    }

    fn open(&self, file: &Path, _: u64) -> Result<Box<dyn Read>> {
        Ok(Box::new(File::open(file)?))
    }

    fn create(&self, path: &Path, _: u64) -> Result<Box<dyn Sink>> {
        let file = fs::File::create_new(path)?;
        Ok(Box::new(NewFile {
            file,
            path: path.to_owned(),
            is_finished: false,
        }))
    }

    fn put(&self, file: &Path, bytes: &[u8]) -> Result<()> {
        Ok(replace_file(file, &[bytes])?)
    }

    fn delete(&self, dir: &Path, names: &[&str]) -> Result<()> {
        // The link may lead to a backup that was moved away to be kept.
        if dir.is_symlink() {
            return Ok(fs::remove_file(dir)?);
        }
        for name in names {
            if_found(fs::remove_file(dir.join(name)))?;
        }
        // Fails while other files remain.
        let _ = fs::remove_dir(dir);
        Ok(())
    }
}

struct NewFile {
    file: File,
    path: PathBuf,
    is_finished: bool,
}

impl Sink for NewFile {
    fn write(&mut self, bytes: &[u8]) -> Result<()> {
        Ok(self.file.write_all(bytes)?)
    }

    fn finish(&mut self) -> Result<()> {
        sync_all(&self.file)?;
        sync_parent(&self.path)?;
        self.is_finished = true;
        Ok(())
    }
}

impl Drop for NewFile {
    fn drop(&mut self) {
        if !self.is_finished {
            // A leftover is harmless: no manifest lists it.
            let _ = fs::remove_file(&self.path);
        }
    }
}
