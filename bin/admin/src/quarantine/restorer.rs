//! Compares the keys of a quarantine file with the active site, and restores those that no client has written since.
//!
//! A group is judged again under WATCH and written in one transaction, so a concurrent write always wins. A repeated run
//! finds restored keys equal. Stream entries get new IDs, so a set records those that were added.

use std::collections::btree_map::{BTreeMap, Entry};
use std::time::Duration;

use almandine_cluster::slot::Slot;
use almandine_protocol::{Value, write_request};
use anyhow::{Context, Result, bail};
use sha2::{Digest, Sha256};

use super::evidence::Evidence;
use super::files::{File, Sites};
use super::losses::{Group, Loss};
use super::state::{State, VALUE_MAX};
use super::verdict::{Current, Options, Row, Verdict, judge};
use crate::client::{Connection, Connector};
use crate::deployment::{Deployment, Mode};
use crate::output;
use crate::restore::CommandLookup;
use crate::time::Time;

const REPLY_TIMEOUT: Duration = Duration::from_secs(60);
const WINDOW_BYTES: usize = 16 << 10;
/// How often a group is judged again after a client has written one of its keys.
const ATTEMPTS: usize = 20;
/// Thirty days.
const ADDED_ENTRIES_SECONDS: &[u8] = b"2592000";

struct Primary {
    connection: Connection,
    evidence: Evidence,
}

pub(super) struct Restorer<'a> {
    connector: &'a Connector,
    active: &'a Deployment,
    file: &'a File,
    options: Options,
    lookup: CommandLookup,
    primaries: BTreeMap<String, Primary>,
}

#[derive(Default)]
struct Requests(Vec<Vec<u8>>);

impl Requests {
    fn push(&mut self, words: &[&[u8]]) {
        let mut request = Vec::new();
        write_request(words.iter().copied(), &mut request);
        self.0.push(request);
    }

    fn select(&mut self, loss: &Loss) {
        self.push(&[b"SELECT", loss.key.0.to_string().as_bytes()]);
    }

    /// Fails at any error, including one inside a transaction.
    fn run(&self, connection: &mut Connection) -> Result<Vec<Value>> {
        let replies = connection.pipeline(self.0.iter().map(|it| &it[..]), WINDOW_BYTES)?;
        let inner = replies
            .last()
            .cloned()
            .and_then(Value::elements)
            .unwrap_or_default();
        if let Some(error) = replies.iter().chain(&inner).find(|it| it.is_error()) {
            bail!(
                "{} replied: {}",
                connection.address(),
                error.text().unwrap_or_default()
            );
        }
        Ok(replies)
    }
}

impl<'a> Restorer<'a> {
    pub(super) fn new(
        sites: &'a Sites,
        file: &'a File,
        options: Options,
        lookup: CommandLookup,
    ) -> Result<Restorer<'a>> {
        Ok(Restorer {
            connector: &sites.connector,
            active: sites.active()?,
            file,
            options,
            lookup,
            primaries: BTreeMap::new(),
        })
    }

    pub(super) fn restore(&mut self, groups: &[Group]) -> Result<Vec<Row>> {
        let mut by_owner = BTreeMap::<_, Vec<_>>::new();
        let mut rows = Vec::new();
        let homes = self.active.homes();
        let slot_of = |loss: &Loss| homes.slot(loss.key.0, &loss.key.1);
        for group in groups {
            let slot = slot_of(&group[0]);
            let owner = self.active.primaries().find(|it| it.slots.contains(slot));
            let owner = owner.with_context(|| format!("no node serves slot {slot}"))?;
            if self.active.mode == Mode::Cluster && group.iter().any(|it| slot_of(it) != slot) {
                rows.extend(group.iter().map(Row::across_slots));
            } else {
                by_owner.entry(&owner.id).or_default().push(group);
            }
        }
        for (id, groups) in by_owner {
            let (options, primary) = (self.options, self.primary(id)?);
            let mut currents = primary
                .read(&Vec::from_iter(groups.iter().copied().flatten()))?
                .into_iter();
            for group in groups {
                let current = Vec::from_iter(currents.by_ref().take(group.len()));
                let judged = judge(group, &current, options, Time::now().0);
                let has_work = judged.iter().any(Row::has_work);
                rows.extend(if has_work && options.writes {
                    primary.write(group, options)?
                } else {
                    judged
                });
            }
        }
        Ok(rows)
    }

    fn primary(&mut self, id: &str) -> Result<&mut Primary> {
        Ok(match self.primaries.entry(id.to_owned()) {
            Entry::Occupied(entry) => entry.into_mut(),
            Entry::Vacant(entry) => {
                let node = self.active.by_id(id).context("the primary is unknown")?;
                let mut connection = self.connector.connect(&node.address)?;
                connection.set_timeout(REPLY_TIMEOUT)?;
                connection.call(&["CLIENT", "NO-TOUCH", "ON"])?;
                let evidence = Evidence::new(self.file.fork(), self.lookup);
                entry.insert(Primary {
                    connection,
                    evidence,
                })
            }
        })
    }
}

