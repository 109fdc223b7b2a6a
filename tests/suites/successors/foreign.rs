//! A standby of Redis must do the job of that server.

use almandine_tests::process::{Server, ServerBuilder};
use almandine_tests::resp::Client;

use crate::fixture::{assert_refused, run, wait_for_status, wait_until_healthy};
use crate::standby::fixture::{Site, plan};

const COMMON: [&str; 4] = ["--maxmemory", "1gb", "--notify-keyspace-events", "Ex"];

#[derive(Clone, Copy)]
enum Side {
    Source,
    Standby,
}

/// A change, what `status` then prints, and the repair.
const CHANGES: &[(Side, &str, &str, &str)] = &[
    (
        Side::Source,
        "CONFIG SET notify-keyspace-events Ee",
        "has notify-keyspace-events 'xE'",
        "CONFIG SET notify-keyspace-events Ex",
    ),
    (
        Side::Source,
        "CONFIG SET maxmemory-policy allkeys-lru",
        "has maxmemory-policy 'noeviction'",
        "CONFIG SET maxmemory-policy noeviction",
    ),
    (
        Side::Standby,
        "CONFIG SET maxmemory 2mb",
        "smaller maxmemory",
        "CONFIG SET maxmemory 1gb",
    ),
    (
        Side::Source,
        // ACL LIST does not escape the quote in this selector, so its line cannot be parsed.
        r#"ACL SETUSER app on >app ("~it's" +get)"#,
        "cannot apply user 'app'",
        "ACL DELUSER app",
    ),
    (
        Side::Standby,
        "ACL SETUSER default -set",
        "1 user(s): default",
        "ACL SETUSER default +@all",
    ),
    (
        Side::Source,
        "ACL SETUSER link -config|set",
        "may not run CONFIG SET",
        "ACL SETUSER link +config|set",
    ),
    (
        Side::Source,
        "ACL SETUSER link -config|get",
        "refuses CONFIG GET",
        "ACL SETUSER link +config|get",
    ),
];

fn differences_are_refused(server: Server) {
    let source = ServerBuilder::new(server)
        .args(["--repl-diskless-sync-delay", "0"])
        .args(COMMON)
        .run();
    let source = source.expect("the source starts");
    let order = |mut client: Client, line| {
        assert!(!client.line(line).expect("a reply").is_error(), "{line}")
    };
    order(
        source.client(),
        "ACL SETUSER link on >link +psync +replconf +info +acl|list +config|get +config|set",
    );
    order(source.client(), "SETRANGE large 3000000 x");
    let mut standby = Site::group(
        plan()
            .args(&["--standby-user", "link", "--standby-password", "link"])
            .args(&COMMON),
        1,
    );
    standby.allow_warning("Cannot apply a cluster-wide setting");
    standby.allow_warning("This node has a defect");
    standby.follow(&source.address().to_string());
    let port = standby.port(0);
    for &(side, change, symptom, repair) in CHANGES {
        let node = match side {
            Side::Source => &source,
            Side::Standby => standby.node(0),
        };
        wait_until_healthy(port, 1);
        order(node.client(), change);
        wait_for_status(port, |it| it["warnings"].to_string().contains(symptom));
        assert_refused(port, "standby switch --dry-run", symptom);
        order(node.client(), repair);
    }
    wait_until_healthy(port, 1);
    run(port, "standby switch --dry-run").success();
}

#[test]
#[ignore = "needs Redis 8"]
fn a_standby_that_differs_from_redis_is_named_and_not_switched_to() {
    differences_are_refused(Server::newest_redis());
}

#[test]
#[ignore = "needs Valkey"]
fn a_standby_that_differs_from_valkey_is_named_and_not_switched_to() {
    differences_are_refused(Server::valkey());
}
