//! Blocks a client whose command changes the cluster until the change is committed.
//!
//! ```text
//!   handler ── propose ──▶ draft topology, proposals             an invalid change fails immediately
//!   end of the command or EXEC ── ClusterRequest ──▶ ConfigActor  the client blocks and its reply is held
//!   result ──▶ the next request, the held reply, or an error
//! ```
//!
//! The draft is a local copy of the topology with the uncommitted changes applied. `ConfigActor` proposes them to Raft.

use std::collections::{BTreeMap, VecDeque};

use almandine_catalog::CommandError;
use almandine_cluster::refusal::Refusal;
use almandine_cluster::topology::{Applied, SettingKey};
use almandine_protocol::Reply;

use super::settings::run_local_step;
use crate::clients::session::Session;
use crate::cluster::change::{ClusterChange, ExpectedOwner, LocalStep};
use crate::cluster::errors::refusal_error;
use crate::execution::{Core, Engine};

use crate::node::effects::{ClusterRequest, Effect, EffectSink};
use crate::registries::wait::Wait;

/// The clients that wait for a cluster change to commit.
#[derive(Debug, Default)]
pub(in crate::execution) struct ClusterWaiters {
    /// Keyed by the ticket (sequential ID) of the request in flight.
    pending: BTreeMap<u64, ClusterWaiter>,
    last_ticket: u64,
}

impl ClusterWaiters {
    /// Sends the waiter's next request. Returns false if there is none or it cannot be sent.
    fn send_next(&mut self, effects: &EffectSink, mut pending: ClusterWaiter) -> bool {
        let Some(change) = pending.remaining.pop_front() else {
            return false;
        };
        pending.flush_keys = matches!(
            change,
            ClusterChange::Reset {
                flush_keys: true,
                ..
            }
        );
        pending.expected_owner = match change {
            ClusterChange::ConfirmOwner(expected) => Some(expected),
            _ => None,
        };
        self.last_ticket += 1;
        let ticket = self.last_ticket;
        let request = Effect::ChangeCluster(ClusterRequest { ticket, change });
        let is_sent = effects.emit(request);
        if is_sent {
            self.pending.insert(ticket, pending);
        }
        is_sent
    }
}

/// A client with a cluster request in flight.
#[derive(Debug)]
struct ClusterWaiter {
    client: u64,
    held: HeldReply,
    /// The changes to send after the current one, in order.
    remaining: VecDeque<ClusterChange>,
    /// Whether to delete all keys once the request succeeds; see [`ClusterChange::Reset`].
    flush_keys: bool,
    /// What to check once the request succeeds; see [`ClusterChange::ConfirmOwner`].
    expected_owner: Option<ExpectedOwner>,
    /// The cluster-wide settings that must be in effect before the reply.
    settings: Vec<SettingKey>,
    /// What to do on this node once all changes have succeeded.
    local_steps: Vec<LocalStep>,
}

/// The reply to send once all changes have succeeded.
#[derive(Debug)]
enum HeldReply {
    /// The result of the last change.
    Outcome,
    /// The reply that the handler or EXEC has encoded.
    Encoded(Vec<u8>),
}

impl ClusterWaiters {
    /// Submits the changes that the last command drafted, and holds back its reply, which starts at `start`. Returns
    /// `None` if there are no changes or they cannot be sent.
    #[cold]
    pub(in crate::execution) fn submit_cluster_changes(
        &mut self,
        core: &mut Core,

        session: &mut Session,
        out: &mut Vec<u8>,
        start: usize,
    ) -> Option<Wait> {
        let remaining = VecDeque::from(core.cluster.take_changes());
        if remaining.is_empty() {
            return None;
        }
        let reply = session.spliced.split_off(out, start);
        let settings: Vec<_> = remaining
            .iter()
            .flat_map(ClusterChange::setting_keys)
            .collect();
        // The handler computed its reply from the draft. A simple string, such as `+BUMPED 9`, may be outdated by the
        // time of the commit, so it is rebuilt from the result. Other replies are sent unchanged.
        let held = match reply.first() != Some(&b'+') {
            true => HeldReply::Encoded(reply),
            false => HeldReply::Outcome,
        };
        let is_sent = self.send_next(
            &core.node.effects,
            ClusterWaiter {
                client: session.id(),
                held,
                remaining,
                flush_keys: false,
                expected_owner: None,
                settings,
                local_steps: core.cluster.take_local_steps(),
            },
        );
        if !is_sent {
            let text = b"ERR The cluster cannot be changed before the node has started";
            Reply::new(out, session.version).error(text);
        }
        is_sent.then_some(Wait::Completion)
    }
}

