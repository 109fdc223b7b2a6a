//! Restarts and failovers need no full resync, and healthy replicas stay in sync.

use almandine_tests::cluster::{Cluster, ClusterMode, Plan};
use almandine_tests::maintenance::{self, Options};
use almandine_tests::process::{LinkFault, wait_for};
use almandine_tests::resp::{Value, info_field};

use crate::groups::fixture::{TIMEOUT, group, wait_until_healthy};

const DURABLE: [&str; 4] = ["--appendonly", "yes", "--ack-mode", "durable"];

fn field(group: &Cluster, node: usize, name: &str) -> String {
    let info = group.call(node, "INFO").text().unwrap_or_default();
    info_field(&info, name).unwrap_or_default().to_owned()
}

#[test]
fn maintenance_under_load_needs_a_full_resync_only_for_the_new_replica() {
    let options = Options {
        keys: 20_000,
        ack_mode: "durable".to_owned(),
        keys_per_write: 1,
        seed: 1,
    };
    eprintln!("seed {}", options.seed);
    let report = maintenance::run(&options, |line| eprintln!("{line}"));
    assert!(
        report.violations.is_empty(),
        "{}",
        report.violations.join("\n")
    );
}

#[test]
fn restarting_all_nodes_at_once_needs_no_full_resync() {
    for args in [["--appendonly", "yes"], ["--save", "3600 1"]] {
        let (mut group, primary) = group(3, &args);
        group.allow_warning("the shard is left without a primary");
        group.wait_for_reply(primary, "SET k v", &Value::ok());
        for node in 0..3 {
            group.wait_for_reply(node, "GET k", &Value::bulk("v"));
        }
        for node in 0..3 {
            group
                .client(node)
                .send(&["SHUTDOWN", "NOW"])
                .expect("the write to the socket succeeds");
        }
        for node in 0..3 {
            group.wait_for_exit(node);
        }
        for node in 0..3 {
            group.restart(node).expect("the server starts");
        }
        wait_until_healthy(&group);
        for node in 0..3 {
            group.wait_for_reply(node, "GET k", &Value::bulk("v"));
            assert_eq!(field(&group, node, "sync_full"), "0", "{}", group.logs());
        }
    }
}

#[test]
fn a_former_primary_undoes_only_the_writes_that_its_successor_lacks() {
    let plan = Plan::new().mode(ClusterMode::Group).proxies();
    let mut group = plan.args(&["--appendonly", "yes"]).start(3);
    group.meet(1, 0);
    group.meet(2, 0);
    for round in 1..=2 {
        let old = wait_until_healthy(&group);
        let mut client = group.client(old);
        group.wait_for_reply(old, "SET k shared", &Value::ok());
        let replies = client.pipeline(&[
            vec!["SELECT", "1"],
            vec!["INCR", "n"],
            vec!["WAIT", "2", "0"],
        ]);
        assert_eq!(replies.expect("replies")[2], Value::Integer(2));
        group.isolate(old, LinkFault::Closed);
        // The isolated primary accepts these writes, because its lease has not expired yet.
        let lost = [
            vec!["INCR", "n"],
            vec!["SELECT", "0"],
            vec!["SET", "k", "lost"],
        ];
        assert_eq!(client.pipeline(&lost).expect("replies")[2], Value::ok());
        let accepts = |node: &usize| {
            *node != old && group.try_call(*node, "INCR after") == Ok(Value::Integer(round))
        };
        let new = wait_for(TIMEOUT, || (0..3).find(accepts)).expect("a failover");
        let resyncs = field(&group, new, "sync_full");
        if round == 2 {
            group.restart(old).expect("the server starts");
        }
        group.heal();
        // Once from memory, and once from the truncated AOF.
        for _ in 0..2 {
            wait_until_healthy(&group);
            group.wait_for_reply(old, "GET after", &Value::bulk(round.to_string()));
            let reads = [vec!["GET", "k"], vec!["SELECT", "1"], vec!["GET", "n"]];
            let replies = group.client(old).pipeline(&reads).expect("replies");
            assert_eq!(
                replies,
                [
                    Value::bulk("shared"),
                    Value::ok(),
                    Value::bulk(round.to_string())
                ]
            );
            assert_eq!(field(&group, new, "sync_full"), resyncs, "{}", group.logs());
            group.restart(old).expect("the server starts");
        }
        let files = std::fs::read_dir(group.dir(old).path("quarantine")).expect("a quarantine");
        let mut files =
            files.map(|file| std::fs::read(file.expect("a file").path()).expect("its bytes"));
        assert!(files.any(|bytes| bytes.ends_with(b"lost\r\n")));
    }
}

#[test]
fn a_slow_or_large_write_keeps_the_replicas_in_sync() {
    let (group, primary) = group(3, &[&DURABLE[..], &["--min-insync", "3"]].concat());
    group.wait_for_field(primary, "insync_replicas", "2");
    let mut client = group.client(primary);
    client.timeout(TIMEOUT);
    let large = "v".repeat(100 << 20);
    let slow = [
        vec!["MULTI"],
        vec!["DEBUG", "SLEEP", "1.5"],
        vec!["SET", "k", "v"],
    ];
    for requests in [slow.to_vec(), vec![vec!["MULTI"], vec!["SET", "k", &large]]] {
        // A replica that slept during a slow upload would lag before the write.
        client.pipeline(&requests).expect("the commands are queued");
        // The replica takes longer than `isr-timeout`, as if it were slow to apply this write.
        let mut sleeper = group.client((primary + 1) % 3);
        sleeper
            .send(&["DEBUG", "SLEEP", "3.5"])
            .expect("the write to the socket succeeds");
        let replies = client.line("EXEC");
        let replies = replies.unwrap_or_else(|error| panic!("{error}\n{}", group.logs()));
        assert_eq!(replies, Value::Array(vec![Value::ok(); requests.len() - 1]));
        assert_eq!(client.line("SET next v").expect("a reply"), Value::ok());
    }
}

#[test]
fn a_replica_that_shuts_down_or_is_killed_leaves_the_in_sync_set_at_once() {
    let (mut group, primary) = group(3, &[&DURABLE[..], &["--isr-timeout", "600000"]].concat());
    for signal in [libc::SIGTERM, libc::SIGKILL] {
        group.wait_for_field(primary, "insync_replicas", "2");
        let replica = (primary + 1) % 3;
        group.signal(replica, signal);
        group.wait_for_exit(replica);
        group.wait_for_field(primary, "insync_replicas", "1");
        group.wait_for_reply(primary, "SET k v", &Value::ok());
        group.restart(replica).expect("the server starts");
    }
}
