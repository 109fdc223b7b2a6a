//! Supervises the replication links.
//!
//! `NodeActor` starts `ReplicationActor` on the command thread once the data is loaded. It owns the links to the
//! primary and the replicas and the connections of MIGRATE, and adds PING and GETACK to the stream. It accepts the
//! messages in `messages.rs`, `Attach` and `ChildExited`. If it stops, the process exits.
//!
//! ```text
//!   primary ──stream──▶ PrimaryLinkActor ──────────▶ ShardActor ──▶ journal ──▶ ReplicaLinkActor ──stream──▶ replica
//!           ◀────ACK───                                                                        ◀────ACK───
//! ```
//!
//! `upstream` runs on a replica, and `downstream` on the node that it replicates from.
//!
//! A replica link has no queue: it pulls from the journal as fast as its socket accepts data.
//!
//! The links share the command thread so that a write crosses no thread between a client's socket and a replica's keys.
//! They leave all disk I/O to other threads.

mod compression;
mod disk;
mod downstream;
mod key_states;
pub mod messages;
mod migrate_command;
mod mismatch_file;
mod upstream;
mod volume;

use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use actix::{Actor, Addr, AsyncContext, Context, Handler};
use almandine_engine::execution::Writer;
use almandine_engine::node::Node;
use almandine_engine::node::replication_id;
use almandine_journal::journal::Permit;
use almandine_journal::replication::{Failover, Upstream};
use almandine_resources::moment::steady_ms;
use tokio::sync::Notify;
use tracing::{error, info};

use self::downstream::{Disconnect, ReplicaLinkActor};
use self::messages::{
    AnnounceShutdown, FailOver, MoveKeys, ReplicationIdChanged, RequestAcks, RoleChanged,
    VerificationChanged,
};
use self::migrate_command::ConnectionPool;
pub(super) use self::upstream::rehearsal::{
    Users, rehearse_link, rehearse_source, rehearse_standalone,
};
use self::upstream::{PrimaryLinkActor, Stop};
use super::exit_guard::{Child, ChildExited, Exit, ExitGuard};
use super::failure_detector::DetectorAddress;
use super::handshake::Handshakes;
use super::persistence::PersistenceActor;
use super::reply_gate::ReplyGates;
use super::shard::ShardActor;
use super::shard::handle::LocalEngine;
use super::shard::messages::{AdvanceFailover, Migrated};
use crate::actors::connection::messages::Attach;
use crate::actors::task;

/// Mailbox capacity. Applies to `send` but not to `do_send`.
const MAILBOX: usize = 1024;
/// The interval of the periodic maintenance.
const HEARTBEAT: Duration = Duration::from_secs(1);
/// The interval between checks of a pending FAILOVER.
const FAILOVER_POLL: Duration = Duration::from_millis(10);
/// The heartbeat in the replication stream.
const PING: &[u8] = b"*1\r\n$4\r\nPING\r\n";
/// Makes every replica acknowledge its offset.
const GETACK: &[u8] = b"*3\r\n$8\r\nREPLCONF\r\n$6\r\nGETACK\r\n$1\r\n*\r\n";

/// Starts and stops the replication links.
pub struct ReplicationActor {
    node: Arc<Node>,
    engine: LocalEngine,
    gates: Arc<ReplyGates>,
    handshakes: Handshakes,
    detector: DetectorAddress,
    shard: Addr<ShardActor>,
    persistence: Addr<PersistenceActor>,
    primary: Option<Addr<PrimaryLinkActor>>,
    replicas: BTreeMap<u64, Addr<ReplicaLinkActor>>,
    /// The time of the last PING.
    pinged_ms: i64,
    /// The time since which no replica has been connected.
    no_replicas_since_ms: i64,
    migrate_pool: ConnectionPool,
    /// Wakes the task that updates the mismatch file.
    mismatch_changed: Rc<Notify>,
    _exit_guard: ExitGuard,
}

