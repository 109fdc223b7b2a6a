//! Which cold values a request needs.

use almandine_catalog::databases::DatabaseSpec;
use almandine_catalog::{Args, KeyFlags, ValueUse, keys};
use almandine_storage::keyspace::tier::{Cold, Window};
use almandine_storage::{Databases, Db};

use crate::commands::{Command, table};
use crate::execution::Requests;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Need {
    Nothing,
    /// The value is replaced, and its ETag must be continued.
    Etag,
    Value,
}

impl Need {
    #[inline]
    pub(super) fn of(command: &Command, args: Args<'_>) -> Need {
        match command.value_use {
            ValueUse::Ignores => Need::Nothing,
            ValueUse::ReplacesOrReads(reads) if reads(args) => Need::Value,
            ValueUse::Replaces | ValueUse::ReplacesOrReads(_) => Need::Etag,
            ValueUse::Reads | ValueUse::ReadsOrDeclines | ValueUse::Converts => Need::Value,
        }
    }
}

/// Visits the keys whose cold values the request needs.
pub(super) fn for_each_cold<'a, 'd>(
    db: &'d Db,
    command: &Command,
    args: Args<'a>,
    mut visit: impl FnMut(&'a [u8], &'d Cold),
) {
    // If the keys cannot be extracted, the handler rejects the request.
    let _ = keys::for_each(command, args, |key| {
        let name = args
            .get(key.at)
            .filter(|_| !key.flags.contains(KeyFlags::NOT_KEY));
        if let Some((name, cold)) = name.and_then(|name| Some((name, db.tables.cold(name)?))) {
            match Need::of(command, args) {
                Need::Nothing => {}
                Need::Etag if !cold.has_etag() => {}
                Need::Etag | Need::Value => visit(name, cold),
            }
        }
    });
}

/// Collects the cold values of consecutive requests.
pub(super) struct Lookahead<'d> {
    dbs: &'d Databases,
    db: usize,
    window: Window,
    pub(super) wanted: Vec<&'d Cold>,
}

impl<'d> Lookahead<'d> {
    pub(super) fn new(dbs: &'d Databases, db: usize) -> Self {
        Lookahead {
            dbs,
            db,
            window: Window::default(),
            wanted: Vec::new(),
        }
    }

    pub(super) fn add(&mut self, command: &Command, args: Args<'_>) {
        if command.databases == DatabaseSpec::Selects {
            let index = args.integer(1).ok().and_then(|it| usize::try_from(it).ok());
            self.db = index.filter(|it| *it < self.dbs.count()).unwrap_or(self.db);
        }
        for_each_cold(&self.dbs[self.db], command, args, |_, cold| {
            self.window.admit(cold);
            self.wanted.push(cold);
        });
    }

    pub(super) fn add_unchecked(&mut self, args: Args<'_>) {
        let command = table::index()
            .resolve_with_original_names(args)
            .map(table::entry);
        if let Ok(command) = command
            && almandine_catalog::index::check_arity(command, args.len()).is_ok()
        {
            self.add(command, args);
        }
    }

    /// Returns the first values that fit into `memory`. A replay cannot be refused, so it reads the rest on the spot.
    pub(super) fn within(self, mut memory: u64) -> impl Iterator<Item = &'d Cold> {
        self.wanted.into_iter().map_while(move |cold| {
            memory = memory.checked_sub(cold.read_memory() as u64)?;
            Some(cold)
        })
    }

    /// Adds requests from `first` on until the window is full. Returns the index after the last one.
    pub(super) fn extend(&mut self, requests: Requests<'_>, first: usize) -> usize {
        let mut next = first;
        while next < requests.len() && !self.window.is_full() {
            self.add_unchecked(requests.args(next));
            next += 1;
        }
        next
    }
}
