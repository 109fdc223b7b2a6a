//! The tokens and networks of real issuers, and what a node reports when it refuses all their tokens.

use almandine_tests::process::{Proxy, wait_until};
use serde_json::{Value as Json, json};

use super::TIMEOUT;
use super::issuer::{Discovery, Issuer, Key};
use super::tokens::{ALL_REFUSED, WRONGPASS, log_in, start};
use crate::endpoint::connection::Connection;
use crate::fixture::run;

#[test]
fn rules_match_nested_claims_and_single_scopes() {
    let issuer = Issuer::new();
    let node = start(&issuer.flags());
    let token = issuer.key.token(&json!({
        "realm_access": {"roles": ["dba"]},
        "kubernetes.io": {"serviceaccount": {"name": "shop"}},
        "https://example.com/roles": ["reader"],
        "a.b": "exact",
        "a": {"b": "nested", "scope": "x y"},
        "scope": "openid db",
        "scp": "read write",
        "groups": "not dba",
    }));
    for (condition, reply) in [
        ("realm_access.roles=dba", "OK"),
        ("realm_access.roles=other", WRONGPASS),
        ("roles=dba", WRONGPASS),
        ("kubernetes.io.serviceaccount.name=shop", "OK"),
        ("https://example.com/roles=reader", "OK"),
        ("a.b=exact", "OK"),
        ("a.b=nested", WRONGPASS),
        ("scope=db", "OK"),
        ("scope=open", WRONGPASS),
        ("scp=write", "OK"),
        ("a.scope=x", WRONGPASS),
        ("groups=dba", WRONGPASS),
    ] {
        let rule = format!("ACL SETUSER app resettoken token:{condition}");
        Connection::open(node.address()).check(&rule, "OK");
        assert_eq!(log_in(&node, "app", &token), reply, "{condition}");
    }
}

#[test]
fn only_the_token_keys_of_a_spiffe_bundle_sign_tokens() {
    let (issuer, authority) = (Issuer::new(), Key::new("authority"));
    let keys = [(&issuer.key, "jwt-svid"), (&authority, "x509-svid")].map(|(key, purpose)| {
        let mut set: Json = serde_json::from_str(&key.set()).expect("a JWK set");
        set["keys"][0]["use"] = json!(purpose);
        set["keys"][0].take()
    });
    issuer.write(
        "keys.json",
        &json!({"keys": keys, "spiffe_sequence": 1}).to_string(),
    );
    let node = start(&issuer.flags());
    assert_eq!(log_in(&node, "app", &issuer.key.token(&json!({}))), "OK");
    assert_eq!(
        log_in(&node, "app", &authority.token(&json!({}))),
        WRONGPASS
    );
}

#[test]
fn both_versions_of_entra_tokens_log_in_with_the_settings_of_the_guide() {
    let guide = include_str!("../../../docs/guides/tokens.md");
    let (_, section) = guide.split_once("## Entra ID").expect("the section");
    let settings = section.split("```").nth(1).expect("the settings");
    let flags = String::from_iter(settings.lines().skip(1).map(|it| format!("--{it} ")));
    let issuer = Issuer::new();
    let keys = issuer.dir.path("keys.json");
    let node = start(&format!("{flags}--token-keys-file {}", keys.display()));
    for (iss, aud) in [
        ("https://sts.windows.net/TENANT-ID/", "api://APPLICATION-ID"),
        ("https://sts.windows.net/TENANT-ID/", "APPLICATION-ID"),
        (
            "https://login.microsoftonline.com/TENANT-ID/v2.0",
            "APPLICATION-ID",
        ),
    ] {
        let token = issuer
            .key
            .token(&json!({"iss": iss, "aud": aud, "oid": "app"}));
        assert_eq!(log_in(&node, "app", &token), "OK", "{iss} {aud}");
    }
}

#[test]
fn a_slow_load_of_the_keys_outlasts_the_login_that_waits_for_it() {
    let key = Key::new("first");
    let issuer = Discovery::start(&key);
    let address = issuer.url.trim_start_matches("https://").parse();
    let proxy = Proxy::to(address.expect("an address"));
    proxy.pause();
    let (url, ca) = (
        format!("https://{}", proxy.address()),
        issuer.authority.path("ca.crt"),
    );
    let node = start(&format!(
        "--token-issuer {url} --token-audience almandine --token-ca-cert-file {ca}"
    ));
    let token = key.token(&json!({"iss": url}));
    assert_eq!(log_in(&node, "app", &token), WRONGPASS);
    proxy.resume();
    assert!(wait_until(TIMEOUT, || log_in(&node, "app", &token) == "OK"));
    assert!(!node.log().contains("Cannot load the keys"));
}

#[test]
fn a_node_with_stale_keys_reports_that_until_it_has_new_ones() {
    let (issuer, next) = (Issuer::new(), Key::new("second"));
    let mut node = start(&issuer.flags());
    node.allow_warning(ALL_REFUSED);
    assert_eq!(log_in(&node, "app", &issuer.key.token(&json!({}))), "OK");
    let mut client = Connection::open(node.address());
    assert!(wait_until(TIMEOUT, || {
        client.check(&format!("AUTH app {}", next.token(&json!({}))), WRONGPASS);
        node.log().contains(ALL_REFUSED)
    }));
    let port = node.address().port();
    let status = run(port, "status");
    assert!(!status.succeeded(), "{status:?}");
    for text in [status.out, node.log()] {
        assert!(text.contains("token-keys-file may be stale"), "{text}");
    }
    run(port, "status --rolling").success();
    issuer.write("keys.json", &next.set());
    run(port, "status --wait 30").success();
    assert_eq!(node.log().matches(ALL_REFUSED).count(), 1);
}
