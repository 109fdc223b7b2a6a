//! Tokens of a real issuer, and real client libraries that renew theirs.

use almandine_tests::clients::Library;
use almandine_tests::pods::ApiServer;
use almandine_tests::process::Tool;
use serde_json::json;

use super::issuer::{Issuer, now};
use super::tokens::{APP, start};
use super::wait_for_record;
use crate::endpoint::connection::Connection;
use crate::endpoint::deployment::{Deployment, Fault, durable};
use crate::endpoint::libraries::{Applications, program};

#[test]
#[ignore = "needs kube-apiserver, etcd and kubectl"]
fn tokens_of_kubernetes_service_accounts_log_in() {
    let (server, files) = (ApiServer::start(), Issuer::new());
    let kubectl = |line: &str| server.kubectl(line, "").success().trim().to_owned();
    let keys = files.write("keys.json", &kubectl("get --raw /openid/v1/jwks"));
    let node = start(&format!(
        "--token-issuer https://localhost --token-audience almandine --token-keys-file {keys}"
    ));
    kubectl("create namespace prod");
    let token = |account: &str, flags: &str| {
        kubectl(&format!("create token {account} --namespace prod{flags}"))
    };
    for account in ["shop", "other"] {
        kubectl(&format!("create serviceaccount {account} --namespace prod"));
    }
    let subject = "system:serviceaccount:prod:shop";
    let mut client = Connection::open(node.address())
        .after(&[&format!("ACL SETUSER shop on token:sub={subject} +@all")]);
    client.check_contains(&format!("AUTH shop {}", token("shop", "")), "-WRONGPASS");
    client.check_contains(
        &format!("AUTH shop {}", token("other", " --audience almandine")),
        "-WRONGPASS",
    );
    client.check(
        &format!("AUTH shop {}", token("shop", " --audience almandine")),
        "OK",
    );
    wait_for_record(
        node.dir(),
        &json!({"user": "shop", "subject": subject, "result": "ok"}),
    );
}

#[test]
#[ignore = "needs redis-py and the Go packages"]
fn redis_py_and_go_redis_renew_their_tokens_through_failovers() {
    const LIFE_SECONDS: u64 = 15;
    let issuer = Issuer::new();
    let mut group = Deployment::group(durable(&Vec::from_iter(issuer.flags().split(' '))));
    group.connect().check(APP, "OK");
    let renew = || {
        issuer.write(
            "token",
            &issuer.key.token(&json!({"exp": now() + LIFE_SECONDS})),
        )
    };
    let (file, first_expires) = (renew(), now() + LIFE_SECONDS);
    let programs = vec![
        Tool::python_with("redis.auth").args([program("tokens.py"), file.clone().into()]),
        Library::GoRedis.program().args(["tokens", &file]),
    ];
    let applications = Applications::start(&group, "redis-py go-redis", programs);
    let mut faults = [Fault::Kill, Fault::Switchover].into_iter();
    // The programs report a new connection as a failure, so they outlast their first token only by renewing it.
    while faults.len() > 0 || now() < first_expires + 2 {
        renew();
        if let Some(fault) = faults.next() {
            let former = group.inject(fault, 0);
            renew();
            group.repair(fault, former);
        }
        applications.wait_for_writes(&group);
    }
}
