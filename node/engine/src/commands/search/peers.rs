//! Asks the other nodes of a cluster. Waiting tasks are polled on every tick, so they need no timers.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::{Duration, Instant};

use almandine_cluster::id::NodeId;
use almandine_cluster::slot::SlotSet;
use almandine_cluster::topology::Kind;
use almandine_protocol::Version;
use almandine_search::{Chunks, Error, Pending, Result, Shards, Task};
use futures_channel::oneshot;

use crate::cluster::ClusterView;
use crate::cluster::search::{Answer, Inquiry, PeerRequest, Subject};
use crate::node::effects::{Effect, EffectSink};
use crate::registries::search::{LatestView, Search};

/// The delay before a request is repeated doubles within these bounds.
const RETRY_MIN: Duration = Duration::from_millis(2);
const RETRY_MAX: Duration = Duration::from_millis(200);
/// How long a request without a timeout is repeated, and how long the node of a cursor may take.
const TIMEOUT: Duration = Duration::from_secs(10);
/// How long the reply to a change of the catalog waits for the other nodes.
const ANNOUNCEMENT_TIMEOUT: Duration = Duration::from_secs(1);
/// The bits of a cursor's ID above these are the Raft ID of its node.
const CURSOR_BITS: u32 = 31;

#[derive(Clone)]
pub(crate) struct Peers {
    view: LatestView,
    effects: EffectSink,
}

/// Returns the primaries that own slots.
fn owners(view: &ClusterView) -> impl Iterator<Item = (NodeId, &SlotSet)> {
    view.topology
        .shards()
        .values()
        .filter(|it| !it.slots.is_empty())
        .map(|it| (it.primary, &it.slots))
}

async fn sleep(duration: Duration) {
    let end = Instant::now() + duration;
    poll_fn(|_| {
        if Instant::now() < end {
            Poll::Pending
        } else {
            Poll::Ready(())
        }
    })
    .await;
}

/// Returns `None` if the connection fails, or as soon as the caller gives up.
async fn receive(
    mut answer: oneshot::Receiver<Chunks>,
    gives_up: impl Fn() -> bool,
) -> Option<Answer> {
    poll_fn(|task| match Pin::new(&mut answer).poll(task) {
        Poll::Pending if gives_up() => Poll::Ready(None),
        other => other.map(|it| it.ok().map(Answer::decode)),
    })
    .await
}

impl Peers {
    /// Returns `None` outside cluster mode.
    pub(crate) fn new(search: &Search, effects: &EffectSink) -> Option<Peers> {
        Some(Peers {
            view: search.view.clone()?,
            effects: effects.clone(),
        })
    }

    fn view(&self) -> Arc<ClusterView> {
        self.view.borrow().clone()
    }

    fn send(&self, node: NodeId, subject: Subject) -> oneshot::Receiver<Chunks> {
        let ((answer, receiver), revision) =
            (oneshot::channel(), self.view().topology.settings().revision);
        self.effects.emit(Effect::Inquire(Inquiry {
            node,
            request: PeerRequest { revision, subject }.encode(),
            answer,
        }));
        receiver
    }

