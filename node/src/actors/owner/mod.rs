//! Runs the requests that entry nodes forward, including those of this node's own endpoint.
//!
//! `NodeActor` starts `OwnerActor` on the command thread if the node has an endpoint. It owns the inbound links and their
//! sessions, and accepts `Incoming` and `Connect`. If it stops, the process exits.

mod outbox;
mod sessions;
pub mod transport;

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::task::{Poll, ready};
use std::time::Duration;

use actix::{Actor, Context, Handler, Message};
use almandine_cluster::id::NodeId;
use almandine_cluster::view::Verdict;
use almandine_engine::node::Node;
use almandine_forwarding::wire::{Hello, Request, Response};
use tokio::time::{MissedTickBehavior, interval};
use tokio_util::sync::PollSender;
use tracing::debug;

use self::sessions::Sessions;
use self::transport::LinkEnd;
use super::bus::channel::Incoming;
use super::exit_guard::ExitGuard;
use super::task;

/// How often an idle link checks the node's role, and reports what has been answered.
const TICK: Duration = Duration::from_millis(100);

/// The latest link from each worker of each node.
type Links = Rc<RefCell<BTreeMap<(NodeId, usize), (Hello, Weak<RefCell<Sessions>>)>>>;

/// A link from the given node.
#[derive(Message)]
#[rtype(result = "()")]
pub struct Connect(pub NodeId, pub LinkEnd<Response, Request>);

pub struct OwnerActor {
    node: Arc<Node>,
    links: Links,
    _exit_guard: ExitGuard,
}

impl OwnerActor {
    pub fn new(node: Arc<Node>, exit_guard: ExitGuard) -> Self {
        OwnerActor {
            node,
            links: Links::default(),
            _exit_guard: exit_guard,
        }
    }
}

impl Actor for OwnerActor {
    type Context = Context<Self>;
}

impl Handler<Incoming> for OwnerActor {
    type Result = ();

    fn handle(&mut self, incoming: Incoming, ctx: &mut Context<Self>) {
        let peer = NodeId::new(incoming.peer());
        let (own, other) = transport::link();
        self.handle(Connect(peer, own), ctx);
        let node = self.node.clone();
        task::spawn(async move {
            let carried = async {
                transport::carry(incoming.open()?, other, || is_suspected(&node, peer)).await
            };
            if let Err(error) = carried.await {
                debug!(%error, "The link from an entry node has closed");
            }
        });
    }
}

impl Handler<Connect> for OwnerActor {
    type Result = ();

    fn handle(&mut self, Connect(peer, end): Connect, _: &mut Context<Self>) {
        task::spawn(serve(self.node.clone(), self.links.clone(), peer, end));
    }
}

/// Whether the failure detector doubts that this node can reach `peer`.
pub(super) fn is_suspected(node: &Node, peer: NodeId) -> bool {
    node.cluster.as_ref().is_some_and(|cluster| {
        let detector = cluster.detector.get();
        detector
            .peers
            .get(&peer)
            .map_or(!detector.has_quorum, |peer| {
                peer.verdict != Verdict::Reachable
            })
    })
}

async fn serve(
    node: Arc<Node>,
    links: Links,
    peer: NodeId,
    mut end: LinkEnd<Response, Request>,
) -> Option<()> {
    let first = end.receiver.recv().await?;
    let &Request::Hello(hello) = first.first()? else {
        return None;
    };
    let view = node.cluster.as_ref()?.cluster_view();
    view.topology.member(peer)?;
    links
        .borrow_mut()
        .retain(|(known, _), _| view.topology.member(*known).is_some());
    drop(view);
    if let Some((earlier, sessions)) = links.borrow().get(&(peer, hello.worker)) {
        if earlier.origin == hello.origin && earlier.generation >= hello.generation {
            return None;
        }
        sessions
            .upgrade()
            .inspect(|sessions| sessions.borrow_mut().close());
    }
    let sessions = Rc::new(RefCell::new(Sessions::new(node, first)));
    links
        .borrow_mut()
        .insert((peer, hello.worker), (hello, Rc::downgrade(&sessions)));
    let mut sender = PollSender::new(end.sender);
    let mut ticks = interval(TICK);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    poll_fn(|task| {
        let mut sessions = sessions.borrow_mut();
        while ticks.poll_tick(task).is_ready() {
            sessions.request_status();
        }
        if sessions.turn(&mut end.receiver, task).is_ready() {
            return Poll::Ready(());
        }
        if sessions.has_responses() {
            let reserved = ready!(sender.poll_reserve(task));
            if reserved.is_err() || sender.send_item(sessions.take_responses(task)).is_err() {
                return Poll::Ready(());
            }
        }
        Poll::Pending
    })
    .await;
    sessions.borrow_mut().close();
    Some(())
}
