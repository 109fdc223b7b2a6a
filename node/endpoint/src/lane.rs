//! A *lane* is a session's traffic with one shard. It decides when a batch may be sent again.
//!
//! ```text
//!   idle ──▶ sent ──answer──▶ idle
//!             │ ▲
//!   attachment│ │the same sequence number,
//!        lost ▼ │to the same shard
//!           in doubt ──timeout──▶ idle; its writes get UNCERTAIN
//! ```

use std::collections::BTreeSet;

use almandine_cluster::id::ShardId;
use almandine_cluster::replication_ids::Id;
use almandine_forwarding::recent::{start_of_shard, switch_history};
use almandine_forwarding::script::Digest;
use almandine_forwarding::wire::{
    Answer, Attach, AttachmentId, Batch, End, Extras, Identity, Login, Mode, Position, Resume,
    Supplement,
};
use bytes::Bytes;

use crate::messages::source_history;
use crate::scripts::{Call, SCRIPTS_MAX, Scripts};
use crate::session::{Revision, Session, Share};
use crate::{Owner, OwnerKind, Routes};

/// Requests for one shard.
#[derive(Debug)]
pub(crate) struct Work {
    pub(crate) requests: Bytes,
    pub(crate) source: Source,
    pub(crate) mode: Mode,
    pub(crate) is_uncertain: bool,
    pub(crate) is_asking: bool,
    /// See [`Supplement::refuses_scripts`].
    pub(crate) refuses_scripts: bool,
    pub(crate) scripts: Vec<Call>,
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Source {
    /// No request: the batch only brings the owner's session up to date.
    Presence,
    /// So many requests from the front of the backlog.
    Backlog(usize),
    /// These parts of the current scatter.
    Parts(Vec<usize>),
}

impl Work {
    pub(crate) fn new(requests: Bytes, source: Source, mode: Mode) -> Work {
        Work {
            requests,
            source,
            mode,
            is_uncertain: false,
            is_asking: false,
            refuses_scripts: false,
            scripts: Vec::new(),
        }
    }

    pub(crate) fn presence() -> Work {
        Work::new(Bytes::new(), Source::Presence, Mode::Parts)
    }
}

/// What an owner needs to know about the client.
pub(crate) struct Client<'a> {
    pub(crate) identity: &'a Identity,
    pub(crate) session: &'a Session,
    pub(crate) scripts: &'a Scripts,
    pub(crate) login: Login,
    pub(crate) resume: Option<Resume>,
}

/// The traffic of one session with one shard. At most one batch is in flight.
#[derive(Debug)]
pub(crate) struct Lane {
    pub(crate) shard: ShardId,
    attachment: Option<Attachment>,
    flight: Option<Flight>,
    written: Option<Position>,
    heard: Option<Position>,
    /// Set if `heard` has advanced from this offset without a message.
    quiet_from: Option<u64>,
    /// The sequence number of its last batch.
    sequence: u64,
}

#[derive(Debug)]
struct Attachment {
    id: AttachmentId,
    history: Option<Id>,
    revision: Revision,
    /// Whether the owner has the subscriptions of the home shard.
    is_home: bool,
    /// Whether the owner has accepted the session.
    is_confirmed: bool,
    /// Whether it may have subscriptions that belong to the home shard.
    has_surplus: bool,
    /// The scripts that the client has used there.
    scripts: BTreeSet<Digest>,
}

impl Attachment {
    fn new(id: AttachmentId, is_home: bool) -> Attachment {
        Attachment {
            id,
            history: None,
            revision: Revision::default(),
            is_home,
            is_confirmed: false,
            has_surplus: false,
            scripts: BTreeSet::new(),
        }
    }

