//! Carries the keys of atomic slot migrations between nodes.
//!
//! `ConfigActor` starts `MigrationActor` on the pub/sub thread of a cluster node, once the data is loaded. It owns one
//! task and one bus connection for each running attempt from or to this node, and proposes the attempt's result. It
//! accepts `Incoming` and watches the cluster view. If it stops, the process exits.
//!
//! The bus authenticates the peer, so a migration needs no ACL user.

mod saves;
mod source;
mod source_machine;
mod strays;
mod target;
mod target_machine;
#[cfg(test)]
mod tests;
mod wire;

use std::cell::Cell;
use std::collections::BTreeSet;
use std::io;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use actix::{Actor, Addr, Context, Handler, Message};
use almandine_cluster::id::NodeId;
use almandine_cluster::topology::{Attempt, Change, MigrationChange, MigrationPhase};
use almandine_engine::cluster::ClusterView;
use almandine_engine::execution::cluster::slot_transfer::{TransferError, TransferStep};
use almandine_engine::node::Node;
use almandine_resources::moment::now_ms;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use tracing::{debug, info, warn};

use super::bus::channel::{Bus, Channel, Incoming, Service};
use super::bus::messages::DialOnce;
use super::exit_guard::ExitGuard;
use super::shard::ShardActor;
use super::shard::slot_transfer::AbandonExport;
use crate::actors::task;

/// The interval at which a step that cannot be taken yet is repeated.
const POLL: Duration = Duration::from_micros(500);
/// The interval at which an attempt's result is proposed to Raft again, until the log shows that the attempt has ended.
const PROPOSAL_INTERVAL: Duration = Duration::from_secs(1);
/// The interval between `NotYet` messages while a node is busy.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(1);

/// Runs the transfers of this node.
pub struct MigrationActor {
    transfers: Rc<Transfers>,
    _exit_guard: ExitGuard,
}

/// State shared by all transfer tasks.
struct Transfers {
    node: Arc<Node>,
    shard: Addr<ShardActor>,
    bus: Bus,
    views: watch::Receiver<Arc<ClusterView>>,
    /// The last attempt whose keys this node has written to a snapshot.
    saved_import: Cell<Option<Attempt>>,
}

impl MigrationActor {
    /// Creates the actor. `views` receives each cluster view after it has been published.
    pub fn new(
        node: Arc<Node>,
        shard: Addr<ShardActor>,
        bus: Bus,
        views: watch::Receiver<Arc<ClusterView>>,
        exit_guard: ExitGuard,
    ) -> Self {
        MigrationActor {
            transfers: Rc::new(Transfers {
                node,
                shard,
                bus,
                views,
                saved_import: Cell::new(None),
            }),
            _exit_guard: exit_guard,
        }
    }
}

impl Transfers {
    /// Starts one task for each attempt that the Raft log assigns to this process.
    async fn start_exports(self: Rc<Self>) {
        let (mut views, mut started) = (self.views.clone(), BTreeSet::new());
        loop {
            let view = views.borrow_and_update().clone();
            let own = (
                view.myself,
                MigrationPhase::Running {
                    incarnation: view.incarnation,
                },
            );
            let running = view
                .topology
                .migrations()
                .active()
                .iter()
                .filter(|it| (it.source.primary, it.phase) == own);
            let running: BTreeSet<Attempt> =
                running.filter_map(|it| it.running_attempt()).collect();
            for &attempt in running.difference(&started) {
                task::spawn(self.clone().export(attempt));
            }
            started = running;
            if views.changed().await.is_err() {
                return;
            }
        }
    }

    async fn export(self: Rc<Self>, attempt: Attempt) {
        let work = async {
            let sent = source::send(&self, attempt).await;
            sent.map(Some)
                .inspect_err(|_| self.shard.do_send(AbandonExport(attempt)))
        };
        self.run(attempt, work).await;
    }

