//! One index, which follows the keys that its definition covers.

mod backlog;
mod build;
mod contents;
mod dictionary;
mod field;
mod graphs;
mod id_set;
mod prefixes;
mod queue;
mod record;
mod revision;
mod scan;
mod terms;
#[cfg(test)]
mod tests;
mod vectors;

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::rc::{Rc, Weak};
use std::task::{Poll, Waker, ready};

use almandine_storage::keyspace::tier::Reads;
use almandine_storage::{Db, Stored};

use self::backlog::Backlog;
use self::build::Build;
pub use self::build::MemoryUse;
pub(crate) use self::build::Verdict;
pub(crate) use self::contents::Contents;
pub(crate) use self::field::Values;
pub use self::graphs::{Graph, GraphExport, GraphImport, Lag};
pub(crate) use self::id_set::Union;
pub use self::prefixes::Prefixes;
pub use self::queue::QueuedBytes;
use self::queue::{Queue, Work};
pub(crate) use self::record::{GAP, Record};
use self::revision::Revision;
pub(crate) use self::scan::Scan;
pub(crate) use self::terms::Terms;
pub(crate) use self::vectors::Approximation;
use crate::error::Error;
use crate::id::{DocId, DocSet, FieldId, TermId};
use crate::memory::Pool;
use crate::pace::Pace;
use crate::schema::{Definition, Document};

/// Documents per step of background work that does not read keys.
const STEP: u32 = 512;

/// Tells the keys that queries may see from copies of another shard's keys.
pub type Scope = Rc<dyn Fn(&[u8]) -> bool>;

/// The documents that have changed since a query started.
pub(crate) type Changed = RefCell<DocSet>;

/// What all indexes of a node share.
pub(crate) struct Host {
    /// Unix time in milliseconds.
    pub(crate) now_ms: Cell<i64>,
    pub(crate) scope: RefCell<Option<Scope>>,
    /// Builds wait while this is set.
    pub(crate) lacks_memory: Cell<bool>,
    /// Requests a turn for background work.
    pub(crate) waker: RefCell<Waker>,
    /// Returns the bytes that this thread has allocated and not freed.
    pub(crate) allocated: fn() -> isize,
    pub(crate) pool: Rc<Pool>,
    pub(crate) queued: Rc<QueuedBytes>,
}

pub(crate) struct Index {
    pub(crate) definition: Rc<Definition>,
    pub(crate) contents: Contents,
    /// The changed keys that are long or cold.
    pub(crate) backlog: Backlog,
    /// Reads the keys that are older than the index, or than its last fields.
    scan: Option<Rc<Scan>>,
    /// The number of fields that were complete before that scan.
    old_fields: usize,
    /// The number of queries in each dialect that this node has received.
    pub(crate) uses: [usize; 4],
    pub(crate) failures: Failures,
    /// The size of `contents`, in bytes.
    pub(crate) memory: usize,
    /// Set once the index has been dropped or replaced. Its queries must not continue.
    pub(crate) is_closed: bool,
    host: Rc<Host>,
    /// The documents from this one on have yet to be checked against a new scope.
    rescoped: Option<u32>,
    queries: Vec<Weak<Changed>>,
    /// Removed documents that keep their numbers, so that a running query cannot meet one key under two.
    retired: DocSet,
    /// The long document that is being indexed or removed. Its key has left the backlog.
    revision: Option<Revision>,
    /// The documents whose keys have changed and wait in the backlog.
    queued: Queue,
    build: Build,
}

/// What happens to a document with long texts.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Long {
    Queue,
    Start,
}

/// The keys that could not be indexed.
#[derive(Default)]
pub(crate) struct Failures {
    pub(crate) count: u64,
    pub(crate) last: Option<(Vec<u8>, Error)>,
    /// Keys whose values are damaged in the tier. Queries fail while there is one.
    pub(crate) unreadable: BTreeSet<Vec<u8>>,
}

impl Host {
    fn shows(&self, key: &[u8]) -> bool {
        self.scope.borrow().as_ref().is_none_or(|shows| shows(key))
    }
}

impl Index {
    pub(crate) fn new(definition: Rc<Definition>, host: Rc<Host>) -> Index {
        let mut index = Index {
            definition: definition.clone(),
            contents: Contents::default(),
            backlog: Backlog::default(),
            scan: None,
            old_fields: 0,
            uses: [0; 4],
            failures: Failures::default(),
            memory: 0,
            is_closed: false,
            queued: Queue::new(host.queued.clone()),
            host,
            rescoped: None,
            queries: Vec::new(),
            retired: DocSet::default(),
            revision: None,
            build: Build::start(0),
        };
        index.extend(definition);
        index
    }

