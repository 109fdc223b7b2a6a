//! Stream encoding in RDB files and DUMP payloads.
//!
//! ```text
//! count, (node ID, listpack) ...                                           node/listpack.rs
//! length, last ID                              | first ID, max deleted ID, entries added             since type 19
//! count, groups: name, last ID                 | entries read                                        since type 19
//!                PEL: ID, time, deliveries
//!                consumers: name, seen time    | active time                                         since type 21
//!                           pending IDs
//!                                              | released (XNACK) IDs                                since type 27
//!                                              | producers: limits, idempotency IDs, counters        since type 26
//! ```
//! We write type 19, which Redis 7.0+ and every Valkey can load. Only streams with producer state use type 26, which
//! needs Redis 8.6, and those with released entries type 27, which needs 8.8. Type 19 has no consumer active time, so
//! it loads as the seen time, unless the times follow the value in a DUMP payload.
//!
//! A "producer" is a client name given to an idempotent XADD (IDMP); the stream remembers its recent idempotency IDs
//! (IIDs).

use super::node::Node;
use super::{Group, Id, Pending, Producers, Stream};
use crate::formats::aof::RequestBuilder;
use crate::formats::rdb::decoder::{Decoder, ReadFn};
use crate::formats::rdb::error::DecodeError;
use crate::formats::rdb::incremental::PartWriter;
use crate::formats::rdb::input::Input;
use crate::formats::rdb::version::{Family, Version};
use crate::formats::rdb::{VALKEY_VERSION_WITH_FIELD_TTL, length};
use crate::types::collection::{Collection, RdbHead};
use crate::types::list::End;
use crate::{EncodeCursor, StrRef, Value};

/// RDB type bytes, named after the feature that each added.
const ORIGINAL: u8 = 15;
const WITH_COUNTS: u8 = 19;
const WITH_ACTIVITY: u8 = 21;
const WITH_PRODUCERS: u8 = 26;
const WITH_RELEASED: u8 = 27;

/// Precedes the consumers' active times after a value of type 19.
const ACTIVE_TIMES: &[u8] = b"active-ms:";

/// Encodes an unknown `entries_read`.
const UNKNOWN: u64 = u64::MAX;

impl Collection for Stream {
    /// Counts nodes, groups and pending entries.
    fn size(&self) -> usize {
        let pending = self.groups().map(|(_, group)| 1 + group.pending_count());
        self.node_count() + pending.sum::<usize>()
    }

    fn should_delete(&self) -> bool {
        false
    }

    fn encoding(&self) -> &'static str {
        "stream"
    }

    fn memory(&self, samples: usize) -> usize {
        self.memory(samples)
    }

    fn rdb_reader<I: Input>(rdb_type: u8, version: Version) -> Option<ReadFn<I>> {
        // Valkey has no such types, but `rdb-family valkey` puts them into a file of this version.
        let has_redis_types =
            version.family == Family::Redis || version.number == VALKEY_VERSION_WITH_FIELD_TTL;
        Some(match rdb_type {
            ORIGINAL => Decoder::stream::<ORIGINAL>,
            WITH_COUNTS => Decoder::stream::<WITH_COUNTS>,
            WITH_ACTIVITY => Decoder::stream::<WITH_ACTIVITY>,
            WITH_PRODUCERS if has_redis_types => Decoder::stream::<WITH_PRODUCERS>,
            WITH_RELEASED if has_redis_types => Decoder::stream::<WITH_RELEASED>,
            _ => return None,
        })
    }

    fn rdb_type(&self) -> u8 {
        let has_released = self.groups().any(|(_, group)| group.released_count() > 0);
        if has_released {
            WITH_RELEASED
        } else if self.producers().is_some_and(Producers::needs_saving) {
            WITH_PRODUCERS
        } else {
            WITH_COUNTS
        }
    }

    fn rdb_head(&self) -> RdbHead<'_> {
        RdbHead::Count(self.node_count())
    }

    fn write_rdb(&self, part_writer: &mut PartWriter<'_>) -> bool {
        let (rdb_type, nodes) = (self.rdb_type(), self.node_count() as u64);
        if part_writer.at.position < nodes && !self.write_nodes(part_writer) {
            return false;
        }
        if part_writer.at.position == nodes {
            self.write_metadata(rdb_type, part_writer);
            part_writer.at.position += 1;
        }
        let group = usize::try_from(part_writer.at.position - nodes - 1).unwrap_or(usize::MAX);
        for (name, group) in self.groups().skip(group) {
            if !write_group(name, group, rdb_type, part_writer) {
                return false;
            }
            part_writer.at.position += 1;
        }
        if rdb_type >= WITH_PRODUCERS {
            self.write_producers(part_writer);
        }
        true
    }

    fn aof_request(&self, builder: &mut RequestBuilder<'_>, at: &mut EncodeCursor) -> bool {
        self.next_requests(builder, at)
    }
}

