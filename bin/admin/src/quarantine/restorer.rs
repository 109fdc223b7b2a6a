//! Compares the keys of a quarantine file with the active site, and restores those that no client has written since.
//!
//! A group is judged again under WATCH and written in one transaction, so a concurrent write always wins. A repeated run
//! finds restored keys equal. Stream entries get new IDs, so a set records those that were added.

use std::collections::btree_map::{BTreeMap, Entry};
use std::time::Duration;

use almandine_cluster::slot::Slot;
use almandine_protocol::{Value, write_request};
use almandine_storage::Kind;
use anyhow::{Context, Result, bail};
use serde::Serialize;
use sha2::{Digest, Sha256};

use super::evidence::{Evidence, Since};
use super::files::{File, Sites};
use super::losses::{Group, Loss};
use super::state::{State, VALUE_MAX};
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

const WRITTEN: &str = "a client has written it since";
const UNPROVEN: &str = "a client may have written it since";
const UNCHANGED: &str = "a client may have written its earlier value again; see --unchanged";
const DOUBTFUL: &str = "it was restored earlier, or clients have reached the same value";
const UNSAVED: &str = "its quarantined state is unknown";
const ABORTED: &str = "a script that wrote it was killed halfway";
const LINKED: &str = "it was written together with a key that has a conflict";

#[derive(Debug, Clone, Copy)]
pub(super) struct Options {
    pub(super) writes: bool,
    pub(super) restores_missing: bool,
    pub(super) restores_unchanged: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Verdict {
    Restore,
    /// The lost entries are added to the stream as it is now.
    Merge,
    Equal,
    Conflict,
}

#[derive(Debug, Serialize)]
pub(super) struct Row {
    db: usize,
    key: String,
    quarantined: String,
    current: String,
    pub(super) verdict: Verdict,
    pub(super) reason: Option<&'static str>,
    pub(super) added_entries: u64,
}

impl Row {
    fn has_work(&self) -> bool {
        self.verdict == Verdict::Restore || self.added_entries > 0
    }

    pub(super) fn cells(&self) -> Vec<String> {
        let mut actions = Vec::from_iter(
            (self.added_entries > 0).then(|| format!("add {} to the stream", self.added_entries)),
        );
        actions.extend(match self.verdict {
            Verdict::Restore => Some("restore".to_owned()),
            Verdict::Equal => Some(
                self.reason
                    .map_or("none".to_owned(), |it| format!("none: {it}")),
            ),
            Verdict::Conflict => self.reason.map(|it| format!("conflict: {it}")),
            Verdict::Merge => None,
        });
        let [key, quarantined, current] =
            [&self.key, &self.quarantined, &self.current].map(String::clone);
        vec![
            self.db.to_string(),
            key,
            quarantined,
            current,
            actions.join("; "),
        ]
    }
}

/// A key as the active site has it.
struct Current {
    state: State,
    kind: String,
    /// For each lost entry, whether an earlier run has added it.
    were_added: Vec<bool>,
}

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
                let reason = "it was written together with a key of another slot";
                rows.extend(
                    group
                        .iter()
                        .map(|it| row(it, &State::Unknown, Verdict::Conflict, Some(reason))),
                );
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
                let judged = judge(group, &current, &primary.evidence, options);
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
        let fits = |at: usize| sizes[3 * at + 1].integer() <= Some(VALUE_MAX as i64);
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
            let rows = judge(group, &current, &self.evidence, options);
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

fn row(loss: &Loss, current: &State, verdict: Verdict, reason: Option<&'static str>) -> Row {
    Row {
        db: loss.key.0,
        key: output::word(&loss.key.1),
        quarantined: loss.after.to_string(),
        current: current.to_string(),
        verdict,
        reason,
        added_entries: 0,
    }
}

/// Returns why the key must not be replaced, if there is a reason.
fn obstacle(loss: &Loss, current: &State, since: Since, options: Options) -> Option<&'static str> {
    let now_ms = Time::now().0;
    let is_accepted = options.restores_missing && current.is_missing(now_ms);
    match since {
        Since::Untouched => None,
        Since::Written | Since::Restored => Some(WRITTEN),
        // A key that has expired since does not show whether a client had deleted it before.
        Since::Forgotten
            if loss.before.is_known() && !loss.before.has_expired(now_ms) && current.is_known() =>
        {
            match loss.before.equals(current, now_ms) {
                true => (!options.restores_unchanged && !is_accepted).then_some(UNCHANGED),
                false => Some(WRITTEN),
            }
        }
        Since::Forgotten | Since::Unrelated => (!is_accepted).then_some(UNPROVEN),
    }
}