    /// Asks each shard, until all have answered for the same slot map.
    pub(super) async fn gather(
        self,
        subject: impl Fn(SlotSet) -> Subject,
        deadline: Option<Instant>,
    ) -> Result<Vec<Chunks>> {
        let (mut view, mut parts, mut delay, mut retry_end) =
            (self.view(), BTreeMap::new(), RETRY_MIN, deadline);
        loop {
            let is_outdated =
                || !Arc::ptr_eq(&view, &self.view()) && !owners(&view).eq(owners(&self.view()));
            if owners(&view).map(|it| it.1.len()).sum::<usize>() < almandine_storage::SLOTS {
                return Err(Error::Cluster(
                    "CLUSTERDOWN A search needs all slots to be served".to_owned(),
                ));
            }
            let ask =
                |(node, slots): (NodeId, &SlotSet)| (node, self.send(node, subject(slots.clone())));
            let mut obstacle = None;
            for (node, answer) in Vec::from_iter(
                owners(&view)
                    .filter(|it| !parts.contains_key(&it.0))
                    .map(ask),
            ) {
                match receive(answer, || {
                    is_outdated() || deadline.is_some_and(|it| it <= Instant::now())
                })
                .await
                {
                    Some(Answer::Done(part)) => drop(parts.insert(node, part)),
                    Some(Answer::Failed(error)) => return Err(Error::Cluster(error)),
                    Some(Answer::Retry(reason)) => obstacle = Some((node, reason)),
                    None => obstacle = Some((node, "did not answer".to_owned())),
                }
            }
            let Some((node, reason)) = obstacle else {
                return Ok(parts.into_values().collect());
            };
            if Instant::now() + delay + RETRY_MAX / 2
                >= *retry_end.get_or_insert_with(|| Instant::now() + TIMEOUT)
            {
                return Err(Error::Cluster(format!(
                    "TRYAGAIN The search needs node {}, which {reason}",
                    view.topology.label(node)
                )));
            }
            sleep(delay).await;
            match is_outdated() {
                true => {
                    (view, parts, delay, retry_end) =
                        (self.view(), BTreeMap::new(), RETRY_MIN, deadline)
                }
                false => delay = RETRY_MAX.min(2 * delay),
            }
        }
    }

    /// Replies once the reachable nodes have this node's catalog, so that a client can use any of them next.
    pub(crate) fn announce(self, reply: Vec<u8>) -> Task {
        Task::new(Box::pin(async move {
            let (view, end) = (self.view(), Instant::now() + ANNOUNCEMENT_TIMEOUT);
            let mut behind = Vec::from_iter(
                view.topology
                    .members()
                    .iter()
                    .filter(|it| it.1.kind == Kind::Data)
                    .map(|it| *it.0),
            );
            while !behind.is_empty() && Instant::now() < end {
                sleep(RETRY_MIN).await;
                for (node, answer) in Vec::from_iter(
                    behind
                        .drain(..)
                        .map(|node| (node, self.send(node, Subject::Revision))),
                ) {
                    let answer = receive(answer, || Instant::now() >= end).await;
                    behind.extend(matches!(answer, Some(Answer::Retry(_))).then_some(node));
                }
            }
            Ok(vec![reply])
        }))
    }

    pub(super) fn first_cursor(&self) -> u64 {
        let view = self.view();
        view.topology
            .member(view.myself)
            .map_or(0, |it| it.raft_id << CURSOR_BITS)
    }

    /// Runs FT.CURSOR on the node that has the cursor.
    pub(super) fn continue_cursor(
        self,
        cursor: u64,
        words: Vec<Vec<u8>>,
        version: Version,
    ) -> Task {
        Task::new(Box::pin(async move {
            let (end, lost) = (Instant::now() + TIMEOUT, || Error::CursorNotFound);
            let node = self
                .view()
                .topology
                .member_by_raft_id(cursor >> CURSOR_BITS)
                .ok_or_else(lost)?
                .0;
            let subject = Subject::Cursor {
                words: words.into_iter().map(Into::into).collect(),
                is_resp3: version == Version::Resp3,
            };
            match receive(self.send(node, subject), || Instant::now() >= end).await {
                Some(Answer::Done(reply)) => Ok(reply),
                Some(Answer::Failed(error)) => Err(Error::Cluster(error)),
                // A page may be lost, so the client must not try again.
                Some(Answer::Retry(_)) | None => Err(lost()),
            }
        }))
    }
}

impl Shards for Peers {
    fn ask(&self, question: Vec<u8>, deadline: Option<Instant>) -> Pending<Vec<Chunks>> {
        let subject = move |slots| Subject::Part {
            slots,
            question: question.clone().into(),
        };
        Box::pin(self.clone().gather(subject, deadline))
    }
}
