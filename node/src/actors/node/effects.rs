//! Routes the engine's effects (requests for I/O or background work) to actors, from any thread.

use std::sync::{Arc, OnceLock};

use actix::{Addr, System};
use almandine_engine::node::effects::{DictionaryRequest, Effect, Urgency};
use tracing::warn;

use super::NodeActor;
use super::messages::{RebindRequest, SaveInheritedLimit, ShutdownRequest};
use crate::actors::config::messages::{ChangeCluster, ParametersChanged, SwitchPrimary};
use crate::actors::config::{Carriers, ConfigActor};
use crate::actors::handshake::Handshakes;
use crate::actors::incident_file::{IncidentFileActor, Save};
use crate::actors::persistence::PersistenceActor;
use crate::actors::persistence::messages::{Execute, SaveFlushed, WritePending};
use crate::actors::pubsub::messages::Broadcast;
use crate::actors::rehearsal::{RehearsalActor, Rehearse};
use crate::actors::replication::ReplicationActor;
use crate::actors::replication::messages::{
    FailOver, MoveKeys, RequestAcks, RoleChanged, VerificationChanged,
};
use crate::actors::sentinel::SentinelActor;
use crate::actors::sentinel::messages::GroupViewChanged;
use crate::actors::shard::ShardActor;
use crate::actors::shard::messages::Flushed;
use crate::actors::shard::search::Inquire;
use crate::actors::site::{PollSite, SiteActor};
use crate::actors::task;
use crate::actors::token::{Refresh, TokenActor, Verify};

/// The actors that carry out effects. `NodeActor` sets each address once, as it starts the actor.
#[derive(Debug, Default)]
pub(super) struct Addresses {
    pub(super) root: OnceLock<Addr<NodeActor>>,
    pub(super) config: OnceLock<Addr<ConfigActor>>,
    /// Parameter changes that `config` has not applied yet.
    changed: ParametersChanged,
    pub(super) carriers: Arc<Carriers>,
    pub(super) persistence: OnceLock<Addr<PersistenceActor>>,
    /// The command thread, once it has loaded its data.
    pub(super) shard: OnceLock<Addr<ShardActor>>,
    pub(super) handshakes: OnceLock<Handshakes>,
    /// Set only if `token-issuer` is configured.
    pub(super) token: OnceLock<Addr<TokenActor>>,
    pub(super) replication: OnceLock<Addr<ReplicationActor>>,
    /// Set only if `sentinel-port` is configured.
    pub(super) sentinel: OnceLock<Addr<SentinelActor>>,
    pub(super) rehearsal: OnceLock<Addr<RehearsalActor>>,
    /// Set only in a cluster or group.
    pub(super) site: OnceLock<Addr<SiteActor>>,
    pub(super) incident_file: OnceLock<Addr<IncidentFileActor>>,
}

fn train(request: DictionaryRequest) {
    if request.urgency == Urgency::WhenIdle
        && let Err(error) = almandine_platform::process::run_when_idle()
    {
        warn!(%error, "Cannot lower the priority of the thread that trains a compression dictionary");
    }
    request.run();
}

impl Addresses {
    /// Sends an effect to its actor. Returns `false` if that actor has not been started.
    pub(super) fn dispatch(&self, system: &System, effect: Effect) -> bool {
        match effect {
            Effect::WriteJournal => send_to(&self.persistence, |to| to.do_send(WritePending)),
            Effect::Persistence(effect) => {
                send_to(&self.persistence, |to| to.do_send(Execute(effect)))
            }
            Effect::SaveFlushed(file) => {
                send_to(&self.persistence, |to| to.do_send(SaveFlushed(file)))
            }
            Effect::FlushDone { client } => {
                send_to(&self.shard, |to| to.do_send(Flushed { client }))
            }
            Effect::StartLazyfree(garbage) => {
                let spawned = task::spawn_thread(system.clone(), "lazyfree", || garbage.drop_all());
                if let Err(error) = &spawned {
                    warn!(%error, "Cannot start the lazyfree thread");
                }
                spawned.is_ok()
            }
            Effect::TrainDictionary(request) => {
                let spawned = task::spawn_thread(system.clone(), "trainer", || train(*request));
                if let Err(error) = &spawned {
                    warn!(%error, "Cannot start the thread that trains a compression dictionary");
                }
                spawned.is_ok()
            }
            Effect::ParametersChanged(names) => send_to(&self.config, |to| {
                if self.changed.add(names) {
                    to.do_send(self.changed.clone());
                }
            }),
            Effect::Rebind(request) => send_to(&self.root, |to| to.do_send(RebindRequest(request))),
            Effect::ReloadCertificates => self.handshakes.get().is_some_and(Handshakes::reload),
            Effect::VerifyToken(check) => send_to(&self.token, |to| to.do_send(Verify(check))),
            Effect::RefreshTokenKeys => send_to(&self.token, |to| to.do_send(Refresh)),
            Effect::ChangeCluster(request) => {
                send_to(&self.config, |to| to.do_send(ChangeCluster(request)))
            }
            Effect::Broadcast(messages, reservation) => send_to(&self.carriers.pubsub, |to| {
                to.do_send(Broadcast(messages, reservation))
            }),
            Effect::Inquire(inquiry) => {
                send_to(&self.carriers.search, |to| to.do_send(Inquire(inquiry)))
            }
            Effect::RoleChanged => send_to(&self.replication, |to| to.do_send(RoleChanged)),
            Effect::RequestAcks => send_to(&self.replication, |to| to.do_send(RequestAcks)),
            Effect::VerificationChanged => {
                send_to(&self.replication, |to| to.do_send(VerificationChanged))
            }
            Effect::Switchover(request) => {
                send_to(&self.config, |to| to.do_send(SwitchPrimary(request)))
            }
            Effect::DriveFailover => send_to(&self.replication, |to| to.do_send(FailOver)),
            Effect::GroupViewChanged => send_to(&self.sentinel, |to| to.do_send(GroupViewChanged)),
            Effect::PollSite => send_to(&self.site, |to| to.do_send(PollSite)),
            Effect::Migrate(request) => {
                send_to(&self.replication, |to| to.do_send(MoveKeys(request)))
            }
            Effect::Rehearse => send_to(&self.rehearsal, |to| to.do_send(Rehearse)),
            Effect::SaveIncidents => send_to(&self.incident_file, |to| to.do_send(Save)),
            Effect::SaveInheritedLimit => send_to(&self.root, |to| to.do_send(SaveInheritedLimit)),
            Effect::Shutdown(request) => {
                send_to(&self.root, |to| to.do_send(ShutdownRequest(request)))
            }
        }
    }
}

fn send_to<A>(to: &OnceLock<A>, send: impl FnOnce(&A)) -> bool {
    to.get().map(send).is_some()
}
