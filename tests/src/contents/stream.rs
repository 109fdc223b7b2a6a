//! Comparable stream contents: entries, counters, consumer groups and pending entries.

use std::collections::BTreeMap;

use almandine_storage::types::stream::{Group, Id, Pending};
use almandine_storage::{StrRef, Stream, Thresholds};

use super::server::ok;
use crate::resp::{Client, Value};

/// Field-value pairs.
type Fields = Vec<(Vec<u8>, Vec<u8>)>;

#[derive(Debug, Clone, Default, PartialEq)]
pub struct StreamContent {
    /// In the order of their IDs.
    pub entries: Vec<(Id, Fields)>,
    /// The last generated ID.
    pub last_id: Id,
    /// The highest ID of an entry that was deleted.
    pub max_deleted_id: Id,
    /// Entries that were ever added.
    pub added: u64,
    /// Groups by name.
    pub groups: BTreeMap<Vec<u8>, GroupContent>,
}

/// A consumer group.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct GroupContent {
    /// The last entry that was delivered.
    pub last_id: Id,
    /// The `entries-read` counter, if known.
    pub entries_read: Option<u64>,
    /// Each consumer's pending entries, with delivery time and count.
    pub consumers: BTreeMap<Vec<u8>, BTreeMap<Id, (i64, u64)>>,
}

type Command = Vec<Vec<u8>>;

fn words(text: &str) -> Command {
    text.split(' ')
        .map(|word| word.as_bytes().to_vec())
        .collect()
}

impl StreamContent {
    /// Returns a stream of `count` entries from ID 1-1, with a group that has some pending. The second entry is deleted
    /// if `count > 2`.
    pub fn sample(count: u64) -> Self {
        let id = |n: u64| Id {
            ms: 1 + n / 40,
            seq: 1 + n % 40,
        };
        let entries = (0..count).map(|n| {
            let mut fields = vec![(b"number".to_vec(), n.to_string().into_bytes())];
            if n % 7 == 0 {
                fields.push((
                    format!("name {n}").into_bytes(),
                    vec![b'v'; n as usize % 90],
                ));
            }
            (id(n), fields)
        });
        let mut entries: Vec<_> = entries.collect();
        let mut content = StreamContent {
            last_id: entries.last().map_or(Id::MIN, |(id, _)| *id),
            added: count,
            ..StreamContent::default()
        };
        if count > 2 {
            content.max_deleted_id = entries.remove(1).0;
        }
        let pending = entries.iter().step_by(3).enumerate();
        let pending =
            pending.map(|(n, (id, _))| (*id, (1_700_000_000_000 + n as i64, 1 + n as u64 % 3)));
        let consumers = [
            (b"busy".to_vec(), pending.collect()),
            (b"quiet".to_vec(), BTreeMap::new()),
        ];
        let readers = GroupContent {
            last_id: content.last_id,
            entries_read: Some(count),
            consumers: consumers.into_iter().collect(),
        };
        content.entries = entries;
        content.groups.insert(b"readers".to_vec(), readers);
        content
            .groups
            .insert(b"new".to_vec(), GroupContent::default());
        content
    }

    /// Returns the commands that create this stream at `key`.
    pub(super) fn commands(&self, key: &[u8]) -> Vec<Command> {
        let on = |command: &str, rest: Command| -> Command {
            let mut all = words(command);
            all.push(key.to_vec());
            all.extend(rest);
            all
        };
        let mut commands = vec![on("XGROUP CREATE", words("new 0 MKSTREAM"))];
        for (id, fields) in &self.entries {
            let mut rest = words(&id.to_string());
            rest.extend(
                fields
                    .iter()
                    .flat_map(|(name, value)| [name.clone(), value.clone()]),
            );
            commands.push(on("XADD", rest));
        }
        commands.push(on(
            "XSETID",
            words(&format!(
                "{} ENTRIESADDED {} MAXDELETEDID {}",
                self.last_id, self.added, self.max_deleted_id
            )),
        ));
        for (name, group) in &self.groups {
            let read = group.entries_read.map_or(-1, |read| read as i64);
            let start = format!("{} ENTRIESREAD {read}", group.last_id);
            let named = |rest: &str| [vec![name.clone()], words(rest)].concat();
            let exists = name == b"new";
            let verb = if exists {
                "XGROUP SETID"
            } else {
                "XGROUP CREATE"
            };
            commands.push(on(verb, named(&start)));
            for (consumer, pending) in &group.consumers {
                let both = vec![name.clone(), consumer.clone()];
                commands.push(on("XGROUP CREATECONSUMER", both.clone()));
                for (id, (at, count)) in pending {
                    let claim = words(&format!("0 {id} TIME {at} RETRYCOUNT {count} FORCE JUSTID"));
                    commands.push(on("XCLAIM", [both.clone(), claim].concat()));
                }
            }
        }
        commands
    }