impl ReplicationActor {
    pub fn new(
        node: Arc<Node>,
        gates: Arc<ReplyGates>,
        handshakes: Handshakes,
        detector: DetectorAddress,
        shard: Addr<ShardActor>,
        persistence: Addr<PersistenceActor>,
        exit_guard: ExitGuard,
    ) -> Self {
        let (now_ms, mismatch_changed) = (steady_ms(), Rc::<Notify>::default());
        if node.cluster.is_some() {
            mismatch_file::start(node.clone(), persistence.clone(), mismatch_changed.clone());
        }
        ReplicationActor {
            mismatch_changed,
            node,
            engine: LocalEngine::current().expect("replication runs on the command thread"),
            gates,
            handshakes,
            detector,
            shard,
            persistence,
            primary: None,
            replicas: BTreeMap::new(),
            pinged_ms: now_ms,
            no_replicas_since_ms: now_ms,
            migrate_pool: ConnectionPool::default(),
            _exit_guard: exit_guard,
        }
    }

    /// Closes the link to the previous primary and connects to the current one, if any.
    fn restart_primary_link(&mut self, ctx: &mut Context<Self>) {
        if let Some(link) = self.primary.take() {
            link.do_send(Stop);
        }
        let upstream = self.node.replication.upstream();
        let upstream = upstream.filter(|upstream| upstream.host != Upstream::UNKNOWN);
        let Some(upstream) = upstream else { return };
        info!(
            host = upstream.host,
            port = upstream.port,
            "Connecting to MASTER"
        );
        self.primary = Some(PrimaryLinkActor::new(self, ctx.address()).start());
    }

    fn permit(&self, writer: Writer) -> Option<Permit> {
        self.engine.in_batch(|engine| writer.permit(&engine.core)).0
    }

    /// Bypasses the engine's write buffer, which a suspended script holds back.
    fn append(&self, permit: &Permit, request: &[u8]) {
        self.node.journal.append(permit, request);
        self.node.wake_journal_consumers();
    }

    fn request_acks(&self, writer: Writer) {
        if self.node.replication.has_replicas()
            && let Some(permit) = self.permit(writer)
        {
            self.append(&permit, GETACK);
        }
    }

    fn watch_failover(&mut self, ctx: &mut Context<Self>) {
        if let Failover::Waiting(_) = self.node.replication.failover() {
            self.shard.do_send(AdvanceFailover);
            ctx.run_later(FAILOVER_POLL, |me, ctx| me.watch_failover(ctx));
        }
    }

    fn disconnect_replicas(&self) {
        for link in self.replicas.values() {
            link.do_send(Disconnect);
        }
    }

    fn heartbeat(&mut self) {
        self.migrate_pool.close_old();
        // Retries a failed write, and covers a promotion.
        self.mismatch_changed.notify_one();
        let (params, now_ms) = (self.node.params(), steady_ms());
        self.node
            .replication
            .refresh_good(params.min_replicas_max_lag, now_ms);
        let has_replicas = self.node.replication.has_replicas();
        if has_replicas || !self.node.journal.is_enabled() {
            self.no_replicas_since_ms = now_ms;
        }
        if has_replicas
            && now_ms - self.pinged_ms >= i64::from(params.repl_ping_replica_period) * 1000
            && let Some(permit) = self.permit(Writer::Ping)
        {
            self.pinged_ms = now_ms;
            self.append(&permit, PING);
        }
        let no_replicas_ms = u64::try_from(now_ms - self.no_replicas_since_ms).unwrap_or(0);
        let ttl_ms = params.repl_backlog_ttl.saturating_mul(1000);
        // A stream that may not grow by a heartbeat must also keep its replication ID.
        if ttl_ms == 0 || no_replicas_ms <= ttl_ms || self.permit(Writer::Ping).is_none() {
            return;
        }
        self.node.replication.stop_expecting_replicas();
        // The other site and absent replicas recognize this data by its history.
        let view = self.node.cluster.as_ref().map(|it| it.cluster_view());
        let is_copied = view.is_some_and(|view| {
            let mut shard = view.shard_id().into_iter();
            view.topology.site().is_some()
                || shard.any(|id| view.topology.replicas(id).next().is_some())
        });
        if !params.appendonly && !is_copied {
            info!("Freeing the replication backlog: no replica connected within repl-backlog-ttl");
            let id = replication_id(&params, self.node.seed ^ now_ms as u64);
            self.node.journal.disable(id);
        }
    }
}

