//! Turns authenticated connections into links, unless they come from a second process with a member's node ID. [`Duplicates`]
//! decides; this module closes links and dials.
//!
//! A peer's registered address is the one in the cluster topology. When a second process appears, this node dials that
//! address to see which process is the member (`Challenge`). Reaching the first one proves that the second is a
//! duplicate (`Confirm`). A watch is an idle connection that detects the exit of a peer's process.

use std::hash::{BuildHasher, RandomState};
use std::net::IpAddr;
use std::time::Instant;

use actix::{Context, Handler};
use almandine_cluster::duplicates::{Admission, Duplicates, ProcessId, Route};
use almandine_cluster::id;
use almandine_engine::cluster::bus_counters::DropReason;
use tracing::warn;

use super::codec::NodeId;
use super::link::{Authenticated, Close, Origin};
use super::messages::BusReport;
use super::{BusActor, Target};

/// Tracks processes that share a node ID.
#[derive(Debug, Default)]
pub(super) struct DuplicateGuard {
    duplicates: Duplicates,
    /// The source IP of the last suspected duplicate, for the log.
    suspected_duplicate_ip: Option<IpAddr>,
    warned_duplicate_id: bool,
}

impl DuplicateGuard {
    pub(super) fn disconnected(&mut self, peer: NodeId) {
        self.duplicates.disconnected(id::NodeId::new(peer));
    }

    /// Warns, once, that the process at `address` has this node's ID.
    pub(super) fn warn_duplicate_id(&mut self, address: &str) {
        if !std::mem::replace(&mut self.warned_duplicate_id, true) {
            warn!(
                address,
                "Another process has this node's ID. If this directory is a copy, start it as a standalone node, or with \
                 --clean-cluster-config and without cluster-seeds"
            );
        }
    }
}

/// Generates a random ID for this process.
pub(super) fn new_process_id() -> ProcessId {
    ProcessId(
        RandomState::new()
            .hash_one(std::process::id())
            .to_le_bytes(),
    )
}

impl BusActor {
    /// Returns whether a connection that has just authenticated may become a link.
    fn admits_process(&mut self, identity: &Authenticated, ctx: &mut Context<Self>) -> bool {
        let (peer, node) = (identity.peer, id::NodeId::new(identity.peer));
        let registered = self.wanted.get(&peer).map(|wanted| Target {
            address: wanted.address.clone(),
            peer: Some(peer),
        });
        let dialled = self
            .links
            .get(&identity.link)
            .and_then(|link| link.target.as_ref());
        let route = match dialled.is_some() && dialled == registered.as_ref() {
            true => Route::Registered,
            false => Route::Other,
        };
        let established = self.links_to(peer).find_map(|link| link.process);
        match self
            .duplicate_guard
            .duplicates
            .admit(node, established, identity.process, route)
        {
            Admission::Accept => return true,
            Admission::Replace => {
                self.replace_process(peer);
                return true;
            }
            Admission::Challenge => {
                self.duplicate_guard.suspected_duplicate_ip = Some(identity.address.ip());
                if let Some(target) = registered.filter(|_| !self.is_dialling(peer)) {
                    self.open(Origin::Dial(target), ctx);
                }
            }
            Admission::Confirm => warn!(
                node = %node.short(),
                member = %identity.address,
                duplicate = self.duplicate_guard.suspected_duplicate_ip.map(|ip| ip.to_string()),
                "Refusing a second process with the node ID of a running member; it was probably started from a copy of the \
                 member's directory"
            ),
            Admission::Refuse => self.shared.counters.record_drop(DropReason::Duplicate),
        }
        false
    }

    /// Closes the links to a peer's previous process, after a different one was found at its registered address.
    fn replace_process(&mut self, peer: NodeId) {
        for link in self.links.values_mut() {
            let is_watch = link.watch.take_if(|watch| watch.peer == peer).is_some();
            if link.up.take_if(|(linked, _)| *linked == peer).is_some() || is_watch {
                link.target = None;
                link.actor.do_send(Close);
            }
        }
        self.owner.do_send(BusReport::LinkLost { peer });
        self.owner.do_send(BusReport::ProcessReplaced { peer });
    }
}

impl Handler<Authenticated> for BusActor {
    type Result = bool;

    fn handle(&mut self, identity: Authenticated, ctx: &mut Context<Self>) -> bool {
        // The secret may have changed during the handshake.
        if !self.shared.access().admits(identity.peer, &identity.auth)
            || !self.admits_process(&identity, ctx)
        {
            return false;
        }
        let Authenticated { peer, address, .. } = identity;
        let is_first = self.links_to(peer).next().is_none();
        let Some(link) = self.links.get_mut(&identity.link) else {
            return false;
        };
        link.up = Some((peer, Instant::now()));
        link.process = Some(identity.process);
        link.auth = identity.auth.clone();
        self.exited.remove(&peer);
        let dialled = link.target.clone();
        self.record_greeting(peer, true);
        if is_first {
            self.drop_watch(peer);
            self.owner.do_send(BusReport::LinkUp {
                peer,
                address,
                is_outbound: dialled.is_some(),
                local: identity.local,
                version: identity.version,
                process: identity.process,
            });
        }
        if let Some(target) = dialled {
            self.on_dial_succeeded(target, identity, ctx);
        }
        true
    }
}
