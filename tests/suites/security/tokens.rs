//! Logins with tokens, their expiry, and the issuer's keys.

use std::time::Instant;

use almandine_tests::process::{Directory, TestNode, Tool, wait_until};
use almandine_tests::resp::{Client, info_field};
use jsonwebtoken::{Algorithm, EncodingKey};
use serde_json::json;

use super::issuer::{Discovery, ISSUER, Issuer, Key, now};
use super::{AUDIT, TIMEOUT, assert_absent, records, wait_for_record};
use crate::endpoint::connection::Connection;
use crate::endpoint::deployment::{Deployment, Fault, durable, free_address};
use crate::fixture::path;
use crate::http::get;

pub(super) const APP: &str = "ACL SETUSER app on token ~* &* +@all";
pub(super) const WRONGPASS: &str = "-WRONGPASS invalid username-password pair or user is disabled.";
/// A node logs this if a test that only sends bad tokens lasts for ten seconds.
pub(super) const ALL_REFUSED: &str = "Clients cannot log in with tokens";
/// The life of a token that must expire during a test, and must not before a busy host has used it.
const SHORT_SECONDS: u64 = 8;

pub(super) fn start(flags: &str) -> TestNode {
    let node = TestNode::start_with(&Vec::from_iter(flags.split(' ').chain(AUDIT)));
    Connection::open(node.address()).check(APP, "OK");
    node
}

pub(super) fn log_in(node: &TestNode, user: &str, token: &str) -> String {
    Connection::open(node.address()).call(&format!("AUTH {user} {token}"))
}

#[test]
fn invalid_tokens_are_refused_and_audited() {
    let issuer = Issuer::new();
    let (mut node, key) = (start(&issuer.flags()), &issuer.key);
    node.allow_warning(ALL_REFUSED);
    let valid = key.token(&json!({}));
    let payload = valid.split('.').nth(1).expect("three parts");
    let public_as_secret = |bytes: &[u8]| {
        key.sign(
            Algorithm::HS256,
            &EncodingKey::from_secret(bytes).expect("a secret"),
            &json!({}),
        )
    };
    let cases = [
        (key.token(&json!({"exp": now() - 1})), "token-expired"),
        (key.token(&json!({"exp": null})), "token-malformed"),
        (
            key.token(&json!({"nbf": now() + 600})),
            "token-not-yet-valid",
        ),
        (
            key.token(&json!({"iss": "https://other.invalid"})),
            "token-issuer",
        ),
        (key.token(&json!({"iss": null})), "token-malformed"),
        (key.token(&json!({"aud": "other"})), "token-audience"),
        (key.token(&json!({"aud": []})), "token-audience"),
        (key.token(&json!({"aud": null})), "token-malformed"),
        (key.token(&json!({"sub": "other"})), "token-user"),
        // The header is {"alg":"none"}.
        (format!("eyJhbGciOiJub25lIn0.{payload}."), "token-malformed"),
        (
            public_as_secret(key.pair.public_key_raw()),
            "token-algorithm",
        ),
        (
            public_as_secret(key.pair.public_key_pem().as_bytes()),
            "token-algorithm",
        ),
        (Key::new("unknown").token(&json!({})), "token-unknown-key"),
        (Key::new("first").token(&json!({})), "token-signature"),
    ];
    for (token, reason) in &cases {
        assert_eq!(log_in(&node, "app", token), WRONGPASS, "{reason}");
    }
    assert_eq!(log_in(&node, "app", &valid), "OK");
    wait_for_record(
        node.dir(),
        &json!({"method": "token", "result": "ok", "user": "app", "subject": "app"}),
    );
    let refusals = records(node.dir())
        .into_iter()
        .filter(|it| it["result"] == "denied");
    assert_eq!(
        Vec::from_iter(refusals.map(|it| it["reason"].clone())),
        Vec::from_iter(cases.iter().map(|it| it.1))
    );
    assert_absent(node.dir(), &["eyJ"]);
    assert!(!node.log().contains("eyJ"));
}

