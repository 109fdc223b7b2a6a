//! State of a replica attached to this node.

use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU8, AtomicU64, Ordering};

use almandine_cluster::id::NodeId;
use almandine_storage::formats::rdb::Family;

use crate::journal::Id;

/// The sync state of a replica, as in INFO.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReplicaState {
    /// Waiting for the snapshot to start.
    Waiting,
    /// Receiving the snapshot.
    SendingSnapshot,
    /// Receiving the replication stream.
    Online,
}

/// What a replica reports about the comparison of its key counts with the primary's.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum KeyCountStatus {
    /// They are equal, or are not compared.
    Accepted,
    /// The first comparison on this link is still to come.
    Unproven,
    Differing,
}

impl KeyCountStatus {
    /// Returns the word that REPLCONF ACK carries.
    pub fn word(self) -> Option<&'static str> {
        match self {
            KeyCountStatus::Accepted => None,
            KeyCountStatus::Unproven => Some("unproven"),
            KeyCountStatus::Differing => Some("differing"),
        }
    }
}

/// The receiver of a stream. Only a replica counts as a copy of the data.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Reader {
    #[default]
    Replica,
    /// A continuous backup, which has sent `capa recorder`.
    Recorder,
    /// A standby site, which has sent CLUSTER SITELINK ATTACH.
    Standby,
}

/// An attached replica. Updated by its link; read by INFO, ROLE and WAIT.
#[derive(Debug)]
pub struct Replica {
    /// Client ID of the connection.
    pub id: u64,
    pub ip: String,
    /// The announced listening port, or 0 if there is none.
    pub port: u16,
    /// The announced cluster node ID, if any.
    pub node: Option<NodeId>,
    pub reader: Reader,
    /// Whether the client is a tool that will never acknowledge anything: it has sent `rdb-only`, or SYNC.
    pub is_tool: bool,
    /// Whether it is another server than Almandine, and may lack commands.
    pub is_foreign: bool,
    state: AtomicU8,
    key_count_status: AtomicU8,
    /// The highest offset reported, by PSYNC or REPLCONF ACK.
    acknowledged: AtomicU64,
    /// The offset that the replica has fsynced to its AOF.
    synced: AtomicU64,
    /// The highest offset reported by REPLCONF ACK alone.
    confirmed: AtomicU64,
    last_io_ms: AtomicI64,
    is_shutting_down: AtomicBool,
    is_detached: AtomicBool,
}

/// The options that a replica sent with REPLCONF before PSYNC.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ReplconfOptions {
    /// `listening-port`
    pub port: u16,
    /// `ip-address`, or `None` to use the peer address.
    pub ip: Option<String>,
    /// `capa eof`: supports an RDB payload of unknown length.
    pub capa_eof: bool,
    /// `capa psync2`: accepts a new replication ID with +CONTINUE.
    pub capa_psync2: bool,
    /// `capa probes`: compares its data with this node's.
    pub capa_probes: bool,
    pub reader: Reader,
    /// `node-id`
    pub node: Option<NodeId>,
    /// `rdb-only`: wants the snapshot without the stream.
    pub rdb_only: bool,
    /// `rdb-filter-only`
    pub contents: RdbContents,
    /// `version`: can load RDB files of Valkey 9 or later.
    pub reads_valkey_rdb: bool,
    /// `capa rdb-redis`: can also load Redis RDB files. Sent only by Almandine.
    pub reads_redis_rdb: bool,
}

/// The parts of the dataset that a snapshot includes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum RdbContents {
    #[default]
    All,
    /// Function libraries but no keys, for `redis-cli --functions-rdb`.
    Functions,
    Nothing,
}

impl ReplconfOptions {
    /// Returns the RDB format to send. Prefers that of Redis if the replica loads both, because the replica stores the
    /// file on disk, where another server may load it later.
    pub fn rdb_family(&self) -> Family {
        match self.reads_valkey_rdb && !self.reads_redis_rdb {
            true => Family::Valkey,
            false => Family::Redis,
        }
    }
}

/// The kind of sync that a replica requests.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SyncKind {
    /// Legacy SYNC, whose reply is just the snapshot.
    Legacy,
    /// PSYNC for a full resync.
    Full,
    /// PSYNC for a partial resync from this replication ID and offset.
    Partial(Id, u64),
}

/// Stored in the session by PSYNC to turn the connection into a replica link.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SyncRequest {
    pub replconf: ReplconfOptions,
    pub kind: SyncKind,
}

impl ReplicaState {
    /// Returns the state as shown by INFO.
    pub fn name(self) -> &'static str {
        match self {
            ReplicaState::Waiting => "wait_bgsave",
            ReplicaState::SendingSnapshot => "send_bulk",
            ReplicaState::Online => "online",
        }
    }
}

impl Replica {
    /// Names the replica for the log: its address, and its short ID if it has announced a node ID.
    pub fn label(&self) -> String {
        let Replica { ip, port, .. } = self;
        match self.node {
            Some(node) => format!("{ip}:{port}/{}", node.short()),
            None => format!("{ip}:{port}"),
        }
    }

