//! Building a cluster manually with CLUSTER commands.

use almandine_tests::cluster::{Cluster, Plan};
use almandine_tests::process::wait_until;
use almandine_tests::resp::Value;

use crate::cluster::fixture::{TIMEOUT, assert_alone, error, info, is_covered, pair, replication};

#[test]
fn node_can_meet_itself() {
    let cluster = Plan::new().start(2);
    for number in [0, 1, 0] {
        cluster.meet(number, 0);
    }
    cluster.wait_for_topology("two nodes", |topology| topology.nodes.len() == 2);
}

#[test]
fn owner_cancels_the_migration_of_an_empty_slot_with_setslot_node() {
    let cluster = Plan::new().start_shards(2, 0);
    cluster.call_ok(0, &format!("CLUSTER SETSLOT 0 MIGRATING {}", cluster.id(1)));
    let is_open = || {
        cluster
            .call(0, "CLUSTER NODES")
            .text()
            .is_some_and(|it| it.contains("[0->-"))
    };
    assert!(is_open());
    cluster.call_ok(0, &format!("CLUSTER SETSLOT 0 NODE {}", cluster.id(0)));
    assert!(!is_open());
}

/// Follows the command sequence that most guides describe.
#[test]
fn one_primary_and_one_replica() {
    let cluster = Plan::new().start(2);
    let [a, b] = [0, 1].map(|number| cluster.id(number));
    assert_eq!(
        cluster.call(0, "CLUSTER ADDSLOTSRANGE 0 16383"),
        Value::ok()
    );
    assert_eq!(cluster.call(0, "cluster set-config-epoch 1"), Value::ok());
    assert_eq!(cluster.call(1, "cluster set-config-epoch 2"), Value::ok());
    cluster.meet(0, 1);
    let topology = cluster.wait_for_topology("two nodes", |topology| topology.nodes.len() == 2);
    assert!(topology.nodes[&a].has_flag("master") && topology.nodes[&b].has_flag("master"));
    let line = format!("CLUSTER REPLICATE {a}");
    assert_eq!(cluster.call(1, &line), Value::ok());
    let topology = cluster.wait_for_topology("a replica", |topology| {
        topology.nodes[&b].primary.as_ref() == Some(&a)
    });
    assert!(topology.nodes[&b].has_flag("slave") && topology.nodes[&b].slots.is_empty());
    assert_eq!(topology.nodes[&a].slots, ["0-16383"]);
    let bus = |number| {
        format!(
            "{}@{}",
            cluster.host_port(number),
            cluster.bus(number).port()
        )
    };
    assert_eq!(topology.nodes[&a].address, bus(0));
    assert_eq!(topology.nodes[&b].address, bus(1));
    let epoch = info(&cluster, 0, "cluster_current_epoch").parse::<u64>();
    assert!(epoch.is_ok_and(|epoch| epoch >= 2));
    cluster.wait_until_ok();
    for (name, expected) in [
        ("cluster_slots_assigned", "16384"),
        ("cluster_slots_ok", "16384"),
        ("cluster_known_nodes", "2"),
        ("cluster_size", "1"),
    ] {
        for number in [0, 1] {
            assert_eq!(info(&cluster, number, name), expected, "{name} of {number}");
        }
    }
    let replicas = cluster.call_ok(0, &format!("CLUSTER REPLICAS {a}"));
    let replicas = replicas.elements().expect("an array");
    assert_eq!(replicas.len(), 1);
    assert!(replicas[0].text().expect("a line").starts_with(&b));
}

#[test]
fn replica_redirects_unless_readonly() {
    let cluster = pair(&[]);
    cluster.wait_until_ok();
    let mut primary = cluster.client(0);
    let mut replica = cluster.client(1);
    assert_eq!(primary.line("SET foo bar").unwrap(), Value::ok());
    let moved = error(format!("MOVED 12182 {}", cluster.host_port(0)));
    for line in ["GET foo", "SET foo x", "MGET foo", "TYPE foo"] {
        assert_eq!(replica.line(line).unwrap(), moved, "{line}");
    }
    assert_eq!(replica.line("READONLY").unwrap(), Value::ok());
    let expected = Value::bulk("bar");
    let mut seen = Value::Null;
    let is_replicated = wait_until(TIMEOUT, || {
        seen = replica.line("GET foo").expect("a reply");
        seen == expected
    });
    assert!(is_replicated, "{seen:?}\n{}", cluster.logs());
    for line in ["SET foo x", "DEL foo", "APPEND foo x"] {
        assert_eq!(replica.line(line).unwrap(), moved, "{line}");
    }
    assert_eq!(replica.line("READWRITE").unwrap(), Value::ok());
    assert_eq!(replica.line("GET foo").unwrap(), moved);
    // A redirect while queueing aborts the transaction.
    assert_eq!(replica.line("MULTI").unwrap(), Value::ok());
    assert_eq!(replica.line("GET foo").unwrap(), moved);
    let aborted = error("EXECABORT Transaction discarded because of previous errors.");
    assert_eq!(replica.line("EXEC").unwrap(), aborted);
    // Any node serves commands without keys.
    assert_eq!(
        replica.line("CLUSTER KEYSLOT foo").unwrap(),
        Value::Integer(12182)
    );
    assert_eq!(primary.line("GET foo").unwrap(), expected);
}

