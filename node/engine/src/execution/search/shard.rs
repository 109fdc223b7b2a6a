//! Accepts the search requests of other nodes.

use almandine_datatypes::label_query::Ceiling;
use almandine_protocol::Version;
use almandine_search::{Chunks, Task};
use futures_channel::oneshot;

use crate::clients::reply_limit::ReplyLimit;
use crate::cluster::search::{Answer, PeerRequest, Subject};
use crate::execution::Engine;
use crate::registries::search::Owner;

impl Engine {
    /// Starts to answer a request. [`Engine::continue_search`] finishes those that read data.
    pub fn accept_inquiry(&mut self, request: &[u8], sender: oneshot::Sender<Chunks>) {
        let request = PeerRequest::decode(request);
        let is_cursor = matches!(
            request,
            Some(PeerRequest {
                subject: Subject::Cursor { .. },
                ..
            })
        );
        match request
            .ok_or_else(|| Answer::Failed("ERR invalid request from another node".to_owned()))
            .and_then(|it| self.task_for(it))
        {
            Ok(task) => {
                let (owner, ack_epoch) = if is_cursor {
                    (Owner::Cursor(sender), None)
                } else {
                    (Owner::Shard(sender), Some(self.core.ack_epoch()))
                };
                self.core.registries.search.add(task, owner, ack_epoch);
            }
            Err(answer) => drop(sender.send(answer.encode())),
        }
    }

    /// Returns the task, or an immediate answer.
    fn task_for(&mut self, PeerRequest { revision, subject }: PeerRequest) -> Result<Task, Answer> {
        let retry = |reason: &str| Answer::Retry(reason.to_owned());
        let (view, indexes) = (
            self.core
                .cluster
                .cluster_mode_view()
                .ok_or_else(|| retry("is not in a cluster"))?,
            &self.core.registries.search.indexes,
        );
        let task = match (subject, self.shard_obstacle()) {
            (Subject::Cursor { words, is_resp3 }, _) => {
                let words = Vec::from_iter(words.into_iter().map(|it| it.into_vec()));
                indexes.continue_cursor(
                    &words,
                    if is_resp3 {
                        Version::Resp3
                    } else {
                        Version::Resp2
                    },
                )
            }
            _ if view.topology.settings().revision < revision => {
                return Err(retry("lags behind the Raft log"));
            }
            (Subject::Revision, _) => return Err(Answer::Done(Vec::new())),
            (_, Some(reason)) => return Err(retry(reason)),
            (Subject::Part { slots, .. } | Subject::Labels { slots, .. }, _)
                if view.own_shard().is_none_or(|it| it.slots != slots) =>
            {
                return Err(retry("has other slots"));
            }
            (Subject::Part { question, .. }, _) => indexes.answer(&question),
            (Subject::Labels { .. }, _) if self.core.has_suspended_script() => {
                return Err(retry("is running a script"));
            }
            (Subject::Labels { slots, request }, _) => {
                let params = &self.core.params;
                let sample_bytes = ReplyLimit::of_normal_client(params).sample_bytes(params);
                let ceiling = Ceiling::new(params.cluster_stall_timeout, sample_bytes);
                let matches = request
                    .answer(&mut self.core.keyspace.dbs, &slots, ceiling)
                    .map_err(|error| {
                        Answer::Failed(String::from_utf8_lossy(error.text_bytes()).into())
                    })?;
                // As the result of a task, the answer waits for the writes that it has seen.
                Ok(Task::new(Box::pin(async { Ok(vec![matches]) })))
            }
        };
        task.map_err(|error| Answer::Failed(error.to_string()))
    }

    /// Returns why this node may not have all current keys of its shard's slots.
    pub(super) fn shard_obstacle(&self) -> Option<&'static str> {
        let core = &self.core;
        let view = core.cluster.cluster_mode_view()?;
        if !core.has_valid_dataset() {
            Some("is loading its data")
        } else if !core.node.is_acting_primary(view) {
            Some("is not serving as a primary")
        } else if core.consistency.barrier.is_some() {
            Some("has unconfirmed writes")
        } else if view
            .own_shard()
            .is_some_and(|it| !it.migrating.is_empty() || !it.importing.is_empty())
        {
            Some("is migrating a slot key by key")
        } else {
            self.slot_transfers
                .may_have_lost_slots()
                .then_some("is handing over slots")
        }
    }
}
