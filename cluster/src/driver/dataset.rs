//! Which dataset a node holds, and when it may be replaced.
//!
//! A replica may be promoted only if its data comes from the shard's current primary. The node therefore records its
//! [`Provenance`] in the metadata store and reports it in heartbeats, as the epoch of its [`Position`]. The record
//! names a replication ID, which ties it to the data files: a node that starts from other files does not inherit it.

use crate::failover::{DataState, Position, Priority};
use crate::id::NodeId;
use crate::planted::Bug;
pub use crate::provenance::{Lineage, LoadedSnapshot, Provenance};
use crate::replication_ids::{History, Id};
use crate::topology::{MirrorState, Role, Shard, Topology};

/// How much of its data a node has in memory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Contents {
    /// Everything up to its replication offset, with no known gap after it.
    Complete,
    /// It restarted without an AOF, so it lacks whatever followed its last snapshot.
    Partial,
    /// It flushed its keys for a full resync that has not finished.
    Flushed,
    /// Its key counts differed from its primary's at the same offset.
    Differing,
}

/// The node's replication activity.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Activity {
    Idle,
    /// It receives the replication stream of the primary that the topology names.
    Replicating,
    /// It is the primary and holds the lease (a quorum's time-limited permission to serve).
    Serving,
}

impl Activity {
    pub fn of(is_linked: bool, is_serving: bool) -> Activity {
        match (is_linked, is_serving) {
            (true, _) => Activity::Replicating,
            (false, true) => Activity::Serving,
            (false, false) => Activity::Idle,
        }
    }
}

/// The state of the node's keyspace and replication at one moment.
#[derive(Debug, Clone, Copy)]
pub struct Observation<'a> {
    pub contents: Contents,
    pub activity: Activity,
    pub history: &'a History,
    pub offset: u64,
    pub priority: Priority,
}

/// Tracks a node's provenance and derives what it reports in heartbeats.
#[derive(Debug)]
pub struct Dataset {
    provenance: Provenance,
    /// How many full resyncs are replacing the data. One that a role change has cancelled can overlap with the next.
    replacements: usize,
    is_foreign: bool,
}

impl Dataset {
    /// Continues from the record in the metadata store.
    pub fn new(provenance: Provenance) -> Dataset {
        Dataset {
            provenance,
            replacements: 0,
            is_foreign: false,
        }
    }

    /// Whether the node was a replica at the last observation, with data that is not known to come from its shard.
    pub fn is_foreign(&self) -> bool {
        self.is_foreign
    }

    /// Returns the lineage to persist before a full resync with this replication ID replaces the data. Its history can be
    /// unrelated to the old one, as when the shard has begun to follow another site.
    pub fn begin_replacement(
        &mut self,
        myself: NodeId,
        topology: &Topology,
        replid: Id,
    ) -> Option<Lineage> {
        self.replacements += 1;
        let lineage = Lineage {
            incoming: Some(replid),
            ..self.provenance.in_shard_of(myself, topology)?
        };
        self.provenance = Provenance::Synced(lineage);
        Some(lineage)
    }

    pub fn end_replacement(&mut self) {
        // The node may have got a new ID, and with it a new `Dataset`, since the beginning.
        self.replacements = self.replacements.saturating_sub(1);
    }

    /// Returns the lineage with only the replication ID that a replacement or a crash has left.
    fn settled(&self, history: &History) -> Option<Lineage> {
        let Provenance::Synced(lineage) = self.provenance else {
            return None;
        };
        Some(Lineage {
            replid: lineage.id_in(history).unwrap_or(lineage.replid),
            incoming: None,
            ..lineage
        })
    }

