//! Reads and rebuilds a stream, with its consumer groups and pending entries.

use std::collections::{BTreeMap, BTreeSet};

use almandine_protocol::Value;
use almandine_storage::stream::Id;

use super::content::PART;
use super::reader::{Bytes, Request, push, string, strings};
use crate::client::field;
use crate::loader::Job;

/// State that is copied but not compared, because the target estimates or adjusts it: counters that Redis 6 lacks, and
/// times that are ahead of its clock.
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
    consumers: BTreeSet<Bytes>,
    /// Exceeds the length of `pending` if the reply was truncated.
    pending_count: usize,
    pending: BTreeMap<Id, Pending>,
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
        let group = Group {
            last_id: parse_id(field(reply, "last-delivered-id")?)?,
            entries_read: Uncompared(
                field(reply, "entries-read")
                    .and_then(Value::integer)
                    .unwrap_or(-1),
            ),
            consumers: parse_list(reply, "consumers", parse_name)?,
            pending_count: field(reply, "pel-count")?.integer()?.try_into().ok()?,
            pending: parse_list(reply, "pending", pending)?,
        };
        Some((parse_name(reply)?, group))
    }

    fn write(&self, name: &[u8], job: &mut Job) {
        push(job, "XGROUP CREATE", &[name, b"0"]);
        for consumer in &self.consumers {
            push(job, "XGROUP CREATECONSUMER", &[name, consumer]);
        }
        for (id, pending) in &self.pending {
            let (time, count) = (pending.delivered_ms.0, pending.deliveries);
            // An entry that XNACK has released has no consumer.
            let (command, mut args, options) = match self.consumers.contains(&pending.consumer) {
                true => (
                    "XCLAIM",
                    vec![name, &pending.consumer],
                    format!("0 {id} TIME {time} JUSTID"),
                ),
                false => ("XNACK", vec![name], format!("FAIL IDS 1 {id}")),
            };
            let options = format!("{options} RETRYCOUNT {count} FORCE");
            args.extend(options.split(' ').map(str::as_bytes));
            push(job, command, &args);
        }
    }
}

impl Stream {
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

    pub(super) fn write(&self, job: &mut Job) {
        // Only this creates an empty stream without using up an ID.
        push(job, "XGROUP CREATE", &["import", "0", "MKSTREAM"]);
        push(job, "XGROUP DESTROY", &["import"]);
        // A deleted entry can still be pending. XCLAIM needs a placeholder for it.
        let pending = self.groups.values().flat_map(|group| group.pending.keys());
        let deleted: BTreeSet<&Id> = pending
            .filter(|id| !self.entries.contains_key(id))
            .collect();
        let placeholder = vec![Vec::new(); 2];
        for id in self
            .entries
            .keys()
            .chain(deleted.iter().copied())
            .collect::<BTreeSet<_>>()
        {
            let fields = self.entries.get(id).unwrap_or(&placeholder);
            push(
                job,
                "XADD",
                &[&text(id)].into_iter().chain(fields).collect::<Vec<_>>(),
            );
        }
        for (name, group) in &self.groups {
            group.write(name, job);
        }
        // Leading placeholders are trimmed instead, because XDEL would raise the highest deleted ID.
        let first = self.entries.keys().next();
        for id in deleted
            .into_iter()
            .filter(|id| first.is_some_and(|first| *id > first))
        {
            push(job, "XDEL", &[text(id)]);
        }
        push(job, "XTRIM", &[text("MAXLEN"), text(self.entries.len())]);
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
        for (name, group) in &self.groups {
            push(
                job,
                "XGROUP SETID",
                &[
                    name,
                    &text(group.last_id),
                    &text("ENTRIESREAD"),
                    &text(group.entries_read.0),
                ],
            );
        }
    }
}
