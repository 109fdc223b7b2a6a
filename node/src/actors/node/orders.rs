//! Routes the engine's effects to actors, from any thread.

use std::sync::OnceLock;
use std::thread;

use actix::Addr;
use almandine_engine::node::orders::Order;
use tracing::warn;

use super::NodeActor;
use super::messages::End;
use crate::actors::config::ConfigActor;
use crate::actors::config::messages::{ChangeCluster, ParametersChanged, SwitchPrimary};
use crate::actors::handshake::Handshakes;
use crate::actors::persistence::PersistenceActor;
use crate::actors::persistence::messages::{CarryOut, SaveFlushed, WritePending};
use crate::actors::pubsub::PubSubAddress;
use crate::actors::pubsub::messages::Broadcast;
use crate::actors::replication::ReplicationActor;
use crate::actors::replication::messages::{
    AskForAcknowledgements, FailOver, MoveKeys, RoleChanged,
};
use crate::actors::sentinel::SentinelActor;
use crate::actors::sentinel::messages::LookAtGroup;
use crate::actors::shard::ShardActor;
use crate::actors::shard::messages::Flushed;

/// The actors that carry out effects. `NodeActor` sets each address once, as it starts the actor.
#[derive(Debug, Default)]
pub(super) struct Addresses {
    pub(super) root: OnceLock<Addr<NodeActor>>,
    pub(super) config: OnceLock<Addr<ConfigActor>>,
    /// Parameter changes that `config` has not applied yet.
    changed: ParametersChanged,
    pub(super) pubsub: PubSubAddress,
    pub(super) persistence: OnceLock<Addr<PersistenceActor>>,
    /// The first shard, once it has loaded its data.
    pub(super) shard: OnceLock<Addr<ShardActor>>,
    pub(super) handshakes: OnceLock<Handshakes>,
    pub(super) replication: OnceLock<Addr<ReplicationActor>>,
    /// Set only if `sentinel-port` is configured.
    pub(super) sentinel: OnceLock<Addr<SentinelActor>>,
}

impl Addresses {
    /// Sends an effect to its actor. Returns `false` if that actor has not been started.
    pub(super) fn carry_out(&self, order: Order) -> bool {
        match order {
            Order::WriteJournal => tell(&self.persistence, |to| to.do_send(WritePending)),
            Order::Files(order) => tell(&self.persistence, |to| to.do_send(CarryOut(order))),
            Order::SaveFlushed(file) => tell(&self.persistence, |to| to.do_send(SaveFlushed(file))),
            Order::AnswerFlush { client } => tell(&self.shard, |to| to.do_send(Flushed { client })),
            Order::Free(garbage) => {
                let thread = thread::Builder::new().name("lazyfree".into());
                let begun = thread.spawn(move || garbage.drop_all());
                if let Err(error) = &begun {
                    warn!(%error, "no thread for lazy freeing");
                }
                begun.is_ok()
            }
            Order::ParametersChanged(names) => tell(&self.config, |to| {
                if self.changed.add(names) {
                    to.do_send(self.changed.clone());
                }
            }),
            Order::ReloadCertificates => self.handshakes.get().is_some_and(Handshakes::reload),
            Order::ChangeCluster(request) => {
                tell(&self.config, |to| to.do_send(ChangeCluster(request)))
            }
            Order::Broadcast(messages, reservation) => tell(&self.pubsub, |to| {
                to.do_send(Broadcast(messages, reservation))
            }),
            Order::RoleChanged => tell(&self.replication, |to| to.do_send(RoleChanged)),
            Order::AskForAcknowledgements => {
                tell(&self.replication, |to| to.do_send(AskForAcknowledgements))
            }
            Order::Switch(switch) => tell(&self.config, |to| to.do_send(SwitchPrimary(switch))),
            Order::FailOver => tell(&self.replication, |to| to.do_send(FailOver)),
            Order::LookAtGroup => tell(&self.sentinel, |to| to.do_send(LookAtGroup)),
            Order::Migrate(order) => tell(&self.replication, |to| to.do_send(MoveKeys(order))),
            Order::Shutdown(order) => tell(&self.root, |to| to.do_send(End(order))),
        }
    }
}

fn tell<A>(to: &OnceLock<A>, send: impl FnOnce(&A)) -> bool {
    to.get().map(send).is_some()
}
