//! Users, functions, indexes and disk space of a successor, and the steps that can be forced.

use almandine_health::Relation;
use almandine_probe::free_port;
use almandine_storage::Rng;
use almandine_tests::process::{Directory, TestNode, wait_until};
use almandine_tests::resp::{Client, Value, info_field};
use almandine_tests::sys::{Tmpfs, free_space};

use super::application::LIBRARY;
use super::pair::{Pair, Storage};
use crate::fixture::{
    TIMEOUT, assert_refused, exit_code, join, port, run, start_cluster, wait_for_status,
    wait_until_healthy, with_role,
};
use crate::http::{get, localhost};
use crate::standby::fixture::{Site, plan};

#[track_caller]
fn order(client: &mut Client, words: &[&str]) {
    let reply = client.call(words).expect("a reply");
    assert!(!reply.is_error(), "{words:?}: {:?}", reply.text());
}

fn other_users_and_functions_are_refused(relation: Relation) {
    let mut pair = Pair::start(relation, Storage::Memory, &[]);
    let (mut primary, mut successor) = (pair.primary(), pair.successor());
    let set_user = |client: &mut Client, rules: &str| {
        let line = format!("CLUSTER SETTINGS LOCAL ACL SETUSER {rules}");
        order(client, &Vec::from_iter(line.split(' ')));
    };
    set_user(&mut primary, "worker on >worker ~* +@all");
    pair.assert_named_and_refused("1 user(s): worker");
    set_user(&mut successor, "worker on >worker ~* +@all");
    set_user(&mut successor, "app -set");
    pair.assert_named_and_refused("1 user(s): app");
    set_user(&mut successor, "app +@all");
    pair.wait_for_health();

    if relation == Relation::Replica {
        order(
            &mut successor,
            &["CONFIG", "SET", "replica-read-only", "no"],
        );
        order(&mut successor, &["FUNCTION", "DELETE", "shop"]);
        pair.assert_named_and_refused("other function libraries");
        order(&mut primary, &["FUNCTION", "LOAD", "REPLACE", LIBRARY]);
        pair.wait_for_health();
    }
    pair.assert_unnoticed_switchover();
}

#[test]
fn a_replica_with_other_users_or_functions_is_named_and_not_promoted() {
    other_users_and_functions_are_refused(Relation::Replica);
}

#[test]
fn a_standby_with_other_users_is_named_and_not_switched_to() {
    other_users_and_functions_are_refused(Relation::Standby);
}

#[test]
fn a_standby_without_the_tier_or_an_index_is_refused_also_after_the_active_site_is_lost() {
    let mut pair = Pair::start(Relation::Standby, Storage::Tier, &[]);
    let (site, node) = pair.successor_node();
    let restarted = site.restart_with(node, &["--tier-dir", "", "--tier-size", "0"]);
    restarted.expect("the standby starts");
    pair.assert_named_and_refused("lacks the tier of the active site");
    // The standby may have built the first index during its start. It has no memory for one that arrives now.
    let create = "FT.CREATE later PREFIX 1 item: SCHEMA name TEXT";
    pair.wait("a second index", || {
        pair.primary().line(create).expect("a reply") == Value::ok()
    });
    pair.assert_named_and_refused("search index");
    pair.kill_primary();
    let refusal = pair.tool_at_successor("standby promote --yes");
    assert!(refusal.err.contains("lacks the tier"), "{refusal:?}");
    assert_eq!(exit_code(&refusal), Some(1));
    let forced = pair.tool_at_successor("standby promote --yes --force");
    assert_eq!(exit_code(&forced), Some(0), "{forced:?}");
}

