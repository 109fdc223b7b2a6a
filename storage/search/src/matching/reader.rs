//! A query's access to an index and its keys, which it must not hold across a pause.

use std::cell::RefCell;
use std::ops::ControlFlow;
use std::rc::Rc;
use std::task::{Poll, ready};

use almandine_storage::keyspace::tier::{Reads, Window};
use almandine_storage::primitives::prefetch;
use almandine_storage::{Db, Stored};

use crate::error::{Error, Result, shown};
use crate::id::{DocId, DocSet, FieldId, TermId};
use crate::index::{Changed, Contents, Host, Index, Record};
use crate::pace::{Pace, yield_if};
use crate::schema::Document;

/// Documents that are prefetched, or read from the tier, together.
const BATCH: usize = 64;
/// With at most this many keys, a scan is so short that every command waits for it.
const FEW_KEYS: usize = 256;

/// What the running task works with.
pub(crate) struct Workspace {
    pub(crate) host: Rc<Host>,
    pub(crate) pace: Pace,
    /// Database 0 during a task's turn.
    pub(crate) db: RefCell<Db>,
}

pub(crate) struct Reader<'a> {
    pub(crate) space: &'a Workspace,
    index: &'a RefCell<Index>,
    pub(super) changed: Rc<Changed>,
    /// The later fields were still being added when the query started.
    pub(crate) ready_fields: usize,
}

/// A document in its current state.
pub(super) struct Candidate<'a> {
    pub(super) id: DocId,
    pub(super) key: &'a [u8],
    pub(super) record: &'a Record,
    pub(super) length: u32,
    pub(super) has_changed: bool,
    pub(super) contents: &'a Contents,
    /// Present with [`Access::Values`].
    pub(super) document: Option<Document<'a>>,
}

/// What a visit needs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Access {
    /// Only the index, and about this many passes over each record.
    Records(usize),
    /// Only the index, but any amount of time.
    Rows,
    Values,
}

pub(super) type Visitor<'v> = dyn FnMut(&Candidate<'_>) -> Result<ControlFlow<()>> + 'v;
pub(super) const CONTINUE: Result<ControlFlow<()>> = Ok(ControlFlow::Continue(()));

impl<'a> Reader<'a> {
    /// Waits until the first `fields` fields reflect every earlier write and expiry, and helps them to.
    pub(crate) async fn catch_up(space: &Workspace, index: &RefCell<Index>, fields: usize) {
        let has_few_keys = space.db.borrow().len() <= FEW_KEYS;
        let mark = index.borrow().backlog.mark();
        let now_ms = space.host.now_ms.get();
        let step = || {
            let db = space.db.borrow();
            let scan = index.borrow().running_scan().cloned();
            match scan.filter(|_| {
                index.borrow().ready_fields() < fields
                    || (has_few_keys && !space.host.lacks_memory.get())
            }) {
                Some(scan) => scan.step(&db, &space.host).map(|()| true),
                None => index.borrow_mut().catch_up(&db, mark, now_ms),
            }
        };
        let caught_up = std::future::poll_fn(|task| {
            while ready!(step()) {
                if space.pace.is_over() {
                    task.waker().wake_by_ref();
                    return Poll::Pending;
                }
            }
            Poll::Ready(())
        });
        caught_up.await;
    }