impl Stream {
    /// Appends the active time of each consumer, unless loading the RDB value already yields them.
    pub(crate) fn write_active_times(&self, out: &mut Vec<u8>) {
        let consumers = || self.groups().flat_map(|(_, group)| group.consumers());
        if self.rdb_type() < WITH_ACTIVITY && consumers().any(|it| it.active_ms != Some(it.seen_ms))
        {
            out.extend_from_slice(ACTIVE_TIMES);
            out.extend(consumers().flat_map(|it| it.active_ms.unwrap_or(-1).to_le_bytes()));
        }
    }

    /// Applies the output of [`Stream::write_active_times`], and ignores any other bytes.
    pub(crate) fn read_active_times(&mut self, bytes: &[u8]) {
        let count: usize = self.groups().map(|(_, it)| it.consumer_count()).sum();
        let Some((times, [])) = bytes.strip_prefix(ACTIVE_TIMES).map(<[u8]>::as_chunks) else {
            return;
        };
        if times.len() != count {
            return;
        }
        let mut times = times.iter().copied().map(i64::from_le_bytes);
        for group in self.0.groups.values_mut() {
            let ids: Vec<_> = group.consumers_with_ids().map(|(id, _)| id).collect();
            for (id, ms) in ids.into_iter().zip(&mut times) {
                if let Some(consumer) = group.consumer_mut(id) {
                    consumer.active_ms = Some(ms).filter(|ms| *ms >= 0);
                }
            }
        }
    }

    fn write_nodes(&self, part_writer: &mut PartWriter<'_>) -> bool {
        let first = usize::try_from(part_writer.at.position).unwrap_or(usize::MAX);
        for span in self.0.nodes.spans(first, End::Right) {
            let Some(node) = span.node() else {
                part_writer.at.missing_node = Some(span.nodes.start);
                return false;
            };
            if part_writer.at.step == 0 {
                if !part_writer.text(StrRef::Bytes(&node.id.to_bytes())) {
                    return false;
                }
                part_writer.at.step = 1;
            }
            if !part_writer.listpack(|| node.to_listpack()) {
                return false;
            }
            (part_writer.at.position, part_writer.at.step) = (part_writer.at.position + 1, 0);
        }
        true
    }

    fn write_metadata(&self, rdb_type: u8, part_writer: &mut PartWriter<'_>) {
        debug_assert!(rdb_type >= WITH_COUNTS);
        part_writer.length(self.len());
        for id in [self.last_id(), self.first_id(), self.max_deleted_id()] {
            write_id(id, part_writer);
        }
        part_writer.length(self.added());
        part_writer.length(self.groups().len() as u64);
    }

    fn write_producers(&self, part_writer: &mut PartWriter<'_>) {
        let empty = Producers::default();
        let producers = self.producers().unwrap_or(&empty);
        part_writer.length(producers.duration_s);
        part_writer.length(producers.max_size as u64);
        part_writer.length(producers.iter().len() as u64);
        for (name, iids) in producers.iter() {
            part_writer.short_text(name);
            part_writer.length(iids.len() as u64);
            for (name, id) in iids.iter() {
                part_writer.short_text(name);
                write_id(id, part_writer);
            }
        }
        part_writer.length(producers.added);
        part_writer.length(producers.duplicates);
    }
}

