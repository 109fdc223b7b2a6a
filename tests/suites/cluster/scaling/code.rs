//! A node that takes over slots or a role runs the code that clients were using.

use almandine_tests::cluster::Cluster;
use almandine_tests::resp::Value;

use super::fixture::*;

#[track_caller]
fn call(cluster: &Cluster, node: usize, words: &[&str]) -> String {
    let reply = cluster.client(node).call(words).expect("the node replies");
    assert!(!reply.is_error(), "{reply:?}");
    reply.text().unwrap_or_default()
}

#[test]
fn a_reused_spare_gets_exactly_the_libraries_of_its_source() {
    let cluster = two_shards(1, &[]);
    let load = |node, name: &str, version: u8| {
        let code = format!(
            "#!lua name={name}\nredis.register_function('{name}', function() return {version} end)"
        );
        call(&cluster, node, &["FUNCTION", "LOAD", "REPLACE", &code]);
    };
    load(TARGET, "price", 1);
    load(TARGET, "discount", 1);
    load(SOURCE, "own", 1);
    cluster.migrate(SOURCE, 8192..=16383);
    load(SOURCE, "price", 2);
    cluster.call_ok(SOURCE, "FUNCTION DELETE discount");
    cluster.migrate(TARGET, MOVING);
    assert_eq!(count(&cluster, TARGET, "FCALL price 1 b"), 2);
    assert_eq!(count(&cluster, TARGET, "FCALL own 1 b"), 1);
    let libraries = |node| cluster.call(node, "FUNCTION LIST WITHCODE");
    for node in [TARGET, TARGET_REPLICA] {
        assert_eq!(libraries(node), libraries(SOURCE));
    }
}

#[test]
fn scripts_survive_a_migration_a_resync_and_a_restart_until_they_are_flushed() {
    for args in [
        &["--save", "3600 1"][..],
        &["--appendonly", "yes", "--aof-use-rdb-preamble", "no"],
    ] {
        let mut cluster = two_shards(1, args);
        let loaded = call(&cluster, SOURCE, &["SCRIPT", "LOAD", "return 1"]);
        let evaluated = call(
            &cluster,
            SOURCE,
            &["EVAL", "return redis.sha1hex(ARGV[1])", "0", "return 2"],
        );
        call(&cluster, SOURCE, &["EVAL", "return 2", "0"]);
        call(&cluster, SOURCE, &["EVALSHA", &evaluated, "0"]);
        let wait_for_scripts = |cluster: &Cluster, node, exists| {
            cluster.wait("the scripts", |it| {
                it.call(node, &format!("SCRIPT EXISTS {loaded} {evaluated}"))
                    == Value::Array(vec![Value::Integer(exists); 2])
            });
        };
        wait_for_scripts(&cluster, SOURCE_REPLICA, 1);
        cluster.migrate(TARGET, MOVING);
        assert_eq!(count(&cluster, TARGET, &format!("EVALSHA {loaded} 1 b")), 1);
        wait_for_scripts(&cluster, TARGET_REPLICA, 1);

        cluster.kill(TARGET_REPLICA);
        cluster.restart(TARGET_REPLICA).expect("the node restarts");
        wait_for_scripts(&cluster, TARGET_REPLICA, 1);
        let added = cluster.join(&[]);
        cluster.call_ok(added, &format!("CLUSTER REPLICATE {}", cluster.id(TARGET)));
        wait_for_scripts(&cluster, added, 1);

        cluster.call_ok(TARGET, "SCRIPT FLUSH");
        wait_for_scripts(&cluster, added, 0);
    }
}
