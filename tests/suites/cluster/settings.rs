//! CLUSTER SETTINGS in cluster mode.
//!
//! CLUSTER SETTINGS stores ACL users, function libraries and parameters in the Raft log, so that they apply to all
//! nodes.

use almandine_tests::cluster::{Cluster, Plan};
use almandine_tests::resp::Value;

use crate::cluster::fixture::error;
use crate::cluster::shards::info_number;

fn two_primaries() -> Cluster {
    let cluster = Plan::new().start(2);
    cluster.call_ok(0, "CLUSTER ADDSLOTSRANGE 0 8191");
    cluster.call_ok(1, "CLUSTER ADDSLOTSRANGE 8192 16383");
    cluster.meet(1, 0);
    cluster.wait_for_topology("two nodes", |topology| topology.nodes.len() == 2);
    cluster.wait_until_ok();
    cluster
}

/// Runs `command` with a library that registers the function `one`.
#[track_caller]
fn load(cluster: &Cluster, node: usize, command: &str, library: &str) {
    let code =
        format!("#!lua name={library}\nredis.register_function('one', function() return 1 end)");
    let words: Vec<&str> = command.split(' ').chain([code.as_str()]).collect();
    assert_eq!(
        cluster
            .client(node)
            .call(&words)
            .expect("a reply")
            .text()
            .as_deref(),
        Some(library)
    );
}

/// Waits until node 0 reports exactly these differences, one item per node.
#[track_caller]
fn wait_for_diff(cluster: &Cluster, expected: &[&str]) {
    cluster.wait(&format!("the differences {expected:?}"), |it| {
        let lines = it
            .call_ok(0, "CLUSTER SETTINGS DIFF")
            .elements()
            .expect("an array");
        let lines: Vec<String> = lines.iter().filter_map(Value::text).collect();
        lines
            .iter()
            .filter_map(|line| line.rsplit(' ').next())
            .eq(expected.iter().copied())
    });
}

#[test]
fn differences_are_reported_until_the_settings_are_shared() {
    let mut cluster = two_primaries();
    cluster.allow_warning("Cannot apply a cluster-wide setting");
    cluster.call_ok(1, "CONFIG SET hz 20");
    cluster.call_ok(1, "CLUSTER SETTINGS LOCAL ACL SETUSER app on >secret");
    load(&cluster, 1, "FUNCTION LOAD", "local");
    wait_for_diff(&cluster, &["users,libraries,parameters"]);
    assert_eq!(info_number(&cluster, 0, "settings_differing_nodes"), 1);
    assert_eq!(info_number(&cluster, 0, "settings_revision"), 0);

    cluster.call_ok(1, "CLUSTER SETTINGS ACL SETUSER app");
    cluster.call_ok(0, "CLUSTER SETTINGS CONFIG SET hz 30");
    load(&cluster, 0, "CLUSTER SETTINGS FUNCTION LOAD", "shared");
    wait_for_diff(&cluster, &["libraries,unapplied"]);
    assert_eq!(info_number(&cluster, 1, "settings_unapplied"), 1);
    assert!(cluster.logs().contains("Function one already exists"));
    cluster.call_ok(1, "FUNCTION DELETE local");

    let late = cluster.add(&[]);
    cluster.meet(late, 0);
    cluster.call_ok(late, "AUTH app secret");
    cluster.call_ok(late, &format!("CLUSTER REPLICATE {}", cluster.id(1)));
    let has_library = |it: &Cluster| {
        it.call(late, "FUNCTION LIST")
            .elements()
            .is_some_and(|list| !list.is_empty())
    };
    cluster.wait("the library", has_library);
    wait_for_diff(&cluster, &[]);
    cluster.call_ok(0, "CLUSTER SETTINGS FUNCTION DELETE shared");
    cluster.wait("the deletion", |it| !has_library(it));
}

#[test]
fn plain_commands_propagate_after_opting_in() {
    let cluster = two_primaries();
    let get = |node, name| {
        cluster
            .call_ok(node, &format!("CONFIG GET {name}"))
            .elements()
            .unwrap()[1]
            .text()
            .unwrap()
    };
    cluster.call_ok(0, "CLUSTER SETTINGS PROPAGATE YES");
    cluster.call_ok(0, "CONFIG SET replica-priority 7");
    cluster.call_ok(0, "CLUSTER SETTINGS LOCAL CONFIG SET timeout 700");
    assert!(
        cluster
            .call(0, "CONFIG SET hz 20 replica-priority 8")
            .is_error()
    );
    cluster.call_ok(0, "CONFIG SET hz 30");
    cluster.wait("the parameter", |_| get(1, "hz") == "30");
    assert_eq!(
        [
            get(0, "timeout"),
            get(1, "timeout"),
            get(1, "replica-priority")
        ],
        ["700", "0", "100"]
    );

    // Cluster clients send the command to all nodes at once.
    std::thread::scope(|scope| {
        for mut client in [cluster.client(0), cluster.client(1)] {
            scope.spawn(move || {
                assert!(
                    !client
                        .line("ACL SETUSER app on >secret")
                        .unwrap()
                        .is_error()
                )
            });
        }
    });
    cluster.call_ok(0, "AUTH app secret");
    assert_eq!(cluster.call(1, "ACL DELUSER app"), Value::Integer(1));
    cluster.wait("the deletion", |it| {
        it.call(0, "AUTH app secret").is_error()
    });
}

#[test]
fn a_merge_that_would_drop_a_setting_is_refused() {
    let cluster = Plan::new().start(4);
    cluster.call_ok(0, "CLUSTER ADDSLOTSRANGE 0 16383");
    cluster.meet(1, 0);
    cluster.meet(3, 2);
    cluster.call_ok(3, "CLUSTER SETTINGS CONFIG SET hz 20");
    let meet = format!(
        "CLUSTER MEET 127.0.0.1 {} {}",
        cluster.port(0),
        cluster.bus(0).port()
    );
    let refusal = "ERR The two clusters cannot be merged: the cluster-wide parameter 'hz' differs; set it in both or unset it";
    assert_eq!(cluster.call(3, &meet), error(refusal));
    cluster.call_ok(0, "CLUSTER SETTINGS CONFIG SET hz 20");
    cluster.call_ok(3, &meet);
}
