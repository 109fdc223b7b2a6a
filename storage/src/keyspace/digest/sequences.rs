//! Digests the types whose elements have the same order on every node.
//!
//! Each function adds the part that starts at a position, and returns the position of the next part. The value may have
//! changed since the position was returned, so any position is valid.

use std::ops::ControlFlow;

use super::{Hasher, Position};
use crate::keyspace::tier::{PartError, PartReads, Waiting};
use crate::types::array::MAX_INDEX;
use crate::types::hyperloglog;
use crate::types::list::End;
use crate::types::probabilistic::RdbItem;
use crate::types::stream::{Group, Id};
use crate::types::time_series::{Field, TIME_MAX, TimeSeries};
use crate::{Array, Json, List, StrRef, Stream, Suggestions, ValueRef, VectorSet};

pub(super) fn add_part(
    value: ValueRef<'_>,
    at: &Position,
    hasher: &mut Hasher,
) -> Option<Position> {
    match value {
        ValueRef::String(text) => add_string(text, at, hasher),
        ValueRef::Tagged(it) => {
            hasher.number(it.etag().cast_unsigned());
            add_string(it.text(), at, hasher)
        }
        ValueRef::List(list) => add_list(list, at, hasher),
        ValueRef::Stream(stream) => add_stream(stream, at, hasher),
        ValueRef::Array(array) => add_array(array, at, hasher),
        ValueRef::Json(json) => add_json(json, at, hasher),
        ValueRef::VectorSet(set) => add_vectors(set, at, hasher),
        ValueRef::Suggestions(dictionary) => add_suggestions(dictionary, at, hasher),
        ValueRef::TimeSeries(series) => add_series(series, at, hasher),
        ValueRef::Bloom(it) => add_items(it.rdb_items(to_usize(at.section)), at, hasher),
        ValueRef::Cuckoo(it) => add_items(it.rdb_items(to_usize(at.section)), at, hasher),
        ValueRef::CountMin(it) => add_items(it.rdb_items(to_usize(at.section)), at, hasher),
        ValueRef::TopK(it) => add_items(it.rdb_items(to_usize(at.section)), at, hasher),
        ValueRef::TDigest(it) => add_items(it.rdb_items(to_usize(at.section)), at, hasher),
        ValueRef::Set(_) | ValueRef::Hash(_) | ValueRef::Zset(_) | ValueRef::PathHash(_) => None,
    }
}

fn position(section: usize, index: usize) -> Position {
    Position {
        section: section as u64,
        index: index as u64,
        name: Vec::new(),
    }
}

fn to_usize(number: u64) -> usize {
    usize::try_from(number).unwrap_or(usize::MAX)
}

/// Returns the position that follows a part from `start` to `end` in a value whose elements shift when an earlier one is
/// removed. The parts overlap by a quarter, so that such elements are not skipped.
fn overlapping(start: usize, end: usize) -> Position {
    position(0, end - (end - start) / 4)
}

/// Adds bytes from `start` on. Returns the offset of the rest, if there is any.
fn add_bytes(bytes: &[u8], start: usize, hasher: &mut Hasher) -> Option<usize> {
    let start = start.min(bytes.len());
    let end = bytes.len().min(start + hasher.limit);
    hasher.bytes(&bytes[start..end]);
    (end < bytes.len()).then_some(end)
}

fn add_string(text: StrRef<'_>, at: &Position, hasher: &mut Hasher) -> Option<Position> {
    let mut digits = itoa::Buffer::new();
    let mut bytes = text.bytes(&mut digits);
    // PFCOUNT on a replica updates the cache.
    if let Some((before, after)) = hyperloglog::around_cache(bytes) {
        hasher.bytes(before);
        bytes = after;
    }
    add_bytes(bytes, to_usize(at.index), hasher).map(|end| position(0, end))
}

fn add_list(list: &List, at: &Position, hasher: &mut Hasher) -> Option<Position> {
    let start = to_usize(at.index).min(list.len());
    let mut index = start;
    let outcome = list.scan(
        start,
        End::Right,
        &mut PartReads::new(Waiting::Blocks),
        |element| {
            if !hasher.next_element() {
                return ControlFlow::Break(());
            }
            hasher.text(element);
            index += 1;
            ControlFlow::Continue(())
        },
    );
    add_failure(&outcome, hasher);
    (outcome.is_ok() && index < list.len()).then(|| overlapping(start, index))
}

/// Makes a value with an unreadable part differ from every readable one.
fn add_failure(outcome: &Result<(), PartError>, hasher: &mut Hasher) {
    if outcome.is_err() {
        hasher.number(u64::MAX);
    }
}

fn add_json(json: &Json, at: &Position, hasher: &mut Hasher) -> Option<Position> {
    let length = json.view().text_len();
    let start = to_usize(at.index).min(length);
    let (end, mut text) = (length.min(start + hasher.limit), Vec::new());
    json.view().write(start..end, &mut text);
    hasher.bytes(&text);
    (end < length).then(|| overlapping(start, end))
}

fn add_array(array: &Array, at: &Position, hasher: &mut Hasher) -> Option<Position> {
    hasher.number(array.next().unwrap_or(u64::MAX));
    for (index, text) in array.range(at.index.min(MAX_INDEX)..=MAX_INDEX) {
        if !hasher.next_element() {
            return Some(Position {
                index,
                ..Position::default()
            });
        }
        hasher.number(index);
        hasher.bytes(text);
    }
    None
}