#[test]
fn no_changed_byte_of_a_token_logs_in() {
    let issuer = Issuer::new();
    let (mut node, token) = (start(&issuer.flags()), issuer.key.token(&json!({})));
    node.allow_warning(ALL_REFUSED);
    let mut rng = almandine_storage::Rng::new(almandine_tests::seed());
    let mut client = Client::connect(node.address()).expect("a connection");
    for at in 0..token.len() {
        let mut changed = token.clone().into_bytes();
        changed[at] ^= 1 << rng.below(8);
        let reply = client.call(&[b"AUTH".as_slice(), b"app", &changed]);
        assert!(
            reply.is_ok_and(|it| it.is_error()),
            "{}",
            changed.escape_ascii()
        );
    }
}

#[test]
fn a_token_logs_in_only_as_a_user_whose_rule_it_satisfies() {
    let issuer = Issuer::new();
    let node = start(&issuer.flags());
    let mut admin = Connection::open(node.address()).after(&[
        "ACL SETUSER dba on token:groups=dba +@all",
        "ACL SETUSER plain on >password +@all",
        "CONFIG SET requirepass password",
    ]);
    admin.check_contains("ACL LIST", "user dba on sanitize-payload token:groups=dba ");
    admin.check_contains("ACL GETUSER dba", "tokens, [token:groups=dba]");
    for rule in [
        "token:",
        "token:groups",
        "token:groups=",
        "token:=dba",
        "tokens",
    ] {
        admin.check_contains(&format!("ACL SETUSER dba {rule}"), "Syntax error");
    }
    let mut groups = Vec::from_iter((0..200).map(|it| format!("{it:036}")));
    groups.push("dba".to_owned());
    let token = |subject| issuer.key.token(&json!({"sub": subject, "groups": groups}));
    for (user, subject, reply) in [
        ("dba", "alice", "OK"),
        ("app", "alice", WRONGPASS),
        ("plain", "plain", WRONGPASS),
        ("default", "default", WRONGPASS),
    ] {
        assert_eq!(
            log_in(&node, user, &token(subject)),
            reply,
            "{subject} as {user}"
        );
    }
    assert_eq!(
        log_in(&node, "dba", &issuer.key.token(&json!({"sub": "dba"}))),
        WRONGPASS
    );
    let mut client = Connection::open(node.address());
    client.send_together(&[
        &format!("AUTH {}", token("app")),
        "ACL WHOAMI",
        &format!("HELLO 2 AUTH dba {}", token("bob")),
        "FLUSHDB",
    ]);
    assert_eq!([client.receive(), client.receive()], ["OK", "app"]);
    wait_for_record(
        node.dir(),
        &json!({"command": "flushdb", "user": "dba", "subject": "bob"}),
    );
    for rule in ["off", "on resettoken"] {
        admin.check(&format!("ACL SETUSER app {rule}"), "OK");
        assert_eq!(log_in(&node, "app", &token("app")), WRONGPASS, "{rule}");
    }
}

#[test]
fn a_connection_ends_with_its_token_unless_it_has_sent_a_newer_one() {
    let issuer = Issuer::new();
    let mut node = start(&issuer.flags());
    node.allow_lost_links();
    let expires = now() + SHORT_SECONDS;
    let short = issuer.key.token(&json!({"exp": expires}));
    let connect =
        || Connection::open(node.address()).after(&[&format!("HELLO 3 AUTH app {short}")]);
    let (mut idle, mut blocked, mut subscriber) =
        (connect(), connect(), connect().after(&["SUBSCRIBE news"]));
    blocked.send("BLPOP list 0");
    let renewal = format!("AUTH app {}", issuer.key.token(&json!({})));
    let mut renewed = connect().after(&["SELECT 2", "SUBSCRIBE news", &renewal]);
    let file = issuer.write("token", &short);
    let (port, log) = (node.address().port(), issuer.dir.path("log"));
    let line = format!(
        "backup {} --follow --node {port} --user app --password-file {file}",
        path(&issuer.dir, "backup")
    );
    let recorder = Tool::almandine().args(line.split(' ')).start_with_log(&log);
    let first = wait_for_record(node.dir(), &json!({"command": "psync"}));
    issuer.write("token", &issuer.key.token(&json!({})));
    for client in [&mut idle, &mut blocked, &mut subscriber] {
        client.check_closed();
        assert!(now() >= expires);
    }
    Connection::open(node.address()).check("PUBLISH news hello", "1");
    assert_eq!(renewed.receive(), ">[message, news, hello]");
    renewed.check_contains("CLIENT INFO", " db=2 ");
    let is_later_link =
        |it: &serde_json::Value| it["command"] == "psync" && it["seq"] != first["seq"];
    assert!(wait_until(TIMEOUT, || records(node.dir())
        .iter()
        .any(is_later_link)));
    assert!(recorder.stop(libc::SIGTERM).is_some_and(|it| it.success()));
}

