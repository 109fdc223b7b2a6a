//! Converts between `Contents` and RDB files.
//!
//! `Contents` is a comparable dump of a keyspace.

use std::collections::BTreeMap;
use std::ops::Bound::Unbounded;

use almandine_storage::formats::rdb::{
    self, ChecksumMode, Compression, Error, Item, Reader, Verify, Writer,
};
use almandine_storage::types::array::MAX_INDEX;
use almandine_storage::types::list::End;
use almandine_storage::types::vector::{Quantization, Shape};
use almandine_storage::{
    Array, Hash, Json, List, PathHash, Rng, Set, StoredKey, StrRef, Thresholds, Usage, Value,
    ValueRef, VectorSet, Zset,
};

use super::{Content, Contents, KeyState, StreamContent};

/// A parsed RDB file.
#[derive(Debug, Default)]
pub struct File {
    pub contents: Contents,
    /// LRU or LFU metadata for each key.
    pub usage: BTreeMap<(usize, Vec<u8>), Usage>,
    /// Function libraries.
    pub functions: Vec<Vec<u8>>,
    /// RDB AUX fields.
    pub aux: Vec<(Vec<u8>, Vec<u8>)>,
}

/// Parses an RDB file.
pub fn read_file(bytes: &[u8], verify: Verify) -> Result<File, Error> {
    let (thresholds, mut file) = (Thresholds::default(), File::default());
    let mut reader = Reader::new(bytes, &thresholds, &mut Rng::new(1), verify)?;
    while let Some(item) = reader.next_item()? {
        match item {
            Item::Entry(entry) => {
                let key = (
                    usize::try_from(entry.db).unwrap_or(usize::MAX),
                    entry.key.to_vec(),
                );
                let state = KeyState {
                    content: content_of(&entry.value),
                    expire_at: entry.expire_at,
                };
                file.usage.insert(key.clone(), entry.usage);
                file.contents.insert(key, state);
            }
            Item::Function(code) => file.functions.push(code.to_vec()),
            Item::Aux { name, value } => file.aux.push((name.to_vec(), value.to_vec())),
            Item::Sizes { .. } | Item::SlotImport { .. } | Item::Dropped(_) => {}
        }
    }
    Ok(file)
}

/// Encodes `contents` with Almandine's RDB writer.
///
/// # Panics
/// Never, because it writes to memory.
pub fn write_file(contents: &Contents, functions: &[&str]) -> Vec<u8> {
    let mut writer = Writer::new(Vec::new(), Compression::Lzf, ChecksumMode::Crc64);
    let mut write = || -> std::io::Result<()> {
        writer.aux(b"redis-ver", b"7.4.0")?;
        for code in functions {
            writer.function(code.as_bytes())?;
        }
        let mut selected = None;
        for ((db, name), state) in contents {
            if selected.replace(*db) != Some(*db) {
                let keys = contents.iter().filter(|(key, _)| key.0 == *db);
                let expiring = keys.clone().filter(|(_, state)| state.expire_at.is_some());
                writer.select(*db, keys.clone().count(), expiring.count())?;
            }
            let value = value_of(&state.content);
            writer.entry(StoredKey {
                key: name,
                value: value.as_value_ref(),
                expire_at: state.expire_at,
                usage: Usage::Unknown,
                is_no_evict: false,
            })?;
        }
        Ok(())
    };
    write()
        .and_then(|()| writer.finish())
        .expect("writing to memory cannot fail")
}

/// Returns the OBJECT ENCODING that Almandine would use for each collection.
pub fn encodings(contents: &Contents) -> Vec<((usize, Vec<u8>), &'static str)> {
    let encoding = |content: &Content| value_of(content).as_value_ref().encoding();
    contents
        .iter()
        .filter_map(|(key, state)| Some((key.clone(), encoding(&state.content)?)))
        .collect()
}

/// Decodes a DUMP payload.
pub(super) fn restore(payload: &[u8]) -> Value {
    let restored = rdb::restore(
        payload,
        &Thresholds::default(),
        &mut Rng::new(1),
        Verify::Yes,
    );
    restored.expect("the payload is valid")
}