fn judge_key(loss: &Loss, current: &State, since: Since, options: Options) -> Row {
    let now_ms = Time::now().0;
    let is_gone = matches!(loss.after, State::Removed) && current.is_missing(now_ms);
    // Equal counters do not prove that the lost increments have been applied.
    let is_coincidence =
        since == Since::Written && !loss.is_overwritten && !current.is_missing(now_ms);
    let reason = if is_gone || (loss.after.equals(current, now_ms) && !is_coincidence) {
        let is_doubtful = matches!(since, Since::Forgotten | Since::Unrelated)
            && !loss.is_overwritten
            && !loss.before.equals(current, now_ms)
            && !current.is_missing(now_ms);
        return row(
            loss,
            current,
            Verdict::Equal,
            is_doubtful.then_some(DOUBTFUL),
        );
    } else if let Some(reason) = obstacle(loss, current, since, options) {
        reason
    } else if matches!(loss.after, State::Removed) {
        "the lost primary may have expired, evicted or migrated it"
    } else if !loss.after.is_known() {
        UNSAVED
    } else if !current.is_known() {
        "its current value is too large to be compared"
    } else if current
        .content(now_ms)
        .is_some_and(|it| it.kind == Kind::TimeSeries)
    {
        "replacing a time series would drop its rules"
    } else {
        return row(loss, current, Verdict::Restore, None);
    };
    row(loss, current, Verdict::Conflict, Some(reason))
}

fn judge(group: &Group, current: &[Current], evidence: &Evidence, options: Options) -> Vec<Row> {
    if group.iter().any(|loss| loss.is_aborted) {
        let conflict =
            |(loss, it): (_, &Current)| row(loss, &it.state, Verdict::Conflict, Some(ABORTED));
        return group.iter().zip(current).map(conflict).collect();
    }
    let (mut rows, mut blockers) = (Vec::new(), 0);
    for (loss, current) in group.iter().zip(current) {
        let since = evidence.of(loss.key.0, &loss.key.1);
        let mut row = judge_key(loss, &current.state, since, options);
        let obstacle = obstacle(loss, &current.state, since, options);
        let takes_entries =
            current.kind == "stream" || (current.kind == "none" && obstacle.is_none());
        let mut blocks = row.verdict == Verdict::Conflict || obstacle == Some(WRITTEN);
        if row.verdict == Verdict::Conflict
            && takes_entries
            && !loss.entries.is_empty()
            && !loss.after.is_missing(Time::now().0)
        {
            row.added_entries = current.were_added.iter().filter(|it| !**it).count() as u64;
            if !loss.has_other_writes {
                let verdict = if row.added_entries > 0 {
                    Verdict::Merge
                } else {
                    Verdict::Equal
                };
                (row.verdict, row.reason, blocks) = (verdict, None, false);
            }
        }
        blockers += usize::from(blocks);
        rows.push((row, blocks));
    }
    let rows = rows.into_iter().map(|(mut row, blocks)| {
        if blockers > usize::from(blocks) && row.has_work() {
            (row.verdict, row.reason, row.added_entries) = (Verdict::Conflict, Some(LINKED), 0);
        }
        row
    });
    rows.collect()
}
