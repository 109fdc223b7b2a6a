//! Server-side encryption on S3: makes sure that a key which the operator has set is used, and sent wherever S3 needs it.

use std::pin::Pin;
use std::sync::OnceLock;

use anyhow::{Result, ensure};
use object_store::aws::{AmazonS3Builder, AwsAuthorizer, AwsCredentialProvider};
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpService,
    ReqwestConnector,
};
use object_store::{ClientOptions, HeaderMap};

const KIND: &str = "AWS_SERVER_SIDE_ENCRYPTION";
const KINDS: [&str; 4] = ["AES256", "aws:kms", "aws:kms:dsse", "sse-c"];
const KMS_KEY: &str = "AWS_SSE_KMS_KEY_ID";
const CUSTOMER_KEY: &str = "AWS_SSE_CUSTOMER_KEY_BASE64";
/// The start of the names of the three headers that carry a customer's key.
const CUSTOMER_KEY_HEADERS: &str = "x-amz-server-side-encryption-customer-";

/// Completes or refuses the settings. The library ignores a key that does not belong to the kind of encryption.
pub(super) fn configure(mut builder: AmazonS3Builder) -> Result<AmazonS3Builder> {
    let kind = setting(&builder, KIND)?;
    let has_customer_key = setting(&builder, CUSTOMER_KEY)?.is_some();
    if let Some(kind) = &kind {
        // The library's own message lists values that it does not accept.
        ensure!(
            KINDS.contains(&kind.as_str()),
            "{KIND} must be one of {}",
            KINDS.join(", ")
        );
        ensure!(
            kind != "sse-c" || has_customer_key,
            "{KIND}=sse-c needs {CUSTOMER_KEY}"
        );
    }
    if has_customer_key {
        // It is not implied, because the earlier backups of the series could then not be read.
        ensure!(
            kind.as_deref() == Some("sse-c"),
            "{CUSTOMER_KEY} needs {KIND}=sse-c; backups that were made without that do not use the key, so start a new series"
        );
    }
    if let Some(key) = setting(&builder, KMS_KEY)? {
        match kind {
            None => builder = builder.with_sse_kms_encryption(key),
            Some(kind) => ensure!(
                kind.starts_with("aws:kms"),
                "{KMS_KEY} needs {KIND}=aws:kms"
            ),
        }
    }
    if has_customer_key {
        let credentials = builder.clone().build()?.credentials().clone();
        builder = builder
            .with_credentials(credentials.clone())
            .with_http_connector(Connector { credentials });
    }
    Ok(builder)
}

fn setting(builder: &AmazonS3Builder, variable: &str) -> Result<Option<String>> {
    let value = builder.get_config_value(&variable.to_lowercase().parse()?);
    Ok(value.filter(|it| !it.is_empty()))
}

#[derive(Debug)]
struct Connector {
    credentials: AwsCredentialProvider,
}

impl HttpConnector for Connector {
    fn connect(&self, options: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(CustomerKeyClient {
            inner: ReqwestConnector::default().connect(options)?,
            credentials: self.credentials.clone(),
            key_headers: OnceLock::new(),
        }))
    }
}

/// Adds the customer's key to CompleteMultipartUpload. S3 needs it there if the parts have checksums, and the library omits it.
#[derive(Debug)]
struct CustomerKeyClient {
    inner: HttpClient,
    credentials: AwsCredentialProvider,
    /// Copied from the first request that has them. The start of an upload does.
    key_headers: OnceLock<HeaderMap>,
}

impl CustomerKeyClient {
    async fn send(&self, mut request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let key_headers = key_headers(&request);
        if !key_headers.is_empty() {
            self.key_headers.get_or_init(|| key_headers);
        } else if completes_upload(&request)
            && let Some(key_headers) = self.key_headers.get()
        {
            request.headers_mut().extend(key_headers.clone());
            let signed = self.sign_again(&mut request).await;
            signed.map_err(|error| HttpError::new(HttpErrorKind::Unknown, error))?;
        }
        self.inner.execute(request).await
    }

    /// S3 refuses an `x-amz` header that the signature does not cover. An anonymous request stays unsigned.
    async fn sign_again(&self, request: &mut HttpRequest) -> object_store::Result<()> {
        let Some(region) = signed_region(request) else {
            return Ok(());
        };
        request.headers_mut().remove("authorization");
        let credential = self.credentials.get_credential().await?;
        AwsAuthorizer::new(&credential, "s3", &region).try_authorize(request, None)
    }
}

impl HttpService for CustomerKeyClient {
    fn call<'a, 'b>(
        &'a self,
        request: HttpRequest,
    ) -> Pin<Box<dyn Future<Output = Result<HttpResponse, HttpError>> + Send + 'b>>
    where
        'a: 'b,
        Self: 'b,
    {
        Box::pin(self.send(request))
    }
}

fn key_headers(request: &HttpRequest) -> HeaderMap {
    let headers = request.headers().iter();
    headers
        .filter(|(name, _)| name.as_str().starts_with(CUSTOMER_KEY_HEADERS))
        .map(|(name, value)| (name.clone(), value.clone()))
        .collect()
}

fn completes_upload(request: &HttpRequest) -> bool {
    let query = request.uri().query().unwrap_or_default();
    request.method() == "POST" && query.split('&').any(|it| it.starts_with("uploadId="))
}

/// Reads the region from the scope of the signature, which ends in `/REGION/s3/aws4_request`.
fn signed_region(request: &HttpRequest) -> Option<String> {
    let authorization = request.headers().get("authorization")?.to_str().ok()?;
    let (scope, _) = authorization.split_once("/s3/aws4_request")?;
    let (_, region) = scope.rsplit_once('/')?;
    Some(region.to_owned())
}
