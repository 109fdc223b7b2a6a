use super::*;
use crate::id::{ClusterId, NodeId, ShardId};
use crate::raft::state::{Proposal, RequestSeq};
use crate::slot::SlotSet;
use crate::topology::{Address, Admission, Change, Kind, Topology};

fn initial_state(id_byte: u8) -> State {
    let admission = Admission {
        node: NodeId::new([id_byte; 20]),
        join_seq: 1,
        kind: Kind::Data,
        address: Address {
            ip: None,
            port: 6379,
            bus_port: 16379,
            hostname: String::new(),
            tls_port: 0,
        },
    };
    let (cluster, shard) = (ClusterId::new([7; 20]), ShardId::new([id_byte; 20]));
    State::new(Topology::single_node(cluster, shard, admission))
}

/// Processes batches until idle, treating every write as durable at once.
fn drain(raft: &mut RaftNode) -> Progress {
    let mut all = Progress::default();
    while let Some(batch) = raft.ready() {
        let progress = raft.finish(batch);
        all.messages.extend(progress.messages);
        all.results.extend(progress.results);
        all.has_changed |= progress.has_changed;
    }
    all
}

#[test]
fn single_node_elects_itself_and_deduplicates_requests() {
    let mut raft = RaftNode::new(1, RaftNode::initial_log(1, initial_state(1)))
        .expect("the initial log is valid");
    raft.campaign_if_sole_voter();
    drain(&mut raft);
    assert!(raft.is_leader());
    let node = NodeId::new([1; 20]);
    let proposal = Proposal::Change(Change::AddSlots {
        node,
        slots: SlotSet::full(),
    });
    let seq = RequestSeq {
        incarnation: 1,
        number: 1,
    };
    let request = Request {
        origin: node,
        seq,
        proposal,
    };
    assert!(raft.propose(&request) && raft.propose(&request));
    let progress = drain(&mut raft);
    assert_eq!(progress.results.len(), 1);
    assert!(progress.results[0].outcome.is_ok() && progress.has_changed);
    let shards = raft.state().topology.shards();
    assert!(shards.values().all(|shard| shard.slots.len() == 16384));
}

#[test]
fn compacts_by_entry_count() {
    let mut raft = RaftNode::new(1, RaftNode::initial_log(1, initial_state(1)))
        .expect("the initial log is valid");
    raft.campaign_if_sole_voter();
    drain(&mut raft);
    let node = NodeId::new([1; 20]);
    for number in 1..2000 {
        let proposal = Proposal::Change(Change::BumpEpoch { node });
        let seq = RequestSeq {
            incarnation: 1,
            number,
        };
        assert!(raft.propose(&Request {
            origin: node,
            seq,
            proposal
        }));
        drain(&mut raft);
        raft.compact(COMPACT_ABOVE);
    }
    let log = raft.log();
    assert!(log.len() <= COMPACT_ABOVE + COMPACT_ABOVE / 4 + 1);
    assert_eq!(log.applied(), log.last());
    assert!(log.last_compacted().0 > 1 && log.term_of(log.last_compacted().0).is_some());
}

#[test]
fn compacts_by_size() {
    let mut raft = RaftNode::new(1, RaftNode::initial_log(1, initial_state(1)))
        .expect("the initial log is valid");
    raft.campaign_if_sole_voter();
    drain(&mut raft);
    let node = NodeId::new([1; 20]);
    let mut highest = 0;
    // Alternating slots have the largest encoding.
    let slots: SlotSet = (0..16384u16)
        .step_by(2)
        .filter_map(|slot| slot.try_into().ok())
        .collect();
    for number in 1..100 {
        let slots = slots.clone();
        let proposal = Proposal::Change(Change::AddSlots { node, slots });
        let seq = RequestSeq {
            incarnation: 1,
            number,
        };
        assert!(raft.propose(&Request {
            origin: node,
            seq,
            proposal
        }));
        drain(&mut raft);
        highest = highest.max(raft.log().bytes());
        raft.compact(COMPACT_ABOVE);
        assert!(raft.log().bytes() <= COMPACT_ABOVE_BYTES);
    }
    let log = raft.log();
    assert!(highest > COMPACT_ABOVE_BYTES && log.last_compacted().0 > 1);
    assert_eq!(log.applied(), log.last());
    assert!(log.term_of(log.last_compacted().0).is_some());
}