    /// Runs one side of an attempt, and proposes its result, until the Raft log says that the attempt has ended.
    async fn run(
        &self,
        attempt: Attempt,
        work: impl Future<Output = Result<Option<MigrationChange>, TransferError>>,
    ) {
        self.log(attempt);
        let change = tokio::select! {
            () = self.ended(attempt) => None,
            result = work => result.unwrap_or_else(|error| Some(match error {
                TransferError::Temporary(reason) => MigrationChange::Interrupt { attempt, reason },
                TransferError::Permanent(reason) => MigrationChange::Fail { id: attempt.id, reason },
            })),
        };
        loop {
            change
                .iter()
                .for_each(|change| self.propose(change.clone()));
            if timeout(PROPOSAL_INTERVAL, self.ended(attempt))
                .await
                .is_ok()
            {
                break;
            }
        }
        // Retry the clients whose requests were paused by the migration.
        self.node.pause.wake();
        self.log(attempt);
    }

    /// Connects to a member at its address in the topology.
    async fn dial(&self, node: NodeId) -> io::Result<Channel> {
        let to = DialOnce::member(&self.views.borrow().topology, node);
        let to = to.ok_or(io::ErrorKind::AddrNotAvailable)?;
        self.bus.dial(Service::Slots, to).await
    }

    async fn ended(&self, attempt: Attempt) {
        // The channel closes only when the process exits.
        let _ = self
            .views
            .clone()
            .wait_for(|view| view.topology.migrations().running(attempt).is_none())
            .await;
    }

    fn propose(&self, change: MigrationChange) {
        let at_ms = now_ms().unsigned_abs();
        self.node.propose(Change::Migration { change, at_ms });
    }

    /// Runs one step of a transfer on the command thread, without retrying.
    async fn try_step<T: Send + 'static, M>(&self, message: M) -> TransferStep<T>
    where
        M: Message<Result = TransferStep<T>> + Send + 'static,
        ShardActor: Handler<M>,
    {
        self.shard
            .send(message)
            .await
            .map_err(|_| TransferError::Temporary("the node is shutting down".to_owned()))?
    }

    /// Repeats a step of a transfer for as long as the command thread replies `None`, which means "not yet".
    async fn step<T: Send + 'static, M>(&self, message: M) -> Result<T, TransferError>
    where
        M: Message<Result = TransferStep<T>> + Clone + Send + 'static,
        ShardActor: Handler<M>,
    {
        loop {
            match self.try_step(message.clone()).await? {
                Some(result) => return Ok(result),
                None => sleep(POLL).await,
            }
        }
    }

    fn log(&self, attempt: Attempt) {
        let topology = self.views.borrow().topology.clone();
        let Some(it) = topology.migrations().get(attempt.id) else {
            return;
        };
        let (source, target) = (
            topology.label(it.source.primary),
            topology.label(it.target.primary),
        );
        let (id, slots, reason) = (it.id.short(), it.slots.len(), it.last_error.as_deref());
        match it.phase {
            MigrationPhase::Running { .. } if it.attempts == attempt.number => {
                info!(%id, slots, %source, %target, attempt = attempt.number, "Slot migration started")
            }
            MigrationPhase::Running { .. } | MigrationPhase::Pending => {
                info!(%id, reason, "Slot migration was interrupted and will be retried")
            }
            MigrationPhase::Completed { .. } => {
                info!(%id, slots, %source, %target, "Slot migration completed")
            }
            MigrationPhase::Failed => {
                warn!(%id, reason, "Slot migration failed; the slots stay on the source")
            }
            MigrationPhase::Cancelled => info!(%id, "Slot migration was cancelled"),
        }
    }
}

impl Actor for MigrationActor {
    type Context = Context<Self>;

    fn started(&mut self, _: &mut Context<Self>) {
        task::spawn(self.transfers.clone().start_exports());
        task::spawn(saves::save_after_changes(self.transfers.clone()));
        task::spawn(strays::quarantine_on_demand(self.transfers.clone()));
    }
}

impl Handler<Incoming> for MigrationActor {
    type Result = ();

    fn handle(&mut self, incoming: Incoming, _: &mut Context<Self>) {
        let transfers = self.transfers.clone();
        task::spawn(async move {
            if let Err(error) = target::accept(&transfers, incoming).await {
                debug!(%error, "Rejected a slot migration connection");
            }
        });
    }
}
