//! Google's workload identity federation, which the library lacks: a token of another identity provider is exchanged
//! for an access token, as an `external_account` credential file describes.

use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::sync::Arc;
use std::time::{Duration, Instant};
use std::{env, fs};

use anyhow::{Context, Result, anyhow, bail, ensure};
use object_store::client::{HttpClient, HttpConnector, HttpRequest, ReqwestConnector};
use object_store::gcp::{GcpCredential, GoogleCloudStorageBuilder, GoogleConfigKey};
use object_store::{ClientOptions, CredentialProvider, HeaderMap};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::sync::Mutex;

use super::cloud::RETRY;

const SCOPE: &str = "https://www.googleapis.com/auth/cloud-platform";
/// Google's default for an access token.
const LIFETIME_SECONDS: u32 = 3600;

/// Adds the credentials of an `external_account` file, if the library would otherwise read that file.
pub(super) fn with_external_account(
    builder: GoogleCloudStorageBuilder,
) -> Result<GoogleCloudStorageBuilder> {
    use GoogleConfigKey::{ApplicationCredentials, BearerToken, ServiceAccount, ServiceAccountKey};
    let setting = |key| builder.get_config_value(&key);
    let has_key = [BearerToken, ServiceAccount, ServiceAccountKey]
        .into_iter()
        .any(|key| setting(key).is_some());
    let path = setting(ApplicationCredentials)
        .map(PathBuf::from)
        .or_else(gcloud_file);
    let Some(path) = path.filter(|_| !has_key) else {
        return Ok(builder);
    };
    let account = Account::read(&path)
        .with_context(|| format!("cannot use the credentials in {}", path.display()))?;
    let Some(account) = account else {
        return Ok(builder);
    };
    Ok(builder.with_credentials(Arc::new(Federation {
        account,
        http: http_client()?,
        token: Mutex::default(),
    })))
}

/// Returns gcloud's default credentials. Only Windows has `APPDATA`.
fn gcloud_file() -> Option<PathBuf> {
    let under =
        |variable: &str, dir: &str| env::var_os(variable).map(|it| Path::new(&it).join(dir));
    let dir = under("APPDATA", "gcloud").or_else(|| under("HOME", ".config/gcloud"))?;
    Some(dir.join("application_default_credentials.json")).filter(|it| it.exists())
}

/// Has the proxy and the timeouts of the bucket's client. Plain HTTP is allowed because local token servers use it.
fn http_client() -> Result<HttpClient> {
    let mut options = ClientOptions::new();
    for (name, value) in env::vars_os() {
        let name = name.to_str().filter(|it| it.starts_with("GOOGLE_"));
        if let Some(Ok(GoogleConfigKey::Client(key))) =
            name.map(|it| it.to_ascii_lowercase().parse())
        {
            options = options.with_config(key, value.to_string_lossy());
        }
    }
    Ok(ReqwestConnector::default().connect(&options.with_allow_http(true))?)
}

#[derive(Debug, Deserialize)]
struct Account {
    audience: String,
    subject_token_type: String,
    token_url: String,
    credential_source: Source,
    workforce_pool_user_project: Option<String>,
    service_account_impersonation_url: Option<String>,
    #[serde(default)]
    service_account_impersonation: Impersonation,
}

#[derive(Debug, Default, Deserialize)]
struct Impersonation {
    token_lifetime_seconds: Option<u32>,
}

/// Where the token of the other identity provider is.
#[derive(Debug, Deserialize)]
struct Source {
    file: Option<PathBuf>,
    url: Option<String>,
    #[serde(default)]
    headers: HashMap<String, String>,
    format: Option<Format>,
}

#[derive(Debug, Deserialize)]
#[serde(tag = "type", rename_all = "lowercase")]
enum Format {
    Text,
    Json { subject_token_field_name: String },
}

impl Account {
    /// Returns `None` for the types of file that the library supports.
    fn read(path: &Path) -> Result<Option<Account>> {
        let file: Value = serde_json::from_slice(&fs::read(path)?)?;
        match text(&file, "type")? {
            "service_account" | "authorized_user" => return Ok(None),
            "external_account" => {}
            other => bail!(
                "the type {other} is not supported; use service_account, authorized_user or external_account"
            ),
        }
        for kind in ["environment_id", "executable", "certificate"] {
            ensure!(
                file["credential_source"][kind].is_null(),
                "a credential_source with {kind} is not supported; use one with a file or a url"
            );
        }
        ensure!(
            file["client_id"].is_null(),
            "an external_account with a client_id is not supported"
        );
        Ok(Some(serde_json::from_value(file)?))
    }
}

#[derive(Debug)]
struct Federation {
    account: Account,
    http: HttpClient,
    /// The access token, and when to replace it.
    token: Mutex<Option<(Arc<GcpCredential>, Instant)>>,
}

impl CredentialProvider for Federation {
    type Credential = GcpCredential;

    fn get_credential<'a, 'b>(
        &'a self,
    ) -> Pin<Box<dyn Future<Output = object_store::Result<Arc<GcpCredential>>> + Send + 'b>>
    where
        'a: 'b,
        Self: 'b,
    {
        Box::pin(async move {
            self.current_token()
                .await
                .map_err(|error| object_store::Error::Generic {
                    store: "GCS",
                    source: format!("{error:#}").into(),
                })
        })
    }
}

