//! Caches the HNSW graphs of search indexes in files, so that a restart need not build them again.
//!
//! `ShardActor` starts one task on the command thread, which restores or writes one graph at a time. The files are
//! independent of snapshots and the AOF, and a failure here affects neither.

mod directory;

use std::rc::Rc;
use std::time::{Duration, Instant};

use actix::{Context, Handler, Message, ResponseFuture};
use almandine_catalog::params::Params;
use almandine_engine::execution::search::graphs::{Graph, GraphError, Lag, Restored};
use almandine_engine::node::file_locks::DataFile;
use tokio::sync::Notify;
use tracing::{debug, info, warn};

use self::directory::{Directory, run_blocking};
use super::ShardActor;
use super::handle::LocalEngine;

/// How often files are compared with their graphs.
const INTERVAL: Duration = Duration::from_secs(1);
/// How often the task checks for finished scans while search is busy. With many indexes, the checks take at most the
/// time divided by `POLL_SHARE_DIVISOR`.
const BUILD_INTERVAL: Duration = Duration::from_millis(10);
const POLL_SHARE_DIVISOR: u32 = 100;
/// The average rate of writes, in bytes per second.
const WRITE_RATE: f64 = 2e6;
const RETRY_DELAY: Duration = Duration::from_secs(10);

/// Writes the graphs that have changed, for the last time. Sent by `NodeActor` at shutdown.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub struct StoreGraphs;

/// Connects the task with the rest of the command thread.
#[derive(Default)]
pub(super) struct Signals {
    /// Search has taken a turn, so a scan may have ended.
    pub(super) search_turn: Notify,
    /// [`StoreGraphs`] has arrived, and has been handled.
    shutdown: Notify,
    done: Notify,
}

struct Cache {
    local: LocalEngine,
    /// The directory that may hold files of this node.
    used: Option<Directory>,
    /// Whether the files that an earlier process has left were checked.
    has_swept: bool,
    next_write: Instant,
    /// Keeps a lasting failure from being logged again and again.
    is_failing: bool,
}

/// The directory is named after the lock that guards it, so nodes that share a `dir` have separate ones.
fn directory(params: &Params) -> Directory {
    let guard = if params.appendonly {
        DataFile::Aof
    } else {
        DataFile::Snapshot
    };
    Directory(guard.lock_path(params).with_extension("graphs"))
}

pub(super) async fn run(local: LocalEngine, signals: Rc<Signals>) {
    let mut cache = Cache {
        local,
        used: None,
        has_swept: false,
        next_write: Instant::now(),
        is_failing: false,
    };
    let mut updated = Instant::now();
    loop {
        let pause = cache.restore_graphs().await;
        if updated.elapsed() >= INTERVAL {
            cache.update(Lag::Large).await;
            updated = Instant::now();
        }
        let next_turn = async {
            tokio::time::sleep(pause).await;
            signals.search_turn.notified().await;
        };
        tokio::select! {
            _ = tokio::time::timeout(INTERVAL, next_turn) => {}
            () = signals.shutdown.notified() => break,
        }
    }
    // An index that is newer than the last poll is written only after its chance to be restored.
    cache.restore_graphs().await;
    cache.next_write = Instant::now();
    cache.update(Lag::Slight).await;
    signals.done.notify_one();
}

impl Cache {
    fn graphs(&self) -> Option<Vec<Graph>> {
        self.local.0.engine.borrow().search_graphs()
    }

    /// Restores the graphs of indexes that have just read their keys. Returns the least time until the next check.
    async fn restore_graphs(&self) -> Duration {
        let started = Instant::now();
        let graphs = self.graphs().unwrap_or_default();
        let pause = (started.elapsed() * POLL_SHARE_DIVISOR).max(BUILD_INTERVAL);
        for graph in graphs.iter().filter(|graph| graph.take_restore_request()) {
            let directory = directory(&self.local.0.node.params());
            let index = graph.index_name();
            let file = directory.path_of(graph).display().to_string();
            match directory.restore(graph).await {
                Ok(Some(Restored {
                    adopted,
                    missing,
                    unlinked,
                })) => {
                    info!(
                        index,
                        file, adopted, missing, unlinked, "Restored a vector graph from its file"
                    );
                }
                Ok(None) | Err(GraphError::Closed) => {}
                Err(error) => {
                    warn!(%error, index, file, "Cannot use a graph file; rebuilding the graph")
                }
            }
        }
        pause
    }

    /// Removes the files of dropped indexes, and writes those that lag by `threshold` or more.
    async fn update(&mut self, threshold: Lag) {
        if let Err(error) = self.try_update(threshold).await
            && !std::mem::replace(&mut self.is_failing, true)
        {
            let Directory(dir) = directory(&self.local.0.node.params());
            warn!(%error, dir = %dir.display(), "Cannot update the graph files; a restart may have to rebuild vector graphs");
        }
    }

    /// Returns `None` if the node neither persists its data automatically nor has saved a snapshot.
    async fn writable_directory(&self, has_graphs: bool) -> Result<Option<Directory>, GraphError> {
        let node = self.local.0.node.clone();
        let params = node.params();
        let directory = directory(&params);
        let persists = params.appendonly
            || !params.save.is_empty()
            || (has_graphs
                && run_blocking(move || Ok(node.file_locks.holds(DataFile::Snapshot, &params)))
                    .await?);
        Ok(persists.then_some(directory))
    }

    async fn try_update(&mut self, threshold: Lag) -> Result<(), GraphError> {
        let Some(graphs) = self.graphs() else {
            return Ok(());
        };
        if std::mem::replace(&mut self.has_swept, true) && graphs.is_empty() && self.used.is_none()
        {
            return Ok(());
        }
        let current = self.writable_directory(!graphs.is_empty()).await?;
        if let Some(previous) = self.used.take_if(|used| Some(&*used) != current.as_ref()) {
            previous.keep_only(&[]).await?;
        }
        let Some(directory) = current else {
            return Ok(());
        };
        let stored = directory.keep_only(&graphs).await?;
        self.used = (!graphs.is_empty()).then(|| directory.clone());
        let may_write = Instant::now() >= self.next_write;
        let mut outcome = Ok(());
        for graph in &graphs {
            if graph.poll_lag(stored.contains(&graph.id)) < threshold || !may_write {
                continue;
            }
            match directory.store(graph).await {
                Ok(bytes) => {
                    debug!(index = graph.index_name(), bytes, "Wrote a graph file");
                    self.next_write = self.next_write.max(Instant::now())
                        + Duration::from_secs_f64(bytes as f64 / WRITE_RATE);
                    self.is_failing = false;
                }
                Err(GraphError::Closed) => {}
                Err(error) => {
                    self.next_write = self.next_write.max(Instant::now() + RETRY_DELAY);
                    outcome = Err(error);
                }
            }
        }
        outcome
    }
}

impl Handler<StoreGraphs> for ShardActor {
    type Result = ResponseFuture<()>;

    fn handle(&mut self, _: StoreGraphs, _: &mut Context<Self>) -> Self::Result {
        let signals = self.graph_cache.clone();
        signals.shutdown.notify_one();
        Box::pin(async move { signals.done.notified().await })
    }
}
