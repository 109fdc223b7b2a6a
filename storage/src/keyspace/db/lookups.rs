//! Lookups of collections by type.
//!
//! A replay has no clock, so it sees every stored field and member. A writing command must see the same ones. Its
//! lookups therefore never hide an expired element: they remove it, and the removal is journalled before the command.

use super::Db;
use crate::keyspace::entry::Entry;
use crate::types::collection::with_collections;
use crate::types::zset::{LiveScores, LiveZset};
use crate::{Kind, Set, Stored, Value, ValueRef, WrongType, Zset};

/// A collection type that a key can be looked up as.
pub trait ValueType: Sized {
    const KIND: Kind;

    fn from_ref(value: ValueRef<'_>) -> Option<&Self>;
    fn from_entry(entry: &mut Entry) -> Option<&mut Self>;
    fn into_value(self) -> Value;
}

macro_rules! value_types {
    ($($name:ident $word:literal $write:ident;)*) => {$(
        impl ValueType for crate::$name {
            const KIND: Kind = Kind::$name;

            #[inline]
            fn from_ref(value: ValueRef<'_>) -> Option<&Self> {
                match value {
                    ValueRef::$name(value) => Some(value),
                    _ => None,
                }
            }

            #[inline]
            fn from_entry(entry: &mut Entry) -> Option<&mut Self> {
                entry.$write()
            }

            fn into_value(self) -> Value {
                Value::$name(self)
            }
        }
    )*};
}
with_collections!(value_types);

impl Db {
    /// Looks up a collection for reading.
    pub fn get_as<T: ValueType>(&mut self, key: &[u8]) -> Result<Option<&T>, WrongType> {
        self.settle_expired_fields(key, Some(T::KIND));
        self.look_up::<true>(key)
            .map(|stored| stored.warm().and_then(T::from_ref).ok_or(WrongType))
            .transpose()
    }

    /// Looks up a collection for writing. Call [`Db::remove_if_empty`] afterwards.
    pub fn get_mut<T: ValueType>(&mut self, key: &[u8]) -> Result<Option<&mut T>, WrongType> {
        self.settle_expired_fields(key, Some(T::KIND));
        Elements { db: self, key }.get_mut()
    }

    /// Looks up a collection for writing, creating it if needed. The caller must not leave it empty.
    pub fn get_or_create<T: ValueType + Default>(
        &mut self,
        key: &[u8],
    ) -> Result<&mut T, WrongType> {
        self.settle_expired_fields(key, Some(T::KIND));
        Elements { db: self, key }.get_or_create()
    }

    /// Looks up the unexpired members of a sorted set. Returns `None` if there are none.
    #[inline]
    pub fn zset(&mut self, key: &[u8]) -> Result<Option<LiveZset<'_>>, WrongType> {
        let zset = self.get_as::<Zset>(key)?.map(Zset::live);
        Ok(zset.filter(|zset| !zset.is_empty()))
    }

    /// Like [`Db::zset`] for a read that needs no ranks, which spares a replica from sorting the expired members.
    #[inline]
    pub fn zset_scores(&mut self, key: &[u8]) -> Result<Option<LiveScores<'_>>, WrongType> {
        if !self.mode.keeps_expired {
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
        let now_ms = self.mode.now_ms;
        let Some(set) = Elements { db: self, key }.get_mut::<Set>()? else {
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

    #[inline]
    pub fn get_mut<T: ValueType>(self) -> Result<Option<&'d mut T>, WrongType> {
        self.db.save_before_write(self.key);
        let mode = self.db.mode;
        let Some(entry) = self.db.warm_entry(self.key) else {
            return Ok(None);
        };
        entry.set_access(mode.touch(entry.access()));
        T::from_entry(entry).map(Some).ok_or(WrongType)
    }

    #[inline]
    pub fn get_or_create<T: ValueType + Default>(self) -> Result<&'d mut T, WrongType> {
        let hash = self.db.prepare_write(self.key);
        if self.db.tables.get_hashed(hash, self.key).is_some() {
            return Ok(self.get_mut()?.expect("key was just found"));
        }
        let value = T::default().into_value();
        self.db.census.record(value.as_value_ref());
        let entry = Entry::new(self.key, value, None, self.db.initial_meta());
        self.db.signal_created(self.key);
        if self.db.is_gauged(hash) {
            // The caller fills the collection, so the key must be open.
            self.db.insert_entry(hash, entry);
            self.db.open(hash, self.key);
            let entry = self.db.tables.get_mut_hashed(hash, self.key);
            return entry.and_then(T::from_entry).ok_or(WrongType);
        }
        T::from_entry(self.db.insert_entry(hash, entry)).ok_or(WrongType)
    }
}