impl Actor for ReplicationActor {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Context<Self>) {
        ctx.set_mailbox_capacity(MAILBOX);
        ctx.run_interval(HEARTBEAT, |me, _| me.heartbeat());
        self.restart_primary_link(ctx);
    }
}

impl Handler<RoleChanged> for ReplicationActor {
    type Result = ();

    /// After a promotion, replicas must reconnect to learn the new replication ID or start a full resync.
    fn handle(&mut self, _: RoleChanged, ctx: &mut Context<Self>) {
        self.restart_primary_link(ctx);
        if !self.node.replication.is_replica() {
            self.disconnect_replicas();
        }
    }
}

impl Handler<ReplicationIdChanged> for ReplicationActor {
    type Result = ();

    fn handle(&mut self, _: ReplicationIdChanged, _: &mut Context<Self>) {
        // A snapshot that a tool is downloading stays valid.
        for (&id, link) in &self.replicas {
            if !self.node.replication.is_download(id) {
                link.do_send(Disconnect);
            }
        }
    }
}

impl Handler<RequestAcks> for ReplicationActor {
    type Result = ();

    /// One GETACK at the end of the stream covers all clients that are waiting. A replica reports to its primary.
    fn handle(&mut self, _: RequestAcks, _: &mut Context<Self>) {
        if let Some(link) = &self.primary {
            link.do_send(RequestAcks);
        }
        self.request_acks(Writer::GetAck);
    }
}

impl Handler<AnnounceShutdown> for ReplicationActor {
    type Result = ();

    fn handle(&mut self, _: AnnounceShutdown, _: &mut Context<Self>) {
        if let Some(link) = &self.primary {
            link.do_send(RequestAcks);
        }
    }
}

impl Handler<VerificationChanged> for ReplicationActor {
    type Result = ();

    fn handle(&mut self, message: VerificationChanged, _: &mut Context<Self>) {
        self.mismatch_changed.notify_one();
        if let Some(link) = &self.primary {
            link.do_send(message);
        }
    }
}

impl Handler<FailOver> for ReplicationActor {
    type Result = ();

    /// This GETACK is the last command in the stream, so a replica that has received it has every write.
    fn handle(&mut self, _: FailOver, ctx: &mut Context<Self>) {
        self.request_acks(Writer::FailoverGetAck);
        self.watch_failover(ctx);
    }
}

impl Handler<MoveKeys> for ReplicationActor {
    type Result = ();

    fn handle(&mut self, MoveKeys(request): MoveKeys, _: &mut Context<Self>) {
        let (migrate_pool, shard, ticket) = (
            self.migrate_pool.clone(),
            self.shard.clone(),
            request.ticket,
        );
        // As in Redis, MIGRATE uses TLS if `tls-cluster` is set.
        let handshakes = self
            .node
            .params()
            .tls_cluster
            .then(|| self.handshakes.clone());
        task::spawn(async move {
            let result = migrate_command::migrate(migrate_pool, request, handshakes).await;
            shard.do_send(Migrated { ticket, result });
        });
    }
}

impl Handler<Attach> for ReplicationActor {
    type Result = ();

    fn handle(&mut self, attach: Attach, ctx: &mut Context<Self>) {
        let id = attach.identity.id;
        let exit_guard = ExitGuard::new(Child::ReplicaLink(id), ctx.address().recipient());
        match ReplicaLinkActor::open(attach, self, exit_guard) {
            Ok(link) => {
                self.replicas.insert(id, link);
            }
            Err(error) => error!(%error, "Cannot set up a replica's connection"),
        }
    }
}

impl Handler<ChildExited> for ReplicationActor {
    type Result = ();

    fn handle(&mut self, ChildExited { child, exit }: ChildExited, ctx: &mut Context<Self>) {
        if exit == Exit::Panicked {
            error!(actor = child.name(), "Replication link panicked");
        }
        match child {
            Child::ReplicaLink(id) => {
                self.replicas.remove(&id);
                self.node.replication.remove(id);
            }
            Child::PrimaryLink if exit == Exit::Panicked => {
                // The link may have stopped in the middle of a full resync.
                self.restart_primary_link(ctx);
            }
            _ => {}
        }
    }
}
