//! Lookups of collections by type.
//!
//! A replay has no clock, so it sees every stored field and member. A writing command must see the same ones. Its
//! lookups therefore never hide an expired element: they remove it, and the removal is journalled before the command.

use super::Db;
use crate::collection::with_collections;
use crate::entry::Entry;
use crate::zset::{LiveScores, LiveZset};
use crate::{Hash, Kind, Set, Stored, Value, ValueRef, WrongType, Zset};

/// Generates the lookup methods for each collection type.
macro_rules! lookups {
    ($($name:ident $word:literal $read:ident $write:ident $($create:ident)?;)*) => {
        impl Db {
            $(
                /// Looks up the collection for reading.
                pub fn $read(&mut self, key: &[u8]) -> Result<Option<&crate::$name>, WrongType> {
                    self.settle_expired_fields(key, Some(Kind::$name));
                    match self.look_up::<true>(key) {
                        None => Ok(None),
                        Some(Stored::Warm(ValueRef::$name(value))) => Ok(Some(value)),
                        Some(_) => Err(WrongType),
                    }
                }

                /// Looks up the collection for writing. Call [`Db::remove_if_empty`] afterwards.
                pub fn $write(&mut self, key: &[u8]) -> Result<Option<&mut crate::$name>, WrongType> {
                    self.settle_expired_fields(key, Some(Kind::$name));
                    self.value_mut(key, Entry::$write)
                }

                $(
                    /// Looks up the collection for writing, creating it if needed. The caller must not leave it empty.
                    pub fn $create(&mut self, key: &[u8]) -> Result<&mut crate::$name, WrongType> {
                        self.settle_expired_fields(key, Some(Kind::$name));
                        self.value_or_create(key, Value::$name, Entry::$write)
                    }
                )?
            )*
        }
    };
}
with_collections!(lookups);

impl Db {
    /// Looks up the unexpired members of a sorted set. Returns `None` if there are none.
    #[inline]
    pub fn zset(&mut self, key: &[u8]) -> Result<Option<LiveZset<'_>>, WrongType> {
        let zset = self.stored_zset(key)?.map(Zset::live);
        Ok(zset.filter(|zset| !zset.is_empty()))
    }

    /// Like [`Db::zset`] for a read that needs no ranks, which spares a replica from sorting the expired members.
    #[inline]
    pub fn zset_scores(&mut self, key: &[u8]) -> Result<Option<LiveScores<'_>>, WrongType> {
        if !self.keeps_expired {
            self.settle_expired_fields(key, Some(Kind::Zset));
        }
        match self.look_up::<true>(key) {
            None => Ok(None),
            Some(Stored::Warm(ValueRef::Zset(zset))) => Ok(Some(zset.live_scores())),
            Some(_) => Err(WrongType),
        }
    }

    /// Looks up a set for a write that journals the members that it removes, and so may ignore expired ones. Returns
    /// `None` if all have expired.
    pub fn set_to_pop(&mut self, key: &[u8]) -> Result<Option<&mut Set>, WrongType> {
        self.expire_due_fields(key);
        let now_ms = self.now_ms;
        let Some(set) = self.value_mut(key, Entry::set_mut)? else {
            return Ok(None);
        };
        if let Some(members) = set.backing_hash_mut() {
            members.set_clock(now_ms);
        }
        Ok(Some(set).filter(|set| set.live_len() > 0))
    }

    /// Starts the lookup of a value by a command that depends only on the elements in `names`. Other expired
    /// elements stay, so that the command does not have to remove millions of them.
    #[inline]
    pub fn elements<'k, 'n>(
        &mut self,
        key: &'k [u8],
        names: impl IntoIterator<Item = &'n [u8]>,
    ) -> Elements<'_, 'k> {
        self.expire_named_fields(key, names.into_iter());
        Elements { db: self, key }
    }

    #[inline]
    fn value_mut<T>(
        &mut self,
        key: &[u8],
        as_type: impl FnOnce(&mut Entry) -> Option<&mut T>,
    ) -> Result<Option<&mut T>, WrongType> {
        self.save_before_write(key);
        match self.entry_for_write(key) {
            None => Ok(None),
            Some(entry) => as_type(entry).map(Some).ok_or(WrongType),
        }
    }

    #[inline]
    fn value_or_create<T: Default>(
        &mut self,
        key: &[u8],
        into_value: impl FnOnce(T) -> Value,
        as_type: impl FnOnce(&mut Entry) -> Option<&mut T>,
    ) -> Result<&mut T, WrongType> {
        let hash = self.prepare_write(key);
        if self.tables.get_hashed(hash, key).is_none() {
            let value = into_value(T::default());
            self.raise_rdb_version(value.as_value_ref());
            let entry = Entry::new(key, value, None, self.initial_meta());
            self.signal_created(key);
            return as_type(self.tables.insert_new(hash, entry)).ok_or(WrongType);
        }
        self.value_mut(key, as_type)
            .map(|value| value.expect("key was just found"))
    }
}

/// The result of [`Db::elements`]. Its lookups otherwise work like those of [`Db`].
#[derive(Debug)]
pub struct Elements<'d, 'k> {
    db: &'d mut Db,
    key: &'k [u8],
}

impl<'d> Elements<'d, '_> {
    pub fn get(self) -> Option<ValueRef<'d>> {
        self.db.look_up::<true>(self.key)?.warm()
    }

    pub fn hash_mut(self) -> Result<Option<&'d mut Hash>, WrongType> {
        self.db.value_mut(self.key, Entry::hash_mut)
    }

    pub fn hash_or_create(self) -> Result<&'d mut Hash, WrongType> {
        self.db
            .value_or_create(self.key, Value::Hash, Entry::hash_mut)
    }

    pub fn set_mut(self) -> Result<Option<&'d mut Set>, WrongType> {
        self.db.value_mut(self.key, Entry::set_mut)
    }

    pub fn set_or_create(self) -> Result<&'d mut Set, WrongType> {
        self.db
            .value_or_create(self.key, Value::Set, Entry::set_mut)
    }
}
