//! Collects the findings for `/diagnosis.json`, from the command thread and over the connections of `peers.rs`.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use actix::{Addr, MailboxError};
use almandine_acl::User;
use almandine_cluster::id::NodeId;
use almandine_engine::report::NodeReport;
use almandine_engine::report::diagnosis::Diagnosis;
use almandine_monitoring::console::diagnosis::{self, Findings, Outcome, Viewer};
use tokio::sync::{Mutex, mpsc, oneshot};
use tokio::time::{Instant, timeout, timeout_at};

use super::HttpContext;
use super::reports::{MAX_AGE, TIMEOUT};
use crate::actors::shard::ShardActor;
use crate::actors::shard::messages::Diagnose;

/// How long a response waits for the peers.
const PEER_TIMEOUT: Duration = Duration::from_secs(2);
/// Inquiries that may wait for one peer.
const QUEUE: usize = 16;

/// Requests a peer's findings for one viewer.
pub(super) struct Inquiry {
    pub(super) viewer: Viewer,
    pub(super) reply: oneshot::Sender<Findings>,
}

/// The sources of findings.
pub(super) struct Sources {
    shard: Addr<ShardActor>,
    latest: RefCell<Option<Arc<Diagnosis>>>,
    /// The query in flight. It outlives a request that times out, so a busy command thread has at most one to answer.
    query: Mutex<Option<Query>>,
    /// The queue of each peer's connection.
    peers: RefCell<BTreeMap<NodeId, mpsc::Sender<Inquiry>>>,
}

type Query = Pin<Box<dyn Future<Output = Result<Arc<Diagnosis>, MailboxError>>>>;

impl Sources {
    pub(super) fn new(shard: Addr<ShardActor>) -> Sources {
        Sources {
            shard,
            latest: RefCell::default(),
            query: Mutex::default(),
            peers: RefCell::default(),
        }
    }

    /// Returns the queue of inquiries for a connection to `peer`.
    pub(super) fn attach(&self, peer: NodeId) -> mpsc::Receiver<Inquiry> {
        let (sender, receiver) = mpsc::channel(QUEUE);
        self.peers.borrow_mut().insert(peer, sender);
        receiver
    }

    /// Forgets the peers that are no longer polled.
    pub(super) fn retain(&self, is_polled: impl Fn(NodeId) -> bool) {
        self.peers.borrow_mut().retain(|peer, _| is_polled(*peer));
    }

    /// Returns this node's findings for `user`, which is `None` if the viewer is not authorized.
    pub(super) async fn own(&self, user: Option<Arc<User>>) -> Findings {
        let Some(user) = user else {
            return Findings::missing(Outcome::Denied);
        };
        // On timeout, fall back to the previous report.
        let _ = timeout(TIMEOUT, self.refresh()).await;
        match &*self.latest.borrow() {
            Some(all) => Findings::new(all, &user),
            None => Findings::missing(Outcome::NoReply),
        }
    }

    async fn refresh(&self) -> Result<(), MailboxError> {
        let mut query = self.query.lock().await;
        while !self.is_fresh() {
            let pending = query.get_or_insert_with(|| Box::pin(self.shard.send(Diagnose)));
            let reply = pending.await;
            *query = None;
            self.latest.replace(Some(reply?));
        }
        Ok(())
    }

    fn is_fresh(&self) -> bool {
        let latest = self.latest.borrow();
        latest
            .as_ref()
            .is_some_and(|it| it.taken.elapsed() < MAX_AGE)
    }

    fn inquire(
        &self,
        peer: NodeId,
        viewer: &Viewer,
    ) -> Result<oneshot::Receiver<Findings>, Outcome> {
        let peers = self.peers.borrow();
        let queue = peers.get(&peer).ok_or(Outcome::NoReply)?;
        let ((reply, receiver), viewer) = (oneshot::channel(), viewer.clone());
        let sent = queue.try_send(Inquiry { viewer, reply });
        sent.map(|()| receiver).map_err(|_| Outcome::NoReply)
    }
}

/// Queries all nodes at once for `viewer`, and renders the JSON document.
pub(super) async fn render(context: &HttpContext, viewer: &Viewer) -> String {
    let (node, sources) = (&context.node, &context.diagnosis);
    let deadline = Instant::now() + PEER_TIMEOUT;
    let inquiries: Vec<_> = diagnosis::subjects(&NodeReport::collect(node))
        .into_iter()
        .map(|it| (it.peer.map(|peer| sources.inquire(peer, viewer)), it))
        .collect();
    let mut nodes = Vec::new();
    for (inquiry, subject) in inquiries {
        let findings = match inquiry {
            None => {
                let user = viewer.authorize(&node.params(), &node.accounts.acl());
                sources.own(user).await
            }
            Some(Ok(reply)) => match timeout_at(deadline, reply).await {
                Ok(Ok(findings)) => findings,
                _ => Findings::missing(Outcome::NoReply),
            },
            Some(Err(outcome)) => Findings::missing(outcome),
        };
        nodes.push((subject, findings));
    }
    diagnosis::render(&nodes)
}
