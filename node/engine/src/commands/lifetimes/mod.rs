//! TTLs of hash fields and set members, together called elements here.
//!
//! ```text
//!   expire.rs   HEXPIRE, SEXPIRE and their variants; HPERSIST, SPERSIST
//!   query.rs    HTTL, STTL and their variants
//!   options.rs  option parsing
//! ```

pub(super) mod ask;
pub(super) mod expire;
pub(super) mod options;

use almandine_catalog::Fault;
use almandine_catalog::events::Class;
use almandine_storage::{Db, Hash, Rng, Set, Thresholds};

use super::Call;

/// Whether a command operates on hash fields or set members.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Parts {
    Fields,
    Members,
}

/// A collection whose elements can have TTLs.
pub(super) enum Holder<'a> {
    Hash(&'a mut Hash),
    Set(&'a mut Set),
}

/// The keyspace event names and propagated commands for one kind of element.
pub(super) struct Names {
    class: Class,
    expire: &'static str,
    persist: &'static str,
    delete: &'static str,
    journal_expire: &'static [u8],
    journal_persist: &'static [u8],
    journal_delete: &'static [u8],
}

const OF_FIELDS: Names = Names {
    class: Class::HASH,
    expire: "hexpire",
    persist: "hpersist",
    delete: "hdel",
    journal_expire: b"HPEXPIREAT",
    journal_persist: b"HPERSIST",
    journal_delete: b"HDEL",
};

const OF_MEMBERS: Names = Names {
    class: Class::SET,
    expire: "sexpire",
    persist: "spersist",
    delete: "srem",
    journal_expire: b"SPEXPIREAT",
    journal_persist: b"SPERSIST",
    journal_delete: b"SREM",
};

impl Parts {
    /// Returns the keyword that precedes the elements in a request.
    fn word(self) -> &'static str {
        match self {
            Parts::Fields => "FIELDS",
            Parts::Members => "MEMBERS",
        }
    }

    /// Returns the singular noun for error messages.
    fn one(self) -> &'static str {
        match self {
            Parts::Fields => "field",
            Parts::Members => "member",
        }
    }

    fn names(self) -> &'static Names {
        match self {
            Parts::Fields => &OF_FIELDS,
            Parts::Members => &OF_MEMBERS,
        }
    }

    /// Looks up the collection for writing.
    pub(super) fn holder<'d>(
        self,
        db: &'d mut Db,
        key: &[u8],
    ) -> Result<Option<Holder<'d>>, Fault> {
        Ok(match self {
            Parts::Fields => db.hash_mut(key)?.map(Holder::Hash),
            Parts::Members => db.set_mut(key)?.map(Holder::Set),
        })
    }
}

impl Holder<'_> {
    /// Returns an element's expiry time: `None` if the element is missing, `Some(None)` if it has no TTL.
    pub(super) fn time(&self, part: &[u8]) -> Option<Option<i64>> {
        match self {
            Holder::Hash(hash) => hash.time(part),
            Holder::Set(set) => set.time(part),
        }
    }

    fn set_time(&mut self, part: &[u8], time: Option<i64>, limits: &Thresholds, rng: &mut Rng) {
        match self {
            Holder::Hash(hash) => hash.set_time(part, time),
            Holder::Set(set) => set.set_time(part, time, limits, rng),
        }
    }

    fn remove(&mut self, part: &[u8]) -> bool {
        match self {
            Holder::Hash(hash) => hash.remove(part),
            Holder::Set(set) => set.remove(part),
        }
    }
}

/// Records that `deleted` elements were removed from the key at argument 1, and deletes the key if it is now empty.
/// `elements` is needed only if [`super::Changes::names_fields`].
pub(super) fn deleted_parts(call: &mut Call<'_>, parts: Parts, deleted: usize, named: &[&[u8]]) {
    let (key, names) = (call.args.at(1), parts.names());
    if deleted > 0 {
        call.changes
            .modified_by(deleted, call.db, key, names.class, names.delete);
        if parts == Parts::Fields {
            call.changes.about(named.iter().copied());
        }
        let db = &mut call.dbs[call.db];
        if db.remove_if_empty(key) {
            call.changes.notify(call.db, key, Class::GENERIC, "del");
        } else if db.timed_keys() > 0 {
            db.note_times(key);
        }
    }
}