/// Continues writing a group: header, PEL, consumers, released entries. Returns `true` when done.
fn write_group(name: &[u8], group: &Group, rdb_type: u8, part_writer: &mut PartWriter<'_>) -> bool {
    if part_writer.at.step == 0 {
        if !part_writer.text(StrRef::Bytes(name)) {
            return false;
        }
        write_id(group.last_id, part_writer);
        part_writer.length(group.entries_read.unwrap_or(UNKNOWN));
        part_writer.length(group.pending_count() as u64);
        part_writer.at.step = 1;
    }
    let resume_id = |part_writer: &PartWriter<'_>| {
        part_writer
            .at
            .after
            .map_or(Id::MIN, |id| id.next().unwrap_or(Id::MAX))
    };
    if part_writer.at.step == 1 {
        for (id, pending) in group.pending_in(resume_id(part_writer)..=Id::MAX, None) {
            if part_writer.is_out_of_budget() {
                return false;
            }
            part_writer.raw(&id.to_bytes());
            part_writer.raw(&pending.delivered_ms.to_le_bytes());
            part_writer.length(pending.deliveries);
            part_writer.at.after = Some(id);
        }
        part_writer.length(group.consumer_count() as u64);
        (part_writer.at.step, part_writer.at.after) = (2, None);
    }
    // Each consumer takes two steps: its header, then its pending IDs.
    for (index, (id, consumer)) in group
        .consumers_with_ids()
        .enumerate()
        .skip((part_writer.at.step - 2) / 2)
    {
        if part_writer.at.step == 2 + 2 * index {
            if !part_writer.text(StrRef::Bytes(&consumer.name)) {
                return false;
            }
            part_writer.raw(&consumer.seen_ms.to_le_bytes());
            if rdb_type >= WITH_ACTIVITY {
                part_writer.raw(&consumer.active_ms.unwrap_or(-1).to_le_bytes());
            }
            part_writer.length(consumer.pending_count() as u64);
            part_writer.at.step += 1;
        }
        for (id, _) in group.pending_in(resume_id(part_writer)..=Id::MAX, Some(id)) {
            if part_writer.is_out_of_budget() {
                return false;
            }
            part_writer.raw(&id.to_bytes());
            part_writer.at.after = Some(id);
        }
        (part_writer.at.step, part_writer.at.after) = (part_writer.at.step + 1, None);
    }
    if rdb_type >= WITH_RELEASED {
        part_writer.length(group.released_count() as u64);
        group
            .released()
            .for_each(|id| part_writer.raw(&id.to_bytes()));
    }
    part_writer.at.step = 0;
    true
}

fn write_id(id: Id, part_writer: &mut PartWriter<'_>) {
    part_writer.length(id.ms);
    part_writer.length(id.seq);
}

const BAD_NODE: DecodeError = DecodeError::Corrupt("corrupt stream node");
const BAD_METADATA: DecodeError =
    DecodeError::Corrupt("stream metadata is inconsistent with its entries");
const BAD_GROUP: DecodeError = DecodeError::Corrupt("corrupt stream consumer group");
const BAD_PRODUCER: DecodeError = DecodeError::Corrupt("corrupt stream producer");

impl<I: Input> Decoder<I> {
    /// Reads a stream of RDB type `TYPE`.
    fn stream<const TYPE: u8>(&mut self) -> Result<Value, DecodeError> {
        let mut stream = Stream::default();
        let mut unchecked = 0;
        for _ in 0..length::read_plain(&mut self.input)? {
            let size = self.stream_node(&mut stream)?;
            stream
                .0
                .nodes
                .overflow(&self.overflow, &mut unchecked, size)
                .map_err(DecodeError::Io)?;
        }
        self.stream_metadata(&mut stream, TYPE)?;
        for _ in 0..length::read_plain(&mut self.input)? {
            self.stream_group(&mut stream, TYPE)?;
        }
        if TYPE >= WITH_PRODUCERS {
            self.stream_producers(&mut stream)?;
        }
        Ok(Value::Stream(stream))
    }

    /// Appends a node, and returns its size.
    fn stream_node(&mut self, stream: &mut Stream) -> Result<usize, DecodeError> {
        let id = Id::from_bytes(self.text()?.try_into().map_err(|_| BAD_NODE)?);
        let node = Node::from_listpack(id, &self.listpack()?).ok_or(BAD_NODE)?;
        let id_bounds = |node: &Node| {
            let mut entries = node.entries();
            let first = entries.next()?.id;
            Some((first, entries.next_back().map_or(first, |last| last.id)))
        };
        let (first, _) = id_bounds(&node).ok_or(BAD_NODE)?;
        let before = stream
            .0
            .nodes
            .get(stream.0.nodes.index_of(End::Right))
            .and_then(id_bounds);
        if first < id || before.is_some_and(|(_, last)| last >= id) {
            return Err(BAD_NODE);
        }
        stream.0.len += node.live() as u64;
        let size = node.listpack_size();
        stream.0.nodes.push(End::Right, node);
        Ok(size)
    }

