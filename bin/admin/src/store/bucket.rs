//! Blocking access to object storage.

use std::io::Read;
use std::path::{MAIN_SEPARATOR, Path};
use std::sync::Arc;
use std::time::{Instant, SystemTime};
use std::{future, iter, process, thread};

use anyhow::{Result, anyhow, ensure};
use futures_util::{StreamExt, TryStreamExt, stream};
use object_store::client::{HttpError, HttpErrorKind};
use object_store::path::Path as Key;
use object_store::{Error, ObjectMeta, ObjectStore, ObjectStoreExt, PutMode};
use tokio::runtime::{Builder, Handle};

use super::cloud::{Client, RETRY};
use super::transfer::{Download, Upload};
use super::{FileInfo, Listing, Sink, Store, is_between};

/// The object that reserves a prefix for one process.
pub(crate) const CLAIM: &str = "claim";
/// The most objects that S3 deletes in one request.
const DELETE_MAX: usize = 1000;
/// Ends the URL of an S3 directory bucket, whose listings have no order.
const UNORDERED_SUFFIX: &str = "--x-s3/";

#[derive(Clone)]
pub(super) struct Bucket {
    client: Arc<Client>,
    pub(super) runtime: Handle,
    url: String,
}

impl Bucket {
    pub(super) fn new(client: Client, url: String) -> Result<Bucket> {
        let driver = Builder::new_current_thread().enable_all().build()?;
        let runtime = driver.handle().clone();
        // Transfers advance while their callers do other work.
        thread::spawn(move || driver.block_on(future::pending::<()>()));
        Ok(Bucket {
            client: Arc::new(client),
            runtime,
            url,
        })
    }

    pub(super) fn wait<T>(&self, request: impl Future<Output = Result<T, Error>>) -> Result<T> {
        self.runtime.block_on(request).map_err(describe)
    }

    pub(super) fn client(&self) -> &Arc<dyn ObjectStore> {
        self.client.current()
    }

    /// Repeats requests whose reply is lost. The library does that only for those that it knows to be idempotent.
    fn repeat<T>(&self, requests: impl AsyncFn() -> Result<T, Error>) -> Result<T> {
        let mut first_failure = None;
        loop {
            match self.runtime.block_on(requests()) {
                Err(error)
                    if is_unanswered(&error)
                        && first_failure.get_or_insert_with(Instant::now).elapsed()
                            < RETRY.retry_timeout =>
                {
                    thread::sleep(RETRY.backoff.init_backoff);
                }
                result => return result.map_err(describe),
            }
        }
    }
}

