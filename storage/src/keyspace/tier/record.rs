//! The format of a record. It never outlives the process.
//!
//! ```text
//! | length u32 | key length u32 | key | encoding u8 | state u128 | RDB type and value |
//! | length u32 | key length u32 | key | COMPRESSED  | dictionary u64 | form u8 | plain length u16 | frame |
//! ```
//! The encoding and the state are what clients can see and the RDB form lacks. The state is the seed of a hash table, on
//! which scan cursors depend, the counters of a t-digest, or whether a time series is `UNCOMPRESSED`. Such a series is
//! stored compressed, as in memory, because its RDB form can be dozens of times as large.

use super::Block;
use crate::formats::rdb;
use crate::keyspace::compression::{Compressed, Form};
use crate::keyspace::entry::Entry;
use crate::types::time_series::Settings;
use crate::{Rng, Stored, StringEncoding, Thresholds, TimeSeries, Value, ValueRef};

/// The value's RDB form determines the encoding.
const NATURAL: u8 = 0;
/// `embstr` or `listpack`.
const PACKED: u8 = 1;
/// `raw`, `quicklist`, `hashtable` or `skiplist`.
const EXPANDED: u8 = 2;
/// The value was compressed in memory. The block keeps its dictionary.
const COMPRESSED: u8 = 3;

/// The length and the empty key with which the record of a part starts.
pub(super) const PART_HEADER: usize = 8;

pub(super) fn encode_part(write_body: impl FnOnce(&mut Vec<u8>)) -> Vec<u8> {
    let mut record = vec![0; PART_HEADER];
    write_body(&mut record);
    let length = record.len() as u32;
    record[..4].copy_from_slice(&length.to_le_bytes());
    record
}

/// Encodes an entry. Returns `None` if its value is cold already.
pub(super) fn encode(entry: &Entry, out: &mut Vec<u8>) -> Option<()> {
    out.clear();
    out.extend([0; 4]);
    out.extend((entry.key().len() as u32).to_le_bytes());
    out.extend_from_slice(entry.key());
    match entry.stored() {
        Stored::Warm(value) => encode_value(value, entry.string_encoding(), out),
        Stored::Compressed(compressed) => encode_compressed(compressed, out),
        Stored::Cold(_) => return None,
    }
    let length = out.len() as u32;
    out[..4].copy_from_slice(&length.to_le_bytes());
    Some(())
}

fn encode_compressed(compressed: Compressed<'_>, out: &mut Vec<u8>) {
    out.push(COMPRESSED);
    out.extend(compressed.dictionary().id.to_le_bytes());
    out.push(compressed.form() as u8);
    out.extend(compressed.plain_length().to_le_bytes());
    out.extend_from_slice(compressed.frame());
}

/// Appends the encoding, the state and the RDB form of a value.
pub(crate) fn encode_value(
    value: ValueRef<'_>,
    of_string: Option<StringEncoding>,
    out: &mut Vec<u8>,
) {
    let encoding = match (of_string, value.encoding()) {
        (Some(StringEncoding::Embstr), _) | (_, Some("listpack")) => PACKED,
        (Some(StringEncoding::Raw), _) | (_, Some("quicklist" | "hashtable" | "skiplist")) => {
            EXPANDED
        }
        _ => NATURAL,
    };
    let seed = match value {
        ValueRef::Hash(hash) => hash.table_seed(),
        ValueRef::Set(set) => set.table_seed(),
        ValueRef::Zset(zset) => zset.table_seed(),
        _ => None,
    };
    let state = match value {
        ValueRef::TDigest(it) => (it.unmerged.0 as u128) << 64 | u128::from(it.unmerged.1),
        ValueRef::TimeSeries(series) => series.settings().is_compressed.into(),
        _ => seed.unwrap_or(0).into(),
    };
    out.push(encoding);
    out.extend(state.to_le_bytes());
    match value {
        ValueRef::TimeSeries(series) if !series.settings().is_compressed => {
            // The copy shares the chunks.
            let compressed = with_compression(series.clone(), true);
            rdb::encode_bare(ValueRef::TimeSeries(&compressed), out);
        }
        _ => rdb::encode_bare(value, out),
    }
}

fn with_compression(mut series: TimeSeries, is_compressed: bool) -> TimeSeries {
    series.set_settings(Settings {
        is_compressed,
        ..series.settings()
    });
    series
}

/// Returns the first record of `bytes`, and its key.
pub(super) fn first(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    let record = bytes.get(..u32::from_le_bytes(*bytes.first_chunk()?) as usize)?;
    Some((record, split(record)?.0))
}

fn split(record: &[u8]) -> Option<(&[u8], &[u8])> {
    let (key_length, rest) = record.get(4..)?.split_first_chunk()?;
    rest.split_at_checked(u32::from_le_bytes(*key_length) as usize)
}

/// Returns the ID of the dictionary that a compressed record needs, and the rest of the record.
pub(super) fn split_dictionary(record: &[u8]) -> Option<(u64, &[u8])> {
    let rest = split(record)?.1.strip_prefix(&[COMPRESSED])?;
    let (id, rest) = rest.split_first_chunk()?;
    Some((u64::from_le_bytes(*id), rest))
}

pub(super) fn decode(record: &[u8], block: &Block) -> Option<Value> {
    let Some((id, rest)) = split_dictionary(record) else {
        return decode_value(split(record)?.1);
    };
    let (&form, rest) = rest.split_first()?;
    let (length, frame) = rest.split_first_chunk()?;
    let length = u16::from_le_bytes(*length).into();
    Form::from_byte(form)?.decode(block.dictionary(id)?.expand(frame, length)?)
}

/// Reverses [`encode_value`].
pub(crate) fn decode_value(bytes: &[u8]) -> Option<Value> {
    let (&encoding, rest) = bytes.split_first()?;
    let (state, body) = rest.split_first_chunk()?;
    let state = u128::from_le_bytes(*state);
    let (limit, mut rng) = match encoding {
        EXPANDED => (0, Rng::repeating(state as u64)),
        _ => (usize::MAX, Rng::new(0)),
    };
    let limits = Thresholds {
        list_max_listpack_size: -5,
        hash_max_listpack_entries: limit,
        hash_max_listpack_value: limit,
        set_max_intset_entries: if encoding == NATURAL { limit } else { 0 },
        set_max_listpack_entries: limit,
        set_max_listpack_value: limit,
        zset_max_listpack_entries: limit,
        zset_max_listpack_value: limit,
        ..Thresholds::default()
    };
    Some(
        match (rdb::decode_bare(body, &limits, &mut rng)?, encoding) {
            (Value::String(bytes), PACKED) => Value::Text(bytes),
            (Value::String(bytes), EXPANDED) => Value::Edited(bytes),
            (Value::List(mut list), EXPANDED) => {
                list.convert_to_quicklist();
                Value::List(list)
            }
            (Value::TDigest(mut it), _) => {
                it.unmerged = ((state >> 64) as usize, state as u64);
                Value::TDigest(it)
            }
            (Value::TimeSeries(series), _) => {
                Value::TimeSeries(with_compression(series, state != 0))
            }
            (value, _) => value,
        },
    )
}
