//! Releases a connection to `ReplicationActor` after PSYNC, or to `OwnerActor` after CLUSTER SITELINK FORWARD.

use std::sync::atomic::Ordering;
use std::{io, mem};

use almandine_engine::clients::Identity;
use almandine_engine::clients::session::LinkRequest;
use tracing::warn;

use super::messages::{Attach, Forward};
use super::socket::DetachedSocket;
use super::{ConnectionActor, State};

impl ConnectionActor {
    /// Transfers the socket with its unsent output and unparsed input.
    pub(super) fn hand_over(&mut self, detached: io::Result<DetachedSocket>) {
        let (Some(request), Some(permit)) = (self.link_request.take(), self.permit.take()) else {
            return;
        };
        let DetachedSocket {
            socket,
            session,
            unread,
        } = match detached {
            Ok(detached) => detached,
            Err(error) => {
                return warn!(%error, "Cannot hand a connection over to its link");
            }
        };
        while self.deferred.read_into(&mut self.query_buf) {}
        self.query_buf.extend_from_slice(&unread);
        let sync_request = match *request {
            LinkRequest::Replica(sync_request) => sync_request,
            LinkRequest::Forwarding(from, login) => {
                if let Some(owner) = self.shared.owner.get() {
                    owner.do_send(Forward {
                        from,
                        login,
                        expires_ms: self.client.profile().token.as_ref().map(|it| it.expires_ms),
                        socket,
                        session,
                        unsent: self.outbox.take(),
                        unread: mem::take(&mut self.query_buf),
                        permit,
                    });
                }
                // The client leaves CLIENT LIST as if it had closed.
                return;
            }
        };
        let Some(replication) = self.shared.replication.get() else {
            return;
        };
        let client = &self.client;
        let profile = client.profile.lock();
        replication.do_send(Attach {
            socket,
            session,
            unsent: self.outbox.take(),
            unread: mem::take(&mut self.query_buf),
            identity: Identity {
                id: client.id,
                peer: client.peer.clone(),
                local: client.local.clone(),
                fd: client.fd.load(Ordering::Relaxed),
                worker: client.worker.load(Ordering::Relaxed),
            },
            profile: profile.clone(),
            permit,
            sync_request,
        });
        self.state = State::HandedOver;
    }
}