#[test]
fn a_restarted_standby_slightly_above_its_maxmemory_is_not_promoted() {
    let mut pair = Pair::start(Relation::Standby, Storage::Memory, &[]);
    pair.kill_primary();
    let (site, node) = pair.successor_node();
    site.restart_with(node, &[]).expect("the standby starts");
    let dry_run = || pair.tool_at_successor("standby promote --dry-run");
    pair.wait("a fit standby", || exit_code(&dry_run()) == Some(0));
    let info = pair.successor().line("INFO memory").expect("a reply");
    let info = info.text().expect("a string");
    let number = |name| info_field(&info, name).and_then(|it| it.parse::<u64>().ok());
    let used = number("used_memory").zip(number("mem_not_counted_for_evict"));
    let limit = used.map(|(all, exempt)| (all - exempt) / 100 * 95);
    let limit = limit.expect("the fields").to_string();
    order(
        &mut pair.successor(),
        &["CONFIG", "SET", "maxmemory", &limit],
    );
    let refusal = pair.tool_at_successor("standby promote --yes");
    assert!(refusal.err.contains("would evict keys"), "{refusal:?}");
    assert_eq!(exit_code(&refusal), Some(1));
}

#[test]
fn a_standby_without_memory_for_its_backlog_is_not_promoted() {
    let mut pair = Pair::start(Relation::Standby, Storage::Memory, &[]);
    let mut standby = pair.successor();
    order(&mut standby, &["CONFIG", "SET", "maxmemory", "40mb"]);
    pair.wait_for_health();
    order(
        &mut standby,
        &["CONFIG", "SET", "repl-backlog-size", "30mb"],
    );
    pair.assert_named_and_refused("would evict keys");
    pair.kill_primary();
    let refusal = pair.tool_at_successor("standby promote --yes");
    assert!(refusal.err.contains("would evict keys"), "{refusal:?}");
    assert_eq!(exit_code(&refusal), Some(1));
}

#[test]
fn an_unfit_standby_takes_over_by_force_and_does_not_delay_a_rolling_change() {
    let pair = Pair::start(Relation::Standby, Storage::Memory, &[]);
    order(&mut pair.successor(), &["CONFIG", "SET", "timeout", "600"]);
    pair.assert_named_and_refused("has timeout '600' where the active site has '0'");
    let dry_run = pair.tool_at_successor("standby switch --dry-run");
    assert!(dry_run.err.contains("has timeout"), "{dry_run:?}");
    pair.tool_at_primary("status --rolling --wait 30").success();
    pair.hand_over("--force");
}

#[test]
fn the_active_site_reports_a_replica_that_is_down_at_the_standby() {
    let (active, mut standby) = (Site::group(plan(), 1), Site::group(plan(), 3));
    standby.follow(&active.host_port(0));
    wait_until_healthy(active.port(0), 1);
    let replica = standby.having("site_link", "")[0];
    standby.kill(replica);
    let status = wait_for_status(active.port(0), |it| it["health"] == "degraded");
    assert!(
        status["summary"]
            .to_string()
            .contains("only 1 of 2 replicas up"),
        "{status:#}"
    );
}

#[test]
fn the_planner_does_not_hand_a_shard_to_a_new_node_that_is_too_small() {
    let mut cluster = start_cluster(1, 0, &[]);
    cluster.allow_warning("This node has a defect");
    cluster.call_ok(0, "SETRANGE large 12000000 x");
    let small = join(&mut cluster, 0, &["--maxmemory", "8mb"]);
    let drain = format!("CLUSTER LAYOUT DRAIN {}", cluster.id(0));
    for line in ["CLUSTER LAYOUT SET SHARDS 1 REPLICAS 0", &drain] {
        cluster.wait(line, |it| !it.call(0, line).is_error());
    }
    // Unlike `status`, INFO starts no rehearsal.
    cluster.wait("the defect", |it| {
        let health = it.call(small, "INFO health").text().unwrap_or_default();
        health.contains("smaller maxmemory")
    });
    assert_eq!(with_role(&cluster, "master"), [0]);
    cluster.call_ok(small, "CONFIG SET maxmemory 0");
    cluster.wait("the switchover", |it| {
        it.group_field(small, "role") == "master"
    });
}

