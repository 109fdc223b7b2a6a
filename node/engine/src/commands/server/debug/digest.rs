//! DEBUG DIGEST and DIGEST-VALUE. They use Redis's algorithm, so a dataset can be compared with its copy on a Redis
//! server.
//!
//! Ordered elements are mixed in sequentially. Digests of unordered ones (keys, members, fields) are combined with XOR.
//! The result does not depend on a value's encoding.

use std::ops::Bound::Unbounded;

use almandine_protocol::number::write_shortest;
use almandine_storage::formats::rdb::{self, Compression};
use almandine_storage::types::array::MAX_INDEX;
use almandine_storage::types::stream::Id;
use almandine_storage::{Hash, Kind, Stored, StrRef, ValueRef, VectorSet};
use sha1_smol::Sha1;

use crate::commands::{CommandResult, NodeCall};

/// A SHA1-based digest.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct Digest([u8; 20]);

pub(super) fn digest(call: &mut NodeCall<'_>) -> CommandResult {
    let mut all = Digest::default();
    for (number, db) in call.dbs.iter_mut().enumerate() {
        if db.is_empty() {
            continue;
        }
        all.mix(&(number as u32).to_be_bytes());
        db.visible().for_each(|key, value, expire_at| {
            let mut item = Digest::default();
            item.mix(key);
            item.mix_stored(value, expire_at.is_some());
            all.xor(&item.0);
        });
    }
    call.reply.simple(&all.to_string());
    Ok(())
}

pub(super) fn digest_value(call: &mut NodeCall<'_>) -> CommandResult {
    call.reply.array(call.args.len() - 2);
    for key in call.args.from(2) {
        let db = &mut call.dbs[call.db];
        let has_ttl = db.expire_at(key).flatten().is_some();
        let mut digest = Digest::default();
        if let Some(value) = db.peek(key) {
            digest.mix_stored(Stored::Warm(value), has_ttl);
        }
        call.reply.simple(&digest.to_string());
    }
    Ok(())
}

impl Digest {
    /// Adds `bytes`; the order in which things are added does not matter.
    fn xor(&mut self, bytes: &[u8]) {
        let hash = Sha1::from(bytes).digest().bytes();
        self.0
            .iter_mut()
            .zip(hash)
            .for_each(|(to, from)| *to ^= from);
    }

    /// Adds `bytes`; the order matters.
    fn mix(&mut self, bytes: &[u8]) {
        self.xor(bytes);
        self.0 = Sha1::from(self.0).digest().bytes();
    }

    fn mix_stored(&mut self, value: Stored<'_>, has_ttl: bool) {
        if value
            .with_value(|value| self.mix_value(value, has_ttl))
            .is_err()
        {
            self.mix(b"unreadable");
        }
    }

    fn mix_string(&mut self, value: StrRef<'_>) {
        self.mix(value.bytes(&mut itoa::Buffer::new()));
    }

    /// Adds fields with their values, in any order.
    fn xor_fields(&mut self, hash: &Hash) {
        let mut cursor = 0;
        loop {
            cursor = hash.scan_all(cursor, &mut |(field, value, time)| {
                let mut item = Digest::default();
                item.mix_string(field);
                item.mix_string(value);
                if time.is_some() {
                    item.xor(b"!!hexpire!!");
                }
                self.xor(&item.0);
            });
            if cursor == 0 {
                return;
            }
        }
    }

    fn xor_vectors(&mut self, set: &VectorSet) {
        let (mut all, mut sizes) = (Digest::default(), Digest::default());
        sizes.mix(set.len().to_string().as_bytes());
        sizes.mix(set.shape().dimensions.to_string().as_bytes());
        all.xor(&sizes.0);
        for name in set.names_from(b"", true) {
            let (mut item, raw) = (Digest::default(), set.raw(name));
            raw.iter().for_each(|(vector, ..)| item.mix(vector));
            item.mix(name);
            let attributes = set.attributes(name).flatten();
            attributes
                .iter()
                .for_each(|attributes| item.mix(attributes));
            all.xor(&item.0);
        }
        self.xor(&all.0);
    }

    fn mix_value(&mut self, value: ValueRef<'_>, has_ttl: bool) {
        self.mix(&type_number(value.kind()).to_be_bytes());
        match value {
            ValueRef::String(value) => self.mix_string(value),
            ValueRef::Tagged(it) => {
                self.mix_string(it.text());
                self.mix(&it.etag().to_be_bytes());
            }
            ValueRef::List(list) => list.iter().for_each(|element| self.mix_string(element)),
            ValueRef::Set(set) => set
                .iter()
                .for_each(|member| self.xor(member.bytes(&mut itoa::Buffer::new()))),
            ValueRef::Hash(hash) => self.xor_fields(hash),
            ValueRef::Json(json) => self.mix(&json.view().text()),
            ValueRef::Bloom(_)
            | ValueRef::Cuckoo(_)
            | ValueRef::CountMin(_)
            | ValueRef::TopK(_)
            | ValueRef::Suggestions(_)
            | ValueRef::TimeSeries(_)
            | ValueRef::TDigest(_) => {
                let mut payload = Vec::new();
                rdb::dump(value, Compression::None, &mut payload);
                self.mix(&payload);
            }
            ValueRef::PathHash(hash) => {
                for (path, fields) in hash.iter_from(Unbounded) {
                    let (mut item, mut fields_digest) = (Digest::default(), Digest::default());
                    item.mix(path);
                    fields_digest.xor_fields(fields);
                    item.mix(&fields_digest.0);
                    self.xor(&item.0);
                }
            }
            ValueRef::Zset(zset) => {
                for (member, score) in zset.iter() {
                    let (mut item, mut text) = (Digest::default(), Vec::new());
                    item.mix_string(member);
                    write_shortest(&mut text, score);
                    item.mix(&text);
                    if let Some(at) = zset.stored_expiry(member) {
                        item.mix(&at.to_be_bytes());
                    }
                    self.xor(&item.0);
                }
            }
            ValueRef::Array(array) => {
                let mut end = 0;
                for (index, text) in array.range(0..=MAX_INDEX) {
                    // Arrays are sparse. Mix in the length of each run of unset indexes; an array without any has the
                    // same digest as in Redis.
                    if index > end {
                        self.mix(&(index - end).to_be_bytes());
                    }
                    self.mix(text);
                    end = index + 1;
                }
            }
            ValueRef::VectorSet(set) => self.xor_vectors(set),
            ValueRef::Stream(stream) => {
                for entry in stream.range(Id::MIN..=Id::MAX) {
                    self.mix(entry.id.to_string().as_bytes());
                    for (name, value) in entry.fields() {
                        self.mix_string(name);
                        self.mix_string(value);
                    }
                }
            }
        }
        if has_ttl {
            self.xor(b"!!expire!!");
        }
    }
}

impl std::fmt::Display for Digest {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.0.iter().try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}

/// Returns Redis's numeric code for a type.
fn type_number(kind: Kind) -> u32 {
    match kind {
        Kind::String => 0,
        Kind::List => 1,
        Kind::Set => 2,
        Kind::Zset => 3,
        Kind::Hash => 4,
        Kind::Json | Kind::VectorSet | Kind::Suggestions | Kind::TimeSeries => 5,
        Kind::Bloom | Kind::Cuckoo | Kind::CountMin | Kind::TopK | Kind::TDigest => 5,
        Kind::Stream => 6,
        Kind::Array => 7,
        // This type does not exist in Redis.
        Kind::PathHash => 8,
    }
}
