//! Configures the client of a cloud from the environment.

use std::path::PathBuf;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use std::{env, fs};

use anyhow::{Result, bail, ensure};
use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey, Checksum};
use object_store::azure::MicrosoftAzureBuilder;
use object_store::gcp::GoogleCloudStorageBuilder;
use object_store::{BackoffConfig, Error, ObjectStore, RetryConfig};

use super::encryption;
use super::google::with_external_account;

pub(super) const RETRY: RetryConfig = RetryConfig {
    backoff: BackoffConfig {
        init_backoff: Duration::from_millis(100),
        max_backoff: Duration::from_secs(3),
        base: 3.0,
    },
    max_retries: 200,
    retry_timeout: Duration::from_secs(60),
};

/// The client of a bucket.
///
/// S3 requires a checksum on uploads under Object Lock, but some compatible servers reject one. So checksums start
/// when the server asks for them.
pub(super) struct Client {
    initial: Arc<dyn ObjectStore>,
    s3: Option<AmazonS3Builder>,
    with_checksums: OnceLock<Arc<dyn ObjectStore>>,
}

impl Client {
    pub(super) fn current(&self) -> &Arc<dyn ObjectStore> {
        self.with_checksums.get().unwrap_or(&self.initial)
    }

    /// Sends an upload, and again if it needs a checksum.
    pub(super) async fn upload<T>(
        &self,
        send: impl AsyncFn(&Arc<dyn ObjectStore>) -> Result<T, Error>,
    ) -> Result<T, Error> {
        match (send(self.current()).await, &self.s3) {
            (Err(error), Some(builder))
                if error.to_string().to_lowercase().contains("content-md5") =>
            {
                let client = builder
                    .clone()
                    .with_checksum_algorithm(Checksum::SHA256)
                    .build()?;
                send(self.with_checksums.get_or_init(|| Arc::new(client))).await
            }
            (result, _) => result,
        }
    }
}

/// Plain HTTP is allowed because no default endpoint uses it, so it is the operator's choice.
pub(super) fn connect(scheme: &str, bucket: &str) -> Result<Client> {
    ensure!(
        ["s3", "gs", "az"].contains(&scheme),
        "a backup is in a directory, or under an s3://, gs:// or az:// URL; --node names the deployment"
    );
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || "-._".contains(c);
    ensure!(
        !bucket.is_empty() && bucket.chars().all(is_allowed),
        "the URL has no valid bucket name"
    );
    check_environment()?;
    let mut s3 = None;
    let initial: Arc<dyn ObjectStore> = match scheme {
        "s3" => {
            let builder = with_profile(AmazonS3Builder::from_env())?.with_bucket_name(bucket);
            check_aws_identity(&builder)?;
            let builder = builder.with_allow_http(true).with_retry(RETRY);
            let builder = s3.insert(encryption::configure(builder)?);
            Arc::new(builder.clone().build()?)
        }
        "az" => {
            let builder = MicrosoftAzureBuilder::from_env().with_container_name(bucket);
            Arc::new(builder.with_allow_http(true).with_retry(RETRY).build()?)
        }
        _ => Arc::new(
            with_external_account(GoogleCloudStorageBuilder::from_env())?
                .with_bucket_name(bucket)
                .with_retry(RETRY)
                .build()?,
        ),
    };
    Ok(Client {
        initial,
        s3,
        with_checksums: OnceLock::new(),
    })
}

/// Rejects common slips that the library would report as a malformed request, or panic on.
fn check_environment() -> Result<()> {
    for name in [
        "AWS_ACCESS_KEY_ID",
        "AWS_SECRET_ACCESS_KEY",
        "AWS_SESSION_TOKEN",
        "AWS_REGION",
        "AWS_DEFAULT_REGION",
        "AWS_ENDPOINT",
        "AWS_ENDPOINT_URL",
        "AWS_ENDPOINT_URL_S3",
        "AZURE_STORAGE_ACCOUNT_NAME",
        "AZURE_STORAGE_ENDPOINT",
    ] {
        let Ok(value) = env::var(name) else { continue };
        if value.trim() != value || value.contains(char::is_control) {
            bail!("{name} has a line break, or a space at either end");
        }
        if name.contains("ENDPOINT")
            && !value.starts_with("http://")
            && !value.starts_with("https://")
        {
            bail!("{name} must start with http:// or https://");
        }
    }
    Ok(())
}

