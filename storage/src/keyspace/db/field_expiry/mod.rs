//! Expiry of hash fields and of the members of sets and sorted sets, all called fields here.
//!
//! Each key with field TTLs is indexed at or before its earliest field expiry, so expired fields are found without
//! scanning. Callers that change field TTLs must call [`Db::update_field_expiry`]; inserted and removed keys are
//! handled automatically.

use std::collections::{BTreeMap, BTreeSet};

use super::Db;
use crate::formats::rdb;
use crate::keyspace::entry::Entry;
use crate::keyspace::tables::Tables;
use crate::primitives::tree::Tree;
use crate::{Hash, Kind, Rng, Value, ValueRef};

/// Maximum fields that one lookup expires.
const LAZY_EXPIRE_MAX: usize = 1000;

/// The indexed expiry and the key's hash. Storing a copy of the key would double the memory.
type Record = (i64, u64);

/// Keys with field TTLs, ordered by expiry.
#[derive(Debug, Default)]
pub struct FieldExpiryIndex {
    /// One tree per slot, so that hidden slots can be skipped. Without per-slot tables, everything is in slot 0.
    slots: BTreeMap<u16, Tree<Record>>,
    /// The earliest expiry of each slot.
    order: BTreeSet<(i64, u16)>,
    len: usize,
    /// Whether any set has had member TTLs.
    has_had_sets: bool,
    /// Set while lent: the updates to apply to the real index. `order` and `len` are then only bounds.
    deferred: Option<Vec<Update>>,
    /// The sorted sets that have, or have had, enough TTLs to fill [`LAZY_EXPIRE_MAX`] buckets.
    large_zsets: BTreeSet<Vec<u8>>,
}

/// The arguments of [`FieldExpiryIndex::update`].
type Update = (u16, u64, Option<i64>, Option<i64>);

/// Hash fields or set members that were removed because they expired.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ExpiredFields {
    pub key: Vec<u8>,
    pub kind: Kind,
    pub fields: Vec<Vec<u8>>,
    /// Whether the key was deleted because no fields remain.
    pub key_deleted: bool,
}

impl FieldExpiryIndex {
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Passes the current time to a hash or set, so that it hides expired fields.
    #[inline]
    pub(super) fn set_clock(&self, entry: &mut Entry, now_ms: i64) {
        if !self.is_empty()
            && let Some(hash) = fields_of(entry)
        {
            hash.set_clock(now_ms);
        }
    }

    /// Returns the number of keys with field TTLs.
    pub fn len(&self) -> usize {
        self.len
    }

    /// Returns a lower bound on all field expiries, as Unix time in milliseconds.
    fn next_due(&self) -> Option<i64> {
        self.order.first().map(|(time, _)| *time)
    }

    /// Returns whether any field may have expired. Usually none has.
    #[inline]
    fn may_be_due(&self, now_ms: i64) -> bool {
        !self.is_empty() && self.next_due().is_some_and(|time| time <= now_ms)
    }

    /// Returns the RDB version that field TTLs require, if any.
    pub(super) fn rdb_version(&self) -> Option<u32> {
        let for_sets = self.has_had_sets.then_some(rdb::VERSION_WITH_MEMBER_TTL);
        for_sets.max((!self.is_empty()).then_some(rdb::VERSION_WITH_FIELD_TTL))
    }

    /// Indexes a key at exactly its earliest field expiry.
    fn reindex(&mut self, tables: &mut Tables<Entry>, key: &[u8]) {
        self.reindex_unless(tables, key, |indexed_expiry, time| indexed_expiry == time);
    }

    /// Indexes a key at its earliest field expiry, unless `can_keep` accepts the current record.
    fn reindex_unless(
        &mut self,
        tables: &mut Tables<Entry>,
        key: &[u8],
        can_keep: impl Fn(i64, i64) -> bool,
    ) {
        let hash = tables.hash(key);
        let slot = tables.table_slot(hash).unwrap_or(0);
        let Some(entry) = tables.get_mut_hashed(hash, key) else {
            return;
        };
        let kind = entry.kind();
        if let Some(value) = fields_of(entry) {
            let (indexed_expiry, time) = (value.indexed_expiry(), value.min_expiry());
            let is_valid = match (indexed_expiry, time) {
                (Some(indexed_expiry), Some(time)) => can_keep(indexed_expiry, time),
                _ => indexed_expiry == time,
            };
            if !is_valid {
                value.replace_indexed_expiry(time);
                self.update(slot, hash, indexed_expiry, time);
            }
            self.has_had_sets |= kind == Kind::Set && time.is_some();
        }
    }

