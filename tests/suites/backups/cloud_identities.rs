//! Credentials for object storage other than keys. Every address, also that of a metadata service, leads to a mock.

use std::fs;
use std::io::{BufReader, Write};
use std::net::{SocketAddr, TcpListener};
use std::sync::mpsc::{Receiver, channel};
use std::thread;

use almandine_tests::process::{Directory, Output, TestNode, Tool};
use serde_json::{Value, json};

use crate::backups::mock_bucket::{MockBucket, Request};
use crate::fixture::{path, port};

const EXCHANGED: (u16, &str) = (200, r#"{"access_token": "federated", "expires_in": 3600}"#);

struct Cloud {
    bucket: MockBucket,
    /// Stands for the token servers and the metadata services.
    address: SocketAddr,
    requests: Receiver<Request>,
    home: Directory,
}

impl Cloud {
    /// The token server sends these statuses and bodies in order, and then repeats the last.
    fn start(replies: &'static [(u16, &'static str)]) -> Cloud {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let (address, (sender, requests)) = (listener.local_addr().unwrap(), channel());
        thread::spawn(move || {
            for (index, mut stream) in listener.incoming().flatten().enumerate() {
                sender
                    .send(Request::read(&mut BufReader::new(&stream)).unwrap())
                    .unwrap();
                let (status, body) = replies[index.min(replies.len() - 1)];
                let head = format!(
                    "HTTP/1.1 {status} Mock\r\nConnection: close\r\nContent-Length: {}",
                    body.len()
                );
                write!(stream, "{head}\r\n\r\n{body}").unwrap();
            }
        });
        Cloud {
            bucket: MockBucket::start(),
            address,
            requests,
            home: Directory::new(),
        }
    }

    fn run(&self, variable: &str, line: &str) -> Output {
        let (bucket, address) = (self.bucket.address(), self.address);
        let variables = format!(
            "{variable} HOME={} GOOGLE_BASE_URL=http://{bucket} GOOGLE_ALLOW_HTTP=true GCE_METADATA_HOST={address} \
             GCE_METADATA_IP={address} AWS_ENDPOINT_URL=http://{bucket} AWS_METADATA_ENDPOINT=http://{address}",
            path(&self.home, "")
        );
        Tool::almandine()
            .with_environment(&variables)
            .args(line.split(' '))
            .run(b"")
    }

    /// Returns an account whose subject token is in a file.
    fn account(&self) -> Value {
        fs::write(self.home.path("token"), "a+b\n").unwrap();
        json!({
            "type": "external_account",
            "audience": "pool",
            "subject_token_type": "jwt",
            "token_url": format!("http://{}/token", self.address),
            "credential_source": { "file": path(&self.home, "token") },
        })
    }

    fn back_up(&self, account: &Value, node: &TestNode) -> Output {
        fs::write(self.home.path("account"), account.to_string()).unwrap();
        self.run(
            &format!(
                "GOOGLE_APPLICATION_CREDENTIALS={}",
                path(&self.home, "account")
            ),
            &format!(
                "backup gs://bucket/a --node {} --connect-timeout 20",
                port(node)
            ),
        )
    }

    #[track_caller]
    fn assert_backed_up_as(&self, run: &Output, authorization: &str) {
        assert!(run.succeeded(), "{run:?}");
        let state = self.bucket.state();
        assert!(!state.objects.is_empty());
        assert_eq!(Vec::from_iter(&state.authorizations), [authorization]);
    }
}

fn body(request: &Request) -> &str {
    str::from_utf8(&request.body).unwrap()
}

#[test]
fn a_token_from_a_file_is_exchanged_once_despite_a_transient_error() {
    let cloud = Cloud::start(&[(503, ""), EXCHANGED]);
    let run = cloud.back_up(&cloud.account(), &TestNode::start());
    cloud.assert_backed_up_as(&run, "Bearer federated");
    let requests = Vec::from_iter(cloud.requests.try_iter());
    assert_eq!(requests.len(), 2);
    let form = body(&requests[1]);
    assert!(
        form.ends_with("&audience=pool&subject_token_type=jwt&subject_token=a%2Bb"),
        "{form}"
    );
}