    /// Returns what the owner must learn with `flight`.
    fn extras(
        &mut self,
        flight: &Flight,
        client: Client<'_>,
        is_home: bool,
        kind: OwnerKind,
    ) -> Option<Box<Extras>> {
        let (session, work) = (client.session, &flight.work);
        let mut supplement = self.supplement(work, &client, kind);
        let share = match (is_home, kind) {
            (true, _) => Share::All,
            (false, OwnerKind::Almandine) => Share::Local,
            (false, OwnerKind::Foreign) => Share::OnlyLocal,
        };
        let mut subscriptions = None;
        if (self.revision.feeds, self.is_home) != (session.revision().feeds, is_home) {
            let has_surplus = std::mem::take(&mut self.has_surplus);
            let is_in_step = self.is_confirmed && self.is_home == is_home && !has_surplus;
            let changes = session.changes_since(self.revision.feeds, share);
            match changes.filter(|_| is_in_step && kind == OwnerKind::Almandine) {
                Some(changes) => supplement.subscriptions = changes,
                None => subscriptions = Some(session.subscriptions(share)),
            }
        }
        let is_outdated = subscriptions.is_some() || self.revision != session.revision();
        (self.revision, self.is_home) = (session.revision(), is_home);
        let supplement = Some(supplement).filter(|it| *it != Supplement::default());
        let is_plain = !(is_outdated || work.is_uncertain || work.is_asking)
            && flight.doubt.is_none()
            && client.resume.is_none()
            && supplement.is_none();
        (!is_plain).then(|| {
            Box::new(Extras {
                restore: is_outdated.then(|| session.restore(subscriptions)),
                doubt: flight.doubt,
                is_uncertain: work.is_uncertain,
                is_asking: work.is_asking,
                resume: client.resume,
                supplement,
            })
        })
    }

    fn supplement(&mut self, work: &Work, client: &Client<'_>, kind: OwnerKind) -> Supplement {
        let mut supplement = Supplement {
            refuses_scripts: work.refuses_scripts,
            ..Supplement::default()
        };
        if !self.is_confirmed {
            supplement.login = client.login;
        }
        for call in &work.scripts {
            // Loading a script there needs a permission, and outside a transaction NOSCRIPT does no harm.
            if self.scripts.contains(&call.digest)
                || (kind == OwnerKind::Foreign && !call.is_in_transaction)
            {
                continue;
            }
            match client.scripts.source(&call.digest) {
                Some(source) => supplement.scripts.push(source.to_vec().into()),
                None if call.is_in_transaction => {
                    supplement
                        .required_scripts
                        .push(call.digest.to_vec().into());
                }
                None => continue,
            }
            self.note_script(call.digest);
        }
        supplement
    }

    fn note_script(&mut self, digest: Digest) {
        if self.scripts.insert(digest) && self.scripts.len() > 2 * SCRIPTS_MAX {
            self.scripts.clear();
        }
    }
}

#[derive(Debug)]
struct Flight {
    work: Work,
    sequence: u64,
    /// False while it waits to be sent again.
    is_sent: bool,
    /// See [`Extras::doubt`].
    doubt: Option<u64>,
    /// Whether one of its scripts has exceeded `busy-reply-threshold`.
    is_busy: bool,
}

impl Lane {
    pub(crate) fn new(shard: ShardId) -> Lane {
        Lane {
            shard,
            attachment: None,
            flight: None,
            written: None,
            heard: None,
            quiet_from: None,
            sequence: 0,
        }
    }

    pub(crate) fn attachment(&self) -> Option<AttachmentId> {
        self.attachment.as_ref().map(|attachment| attachment.id)
    }

    /// Whether it is attached to a Redis or Valkey primary.
    pub(crate) fn is_foreign(&self) -> bool {
        self.attachment
            .as_ref()
            .is_some_and(|known| known.history == Some(source_history()))
    }

    /// Whether an owner that has accepted the session would send it messages, and the gap is not the adapter's to judge.
    pub(crate) fn is_heard(&self) -> bool {
        let sources = [source_history(), switch_history()].map(Some);
        (self.attachment.as_ref())
            .is_some_and(|it| it.is_confirmed && !sources.contains(&it.history))
    }

    pub(crate) fn is_confirmed(&self) -> bool {
        self.attachment.as_ref().is_some_and(|it| it.is_confirmed)
    }