    /// Removes a key from the index before its value is replaced.
    #[inline]
    pub(super) fn unindex_key(&mut self, tables: &mut Tables<Entry>, hash: u64, key: &[u8]) {
        if !self.is_empty()
            && let Some(value) = fields_at(tables, hash, key)
            && let Some(time) = value.replace_indexed_expiry(None)
        {
            let slot = tables.table_slot(hash).unwrap_or(0);
            self.update(slot, hash, Some(time), None);
        }
    }

    /// Moves a key from expiry `old` to `new`; `None` means not indexed.
    fn update(&mut self, slot: u16, hash: u64, old: Option<i64>, new: Option<i64>) {
        if let Some(deferred) = &mut self.deferred {
            self.len += 1;
            self.order.extend(new.map(|time| (time, 0)));
            return deferred.push((slot, hash, old, new));
        }
        let hashes = self.slots.entry(slot).or_default();
        let (before, first) = (hashes.len(), earliest(hashes));
        if let Some(record) = old.map(|time| (time, hash)) {
            let removed = hashes.remove(|other| *other < record);
            debug_assert_eq!(removed, Some(record));
        }
        if let Some(record) = new.map(|time| (time, hash)) {
            hashes.insert(record, |other| *other < record);
        }
        self.len = self.len + hashes.len() - before;
        let new_first = earliest(hashes);
        if new_first.is_none() {
            self.slots.remove(&slot);
        }
        if first != new_first {
            if let Some(time) = first {
                self.order.remove(&(time, slot));
            }
            self.order.extend(new_first.map(|time| (time, slot)));
        }
    }

    /// Returns the earliest record if it is due, ignoring slots that are hidden from clients because another shard owns
    /// them.
    fn first_due(&self, now_ms: i64, tables: &Tables<Entry>) -> Option<Record> {
        let mut due = self.order.iter().take_while(|(time, _)| *time <= now_ms);
        let (_, slot) = due.find(|(_, slot)| !tables.is_hidden(*slot))?;
        self.slots.get(slot)?.get(0)
    }

    /// Returns the index for lent key groups, which only collects updates.
    pub(super) fn lend(&self) -> Self {
        FieldExpiryIndex {
            order: self.order.first().copied().into_iter().collect(),
            len: self.len,
            deferred: Some(Vec::new()),
            ..Self::default()
        }
    }

    /// Applies the updates that `lent` has collected.
    pub(super) fn take_back(&mut self, lent: Self) {
        self.has_had_sets |= lent.has_had_sets;
        self.large_zsets.extend(lent.large_zsets);
        for (slot, hash, old, new) in lent.deferred.into_iter().flatten() {
            self.update(slot, hash, old, new);
        }
    }
}

fn earliest(hashes: &Tree<Record>) -> Option<i64> {
    hashes.get(0).map(|(time, _)| time)
}

/// Returns the hash that stores an entry's field TTLs, if any.
fn fields_of(entry: &mut Entry) -> Option<&mut Hash> {
    match entry.kind() {
        Kind::Hash => entry.hash_mut(),
        Kind::Set => entry.set_mut()?.backing_hash_mut(),
        Kind::Zset => entry.zset_mut()?.ttls_mut(),
        _ => None,
    }
}

fn fields_at<'a>(tables: &'a mut Tables<Entry>, hash: u64, key: &[u8]) -> Option<&'a mut Hash> {
    fields_of(tables.get_mut_hashed(hash, key)?)
}

fn many_member_ttls(value: Option<ValueRef<'_>>) -> Option<&Hash> {
    match value? {
        ValueRef::Zset(zset) => zset.ttls().filter(|ttls| ttls.len() > 5 * LAZY_EXPIRE_MAX),
        _ => None,
    }
}

/// Returns the expiry under which an entry is indexed.
fn indexed_expiry(entry: &Entry) -> Option<i64> {
    match entry.value()? {
        ValueRef::Hash(hash) => hash.indexed_expiry(),
        ValueRef::Set(set) => set.backing_hash()?.indexed_expiry(),
        ValueRef::Zset(zset) => zset.ttls()?.indexed_expiry(),
        _ => None,
    }
}