/// Rejects an incomplete identity, which the library would skip, and act as the container or the instance instead.
fn check_aws_identity(builder: &AmazonS3Builder) -> Result<()> {
    use AmazonS3ConfigKey::{
        AccessKeyId, ContainerAuthorizationTokenFile, ContainerCredentialsFullUri,
        ContainerCredentialsRelativeUri, RoleArn, WebIdentityTokenFile,
    };
    let has = |key| {
        builder
            .get_config_value(&key)
            .is_some_and(|it| !it.is_empty())
    };
    if has(AccessKeyId) {
        return Ok(());
    }
    if has(WebIdentityTokenFile) {
        ensure!(
            has(RoleArn),
            "AWS_WEB_IDENTITY_TOKEN_FILE needs AWS_ROLE_ARN"
        );
    } else if has(ContainerCredentialsFullUri) && !has(ContainerCredentialsRelativeUri) {
        ensure!(
            has(ContainerAuthorizationTokenFile),
            "AWS_CONTAINER_CREDENTIALS_FULL_URI needs AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE; put the token in a file, or use `aws configure export-credentials --format env`"
        );
    }
    Ok(())
}

/// Fills in what the environment lacks from the files of the AWS CLI, which the library does not read.
fn with_profile(mut builder: AmazonS3Builder) -> Result<AmazonS3Builder> {
    use AmazonS3ConfigKey::{
        AccessKeyId, Endpoint, Region, SecretAccessKey, Token, WebIdentityTokenFile,
    };
    let chosen = env::var("AWS_PROFILE").ok();
    let read = |variable: &str, name: &str| {
        let default = env::home_dir().map(|home| home.join(".aws").join(name));
        let path = env::var_os(variable).map(PathBuf::from).or(default);
        path.and_then(|path| fs::read_to_string(path).ok())
            .unwrap_or_default()
    };
    let files = [
        read("AWS_SHARED_CREDENTIALS_FILE", "credentials"),
        read("AWS_CONFIG_FILE", "config"),
    ];
    let find = |name| {
        files
            .iter()
            .find_map(|text| lookup(text, chosen.as_deref().unwrap_or("default"), name))
    };
    let mut wanted = vec![(Region, "region"), (Endpoint, "endpoint_url")];
    if [AccessKeyId, WebIdentityTokenFile]
        .iter()
        .all(|key| builder.get_config_value(key).is_none())
    {
        ensure!(
            chosen.is_none() || find("aws_access_key_id").is_some(),
            "AWS_PROFILE names no profile with an access key; use `aws configure export-credentials --format env`"
        );
        wanted.extend([
            (AccessKeyId, "aws_access_key_id"),
            (SecretAccessKey, "aws_secret_access_key"),
            (Token, "aws_session_token"),
        ]);
    }
    for (key, name) in wanted {
        if let (None, Some(value)) = (builder.get_config_value(&key), find(name)) {
            builder = builder.with_config(key, value);
        }
    }
    Ok(builder)
}

fn lookup<'a>(text: &'a str, profile: &str, name: &str) -> Option<&'a str> {
    let headers = [format!("[{profile}]"), format!("[profile {profile}]")];
    let mut lines = text.lines().map(str::trim);
    lines.find(|line| headers.iter().any(|it| it == line))?;
    lines
        .take_while(|line| !line.starts_with('['))
        .filter_map(|line| line.split_once('='))
        .find_map(|(key, value)| (key.trim() == name).then(|| value.trim()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_profile_has_only_the_keys_of_its_section() {
        let text =
            "[default]\r\n# region = old\r\nregion = a\r\n[profile other]\nregion=b\nkey = c==\n";
        assert_eq!(lookup(text, "default", "region"), Some("a"));
        assert_eq!(lookup(text, "default", "key"), None);
        assert_eq!(lookup(text, "other", "key"), Some("c=="));
        assert_eq!(lookup(text, "missing", "region"), None);
    }
}
