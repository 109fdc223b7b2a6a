//! The places that hold backups: this host's file system, and object storage.

mod bucket;
mod cloud;
mod encryption;
mod google;
mod local;
mod transfer;

use std::fmt;
use std::io::Read;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::SystemTime;

use anyhow::{Context, Result, ensure};

pub(crate) use self::bucket::CLAIM;

/// The context of a storage error. Transient ones have been retried already.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(crate) struct StoreError(String);

#[derive(Debug, Clone)]
pub(crate) struct FileInfo {
    pub(crate) name: String,
    pub(crate) bytes: u64,
    pub(crate) modified: SystemTime,
}

#[derive(Debug, Default)]
pub(crate) struct Listing {
    pub(crate) files: Vec<FileInfo>,
    pub(crate) directories: Vec<String>,
}

impl Listing {
    pub(crate) fn file(&self, name: &str) -> Option<&FileInfo> {
        self.files.iter().find(|it| it.name == name)
    }
}

fn is_between(name: &str, after: Option<&str>, before: Option<&str>) -> bool {
    after.is_none_or(|after| after < name) && before.is_none_or(|before| name < before)
}

/// [`Location`] documents the methods.
trait Store: Send + Sync {
    fn url_prefix(&self) -> &str;
    fn list(&self, dir: &Path) -> Result<Listing>;
    /// May also return files outside the bounds.
    fn list_between(
        &self,
        dir: &Path,
        after: Option<&str>,
        before: Option<&str>,
    ) -> Result<Vec<FileInfo>>;
    fn claim(&self, dir: &Path) -> Result<()>;
    fn size(&self, file: &Path) -> Result<Option<u64>>;
    fn open(&self, file: &Path, size: u64) -> Result<Box<dyn Read>>;
    fn create(&self, file: &Path, expected_bytes: u64) -> Result<Box<dyn Sink>>;
    fn put(&self, file: &Path, bytes: &[u8]) -> Result<()>;
    fn delete(&self, dir: &Path, names: &[&str]) -> Result<()>;
}

/// A new file, which is discarded unless it is finished.
trait Sink {
    fn write(&mut self, bytes: &[u8]) -> Result<()>;
    fn finish(&mut self) -> Result<()>;
}

/// A file or a directory. In a bucket, a directory is a prefix.
#[derive(Clone)]
pub(crate) struct Location {
    store: Arc<dyn Store>,
    path: PathBuf,
}

impl fmt::Display for Location {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}", self.store.url_prefix(), self.path.display())
    }
}

impl PartialEq for Location {
    fn eq(&self, other: &Location) -> bool {
        let [own, theirs] =
            [&self.path, &other.path].map(|path| path.strip_prefix(".").unwrap_or(path));
        self.store.url_prefix() == other.store.url_prefix() && own == theirs
    }
}

impl Location {
    /// Takes a path, or the URL of object storage.
    pub(crate) fn parse(text: &Path) -> Result<Location> {
        let Some((scheme, rest)) = text.to_str().and_then(|it| it.split_once("://")) else {
            ensure!(
                text.exists()
                    || !["s3:", "gs:", "az:"]
                        .iter()
                        .any(|it| text.to_string_lossy().starts_with(it)),
                "a URL has two slashes, as in s3://bucket/path"
            );
            return Ok(Location {
                store: Arc::new(local::Local),
                path: text.to_owned(),
            });
        };
        let (name, path) = rest.split_once('/').unwrap_or((rest, ""));
        ensure!(
            !rest.contains(['?', '#']) && !name.contains(':'),
            "a backup's URL has only a bucket and a path; the endpoint and the credentials come from the \
             environment, and --node names the deployment"
        );
        let bucket =
            bucket::Bucket::new(cloud::connect(scheme, name)?, format!("{scheme}://{name}/"))?;
        Ok(Location {
            store: Arc::new(bucket),
            path: path.trim_matches('/').into(),
        })
    }

    pub(crate) fn join(&self, name: &str) -> Location {
        Location {
            store: self.store.clone(),
            path: self.path.join(name),
        }
    }

    /// Returns the parent directory and the name in it.
    pub(crate) fn split(&self) -> Option<(Location, &str)> {
        let mut path = self.path.parent()?;
        if path == Path::new("") && self.store.url_prefix().is_empty() {
            path = Path::new(".");
        }
        let parent = Location {
            store: self.store.clone(),
            path: path.to_owned(),
        };
        Some((parent, self.path.file_name()?.to_str()?))
    }

    fn attempt<T>(&self, verb: &str, result: Result<T>) -> Result<T> {
        result.with_context(|| StoreError(format!("cannot {verb} {self}")))
    }

    /// Lists a directory in the order of the names. One that does not exist is empty.
    pub(crate) fn list(&self) -> Result<Listing> {
        let mut listing = self.attempt("list", self.store.list(&self.path))?;
        listing.files.sort_by(|a, b| a.name.cmp(&b.name));
        listing.directories.sort();
        Ok(listing)
    }

    /// Lists the files whose names are strictly between two bounds, in order.
    pub(crate) fn list_between(
        &self,
        after: Option<&str>,
        before: Option<&str>,
    ) -> Result<Vec<FileInfo>> {
        let mut files = self.attempt("list", self.store.list_between(&self.path, after, before))?;
        files.retain(|file| is_between(&file.name, after, before));
        files.sort_by(|a, b| a.name.cmp(&b.name));
        Ok(files)
    }

    /// Creates a directory in which no other process can overwrite this one's files.
    pub(crate) fn claim(&self) -> Result<()> {
        self.attempt("create", self.store.claim(&self.path))
    }

    /// Returns `None` unless this is a regular file.
    pub(crate) fn size(&self) -> Result<Option<u64>> {
        self.attempt("read", self.store.size(&self.path))
    }

    /// Streams a file of known size.
    pub(crate) fn open(&self, size: u64) -> Result<Box<dyn Read>> {
        self.attempt("read", self.store.open(&self.path, size))
    }

    /// Reads a file of known size into memory.
    pub(crate) fn read(&self, size: u64, size_max: u64) -> Result<Vec<u8>> {
        ensure!(size <= size_max, "{self} is too large");
        let mut bytes = Vec::with_capacity(size as usize);
        let result = self.open(size)?.take(size).read_to_end(&mut bytes);
        self.attempt("read", result.map(|_| bytes).map_err(Into::into))
    }

    /// Creates a durable file from what `produce` passes to its argument. A failure leaves no file.
    /// `expected_bytes` is a rough estimate of its size.
    pub(crate) fn write_with(
        &self,
        expected_bytes: u64,
        produce: impl FnOnce(&mut dyn FnMut(&[u8]) -> Result<()>) -> Result<()>,
    ) -> Result<()> {
        let mut sink = self.attempt("write", self.store.create(&self.path, expected_bytes))?;
        produce(&mut |bytes| self.attempt("write", sink.write(bytes)))?;
        self.attempt("write", sink.finish())
    }

    /// Creates a durable file atomically.
    pub(crate) fn put(&self, bytes: &[u8]) -> Result<()> {
        self.attempt("write", self.store.put(&self.path, bytes))
    }

    /// Deletes files of this directory in any order, and the directory once it is empty.
    pub(crate) fn delete(&self, names: &[&str]) -> Result<()> {
        self.attempt("delete from", self.store.delete(&self.path, names))
    }
}
