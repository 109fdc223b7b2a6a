//! The indexes of a node, and their turns at background work. Neither a write nor a turn visits all of them.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::rc::Rc;
use std::time::Instant;

use almandine_storage::Db;

use crate::index::{Host, Index, MemoryUse, Prefixes, Scan, Verdict};
use crate::schema::Definition;

/// The scans that run in the background together. Further new indexes wait, and then share one.
const SCANS_MAX: usize = 4;
/// The idle indexes that a turn checks for expired documents and unused memory.
const SWEEP: usize = 16;
/// With more builds, their memory is checked less often, so that the average cost stays the same.
const BUILDS_PER_CHECK: usize = 128;

pub(super) type SharedIndex = Rc<RefCell<Index>>;

/// Whether a new index reads the existing keys.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum OldKeys {
    Read,
    Skip,
}

pub(super) struct Roster {
    host: Rc<Host>,
    /// The other members refer to an index by its position here.
    slots: Vec<Option<SharedIndex>>,
    free: Vec<usize>,
    by_name: BTreeMap<Vec<u8>, usize>,
    prefixes: Prefixes,
    scans: VecDeque<Rc<Scan>>,
    /// The indexes whose builds are running or have failed.
    unbuilt: BTreeSet<usize>,
    /// The indexes that may have background work.
    busy: RefCell<BTreeSet<usize>>,
    last_served: usize,
    turns: usize,
    memory_checks: usize,
}

impl Roster {
    pub(super) fn new(host: Rc<Host>) -> Roster {
        Roster {
            host,
            slots: Vec::new(),
            free: Vec::new(),
            by_name: BTreeMap::new(),
            prefixes: Prefixes::default(),
            scans: VecDeque::new(),
            unbuilt: BTreeSet::new(),
            busy: RefCell::default(),
            last_served: 0,
            turns: 0,
            memory_checks: 0,
        }
    }

    pub(super) fn len(&self) -> usize {
        self.by_name.len()
    }

    pub(super) fn prefixes(&self) -> &Prefixes {
        &self.prefixes
    }

