//! Carries search requests and their answers between the nodes of a cluster.
//!
//! `ConfigActor` starts `SearchActor` on the pub/sub thread of a cluster node, once the data is loaded. It owns one bus
//! connection to each node that this node asks, and those of the nodes that ask it. It accepts `Inquire` and `Incoming`.
//! If it stops, the process exits.

use std::sync::Arc;

use actix::{Actor, Addr, Context, Handler};
use almandine_cluster::id::NodeId;
use almandine_engine::cluster::search::Inquiry;
use almandine_engine::node::Node;

use super::bus::channel::{Bus, Incoming, Service};
use super::bus::messages::DialOnce;
use super::bus::requests::{self, Client, Request};
use super::exit_guard::ExitGuard;
use super::shard::ShardActor;
use super::shard::search::Inquire;

pub struct SearchActor {
    node: Arc<Node>,
    shard: Addr<ShardActor>,
    peers: Client,
    _exit_guard: ExitGuard,
}

impl SearchActor {
    pub fn new(node: Arc<Node>, shard: Addr<ShardActor>, bus: Bus, exit_guard: ExitGuard) -> Self {
        SearchActor {
            node,
            shard,
            peers: Client::new(bus, Service::Search),
            _exit_guard: exit_guard,
        }
    }
}

impl Actor for SearchActor {
    type Context = Context<Self>;
}

impl Handler<Inquire> for SearchActor {
    type Result = ();

    fn handle(&mut self, Inquire(inquiry): Inquire, _: &mut Context<Self>) {
        let cluster = self.node.cluster.as_ref();
        let view = cluster.expect("this is a cluster node").cluster_view();
        if inquiry.node == view.myself {
            self.shard.do_send(Inquire(inquiry));
        } else if let Some(to) = DialOnce::member(&view.topology, inquiry.node) {
            let body = inquiry.request;
            let answer = inquiry.answer;
            self.peers.send(to, Request { body, answer });
        }
    }
}

impl Handler<Incoming> for SearchActor {
    type Result = ();

    fn handle(&mut self, incoming: Incoming, _: &mut Context<Self>) {
        let node = NodeId::new(incoming.peer());
        let shard = self.shard.clone();
        requests::serve(incoming, move |Request { body, answer }| {
            shard.do_send(Inquire(Inquiry {
                node,
                request: body,
                answer,
            }));
        });
    }
}
