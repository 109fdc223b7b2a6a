//! Carries pub/sub messages between the nodes of a cluster.
//!
//! `ConfigActor` starts `PubSubActor` on a dedicated thread. It owns a queue and a connection for each node that it
//! sends to, and the connections of the nodes that send to it. It accepts `Broadcast`, `DeliverTo` and `Incoming`. If
//! it stops, the process exits.
//!
//! A slow node slows publishers down, because queued messages count toward a size limit (through a `Reservation`) at
//! which publishers wait. Only messages for a node that is dead or stalled are dropped.

pub mod messages;
mod queue;
mod receiver;
mod records;
mod sender;

use std::cell::OnceCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;

use actix::{Actor, Context, Handler, Recipient};
use almandine_cluster::id::NodeId;
use almandine_cluster::topology::Kind;
use almandine_cluster::view::Direction;
use almandine_engine::cluster::Cluster;
use almandine_engine::cluster::publish_queue::Publish;
use almandine_engine::cluster::publish_queue::is_gap_notice;
use almandine_engine::node::Node;
use tracing::debug;

use self::messages::{Broadcast, DeliverTo, Published};
use self::queue::Queue;
use super::bus::channel::{Bus, Incoming};
use super::exit_guard::ExitGuard;
use crate::actors::task::{self, AbortOnDrop};

/// Relays pub/sub messages between nodes.
pub struct PubSubActor {
    links: Rc<Links>,
    /// A queue lives as long as its sender task.
    senders: BTreeMap<NodeId, std::rc::Weak<Queue>>,
    receivers: BTreeMap<NodeId, AbortOnDrop>,
    _exit_guard: ExitGuard,
}

/// State shared by all connection tasks.
struct Links {
    node: Arc<Node>,
    bus: Bus,
    command_thread: OnceCell<Recipient<Published>>,
}

impl Links {
    fn count_traffic(&self, direction: Direction, messages: u64) {
        let counters = &self.cluster().bus;
        counters.count_messages(direction, "publish", messages);
    }

    fn cluster(&self) -> &Cluster {
        self.node
            .cluster
            .as_ref()
            .expect("only cluster nodes start this actor")
    }
}

impl PubSubActor {
    pub fn new(node: Arc<Node>, bus: Bus, exit_guard: ExitGuard) -> Self {
        PubSubActor {
            links: Rc::new(Links {
                node,
                bus,
                command_thread: OnceCell::new(),
            }),
            senders: BTreeMap::new(),
            receivers: BTreeMap::new(),
            _exit_guard: exit_guard,
        }
    }

    fn queue(&mut self, peer: NodeId) -> Rc<Queue> {
        if let Some(queue) = self.senders.get(&peer).and_then(std::rc::Weak::upgrade) {
            return queue;
        }
        let queue = Rc::new(Queue::new(peer, self.links.clone()));
        self.senders.retain(|_, queue| queue.strong_count() > 0);
        self.senders.insert(peer, Rc::downgrade(&queue));
        task::spawn(sender::run(queue.clone()));
        queue
    }
}

impl Actor for PubSubActor {
    type Context = Context<Self>;
}

impl Handler<Broadcast> for PubSubActor {
    type Result = ();

    fn handle(&mut self, Broadcast(messages, reservation): Broadcast, _: &mut Context<Self>) {
        let (view, reservation) = (self.links.cluster().cluster_view(), Rc::new(reservation));
        let own_shard = view.topology.member(view.myself).map(|member| member.shard);
        let is_for_all = |it: &Publish| !it.is_shard || is_gap_notice(it);
        for run in messages.chunk_by(|one, next| is_for_all(one) == is_for_all(next)) {
            let records = Rc::new(records::encode(run));
            for (&peer, member) in view.topology.members() {
                if peer != view.myself
                    && member.kind == Kind::Data
                    && (is_for_all(&run[0]) || own_shard == Some(member.shard))
                {
                    self.queue(peer)
                        .push(records.clone(), run.len() as u64, &reservation);
                }
            }
        }
    }
}

impl Handler<DeliverTo> for PubSubActor {
    type Result = ();

    fn handle(&mut self, DeliverTo(command_thread): DeliverTo, _: &mut Context<Self>) {
        self.links.command_thread.get_or_init(|| command_thread);
    }
}

impl Handler<Incoming> for PubSubActor {
    type Result = ();

    fn handle(&mut self, incoming: Incoming, _: &mut Context<Self>) {
        let (peer, links) = (NodeId::new(incoming.peer()), self.links.clone());
        let task = task::spawn(async move {
            let Err(error) = receiver::run(incoming, &links).await;
            debug!(peer = %peer.short(), %error, "Pub/sub connection closed");
        });
        self.receivers.retain(|_, task| !task.0.is_finished());
        // Stop reading the peer's previous connection. Its remaining messages would be delivered out of order, and the
        // peer has already counted them as dropped.
        self.receivers.insert(peer, AbortOnDrop(task));
    }
}
