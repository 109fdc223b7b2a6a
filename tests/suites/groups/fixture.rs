//! Group setups and waits shared by these tests.

use std::time::Duration;

use almandine_tests::cluster::{Cluster, ClusterMode, Plan};
use almandine_tests::process::wait_until;
use almandine_tests::resp::Value;

/// Generous enough for a busy host.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(60);

/// A replica's reply to a write.
pub(crate) const READONLY: &str = "READONLY You can't write against a read only replica.";
pub(crate) const NOT_SERVING: &str = "READONLY You can't write against a read only replica. \
    This node is waiting for others before it serves as the primary; see `almandine status`.";

/// Whether a node has refused a write as a replica, or as a primary that does not serve.
pub(crate) fn is_read_only(reply: &Value) -> bool {
    [READONLY, NOT_SERVING].map(error).contains(reply)
}

/// An error reply.
pub(crate) fn error(text: impl AsRef<str>) -> Value {
    Value::Error(text.as_ref().as_bytes().to_vec())
}

/// Starts `count` group nodes that do not know each other yet.
#[track_caller]
pub(crate) fn nodes(count: usize, args: &[&str]) -> Cluster {
    Plan::new().mode(ClusterMode::Group).args(args).start(count)
}

/// Starts a group of `count` nodes. Returns it with the index of its primary.
#[track_caller]
pub(crate) fn group(count: usize, args: &[&str]) -> (Cluster, usize) {
    let group = nodes(count, args);
    for number in 1..count {
        group.meet(number, 0);
    }
    let primary = wait_until_healthy(&group);
    // A linked replica can be promoted only once its place in the in-sync set is committed.
    if args.contains(&"durable") {
        group.wait("the in-sync set", |it| {
            it.group_field(primary, "insync_replicas") == (count - 1).to_string()
        });
    }
    (group, primary)
}

/// Waits until one running node is primary, the rest replicate from it, and all nodes are voters. Returns the primary.
#[track_caller]
pub(crate) fn wait_until_healthy(group: &Cluster) -> usize {
    let mut primary = None;
    group.wait("a healthy group", |_| {
        let running = group.running();
        primary = sole_primary(group);
        let voters = group.count().to_string();
        primary.is_some_and(|primary| {
            running.iter().all(|number| {
                let votes = group.group_field(*number, "group_voters") == voters;
                votes
                    && (*number == primary
                        || replicates_from(group, *number, group.address(primary).port()))
            })
        })
    });
    primary.expect("a primary")
}

/// Returns the primary, if exactly one running node reports that role.
pub(crate) fn sole_primary(group: &Cluster) -> Option<usize> {
    let is_primary = |number: &usize| group.group_field(*number, "role") == "master";
    let primaries: Vec<usize> = group.running().into_iter().filter(is_primary).collect();
    match primaries[..] {
        [primary] => Some(primary),
        _ => None,
    }
}

/// Returns whether a node has a live replication link to `port`.
pub(crate) fn replicates_from(group: &Cluster, number: usize, port: u16) -> bool {
    group.group_field(number, "master_port") == port.to_string()
        && group.group_field(number, "master_link_status") == "up"
}

/// Node 0 is the primary and has a key, node 1 is started with `replica_args`, and node 2 is a witness.
pub(crate) fn with_witness(args: &[&str], replica_args: &[&str]) -> Cluster {
    let mut group = nodes(1, args);
    group.wait_for_reply(0, "SET first 1", &Value::ok());
    for args in [replica_args, &["--witness"]] {
        let added = group.add(args);
        group.meet(added, 0);
    }
    let all_vote = || (0..3).all(|number| group.group_field(number, "group_voters") == "3");
    assert!(wait_until(TIMEOUT, all_vote), "{}", group.logs());
    group
}

#[track_caller]
pub(crate) fn wait_for_link(group: &Cluster, replica: usize, primary: usize) {
    group.wait("the link", |it| {
        replicates_from(it, replica, it.port(primary))
    });
}
