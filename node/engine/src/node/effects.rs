//! Side effects that the engine requests, as plain data. The engine itself has no sockets, threads or actors.
//!
//! ```text
//!   command, keyspace, AOF ── Effect ──▶ EffectSink ──▶ the handler installed at startup (the actors)
//! ```
//!
//! Effects are asynchronous: any result is delivered later to the command thread, whose state is a
//! `Engine`.

use std::any::Any;
use std::fmt;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, OnceLock, Weak, mpsc};
use std::time::Duration;

use crate::cluster::publish_queue::Publish;
use almandine_catalog::params::{Params, ShutdownOptions};
pub use almandine_cluster::switchover_offer::SwitchoverRequest;
use almandine_platform::process::ThreadTimes;
use almandine_resources::buffers::{Account, MemoryCharge};
use almandine_storage::keyspace::compression::{Trained, Training};
use almandine_token::Check;

use super::lazyfree::LazyfreeWorker;
use crate::cluster::change::ClusterChange;
use crate::cluster::publish_queue::Reservation;
use crate::cluster::search::Inquiry;

/// Work for the actors, the background tasks that do all I/O.
#[derive(Debug)]
pub enum Effect {
    /// Write the buffered writes to the AOF.
    WriteJournal,
    /// Run a snapshot, AOF or backup operation.
    Persistence(PersistenceRequest),
    /// FLUSHALL has run with save points set: replace the snapshot file.
    SaveFlushed(EmptySnapshot),
    /// The values flushed by this client have been freed; reply via
    /// `Engine::finish_flush`.
    FlushDone { client: u64 },
    /// Start the lazy-free thread for this queue.
    StartLazyfree(LazyfreeWorker),
    /// Train a compression dictionary on another thread.
    TrainDictionary(Box<DictionaryRequest>),
    /// CONFIG SET has published new values of these parameters.
    ParametersChanged(Vec<String>),
    /// Move the client ports to other addresses.
    Rebind(Rebind),
    /// Reload the TLS certificates and keys if their files have changed.
    ReloadCertificates,
    /// Verify a token, unless its client has disconnected meanwhile.
    VerifyToken(Weak<Check>),
    /// A token has an unknown key: load the issuer's keys again, if that is allowed already.
    RefreshTokenKeys,
    /// Propose a cluster change. The result goes to `Engine::finish_cluster_request`.
    ChangeCluster(ClusterRequest),
    /// Send these messages to the subscribers of other nodes. The `Reservation` counts their bytes as queued.
    Broadcast(Vec<Publish>, Reservation),
    /// The node's primary has changed, or it no longer has one: close the old links and connect to the new primary, if
    /// any.
    RoleChanged,
    /// Request acknowledgements from the replicas for a waiting client.
    RequestAcks,
    /// An operator has requested a comparison or a resync, or the result of a comparison has changed.
    VerificationChanged,
    /// Start or abort a planned failover in a replication group (Raft failover without cluster mode).
    Switchover(SwitchoverRequest),
    /// FAILOVER is waiting for a replica to catch up: drive its progress and deadline.
    DriveFailover,
    /// The cluster view has changed: publish the resulting events to Sentinel clients.
    GroupViewChanged,
    /// Poll the other site without waiting for the next regular poll.
    PollSite,
    /// Move keys to another server. The result goes to
    /// `Engine::finish_migration`.
    Migrate(Migrate),
    /// Send a search request to a node of the cluster.
    Inquire(Inquiry),
    /// Start a rehearsal without waiting for the next regular one.
    Rehearse,
    /// An incident was recorded: store the history.
    SaveIncidents,
    /// The inherited memory limit has changed: store it.
    SaveInheritedLimit,
    /// Start or abort a shutdown.
    Shutdown(Shutdown),
}

/// A persistence operation. The sender has already checked its preconditions.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PersistenceRequest {
    /// Take a snapshot; this client waits for it.
    Save { client: u64 },
    /// Take a snapshot.
    SaveInBackground,
    /// FLUSHALL has run without save points: cancel the snapshot of BGSAVE.
    CancelBackgroundSave,
    /// BGSAVE CANCEL; this client waits for the reply.
    CancelSave { client: u64 },
    /// Rewrite the AOF.
    Rewrite,
    /// Take the snapshot of a backup.
    StartBackup,
    /// Add the writes since its snapshot to the backup; this client waits for it.
    SealBackup { client: u64 },
    /// Remove the files of backups; this client waits for it.
    RemoveBackup { client: u64 },
    /// Reload the dataset from the AOF; this client waits for it.
    Reload { client: u64 },
    /// The parameters have changed.
    Reconfigure,
    /// DEBUG RELOAD has replaced the snapshot file.
    NoteSnapshot,
    /// Fsync the AOF now, whatever `appendfsync` says.
    Fsync,
    /// [A snapshot is required](super::persistence::State::require_snapshot): start it without waiting for the next check.
    SaveIfRequired,
}

/// The snapshot of a keyspace that FLUSHALL has just emptied.
#[derive(Debug)]
pub struct EmptySnapshot {
    /// The complete RDB file, which has function libraries but no keys.
    pub file: Vec<u8>,
    /// The number of changes since the start, including the flush.
    pub changes: u64,
    /// Holds back the reply to FLUSHALL until it is dropped.
    pub reply_guard: Box<dyn Any + Send>,
}

