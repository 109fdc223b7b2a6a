//! A model of a node's dataset: numbered writes, replication links and acknowledgements.
//!
//! Steps happen in the same order as in the real AOF and replication code. Every write is on disk immediately, unless a
//! power loss truncates the tail.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::rc::Rc;

use almandine_cluster::dataset::{Contents, Divergence};
use almandine_cluster::id::{NodeId, ShardId};
use almandine_cluster::replication_ids::{History, Id};
use almandine_cluster::topology::Attempt;

use super::transfer::TransferPacket;

/// Write numbers, ascending in the order in which the writes started.
pub(crate) type Log = Rc<Vec<u64>>;

/// A replication message. `link` identifies the connection.
#[derive(Debug, Clone)]
pub(crate) enum Packet {
    /// A replica requests the stream.
    Attach { link: u64 },
    /// The primary's entire current log.
    Stream {
        link: u64,
        log: Log,
        history: Rc<History>,
        /// The sender's shard and epoch.
        shard_epoch: Option<(ShardId, u64)>,
    },
    /// A replica acknowledges an offset.
    Confirm { link: u64, offset: usize },
    /// Part of a slot migration.
    Transfer(Attempt, TransferPacket),
}

/// A replica of this node.
#[derive(Debug)]
pub(crate) struct ReplicaLink {
    pub(crate) host: usize,
    pub(crate) link: u64,
    /// The offset acknowledged over this connection.
    pub(crate) confirmed: Option<usize>,
    /// The last offset sent, and when.
    pub(crate) sent: Option<(usize, u64)>,
}

/// The primary of this node.
#[derive(Debug)]
pub(crate) struct Upstream {
    pub(crate) host: usize,
    pub(crate) link: u64,
    pub(crate) is_linked: bool,
    pub(crate) resync: Option<Resync>,
    pub(crate) received_at: u64,
}

/// The two phases of a full resync: the old data stays while the snapshot is transferred, and is gone while it is loaded.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Resync {
    pub(crate) transferred_at: u64,
    pub(crate) loaded_at: u64,
}

/// A write that has not been acknowledged yet.
#[derive(Debug, Clone, Copy)]
pub(crate) struct PendingWrite {
    pub(crate) write: u64,
    offset: usize,
    abandon_count: u64,
}

/// A node's dataset and replication state. `history` lists its replication IDs and their offsets.
pub(crate) struct Data {
    pub(crate) log: Log,
    pub(crate) history: Rc<History>,
    /// Whether the dataset is complete, partial, or flushed for a full resync.
    pub(crate) contents: Contents,
    /// Whether the node lost the tail of its AOF and has not synced since.
    pub(crate) is_truncated: bool,
    /// Writes that the primary lacked, saved before a resync discarded them.
    quarantine: BTreeSet<u64>,
    pub(crate) replicas: BTreeMap<NodeId, ReplicaLink>,
    pub(crate) upstream: Option<Upstream>,
    /// The replicas that must have a write before it is acknowledged.
    awaited: BTreeSet<NodeId>,
    /// The offset that all awaited replicas have acknowledged, or `None` if none is awaited.
    confirmed: Option<usize>,
    /// Incremented whenever pending writes are abandoned, so that they are never acknowledged.
    abandon_count: u64,
    waiting: VecDeque<PendingWrite>,
}

impl std::fmt::Debug for Data {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Data")
            .field("offset", &self.log.len())
            .field("contents", &self.contents)
            .field("replicas", &self.replicas)
            .field("upstream", &self.upstream)
            .field("awaited", &self.awaited)
            .field("confirmed", &self.confirmed)
            .finish_non_exhaustive()
    }
}

impl Data {
    /// Creates the state of a new node that holds `log` under replication ID `id`.
    pub(crate) fn new(log: Log, id: Id) -> Data {
        Data {
            log,
            history: Rc::new(History::new(id)),
            contents: Contents::Complete,
            is_truncated: false,
            quarantine: BTreeSet::new(),
            replicas: BTreeMap::new(),
            upstream: None,
            awaited: BTreeSet::new(),
            confirmed: None,
            abandon_count: 0,
            waiting: VecDeque::new(),
        }
    }

    /// Returns the state recovered from disk after a restart. The stream continues under `id`.
    pub(crate) fn restarted(&self, id: Id) -> Data {
        let mut data = Data {
            history: self.history.clone(),
            contents: self.contents,
            is_truncated: self.is_truncated,
            quarantine: self.quarantine.clone(),
            ..Data::new(self.log.clone(), id)
        };
        data.switch_id(id);
        data
    }

    /// Simulates the loss of the data files.
    pub(crate) fn wipe(&mut self, id: Id) {
        *self = Data {
            contents: Contents::Partial,
            ..Data::new(Log::default(), id)
        };
    }

    /// Drops the writes after the first `kept`, and returns them.
    pub(crate) fn lose_tail(&mut self, kept: usize) -> Vec<u64> {
        self.is_truncated = true;
        Rc::make_mut(&mut self.log).split_off(kept)
    }

    pub(crate) fn switch_id(&mut self, id: Id) {
        Rc::make_mut(&mut self.history).switch_id(id, self.log.len() as u64);
    }

    pub(crate) fn is_complete(&self) -> bool {
        self.contents == Contents::Complete
    }