/// Resets the index state of a value that is about to be inserted. Returns whether it needs indexing.
pub(super) fn reset_index_state(value: &mut Value) -> bool {
    let hash = match value {
        Value::Hash(hash) => Some(hash),
        Value::Set(set) => set.backing_hash_mut(),
        Value::Zset(zset) => zset.ttls_mut(),
        _ => None,
    };
    let Some(hash) = hash else {
        return false;
    };
    // The value may have been indexed under another key.
    hash.replace_indexed_expiry(None);
    hash.min_expiry().is_some()
}

impl Db {
    /// Updates the index after a key's field TTLs may have changed. Extending a TTL leaves the record in place; it is
    /// corrected when it comes due.
    pub fn update_field_expiry(&mut self, key: &[u8]) {
        if many_member_ttls(self.view(key)).is_some()
            && !self.field_expiry.large_zsets.contains(key)
        {
            self.field_expiry.large_zsets.insert(key.to_vec());
        }
        self.field_expiry
            .reindex_unless(&mut self.tables, key, |indexed_expiry, time| {
                indexed_expiry <= time
            });
    }

    /// Removes any of `fields` that have expired.
    #[inline]
    pub fn expire_named_fields<'f>(&mut self, key: &[u8], fields: impl Iterator<Item = &'f [u8]>) {
        if self.may_expire_fields() {
            self.expire_fields_with(key, |hash, out| {
                let expired = fields.filter(|field| hash.is_expired(field));
                let expired: Vec<Vec<u8>> = expired.map(<[u8]>::to_vec).collect();
                out.extend(expired.into_iter().filter(|field| hash.remove(field)));
            });
        }
    }

    /// Removes a key's expired fields, up to a fixed limit.
    pub fn expire_due_fields(&mut self, key: &[u8]) {
        if self.may_expire_fields() {
            self.expire_fields_with(key, |hash, out| hash.remove_expired(LAZY_EXPIRE_MAX, out));
        }
    }

    /// Makes sure that the lookup of a value of type `wanted`, or of any type, shows no expired field.
    #[inline]
    pub(super) fn settle_expired_fields(&mut self, key: &[u8], wanted: Option<Kind>) {
        if self.field_expiry.may_be_due(self.mode.now_ms)
            && wanted.is_none_or(|kind| self.mode.must_settle(kind))
        {
            self.settle_due_fields(key, wanted);
        }
    }

    /// Whether [`Db::must_wait_for_expiry`] can be true by `time_ms`.
    pub fn has_mass_expiry(&mut self, time_ms: i64) -> bool {
        if self.field_expiry.large_zsets.is_empty()
            || self
                .field_expiry
                .next_due()
                .is_some_and(|next| next > time_ms)
        {
            return false;
        }
        let mut keys = std::mem::take(&mut self.field_expiry.large_zsets);
        let mut is_due = false;
        keys.retain(|key| {
            let ttls = many_member_ttls(self.view(key));
            is_due =
                is_due || ttls.is_some_and(|ttls| ttls.has_due_buckets(time_ms, LAZY_EXPIRE_MAX));
            ttls.is_some()
        });
        self.field_expiry.large_zsets = keys;
        is_due
    }

    /// Whether a request should wait, because its lookup of a sorted set would have to remove or hide many expired
    /// members at once. On a primary, each call removes some.
    pub fn must_wait_for_expiry(&mut self, key: &[u8]) -> bool {
        let must_wait = many_member_ttls(self.view(key))
            .is_some_and(|ttls| ttls.has_due_buckets(self.mode.now_ms, LAZY_EXPIRE_MAX));
        if must_wait {
            self.expire_due_fields(key);
        }
        must_wait
    }

    #[cold]
    fn settle_due_fields(&mut self, key: &[u8], wanted: Option<Kind>) {
        let now_ms = self.mode.now_ms;
        let Some(entry) = self.live_entry(key) else {
            return;
        };
        let kind = entry.kind();
        let earliest = fields_of(entry).and_then(|fields| fields.min_expiry());
        if earliest.is_none_or(|time| time > now_ms)
            || wanted.is_some_and(|wanted| wanted != kind)
            || !self.mode.must_settle(kind)
        {
            return;
        }
        if self.mode.keeps_expired {
            let mut rng = Rng::new(self.tables.hash(key));
            if let Some(zset) = self.tables.get_mut(key).and_then(Entry::zset_mut) {
                zset.hide_expired(now_ms, &mut rng);
            }
            return;
        }
        // A running command cannot wait for the snapshot.
        self.save_before_write(key);
        while self.expire_fields_with(key, |hash, out| hash.remove_expired(LAZY_EXPIRE_MAX, out))
            > 0
        {}
    }

    /// Removes up to about `limit` expired fields from the key that is due first. Returns their count, which is 0 if
    /// their TTLs were extended, or `None` if no key is due or a snapshot has yet to save it.
    pub fn expire_fields(&mut self, limit: usize) -> Option<usize> {
        let record @ (time, hash) = self
            .field_expiry
            .first_due(self.mode.now_ms, &self.tables)?;
        let is_match = |entry: &Entry| {
            indexed_expiry(entry) == Some(time) && self.tables.hash(entry.key()) == hash
        };
        let key = self.tables.get_where(hash, is_match)?.key().to_vec();
        let taken = self.expire_fields_with(&key, |hash, out| hash.remove_expired(limit, out));
        let is_blocked = taken == 0
            && self.field_expiry.first_due(self.mode.now_ms, &self.tables) == Some(record);
        (!is_blocked).then_some(taken)
    }

    /// Removes the expired fields of all keys, for a writing command.
    pub fn expire_all_fields(&mut self) {
        while self.may_expire_fields() && self.expire_fields(LAZY_EXPIRE_MAX).is_some() {}
    }

    /// Returns whether any key, field or member has a TTL.
    pub fn has_ttls(&self) -> bool {
        self.expires() > 0 || !self.field_expiry.is_empty()
    }

    #[inline]
    fn may_expire_fields(&self) -> bool {
        !self.mode.keeps_expired && self.field_expiry.may_be_due(self.mode.now_ms)
    }

    /// Removes expired fields with `take` and returns their count. Outside a writing command, removes nothing while a
    /// snapshot has yet to save the key.
    fn expire_fields_with(
        &mut self,
        key: &[u8],
        take: impl FnOnce(&mut Hash, &mut Vec<Vec<u8>>),
    ) -> usize {
        let hash = self.prepare_lookup(key);
        let now_ms = self.mode.now_ms;
        let is_due = fields_at(&mut self.tables, hash, key).is_some_and(|value| {
            value.set_clock(now_ms);
            let earliest = value.min_expiry();
            earliest.is_some_and(|time| time <= now_ms)
        });
        if !is_due {
            self.field_expiry.reindex(&mut self.tables, key);
            return 0;
        }
        if self.mode.is_writing {
            self.save_before_write(key);
        } else if self.write_must_wait_for_snapshot(key) {
            return 0;
        }
        let mut fields = Vec::new();
        let Some(value) = fields_at(&mut self.tables, hash, key) else {
            return 0;
        };
        take(value, &mut fields);
        let (count, mut key_deleted) = (fields.len(), value.is_empty());
        let has_more = value.min_expiry().is_some_and(|time| time <= now_ms);
        if count == 0 {
            return 0;
        }
        if let Some(zset) = self
            .tables
            .get_mut_hashed(hash, key)
            .and_then(Entry::zset_mut)
        {
            for member in &fields {
                zset.remove(member);
            }
            key_deleted = zset.is_empty();
        }
        let kind = self.tables.get_hashed(hash, key).map(Entry::kind);
        if key_deleted {
            self.delete(key);
        } else if !has_more {
            // While more fields are due, the key stays first in the index, so it is finished while still in cache.
            self.field_expiry.reindex(&mut self.tables, key);
        }
        self.events.record_expired_fields(ExpiredFields {
            key: key.to_vec(),
            kind: kind.unwrap_or(Kind::Hash),
            fields,
            key_deleted,
        });
        count
    }

    /// Updates the indexes and the no-evict count for a removed entry.
    pub(super) fn untrack_entry(&mut self, entry: &Entry) {
        if self.gauge.follows_writes() {
            self.uncount(entry);
        }
        self.labels.untrack(entry);
        self.census.add_no_evict(-isize::from(entry.is_no_evict()));
        if let Some(time) = indexed_expiry(entry) {
            let hash = self.tables.hash(entry.key());
            let slot = self.tables.table_slot(hash).unwrap_or(0);
            self.field_expiry.update(slot, hash, Some(time), None);
        }
    }
}

#[cfg(test)]
mod tests;
