//! TTLs of hash fields and of the members of sets and sorted sets, together called elements here.

pub(super) mod entries;
pub(super) mod expire;
pub(super) mod options;
pub(super) mod query;

use almandine_catalog::CommandError;
use almandine_catalog::events::Class;
use almandine_storage::{Db, Hash, Rng, Set, Thresholds, Zset};

use crate::Call;

/// Whether a command operates on hash fields, set members or sorted set members.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ElementKind {
    Fields,
    Members,
    SortedMembers,
}

/// A collection whose elements can have TTLs.
pub(super) enum CollectionMut<'a> {
    Hash(&'a mut Hash),
    Set(&'a mut Set),
    Zset(&'a mut Zset),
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

const HASH_NAMES: Names = Names {
    class: Class::HASH,
    expire: "hexpire",
    persist: "hpersist",
    delete: "hdel",
    journal_expire: b"HPEXPIREAT",
    journal_persist: b"HPERSIST",
    journal_delete: b"HDEL",
};

const SET_NAMES: Names = Names {
    class: Class::SET,
    expire: "sexpire",
    persist: "spersist",
    delete: "srem",
    journal_expire: b"SPEXPIREAT",
    journal_persist: b"SPERSIST",
    journal_delete: b"SREM",
};

const ZSET_NAMES: Names = Names {
    class: Class::ZSET,
    expire: "zexpire",
    persist: "zpersist",
    delete: "zrem",
    journal_expire: b"ZPEXPIREAT",
    journal_persist: b"ZPERSIST",
    journal_delete: b"ZREM",
};

impl ElementKind {
    /// Returns the keyword that precedes the elements in a request.
    fn keyword(self) -> &'static str {
        match self {
            ElementKind::Fields => "FIELDS",
            ElementKind::Members | ElementKind::SortedMembers => "MEMBERS",
        }
    }

    /// Returns the singular noun for error messages.
    fn noun(self) -> &'static str {
        match self {
            ElementKind::Fields => "field",
            ElementKind::Members | ElementKind::SortedMembers => "member",
        }
    }

    fn names(self) -> &'static Names {
        match self {
            ElementKind::Fields => &HASH_NAMES,
            ElementKind::Members => &SET_NAMES,
            ElementKind::SortedMembers => &ZSET_NAMES,
        }
    }

    /// Fails if the key has another type. That error takes precedence over those in the arguments.
    pub(super) fn check_type(self, db: &mut Db, key: &[u8]) -> Result<(), CommandError> {
        self.collection_mut(db, key, []).map(drop)
    }

    /// Looks up the collection for a write to `elements`.
    fn collection_mut<'d, 'e>(
        self,
        db: &'d mut Db,
        key: &[u8],
        elements: impl IntoIterator<Item = &'e [u8]>,
    ) -> Result<Option<CollectionMut<'d>>, CommandError> {
        Ok(match self {
            ElementKind::Fields => db
                .elements(key, elements)
                .get_mut::<Hash>()?
                .map(CollectionMut::Hash),
            ElementKind::Members => db
                .elements(key, elements)
                .get_mut::<Set>()?
                .map(CollectionMut::Set),
            ElementKind::SortedMembers => db.get_mut::<Zset>(key)?.map(CollectionMut::Zset),
        })
    }
}

impl CollectionMut<'_> {
    /// Returns an element's expiry time: `None` if the element is missing, `Some(None)` if it has no TTL.
    pub(super) fn expire_at(&self, element: &[u8]) -> Option<Option<i64>> {
        match self {
            CollectionMut::Hash(hash) => hash.expiry(element),
            CollectionMut::Set(set) => set.expiry(element),
            CollectionMut::Zset(zset) => zset.expiry(element),
        }
    }

    fn set_expire_at(
        &mut self,
        element: &[u8],
        expire_at: Option<i64>,
        limits: &Thresholds,
        rng: &mut Rng,
    ) {
        match self {
            CollectionMut::Hash(hash) => hash.set_expiry(element, expire_at),
            CollectionMut::Set(set) => set.set_expiry(element, expire_at, limits, rng),
            CollectionMut::Zset(zset) => zset.set_expiry(element, expire_at, limits, rng),
        }
    }

    fn remove(&mut self, element: &[u8]) -> bool {
        match self {
            CollectionMut::Hash(hash) => hash.remove(element),
            CollectionMut::Set(set) => set.remove(element),
            CollectionMut::Zset(zset) => zset.remove(element).is_some(),
        }
    }
}

/// Records that `deleted` elements were removed from the key at argument 1, and deletes the key if it is now empty.
/// `elements` may be empty unless keyspace notifications name the affected hash fields, called subkeys.
pub(super) fn record_removed(
    call: &mut Call<'_>,
    kind: ElementKind,
    deleted: usize,
    elements: &[&[u8]],
) {
    let (key, names) = (call.args.at(1), kind.names());
    if deleted > 0 {
        call.changes
            .modified_by(deleted, call.db, key, names.class, names.delete);
        if kind == ElementKind::Fields {
            call.changes.set_subkeys(elements.iter().copied());
        }
        let db = &mut *call.keys;
        if db.remove_if_empty(key) {
            call.changes.notify(call.db, key, Class::GENERIC, "del");
        } else if !db.field_expiry.is_empty() {
            db.update_field_expiry(key);
        }
    }
}
