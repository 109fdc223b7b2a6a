//! Groups and clusters of real processes stay available through maintenance and partial failures.
//!
//! The suite also follows the runbooks of the manual, and has a short run of the tool `replacements`.

mod addresses;
mod clients;
mod detection;
mod membership;
mod pubsub;
mod runbooks;

use almandine_tests::cluster::{Cluster, ClusterMode, Plan};
use almandine_tests::resp::{Client, Value};

/// Runs until it is killed, which SCRIPT KILL refuses because it has written.
const ENDLESS: &str = "redis.call('SET', 'half', 1) while true do end";

fn group_plan(args: &[&str]) -> Plan {
    Plan::new()
        .mode(ClusterMode::Group)
        .args(&["--appendonly", "yes"])
        .args(args)
}

/// Starts a group whose nodes all have the key `kept`. Returns the group and the index of its primary.
fn group(plan: Plan, count: usize) -> (Cluster, usize) {
    let mut group = plan.start_seeded(count);
    for warning in [
        "stepping down",
        "script",
        "the server at the primary's address",
    ] {
        group.allow_warning(warning);
    }
    group.wait("a write", |it| {
        it.try_call(it.wait_for_primary_except(None), "SET kept 1") == Ok(Value::ok())
    });
    (0..count).for_each(|number| group.wait_for_reply(number, "GET kept", &Value::bulk("1")));
    let primary = group.wait_for_primary_except(None);
    (group, primary)
}

/// Waits until a node accepts writes and has the key `kept`.
#[track_caller]
fn assert_serves(nodes: &Cluster, number: usize) {
    nodes.wait_for_reply(number, "SET kept 1 XX", &Value::ok());
}

/// Sends a command without waiting for its reply.
fn send(nodes: &Cluster, number: usize, command: &[&str]) -> Client {
    let mut client = nodes.client(number);
    client.send(command).expect("the node is connected");
    client
}

fn count_members(nodes: &Cluster, number: usize, text: &str) -> usize {
    nodes
        .members(number)
        .iter()
        .filter(|line| line.contains(text))
        .count()
}