    pub fn new(id: u64, ip: String, port: u16, node: Option<NodeId>) -> Self {
        Replica {
            id,
            ip,
            port,
            node,
            reader: Reader::Replica,
            is_tool: false,
            is_foreign: false,
            state: AtomicU8::new(ReplicaState::Waiting as u8),
            key_count_status: AtomicU8::new(KeyCountStatus::Accepted as u8),
            acknowledged: AtomicU64::new(0),
            synced: AtomicU64::new(0),
            confirmed: AtomicU64::new(0),
            last_io_ms: AtomicI64::new(0),
            is_shutting_down: AtomicBool::new(false),
            is_detached: AtomicBool::new(false),
        }
    }

    /// Whether its latest acknowledgement announced a shutdown.
    pub fn is_shutting_down(&self) -> bool {
        self.is_shutting_down.load(Ordering::Acquire)
    }

    /// Whether nothing more may be sent on this link.
    pub fn is_detached(&self) -> bool {
        self.is_detached.load(Ordering::Acquire)
    }

    /// Stops sending new writes on this link.
    pub fn detach(&self) {
        self.is_detached.store(true, Ordering::Release);
    }

    /// Sets [`Replica::is_shutting_down`].
    pub fn set_shutting_down(&self, is_shutting_down: bool) {
        self.is_shutting_down
            .store(is_shutting_down, Ordering::Release);
    }

    pub fn state(&self) -> ReplicaState {
        match self.state.load(Ordering::Acquire) {
            0 => ReplicaState::Waiting,
            1 => ReplicaState::SendingSnapshot,
            _ => ReplicaState::Online,
        }
    }

    /// Whether a tool is fetching a snapshot, as a backup does. The node depends on such a link for nothing.
    pub fn is_download(&self) -> bool {
        self.is_tool && self.state() != ReplicaState::Online
    }

    fn is_online_copy(&self) -> bool {
        self.state() == ReplicaState::Online && self.reader == Reader::Replica
    }

    pub fn set_state(&self, state: ReplicaState) {
        self.state.store(state as u8, Ordering::Release);
    }

    pub fn key_count_status(&self) -> KeyCountStatus {
        match self.key_count_status.load(Ordering::Acquire) {
            0 => KeyCountStatus::Accepted,
            1 => KeyCountStatus::Unproven,
            _ => KeyCountStatus::Differing,
        }
    }

    pub fn set_key_count_status(&self, key_count_status: KeyCountStatus) {
        self.key_count_status
            .store(key_count_status as u8, Ordering::Release);
    }

    /// Records that the replica has reached `offset` and has fsynced up to `synced`.
    pub fn acknowledge(&self, offset: u64, synced: Option<u64>, now_ms: i64) {
        self.acknowledged.fetch_max(offset, Ordering::AcqRel);
        if let Some(synced) = synced {
            self.synced.fetch_max(synced, Ordering::AcqRel);
        }
        self.record_io(now_ms);
    }

    /// Like [`Replica::acknowledge`], for an explicit ACK. The offset that a replica attaches with is not confirmed,
    /// because that data may be only in its memory.
    pub fn confirm(&self, offset: u64, synced: Option<u64>, now_ms: i64) {
        self.acknowledge(offset, synced, now_ms);
        self.confirmed.fetch_max(offset, Ordering::AcqRel);
    }

    /// Returns the explicitly acknowledged offset, or `None` unless the replica is online and its data is accepted.
    pub fn confirmed(&self) -> Option<u64> {
        let counts = self.is_online_copy() && self.key_count_status() == KeyCountStatus::Accepted;
        counts.then(|| self.confirmed.load(Ordering::Acquire))
    }

    /// Records that data was received from the replica.
    pub fn record_io(&self, now_ms: i64) {
        self.last_io_ms.store(now_ms, Ordering::Release);
    }

    /// Returns the offset that the replica has reached.
    pub fn acknowledged(&self) -> u64 {
        self.acknowledged.load(Ordering::Acquire)
    }

    /// Returns whether the replica is online and has reached `offset`, or has fsynced it if `on_disk`.
    pub fn has_reached(&self, offset: u64, on_disk: bool) -> bool {
        let mark = match on_disk {
            true => &self.synced,
            false => &self.acknowledged,
        };
        self.is_online_copy() && mark.load(Ordering::Acquire) >= offset
    }

    /// Returns whether the replica announced this address.
    pub fn is_at(&self, host: &str, port: u16) -> bool {
        self.ip.eq_ignore_ascii_case(host) && self.port == port
    }

    /// Returns the seconds since data was last received from the replica.
    pub fn lag_s(&self, now_ms: i64) -> i64 {
        match self.last_io_ms.load(Ordering::Acquire) {
            0 => 0,
            last_io => (now_ms / 1000 - last_io / 1000).max(0),
        }
    }

    /// Returns the time at which data was last received.
    pub fn last_io_ms(&self) -> i64 {
        self.last_io_ms.load(Ordering::Acquire)
    }

    /// Whether it counts for `min-replicas-to-write`.
    pub fn is_good(&self, max_lag_s: u32, now_ms: i64) -> bool {
        self.is_online_copy() && self.lag_s(now_ms) <= i64::from(max_lag_s)
    }
}