    pub(crate) fn has_been_used(&self) -> bool {
        self.sequence > 0
    }

    pub(crate) fn note_script(&mut self, digest: Digest) {
        if let Some(attachment) = &mut self.attachment {
            attachment.note_script(digest);
        }
    }

    pub(crate) fn is_idle(&self) -> bool {
        self.flight.is_none()
    }

    /// Returns the client's requests that are sent or in doubt.
    pub(crate) fn work(&self) -> Option<&Work> {
        self.flight
            .as_ref()
            .map(|flight| &flight.work)
            .filter(|work| work.source != Source::Presence)
    }

    /// Whether an owner has requests of the client.
    pub(crate) fn is_sent(&self) -> bool {
        self.work()
            .and(self.flight.as_ref())
            .is_some_and(|flight| flight.is_sent)
    }

    pub(crate) fn has_written(&self) -> bool {
        self.written.is_some()
    }

    /// Whether the owner has been told what to send to the client.
    pub(crate) fn has_feeds(&self, session: &Session, is_home: bool) -> bool {
        self.attachment.as_ref().is_some_and(|known| {
            (known.revision.feeds, known.is_home) == (session.revision().feeds, is_home)
        })
    }

    /// Sends new work, unless the lane is busy or the shard is not ready.
    pub(crate) fn start(
        &mut self,
        work: Work,
        sequence: u64,
        client: Client<'_>,
        routes: &mut impl Routes,
    ) {
        if self.is_idle() {
            self.flight = Some(Flight {
                work,
                sequence,
                is_sent: false,
                doubt: None,
                is_busy: false,
            });
            self.send(client, routes);
            self.flight.take_if(|flight| !flight.is_sent);
        }
    }

    /// Sends the waiting batch, if there is one and the shard is ready.
    pub(crate) fn send(&mut self, client: Client<'_>, routes: &mut impl Routes) {
        let attached = self.attachment();
        let Some(flight) = self.flight.as_mut().filter(|flight| !flight.is_sent) else {
            return;
        };
        let Some(Owner { epoch, kind }) = routes.ready(self.shard, attached) else {
            return;
        };
        let is_home = routes.journals_messages()
            || (routes.layout().first()).is_some_and(|(home, _)| *home == self.shard);
        let attachment = self.attachment.get_or_insert_with(|| {
            let attach = Attach {
                identity: client.identity.clone(),
                written: self.written,
                heard: self.heard,
                quiet_from: self.quiet_from,
            };
            Attachment::new(routes.attach(self.shard, attach), is_home)
        });
        let extras = attachment.extras(flight, client, is_home, kind);
        debug_assert!(
            flight.sequence > self.sequence
                || (flight.sequence == self.sequence && flight.doubt.is_some()),
            "a receipt could answer another batch"
        );
        self.sequence = flight.sequence;
        let mode = flight.work.mode;
        flight.is_sent = true;
        let requests = flight.work.requests.clone();
        routes.send(
            attachment.id,
            Batch {
                sequence: flight.sequence,
                epoch,
                mode,
                requests,
                extras,
            },
        );
    }

    pub(crate) fn on_attached(&mut self, history: Id) {
        if let Some(attachment) = &mut self.attachment {
            attachment.history = Some(history);
        }
    }

    /// Records that the owner's messages before `offset` have arrived.
    pub(crate) fn hear(&mut self, offset: u64) {
        let history = self
            .attachment
            .as_ref()
            .and_then(|attachment| attachment.history);
        self.heard = history.map(|history| Position { history, offset });
        self.quiet_from = None;
    }

    /// Makes the next owner repeat all messages of the shard, which is new.
    pub(crate) fn hear_from_start(&mut self) {
        self.heard = Some(start_of_shard());
    }

    /// Whether it has lost its owner, and no other has repeated the messages since.
    pub(crate) fn awaits_messages(&self) -> bool {
        self.heard.is_some() && !self.is_confirmed()
    }