#[test]
fn on_the_endpoint_the_latest_deadline_holds_on_every_shard_and_through_a_failover() {
    let issuer = Issuer::new();
    let mut cluster =
        Deployment::cluster(durable(&Vec::from_iter(issuer.flags().split(' '))), 2, 1);
    cluster.connect().check(APP, "OK");
    let expires = now() + SHORT_SECONDS;
    let short = format!("AUTH app {}", issuer.key.token(&json!({"exp": expires})));
    let (first, second) = (cluster.tag(0), cluster.tag(1));
    let connect = || {
        cluster.connect().after(&[
            &short,
            &format!("SET {first} 1"),
            &format!("SET {second} 2"),
        ])
    };
    let mut expiring = connect();
    let mut renewed = connect().after(&[&format!("AUTH app {}", issuer.key.token(&json!({})))]);
    // The new primary needs no key.
    issuer.write("keys.json", &Key::new("second").set());
    cluster.inject(Fault::Kill, 0);
    expiring.check_closed();
    assert!(now() >= expires);
    renewed.check(&format!("MGET {first} {second}"), "[1, 2]");
    renewed.check("ACL WHOAMI", "app");
}

#[test]
fn a_key_file_is_replaced_without_a_restart_and_a_bad_one_changes_nothing() {
    let issuer = Issuer::new();
    let (mut node, next) = (start(&issuer.flags()), Key::new("second"));
    node.allow_warning("Cannot load the keys of the token issuer");
    issuer.write("keys.json", "{\"keys\": []}");
    assert!(wait_until(TIMEOUT, || node.log().contains("no public key")));
    assert_eq!(log_in(&node, "app", &issuer.key.token(&json!({}))), "OK");
    issuer.write("keys.json", &next.set());
    assert!(wait_until(TIMEOUT, || log_in(
        &node,
        "app",
        &next.token(&json!({}))
    ) == "OK"));
    assert_eq!(
        log_in(&node, "app", &issuer.key.token(&json!({}))),
        WRONGPASS
    );
}

#[test]
fn discovery_follows_a_rotation_outlasts_an_outage_and_is_not_flooded() {
    let (first, second) = (Key::new("first"), Key::new("second"));
    let (issuer, started) = (Discovery::start(&first), Instant::now());
    let ca = issuer.authority.path("ca.crt");
    let mut node = start(&format!(
        "--token-issuer {} --token-audience almandine --token-ca-cert-file {ca}",
        issuer.url
    ));
    node.allow_warning("Cannot load the keys of the token issuer");
    node.allow_warning(ALL_REFUSED);
    let token = |key: &Key| key.token(&json!({"iss": issuer.url}));
    assert_eq!(log_in(&node, "app", &token(&first)), "OK");
    issuer.publish(Some(&second));
    let flood = vec![format!("AUTH app {}", token(&Key::new("unknown"))); 500];
    assert!(
        Connection::open(node.address())
            .pipeline(&flood)
            .iter()
            .all(|it| it.is_error())
    );
    assert!(wait_until(TIMEOUT, || log_in(
        &node,
        "app",
        &token(&second)
    ) == "OK"));
    // A load takes two connections.
    assert!(issuer.connections() as u64 <= 2 + 2 * (started.elapsed().as_secs() / 10));
    assert_eq!(log_in(&node, "app", &token(&first)), WRONGPASS);

    issuer.publish(None);
    node.restart(&[]);
    assert!(wait_until(TIMEOUT, || node
        .log()
        .contains("Cannot load the keys")));
    Connection::open(node.address()).check(APP, "OK");
    assert_eq!(log_in(&node, "app", &token(&second)), "OK");
}

