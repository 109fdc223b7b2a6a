//! A password alone protects the bus, and can be introduced and changed while the deployment serves.

use std::fs;

use almandine_tests::cluster::{Cluster, ClusterMode, Plan};
use almandine_tests::resp::{Value, info_field};

use crate::fixture::{join, run, start_group};

const REFUSED: &str = "it uses a different cluster-secret or password";

/// Returns the reply to `line` after the login `AUTH credentials`, or the error of that login. `''` is an empty word.
#[track_caller]
pub(super) fn ask(nodes: &Cluster, node: usize, credentials: &str, line: &str) -> Value {
    let mut client = nodes.client(node);
    let login = client
        .line(&format!("AUTH {credentials}"))
        .expect("a reply");
    if login.is_error() {
        return login;
    }
    let words = line.split(' ').map(|it| if it == "''" { "" } else { it });
    client.call(&Vec::from_iter(words)).expect("a reply")
}

fn field(nodes: &Cluster, node: usize, password: &str, name: &str) -> String {
    let info = ask(nodes, node, password, "INFO replication cluster").text();
    info_field(&info.unwrap_or_default(), name)
        .unwrap_or_default()
        .to_owned()
}

#[track_caller]
pub(super) fn wait_until_healthy(nodes: &Cluster, password: &str) {
    let node = nodes.running()[0];
    run(nodes.port(node), &format!("status --wait 60 -a {password}")).success();
}

/// Whether the node with these INFO fields replicates, as one of three. A primary that restarts quickly keeps its role.
pub(super) fn is_linked(field: impl Fn(&str) -> String) -> bool {
    field("master_link_status") == "up" || field("connected_slaves") == "2"
}

/// Waits until every member could return without the password.
#[track_caller]
fn wait_for_keys(nodes: &Cluster, password: &str) {
    nodes.wait_on_all("the keys", |node| {
        field(nodes, node, password, "members_with_key") == nodes.count().to_string()
    });
}

/// Starts a group of three whose only credential is the password `old`.
pub(super) fn protected_group() -> Cluster {
    let args = ["--cluster-node-timeout", "2000", "--appendonly", "yes"];
    let mut group = Plan::new().mode(ClusterMode::Group).args(&args).start(0);
    group.add(&["--requirepass", "old"]);
    for _ in 1..3 {
        join(&mut group, 0, &["--requirepass", "old"]);
    }
    group.wait_on_all("three members", |node| {
        field(&group, node, "old", "group_voters") == "3"
    });
    wait_for_keys(&group, "old");
    wait_until_healthy(&group, "old");
    group
}

#[track_caller]
fn wait_for_write(nodes: &Cluster, password: &str) {
    nodes.wait("a replicated write", |it| {
        it.running().into_iter().any(|node| {
            let mut client = it.client(node);
            let lines = [&format!("AUTH {password}"), "INCR writes", "WAIT 1 1000"];
            let replies = lines.map(|line| client.line(line).ok());
            matches!(
                replies,
                [_, Some(Value::Integer(_)), Some(Value::Integer(1..))]
            )
        })
    });
}

/// Starts a node with these arguments, and checks that the group refuses it.
#[track_caller]
fn assert_cannot_join(group: &mut Cluster, password: &str, args: &[&str]) {
    group.allow_warning(REFUSED);
    let stranger = join(group, 0, args);
    group.wait("the refusal", |it| {
        it.node(stranger).log().contains(REFUSED)
    });
    assert_eq!(field(group, 0, password, "group_nodes"), "3");
    group.kill(stranger);
    group.remove_last();
}

#[test]
fn only_a_node_with_an_administrators_password_joins() {
    let mut group = protected_group();
    wait_for_write(&group, "old");
    let user = "ACL SETUSER app on >confined ~* +@all -@admin";
    assert_eq!(ask(&group, 0, "old", user), Value::ok());
    for args in [
        &[][..],
        &["--cluster-secret", ""],
        &["--requirepass", "wrong"],
        &["--requirepass", "confined"],
        &["--cluster-secret", "old"],
    ] {
        assert_cannot_join(&mut group, "old", args);
    }
    let late = join(&mut group, 0, &["--requirepass", "old"]);
    group.wait("the data", |it| {
        ask(it, late, "old", "EXISTS writes") == Value::Integer(1)
    });
}

#[test]
fn a_member_that_has_missed_a_new_password_returns_and_the_old_one_admits_no_node() {
    let mut group = protected_group();
    group.kill(2);
    wait_for_write(&group, "old");
    assert_eq!(
        ask(&group, 1, "old", "CONFIG SET requirepass new"),
        Value::ok()
    );
    wait_for_write(&group, "new");
    group.restart(2).expect("a restart");
    group.wait_on_all("the new password", |node| {
        !ask(&group, node, "new", "PING").is_error()
    });
    assert!((0..3).all(|node| ask(&group, node, "old", "PING").is_error()));
    wait_until_healthy(&group, "new");
    assert_cannot_join(&mut group, "new", &["--requirepass", "old"]);
}