    /// Keeps a later subscription from getting the messages that precede it.
    pub(crate) fn forget_heard(&mut self) {
        self.heard = None;
    }

    /// A request that blocks had not run before.
    pub(crate) fn on_blocked(&mut self) {
        if let Some(attachment) = &mut self.attachment {
            attachment.is_confirmed = true;
        }
        if let Some(flight) = &mut self.flight {
            flight.doubt = None;
        }
    }

    pub(crate) fn on_busy(&mut self) {
        if let Some(flight) = &mut self.flight {
            flight.is_busy = true;
        }
    }

    /// Returns the number of requests in flight, if one of them is a busy script.
    pub(crate) fn busy_requests(&self) -> Option<usize> {
        match self.flight.as_ref().filter(|it| it.is_busy)?.work.source {
            Source::Backlog(count) => Some(count),
            Source::Presence | Source::Parts(_) => None,
        }
    }

    /// Applies the answer's changes to `session`. Returns the work unless it remains in doubt.
    pub(crate) fn on_answer(&mut self, answer: &mut Answer, session: &mut Session) -> Option<Work> {
        // A connection to another server also ends with this answer, in case a batch is on its way.
        if answer.end == End::Unavailable {
            self.flight.as_mut()?.is_sent = false;
            return self
                .flight
                .take_if(|flight| flight.doubt.is_none())
                .map(|flight| flight.work);
        }
        debug_assert!(
            self.flight.as_ref().is_some_and(|flight| flight.is_sent),
            "a batch is answered once each time that it is sent"
        );
        self.hear(answer.offset);
        if answer.has_written {
            self.written = self.heard;
        }
        if let Some(attachment) = &mut self.attachment {
            attachment.is_confirmed = !matches!(answer.end, End::Close | End::Refused);
        }
        if let Some(changes) = answer.outcome.changes.take() {
            let has_subscriptions = !changes.subscriptions.is_empty();
            session.apply(*changes);
            if let Some(attachment) = self
                .attachment
                .as_mut()
                .filter(|_| answer.end != End::Replayed)
            {
                attachment.revision.all = session.revision().all;
                match attachment.is_home {
                    true => attachment.revision = session.revision(),
                    false => attachment.has_surplus |= has_subscriptions,
                }
            }
        }
        self.abandon()
    }

    /// Ends the attachment. A batch that may have written, at `floor` or later, stays in doubt.
    pub(crate) fn on_lost(&mut self, floor: u64, may_write: bool) {
        if self.is_foreign() {
            self.heard = None;
        } else if self.is_heard()
            && let Some(heard) = &mut self.heard
        {
            // The owner has vouched for its earlier messages too.
            self.quiet_from.get_or_insert(heard.offset);
            heard.offset = heard.offset.max(floor);
        }
        self.attachment = None;
        self.flight.take_if(|_| !may_write);
        if let Some(flight) = &mut self.flight {
            flight.work.refuses_scripts |= flight.is_busy;
            flight.is_sent = false;
            flight.doubt = Some(flight.doubt.map_or(floor, |earlier| earlier.min(floor)));
        }
    }

    pub(crate) fn abandon(&mut self) -> Option<Work> {
        self.flight.take().map(|flight| flight.work)
    }
}

#[cfg(debug_assertions)]
#[cfg(test)]
mod tests {
    use almandine_forwarding::wire::{Access, Outcome};

    use super::*;

    #[test]
    #[should_panic(expected = "answered once")]
    fn second_answer_to_a_batch_is_detected() {
        let (mut lane, mut session) = (Lane::new(ShardId::new([1; 20])), Session::default());
        lane.flight = Some(Flight {
            work: Work::presence(),
            sequence: 1,
            is_sent: true,
            doubt: None,
            is_busy: false,
        });
        let mut answer = Answer {
            outcome: Outcome::default(),
            end: End::Continue,
            offset: 0,
            has_written: false,
            access: Access::Full,
        };
        assert!(lane.on_answer(&mut answer, &mut session).is_some());
        lane.on_answer(&mut answer, &mut session);
    }
}