    /// Returns the status to report, and the lineage to persist if it has changed.
    pub fn observe(
        &mut self,
        myself: NodeId,
        topology: &Topology,
        observed: Observation<'_>,
    ) -> (DataState, Option<Lineage>) {
        let id = topology.member(myself).map(|member| member.shard);
        let shard = id.and_then(|id| Some((id, topology.shards().get(&id)?)));
        let is_active =
            observed.activity != Activity::Idle && observed.contents == Contents::Complete;
        let lineage = shard.filter(|_| is_active).map(|(id, shard)| Lineage {
            cluster: topology.cluster,
            shard: id,
            primary: shard.primary,
            epoch: shard.epoch,
            revision: shard.revision,
            // Prefer the previous replication ID: the current one may not have reached the AOF manifest yet.
            replid: (observed.history.previous()).map_or(observed.history.id(), |(id, _)| id),
            incoming: None,
        });
        // During a replacement the files can still hold the old data.
        let is_replacing = self.replacements > 0 && self.provenance.incoming().is_some();
        let lineage = (lineage.or(self.settled(observed.history))).filter(|_| !is_replacing);
        let changed = lineage.filter(|&lineage| self.provenance != Provenance::Synced(lineage));
        if let Some(lineage) = changed {
            self.provenance = Provenance::Synced(lineage);
        }
        let (position, is_valid) = match shard {
            Some((_, shard)) => self.position_in_shard(myself, topology, shard, observed),
            None => (Position::default(), true),
        };
        self.is_foreign = !is_valid && !topology.is_primary(myself);
        // A node that has just joined a shard still sees its previous one, while the Raft leader already sees it as a
        // replica. Reporting priority 0 keeps it from being promoted meanwhile.
        let is_in_active_shard =
            topology.members().len() > 1 && shard.is_some_and(|(id, _)| topology.holds_data(id));
        // A node that differs is not even the last resort among members that all have incomplete data.
        let is_candidate = is_in_active_shard && observed.contents != Contents::Differing;
        let state = DataState {
            position,
            is_linked: observed.activity == Activity::Replicating,
            is_complete: observed.contents == Contents::Complete
                && (is_valid || Bug::UnsyncedSuccessor.is_planted()),
            priority: if is_candidate {
                observed.priority
            } else {
                Priority::Never
            },
        };
        (state, changed)
    }

    /// Describes the snapshot of a node that has restarted without its latest writes. Other nodes get the default.
    pub fn loaded_snapshot(
        &self,
        myself: NodeId,
        topology: &Topology,
        observed: Observation<'_>,
    ) -> LoadedSnapshot {
        let lineage = self.provenance.in_shard_of(myself, topology);
        let Some(lineage) = lineage.filter(|_| observed.contents == Contents::Partial) else {
            return LoadedSnapshot::default();
        };
        let was_synced = topology.shards().get(&lineage.shard).is_some_and(|shard| {
            lineage.primary == shard.primary
                && (lineage.epoch == shard.epoch || lineage.revision == shard.revision)
        });
        // The lineage names the replication ID that the promotion has ended.
        let mut spans = observed.history.id_spans(observed.offset);
        LoadedSnapshot {
            has_lost_tail: was_synced,
            follows_promotion: spans.any(|(id, end)| id == lineage.replid && end < observed.offset),
        }
    }

    /// Returns the node's position in this shard, and whether its data is known to belong there.
    fn position_in_shard(
        &self,
        myself: NodeId,
        topology: &Topology,
        shard: &Shard,
        observed: Observation<'_>,
    ) -> (Position, bool) {
        let at = |epoch| Position {
            epoch,
            offset: observed.offset,
        };
        match self.provenance.in_shard_of(myself, topology) {
            _ if observed.contents == Contents::Flushed => (Position::default(), false),
            Some(lineage) => {
                let is_same_primary =
                    (lineage.primary, lineage.revision) == (shard.primary, shard.revision);
                match (lineage.id_in(observed.history).is_some(), is_same_primary) {
                    (false, _) => (at(0), false),
                    (true, true) => (at(shard.epoch), true),
                    // Two takeovers can each begin the same epoch. The loser has not synced with the winner.
                    (true, false)
                        if lineage.primary != shard.primary && lineage.epoch == shard.epoch =>
                    {
                        (at(lineage.epoch.saturating_sub(1)), true)
                    }
                    (true, false) => (at(lineage.epoch), true),
                }
            }
            None if self.provenance == Provenance::Unrecorded => (at(0), true),
            // A primary keeps its data when it creates or joins a cluster.
            None if shard.primary == myself => (at(0), true),
            None => (Position::default(), false),
        }
    }
}

