//! File descriptors, and the epoll instances that watch them.

use std::collections::{BTreeMap, BTreeSet};
use std::mem;

use libc::EBADF;

use super::network::SocketId;
use super::threads::{Signal, Threads};
use super::{HostId, Outcome};

pub(super) type Fd = i32;
/// Numbers start above the real ones and are never reused, so a call that is not simulated fails with EBADF.
const FIRST: Fd = 1000;

/// What a descriptor refers to.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Object {
    /// An index into the kernel's open files.
    File(usize),
    Socket(SocketId),
    /// These two are identified by their first descriptor.
    Epoll(Fd),
    Waker(Fd),
}

#[derive(Default)]
pub(super) struct Descriptors {
    issued: Fd,
    open: BTreeMap<Fd, (HostId, Object)>,
    references: BTreeMap<Object, usize>,
    /// For each object, the interests by epoll instance and descriptor: a duplicate has its own. All are edge-triggered.
    watchers: BTreeMap<Object, BTreeMap<(Object, Fd), libc::epoll_event>>,
    /// For each epoll instance, the objects that have changed since its last wait.
    changed: BTreeMap<Object, BTreeSet<Object>>,
}

impl Descriptors {
    pub(super) fn add(&mut self, host: HostId, object: impl FnOnce(Fd) -> Object) -> Fd {
        let fd = FIRST + self.issued;
        let object = object(fd);
        self.issued += 1;
        self.open.insert(fd, (host, object));
        *self.references.entry(object).or_default() += 1;
        fd
    }

    pub(super) fn get(&self, fd: Fd) -> Outcome<Object> {
        self.open.get(&fd).map(|(_, object)| *object).ok_or(EBADF)
    }

    /// Returns the object if this was its last descriptor.
    pub(super) fn remove(&mut self, fd: Fd) -> Option<Object> {
        let (_, object) = self.open.remove(&fd)?;
        let count = self.references.remove(&object)? - 1;
        if count > 0 {
            self.references.insert(object, count);
            return None;
        }
        self.watchers.remove(&object);
        Some(object)
    }

    pub(super) fn of_host(&self, host: HostId) -> Vec<Fd> {
        self.open
            .iter()
            .filter(|(_, (owner, _))| *owner == host)
            .map(|(fd, _)| *fd)
            .collect()
    }

    pub(super) fn watch(
        &mut self,
        epoll: Object,
        fd: Fd,
        object: Object,
        interest: Option<libc::epoll_event>,
    ) {
        let watchers = self.watchers.entry(object).or_default();
        match interest {
            Some(interest) => watchers.insert((epoll, fd), interest),
            None => watchers.remove(&(epoll, fd)),
        };
    }

    /// Wakes the threads that wait for `object`, directly or through epoll.
    pub(super) fn notify(&mut self, object: Object, threads: &mut Threads) {
        threads.wake(Signal::Ready(object), usize::MAX);
        for &(epoll, _) in self
            .watchers
            .get(&object)
            .into_iter()
            .flat_map(BTreeMap::keys)
        {
            self.changed.entry(epoll).or_default().insert(object);
            threads.wake(Signal::Ready(epoll), usize::MAX);
        }
    }

    pub(super) fn take_changed(
        &mut self,
        epoll: Object,
    ) -> impl Iterator<Item = (Object, libc::epoll_event)> {
        let changed = self
            .changed
            .get_mut(&epoll)
            .map(mem::take)
            .unwrap_or_default();
        changed
            .into_iter()
            .filter_map(|object| self.watchers.get_key_value(&object))
            .flat_map(move |(&object, interests)| {
                let own = interests.range((epoll, 0)..(epoll, Fd::MAX));
                own.map(move |(_, &interest)| (object, interest))
            })
    }
}