    /// Starts to read once the first `fields` fields are current.
    pub(crate) async fn open(
        space: &'a Workspace,
        index: &'a RefCell<Index>,
        fields: usize,
    ) -> Result<Reader<'a>> {
        Reader::catch_up(space, index, fields).await;
        let mut current = index.borrow_mut();
        if let Some(key) = current.failures.unreadable.first() {
            return Err(Error::Unreadable(format!(
                "the index lacks the key '{}', whose value in the tier is unreadable",
                shown(key)
            )));
        }
        Ok(Reader {
            space,
            index,
            changed: current.watch(),
            ready_fields: current.ready_fields(),
        })
    }

    /// Sorts and stems the terms of a field that have waited for that.
    pub(super) async fn order_terms(&self, field: FieldId) {
        let end = self.with(|contents| contents.fields[field].terms().dictionary.end());
        while !self.index.borrow_mut().order_terms(field, TermId(end)) {
            self.pause().await;
        }
    }

    pub(crate) fn with<T>(&self, read: impl FnOnce(&Contents) -> T) -> T {
        read(&self.index.borrow().contents)
    }

    /// Indexes a queued change of a document until the slice is over. Returns whether the document is current.
    pub(crate) fn refresh(&self, id: DocId) -> bool {
        let mut index = self.index.borrow_mut();
        index.refresh(id, &self.space.db.borrow(), &self.space.pace);
        !index.is_stale(id)
    }

    pub(crate) fn pause(&self) -> impl Future<Output = ()> + use<> {
        self.space.pace.pause()
    }

    /// Visits those of the documents that still exist.
    pub(super) async fn visit(
        &self,
        ids: &mut dyn Iterator<Item = DocId>,
        access: Access,
        visitor: &mut Visitor<'_>,
    ) -> Result<()> {
        let (mut batch, mut reads) = (Vec::with_capacity(BATCH), Reads::default());
        loop {
            batch.extend((&mut *ids).take(BATCH - batch.len()));
            if batch.is_empty() {
                return Ok(());
            }
            let count = self.fetch(&batch, access, &mut reads);
            reads.done().await;
            let mut rest = &batch[..count];
            while !rest.is_empty() {
                if access == Access::Values {
                    self.refresh(rest[0]);
                }
                let ControlFlow::Continue(is_over) =
                    self.visit_slice(&mut rest, access, &reads, visitor)?
                else {
                    return Ok(());
                };
                yield_if(is_over).await;
            }
            batch.drain(..count);
        }
    }

    /// Starts to fetch a part of the batch, and returns its length.
    fn fetch(&self, batch: &[DocId], access: Access, reads: &mut Reads) -> usize {
        let (index, db) = (self.index.borrow(), self.space.db.borrow());
        let entries = batch.iter().map(|id| index.contents.documents.entry(*id));
        entries.clone().for_each(prefetch::read_all);
        if access != Access::Values {
            entries
                .inspect(|it| prefetch::read_start(&*it.name))
                .filter_map(|it| it.value.record.as_ref())
                .for_each(|it| prefetch::read_start(it.bytes()));
            return batch.len();
        }
        let mut window = Window::default();
        let values = Vec::from_iter(
            entries
                .map(|it| db.tables.cold(&it.name))
                .take_while(|it| it.is_none_or(|cold| window.admit(cold))),
        );
        reads.request(values.iter().copied().flatten());
        values.len()
    }

    /// Continues with whether the time slice is over.
    fn visit_slice(
        &self,
        ids: &mut &[DocId],
        access: Access,
        reads: &Reads,
        visitor: &mut Visitor<'_>,
    ) -> Result<ControlFlow<(), bool>> {
        let (index, db, changed) = (
            self.index.borrow(),
            self.space.db.borrow(),
            self.changed.borrow(),
        );
        let (contents, now_ms, has_changes) = (
            &index.contents,
            self.space.host.now_ms.get(),
            !changed.is_empty(),
        );
        while let Some(&id) = ids.first() {
            // A row must match by the value that it shows, so the query waits for the document to be indexed.
            if access == Access::Values && index.is_stale(id) {
                return Ok(ControlFlow::Continue(true));
            }
            *ids = &ids[1..];
            let entry = contents.documents.entry(id);
            let Some(record) = &entry.value.record else {
                continue;
            };
            let thawed;
            let value = match (access == Access::Values)
                .then(|| db.stored(&entry.name))
                .flatten()
                .map(|it| it.value)
            {
                Some(Stored::Cold(cold)) => {
                    thawed = reads.value(cold)?;
                    Some(thawed.as_value_ref())
                }
                Some(Stored::Compressed(compressed)) => {
                    thawed = compressed.expand();
                    Some(thawed.as_value_ref())
                }
                value => value.and_then(Stored::warm),
            };
            let (document, has_changed) = (
                value.and_then(|it| Document::new(it, now_ms)),
                has_changes && changed.contains(id),
            );
            if access == Access::Values && document.is_none() {
                continue;
            }
            if visitor(&Candidate {
                id,
                key: &entry.name,
                record,
                length: entry.value.length,
                has_changed,
                contents,
                document,
            })?
            .is_break()
            {
                return Ok(ControlFlow::Break(()));
            }
            let is_over = match access {
                Access::Records(passes) if !has_changed => self
                    .space
                    .pace
                    .is_over_after(passes * (32 + record.bytes().len() / 4)),
                _ => self.space.pace.is_over(),
            };
            if is_over {
                return Ok(ControlFlow::Continue(true));
            }
        }
        Ok(ControlFlow::Continue(false))
    }

    pub(super) async fn filter(
        &self,
        ids: &DocSet,
        passes: usize,
        accepts: &dyn Fn(&Candidate<'_>) -> bool,
    ) -> Result<DocSet> {
        let mut kept = DocSet::default();
        let mut visitor = |it: &Candidate<'_>| {
            if accepts(it) {
                kept.insert(it.id);
            }
            CONTINUE
        };
        self.visit(&mut ids.iter(), Access::Records(passes), &mut visitor)
            .await?;
        Ok(kept)
    }
}
