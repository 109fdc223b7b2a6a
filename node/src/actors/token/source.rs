//! Loads the issuer's keys from a file, or through its discovery document.

use std::error::Error;
use std::fs::File;
use std::io::{self, Read};
use std::iter::successors;
use std::path::{Path, PathBuf};
use std::time::Duration;

use almandine_catalog::params::{Params, sha256_hex, text};
use almandine_storage::formats::disk::replace_file;
use almandine_token::{KeySet, keys_url};
use reqwest::{Certificate, Client};
use tracing::warn;

const DOCUMENT_MAX: usize = 1 << 20;
/// The time for one request. A dead name server costs 5 s for each search domain, and a pod has up to six.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);
/// Web firewalls refuse a request without one.
const USER_AGENT: &str = concat!("almandine/", env!("CARGO_PKG_VERSION"));

#[derive(Debug)]
pub enum Source {
    File(PathBuf),
    Discovery {
        client: Client,
        url: String,
        /// The last keys, for a start while the issuer is down.
        copy: PathBuf,
    },
}

impl Source {
    /// Returns the configured source, and the keys that are available without the network.
    ///
    /// # Errors
    /// Fails if `token-keys-file` or `token-ca-cert-file` is unreadable or invalid.
    pub fn open(params: &Params) -> Result<(Source, KeySet), String> {
        let dir = Path::new(&params.dir);
        let Some(url) = params.discovery_url() else {
            let path = dir.join(&params.token_keys_file);
            let (keys, _) = read_keys(&path).map_err(|it| format!("token-keys-file {it}"))?;
            return Ok((Source::File(path), keys));
        };
        let client = client(params).map_err(|error| match params.token_ca_cert_file.as_str() {
            "" => format!("cannot use the system's CAs; set token-ca-cert-file: {error}"),
            file => format!("token-ca-cert-file {file}: {error}"),
        })?;
        // The name keeps the keys of a former issuer from being used for this one.
        let copy = dir.join(format!(
            "token-keys-{}.json",
            &sha256_hex(url.as_bytes())[..16]
        ));
        let keys = read_keys(&copy)
            .map(|(keys, _)| keys)
            .unwrap_or_else(|error| {
                if copy.exists() {
                    warn!(error, "Cannot read the stored keys of the token issuer");
                }
                KeySet::default()
            });
        Ok((Source::Discovery { client, url, copy }, keys))
    }

    /// The least time between two loads.
    pub(super) fn pause(&self) -> Duration {
        match self {
            Source::File(_) => Duration::from_millis(100),
            Source::Discovery { .. } => Duration::from_secs(10),
        }
    }

    /// The time until the next regular load, which notices a withdrawn key.
    pub(super) fn interval(&self, has_failed: bool) -> Duration {
        match self {
            Source::File(_) => Duration::from_secs(2),
            Source::Discovery { .. } if has_failed => self.pause(),
            Source::Discovery { .. } => Duration::from_secs(300),
        }
    }

    /// Returns the keys, and their text.
    pub(super) async fn load(&self) -> Result<(KeySet, Vec<u8>), String> {
        let (client, url) = match self {
            Source::File(path) => return read_keys(path),
            Source::Discovery { client, url, .. } => (client, url),
        };
        let fetch = async {
            let text = get(client, &keys_url(&get(client, url).await?)?).await?;
            Ok((KeySet::parse(&text)?, text))
        };
        fetch
            .await
            .map_err(|error: String| format!("{url}: {error}"))
    }

    pub(super) fn store(&self, text: &[u8]) {
        if let Source::Discovery { copy, .. } = self
            && let Err(error) = replace_file(copy, &[text])
        {
            warn!(%error, "Cannot store the keys of the token issuer; after a restart, tokens will need the issuer");
        }
    }
}

fn read_keys(path: &Path) -> Result<(KeySet, Vec<u8>), String> {
    let read = || {
        let mut bytes = Vec::new();
        File::open(path)?
            .take(DOCUMENT_MAX as u64)
            .read_to_end(&mut bytes)?;
        let decoded = text::decoded(&bytes).map_err(|it| io::Error::other(it.to_string()))?;
        let keys = KeySet::parse(&decoded).map_err(io::Error::other)?;
        Ok((keys, bytes))
    };
    read().map_err(|error: io::Error| format!("{}: {error}", path.display()))
}

fn client(params: &Params) -> Result<Client, String> {
    let mut builder = Client::builder()
        .https_only(true)
        .pool_max_idle_per_host(0)
        .timeout(REQUEST_TIMEOUT)
        .user_agent(USER_AGENT);
    if !params.token_ca_cert_file.is_empty() {
        let path = Path::new(&params.dir).join(&params.token_ca_cert_file);
        let pem = std::fs::read(path).map_err(|error| error.to_string())?;
        let authorities = Certificate::from_pem_bundle(&pem).map_err(describe)?;
        if authorities.is_empty() {
            return Err("the file has no certificate in PEM format".to_owned());
        }
        builder = builder.tls_certs_only(authorities);
    }
    builder.build().map_err(describe)
}

async fn get(client: &Client, url: &str) -> Result<Vec<u8>, String> {
    let response = client.get(url).send().await;
    let mut response = response
        .and_then(|it| it.error_for_status())
        .map_err(describe)?;
    let mut body = Vec::new();
    while let Some(chunk) = response.chunk().await.map_err(describe)? {
        body.extend_from_slice(&chunk);
        if body.len() > DOCUMENT_MAX {
            return Err(format!("{url} is larger than 1 MiB"));
        }
    }
    Ok(body)
}

/// Only the causes of such an error say what is wrong.
fn describe(error: reqwest::Error) -> String {
    let causes = successors(Some(&error as &dyn Error), |&it| it.source());
    Vec::from_iter(causes.map(ToString::to_string)).join(": ")
}