    /// Adopts a definition with further fields. A scan must then read all keys again.
    pub(crate) fn extend(&mut self, definition: Rc<Definition>) {
        let is_rebuild = self.is_rebuilding();
        self.old_fields = self.ready_fields();
        self.measure(|contents, _| contents.add_fields(&definition));
        self.definition = definition;
        self.build = Build::start(self.memory);
        self.build.is_rebuild = is_rebuild;
    }

    pub(crate) fn running_scan(&self) -> Option<&Rc<Scan>> {
        self.scan.as_ref().filter(|scan| !scan.is_done())
    }

    pub(crate) fn is_scanning(&self) -> bool {
        self.running_scan().is_some()
    }

    /// Whether the index lacks documents that it had before a restart or a full resync.
    pub(crate) fn is_rebuilding(&self) -> bool {
        self.build.is_rebuild && self.is_scanning()
    }

    pub(crate) fn is_built(&self) -> bool {
        self.build.is_complete()
    }

    /// Returns the number of keys that the last scan has passed.
    pub(crate) fn scanned(&self) -> usize {
        self.scan.as_ref().map_or(0, |scan| scan.passed())
    }

    /// Returns how many fields, from the first on, cover all keys.
    pub(crate) fn ready_fields(&self) -> usize {
        if self.is_scanning() || self.has_failed() {
            self.old_fields
        } else {
            self.contents.fields.len()
        }
    }

    /// Whether [`Index::maintain`], after it has found no work, can continue once the tier or a graph file has been read.
    pub(crate) fn awaits_reads(&self) -> bool {
        self.backlog.len() > 0 || (!self.is_scanning() && self.has_work())
    }

    /// Whether changes have left work for [`Index::maintain`].
    pub(crate) fn has_work(&self) -> bool {
        self.backlog.len() > 0 || self.revision.is_some() || self.contents.unlinked_vectors() > 0
    }

    /// See [`Terms::order_until`].
    pub(crate) fn order_terms(&mut self, field: FieldId, end: TermId) -> bool {
        self.measure(|contents, _| contents.fields[field].terms_mut().order_until(end))
    }

    /// Notes that the index has existed before, with about the same keys.
    pub(crate) fn mark_as_rebuilt(&mut self) {
        self.build.is_rebuild = true;
    }

    pub(crate) fn has_failed(&self) -> bool {
        self.build.has_failed()
    }

    /// `keys` is the size of the database.
    pub(crate) fn check_memory(&mut self, memory: Option<MemoryUse>, keys: usize) -> Verdict {
        self.build.check(memory, self.memory, self.scanned(), keys)
    }

    /// Whether a document's record is older than its key's value.
    pub(crate) fn is_stale(&self, id: DocId) -> bool {
        self.queued.contains(id)
            || self
                .revision
                .as_ref()
                .is_some_and(|revision| revision.id == id)
    }

    pub(crate) fn close(&mut self) {
        self.is_closed = true;
        self.scan = None;
        self.backlog = Backlog::default();
        self.revision = None;
        self.queued.clear();
        self.discard_contents();
    }

    /// Closes the index, and returns an empty one with the same state of the build.
    pub(crate) fn replace(&mut self) -> Index {
        self.close();
        let mut empty = Index::new(self.definition.clone(), self.host.clone());
        empty.build = self.build;

        empty
    }

    fn discard_contents(&mut self) {
        self.host.pool.discard(
            std::mem::take(&mut self.contents),
            std::mem::take(&mut self.memory),
        );
    }

    pub(crate) fn start_rescoping(&mut self) {
        self.rescoped = Some(0);
    }

    /// Reports changes to a query for as long as it keeps the result.
    pub(crate) fn watch(&mut self) -> Rc<Changed> {
        let changed = Rc::new(RefCell::new(
            self.revision.iter().map(|revision| revision.id).collect(),
        ));
        self.queries.retain(|it| it.strong_count() > 0);
        self.queries.push(Rc::downgrade(&changed));
        changed
    }

    fn measure<T>(&mut self, change: impl FnOnce(&mut Contents, &Definition) -> T) -> T {
        let before = (self.host.allocated)();
        let result = change(&mut self.contents, &self.definition);
        self.memory = self
            .memory
            .saturating_add_signed((self.host.allocated)() - before);
        result
    }

