//! The steps of a full resync, which can outlive the link.
//!
//! **States.** Each [`Step`] is one. The transfer comes first, and the [`LocalStep`]s follow it.
//!
//! **Invariant.** After a failure only the steps that clean up follow, so persistence does not stay suspended.
//!
//! **Calls.** [`Step::first`] chooses the first step, and [`Replacement::after`] each further one until it returns `None`.

use almandine_catalog::params::DisklessLoad;
use almandine_cluster::dataset::Source;
use almandine_cluster::id::NodeId;
use almandine_cluster::topology::{AckMode, Topology};

/// What decides whether the old data stays until the snapshot has arrived.
#[derive(Debug, Clone, Copy)]
pub struct Facts {
    pub mode: DisklessLoad,
    pub source: Source,
    /// Whether this node may be the only one that its durable shard can promote.
    pub is_durable_copy: bool,
    pub is_empty: bool,
    pub uses_tier: bool,
    pub is_healing: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Step {
    /// Discards the dataset before the transfer.
    Flush,
    FlushIfEmpty,
    LoadFromSocket,
    /// Receives the snapshot into a file, and checks it.
    Validate,
    Local(LocalStep),
}

/// A step after the transfer. These run to the end even if the link stops: suspended persistence must be resumed, the
/// files must match the dataset, and a discarded dataset must be replaced.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LocalStep {
    /// Stores the snapshot's replication ID, so that the node recognises whichever files a crash leaves it.
    Record,
    Discard,
    LoadFile,
    Suspend,
    Install,
    /// Their links would not notice a shorter stream at once, and their old offsets would confirm its writes.
    DisconnectReplicas,
    ReplaceFiles,
    Resume,
    Cancel,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    Done,
    /// [`Step::FlushIfEmpty`] has found keys.
    Kept,
    Failed,
    ShuttingDown,
}

impl Step {
    pub fn first(facts: Facts) -> Step {
        use DisklessLoad::{Disabled, FlushBeforeLoad, FlushDb, OnEmptyDb, SwapDb};
        // The active site or the primary may be lost during the transfer.
        let (is_standby, is_needed) = match facts.source {
            Source::Site(_) | Source::Foreign(_) => (true, false),
            Source::Member => (false, facts.is_durable_copy),
            Source::External | Source::Standalone => (false, false),
        };
        match facts.mode {
            // The tier is sized for one dataset.
            SwapDb if facts.uses_tier => Step::Validate,
            SwapDb => Step::LoadFromSocket,
            OnEmptyDb if !is_needed => Step::FlushIfEmpty,
            // All replicas may be healing at once, and must not be left empty if the primary dies.
            FlushBeforeLoad | FlushDb if !is_standby && !is_needed => match facts.is_healing {
                true => Step::Validate,
                false => Step::Flush,
            },
            // Without data to protect, the snapshot need not be checked before it is loaded.
            _ if facts.is_empty => Step::LoadFromSocket,
            Disabled | OnEmptyDb | FlushBeforeLoad | FlushDb => Step::Validate,
        }
    }
}

#[derive(Debug, Default)]
pub struct Replacement {
    is_discarded: bool,
    is_loaded: bool,
    has_failed: bool,
}

impl Replacement {
    /// Returns the next step. After a failure, only those that clean up follow.
    pub fn after(&mut self, step: Step, outcome: Outcome) -> Option<Step> {
        use LocalStep::*;
        use Step::{Flush, FlushIfEmpty, LoadFromSocket, Local, Validate};
        self.has_failed |= matches!(outcome, Outcome::Failed | Outcome::ShuttingDown);
        if self.has_failed {
            return match step {
                Local(Install) if outcome == Outcome::Failed => Some(Local(Resume)),
                _ => (self.is_discarded && step != Local(Cancel)).then_some(Local(Cancel)),
            };
        }
        self.is_discarded |=
            outcome == Outcome::Done && matches!(step, Flush | FlushIfEmpty | Local(Discard));
        self.is_loaded |= matches!(step, LoadFromSocket | Local(LoadFile));
        Some(match step {
            Flush | FlushIfEmpty if outcome == Outcome::Done => LoadFromSocket,
            Flush | FlushIfEmpty => Validate,
            Validate | LoadFromSocket => Local(Record),
            Local(Record) if !self.is_loaded => Local(Discard),
            Local(Discard) => Local(LoadFile),
            Local(Record | LoadFile) => Local(Suspend),
            Local(Suspend) => Local(Install),
            Local(Install) => Local(DisconnectReplicas),
            Local(DisconnectReplicas) => Local(ReplaceFiles),
            Local(ReplaceFiles) => return None,
            Local(Resume | Cancel) => unreachable!("{step:?} follows only a failure"),
        })
    }
}

/// Returns when `node` may start a resync that is not urgent: its position among the replicas, if the others are linked
/// and the shard can accept writes without it.
pub fn optional_turn(
    topology: &Topology,
    node: NodeId,
    min_insync: usize,
    is_linked: impl Fn(NodeId) -> bool,
) -> Option<usize> {
    let id = topology.role(node)?.shard()?;
    let shard = topology.shards().get(&id)?;
    let replicas = Vec::from_iter(topology.replicas(id).map(|(node, _)| node));
    let is_needed =
        shard.ack_mode == AckMode::Durable && shard.in_sync.len() < replicas.len().max(min_insync);
    let are_linked = replicas.iter().all(|&it| it == node || is_linked(it));
    let is_free = are_linked && !is_needed && shard.external_primary.is_none();
    replicas.iter().position(|&it| is_free && it == node)
}
