//! Reads and rebuilds a stream, with its consumer groups and pending entries.

use std::collections::BTreeMap;

use almandine_protocol::Value;
use almandine_storage::ValueRef;
use almandine_storage::formats::rdb::{self, Compression, Family};
use almandine_storage::types::stream::{self, Id};

use super::content::PART;
use super::reader::{Bytes, Request, push, string, strings};
use crate::client::field;
use crate::loader::Job;

/// State that is copied but not compared, because the target estimates or adjusts it: counters that Redis 6 lacks, and
/// times.
#[derive(Default)]
struct Uncompared<T>(T);

impl<T> PartialEq for Uncompared<T> {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

#[derive(Default, PartialEq)]
pub(super) struct Stream {
    entries: BTreeMap<Id, Vec<Bytes>>,
    last_id: Id,
    /// The number of entries ever added, and the highest deleted ID.
    counters: Uncompared<Option<(i64, Id)>>,
    groups: BTreeMap<Bytes, Group>,
}

#[derive(PartialEq)]
struct Group {
    last_id: Id,
    entries_read: Uncompared<i64>,
    consumers: BTreeMap<Bytes, Uncompared<Activity>>,
    /// Exceeds the length of `pending` if the reply was truncated.
    pending_count: usize,
    pending: BTreeMap<Id, Pending>,
}

/// When a consumer last tried to read, and when it last received an entry.
struct Activity {
    seen_ms: i64,
    active_ms: Option<i64>,
}

#[derive(PartialEq)]
struct Pending {
    consumer: Bytes,
    delivered_ms: Uncompared<i64>,
    deliveries: i64,
}

fn parse_id(reply: &Value) -> Option<Id> {
    let text = reply.text()?;
    let (ms, seq) = text.split_once('-')?;
    Some(Id {
        ms: ms.parse().ok()?,
        seq: seq.parse().ok()?,
    })
}

fn parse_list<T, C: FromIterator<T>>(
    reply: &Value,
    name: &str,
    parse: impl Fn(&Value) -> Option<T>,
) -> Option<C> {
    match field(reply, name)? {
        Value::Array(elements) => elements.iter().map(parse).collect(),
        _ => None,
    }
}

fn parse_name(reply: &Value) -> Option<Bytes> {
    string(field(reply, "name")?.clone())
}

fn text(value: impl ToString) -> Bytes {
    value.to_string().into_bytes()
}

impl Group {
    fn parse(reply: &Value) -> Option<(Bytes, Group)> {
        let pending = |entry: &Value| {
            let [id, consumer, time, count] =
                <[Value; 4]>::try_from(entry.clone().elements()?).ok()?;
            let pending = Pending {
                consumer: string(consumer)?,
                delivered_ms: Uncompared(time.integer()?),
                deliveries: count.integer()?,
            };
            Some((parse_id(&id)?, pending))
        };
        let consumer = |entry: &Value| {
            let seen_ms = field(entry, "seen-time")?.integer()?;
            // Redis has an active time since 7.2.
            let active_ms = field(entry, "active-time").map_or(Some(seen_ms), Value::integer);
            let active_ms = active_ms.filter(|ms| *ms >= 0);
            Some((
                parse_name(entry)?,
                Uncompared(Activity { seen_ms, active_ms }),
            ))
        };
        let group = Group {
            last_id: parse_id(field(reply, "last-delivered-id")?)?,
            entries_read: Uncompared(
                field(reply, "entries-read")
                    .and_then(Value::integer)
                    .unwrap_or(-1),
            ),
            consumers: parse_list(reply, "consumers", consumer)?,
            pending_count: field(reply, "pel-count")?.integer()?.try_into().ok()?,
            pending: parse_list(reply, "pending", pending)?,
        };
        Some((parse_name(reply)?, group))
    }