#[test]
fn the_password_changes_with_a_restart_of_one_node_at_a_time() {
    let mut group = protected_group();
    group.allow_warning("This node has a defect");
    for node in 0..3 {
        group.kill(node);
        group.add_args(node, &["--requirepass", "new"]);
        group.restart(node).expect("a restart");
        group.wait("the return", |it| {
            is_linked(|name| field(it, node, "new", name))
        });
    }
    wait_until_healthy(&group, "new");
}

#[test]
fn a_password_is_introduced_with_a_restart_of_one_node_at_a_time() {
    let mut group = start_group(3, &["--appendonly", "yes"]);
    group.allow_warning("This node has a defect");
    group.allow_warning("Cannot replicate from the primary");
    for node in 0..3 {
        group.kill(node);
        group.add_args(node, &["--requirepass", "new"]);
        group.restart(node).expect("a restart");
        group.wait("the return", |it| {
            field(it, node, "new", "members_with_key") == (node + 1).to_string()
        });
    }
    wait_until_healthy(&group, "new");
    assert_cannot_join(&mut group, "new", &[]);
    // A member that has had the password cannot return without it.
    group.kill(2);
    group
        .restart_with(2, &["--requirepass", ""])
        .expect("a restart");
    group.wait("the refusal", |it| it.node(2).log().contains(REFUSED));
}

#[test]
fn a_password_that_is_set_on_one_member_reaches_an_absent_one_and_closes_the_bus() {
    let mut group = start_group(3, &[]);
    group.allow_warning("Cannot replicate from the primary");
    group.kill(2);
    group.wait_for_reply(0, "CONFIG SET requirepass new", &Value::ok());
    group.restart(2).expect("a restart");
    wait_for_keys(&group, "new");
    wait_until_healthy(&group, "new");
    assert!((0..3).all(|node| {
        group
            .call(node, "GET k")
            .text()
            .is_some_and(|it| it.starts_with("NOAUTH"))
    }));
    assert_cannot_join(&mut group, "new", &[]);

    assert_eq!(
        ask(&group, 1, "new", "CONFIG SET requirepass ''"),
        Value::ok()
    );
    group.wait_on_all("an open node", |node| {
        group
            .call(node, "INFO cluster")
            .text()
            .is_some_and(|it| it.contains("members_with_key:0"))
    });
    join(&mut group, 0, &[]);
    crate::fixture::wait_until_healthy(group.port(0), 4);
}

#[test]
fn a_cluster_secret_replaces_the_password_on_the_bus() {
    let mut group = protected_group();
    for step in [
        "cluster-secret-accepted s",
        "cluster-secret s cluster-secret-accepted *",
        "cluster-secret-accepted ''",
    ] {
        for node in 0..3 {
            assert_eq!(
                ask(&group, node, "old", &format!("CONFIG SET {step}")),
                Value::ok()
            );
            wait_for_write(&group, "old");
        }
    }
    wait_until_healthy(&group, "old");
    assert_cannot_join(&mut group, "old", &["--requirepass", "old"]);
}

#[test]
fn a_member_that_has_lost_its_key_returns_with_the_password() {
    let mut group = protected_group();
    let path = group.dir(2).path("nodes.conf.key");
    group.kill(2);
    group.allow_warning("cannot read nodes.conf.key");
    fs::write(&path, "short").expect("write the file");
    let refusal = group.restart(2).expect_err("a refusal");
    assert!(refusal.contains("If you remove the file"), "{refusal}");
    fs::remove_file(&path).expect("remove the file");
    group.restart(2).expect("a restart");
    wait_until_healthy(&group, "old");
    group.wait("a new key", |_| path.exists());
}

#[test]
fn a_node_in_an_imported_nodes_conf_needs_the_password() {
    let mut cluster = Plan::new().start(2);
    for node in 0..2 {
        let line = |number: usize| {
            let (id, bus) = (
                (number + 1).to_string().repeat(40),
                cluster.bus(number).port(),
            );
            let flags = if number == node {
                "myself,master"
            } else {
                "master"
            };
            let (address, slots) = (cluster.host_port(number), ["0-8191", "8192-16383"][number]);
            format!(
                "{id} {address}@{bus} {flags} - 0 0 {} connected {slots}\n",
                number + 1
            )
        };
        let text = line(0) + &line(1) + "vars currentEpoch 2 lastVoteEpoch 0\n";
        cluster.kill(node);
        cluster.erase(node).expect("an empty directory");
        fs::write(cluster.dir(node).path("nodes.conf"), text).expect("write the file");
    }
    cluster.allow_warning(REFUSED);
    cluster.allow_warning("Not serving clients until the other nodes");
    cluster
        .restart_with(0, &["--requirepass", "p"])
        .expect("a start");
    cluster.wait("the key", |it| it.dir(0).path("nodes.conf.key").exists());
    cluster.restart(0).expect("a restart");
    cluster.restart(1).expect("a start");
    cluster.wait("the refusal", |it| it.node(1).log().contains(REFUSED));
    cluster
        .restart_with(1, &["--requirepass", "p"])
        .expect("a restart");
    wait_for_keys(&cluster, "p");
    cluster.wait("a write", |it| ask(it, 0, "p", "SET b 1") == Value::ok());
}