    /// Reads a stream from a server with XINFO STREAM FULL.
    pub(super) fn from_server(client: &mut Client, key: &[u8]) -> Self {
        let info = ok(
            client,
            &[b"XINFO".as_slice(), b"STREAM", key, b"FULL", b"COUNT", b"0"],
        );
        let info = Map::of(info);
        let entries = info.list("entries").into_iter().map(|entry| {
            let [id, fields] = pair(entry);
            let fields = fields.elements().expect("entry fields are an array");
            let fields = fields
                .chunks(2)
                .map(|pair| (text(&pair[0]), text(&pair[1])));
            (parse_id(&id), fields.collect())
        });
        let groups = info.list("groups").into_iter().map(|group| {
            let group = Map::of(group);
            let consumers = group.list("consumers").into_iter().map(|consumer| {
                let consumer = Map::of(consumer);
                let pending = consumer.list("pending").into_iter().map(|pending| {
                    let pending = pending.elements().expect("pending entry is an array");
                    let number = |at: usize| {
                        pending[at]
                            .integer()
                            .expect("delivery time and count are integers")
                    };
                    (parse_id(&pending[0]), (number(1), number(2) as u64))
                });
                (text(consumer.get("name")), pending.collect())
            });
            let content = GroupContent {
                last_id: parse_id(group.get("last-delivered-id")),
                entries_read: group.get("entries-read").integer().map(|read| read as u64),
                consumers: consumers.collect(),
            };
            (text(group.get("name")), content)
        });
        StreamContent {
            entries: entries.collect(),
            last_id: parse_id(info.get("last-generated-id")),
            max_deleted_id: parse_id(info.get("max-deleted-entry-id")),
            added: info
                .get("entries-added")
                .integer()
                .expect("entries-added is an integer") as u64,
            groups: groups.collect(),
        }
    }

    /// Converts from the storage type.
    pub(super) fn of(stream: &Stream) -> Self {
        let entries = stream.range(Id::MIN..=Id::MAX).map(|entry| {
            let fields = entry.fields();
            let fields = fields.map(|(name, value)| (StrRef::to_vec(name), value.to_vec()));
            (entry.id, fields.collect())
        });
        let groups = stream.groups().map(|(name, group)| {
            let consumers = group.consumers().map(|consumer| {
                let pending = group.pending_in(Id::MIN..=Id::MAX, group.find(&consumer.name));
                let pending =
                    pending.map(|(id, entry)| (id, (entry.delivered_ms, entry.deliveries)));
                (consumer.name.to_vec(), pending.collect())
            });
            let content = GroupContent {
                last_id: group.last_id,
                entries_read: group.entries_read,
                consumers: consumers.collect(),
            };
            (name.to_vec(), content)
        });
        StreamContent {
            entries: entries.collect(),
            last_id: stream.last_id(),
            max_deleted_id: stream.max_deleted_id(),
            added: stream.added(),
            groups: groups.collect(),
        }
    }

    /// Converts to the storage type.
    pub(super) fn value(&self) -> Stream {
        let (mut stream, thresholds) = (Stream::default(), Thresholds::default());
        for (id, fields) in &self.entries {
            let fields = fields
                .iter()
                .map(|(name, value)| (name.as_slice(), value.as_slice()));
            stream.push(*id, fields, &thresholds);
        }
        stream.set_metadata(self.last_id, Some(self.added), Some(self.max_deleted_id));
        for (name, content) in &self.groups {
            let mut group = Group::new(content.last_id, content.entries_read);
            for (consumer, pending) in &content.consumers {
                let owner = group.add_consumer(consumer, 1_700_000_000_000);
                for (id, (at, count)) in pending {
                    group.deliver(*id, Pending::new(owner, *at, *count));
                }
            }
            stream.add_group(name, group);
        }
        stream
    }
}

/// A RESP2 map: alternating names and values.
struct Map(Vec<Value>);

impl Map {
    fn of(value: Value) -> Self {
        Map(value.elements().expect("RESP2 map is an array"))
    }

    fn get(&self, name: &str) -> &Value {
        let mut pairs = self.0.chunks(2);
        let found = pairs.find(|pair| text(&pair[0]) == name.as_bytes());
        &found.unwrap_or_else(|| panic!("missing field {name}"))[1]
    }

    fn list(&self, name: &str) -> Vec<Value> {
        self.get(name)
            .clone()
            .elements()
            .expect("field is an array")
    }
}

fn pair(value: Value) -> [Value; 2] {
    let elements = value.elements().expect("pair is an array");
    elements.try_into().expect("pair has two elements")
}

fn text(value: &Value) -> Vec<u8> {
    value.bytes().expect("value is a string").to_vec()
}

fn parse_id(value: &Value) -> Id {
    let text = value.clone().text().expect("stream ID is a string");
    let (ms, seq) = text.split_once('-').expect("stream ID contains a dash");
    let [ms, seq] = [ms, seq].map(|half| half.parse().expect("stream ID parts are numbers"));
    Id { ms, seq }
}
