//! A *lane* is a session's traffic with one shard. It decides when a batch may be sent again.
//!
//! ```text
//!   idle ──▶ sent ──answer──▶ idle
//!             │ ▲
//!   attachment│ │the same sequence number,
//!        lost ▼ │to the same shard
//!           in doubt ──timeout──▶ idle; its writes get UNCERTAIN
//! ```

use almandine_cluster::history::Id;
use almandine_cluster::id::ShardId;
use almandine_forwarding::wire::{
    Answer, Attach, AttachmentId, Batch, End, Extras, Identity, Mode, Position, Resume,
};
use bytes::Bytes;

use crate::Routes;
use crate::messages::source_history;
use crate::session::{Revision, Session};

/// Requests for one shard.
#[derive(Debug)]
pub(crate) struct Work {
    pub(crate) requests: Bytes,
    pub(crate) source: Source,
    pub(crate) mode: Mode,
    pub(crate) is_uncertain: bool,
    pub(crate) is_asking: bool,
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
    pub(crate) fn presence() -> Work {
        Work {
            requests: Bytes::new(),
            source: Source::Presence,
            mode: Mode::Parts,
            is_uncertain: false,
            is_asking: false,
        }
    }
}

/// What an owner needs to know about the client.
pub(crate) struct Client<'a> {
    pub(crate) identity: &'a Identity,
    pub(crate) session: &'a Session,
    pub(crate) resume: Option<Resume>,
}

#[derive(Debug)]
pub(crate) struct Lane {
    pub(crate) shard: ShardId,
    attachment: Option<Attachment>,
    flight: Option<Flight>,
    written: Option<Position>,
    heard: Option<Position>,
}

#[derive(Debug)]
struct Attachment {
    id: AttachmentId,
    history: Option<Id>,
    revision: Revision,
    /// Whether the owner has the subscriptions of the home shard.
    is_home: bool,
}

#[derive(Debug)]
struct Flight {
    work: Work,
    sequence: u64,
    /// False while it waits to be sent again.
    is_sent: bool,
    /// See [`Extras::doubt`].
    doubt: Option<u64>,
}

impl Lane {
    pub(crate) fn new(shard: ShardId) -> Lane {
        Lane {
            shard,
            attachment: None,
            flight: None,
            written: None,
            heard: None,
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
        let Some(epoch) = routes.ready(self.shard, attached) else {
            return;
        };
        let is_home = routes
            .layout()
            .first()
            .is_some_and(|(home, _)| *home == self.shard);
        let attachment = self.attachment.get_or_insert_with(|| {
            let attach = Attach {
                identity: client.identity.clone(),
                written: self.written,
                heard: self.heard,
            };
            Attachment {
                id: routes.attach(self.shard, attach),
                history: None,
                revision: Revision::default(),
                is_home,
            }
        });
        let Client {
            session, resume, ..
        } = client;
        let lacks_feeds =
            (attachment.revision.feeds, attachment.is_home) != (session.revision().feeds, is_home);
        let is_outdated = lacks_feeds || attachment.revision != session.revision();
        attachment.revision = session.revision();
        attachment.is_home = is_home;
        let Work {
            mode,
            is_uncertain,
            is_asking,
            ..
        } = flight.work;
        let doubt = flight.doubt;
        let extras =
            (is_outdated || is_uncertain || is_asking || doubt.is_some() || resume.is_some()).then(
                || {
                    let restore = is_outdated.then(|| {
                        session.restore(lacks_feeds.then(|| session.subscriptions(is_home)))
                    });
                    Box::new(Extras {
                        restore,
                        doubt,
                        is_uncertain,
                        is_asking,
                        resume,
                    })
                },
            );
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
    }

    /// A request that blocks had not run before.
    pub(crate) fn on_blocked(&mut self) {
        if let Some(flight) = &mut self.flight {
            flight.doubt = None;
        }
    }

    /// Applies the answer's changes to `session`. Returns the work unless it remains in doubt.
    pub(crate) fn on_answer(&mut self, answer: &mut Answer, session: &mut Session) -> Option<Work> {
        if answer.end == End::Unavailable {
            self.flight.as_mut()?.is_sent = false;
            return self
                .flight
                .take_if(|flight| flight.doubt.is_none())
                .map(|flight| flight.work);
        }
        self.hear(answer.offset);
        if answer.has_written {
            self.written = self.heard;
        }
        if let Some(changes) = answer.outcome.changes.take() {
            session.apply(*changes);
            if let Some(attachment) = self
                .attachment
                .as_mut()
                .filter(|_| answer.end != End::Replayed)
            {
                attachment.revision.all = session.revision().all;
                // Another shard may now have subscriptions that belong to the home shard.
                if attachment.is_home {
                    attachment.revision = session.revision();
                }
            }
        }
        self.abandon()
    }

    /// Ends the attachment. A batch that may have written, at `floor` or later, stays in doubt.
    pub(crate) fn on_lost(&mut self, floor: u64, may_write: bool) {
        self.attachment = None;
        self.flight.take_if(|_| !may_write);
        if let Some(flight) = &mut self.flight {
            flight.is_sent = false;
            flight.doubt = Some(flight.doubt.map_or(floor, |earlier| earlier.min(floor)));
        }
    }

    pub(crate) fn abandon(&mut self) -> Option<Work> {
        self.flight.take().map(|flight| flight.work)
    }
}