    pub(super) fn slots(&self) -> &[Option<SharedIndex>] {
        &self.slots
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &SharedIndex> {
        self.slots.iter().flatten()
    }

    pub(super) fn unbuilt(&self) -> impl Iterator<Item = &SharedIndex> {
        self.unbuilt
            .iter()
            .filter_map(|slot| self.slots[*slot].as_ref())
    }

    pub(super) fn get(&self, name: &[u8]) -> Option<&SharedIndex> {
        self.slots[*self.by_name.get(name)?].as_ref()
    }

    /// Creates, extends, replaces or drops an index, so that it has this definition.
    pub(super) fn set(
        &mut self,
        name: &[u8],
        definition: Option<&Rc<Definition>>,
        old_keys: OldKeys,
    ) {
        let Some(definition) = definition else {
            return self.remove(name);
        };
        let index = match self.get(name).cloned() {
            Some(index) if index.borrow().definition == *definition => return,
            Some(index) if definition.extends(&index.borrow().definition) => {
                index.borrow_mut().extend(definition.clone());
                index
            }
            _ => self.insert(definition),
        };
        if old_keys == OldKeys::Read {
            Roster::scan_for(&mut self.scans, &index);
        }
        self.unbuilt.insert(self.by_name[name]);
    }

    fn insert(&mut self, definition: &Rc<Definition>) -> SharedIndex {
        self.remove(definition.name());
        let slot = self.free.pop().unwrap_or_else(|| {
            self.slots.push(None);
            self.slots.len() - 1
        });
        self.by_name.insert(definition.name().to_vec(), slot);
        self.prefixes.insert(slot, definition.prefixes());
        let index = Index::new(definition.clone(), self.host.clone());
        self.slots[slot].insert(Rc::new(index.into())).clone()
    }

    fn remove(&mut self, name: &[u8]) {
        if let Some(slot) = self.by_name.remove(name)
            && let Some(index) = self.slots[slot].take()
        {
            self.prefixes
                .remove(slot, index.borrow().definition.prefixes());
            self.unbuilt.remove(&slot);
            self.free.push(slot);
            index.borrow_mut().close();
        }
    }

    pub(super) fn clear(&mut self) {
        self.iter().for_each(|index| index.borrow_mut().close());
        *self = Roster::new(self.host.clone());
    }

    fn scan_for(scans: &mut VecDeque<Rc<Scan>>, index: &SharedIndex) {
        let scan = scans.pop_back_if(|scan| scan.is_open()).unwrap_or_default();
        scan.admit(index);
        scans.push_back(scan);
    }

    /// Gives every index a turn soon.
    pub(super) fn alert_all(&self) {
        self.busy.borrow_mut().extend(0..self.slots.len());
    }

    pub(super) fn key_changed(&self, key: &[u8], db: &Db) {
        for slot in self.prefixes.matching(key) {
            if let Some(index) = &self.slots[slot] {
                let mut index = index.borrow_mut();
                index.key_changed(key, db);
                if index.has_work() {
                    self.busy.borrow_mut().insert(slot);
                }
            }
        }
    }

    /// Suspends, fails or restarts builds. Returns whether they are suspended.
    pub(super) fn check_memory(&mut self, mut memory: Option<MemoryUse>, keys: usize) -> bool {
        self.memory_checks += 1;
        if !self
            .memory_checks
            .is_multiple_of(1 + self.unbuilt.len() / BUILDS_PER_CHECK)
        {
            return self.host.lacks_memory.get();
        }
        let mut is_suspended = false;
        for slot in &self.unbuilt {
            let Some(index) = &mut self.slots[*slot] else {
                continue;
            };
            let verdict = index.borrow_mut().check_memory(memory, keys);
            is_suspended |= verdict == Verdict::Pause;
            if verdict == Verdict::Replace {
                if let Some(memory) = &mut memory {
                    memory.used = memory.used.saturating_sub(index.borrow().memory);
                }
                let replacement = index.borrow_mut().replace();
                *index = Rc::new(replacement.into());
                if !index.borrow().has_failed() {
                    Roster::scan_for(&mut self.scans, index);
                }
            }
        }
        is_suspended
    }

    /// Does at least one step of background work, if there is any. Returns whether more may remain at `until`.
    pub(super) fn maintain(&mut self, db: &Db, until: Instant) -> bool {
        self.turns += 1;
        let slots = self.slots.len();
        let swept = (0..SWEEP.min(slots)).map(|at| (self.turns * SWEEP + at) % slots);
        self.busy.get_mut().extend(swept);
        // The two kinds of work alternate, so that neither starves.
        (self.turns.is_multiple_of(2) && !self.scans.is_empty() && self.serve_busy(db, until))
            || self.advance_scans(db, until)
            || self.serve_busy(db, until)
    }

    fn advance_scans(&mut self, db: &Db, until: Instant) -> bool {
        loop {
            let before = self.scans.len();
            // Each member holds a reference.
            self.scans
                .retain(|scan| !scan.is_done() && Rc::strong_count(scan) > 1);
            if self.scans.len() < before {
                self.busy.get_mut().extend(&self.unbuilt);
            }
            let running = self.scans.len().min(SCANS_MAX);
            for at in 0..running {
                let scan = &self.scans[(self.turns / 2 + at) % running];
                while !scan.is_done() && scan.step(db, &self.host).is_ready() {
                    if Instant::now() >= until {
                        return true;
                    }
                }
            }
            if !self.scans.iter().any(|scan| scan.is_done()) {
                return false;
            }
        }
    }

    fn serve_busy(&mut self, db: &Db, until: Instant) -> bool {
        let busy = self.busy.get_mut();
        for _ in 0..busy.len() {
            let Some(&slot) = busy.range(self.last_served + 1..).next().or(busy.first()) else {
                break;
            };
            self.last_served = slot;
            if let Some(index) = &self.slots[slot] {
                let mut index = index.borrow_mut();
                while index.maintain(db) {
                    if Instant::now() >= until {
                        return true;
                    }
                }
                if index.is_built() {
                    self.unbuilt.remove(&slot);
                }
                if index.awaits_reads() {
                    continue;
                }
            }
            busy.remove(&slot);
        }
        false
    }
}