fn is_unanswered(error: &(dyn std::error::Error + 'static)) -> bool {
    iter::successors(Some(error), |error| error.source())
        .filter_map(|cause| cause.downcast_ref::<HttpError>())
        .any(|cause| {
            matches!(
                cause.kind(),
                HttpErrorKind::Timeout | HttpErrorKind::Interrupted
            )
        })
}

fn name(key: &Key) -> String {
    key.filename().unwrap_or_default().to_owned()
}

fn file_info(object: &ObjectMeta) -> FileInfo {
    FileInfo {
        name: name(&object.location),
        bytes: object.size,
        modified: object.last_modified.into(),
    }
}

/// Shortens an error: the library repeats each cause, and quotes a server's entire XML reply.
pub(super) fn describe(error: Error) -> anyhow::Error {
    let text = error.to_string();
    let element = |name: &str| {
        Some(
            text.split_once(&format!("<{name}>"))?
                .1
                .split_once(['<', '\n'])?
                .0,
        )
    };
    if let (Some(code), Some(message)) = (element("Code"), element("Message")) {
        return anyhow!("{code}: {message}");
    }
    // The query of a URL may hold a shared access signature.
    let words = text
        .split_whitespace()
        .map(|word| word.split_once('?').map_or(word, |it| it.0));
    let text = Vec::from_iter(words).join(" ");
    match anyhow::Error::new(error)
        .root_cause()
        .downcast_ref::<std::io::Error>()
    {
        Some(cause) => anyhow!("{text}: {cause}"),
        None => anyhow!(text),
    }
}

fn key(path: &Path) -> Result<Key> {
    Ok(Key::parse(
        path.to_string_lossy().replace(MAIN_SEPARATOR, "/"),
    )?)
}

impl Store for Bucket {
    fn url_prefix(&self) -> &str {
        &self.url
    }

    fn list(&self, dir: &Path) -> Result<Listing> {
        let dir = key(dir)?;
        let found = self.wait(self.client().list_with_delimiter(Some(&dir)))?;
        // Web consoles represent an empty folder as an object.
        let files = found.objects.iter().filter(|it| it.location != dir);
        Ok(Listing {
            files: files.map(file_info).collect(),
            directories: found.common_prefixes.iter().map(name).collect(),
        })
    }

    fn list_between(
        &self,
        dir: &Path,
        after: Option<&str>,
        before: Option<&str>,
    ) -> Result<Vec<FileInfo>> {
        if self.url.ends_with(UNORDERED_SUFFIX) {
            return Ok(self.list(dir)?.files);
        }
        let prefix = key(dir)?;
        let depth = prefix.parts().count() + 1;
        let objects = match after {
            Some(after) => self
                .client()
                .list_with_offset(Some(&prefix), &key(&dir.join(after))?),
            None => self.client().list(Some(&prefix)),
        };
        // A page is requested only when the one before it has been read.
        let files = objects
            .try_filter(|object| future::ready(object.location.parts().count() == depth))
            .map_ok(|object| file_info(&object))
            .try_take_while(|file| future::ready(Ok(is_between(&file.name, None, before))));
        self.wait(files.try_collect())
    }

    fn claim(&self, dir: &Path) -> Result<()> {
        let claim = key(&dir.join(CLAIM))?;
        let token = format!(
            "{} {}\n",
            process::id(),
            SystemTime::UNIX_EPOCH.elapsed()?.as_nanos()
        );
        let create = async |client: &Arc<dyn ObjectStore>| {
            match client
                .put_opts(&claim, token.clone().into(), PutMode::Create.into())
                .await
            {
                // A retry finds this process's own claim.
                Ok(_) | Err(Error::AlreadyExists { .. }) => Ok(()),
                // AWS_CONDITIONAL_PUT=disabled, for servers that lack it.
                Err(Error::NotImplemented { .. }) => {
                    client.put(&claim, token.clone().into()).await.map(drop)
                }
                Err(error) => Err(error),
            }
        };
        // This also finds out whether the multipart uploads that follow need checksums.
        self.repeat(async || self.client.upload(&create).await)?;
        let stored = self.wait(async { self.client().get(&claim).await?.bytes().await })?;
        ensure!(stored == token, "another backup is being written there");
        Ok(())
    }

    fn size(&self, file: &Path) -> Result<Option<u64>> {
        let file = key(file)?;
        if file.filename().is_none() {
            return Ok(None);
        }
        match self.runtime.block_on(self.client().head(&file)) {
            // Some servers represent a directory as an empty object.
            Ok(found) => Ok(Some(found.size).filter(|&size| size > 0)),
            Err(Error::NotFound { .. }) => Ok(None),
            Err(error) => Err(describe(error)),
        }
    }

    fn open(&self, file: &Path, size: u64) -> Result<Box<dyn Read>> {
        Ok(Box::new(Download::new(self.clone(), key(file)?, size)))
    }

    fn create(&self, file: &Path, expected_bytes: u64) -> Result<Box<dyn Sink>> {
        Ok(Box::new(Upload::start(
            self.clone(),
            key(file)?,
            expected_bytes,
        )?))
    }

    fn put(&self, file: &Path, bytes: &[u8]) -> Result<()> {
        let file = key(file)?;
        self.wait(
            self.client
                .upload(async |client| client.put(&file, bytes.to_vec().into()).await),
        )
        .map(drop)
    }

    fn delete(&self, dir: &Path, names: &[&str]) -> Result<()> {
        let keys = names
            .iter()
            .map(|name| key(&dir.join(name)))
            .collect::<Result<Vec<_>>>()?;
        keys.chunks(DELETE_MAX).try_for_each(|keys| {
            self.repeat(async || {
                let mut results = self
                    .client()
                    .delete_stream(stream::iter(Vec::from(keys)).map(Ok).boxed());
                while let Some(result) = results.next().await {
                    if !matches!(result, Err(Error::NotFound { .. })) {
                        result?;
                    }
                }
                Ok(())
            })
        })
    }
}
