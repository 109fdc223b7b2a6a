//! New nodes that start from a backup or with an empty disk form one group, and that group has the data.
//!
//! To quarantine writes is to save them to a file before a resync discards them.

use std::fs;
use std::time::Duration;

use almandine_tests::process::{Directory, Server, ServerBuilder, ServerProcess, wait_until};
use almandine_tests::resp::Value;

use crate::groups::fixture::{NOT_SERVING, TIMEOUT, error, is_read_only};
use crate::groups::seeded::{Member, field, members, members_with_seeds, wait_for_single_group};

fn run(member: &Member) -> ServerProcess {
    member
        .builder
        .clone()
        .args(["--appendonly", "yes"])
        .run()
        .expect("the server starts")
}

fn run_all(members: &[Member]) -> Vec<ServerProcess> {
    std::thread::scope(|scope| {
        let starting: Vec<_> = members.iter().map(|it| scope.spawn(|| run(it))).collect();
        let started = starting.into_iter().map(|thread| thread.join());
        started
            .map(|node| node.expect("the thread does not panic"))
            .collect()
    })
}

fn call(node: &ServerProcess, line: &str) -> Value {
    node.client().line(line).expect("a reply")
}

/// Puts one snapshot, in which `kept` has this value, into the directories of these nodes.
fn restore(members: &[Member], value: &str) {
    let dir = Directory::new();
    let source = ServerBuilder::new(Server::Almandine)
        .dir(&dir)
        .run()
        .expect("the server starts");
    for line in [&format!("SET kept {value}"), "SAVE"] {
        assert_eq!(call(&source, line), Value::ok());
    }
    for member in members {
        fs::copy(dir.path("dump.rdb"), member.dir.path("dump.rdb")).expect("a copy");
    }
}

/// Waits until the nodes are one group in which each has the key, and nothing needed a quarantine.
#[track_caller]
fn expect_one_group(nodes: &[ServerProcess], members: &[Member]) {
    wait_for_single_group(nodes, members);
    for (node, member) in nodes.iter().zip(members) {
        let has_key = wait_until(TIMEOUT, || call(node, "GET kept") == Value::bulk("1"));
        assert!(has_key, "{}", node.log());
        assert!(!member.dir.path("quarantine").exists(), "{}", node.log());
    }
}

#[track_caller]
fn wait_for_members(node: &ServerProcess, count: &str) {
    node.wait("the members", |it| field(it, "group_nodes") == count);
}

fn wipe(member: &Member) {
    let path = member.dir.path("");
    fs::remove_dir_all(&path)
        .and_then(|()| fs::create_dir(&path))
        .expect("an empty directory");
}

#[test]
fn nodes_that_load_the_same_backup_form_one_group() {
    for count in [3, 5] {
        let members = members(count);
        restore(&members, "1");
        expect_one_group(&run_all(&members), &members);
    }
}

#[test]
fn a_node_with_a_backup_keeps_its_keys_when_empty_nodes_have_met_first() {
    let members = members(3);
    restore(&members[2..], "1");
    let mut nodes = run_all(&members[..2]);
    wait_for_members(&nodes[0], "2");
    nodes.push(run(&members[2]));
    expect_one_group(&nodes, &members);
}

#[test]
fn different_backups_block_writes_and_log_reason() {
    let members = members(2);
    restore(&members[..1], "1");
    restore(&members[1..], "2");
    for node in run_all(&members).iter().rev() {
        let is_logged = wait_until(TIMEOUT, || node.log().contains("both have keys"));
        assert!(is_logged, "{}", node.log());
        assert_eq!(call(node, "SET a 1"), error(NOT_SERVING));
    }
}

/// Starts a group of three voters that all have the key `kept`.
fn start_with_data(members: &[Member]) -> Vec<ServerProcess> {
    let nodes = run_all(members);
    let primary = wait_for_single_group(&nodes, members);
    assert_eq!(call(&nodes[primary], "SET kept 1"), Value::ok());
    expect_one_group(&nodes, members);
    for node in &nodes {
        let all_vote = wait_until(TIMEOUT, || field(node, "group_voters") == "3");
        assert!(all_vote, "{}", node.log());
    }
    nodes
}