pub(super) fn content_of(value: &Value) -> Content {
    match value.as_value_ref() {
        ValueRef::Tagged(it) => Content::String(it.text().to_vec()),
        ValueRef::String(text) => Content::String(text.to_vec()),
        ValueRef::List(list) => Content::List(list.iter().map(StrRef::to_vec).collect()),
        ValueRef::Set(set) => Content::Set(set.iter().map(StrRef::to_vec).collect()),
        ValueRef::Hash(hash) => Content::Hash(
            hash.iter()
                .map(|(field, value)| (field.to_vec(), value.to_vec()))
                .collect(),
        ),
        ValueRef::Zset(zset) => Content::Zset(
            zset.iter()
                .map(|(member, score)| (member.to_vec(), score))
                .collect(),
        ),
        ValueRef::Stream(stream) => Content::Stream(StreamContent::of(stream)),
        ValueRef::Array(array) => {
            let elements = array.range(0..=MAX_INDEX);
            let elements = elements.map(|(index, text)| (index, text.to_vec()));
            Content::Array(elements.collect(), array.next().unwrap_or(u64::MAX))
        }
        ValueRef::Json(json) => Content::Json(json.view().text().into()),
        ValueRef::Bloom(_)
        | ValueRef::Cuckoo(_)
        | ValueRef::CountMin(_)
        | ValueRef::TopK(_)
        | ValueRef::Suggestions(_)
        | ValueRef::TimeSeries(_)
        | ValueRef::TDigest(_) => {
            let mut payload = Vec::new();
            rdb::dump(value.as_value_ref(), Compression::None, &mut payload);
            Content::Dumped(payload)
        }
        ValueRef::PathHash(hash) => {
            let paths = hash.iter_from(Unbounded).map(|(path, fields)| {
                let pairs = fields.iter().map(|(f, v)| (f.to_vec(), v.to_vec()));
                (path.to_vec(), pairs.collect())
            });
            Content::PathHash(paths.collect())
        }
        ValueRef::VectorSet(set) => {
            let quantization = match set.shape().quantization {
                Quantization::None => "NOQUANT",
                Quantization::Int8 => "Q8",
                Quantization::Binary => "BIN",
            };
            let elements = set.names_from(b"", true).map(|name| {
                let vector = set.vector(name).unwrap_or_default().into_iter();
                let attributes = set.attributes(name).flatten().unwrap_or_default().to_vec();
                let vector = vector.map(|component| component.round() as i64).collect();
                (name.to_vec(), (vector, attributes))
            });
            Content::VectorSet(quantization, elements.collect())
        }
    }
}

fn value_of(content: &Content) -> Value {
    let (thresholds, mut rng) = (Thresholds::default(), Rng::new(4));
    match content {
        Content::String(text) => Value::String(text.clone()),
        Content::List(elements) => {
            let mut list = List::default();
            for element in elements {
                list.push(End::Right, element, &thresholds);
            }
            Value::List(list)
        }
        Content::Set(members) => {
            let mut set = Set::default();
            for member in members {
                set.add(member, &thresholds, &mut rng);
            }
            Value::Set(set)
        }
        Content::Hash(pairs) => {
            let mut hash = Hash::default();
            for (field, value) in pairs {
                hash.set(field, value, &thresholds, &mut rng);
            }
            Value::Hash(hash)
        }
        Content::Zset(members) => {
            let mut zset = Zset::default();
            for (member, score) in members {
                zset.set(member, *score, &thresholds, &mut rng);
            }
            Value::Zset(zset)
        }
        Content::Stream(content) => Value::Stream(content.value()),
        Content::Array(elements, next) => {
            let mut array = Array::default();
            for (index, text) in elements {
                array.set(*index, text);
            }
            array.seek(*next);
            Value::Array(array)
        }
        Content::Json(text) => Value::Json(Json::parse(text).expect("valid JSON")),
        Content::Dumped(payload) => restore(payload),
        Content::PathHash(paths) => {
            let mut hash = PathHash::default();
            for (path, fields) in paths {
                let pairs = fields.iter().map(|(f, v)| (f.as_slice(), v.as_slice()));
                hash.set(path, pairs, &thresholds, &mut rng);
            }
            Value::PathHash(hash)
        }
        Content::VectorSet(quantization, elements) => {
            Value::VectorSet(vector_set(quantization, elements))
        }
    }
}

fn vector_set(quantization: &str, elements: &BTreeMap<Vec<u8>, (Vec<i64>, Vec<u8>)>) -> VectorSet {
    let shape = Shape {
        dimensions: elements
            .values()
            .next()
            .map_or(1, |(vector, _)| vector.len()),
        quantization: match quantization {
            "NOQUANT" => Quantization::None,
            "Q8" => Quantization::Int8,
            _ => Quantization::Binary,
        },
        links: 16,
    };
    let (mut set, mut rng) = (VectorSet::new(shape, None, 1), Rng::new(4));
    for (name, (vector, attributes)) in elements {
        let vector: Vec<f32> = vector.iter().map(|component| *component as f32).collect();
        set.add(name, &vector, 50, &mut rng);
        let attributes = Some(attributes.as_slice()).filter(|text| !text.is_empty());
        set.set_attributes(name, attributes);
    }
    set
}
