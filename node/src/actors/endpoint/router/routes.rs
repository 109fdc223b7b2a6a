//! The router as one connection uses it.

use std::rc::Rc;
use std::sync::atomic::Ordering;

use almandine_cluster::id::ShardId;
use almandine_cluster::slot::Slot;
use almandine_endpoint::{Incident, Owner, OwnerKind, Routes};
use almandine_forwarding::wire::{Attach, AttachmentId, Batch, Request};

use super::{Attachment, Inbox, Peer, Router, Upstream};

pub(in crate::actors::endpoint) struct ConnectionRoutes<'a>(pub &'a mut Router, pub &'a Rc<Inbox>);

impl ConnectionRoutes<'_> {
    /// If the attachment has ended, that event is already in the inbox.
    fn post(&mut self, id: AttachmentId, request: Request) {
        if let Some(attachment) = self.0.attachments.get_mut(&id) {
            attachment.has_batch |= matches!(request, Request::Batch(..));
            match &attachment.upstream {
                Some(upstream) => upstream.send(request),
                None => self.0.links.send(&attachment.peer, request),
            }
        }
    }
}

impl Routes for ConnectionRoutes<'_> {
    fn owner(&self, slot: Slot) -> Option<ShardId> {
        self.0.targets.owner(&self.0.view, slot)
    }

    fn whole_database(&self, db: usize) -> Option<Slot> {
        self.0.view.topology.databases().homes().get(db)
    }

    fn journals_messages(&self) -> bool {
        self.0.view.journals_messages()
    }

    fn layout(&self) -> &[(ShardId, u64)] {
        &self.0.targets.layout
    }

    fn ready(&mut self, shard: ShardId, attachment: Option<AttachmentId>) -> Option<Owner> {
        let ConnectionRoutes(router, inbox) = self;
        let Some((primary, epoch)) = router.primary(shard) else {
            if !router.waiting.contains_key(&shard) {
                router.needs_maintenance.notify_one();
            }
            router
                .waiting
                .entry(shard)
                .or_default()
                .insert(inbox.key.client);
            return None;
        };
        let kind = match primary {
            Peer::Foreign(_) => OwnerKind::Foreign,
            _ => OwnerKind::Almandine,
        };
        // An attachment on a former primary is about to be dropped.
        let is_on_primary = |id| {
            router
                .attachments
                .get(&id)
                .is_some_and(|it| it.peer == *primary)
        };
        attachment
            .is_none_or(is_on_primary)
            .then_some(Owner { epoch, kind })
    }

    fn is_down(&self, shard: ShardId) -> bool {
        self.0.is_down(shard)
    }

    fn lost_primaries(&self) -> u64 {
        self.0.lost_primaries
    }

    fn attach(&mut self, shard: ShardId, attach: Attach) -> AttachmentId {
        let peer = self.0.primary(shard).expect("the shard is ready").0.clone();
        self.0.last_attachment += 1;
        let id = self.0.last_attachment;
        let upstream = match &peer {
            Peer::Foreign(to) => Some(Upstream::open(self.0, id, to.clone(), self.1)),
            _ => None,
        };
        self.0.attachments.insert(
            id,
            Attachment {
                shard,
                peer,
                inbox: self.1.clone(),
                upstream,
                ends_at: None,
                has_batch: false,
            },
        );
        self.post(id, Request::Attach(id, Box::new(attach)));
        id
    }

    fn send(&mut self, attachment: AttachmentId, batch: Batch) {
        self.post(attachment, Request::Batch(attachment, batch));
    }

    fn interrupt(&mut self, attachment: AttachmentId) {
        self.post(attachment, Request::Interrupt(attachment));
    }

    fn count(&mut self, incident: Incident) {
        let counters = &self.0.node.endpoint;
        let counter = match incident {
            Incident::Retried => &counters.retried,
            Incident::Replayed => &counters.replayed,
            Incident::Uncertain => &counters.uncertain,
            Incident::TimedOut => &counters.timed_out,
        };
        counter.fetch_add(1, Ordering::Relaxed);
    }
}