fn add_vectors(set: &VectorSet, at: &Position, hasher: &mut Hasher) -> Option<Position> {
    hasher.number(set.shape().dimensions as u64);
    for name in set.names_from(&at.name, true) {
        if !hasher.next_element() {
            return Some(Position {
                name: name.to_vec(),
                ..Position::default()
            });
        }
        hasher.bytes(name);
        if let Some((vector, norm, range)) = set.raw(name) {
            hasher.bytes(&vector);
            hasher.number(norm.to_bits().into());
            hasher.number(range.map_or(0, f32::to_bits).into());
        }
        hasher.bytes(set.attributes(name).flatten().unwrap_or_default());
    }
    None
}

fn add_suggestions(
    dictionary: &Suggestions,
    at: &Position,
    hasher: &mut Hasher,
) -> Option<Position> {
    for entry in dictionary.iter_from(&at.name) {
        if !hasher.next_element() {
            return Some(Position {
                name: entry.text().to_vec(),
                ..Position::default()
            });
        }
        hasher.bytes(entry.text());
        hasher.number(entry.score().to_bits().into());
        hasher.bytes(entry.payload().unwrap_or_default());
    }
    None
}

fn add_series(series: &TimeSeries, at: &Position, hasher: &mut Hasher) -> Option<Position> {
    if at.section == 0 {
        for field in series.digested_fields() {
            match field {
                Field::Uint(number) => hasher.number(number),
                Field::Double(number) => hasher.number(number.to_bits()),
                Field::Text(text) => hasher.bytes(text),
            }
        }
    }
    for sample in series.range(at.index, TIME_MAX) {
        if hasher.is_full() {
            return Some(position(1, to_usize(sample.time)));
        }
        hasher.number(sample.time);
        hasher.number(sample.value.to_bits());
        // Samples are adjacent in memory, so they cost less than other elements.
        hasher.cost += super::ELEMENT_COST / 8;
    }
    None
}

/// Adds a filter or sketch, whose RDB encoding is the same on every node.
fn add_items<'a>(
    items: impl Iterator<Item = RdbItem<'a>>,
    at: &Position,
    hasher: &mut Hasher,
) -> Option<Position> {
    let mut start = to_usize(at.index);
    for (section, item) in (to_usize(at.section)..).zip(items) {
        if !hasher.next_element() {
            return Some(position(section, 0));
        }
        match item {
            RdbItem::Uint(number) => hasher.number(number),
            RdbItem::Double(number) => hasher.number(number.to_bits()),
            RdbItem::Heap(length) => hasher.number(length as u64),
            RdbItem::HeapEntry(words) => hasher.bytes(words.as_flattened()),
            RdbItem::Bytes(bytes) => {
                if let Some(end) = add_bytes(bytes, start, hasher) {
                    return Some(position(section, end));
                }
            }
        }
        start = 0;
    }
    None
}

/// Section 0 holds the entries, and section `n` the consumer group `n - 1`.
fn add_stream(stream: &Stream, at: &Position, hasher: &mut Hasher) -> Option<Position> {
    add_id(stream.last_id(), hasher);
    add_id(stream.max_deleted_id(), hasher);
    hasher.number(stream.added());
    hasher.number(stream.groups().len() as u64);
    let (first_section, start) = (to_usize(at.section), Position::default());
    if first_section == 0 {
        let mut next = None;
        let outcome = stream.scan(
            first_id(at),
            &mut PartReads::new(Waiting::Blocks),
            |entry| {
                if !hasher.next_element() {
                    next = Some(at_id(position(0, 0), entry.id));
                    return ControlFlow::Break(());
                }
                add_id(entry.id, hasher);
                for (name, value) in entry.fields() {
                    hasher.text(name);
                    hasher.text(value);
                }
                ControlFlow::Continue(())
            },
        );
        add_failure(&outcome, hasher);
        if next.is_some() {
            return next;
        }
    }
    let groups = (1..).zip(stream.groups());
    for (section, (name, group)) in groups.skip(first_section.saturating_sub(1)) {
        if !hasher.next_element() {
            return Some(position(section, 0));
        }
        let at = if section == first_section { at } else { &start };
        if let Some(next) = add_group(name, group, section, at, hasher) {
            return Some(next);
        }
    }
    None
}

/// Adds the consumers from `at.index` on, and then the pending entries.
fn add_group(
    name: &[u8],
    group: &Group,
    section: usize,
    at: &Position,
    hasher: &mut Hasher,
) -> Option<Position> {
    // A long name must not use up the part, or no part would make progress.
    let cost = hasher.cost;
    hasher.bytes(name);
    add_id(group.last_id, hasher);
    hasher.number(group.entries_read.unwrap_or(u64::MAX));
    hasher.number(group.consumer_count() as u64);
    hasher.number(group.pending_count() as u64);
    hasher.cost = cost + name.len().min(hasher.limit / 2);
    for (index, consumer) in group.consumers().enumerate().skip(to_usize(at.index)) {
        if !hasher.next_element() {
            return Some(position(section, index));
        }
        hasher.bytes(&consumer.name);
    }
    for (id, pending) in group.pending_in(first_id(at)..=Id::MAX, None) {
        if !hasher.next_element() {
            return Some(at_id(position(section, group.consumer_count()), id));
        }
        add_id(id, hasher);
        let owner = pending.owner.and_then(|owner| group.consumer(owner));
        owner.iter().for_each(|owner| hasher.bytes(&owner.name));
        hasher.time(Some(pending.delivered_ms));
        hasher.number(pending.deliveries);
    }
    None
}

fn add_id(id: Id, hasher: &mut Hasher) {
    hasher.bytes(&id.to_bytes());
}

fn at_id(position: Position, id: Id) -> Position {
    Position {
        name: id.to_bytes().to_vec(),
        ..position
    }
}

fn first_id(at: &Position) -> Id {
    at.name
        .as_slice()
        .try_into()
        .map_or(Id::MIN, Id::from_bytes)
}
