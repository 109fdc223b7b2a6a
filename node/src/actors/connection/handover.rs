//! Hands the connection of a client that has sent PSYNC over to `ReplicationActor`.

use std::sync::atomic::Ordering;
use std::{io, mem};

use almandine_engine::clients::Identity;
use tracing::warn;

use super::messages::Attach;
use super::socket::DetachedSocket;
use super::{ConnectionActor, State};

impl ConnectionActor {
    /// Transfers the socket with its unsent output and unparsed input.
    pub(super) fn hand_over(&mut self, detached: io::Result<DetachedSocket>) {
        let (Some(sync_request), Some(permit)) = (self.sync_request.take(), self.permit.take())
        else {
            return;
        };
        let Some(replication) = self.shared.replication.get() else {
            return;
        };
        let DetachedSocket {
            socket,
            session,
            unread,
        } = match detached {
            Ok(detached) => detached,
            Err(error) => {
                return warn!(%error, "Cannot hand a replica's connection over to replication");
            }
        };
        self.query_buf.extend_from_slice(&unread);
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
            sync_request: *sync_request,
        });
        self.state = State::HandedOver;
    }
}