#[test]
fn clients_are_served_while_a_login_waits_for_a_silent_issuer() {
    let silent = std::net::TcpListener::bind("127.0.0.1:0").expect("a port");
    let url = format!("https://{}", silent.local_addr().expect("an address"));
    let mut node = start(&format!("--token-issuer {url} --token-audience almandine"));
    node.allow_warning("token issuer");
    let (mut waiting, mut other) = (
        Connection::open(node.address()),
        Connection::open(node.address()),
    );
    waiting.send_together(&[
        &format!("AUTH app {}", Key::new("first").token(&json!({}))),
        "ECHO next",
    ]);
    assert_eq!(
        info_field(&other.call("INFO health"), "token_keys"),
        Some("0")
    );
    assert_eq!([waiting.receive(), waiting.receive()], [WRONGPASS, "next"]);
}

#[test]
fn the_http_port_and_the_subcommands_accept_a_token() {
    let (issuer, http) = (Issuer::new(), free_address());
    let node = start(&format!("{} --http-port {}", issuer.flags(), http.port()));
    Connection::open(node.address()).check("ACL SETUSER default off", "OK");
    for (subject, status) in [("app", 200), ("other", 401)] {
        let header = format!(
            "Authorization: Bearer {}\r\n",
            issuer.key.token(&json!({"sub": subject}))
        );
        assert_eq!(get(http, "/metrics", &header).status, status);
    }
    let file = issuer.write("token", &(issuer.key.token(&json!({})) + "\n"));
    let reply = Tool::almandine()
        .args(["cli", "--node", &node.address().to_string()])
        .args(["--password-file", &file, "ACL", "WHOAMI"])
        .run(b"");
    assert!(reply.success().contains("app"));
}

#[test]
fn garnets_flags_admit_listed_applications_and_no_password() {
    let key = Key::new("first");
    let (issuer, dir) = (Discovery::start(&key), Directory::new());
    std::fs::write(
        dir.path("users.acl"),
        "user 1234 on nopass +@all\nuser old on >password +@all\n",
    )
    .expect("write the file");
    let flags = format!(
        "--auth AclWithAad --acl-file {} --aad-authority {} --aad-issuers https://other.invalid,{ISSUER} --aad-audiences almandine \
         --aad-authorized-app-ids a,b --token-ca-cert-file {}",
        path(&dir, "users.acl"),
        issuer.url,
        issuer.authority.path("ca.crt"),
    );
    let mut node = TestNode::start_with(&Vec::from_iter(flags.split_whitespace()));
    node.allow_warning("--auth ");
    let token = |appid, scope: Option<&str>| {
        key.token(&json!({"oid": "1234", "appid": appid, "appidacr": "2", "scp": scope}))
    };
    let mut client = Connection::open(node.address());
    client.check_contains("SET a 1", "-NOAUTH");
    for refused in [
        "1234 x".to_owned(),
        "old password".to_owned(),
        format!("1234 {}", token("c", None)),
        format!("1234 {}", token("b", Some("user"))),
        format!("old {}", token("b", None)),
    ] {
        client.check(&format!("AUTH {refused}"), WRONGPASS);
    }
    client.after(&[&format!("AUTH 1234 {}", token("b", None)), "SET a 1"]);
}

#[test]
fn unsafe_or_incomplete_parameters_are_refused() {
    for (flags, reason) in [
        (
            "--token-issuer https://issuer.invalid",
            "needs token-audience",
        ),
        ("--token-audience a", "needs token-issuer"),
        (
            "--token-issuer http://issuer.invalid --token-audience a",
            "only over HTTPS",
        ),
        (
            "--token-issuer a --token-audience a --token-keys-file missing",
            "token-keys-file",
        ),
        ("--audit-users app", "need audit-log"),
        ("--audit-log missing/audit", "Can't open the audit log"),
        ("--audit-categories writes", "ACL categories"),
    ] {
        let output = Tool::almandine()
            .args(["--check-config"])
            .args(flags.split(' '))
            .run(b"");
        assert!(
            !output.succeeded() && format!("{}{}", output.out, output.err).contains(reason),
            "{flags}: {output:?}"
        );
    }
}
