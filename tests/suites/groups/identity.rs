//! A member is a node ID, not an address, and only one process may use that ID.

use std::process::Command;

use almandine_probe::free_port;
use almandine_tests::process::{Directory, Server, ServerBuilder, wait_until};
use almandine_tests::resp::Value;

use crate::groups::fixture::{TIMEOUT, group, replicates_from, sole_primary, wait_until_healthy};

const AOF: [&str; 2] = ["--appendonly", "yes"];

fn bus_port() -> String {
    free_port().expect("a port is free").to_string()
}

#[test]
fn a_replica_does_not_sync_from_another_server_at_its_primarys_address() {
    // Two nodes have no automatic failover, so the replica keeps trying that address.
    let (mut group, primary) = group(2, &AOF);
    group.allow_warning("the server at the primary's address is not the primary");
    let (replica, port, bus_port) = (1 - primary, group.port(primary), bus_port());
    group.wait_for_reply(primary, "SET kept 1", &Value::ok());
    group.wait_for_reply(replica, "GET kept", &Value::bulk("1"));
    group.kill(primary);
    for (args, reason) in [
        (
            &["--replication-group", "--cluster-port", &bus_port][..],
            "WRONGNODE",
        ),
        (&[], "standalone"),
    ] {
        let impostor = ServerBuilder::new(Server::Almandine)
            .port(port)
            .args(args)
            .run();
        let _impostor = impostor.expect("the server starts");
        let is_refused = || {
            group
                .group_field(replica, "master_link_error")
                .contains(reason)
        };
        wait_until(TIMEOUT, || {
            is_refused() || replicates_from(&group, replica, port)
        });
        assert_eq!(group.call(replica, "GET kept"), Value::bulk("1"));
        assert!(is_refused(), "{}", group.logs());
    }
    group.restart(primary).expect("the server starts");
    wait_until_healthy(&group);
}

#[test]
fn a_copy_of_the_primarys_directory_does_not_disturb_the_group() {
    const REFUSED: &str = "Refusing a second process";
    let (mut group, primary) = group(3, &AOF);
    group.allow_warning(REFUSED);
    group.wait_for_reply(primary, "SET kept 1", &Value::ok());
    let dir = Directory::new();
    let copied = Command::new("cp")
        .arg("-R")
        .args([group.dir(primary).path("."), dir.path("")])
        .status();
    assert!(copied.expect("cp runs").success());
    std::fs::remove_file(dir.path("log")).expect("the original's log");
    let args = ["--replication-group", "--cluster-port", &bus_port()];
    let copy = ServerBuilder::new(Server::Almandine)
        .dir(&dir)
        .args(args)
        .args(AOF)
        .run();
    let copy = copy.expect("the server starts");
    let are_warned = wait_until(TIMEOUT, || {
        let mut replicas = (0..3).filter(|&number| number != primary);
        replicas.all(|number| group.node(number).log().contains(REFUSED))
    });
    assert!(are_warned, "{}", group.logs());
    // The copy must not take over the node ID while the member restarts.
    group.restart(primary).expect("the server starts");
    let primary = wait_until_healthy(&group);
    group.wait_for_reply(primary, "SET more 1", &Value::ok());
    assert_eq!(sole_primary(&group), Some(primary));
    assert!(
        copy.client()
            .line("SET lost 1")
            .expect("a reply")
            .is_error()
    );
}