#[test]
fn a_token_that_expires_is_replaced() {
    let cloud = Cloud::start(&[
        (200, r#"{"access_token": "brief", "expires_in": 1}"#),
        EXCHANGED,
    ]);
    let run = cloud.back_up(&cloud.account(), &TestNode::start());
    assert!(run.succeeded(), "{run:?}");
    assert_eq!(
        Vec::from_iter(&cloud.bucket.state().authorizations),
        ["Bearer brief", "Bearer federated"]
    );
}

#[test]
fn a_token_from_a_url_can_impersonate_a_service_account() {
    let cloud = Cloud::start(&[
        (200, r#"{"id": "subject"}"#),
        EXCHANGED,
        (200, r#"{"accessToken": "service"}"#),
    ]);
    let mut account = cloud.account();
    account["credential_source"] = json!({
        "url": format!("http://{}/subject", cloud.address),
        "headers": { "Metadata": "True" },
        "format": { "type": "json", "subject_token_field_name": "id" },
    });
    account["service_account_impersonation_url"] =
        json!(format!("http://{}/impersonate", cloud.address));
    account["service_account_impersonation"] = json!({ "token_lifetime_seconds": 600 });
    cloud.assert_backed_up_as(
        &cloud.back_up(&account, &TestNode::start()),
        "Bearer service",
    );
    let requests = Vec::from_iter(cloud.requests.try_iter());
    assert_eq!(
        Vec::from_iter(requests.iter().map(|it| &it.url)),
        ["/subject", "/token", "/impersonate"]
    );
    assert_eq!(requests[0].header("metadata: "), Some("True"));
    assert!(body(&requests[1]).ends_with("&subject_token=subject"));
    assert_eq!(
        requests[2].header("authorization: "),
        Some("Bearer federated")
    );
    assert!(body(&requests[2]).contains(r#""lifetime":"600s""#));
}

#[test]
fn unusable_google_credentials_are_refused_with_the_reason() {
    let (cloud, node) = (Cloud::start(&[(400, "invalid_grant")]), TestNode::start());
    let url = format!("http://{}/aws", cloud.address);
    for (field, value, reason) in [
        (
            "type",
            json!("impersonated_service_account"),
            "is not supported",
        ),
        (
            "credential_source",
            json!({ "environment_id": "aws1", "url": url }),
            "environment_id is not supported",
        ),
        (
            "credential_source",
            json!({ "executable": {} }),
            "executable is not supported",
        ),
        (
            "credential_source",
            json!({ "file": path(&cloud.home, "missing") }),
            "missing: No such file",
        ),
        ("audience", json!("another"), "status 400: invalid_grant"),
    ] {
        let mut account = cloud.account();
        account[field] = value;
        let run = cloud.back_up(&account, &node);
        assert!(!run.succeeded() && run.err.contains(reason), "{run:?}");
    }
    assert!(cloud.requests.try_iter().all(|it| it.url == "/token"));
    assert!(cloud.bucket.state().authorizations.is_empty());
}

#[test]
fn an_incomplete_aws_identity_does_not_fall_back_to_the_instance() {
    let cloud = Cloud::start(&[(400, "")]);
    let container = format!(
        "AWS_CONTAINER_CREDENTIALS_FULL_URI=http://{}/role",
        cloud.address
    );
    let line = "backup s3://bucket/a --list";
    for (variable, missing) in [
        (container.as_str(), "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE"),
        ("AWS_WEB_IDENTITY_TOKEN_FILE=token", "AWS_ROLE_ARN"),
    ] {
        let run = cloud.run(variable, line);
        assert!(!run.succeeded() && run.err.contains(missing), "{run:?}");
    }
    assert!(cloud.bucket.state().authorizations.is_empty());
    // Keys take precedence, so the container's variable does not matter.
    cloud.run(
        &format!("{container} AWS_ACCESS_KEY_ID=key AWS_SECRET_ACCESS_KEY=secret"),
        line,
    );
    assert!(
        cloud
            .bucket
            .state()
            .authorizations
            .iter()
            .any(|it| it.contains("Credential=key/"))
    );
    assert_eq!(cloud.requests.try_iter().count(), 0);
}