#[test]
fn a_standalone_replica_with_less_memory_is_promoted_only_by_force() {
    let mut primary = TestNode::start();
    let source = port(&primary).to_string();
    let mut replica =
        TestNode::start_with(&["--replicaof", "127.0.0.1", &source, "--maxmemory", "2mb"]);
    primary.allow_lost_links();
    replica.allow_lost_links();
    order(
        &mut primary.client(),
        &["SETRANGE", "large", "3000000", "x"],
    );
    wait_for_status(port(&primary), |it| {
        it["summary"].to_string().contains("smaller maxmemory")
    });
    assert_refused(port(&primary), "failover", "smaller maxmemory");
    run(port(&primary), "failover --force").success();
    assert_eq!(
        replica.client().line("STRLEN large").expect("a reply"),
        Value::Integer(3_000_001)
    );
}

/// Leaves `bytes` free on the volume of `dir`.
fn fill(dir: &std::path::Path, bytes: u64) {
    let length = free_space(dir).expect("a volume") - bytes;
    std::fs::write(dir.join("filler"), vec![0; length as usize]).expect("enough space");
}

fn a_full_volume_is_refused(relation: Relation) {
    let dir = Directory::new();
    let path = dir.path("");
    let _volume = Tmpfs::mount(&path, 100 << 20);
    let mut pair = Pair::start(
        relation,
        Storage::Memory,
        &["--dir", &path.display().to_string()],
    );
    fill(&path, 8 << 20);
    pair.assert_named_and_refused("for its next rewrite or resync; add at least");
    std::fs::remove_file(path.join("filler")).expect("the file exists");
    pair.wait_for_health();
    pair.assert_unnoticed_switchover();
}

#[test]
#[ignore = "needs root"]
fn a_replica_without_space_for_a_rewrite_is_named_and_not_promoted() {
    a_full_volume_is_refused(Relation::Replica);
}

#[test]
#[ignore = "needs root"]
fn a_standby_without_space_for_a_rewrite_is_named_and_not_switched_to() {
    a_full_volume_is_refused(Relation::Standby);
}

#[test]
#[ignore = "needs root"]
fn growing_data_is_reported_everywhere_while_a_rewrite_still_fits() {
    let (dir, http) = (Directory::new(), free_port().expect("a free port"));
    let _volume = Tmpfs::mount(&dir.path(""), 60 << 20);
    let node = TestNode::start_in(
        &dir,
        &[
            "--appendonly",
            "yes",
            "--save",
            "",
            "--http-port",
            &http.to_string(),
        ],
    );
    let (mut client, mut rng) = (node.client(), Rng::new(1));
    let mut keys = 0..;
    let status = wait_for_status(port(&node), |_| true);
    assert_eq!(status["health"], "healthy", "{status:#}");
    let status = loop {
        for key in keys.by_ref().take(20) {
            let value = Vec::from_iter((0..12_500).flat_map(|_| rng.bits().to_le_bytes()));
            let request = [b"SET".to_vec(), format!("key:{key}").into_bytes(), value];
            assert_eq!(client.call(&request).expect("a reply"), Value::ok());
        }
        let status = wait_for_status(port(&node), |_| true);
        if status["health"] != "healthy" {
            break status;
        }
    };
    assert!(
        status["summary"].to_string().contains("add at least"),
        "{status:#}"
    );
    let bytes = |name: &str| status["nodes"][0][name].as_u64().expect("a size");
    assert!(
        bytes("disk_free_bytes") > bytes("disk_needed_bytes"),
        "{status:#}"
    );
    let metrics = get(localhost(http), "/metrics", "").body;
    assert!(
        metrics.contains("\nalmandine_disk_shortfall_bytes ")
            && !metrics.contains("\nalmandine_disk_shortfall_bytes 0")
    );
    assert!(wait_until(TIMEOUT, || {
        get(localhost(http), "/status.json", "")
            .body
            .contains("add at least")
    }));
    // The node may have started one by itself, which is as good.
    client.line("BGREWRITEAOF").expect("a reply");
    assert!(
        wait_until(TIMEOUT, || {
            node.log()
                .contains("Background AOF rewrite finished successfully")
        }),
        "{}",
        node.log()
    );
}