    pub(crate) fn is_linked(&self) -> bool {
        self.upstream.as_ref().is_some_and(|up| up.is_linked)
    }

    /// Appends a client write.
    pub(crate) fn append(&mut self, write: u64) {
        Rc::make_mut(&mut self.log).push(write);
        self.waiting.push_back(PendingWrite {
            write,
            offset: self.log.len(),
            abandon_count: self.abandon_count,
        });
    }

    /// Removes and returns the pending writes that can now be acknowledged.
    pub(crate) fn acknowledge(&mut self) -> Vec<u64> {
        let abandon_count = self.abandon_count;
        self.waiting
            .retain(|waiting| waiting.abandon_count == abandon_count);
        let safe = self.confirmed.unwrap_or(self.log.len());
        let count = self
            .waiting
            .partition_point(|pending| pending.offset <= safe);
        self.waiting
            .drain(..count)
            .map(|pending| pending.write)
            .collect()
    }

    pub(crate) fn abandon_pending(&mut self) {
        self.abandon_count += 1;
        self.confirmed = Some(0);
    }

    pub(crate) fn wait_for(&mut self, replicas: BTreeSet<NodeId>) {
        match replicas.is_empty() {
            true => self.confirmed = None,
            // Earlier writes may already have been acknowledged.
            false => self.confirmed = self.confirmed.or(Some(self.log.len())),
        }
        self.awaited = replicas;
        self.confirm();
    }

    /// Returns the acknowledged offset of each connected replica.
    pub(crate) fn confirmed(&self) -> BTreeMap<NodeId, u64> {
        let replicas = self.replicas.iter();
        replicas
            .filter_map(|(&node, replica)| Some((node, replica.confirmed? as u64)))
            .collect()
    }

    /// Advances `confirmed` to the lowest offset of the awaited replicas.
    fn confirm(&mut self) {
        let offset_of = |node: &NodeId| {
            self.replicas
                .get(node)
                .and_then(|replica| replica.confirmed)
        };
        let least = self.awaited.iter().map(offset_of).min().flatten();
        if let (Some(confirmed), Some(least)) = (&mut self.confirmed, least) {
            *confirmed = least.max(*confirmed);
        }
    }

    pub(crate) fn record_ack(&mut self, node: NodeId, link: u64, offset: usize) {
        if let Some(replica) = self.replicas.get_mut(&node)
            && replica.link == link
        {
            replica.confirmed = replica.confirmed.max(Some(offset));
            self.confirm();
        }
    }

    /// Applies the primary's log and returns whether the link is up. A new link starts `resync` unless a partial resync
    /// is possible; with `may_undo_writes`, the node instead drops its last writes if the primary lacks only those.
    pub(crate) fn apply_stream(
        &mut self,
        (log, history): (&Log, &Rc<History>),
        may_undo_writes: bool,
        resync: Resync,
        now: u64,
    ) -> Result<bool, String> {
        let Some(upstream) = &self.upstream else {
            return Ok(false);
        };
        // Ignore an outdated packet. Unlike TCP, the simulator can reorder packets that waited for a frozen host.
        if upstream.is_linked && log.len() < self.log.len() {
            return Ok(false);
        }
        let mut running = upstream.resync;
        if !upstream.is_linked && running.is_none() {
            let divergence = self.quarantine_diverged(log, history)?;
            let continues = match divergence {
                Divergence::None => {
                    self.contents != Contents::Flushed && log.starts_with(&self.log)
                }
                Divergence::Suffix { .. } => may_undo_writes,
                Divergence::Dataset => false,
            };
            running = (!continues).then_some(resync);
        }
        let running = running.filter(|resync| now < resync.loaded_at);
        if let Some(upstream) = &mut self.upstream {
            (upstream.received_at, upstream.resync) = (now, running);
            upstream.is_linked = running.is_none();
        }
        match running {
            Some(resync) if now < resync.transferred_at => {}
            Some(_) if self.contents == Contents::Flushed => {}
            Some(_) => {
                // Use a new replication ID, so that the flushed node shares no history with any member.
                let id = Id::new(!now);
                (self.log, self.history) = (Log::default(), Rc::new(History::new(id)));
                self.contents = Contents::Flushed;
            }
            None => {
                (self.log, self.history) = (log.clone(), history.clone());
                (self.contents, self.is_truncated) = (Contents::Complete, false);
            }
        }
        Ok(running.is_none())
    }

    /// Quarantines diverged writes as the real node would, and checks that every write survives on the primary or in
    /// quarantine.
    fn quarantine_diverged(&mut self, log: &Log, history: &History) -> Result<Divergence, String> {
        let offset = self.log.len() as u64;
        let common = history.common_offset(log.len() as u64, &self.history, offset);
        let divergence = Divergence::of(offset, common);
        self.quarantine.extend(match divergence {
            Divergence::None => &[],
            Divergence::Suffix { from } => &self.log[from as usize..],
            Divergence::Dataset => &self.log[..],
        });
        let is_kept =
            |write: &&u64| log.binary_search(write).is_ok() || self.quarantine.contains(write);
        match self.log.iter().find(|write| !is_kept(write)) {
            Some(write) => Err(format!(
                "discards write {write}, which is neither on its primary nor in its quarantine"
            )),
            None => Ok(divergence),
        }
    }
}
