//! One pass over all keys, which builds any number of indexes.

use std::cell::{Cell, RefCell};
use std::rc::{Rc, Weak};
use std::task::{Poll, ready};

use almandine_storage::{Db, Hash, Kind, ValueRef};

use super::backlog::{BATCH, Backlog};
use super::{Host, Index, Long, Prefixes};
use crate::schema::Type;

#[derive(Default)]
pub(crate) struct Scan {
    stage: Cell<Stage>,
    /// The number of keys that the cursor has passed.
    passed: Cell<usize>,
    work: RefCell<Work>,
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Stage {
    /// Indexes can still join.
    #[default]
    Open,
    At(u64),
    /// Only queued keys remain.
    Draining,
    Done,
}

#[derive(Default)]
struct Work {
    members: Vec<Member>,
    prefixes: Prefixes,
    backlog: Backlog,
    key: Vec<u8>,
    /// The members that have yet to read `key`.
    readers: Vec<usize>,
}

struct Member {
    index: Weak<RefCell<Index>>,
    kind: Kind,
    /// The hash field with a vector, if there is one.
    vector: Option<Vec<u8>>,
}

impl Work {
    /// Indexing a vector takes so little work that waiting for memory would dominate.
    fn prefetch_vectors(&self, db: &Db) {
        let fields = self.backlog.keys().filter_map(|key| {
            let field = self
                .prefixes
                .matching(key)
                .find_map(|at| self.members[at].vector.as_deref())?;
            match db.stored(key)?.value.warm()? {
                ValueRef::Hash(hash) => Some((hash, field)),
                _ => None,
            }
        });
        Hash::prefetch(&Vec::from_iter(fields));
    }
}

impl Scan {
    pub(crate) fn is_open(&self) -> bool {
        self.stage.get() == Stage::Open
    }

    pub(crate) fn is_done(&self) -> bool {
        self.stage.get() == Stage::Done
    }

    pub(super) fn passed(&self) -> usize {
        self.passed.get()
    }

    /// Adds an index, which leaves any other scan.
    pub(crate) fn admit(self: &Rc<Self>, member: &Rc<RefCell<Index>>) {
        assert!(self.is_open(), "the index would miss keys");
        let mut index = member.borrow_mut();
        let work = &mut *self.work.borrow_mut();
        if !self.builds(&index) {
            work.prefixes
                .insert(work.members.len(), index.definition.prefixes());
            let vector = index
                .definition
                .fields
                .iter()
                .find(|field| matches!(field.kind, Type::Vector(_)));
            work.members.push(Member {
                index: Rc::downgrade(member),
                kind: index.definition.kind,
                vector: vector.map(|field| field.selector.text.clone()),
            });
            index.scan = Some(self.clone());
        }
    }

    fn builds(&self, index: &Index) -> bool {
        index
            .scan
            .as_deref()
            .is_some_and(|scan| std::ptr::eq(scan, self))
    }

    /// Takes one step, unless it must wait for memory or the tier. No index may be borrowed.
    pub(crate) fn step(&self, db: &Db, host: &Host) -> Poll<()> {
        let work = &mut *self.work.borrow_mut();
        if host.lacks_memory.get() {
            return Poll::Pending;
        }
        if work.readers.is_empty() {
            work.backlog.release();
            if work.backlog.len() == 0 {
                self.list_keys(work, db);
                work.prefetch_vectors(db);
                return Poll::Ready(());
            }
            if let Some(key) = ready!(work.backlog.advance(db, &host.waker.borrow())) {
                work.readers.extend(work.prefixes.matching(&key));
                work.key = key;
            }
        }
        if let Some(member) = work
            .readers
            .last()
            .and_then(|at| work.members[*at].index.upgrade())
            && let mut index = member.borrow_mut()
            && self.builds(&index)
        {
            if index.continue_revision() {
                return Poll::Ready(());
            }
            index.read_fetched_key(&work.key, db, Long::Start, Some(&work.backlog.reads));
        }
        work.readers.pop();
        Poll::Ready(())
    }

    fn list_keys(&self, work: &mut Work, db: &Db) {
        let mut cursor = match self.stage.get() {
            Stage::Open => 0,
            Stage::At(cursor) => cursor,
            Stage::Draining | Stage::Done => {
                *work = Work::default();
                return self.stage.set(Stage::Done);
            }
        };
        for _ in 0..BATCH {
            cursor = db.scan_stored(cursor, &mut |stored| {
                self.passed.update(|count| count + 1);
                if work
                    .prefixes
                    .matching(stored.key)
                    .any(|at| work.members[at].kind == stored.value.kind())
                {
                    work.backlog.push(stored.key);
                }
            });
            if cursor == 0 || work.backlog.len() >= BATCH {
                break;
            }
        }
        self.stage.set(if cursor == 0 {
            Stage::Draining
        } else {
            Stage::At(cursor)
        });
    }
}