    /// Brings a covered key up to date, or queues it if that would take long.
    pub(crate) fn key_changed(&mut self, key: &[u8], db: &Db) {
        if self.has_failed() {
            return;
        }
        let known = self.contents.documents.find(key);
        // A value is spilled only after its changes have been reported, so only the TTL of a cold key can have changed.
        let is_cold = db.tables.cold(key).is_some();
        match known {
            Some(id) if self.is_stale(id) => self.queue(key, db, Work::Write(0)),
            Some(id) if is_cold && self.contents.documents.entry(id).value.record.is_some() => {
                let deadline = db
                    .tables
                    .stored_expire_at(key)
                    .flatten()
                    .unwrap_or(i64::MAX);
                self.measure(|contents, _| contents.set_deadline(id, deadline));
            }
            // A replica had considered the key expired.
            Some(_) if is_cold => self.queue(key, db, Work::Write(0)),
            None if is_cold => {}
            _ => self.read_key(key, db, Long::Queue),
        }
    }

    fn queue(&mut self, key: &[u8], db: &Db, work: Work) {
        let known = self.contents.documents.find(key);
        if known.is_some_and(|id| self.queued.contains(id)) {
            return;
        }
        if self.queued.admits(work) && !self.backlog.is_full() {
            self.backlog.push(key);
            let id =
                known.unwrap_or_else(|| self.measure(|contents, _| contents.documents.insert(key)));
            self.retired.remove(id);
            self.queued.insert(id, work);
        } else {
            while self.continue_revision() {}
            self.read_key(key, db, Long::Start);
            while self.continue_revision() {}
        }
        self.host.waker.borrow().wake_by_ref();
    }

    /// Works on a stale document ahead of the backlog, until the slice is over. If its key has changed again during its
    /// revision, the work is finished at once, because a query could otherwise wait for ever.
    pub(crate) fn refresh(&mut self, id: DocId, db: &Db, pace: &Pace) {
        let mut is_contested = false;
        while self.is_stale(id) {
            let is_current = self
                .revision
                .as_ref()
                .is_some_and(|revision| revision.id == id);
            let was_overtaken = is_current && self.queued.contains(id);
            if !self.continue_revision() {
                self.read_key(
                    &self.contents.documents.entry(id).name.clone(),
                    db,
                    Long::Start,
                );
            }
            is_contested |= was_overtaken && self.revision.is_none();
            if !is_contested && pace.is_over() {
                return;
            }
        }
    }

    /// Returns whether there was a revision.
    fn continue_revision(&mut self) -> bool {
        let Some(mut revision) = self.revision.take() else {
            return false;
        };
        let id = revision.id;
        let is_visible = self.host.shows(&self.contents.documents.entry(id).name);
        self.revision = self.measure(|contents, _| {
            let is_complete = revision.step(contents);
            contents.set_visible(id, is_visible);
            (!is_complete).then_some(revision)
        });
        true
    }

    fn read_key(&mut self, key: &[u8], db: &Db, long: Long) {
        self.read_fetched_key(key, db, long, None);
    }

    /// `reads` defaults to those of the backlog.
    fn read_fetched_key(&mut self, key: &[u8], db: &Db, long: Long, reads: Option<&Reads>) {
        self.failures.unreadable.remove(key);
        let now_ms = self.host.now_ms.get();
        let stored = db
            .stored(key)
            .filter(|it| it.value.kind() == self.definition.kind);
        let deadline = stored.and_then(|it| it.expire_at).unwrap_or(i64::MAX);
        let thawed;
        let value = match stored.filter(|_| deadline > now_ms).map(|it| it.value) {
            Some(Stored::Cold(cold)) => {
                thawed = reads.unwrap_or(&self.backlog.reads).value(cold).ok();
                self.failures
                    .unreadable
                    .extend(thawed.is_none().then(|| key.to_vec()));
                thawed.as_ref().map(|it| it.as_value_ref())
            }
            Some(Stored::Compressed(compressed)) => {
                thawed = Some(compressed.expand());
                thawed.as_ref().map(|it| it.as_value_ref())
            }
            value => value.and_then(Stored::warm),
        };
        let document = value.and_then(|it| Document::new(it, now_ms));
        let definition = self.definition.clone();
        let outcome = document
            .as_ref()
            .map_or(Ok(None), |document| definition.read(key, document));
        let known = self.contents.documents.find(key);
        let old = known.and_then(|id| self.contents.documents.entry(id).value.record.as_ref());
        let work = revision::work_if_long(outcome.as_ref().ok().and_then(Option::as_ref), old);
        if let (Some(work), Long::Queue) = (work, long) {
            return self.queue(key, db, work);
        }
        let is_long = work.is_some();
        let inputs = outcome.unwrap_or_else(|error| {
            self.failures.count += 1;
            self.failures.last = Some((key.to_vec(), error));
            None
        });
        // An expired key keeps its number until it is deleted, since a primary may still extend its TTL.
        let has_expired = deadline <= now_ms;
        // A rejected hash can become a document when a field expires.
        let valid_until = document.as_ref().map_or(i64::MAX, Document::valid_until);
        let deadline = valid_until.min(if inputs.is_some() { deadline } else { i64::MAX });
        let is_needed = inputs.is_some() || deadline < i64::MAX || has_expired;
        if known.is_none() && !is_needed {
            return;
        }
        let is_visible = self.host.shows(key);
        let id = self.measure(|contents, definition| {
            let id = known.unwrap_or_else(|| contents.documents.insert(key));
            if !is_long {
                contents.replace(definition, id, inputs.as_ref(), |_| None);
                contents.set_visible(id, is_visible);
            }
            contents.set_deadline(id, deadline);
            id
        });
        if is_long {
            self.revision = Some(self.measure(|contents, _| {
                Revision::new(id, definition.clone(), inputs.as_ref(), contents)
            }));
        }
        self.report_change(id, is_needed);
    }