/// The data that a node must save in `quarantine/` before it syncs from a primary.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Divergence {
    /// The primary's history contains everything that the node has.
    None,
    /// Only the node has the replication stream after this offset.
    Suffix { from: u64 },
    /// The two histories have nothing in common.
    Dataset,
}

impl Divergence {
    /// Computes the divergence. `offset` is where the node's stream ends, and `common` the last offset that the primary
    /// shares with it.
    pub fn of(offset: u64, common: Option<u64>) -> Divergence {
        match common {
            _ if Bug::IgnoredDivergence.is_planted() => Divergence::None,
            Some(common) if common >= offset => Divergence::None,
            Some(from) => Divergence::Suffix { from },
            None => Divergence::Dataset,
        }
    }
}

/// The kind of server that a node replicates from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Source {
    /// The primary of its shard.
    Member,
    /// Any server, if the node itself is standalone.
    Standalone,
    /// The server that a group's primary follows with REPLICAOF.
    External,
    /// The counterpart at another Almandine site.
    Site(MirrorState),
    /// Redis or Valkey as the other site.
    Foreign(MirrorState),
}

impl Source {
    /// Returns the source of a member that replicates.
    pub fn of(topology: &Topology, node: NodeId) -> Source {
        let shard = topology.role(node).and_then(Role::shard);
        let site = topology.standby();
        let pair = site.zip(shard).and_then(|(site, id)| site.pairs.get(&id));
        match pair {
            _ if shard.is_some() && !topology.is_primary(node) => Source::Member,
            None => Source::External,
            Some(pair) if site.is_some_and(|it| it.peer.is_foreign()) => {
                Source::Foreign(pair.state)
            }
            Some(pair) => Source::Site(pair.state),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::failover::TwoNodePolicy;
    use crate::failover::tests::plan::{ClusterShape, build_topology, node, shard};
    use crate::topology::Change;

    /// Node 0 is the primary of nodes 1 and 2; node 3 is the primary of another shard.
    fn topology() -> Topology {
        let plan = ClusterShape {
            shards: vec![3, 1],
            witnesses: 0,
            policy: TwoNodePolicy::Consistent,
        };
        build_topology(&plan).0
    }

    /// Returns the state that node 1 reports.
    fn report(
        dataset: &mut Dataset,
        topology: &Topology,
        activity: Activity,
        id: u64,
    ) -> DataState {
        let observed = Observation {
            contents: Contents::Complete,
            activity,
            history: &History::new(Id::new(id)),
            offset: 500,
            priority: Priority::Fit(100),
        };
        dataset.observe(node(1), topology, observed).0
    }

    fn synced(topology: &Topology) -> Dataset {
        let mut dataset = Dataset::new(Provenance::Unsynced);
        assert!(!report(&mut dataset, topology, Activity::Idle, 1).is_complete);
        assert!(report(&mut dataset, topology, Activity::Replicating, 1).is_complete);
        dataset
    }

    #[test]
    fn a_sync_counts_until_another_primary_is_promoted() {
        let mut topology = topology();
        let mut dataset = synced(&topology);
        let bump = Change::BumpEpoch { node: node(0) };
        topology.apply(&bump).expect("the epoch bump is valid");
        let epoch = topology.shards()[&shard(0)].epoch;
        let state = report(&mut dataset, &topology, Activity::Idle, 1);
        assert_eq!(state.position.epoch, epoch);
        for candidate in [node(2), node(0)] {
            let epoch = topology.shards()[&shard(0)].epoch;
            let promotion = Change::forced(shard(0), epoch, candidate, false);
            topology.apply(&promotion).expect("the promotion is valid");
            let state = report(&mut dataset, &topology, Activity::Idle, 1);
            assert!(state.position.epoch < topology.shards()[&shard(0)].epoch);
        }
    }

    #[test]
    fn a_sync_does_not_count_for_another_takeover_with_the_same_epoch() {
        let [lost, won] = [node(1), node(2)].map(|candidate| {
            let mut topology = topology();
            let epoch = topology.shards()[&shard(0)].epoch;
            let takeover = Change::forced(shard(0), epoch, candidate, true);
            topology.apply(&takeover).expect("the takeover is valid");
            topology
        });
        let mut dataset = Dataset::new(Provenance::Unsynced);
        let epoch = report(&mut dataset, &lost, Activity::Serving, 1)
            .position
            .epoch;
        assert_eq!(epoch, won.shards()[&shard(0)].epoch);
        assert!(report(&mut dataset, &won, Activity::Idle, 1).position.epoch < epoch);
    }

    #[test]
    fn a_replica_that_differs_is_neither_complete_nor_promotable() {
        let topology = topology();
        let observed = Observation {
            contents: Contents::Differing,
            activity: Activity::Replicating,
            history: &History::new(Id::new(1)),
            offset: 500,
            priority: Priority::Fit(100),
        };
        let (state, lineage) = synced(&topology).observe(node(1), &topology, observed);
        assert_eq!(
            (state.is_complete, state.priority),
            (false, Priority::Never)
        );
        assert_eq!(lineage, None);
    }

    #[test]
    fn a_full_resync_counts_although_its_link_broke_at_once() {
        let topology = topology();
        let mut dataset = synced(&topology);
        dataset.begin_replacement(node(1), &topology, Id::new(2));
        dataset.end_replacement();
        assert!(report(&mut dataset, &topology, Activity::Idle, 2).is_complete);
        assert!(!report(&mut dataset, &topology, Activity::Idle, 3).is_complete);
    }

    #[test]
    fn a_crash_during_a_replacement_may_leave_the_old_or_the_new_files() {
        let topology = topology();
        let mut dataset = synced(&topology);
        dataset.begin_replacement(node(1), &topology, Id::new(2));
        assert!(report(&mut dataset, &topology, Activity::Serving, 2).is_complete);
        for (left, other) in [(1, 2), (2, 1)] {
            let mut restarted = Dataset::new(dataset.provenance);
            assert!(report(&mut restarted, &topology, Activity::Idle, left).is_complete);
            assert!(!report(&mut restarted, &topology, Activity::Idle, other).is_complete);
        }
    }

    #[test]
    fn a_snapshot_of_another_shard_does_not_count_after_a_move_back() {
        let home = topology();
        let (mut dataset, mut away) = (synced(&home), home.clone());
        let (node, primary) = (node(1), node(3));
        let moved = away.apply(&Change::Replicate { node, primary });
        moved.expect("the replica can move to another shard");
        dataset.begin_replacement(node, &away, Id::new(2));
        dataset.end_replacement();
        assert!(!report(&mut dataset, &home, Activity::Idle, 2).is_complete);
    }

    #[test]
    fn a_sync_does_not_count_for_other_files_or_another_shard() {
        let mut topology = topology();
        let mut dataset = synced(&topology);
        assert!(!report(&mut dataset, &topology, Activity::Idle, 2).is_complete);
        let (node, primary) = (node(1), node(3));
        let moved = topology.apply(&Change::Replicate { node, primary });
        moved.expect("the replica can move to another shard");
        let state = report(&mut dataset, &topology, Activity::Idle, 1);
        assert_eq!(
            (state.is_complete, state.position),
            (false, Position::default())
        );
    }
}