    fn stream_metadata(&mut self, stream: &mut Stream, rdb_type: u8) -> Result<(), DecodeError> {
        let (len, last_id) = (length::read_plain(&mut self.input)?, self.id()?);
        let last = stream.last().map_or(Id::MIN, |entry| entry.id);
        if len != stream.len() || last_id < last {
            return Err(BAD_METADATA);
        }
        let (mut added, mut max_deleted_id) = (len, Id::MIN);
        if rdb_type >= WITH_COUNTS {
            // Ignore the stored first ID; it is recomputed below.
            self.id()?;
            max_deleted_id = self.id()?;
            added = length::read_plain(&mut self.input)?;
        }
        if max_deleted_id > last_id {
            return Err(BAD_METADATA);
        }
        stream.set_metadata(last_id, Some(added), Some(max_deleted_id));
        stream.update_first_id();
        Ok(())
    }

    fn stream_group(&mut self, stream: &mut Stream, rdb_type: u8) -> Result<(), DecodeError> {
        let (name, last_id) = (self.read_owned_string()?, self.id()?);
        let entries_read = match rdb_type >= WITH_COUNTS {
            true => Some(length::read_plain(&mut self.input)?).filter(|read| *read != UNKNOWN),
            false => stream.entries_added_until(last_id),
        };
        let mut group = Group::new(last_id, entries_read);
        for _ in 0..length::read_plain(&mut self.input)? {
            let id = Id::from_bytes(self.input.array()?);
            let delivered_ms = i64::from_le_bytes(self.input.array()?).max(0);
            let deliveries = length::read_plain(&mut self.input)?;
            if group.pending(id).is_some() {
                return Err(BAD_GROUP);
            }
            group.deliver(id, Pending::new(None, delivered_ms, deliveries));
        }
        for _ in 0..length::read_plain(&mut self.input)? {
            self.stream_consumer(&mut group, rdb_type)?;
        }
        let mut released = 0;
        if rdb_type >= WITH_RELEASED {
            released = length::read_plain(&mut self.input)?;
            for _ in 0..released {
                let id = Id::from_bytes(self.input.array()?);
                let pending = group.pending(id).filter(|pending| pending.owner.is_none());
                group.release(id, pending.ok_or(BAD_GROUP)?.deliveries);
            }
        }
        if group.released_count() as u64 != released || !stream.add_group(&name, group) {
            return Err(BAD_GROUP);
        }
        Ok(())
    }

    fn stream_consumer(&mut self, group: &mut Group, rdb_type: u8) -> Result<(), DecodeError> {
        let name = self.read_owned_string()?;
        let seen_ms = i64::from_le_bytes(self.input.array()?);
        let active_ms = match rdb_type >= WITH_ACTIVITY {
            true => i64::from_le_bytes(self.input.array()?),
            false => seen_ms,
        };
        let owner = group.add_consumer(&name, seen_ms).ok_or(BAD_GROUP)?;
        if let Some(consumer) = group.consumer_mut(owner) {
            consumer.active_ms = Some(active_ms).filter(|ms| *ms >= 0);
        }
        for _ in 0..length::read_plain(&mut self.input)? {
            let id = Id::from_bytes(self.input.array()?);
            let pending = group.pending(id).filter(|pending| pending.owner.is_none());
            let Pending {
                delivered_ms,
                deliveries,
                ..
            } = pending.ok_or(BAD_GROUP)?;
            let pending = Pending::new(Some(owner), delivered_ms, deliveries);
            group.deliver(id, pending);
        }
        Ok(())
    }

    fn stream_producers(&mut self, stream: &mut Stream) -> Result<(), DecodeError> {
        let duration_s = length::read_plain(&mut self.input)?;
        let max_size =
            usize::try_from(length::read_plain(&mut self.input)?).map_err(|_| BAD_PRODUCER)?;
        let mut producers = Producers::default();
        producers.configure(duration_s, max_size);
        for _ in 0..length::read_plain(&mut self.input)? {
            let producer = self.read_owned_string()?;
            for _ in 0..length::read_plain(&mut self.input)? {
                let iid = self.read_owned_string()?;
                producers.insert(&producer, &iid, self.id()?);
            }
        }
        producers.added = length::read_plain(&mut self.input)?;
        producers.duplicates = length::read_plain(&mut self.input)?;
        // Most streams have only default producer state; skip the allocation.
        if producers.added > 0 || producers.needs_saving() {
            *stream.producers_mut() = producers;
        }
        Ok(())
    }

    /// Reads an ID stored as two lengths.
    fn id(&mut self) -> Result<Id, DecodeError> {
        let ms = length::read_plain(&mut self.input)?;
        let seq = length::read_plain(&mut self.input)?;
        Ok(Id { ms, seq })
    }
}