/// A change of `port`, `tls-port` or `bind`. The command thread waits for the result, because CONFIG SET is atomic.
#[derive(Debug)]
pub struct Rebind {
    pub before: Box<Params>,
    pub after: Box<Params>,
    /// Receives whether the node now listens as in `after`.
    pub result: mpsc::Sender<bool>,
}

/// The training of a dictionary. The command thread polls for the result.
#[derive(Debug)]
pub struct DictionaryRequest {
    pub(crate) training: Arc<SharedTraining>,
    pub urgency: Urgency,
    /// Set once writes may be waiting for the result.
    pub(crate) is_memory_short: Arc<AtomicBool>,
    pub(crate) result: mpsc::Sender<Trained>,
}

/// A training whose memory does not count toward `maxmemory` for as long as any thread has it.
#[derive(Debug)]
pub(crate) struct SharedTraining {
    training: Training,
    first_thread: OnceLock<Option<ThreadTimes>>,
    _charge: MemoryCharge,
}

impl SharedTraining {
    pub(crate) fn new(training: Training) -> Arc<SharedTraining> {
        let charge = MemoryCharge::new(Account::Training, training.memory());
        Arc::new(SharedTraining {
            training,
            first_thread: OnceLock::new(),
            _charge: charge,
        })
    }

    /// Returns how long the first thread has run or waited for a core, if the OS reports that.
    pub(crate) fn busy_time(&self) -> Option<Duration> {
        self.first_thread.get()?.as_ref()?.busy()
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Urgency {
    /// It must not take CPU time from clients.
    WhenIdle,
    /// Memory is short, or the host has had no idle time for it.
    Now,
}

impl DictionaryRequest {
    /// Takes about a second of CPU time, and keeps to a share of the CPU quota until memory is short.
    pub fn run(self) {
        let shared = &*self.training;
        shared.first_thread.get_or_init(ThreadTimes::of_this_thread);
        let charge = MemoryCharge::new(Account::Training, Training::RUN_BYTES);
        let mut trained = None;
        // The send must not be paused: the command thread spins on a message that is half sent.
        almandine_platform::process::run_within_quota(&self.is_memory_short, || {
            trained = Some(shared.training.run());
        });
        drop(charge);
        if let Some(trained) = trained {
            // This fails if another thread has finished the same training first, or the node has stopped.
            let _ = self.result.send(trained);
        }
    }
}

/// A graceful shutdown request, from a signal or SHUTDOWN.
#[derive(Debug, Clone, Copy)]
pub enum Shutdown {
    /// Save if required, then exit.
    Start(ShutdownParams),
    /// Cancel a shutdown in progress.
    Abort,
}

/// The options and originator of a shutdown.
#[derive(Debug, Clone, Copy)]
pub struct ShutdownParams {
    pub options: ShutdownOptions,
    /// The client to reply to if the shutdown fails or is aborted.
    pub client: Option<u64>,
}

/// A MIGRATE transfer to another server.
#[derive(Debug)]
pub struct Migrate {
    /// Identifies the migration within its command thread.
    pub ticket: u64,
    /// The target host.
    pub host: String,
    /// The target port, as given by the client.
    pub port: String,
    /// Timeout for each I/O step.
    pub timeout_ms: u64,
    /// The encoded requests: AUTH, SELECT, and one RESTORE per key.
    pub requests: Vec<u8>,
    /// Number of requests before the first RESTORE.
    pub setup_request_count: usize,
    /// Number of keys.
    pub keys: usize,
}

/// The ticket (request ID) of a request that needs no reply.
pub const NO_TICKET: u64 = 0;

/// A cluster change requested by a command.
#[derive(Debug, Clone)]
pub struct ClusterRequest {
    /// Returned with the result. Unique within the command thread, except for [`NO_TICKET`].
    pub ticket: u64,
    pub change: ClusterChange,
}

/// Dispatches an effect. Returns `false` if its actor is not running yet.
type EffectHandler = Box<dyn Fn(Effect) -> bool + Send + Sync>;

/// Passes effects to the installed handler. Clones share the handler.
#[derive(Clone, Default)]
pub struct EffectSink(Arc<OnceLock<EffectHandler>>);

impl EffectSink {
    /// Installs the handler, which may be called on any thread and returns `false` if the target actor is not running
    /// yet. Only the first call takes effect.
    pub fn install(&self, handler: impl Fn(Effect) -> bool + Send + Sync + 'static) {
        // A second call would be a bug in the caller.
        let _ = self.0.set(Box::new(handler));
    }

    /// Dispatches `effect`. Returns `false` and drops it if nothing can handle it yet.
    pub fn emit(&self, effect: Effect) -> bool {
        self.0.get().is_some_and(|handler| handler(effect))
    }

    /// Returns whether a handler is installed. Nodes in tests and tools have none.
    pub fn has_handler(&self) -> bool {
        self.0.get().is_some()
    }
}

impl fmt::Debug for EffectSink {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("EffectSink")
            .field("is_installed", &self.has_handler())
            .finish()
    }
}
