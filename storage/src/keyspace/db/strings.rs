//! Keys that hold strings.
//!
//! An entry's `meta` bits are its LRU or LFU field, its exemption from eviction, and the `generation` bit, by which a
//! running snapshot recognizes keys that it need not save. `unindex_key` removes a key from the index of field TTLs.

use super::{Cause, Db, Ttl};
use crate::keyspace::entry::Entry;
use crate::primitives::long_string::LongString;
use crate::{SharedBytes, Stored, StrRef, StringEncoding, Tagged, Value, ValueRef, WrongType};

impl Db {
    /// Looks up a string for reading.
    #[inline]
    pub fn string(&mut self, key: &[u8]) -> Result<Option<StrRef<'_>>, WrongType> {
        match self.look_up::<true>(key) {
            None => Ok(None),
            Some(Stored::Warm(ValueRef::String(value))) => Ok(Some(value)),
            Some(other) => other
                .warm()
                .and_then(ValueRef::as_string)
                .map(Some)
                .ok_or(WrongType),
        }
    }

    /// Returns a string's encoding, for OBJECT ENCODING.
    pub fn string_encoding(&mut self, key: &[u8]) -> Option<StringEncoding> {
        self.readable_entry(key)?.1.string_encoding()
    }

    /// Stores a string, replacing any existing value.
    #[inline]
    pub fn set_string(&mut self, key: &[u8], bytes: &[u8], ttl: Ttl) {
        let hash = self.prepare_write(key);
        self.field_expiry.unindex_key(&mut self.tables, hash, key);
        let (generation, is_gauged) = (self.snapshot.generation(), self.is_gauged(hash));
        let Some(entry) = self.tables.get_mut_hashed(hash, key) else {
            let expire_at = if let Ttl::At(ms) = ttl {
                Some(ms)
            } else {
                None
            };
            let initial = self.initial_meta();
            return self.add(hash, key, Entry::string(key, bytes, expire_at, initial));
        };
        // Writes count as accesses, so the new value inherits the old one's LRU or LFU bits.
        let meta = self.mode.touch(entry.access()) | entry.no_evict_bit();
        let old = entry.expire_at();
        let new = match ttl {
            Ttl::Clear => None,
            Ttl::Keep => old,
            Ttl::At(ms) => Some(ms),
        };
        if old.is_some() == new.is_some() && entry.overwrite(bytes) {
            entry.set_access(meta);
            entry.set_expire_at(new);
        } else {
            if is_gauged {
                self.gauge.removed(hash, entry);
            }
            self.labels.untrack(entry);
            match entry.tagged_mut() {
                Some(tagged) => {
                    tagged.overwrite(bytes);
                    entry.set_access(meta);
                    entry.set_expire_at(new);
                }
                None => {
                    let fresh = Entry::string(key, bytes, new, meta | generation);
                    let old = std::mem::replace(entry, fresh);
                    self.disposal.free(old, Cause::SideEffect, self.mode.lazy);
                }
            }
            if is_gauged {
                self.gauge.added(hash, entry);
            }
            self.tables
                .update_ttl_flag(hash, key, old.is_some(), new.is_some());
        }
        self.waiters.signal_ready(key);
    }

    /// Like [`Db::set_string`], but does not copy the bytes.
    pub fn set_shared(&mut self, key: &[u8], bytes: SharedBytes, ttl: Ttl) {
        let expire_at = match ttl {
            Ttl::Clear => None,
            Ttl::Keep => self.expire_at(key).flatten(),
            Ttl::At(ms) => Some(ms),
        };
        let value = self.inherit_etag(key, Value::Shared(bytes));
        self.insert(key, value, expire_at);
    }

    /// Prepares `value` to replace that of `key`. A string that replaces one with an ETag gets a later ETag, so that
    /// one must not be cold.
    pub fn inherit_etag(&mut self, key: &[u8], value: Value) -> Value {
        let Some(ValueRef::Tagged(old)) = self.live_entry(key).and_then(|it| it.value()) else {
            return value;
        };
        let etag = old.next_etag();
        Value::Tagged(match value {
            Value::String(bytes) | Value::Text(bytes) | Value::Edited(bytes) => {
                Tagged::new(etag, bytes)
            }
            Value::Shared(bytes) => Tagged {
                etag,
                bytes: LongString::Shared(bytes),
            },
            Value::Tagged(new) if new.etag <= old.etag => Tagged { etag, ..new },
            other => return other,
        })
    }

    /// Stores an integer and keeps the TTL. The key must be missing or hold a string.
    #[inline]
    pub fn set_int(&mut self, key: &[u8], n: i64) {
        let hash = self.prepare_edit(key);
        let initial = self.initial_meta();
        match self.tables.get_mut_hashed(hash, key) {
            Some(entry) => {
                if let Some(tagged) = entry.tagged_mut() {
                    tagged.overwrite(itoa::Buffer::new().format(n).as_bytes());
                } else if !entry.overwrite_int(n) {
                    *entry = Entry::int(key, n, entry.expire_at(), entry.inherited_bits());
                }
            }
            None => self.add(hash, key, Entry::int(key, n, None, initial)),
        }
    }

    /// Stores a formatted float, never integer-encoded, and keeps the TTL. The key must be missing or hold a string.
    pub fn set_float(&mut self, key: &[u8], text: &[u8]) {
        let hash = self.prepare_edit(key);
        let initial = self.initial_meta();
        match self.tables.get_mut_hashed(hash, key) {
            Some(entry) => match entry.tagged_mut() {
                Some(tagged) => tagged.overwrite(text),
                None => *entry = Entry::text(key, text, entry.expire_at(), entry.inherited_bits()),
            },
            None => self.add(hash, key, Entry::text(key, text, None, initial)),
        }
    }

    /// Edits a string in place, creating an empty one if needed. Keeps the TTL and changes the encoding to `raw`.
    /// An ETag advances if `is_change` accepts the result, in which case the caller must propagate the write.
    pub fn edit_string<T>(
        &mut self,
        key: &[u8],
        edit: impl FnOnce(&mut Vec<u8>) -> T,
        is_change: impl FnOnce(&T) -> bool,
    ) -> Result<T, WrongType> {
        let hash = self.prepare_edit(key);
        let initial = self.initial_meta();
        let Some(entry) = self.tables.get_mut_hashed(hash, key) else {
            let mut bytes = Vec::new();
            let result = edit(&mut bytes);
            self.add(hash, key, Entry::raw(key, bytes, None, initial));
            return Ok(result);
        };
        if let Some(long) = entry.thaw_on_the_spot(&mut self.unreadable).long_mut() {
            return Ok(long.edit(edit));
        }
        if let Some(tagged) = entry.tagged_mut() {
            let result = tagged.bytes.edit(edit);
            if is_change(&result) {
                tagged.etag = tagged.next_etag();
            }
            return Ok(result);
        }
        let Some(ValueRef::String(value)) = entry.value() else {
            return Err(WrongType);
        };
        let mut bytes = value.to_vec();
        let result = edit(&mut bytes);
        *entry = Entry::raw(key, bytes, entry.expire_at(), entry.inherited_bits());
        Ok(result)
    }
}
