//! The main kinds of failover, on real processes under load. `suites/failover` has the others.

use almandine_cluster::topology::AckMode::{Async, Durable};
use almandine_tests::failovers::ClusterMode::{Cluster, Group};
use almandine_tests::failovers::{Scenario, assert_passes};

/// The reverse failover: a node dies, the other is forced to take over, and the first returns and is forced in turn.
/// The nodes have no settings.
#[test]
fn reverse_failover_of_a_cluster() {
    assert_passes(Cluster, Durable, Scenario::ReverseFailover, 1, 4);
}

#[test]
fn reverse_failover_of_a_group() {
    assert_passes(Group, Durable, Scenario::ReverseFailover, 1, 3);
}

#[test]
fn a_killed_primary_of_three_is_replaced() {
    let report = assert_passes(Cluster, Async, Scenario::Automatic, 1, 3);
    assert_eq!(report.detected_exits, 3, "{report}");
}

#[test]
fn nothing_acknowledged_is_lost_when_the_durable_primary_of_a_group_is_killed() {
    assert_passes(Group, Durable, Scenario::Automatic, 1, 3);
}

#[test]
fn a_planned_failover_of_a_group_loses_nothing() {
    assert_passes(Group, Async, Scenario::Planned, 1, 4);
    assert_passes(Group, Durable, Scenario::Planned, 1, 4);
}
