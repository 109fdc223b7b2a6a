//! A standby keeps its copy through changes at either site.

use almandine_tests::resp::Value;

use super::fixture::{Site, Writer, plan};

const LIBRARY: &str = "#!lua name=lib\nredis.register_function{function_name='one', callback=function() return 1 end, flags={'no-writes'}}";

#[test]
fn a_group_follows_through_failovers_at_both_sites() {
    let [mut source, mut standby] = [(); 2].map(|()| {
        Site::group(
            plan().args(&["--ack-mode", "durable", "--min-insync", "2"]),
            3,
        )
    });
    standby.follow(&source.host_port(0));
    let writer = Writer::start(&[source.addresses()]);
    for site in [&mut source, &mut standby] {
        let mut primary = None;
        site.wait("a primary with both replicas", |_| {
            primary = site.having("site_link", "up").pop();
            primary.is_some_and(|node| {
                site.field(node, "insync_replicas") == "2"
                    && site.field(node, "group_voters") == "3"
            })
        });
        site.kill(primary.expect("a primary"));
        writer.wait_for_progress();
    }
    standby.wait_for_keys(writer.stop());
    assert_eq!(source.full_resyncs(), ["0"; 2]);
}

#[test]
fn a_cluster_follows_a_source_that_adds_and_removes_a_shard() {
    let [source, standby] = [(); 2].map(|()| Site::cluster(plan(), 2, 0, 1));
    let writer = Writer::start(&[source.addresses()]);
    standby.follow(&source.host_port(0));
    for shards in [3, 2] {
        source.order(0, &format!("CLUSTER LAYOUT SET SHARDS {shards} REPLICAS 0"));
        source.wait("the layout", |_| {
            source
                .call(0, "CLUSTER LAYOUT SHOW")
                .text()
                .is_some_and(|text| text.contains("state:converged"))
        });
        standby.wait("as many shards", |_| {
            standby.having("role", "slave").len() == shards
        });
        standby.wait_for_sync();
    }
    let count = writer.stop();
    standby.wait_for_keys(count);
    standby.switch();
    let keys = (0..3).filter_map(|node| standby.call(node, "DBSIZE").integer());
    assert_eq!(keys.sum::<i64>(), count as i64);
    assert_eq!(standby.quarantined(), "");
}

#[test]
fn users_functions_and_indexes_arrive_over_an_authenticated_link() {
    let login = ["--standby-user", "link", "--standby-password", "secret"];
    let [source, standby] = [(); 2].map(|()| Site::cluster(plan().args(&login), 2, 0, 0));
    standby.order(
        0,
        &format!("CLUSTER STANDBY FOLLOW {}", source.host_port(0)),
    );
    standby.wait_on_all("the refusal", |node| {
        standby.field(node, "site_peer_error").contains("WRONGPASS")
    });
    source.order(0, "CLUSTER SETTINGS ACL SETUSER link on >secret +cluster|sitelink +psync +replconf +acl|setuser");
    standby.wait_for_sync();
    source.order(0, "CLUSTER SETTINGS CONFIG SET slowlog-max-len 7");
    source.order(0, "FT.CREATE words SCHEMA word TAG");
    source
        .client(0)
        .call(&["CLUSTER", "SETTINGS", "FUNCTION", "LOAD", LIBRARY])
        .expect("a reply");
    for key in ["a", "b"] {
        source.write(&format!("HSET {key} word hello"));
        source.write(&format!("TS.CREATE {{{key}}} LABELS room hall"));
    }
    let wait_for_copies = || {
        standby.wait_on_all("the function and the index", |node| {
            standby.call(node, "FCALL_RO one 0") == Value::Integer(1)
                && standby.call(node, "FT.SEARCH words @word:{hello} LIMIT 0 0")
                    == Value::Array(vec![Value::Integer(2)])
                && standby.call(node, "TS.QUERYINDEX room=hall")
                    == Value::Array(vec![Value::bulk("{a}"), Value::bulk("{b}")])
        });
    };
    wait_for_copies();
    // The source logs in as the copied user.
    standby.switch();
    source.wait_for_sync();
    wait_for_copies();
    let expected = Value::Array(vec![Value::bulk("slowlog-max-len"), Value::bulk("128")]);
    assert_eq!(standby.call(0, "CONFIG GET slowlog-max-len"), expected);
}

#[test]
fn the_link_is_compressed_and_counts_as_no_replica() {
    let [source, mut standby] = [(); 2].map(|()| Site::group(plan(), 1));
    standby.follow(&source.host_port(0));
    assert_eq!(source.call(0, "WAIT 1 1"), Value::Integer(0));
    standby.freeze(0);
    source
        .client(0)
        .call(&["SET", "large", &"word ".repeat(1 << 20)])
        .expect("a reply");
    source.write("SET key0 0");
    standby.thaw(0);
    standby.wait_for_keys(1);
    let received: u64 = standby
        .field(0, "total_net_repl_input_bytes")
        .parse()
        .expect("a number");
    assert!(received < 1 << 20, "{received}");
}

#[test]
fn a_standby_keeps_its_keys_when_the_source_loses_them() {
    let [mut source, mut standby] =
        [(); 2].map(|()| Site::group(plan().args(&["--appendonly", "no"]), 1));
    source.allow_warning("Cannot replicate from the primary");
    standby.allow_warning("history is unrelated");
    source.write("SET key0 0");
    standby.follow(&source.host_port(0));
    source.kill_all();
    source.restart_all();
    standby.wait_on_all("the refusal", |node| {
        standby.field(node, "site_link") == "refused"
    });
    standby.wait_for_keys(1);
    standby.follow(&source.host_port(0));
    assert_eq!(standby.call(0, "DBSIZE"), Value::Integer(0));
    assert!(standby.quarantined().contains("key0"));
}

#[test]
fn replicaof_finds_the_next_primary_of_a_source_group() {
    let (mut source, follower) = (Site::group(plan(), 3), Site::group(plan(), 1));
    let primary = source.write("SET key0 0");
    follower.order(0, &format!("REPLICAOF 127.0.0.1 {}", source.port(primary)));
    follower.wait_for_keys(1);
    source.wait_on_all("the voters", |node| {
        source.field(node, "group_voters") == "3"
    });
    source.kill(primary);
    source.write("SET key1 1");
    follower.wait_for_keys(2);
}

#[test]
fn shards_that_exchange_slots_key_by_key_do_not_wait_for_each_other_forever() {
    let [source, mut standby] = [(); 2].map(|()| Site::cluster(plan(), 2, 0, 0));
    standby.allow_warning("no complete copy of these slots");
    standby.follow(&source.host_port(0));
    for step in ["MIGRATING", "NODE"] {
        for (from, slot) in [(0, 1), (1, 9000)] {
            source.order(
                from,
                &format!("CLUSTER SETSLOT {slot} {step} {}", source.id(1 - from)),
            );
        }
    }
    standby.wait_for_keys(Writer::start(&[source.addresses()]).stop());
    standby.wait_for_sync();
}
