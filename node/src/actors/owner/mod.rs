//! Runs the requests that entry nodes forward, including those of this node's own endpoint.
//!
//! `NodeActor` starts `OwnerActor` on the command thread if the node has an endpoint. It owns the inbound links and their
//! sessions, and accepts `Incoming`, `Forward` and `Connect`. If it stops, the process exits.

mod outbox;
mod ready;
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
use almandine_acl::Login;
use almandine_catalog::OwnedRequest;
use almandine_cluster::id::NodeId;
use almandine_cluster::view::Verdict;
use almandine_engine::commands::table;
use almandine_engine::node::Node;
use almandine_forwarding::wire::{Hello, Request, Response};
use almandine_resources::moment::now_ms;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::time::{MissedTickBehavior, interval, sleep, timeout};
use tokio_util::sync::PollSender;
use tracing::debug;

use self::sessions::Sessions;
use self::transport::{LinkEnd, Silence};
use super::bus::channel::Incoming;
use super::connection::messages::Forward;
use super::exit_guard::ExitGuard;
use super::site_link::DIAL_TIMEOUT;
use super::stream::Stream;
use super::task;

/// How often an idle link checks the node's role, and reports what has been answered.
const TICK: Duration = Duration::from_millis(100);
/// Bounds the table of links, since the other site names its nodes itself.
const LINKS_MAX: usize = 16_384;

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
                transport::carry(incoming.open()?, other, &Silence::default(), || {
                    is_suspected(&node, peer)
                })
                .await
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
        task::spawn(serve(
            self.node.clone(),
            self.links.clone(),
            peer,
            false,
            end,
        ));
    }
}

impl Handler<Forward> for OwnerActor {
    type Result = ();

    fn handle(&mut self, forward: Forward, _: &mut Context<Self>) {
        let Forward {
            from,
            login,
            expires_ms,
            socket,
            session,
            unsent,
            unread,
            permit,
        } = forward;
        let node = self.node.clone();
        let (own, other) = transport::link();
        task::spawn(serve(node.clone(), self.links.clone(), from, true, own));
        task::spawn(async move {
            let carried = async {
                let (reader, writer) = tokio::io::split(Stream::open(socket, session)?);
                let mut stream =
                    BufReader::new(tokio::io::join(unread.as_slice().chain(reader), writer));
                timeout(DIAL_TIMEOUT, stream.write_all(&unsent)).await??;
                // The peer sends first, so that it reads no frame together with the reply.
                timeout(DIAL_TIMEOUT, stream.fill_buf()).await??;
                transport::carry_between_sites(stream, other, &Silence::default(), || {
                    is_site_unreachable(&node)
                })
                .await
            };
            tokio::select! {
                result = carried => debug!(?result, "The link from the other site has closed"),
                () = wait_until_unpaired(&node) => {}
                () = wait_until_revoked(&node, login, expires_ms) => debug!("The user of a link from the other site has lost its access"),
            }
            drop(permit);
        });
    }
}

async fn wait_until_unpaired(node: &Node) {
    while node
        .cluster
        .as_ref()
        .is_some_and(|cluster| cluster.cluster_view().topology.site().is_some())
    {
        sleep(TICK).await;
    }
}

/// Returns once the link's user could not open the link again. A new password does not count, so that it can be rotated.
async fn wait_until_revoked(node: &Node, mut login: Login, expires_ms: Option<i64>) {
    let may_run = |login: &Login, name: &str| {
        let words = Vec::from_iter(name.split('|').map(str::as_bytes));
        let request = OwnedRequest::new(words.into_iter());
        table::index()
            .find_canonical(name.as_bytes())
            .is_some_and(|id| {
                let request = almandine_acl::Request {
                    id,
                    args: request.args(),
                    db: 0,
                    db_count: 1,
                };
                login.user().check(&request).is_ok()
            })
    };
    while login.refresh(&node.accounts)
        && login.user().is_enabled
        && expires_ms.is_none_or(|at| now_ms() < at)
        && ["cluster|sitelink", "psync", "acl|setuser"]
            .iter()
            .all(|name| may_run(&login, name))
    {
        sleep(TICK).await;
    }
}

/// Whether the last poll of the other site has failed.
pub(super) fn is_site_unreachable(node: &Node) -> bool {
    node.cluster
        .as_ref()
        .is_some_and(|cluster| cluster.site.get().error.is_some())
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
    is_remote: bool,
    mut end: LinkEnd<Response, Request>,
) -> Option<()> {
    let first = end.receiver.recv().await?.messages;
    let &Request::Hello(hello) = first.first()? else {
        return None;
    };
    let view = node.cluster.as_ref()?.cluster_view();
    let is_member = |node| view.topology.member(node).is_some();
    // A closed link's entry still rejects an earlier link that arrives late.
    let keeps_closed = view.topology.site().is_some() && links.borrow().len() < LINKS_MAX;
    links.borrow_mut().retain(|&(known, _), (_, sessions)| {
        keeps_closed || is_member(known) || sessions.strong_count() > 0
    });
    let is_admitted = if is_remote {
        // The other site names its nodes itself. With a member's ID, it could replace that member's link.
        !is_member(peer) && links.borrow().len() < LINKS_MAX
    } else {
        is_member(peer)
    };
    if !is_admitted {
        return None;
    }
    drop(view);
    if let Some((earlier, sessions)) = links.borrow().get(&(peer, hello.worker)) {
        if earlier.origin == hello.origin && earlier.generation >= hello.generation {
            return None;
        }
        sessions
            .upgrade()
            .inspect(|sessions| sessions.borrow_mut().close());
    }
    let sessions = Rc::new(RefCell::new(Sessions::new(node, first, is_remote)));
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
