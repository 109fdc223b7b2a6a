//! One index, which follows the keys that its definition covers.

mod backlog;
mod contents;
mod dictionary;
mod field;
mod id_set;
mod record;
mod terms;
mod vectors;

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::rc::{Rc, Weak};
use std::task::{Poll, Waker, ready};

use almandine_storage::{Db, ValueRef};
use roaring::RoaringBitmap;

use self::backlog::Backlog;
pub(crate) use self::contents::Contents;
pub(crate) use self::field::Values;
pub(crate) use self::id_set::Union;
pub(crate) use self::record::{GAP, Record};
pub(crate) use self::terms::Terms;
pub(crate) use self::vectors::Approximation;
use crate::error::Error;
use crate::memory::Pool;
use crate::schema::{Definition, Document, Input};

/// Documents per step of background work that does not read keys.
const STEP: u32 = 512;

/// Tells the keys that queries may see from copies of another shard's keys.
pub type Scope = Rc<dyn Fn(&[u8]) -> bool>;

/// The documents that have changed since a query started.
pub(crate) type Changed = RefCell<RoaringBitmap>;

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
}

pub(crate) struct Index {
    pub(crate) definition: Rc<Definition>,
    pub(crate) contents: Contents,
    pub(crate) backlog: Backlog,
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
    retired: RoaringBitmap,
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
            failures: Failures::default(),
            memory: 0,
            is_closed: false,
            host,
            rescoped: None,
            queries: Vec::new(),
            retired: RoaringBitmap::new(),
        };
        index.extend(definition);
        index
    }

    /// Adopts a definition with further fields, and reads all keys again.
    pub(crate) fn extend(&mut self, definition: Rc<Definition>) {
        self.measure(|contents, _| contents.add_fields(&definition));
        self.definition = definition;
        self.backlog.start_scan();
    }

    pub(crate) fn close(&mut self) {
        self.is_closed = true;
        self.backlog = Backlog::default();
        self.discard_contents();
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
        let changed = Rc::default();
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

    /// Brings a covered key up to date, or queues it if its value is cold.
    pub(crate) fn key_changed(&mut self, key: &[u8], db: &Db) {
        if db.cold(key).is_none() || !self.backlog.push(key) {
            self.read_key(key, db);
        }
    }

    fn read_key(&mut self, key: &[u8], db: &Db) {
        self.failures.unreadable.remove(key);
        let now_ms = self.host.now_ms.get();
        let stored = db
            .stored(key)
            .filter(|it| it.value.kind() == self.definition.kind);
        let deadline = stored.and_then(|it| it.expire_at).unwrap_or(i64::MAX);
        let thawed;
        let value = match stored.filter(|_| deadline > now_ms).map(|it| it.value) {
            Some(ValueRef::Cold(cold)) => {
                thawed = self.backlog.reads.value(cold).ok();
                self.failures
                    .unreadable
                    .extend(thawed.is_none().then(|| key.to_vec()));
                thawed.as_ref().map(|it| it.as_value_ref())
            }
            value => value,
        };
        let Some(document) = value.and_then(|it| Document::new(it, now_ms)) else {
            return self.store(key, None, i64::MAX);
        };
        let inputs = self
            .definition
            .read(key, &document)
            .unwrap_or_else(|error| {
                self.failures.count += 1;
                self.failures.last = Some((key.to_vec(), error));
                None
            });
        // A rejected hash can become a document when a field expires.
        let deadline =
            document
                .valid_until()
                .min(if inputs.is_some() { deadline } else { i64::MAX });
        self.store(key, inputs.as_deref(), deadline);
    }

    fn store(&mut self, key: &[u8], inputs: Option<&[Option<Input<'_>>]>, deadline: i64) {
        let (known, is_needed) = (
            self.contents.documents.find(key),
            inputs.is_some() || deadline < i64::MAX,
        );
        if known.is_none() && !is_needed {
            return;
        }
        let is_visible = self.host.shows(key);
        let id = self.measure(|contents, definition| {
            let id = known.unwrap_or_else(|| contents.documents.insert(key));
            contents.replace(definition, id, inputs);
            contents.set_visible(id, is_visible);
            contents.set_deadline(id, deadline);
            id
        });
        self.queries
            .retain(|it| it.upgrade().map(|it| it.borrow_mut().insert(id)).is_some());
        self.retired.remove(id);
        if !is_needed && self.queries.is_empty() {
            self.measure(|contents, _| contents.documents.remove(id));
        } else if !is_needed {
            self.retired.insert(id);
        }
    }

    /// Takes one step towards reflecting the backlog up to `mark`, and expiry up to `now_ms`. Returns whether there
    /// was work, or `Pending` while it must wait.
    pub(crate) fn catch_up(&mut self, db: &Db, mark: u64, now_ms: i64) -> Poll<bool> {
        if let Some(first) = self.rescoped {
            self.rescope(first);
        } else if let Some(id) = self.contents.due(now_ms.min(self.host.now_ms.get())) {
            self.read_key(&self.contents.documents.entry(id).name.clone(), db);
        } else if self.backlog.has_passed(mark) {
            return Poll::Ready(false);
        } else if self.backlog.is_scanning() && self.host.lacks_memory.get() {
            return Poll::Pending;
        } else {
            let key = ready!(
                self.backlog
                    .advance(db, &self.definition, &self.host.waker.borrow())
            );
            key.inspect(|key| self.read_key(key, db));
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
            for id in first..end {
                contents.set_visible(id, host.shows(&contents.documents.entry(id).name));
            }
        });
        self.rescoped = (end < self.contents.documents.end()).then_some(end);
    }

    /// Takes one step of background work. Returns whether there was any.
    pub(crate) fn maintain(&mut self, db: &Db) -> bool {
        self.catch_up(db, self.backlog.mark(), i64::MAX) == Poll::Ready(true)
            || self.reclaim()
            || self.measure(|contents, _| contents.link_vector())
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