    /// Converts the group for a stream to which `added` entries were ever added.
    fn to_stored(&self, added: u64) -> stream::Group {
        let read = u64::try_from(self.entries_read.0).ok();
        let mut group = stream::Group::new(self.last_id, read.map(|read| read.min(added)));
        for (name, Uncompared(activity)) in &self.consumers {
            let id = group.add_consumer(name, activity.seen_ms);
            if let Some(consumer) = id.and_then(|id| group.consumer_mut(id)) {
                consumer.active_ms = activity.active_ms;
            }
        }
        for (&id, pending) in &self.pending {
            let (time, count) = (pending.delivered_ms.0, pending.deliveries.unsigned_abs());
            match group.find(&pending.consumer) {
                // An entry that XNACK has released has no consumer.
                None => group.release(id, count),
                owner => group.deliver(id, stream::Pending::new(owner, time, count)),
            }
        }
        group
    }
}

impl Stream {
    pub(super) fn entry_count(&self) -> usize {
        self.entries.len()
    }

    pub(super) fn entries_from(first: &str) -> Request {
        Request::new("XRANGE", &[first, "+", "COUNT", &PART.to_string()])
    }

    /// Stores the reply to `request`, and sets the request that follows it. Returns `None` for an invalid reply.
    pub(super) fn accept(
        &mut self,
        request: &Request,
        reply: Value,
        next: &mut Option<Request>,
    ) -> Option<()> {
        let metadata =
            |count: usize| Request::new("XINFO STREAM", &["FULL", "COUNT", &count.to_string()]);
        if request.command == "XRANGE" {
            let before = self.entries.len();
            for entry in reply.elements()? {
                let [id, fields] = <[Value; 2]>::try_from(entry.elements()?).ok()?;
                self.entries.insert(parse_id(&id)?, strings(fields)?);
            }
            *next = Some(
                match self.entries.keys().next_back().and_then(|id| id.next()) {
                    Some(id) if self.entries.len() == before + PART => {
                        Stream::entries_from(&id.to_string())
                    }
                    _ => metadata(1),
                },
            );
            return Some(());
        }
        self.last_id = parse_id(field(&reply, "last-generated-id")?)?;
        let added = field(&reply, "entries-added").and_then(Value::integer);
        self.counters.0 = added.zip(field(&reply, "max-deleted-entry-id").and_then(parse_id));
        self.groups = parse_list(&reply, "groups", Group::parse)?;
        let truncated = self
            .groups
            .values()
            .filter(|group| group.pending.len() < group.pending_count);
        if let Some(count) = truncated.map(|group| group.pending_count).max() {
            // The margin allows for new deliveries. Repeating the same request would never end.
            *next =
                Some(Some(metadata(count + PART)).filter(|larger| larger.args != request.args)?);
        }
        Some(())
    }

    /// Returns a DUMP payload of the groups without the entries. No stream command can set a consumer's idle time, or
    /// make a deleted entry pending.
    fn dump_groups(&self) -> Bytes {
        let added = self.counters.0.map_or(0, |(added, _)| added.unsigned_abs());
        let mut stream = stream::Stream::default();
        stream.set_metadata(Id::MIN, Some(added), None);
        for (name, group) in &self.groups {
            stream.add_group(name, group.to_stored(added));
        }
        let (value, mut payload) = (ValueRef::Stream(&stream), Vec::new());
        rdb::dump_to_move(Family::Redis, value, Compression::Lzf, &mut payload);
        payload
    }

    pub(super) fn write(&self, job: &mut Job) {
        if self.groups.is_empty() {
            // Only this creates an empty stream without using up an ID.
            push(job, "XGROUP CREATE", &["import", "0", "MKSTREAM"]);
            push(job, "XGROUP DESTROY", &["import"]);
        } else {
            push(job, "RESTORE", &[text(0), self.dump_groups()]);
        }
        for (id, fields) in &self.entries {
            push(
                job,
                "XADD",
                &[&text(id)].into_iter().chain(fields).collect::<Vec<_>>(),
            );
        }
        let mut args = vec![text(self.last_id)];
        if let Some((added, deleted)) = self.counters.0 {
            args.extend([
                text("ENTRIESADDED"),
                text(added),
                text("MAXDELETEDID"),
                text(deleted),
            ]);
        }
        push(job, "XSETID", &args);
    }
}