#[test]
fn primaries_redirect_to_slot_owner() {
    let cluster = Plan::new().start(3);
    let ranges = ["0 5460", "5461 10922", "10923 16383"];
    for (number, range) in ranges.iter().enumerate() {
        cluster.call_ok(number, &format!("CLUSTER SET-CONFIG-EPOCH {}", number + 1));
        cluster.call_ok(number, &format!("CLUSTER ADDSLOTSRANGE {range}"));
    }
    cluster.meet(1, 0);
    cluster.meet(2, 0);
    let topology = cluster.wait_for_topology("three nodes", |topology| topology.nodes.len() == 3);
    assert!(is_covered(&topology), "{topology:?}");
    for (number, range) in ranges.iter().enumerate() {
        let slots = &topology.nodes[&cluster.id(number)].slots;
        assert_eq!(slots, &[range.replace(' ', "-")], "{topology:?}");
    }
    cluster.wait_until_ok();
    // One node accepts each key and the other nodes redirect to it.
    for (key, slot, owner) in [("b", 3300, 0), ("c", 7365, 1), ("a", 15495, 2)] {
        for number in 0..3 {
            let reply = cluster.call(number, &format!("SET {key} {number}"));
            let expected = match number == owner {
                true => Value::ok(),
                false => error(format!("MOVED {slot} {}", cluster.host_port(owner))),
            };
            assert_eq!(reply, expected, "{key} at {number}");
        }
    }
    let cross_slot = error("CROSSSLOT Keys in request don't hash to the same slot");
    assert_eq!(cluster.call(0, "MGET a b"), cross_slot);
    assert_eq!(cluster.call(0, "MSET {b}1 x {b}2 y"), Value::ok());
}

#[test]
fn nodes_join_through_seeds() {
    let mut cluster = Plan::new().start(1);
    let seed = format!("{}@{}", cluster.host_port(0), cluster.bus(0).port());
    for _ in 0..2 {
        cluster.add(&["--cluster-seeds", &seed]);
    }
    cluster.wait_for_topology("three nodes", |topology| topology.nodes.len() == 3);
}