/// An operator may have to lock out a user in the middle of an outage.
fn with_local_remedy(refusal: Refusal) -> CommandError {
    let error = refusal_error(refusal);
    CommandError::text(format!(
        "{}. Users and passwords change on all nodes, which needs a quorum. To change only this node until it restarts, prefix the command with CLUSTER SETTINGS LOCAL, and repeat it without that once the other nodes are back",
        String::from_utf8_lossy(error.text_bytes())
    ))
}

impl Engine {
    /// Handles the result of a cluster request. A failure skips the client's remaining changes but does not undo
    /// earlier ones.
    pub fn finish_cluster_request(&mut self, ticket: u64, outcome: Result<Applied, Refusal>) {
        let Some(mut pending) = self.cluster_waiters.pending.remove(&ticket) else {
            return;
        };
        let changes_users = pending.settings.iter().any(|it| it.kind.is_account());
        let describe = |refusal| match refusal {
            Refusal::NotProposed | Refusal::Uncommitted if changes_users => {
                with_local_remedy(refusal)
            }
            refusal => refusal_error(refusal),
        };
        let mut outcome = outcome.map_err(describe).and_then(|applied| {
            if let (Some(expected), Some(cluster)) =
                (pending.expected_owner, &self.core.node.cluster)
            {
                expected.check(&cluster.cluster_view().topology)?;
            }
            Ok(applied)
        });
        if outcome.is_ok() && std::mem::take(&mut pending.flush_keys) {
            self.core.run_own(0, "FLUSHALL", &["ASYNC"]);
        }
        if outcome.is_ok() && !pending.remaining.is_empty() {
            self.cluster_waiters
                .send_next(&self.core.node.effects, pending);
            return;
        }
        for step in std::mem::take(&mut pending.local_steps) {
            outcome =
                outcome.and_then(|applied| run_local_step(&mut self.core, step).map(|()| applied));
        }
        if outcome.is_ok() && self.must_announce(&pending) {
            let reply = match pending.held {
                HeldReply::Outcome => b"+OK\r\n".to_vec(),
                HeldReply::Encoded(reply) => reply,
            };
            return crate::execution::search::announce_change(
                &mut self.core,
                pending.client,
                reply,
            );
        }
        self.reply_to_cluster_waiter(pending, outcome);
    }

    /// Whether the client's next request may need the change on another shard.
    fn must_announce(&mut self, pending: &ClusterWaiter) -> bool {
        let client = self.core.node.clients.get(pending.client);
        let is_routed = self.core.cluster.is_cluster() && client.is_some_and(|it| it.is_forwarded);
        pending.settings.iter().any(|it| it.kind.is_search())
            || (is_routed
                && self
                    .settings
                    .confirm_settings(&mut self.core, &pending.settings)
                    .is_ok())
    }

    fn reply_to_cluster_waiter(
        &mut self,
        pending: ClusterWaiter,
        outcome: Result<Applied, CommandError>,
    ) {
        let outcome = outcome.and_then(|applied| {
            self.settings
                .confirm_settings(&mut self.core, &pending.settings)
                .map(|()| applied)
        });
        let Some(waiter) = self.core.registries.blocked.get(pending.client) else {
            return;
        };
        let mut out = Vec::new();
        let mut reply = Reply::new(&mut out, waiter.session.version);
        let mut failure = None;
        match (outcome, pending.held) {
            (Err(error), _) => {
                reply.error(error.text_bytes());
                failure = Some(error);
            }
            (Ok(applied), HeldReply::Outcome) => reply.simple(&applied.to_string()),
            (Ok(_), HeldReply::Encoded(held)) => out = held,
        }
        self.core
            .unblock_with_status(pending.client, out, failure.as_ref());
    }
}
