//! Causes emergencies and runs the commands of their runbooks in `docs/guides/runbooks` as written.

use std::fs;

use almandine_tests::cluster::Cluster;
use almandine_tests::resp::Value;

use crate::availability::{ENDLESS, assert_serves, group, group_plan, send};
use crate::fixture::run;

/// Sends each `almandine cli` command of a runbook to node `number`, with its placeholders filled in. Returns the replies as text.
fn run_runbook(name: &str, nodes: &Cluster, number: usize, values: &[(&str, &str)]) -> String {
    let path = format!("{}/../docs/guides/runbooks/{name}.md", almandine_tests::DIR);
    let page = fs::read_to_string(path).expect("the runbook exists");
    let commands = page
        .split('`')
        .filter_map(|code| code.strip_prefix("almandine cli -n NODE "));
    let fill = |command: &str| {
        values
            .iter()
            .fold(command.to_owned(), |line, (name, value)| {
                line.replace(name, value)
            })
    };
    commands
        .map(|command| flatten(nodes.call_ok(number, &fill(command))))
        .collect()
}

fn flatten(reply: Value) -> String {
    match reply {
        Value::Array(elements) => elements.into_iter().map(flatten).collect(),
        other => other.text().unwrap_or_default() + "\n",
    }
}

#[test]
fn a_lost_quorum_is_restored() {
    let (mut group, primary) = group(group_plan(&[]), 3);
    let (dead, survivor, id) = (
        [(primary + 1) % 3, primary],
        (primary + 2) % 3,
        group.id(primary),
    );
    dead.into_iter().for_each(|number| group.kill(number));
    group.wait("the survivor to report the lost quorum", |it| {
        it.group_field(survivor, "group_state") == "no-majority"
    });
    assert!(
        run_runbook("quorum-lost", &group, survivor, &[("DEAD_ID", &id)])
            .contains("voter suspected")
    );
    assert_serves(&group, survivor);
    for number in dead {
        group.erase(number).expect("the files can be removed");
        group.start_with_seeds(number);
    }
    group.wait_until_ready();
    group.wait("three members", |it| {
        it.members(survivor).len() == 3 && it.group_field(survivor, "group_spare_voters") == "1"
    });
}

#[test]
fn a_shard_without_a_primary_gets_one() {
    let (mut group, primary) = group(group_plan(&["--replica-priority", "0"]), 3);
    let chosen = (primary + 1) % 3;
    group.kill(primary);
    group.wait("a warning on every node", |it| {
        it.running()
            .iter()
            .all(|&number| it.node(number).log().contains("the primary has failed"))
    });
    assert_eq!(group.group_field(chosen, "group_state"), "no-primary");
    let line = format!("failover --yes --to {}", group.host_port(chosen));
    let output = run(group.port(chosen), &line);
    assert!(output.succeeded(), "{output:?}");
    assert_serves(&group, chosen);
}

#[test]
fn split_groups_are_reunited() {
    let (mut kept, _) = group(group_plan(&[]), 2);
    let (mut other, primary) = group(group_plan(&[]), 2);
    kept.allow_warning("Cannot join a peer");
    other.allow_warning("Cannot join a peer");
    let seeds = format!("{},{}", kept.seeds(), other.seeds());
    other.call_ok(1 - primary, &format!("CONFIG SET cluster-seeds {seeds}"));
    other.wait("the merge to be refused", |it| {
        it.logs().contains("Cannot join a peer")
    });
    run_runbook("split-groups", &other, primary, &[("ALL_NODES", &seeds)]);
    kept.wait("one group", |it| it.members(0).len() == 4);
    (0..2).for_each(|number| other.wait_for_reply(number, "GET kept", &Value::bulk("1")));
}

#[test]
fn the_writes_of_an_endless_script_are_found_in_quarantine() {
    let (group, former) = group(group_plan(&["--cluster-stall-timeout", "2000"]), 3);
    let _client = send(&group, former, &["EVAL", ENDLESS, "0"]);
    assert_serves(&group, group.wait_for_primary_except(Some(former)));
    group.wait("the former primary to rejoin", |it| {
        it.passes_probe(former, "/replica")
    });
    assert_eq!(group.call(former, "EXISTS half"), Value::Integer(0));
    let list = || flatten(group.call_ok(former, "CLUSTER QUARANTINE LIST"));
    let listed = list();
    let file = listed
        .lines()
        .find(|line| line.contains(".resp"))
        .expect("a quarantined file");
    let quarantine = |line: &str| run(group.port(former), &format!("quarantine {line} {file}"));
    assert!(quarantine("show").success().contains("half"));
    quarantine("drop --yes").success();
    assert!(!list().contains(file));
}

#[test]
fn a_primary_with_a_full_disk_is_replaced_and_rejoins() {
    let (mut group, former) = group(
        group_plan(&["--cluster-stall-timeout", "2000"]).file_limits(),
        3,
    );
    group.allow_warning("File too large");
    // The limit applies to every file, so the AOF must be the largest.
    group
        .client(former)
        .call(&["SET", "large", &"x".repeat(8 << 20)])
        .expect("a reply");
    group.limit_files(former, group.aof_size(former).expect("an AOF"));
    let _client = send(&group, former, &["DEL", "large"]);
    assert_serves(&group, group.wait_for_primary_except(Some(former)));
    group.limit_files(former, u64::MAX);
    // The HTTP health probes ignore a fault this short, so they can pass before the failed AOF write is retried.
    group.wait("the retry", |it| {
        it.call_ok(former, "INFO persistence")
            .text()
            .is_some_and(|info| info.contains("aof_last_write_status:ok"))
    });
    group.wait("the former primary to rejoin", |it| {
        it.passes_probe(former, "/replica") && it.group_field(former, "group_state") == "ok"
    });
    assert!(run_runbook("disk-full", &group, former, &[]).contains("aof_last_write_status:ok"));
}