/// Migrates a slot manually, with the commands that redis-cli uses.
#[test]
fn a_slot_moves_with_its_keys() {
    let cluster = Plan::new().start(2);
    cluster.call_ok(0, "CLUSTER ADDSLOTSRANGE 0 16383");
    cluster.meet(0, 1);
    cluster.wait_for_topology("two nodes", |topology| topology.nodes.len() == 2);
    cluster.wait_until_ok();
    let [a, b] = [0, 1].map(|number| cluster.id(number));
    for n in 0..10 {
        cluster.call_ok(0, &format!("SET {{foo}}{n} {n}"));
    }
    cluster.call_ok(1, &format!("CLUSTER SETSLOT 12182 IMPORTING {a}"));
    cluster.call_ok(0, &format!("CLUSTER SETSLOT 12182 MIGRATING {b}"));
    assert_eq!(cluster.open_slots(0), [format!("[12182->-{b}]")]);
    assert_eq!(cluster.open_slots(1), [format!("[12182-<-{a}]")]);
    // A missing key may have been migrated already. The target serves it only after ASKING.
    let ask = error(format!("ASK 12182 {}", cluster.host_port(1)));
    assert_eq!(cluster.call(0, "GET {foo}new"), ask);
    let moved = error(format!("MOVED 12182 {}", cluster.host_port(0)));
    assert_eq!(cluster.call(1, "GET {foo}new"), moved);
    let mut asking = cluster.client(1);
    assert_eq!(asking.line("ASKING").unwrap(), Value::ok());
    assert_eq!(asking.line("SET {foo}new 1").unwrap(), Value::ok());
    assert_eq!(asking.line("GET {foo}new").unwrap(), moved);
    assert_eq!(cluster.call(0, "GET {foo}1"), Value::bulk("1"));
    let again = "TRYAGAIN Multiple keys request during rehashing of slot";
    assert_eq!(cluster.call(0, "MGET {foo}1 {foo}new"), error(again));
    let port = cluster.port(1).to_string();
    let mut words = ["MIGRATE", "127.0.0.1", &port, "", "0", "5000", "KEYS"]
        .map(str::to_owned)
        .to_vec();
    words.extend((0..10).map(|n| format!("{{foo}}{n}")));
    assert_eq!(cluster.client(0).call(&words).unwrap(), Value::ok());
    assert_eq!(
        cluster.call(0, "CLUSTER COUNTKEYSINSLOT 12182"),
        Value::Integer(0)
    );
    for number in [1, 0] {
        cluster.call_ok(number, &format!("CLUSTER SETSLOT 12182 NODE {b}"));
    }
    cluster.wait_for_topology("the slot has moved", |topology| {
        topology.nodes[&b].slots == ["12182"]
    });
    assert_eq!(
        cluster.call(1, "CLUSTER COUNTKEYSINSLOT 12182"),
        Value::Integer(11)
    );
    let moved = error(format!("MOVED 12182 {}", cluster.host_port(1)));
    assert_eq!(cluster.call(0, "GET {foo}1"), moved);
    assert_eq!(cluster.call(1, "GET {foo}9"), Value::bulk("9"));
    assert!(cluster.open_slots(0).is_empty() && cluster.open_slots(1).is_empty());
}

/// Tools run CLUSTER FORGET everywhere before CLUSTER RESET. By then the node may have learned of its removal and
/// restarted.
#[test]
fn forgotten_replica_with_data_can_be_reset() {
    let mut cluster = pair(&[]);
    cluster.wait_until_ok();
    cluster.fill("k", 0..100);
    let keys = |cluster: &Cluster, number| cluster.call(number, "DBSIZE");
    let is_synced = wait_until(TIMEOUT, || keys(&cluster, 1) == Value::Integer(100));
    assert!(is_synced, "{}", cluster.logs());
    let refused = error("ERR CLUSTER RESET can't be called with master nodes containing keys");
    assert_eq!(cluster.call(0, "CLUSTER RESET"), refused);
    cluster.call_ok(0, &format!("CLUSTER FORGET {}", cluster.id(1)));
    let assert_lone_primary = |cluster: &Cluster| {
        assert_alone(cluster, 1);
        let is_primary = wait_until(TIMEOUT, || replication(cluster, 1, "role") == "master");
        assert!(is_primary, "{}", cluster.logs());
    };
    assert_lone_primary(&cluster);
    cluster.call_ok(1, "SAVE");
    cluster.kill(1);
    cluster.restart(1).expect("the server starts");
    assert_lone_primary(&cluster);
    // The data is kept until the explicit reset.
    assert_eq!(keys(&cluster, 1), Value::Integer(100));
    assert_eq!(cluster.call(1, "CLUSTER RESET SOFT"), Value::ok());
    assert_eq!(keys(&cluster, 1), Value::Integer(0));
    assert_eq!(cluster.call(0, "CLUSTER RESET"), refused);
    assert_eq!(keys(&cluster, 0), Value::Integer(100));
}

#[test]
fn replicate_may_follow_meet_at_once() {
    let cluster = Plan::new().start(5);
    let id = cluster.id(0);
    cluster.call_ok(0, "CLUSTER ADDSLOTSRANGE 0 16383");
    for replica in 1..5 {
        let mut client = cluster.client(replica);
        cluster.meet(0, replica);
        assert_eq!(
            client.call(&["CLUSTER", "REPLICATE", &id]).unwrap(),
            Value::ok()
        );
        assert_eq!(
            cluster.call(replica, "CLUSTER MYPARENTID"),
            Value::bulk(&id)
        );
    }
    assert_eq!(
        cluster.call(1, &format!("CLUSTER ENDPOINT {id}")).text(),
        Some(cluster.address(0).to_string())
    );
    for subcommand in ["REPLICATE", "ENDPOINT"] {
        let stranger = "a".repeat(40);
        assert_eq!(
            cluster
                .call(1, &format!("CLUSTER {subcommand} {stranger}"))
                .text(),
            Some(format!("ERR Unknown node {stranger}"))
        );
    }
}
