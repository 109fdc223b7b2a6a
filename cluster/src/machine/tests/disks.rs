//! Disks whose writes take as long as the election timeout.

use super::*;

fn bump(number: u8) -> Proposal {
    Proposal::Change(Change::BumpEpoch { node: node(number) })
}

/// Asserts that every node's proposals commit when each write takes `write_ticks`.
fn assert_commits(write_ticks: u32, nodes: u8) {
    let mut net = Net::with_nodes(nodes);
    for number in 2..=nodes {
        net.meet(number, 1).unwrap();
    }
    net.tick(80);
    net.write_ticks = write_ticks;
    // The first writes let the node slow its Raft clock to match the disk, and may cause an election.
    for number in 1..=nodes {
        let _ = net.propose(number, bump(number));
    }
    let term = net.machine(1).term();
    for round in 0..4 * nodes {
        let number = round % nodes + 1;
        let outcome = net.propose(number, bump(number));
        assert!(
            outcome.is_ok(),
            "{write_ticks} ticks, {number}: {outcome:?}"
        );
    }
    assert_eq!(net.machine(1).term(), term, "{write_ticks} ticks");
}

#[test]
fn commits_when_writes_exceed_election_timeout() {
    for nodes in [3, 5] {
        for write_ticks in [1, 4, 8, 10, 12, 20, 30, 40] {
            assert_commits(write_ticks, nodes);
        }
    }
}
