//! Blocking access to object storage.

use std::io::Read;
use std::path::{MAIN_SEPARATOR, Path};
use std::sync::Arc;
use std::time::SystemTime;
use std::{future, process, thread};

use anyhow::{Result, anyhow, ensure};
use futures_util::{StreamExt, stream};
use object_store::path::Path as Key;
use object_store::{Error, ObjectStore, ObjectStoreExt, PutMode};
use tokio::runtime::{Builder, Handle};

use super::transfer::{Download, Upload};
use super::{FileInfo, Listing, Sink, Store};

/// The object that reserves a prefix for one process.
pub(crate) const CLAIM: &str = "claim";

#[derive(Clone)]
pub(super) struct Bucket {
    pub(super) client: Arc<dyn ObjectStore>,
    pub(super) runtime: Handle,
    url: String,
}

impl Bucket {
    pub(super) fn new(client: Arc<dyn ObjectStore>, url: String) -> Result<Bucket> {
        let driver = Builder::new_current_thread().enable_all().build()?;
        let runtime = driver.handle().clone();
        // Transfers advance while their callers do other work.
        thread::spawn(move || driver.block_on(future::pending::<()>()));
        Ok(Bucket {
            client,
            runtime,
            url,
        })
    }

    pub(super) fn wait<T>(&self, request: impl Future<Output = Result<T, Error>>) -> Result<T> {
        self.runtime.block_on(request).map_err(describe)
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
        let found = self.wait(self.client.list_with_delimiter(Some(&dir)))?;
        let name = |key: &Key| key.filename().unwrap_or_default().to_owned();
        // Web consoles represent an empty folder as an object.
        let files = found.objects.iter().filter(|it| it.location != dir);
        Ok(Listing {
            files: files
                .map(|it| FileInfo {
                    name: name(&it.location),
                    bytes: it.size,
                    modified: it.last_modified.into(),
                })
                .collect(),
            directories: found.common_prefixes.iter().map(name).collect(),
        })
    }

    fn claim(&self, dir: &Path) -> Result<()> {
        let claim = key(&dir.join(CLAIM))?;
        let token = format!(
            "{} {}\n",
            process::id(),
            SystemTime::UNIX_EPOCH.elapsed()?.as_nanos()
        );
        let stored = self.wait(async {
            match self
                .client
                .put_opts(&claim, token.clone().into(), PutMode::Create.into())
                .await
            {
                // A retry finds this process's own claim.
                Ok(_) | Err(Error::AlreadyExists { .. }) => {}
                // AWS_CONDITIONAL_PUT=disabled, for servers that lack it.
                Err(Error::NotImplemented { .. }) => {
                    drop(self.client.put(&claim, token.clone().into()).await?)
                }
                Err(error) => return Err(error),
            }
            self.client.get(&claim).await?.bytes().await
        })?;
        ensure!(stored == token, "another backup is being written there");
        Ok(())
    }

    fn size(&self, file: &Path) -> Result<Option<u64>> {
        let file = key(file)?;
        if file.filename().is_none() {
            return Ok(None);
        }
        match self.runtime.block_on(self.client.head(&file)) {
            // Some servers represent a directory as an empty object.
            Ok(found) => Ok(Some(found.size).filter(|&size| size > 0)),
            Err(Error::NotFound { .. }) => Ok(None),
            Err(error) => Err(describe(error)),
        }
    }

    fn open(&self, file: &Path, size: u64) -> Result<Box<dyn Read>> {
        Ok(Box::new(Download::new(self.clone(), key(file)?, size)))
    }

    fn create(&self, file: &Path) -> Result<Box<dyn Sink>> {
        Ok(Box::new(Upload::start(self.clone(), &key(file)?)?))
    }

    fn put(&self, file: &Path, bytes: &[u8]) -> Result<()> {
        self.wait(self.client.put(&key(file)?, bytes.to_vec().into()))
            .map(drop)
    }

    fn delete(&self, dir: &Path, names: &[&str]) -> Result<()> {
        let keys = names
            .iter()
            .map(|name| key(&dir.join(name)))
            .collect::<Result<Vec<_>>>()?;
        self.wait(async {
            let mut results = self
                .client
                .delete_stream(stream::iter(keys).map(Ok).boxed());
            while let Some(result) = results.next().await {
                if !matches!(result, Err(Error::NotFound { .. })) {
                    result?;
                }
            }
            Ok(())
        })
    }
}