#[test]
fn two_empty_nodes_do_not_found_a_second_group_while_the_survivor_is_down() {
    let members = members(3);
    drop(start_with_data(&members));
    members[..2].iter().for_each(wipe);
    let mut nodes = run_all(&members[..2]);
    for node in &nodes {
        let has_paired = wait_until(TIMEOUT, || field(node, "group_voters") == "2");
        assert!(has_paired, "{}", node.log());
    }
    // Two seconds would be enough for one of them to start serving as primary, if that were allowed.
    let writes = || {
        nodes
            .iter()
            .any(|node| !is_read_only(&call(node, "SET lost 1")))
    };
    assert!(!wait_until(std::time::Duration::from_secs(2), writes));
    nodes.push(run(&members[2]));
    let has_taken_over = wait_until(TIMEOUT, || {
        call(&nodes[2], "CLUSTER FAILOVER TAKEOVER") == Value::ok()
    });
    assert!(has_taken_over, "{}", nodes[2].log());
    expect_one_group(&nodes, &members);
}

#[test]
fn the_only_seed_rejoins_its_group_when_it_returns_with_an_empty_disk() {
    let members = members_with_seeds(3, 1);
    let mut nodes = start_with_data(&members);
    replace(&mut nodes, &members, 0);
    wait_until(TIMEOUT, || {
        assert_ne!(call(&nodes[0], "SET lost 1"), Value::ok());
        field(&nodes[0], "master_link_status") == "up"
    });
    expect_one_group(&nodes, &members);
}

/// Restarts a node with an empty directory.
fn replace(nodes: &mut Vec<ServerProcess>, members: &[Member], number: usize) {
    drop(nodes.remove(number));
    wipe(&members[number]);
    nodes.insert(number, run(&members[number]));
}

#[test]
fn a_node_at_the_address_of_a_lost_voter_replaces_it_without_the_usual_delay() {
    let members = members(3);
    let mut nodes = start_with_data(&members);
    let primary = wait_for_single_group(&nodes, &members);
    let new = (primary + 1) % 3;
    replace(&mut nodes, &members, new);
    let has_taken_vote = || {
        field(&nodes[new], "group_nodes") == "3" && field(&nodes[new], "group_spare_voters") == "1"
    };
    // Any other dead member stays for five minutes.
    let is_quick = wait_until(Duration::from_secs(25), has_taken_vote);
    assert!(is_quick, "{}", nodes[primary].log());
    expect_one_group(&nodes, &members);
    replace(&mut nodes, &members, (primary + 2) % 3);
    expect_one_group(&nodes, &members);
}

#[test]
fn a_new_durable_node_serves_no_reads_before_it_has_joined() {
    let members = members(3);
    let start = members[0].builder.clone().args(["--ack-mode", "durable"]);
    let node = start.run().expect("the server starts");
    let refusal = call(&node, "GET kept").text().unwrap_or_default();
    assert!(refusal.starts_with("MASTERDOWN"), "{refusal}");
}

#[test]
fn two_node_group_logs_how_to_recover_from_lost_disk() {
    let members = members(2);
    let mut nodes = run_all(&members);
    let primary = wait_for_single_group(&nodes, &members);
    assert_eq!(call(&nodes[primary], "SET kept 1"), Value::ok());
    assert!(wait_until(TIMEOUT, || field(
        &nodes[primary],
        "group_voters"
    ) == "2"));
    replace(&mut nodes, &members, 1 - primary);
    let survivor = &nodes[primary];
    let has_warned = wait_until(TIMEOUT, || {
        survivor.log().contains("No quorum of the voters")
    });
    assert!(has_warned, "{}", survivor.log());
    assert_eq!(call(survivor, "CLUSTER FAILOVER TAKEOVER"), Value::ok());
    expect_one_group(&nodes, &members);
}