impl Federation {
    async fn current_token(&self) -> Result<Arc<GcpCredential>> {
        let (mut cached, now) = (self.token.lock().await, Instant::now());
        if let Some((token, _)) = cached.as_ref().filter(|(_, renewal)| now < *renewal) {
            return Ok(token.clone());
        }
        let subject = self
            .subject_token()
            .await
            .context("cannot read the token in credential_source")?;
        let mut token = self
            .exchange(&subject)
            .await
            .context("cannot exchange the token at token_url")?;
        if let Some(url) = &self.account.service_account_impersonation_url {
            token = self
                .impersonate(url, &token.0)
                .await
                .context("cannot impersonate the service account")?;
        }
        let (bearer, seconds) = token;
        let credential = Arc::new(GcpCredential { bearer });
        // Half of the lifetime remains for slow requests and their retries.
        *cached = Some((
            credential.clone(),
            now + Duration::from_secs(u64::from(seconds / 2)),
        ));
        Ok(credential)
    }

    /// Reads the token each time, because its provider rotates it.
    async fn subject_token(&self) -> Result<String> {
        let source = &self.account.credential_source;
        let content = match (&source.file, &source.url) {
            (Some(path), None) => {
                fs::read_to_string(path).with_context(|| path.display().to_string())?
            }
            (None, Some(url)) => {
                self.send("GET", url, &source.headers, String::new())
                    .await?
            }
            _ => bail!("it must have either a file or a url"),
        };
        let token = match &source.format {
            None | Some(Format::Text) => content.trim().to_owned(),
            Some(Format::Json {
                subject_token_field_name: field,
            }) => text(&serde_json::from_str(&content)?, field)?.to_owned(),
        };
        ensure!(!token.is_empty(), "it is empty");
        Ok(token)
    }

    /// Returns an access token and its lifetime in seconds, by the token exchange of RFC 8693.
    async fn exchange(&self, subject: &str) -> Result<(String, u32)> {
        let account = &self.account;
        let project = account.workforce_pool_user_project.as_ref();
        let options = project.map(|it| json!({ "userProject": it }).to_string());
        let mut fields = vec![
            (
                "grant_type",
                "urn:ietf:params:oauth:grant-type:token-exchange",
            ),
            (
                "requested_token_type",
                "urn:ietf:params:oauth:token-type:access_token",
            ),
            ("scope", SCOPE),
            ("audience", account.audience.as_str()),
            ("subject_token_type", account.subject_token_type.as_str()),
            ("subject_token", subject),
        ];
        fields.extend(options.as_deref().map(|it| ("options", it)));
        let form = Vec::from_iter(fields.into_iter().map(|(name, value)| {
            format!("{name}={}", utf8_percent_encode(value, NON_ALPHANUMERIC))
        }));
        let headers = HashMap::from([(
            "content-type".into(),
            "application/x-www-form-urlencoded".into(),
        )]);
        let reply = self
            .send("POST", &account.token_url, &headers, form.join("&"))
            .await?;
        let reply: Value = serde_json::from_str(&reply)?;
        let seconds = reply["expires_in"]
            .as_u64()
            .and_then(|it| u32::try_from(it).ok());
        Ok((
            text(&reply, "access_token")?.to_owned(),
            seconds.unwrap_or(LIFETIME_SECONDS),
        ))
    }

    /// Returns an access token of the service account and its lifetime in seconds.
    async fn impersonate(&self, url: &str, token: &str) -> Result<(String, u32)> {
        let seconds = self
            .account
            .service_account_impersonation
            .token_lifetime_seconds
            .unwrap_or(LIFETIME_SECONDS);
        let headers = HashMap::from([
            ("content-type".into(), "application/json".into()),
            ("authorization".into(), format!("Bearer {token}")),
        ]);
        let body = json!({ "scope": [SCOPE], "lifetime": format!("{seconds}s") }).to_string();
        let reply = self.send("POST", url, &headers, body).await?;
        Ok((
            text(&serde_json::from_str(&reply)?, "accessToken")?.to_owned(),
            seconds,
        ))
    }

    /// Returns the body of the reply. Transient failures are retried for as long as those of the bucket.
    async fn send(
        &self,
        method: &str,
        url: &str,
        headers: &HashMap<String, String>,
        body: String,
    ) -> Result<String> {
        let mut request = HttpRequest::new(body.into());
        *request.method_mut() = method.parse()?;
        *request.uri_mut() = url.parse()?;
        *request.headers_mut() = HeaderMap::try_from(headers)?;
        ensure!(
            matches!(request.uri().scheme_str(), Some("http" | "https")),
            "the URL must start with http:// or https://"
        );
        let (start, mut pause) = (Instant::now(), RETRY.backoff.init_backoff);
        loop {
            let error = match self.send_once(request.clone()).await {
                Ok((200..300, reply)) => return Ok(reply),
                Ok((status @ (408 | 429 | 500..), reply)) => {
                    anyhow!("status {status}: {reply:.500}")
                }
                Ok((status, reply)) => bail!("status {status}: {reply:.500}"),
                Err(error) => error,
            };
            if start.elapsed() >= RETRY.retry_timeout {
                return Err(error);
            }
            tokio::time::sleep(pause).await;
            pause = RETRY.backoff.max_backoff.min(pause * 2);
        }
    }

    async fn send_once(&self, request: HttpRequest) -> Result<(u16, String)> {
        let response = self.http.execute(request).await?;
        let status = response.status().as_u16();
        let body = response.into_body().bytes().await?;
        Ok((status, String::from_utf8_lossy(&body).into_owned()))
    }
}

fn text<'a>(object: &'a Value, field: &str) -> Result<&'a str> {
    object[field]
        .as_str()
        .with_context(|| format!("the field {field} is missing"))
}