    /// Notifies the running queries, and frees the document's number unless it `is_needed`.
    fn report_change(&mut self, id: DocId, is_needed: bool) {
        self.queued.remove(id);
        self.queries
            .retain(|it| it.upgrade().map(|it| it.borrow_mut().insert(id)).is_some());
        self.retired.remove(id);
        if !is_needed && self.queries.is_empty() && !self.is_stale(id) {
            self.measure(|contents, _| contents.documents.remove(id));
        } else if !is_needed {
            self.retired.insert(id);
        }
    }

    /// Takes one step towards reflecting the backlog up to `mark`, and expiry up to `now_ms`. Returns whether there
    /// was work, or `Pending` while it must wait.
    pub(crate) fn catch_up(&mut self, db: &Db, mark: u64, now_ms: i64) -> Poll<bool> {
        // Later keys must not delay a query, or a steady stream of long documents would starve it.
        let is_late = self.backlog.has_passed(mark + 1) && self.contents.due(now_ms).is_none();
        if !is_late && self.continue_revision() {
            return Poll::Ready(true);
        }
        if let Some(first) = self.rescoped {
            self.rescope(first);
        } else if let Some(id) = self.contents.due(now_ms.min(self.host.now_ms.get())) {
            self.read_key(
                &self.contents.documents.entry(id).name.clone(),
                db,
                Long::Start,
            );
        } else if self.backlog.has_passed(mark) {
            return Poll::Ready(false);
        } else {
            let key = ready!(self.backlog.advance(db, &self.host.waker.borrow()));
            key.inspect(|key| self.read_key(key, db, Long::Start));
            self.backlog.release();
        }
        Poll::Ready(true)
    }

    fn rescope(&mut self, first: u32) {
        let (end, host) = (
            self.contents.documents.end().min(first + STEP),
            self.host.clone(),
        );
        self.measure(|contents, _| {
            for id in (first..end).map(DocId) {
                contents.set_visible(id, host.shows(&contents.documents.entry(id).name));
            }
        });
        self.rescoped = (end < self.contents.documents.end()).then_some(end);
    }

    /// Takes one step of background work. Returns whether there was any.
    pub(crate) fn maintain(&mut self, db: &Db) -> bool {
        self.catch_up(db, self.backlog.mark(), i64::MAX) == Poll::Ready(true)
            || self.reclaim()
            || (!self.is_scanning() && self.link_vector())
    }

    fn link_vector(&mut self) -> bool {
        let has_linked = self.measure(|contents, _| contents.link_vector());
        let unlinked = self.contents.unlinked_vectors();
        // Linking waits while a graph is restored from its file, and the build is not complete then.
        if has_linked || unlinked == 0 {
            self.build.record_link(unlinked);
        }
        has_linked
    }

    /// Frees the numbers that no query needs, and all memory once the last document is gone.
    fn reclaim(&mut self) -> bool {
        self.queries.retain(|it| it.strong_count() > 0);
        let documents = &self.contents.documents;
        if self.queries.is_empty() && documents.end() > STEP && documents.is_empty() {
            self.discard_contents();
            self.measure(Contents::add_fields);
        }
        let mut unused = self.retired.clone();
        self.queries
            .iter()
            .filter_map(Weak::upgrade)
            .for_each(|it| unused -= &*it.borrow());
        for id in unused.iter().take(STEP as usize) {
            self.retired.remove(id);
            self.measure(|contents, _| contents.documents.remove(id));
        }
        !unused.is_empty()
    }
}