impl Primary {
    /// Reads the keys, and then the evidence, which thus covers every write that the keys show.
    fn read(&mut self, losses: &[&Loss]) -> Result<Vec<Current>> {
        let mut requests = Requests::default();
        for loss in losses {
            requests.select(loss);
            requests.push(&[b"MEMORY", b"USAGE", &loss.key.1]);
            requests.push(&[b"TYPE", &loss.key.1]);
        }
        let sizes = requests.run(&mut self.connection)?;
        let fits = |at: usize| {
            sizes[3 * at + 1]
                .integer()
                .is_none_or(|size| size <= VALUE_MAX as i64)
        };
        requests = Requests::default();
        for (at, loss) in losses.iter().enumerate() {
            requests.select(loss);
            requests.push(&[
                if fits(at) {
                    b"DUMP".as_slice()
                } else {
                    b"EXISTS"
                },
                &loss.key.1,
            ]);
            requests.push(&[b"PEXPIRETIME", &loss.key.1]);
            if !loss.entries.is_empty() {
                requests.push(&AddedEntries::of(loss).request(b"SMISMEMBER"));
            }
        }
        let mut replies = requests.run(&mut self.connection)?.into_iter();
        self.evidence.catch_up(&mut self.connection)?;
        let currents = losses.iter().enumerate().map(|(at, loss)| {
            let (value, expiry) = (replies.nth(1)?, replies.next()?.integer()?);
            let were_added = match loss.entries.is_empty() {
                true => Vec::new(),
                false => replies.next()?.elements()?,
            };
            Some(Current {
                state: match value {
                    Value::Bulk(payload) => {
                        State::of_payload(payload, (expiry >= 0).then_some(expiry))
                    }
                    Value::Integer(_) => State::Unknown,
                    _ => State::Missing,
                },
                kind: sizes[3 * at + 2].text()?,
                since: self.evidence.of(loss.key.0, &loss.key.1),
                were_added: were_added
                    .iter()
                    .map(|it| it.integer() == Some(1))
                    .collect(),
            })
        });
        currents
            .collect::<Option<_>>()
            .context("the replies of the primary are not understood")
    }

    fn write(&mut self, group: &Group, options: Options) -> Result<Vec<Row>> {
        let mut watches_keys = true;
        for _ in 0..ATTEMPTS {
            let mut requests = Requests::default();
            requests.push(&[b"UNWATCH"]);
            for loss in group {
                requests.select(loss);
                if watches_keys {
                    requests.push(&[b"WATCH", &loss.key.1]);
                }
                if !loss.entries.is_empty() {
                    requests.push(&[b"WATCH", &AddedEntries::of(loss).key]);
                }
            }
            requests.run(&mut self.connection)?;
            let current = self.read(&Vec::from_iter(group))?;
            let rows = judge(group, &current, options, Time::now().0);
            let restores = rows.iter().any(|it| it.verdict == Verdict::Restore);
            if restores && !watches_keys {
                // Without WATCH, a client's write since the read would be overwritten.
                watches_keys = true;
                continue;
            }
            let replies = transaction(group, &current, &rows).run(&mut self.connection)?;
            if replies.last().is_some_and(|it| !it.is_null()) {
                return Ok(rows);
            }
            // Adding entries overwrites nothing, so the next attempt need not watch a busy stream.
            watches_keys = restores;
        }
        bail!("{} changes all the time", output::word(&group[0].key.1))
    }
}

fn transaction(group: &Group, current: &[Current], rows: &[Row]) -> Requests {
    let mut requests = Requests::default();
    requests.push(&[b"MULTI"]);
    for ((loss, current), row) in group.iter().zip(current).zip(rows) {
        let name = &loss.key.1[..];
        requests.select(loss);
        match (row.verdict, loss.after.content(Time::now().0)) {
            (Verdict::Restore, Some(it)) => {
                let expiry = it.expire_at.unwrap_or(0).to_string();
                requests.push(&[
                    b"RESTORE",
                    name,
                    expiry.as_bytes(),
                    &it.payload,
                    b"REPLACE",
                    b"ABSTTL",
                ]);
                if it.is_no_evict {
                    requests.push(&[b"BLESS", b"SET", name, b"NO-EVICT"]);
                }
            }
            (Verdict::Restore, None) => requests.push(&[b"UNLINK", name]),
            _ if row.added_entries == 0 => continue,
            _ => {
                for (entry, _) in loss
                    .entries
                    .iter()
                    .zip(&current.were_added)
                    .filter(|it| !it.1)
                {
                    let fields = entry[1..].iter().map(|it| &it[..]);
                    requests.push(&Vec::from_iter(
                        [b"XADD", name, b"*"].into_iter().chain(fields),
                    ));
                }
            }
        }
        if !loss.entries.is_empty() {
            let added = AddedEntries::of(loss);
            requests.push(&added.request(b"SADD"));
            requests.push(&[b"EXPIRE", &added.key, ADDED_ENTRIES_SECONDS]);
            requests.push(&[b"BLESS", b"SET", &added.key, b"NO-EVICT"]);
        }
    }
    requests.push(&[b"EXEC"]);
    requests
}

/// The set, in a stream's slot, that records which lost entries it has got back.
struct AddedEntries {
    key: Vec<u8>,
    members: Vec<Vec<u8>>,
}

impl AddedEntries {
    fn of(loss: &Loss) -> AddedEntries {
        let slot = Slot::of(&loss.key.1);
        let tag = (0_u32..).find(|tag| Slot::of(tag.to_string().as_bytes()) == slot);
        let prefix = format!(
            "almandine:quarantine:{{{}}}:",
            tag.expect("every slot has a tag")
        );
        let member = |entry: &Vec<Vec<u8>>| Sha256::digest(entry.join(&0))[..16].to_vec();
        AddedEntries {
            key: [prefix.as_bytes(), &loss.key.1].concat(),
            members: loss.entries.iter().map(member).collect(),
        }
    }

    fn request<'a>(&'a self, command: &'a [u8]) -> Vec<&'a [u8]> {
        let members = self.members.iter().map(|it| &it[..]);
        [command, &self.key].into_iter().chain(members).collect()
    }
}
