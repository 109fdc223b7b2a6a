//! Turns a quarantine file into keys. Those that a command or a transaction has changed together form a *group*, which
//! is restored entirely or not at all.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Read;

use almandine_catalog::Args;
use almandine_catalog::databases::destination;
use almandine_catalog::stream::{Next, RequestSplitter, entry_id_position};
use almandine_cluster::slot::Slot;
use almandine_cluster::topology::Homes;
use almandine_storage::formats::rdb::{Item, Reader, Verify};
use almandine_storage::{Rng, Thresholds};
use anyhow::{Context, Result};

use super::files::{Download, File, Kind, Part, Sites};
use super::state::State;
use crate::deployment::Mode;
use crate::restore::CommandLookup;

/// The size of the batches in which groups are passed on.
const BATCH_GROUPS: usize = 256;
const BATCH_BYTES: usize = 16 << 20;

/// A database and a name.
pub(super) type Key = (usize, Vec<u8>);
pub(super) type Group = Vec<Loss>;

/// What the quarantined writes have done to one key.
#[derive(Debug, Default)]
pub(super) struct Loss {
    pub(super) key: Key,
    pub(super) before: State,
    pub(super) after: State,
    /// The entries that were added to a stream, each as its ID and then its fields and values.
    pub(super) entries: Vec<Vec<Vec<u8>>>,
    /// Whether any command has done something else.
    pub(super) has_other_writes: bool,
    /// Whether the last command would have had the same result on any value.
    pub(super) is_overwritten: bool,
    /// Whether a script of its group was killed halfway.
    pub(super) is_aborted: bool,
    /// Whether the last command was DEL or UNLINK.
    pub(super) is_deleted: bool,
}

/// Passes the groups to `visit`, and returns the names of the commands that have no key.
pub(super) fn read(
    sites: &Sites,
    file: &File,
    lookup: CommandLookup,
    visit: impl FnMut(&[Group]) -> Result<()>,
) -> Result<Vec<String>> {
    let open = |part| Download::open(&sites.connector, file, part);
    let contents = open(Part::Contents)?.context("the file has been deleted")?;
    if file.kind == Kind::Snapshot {
        return read_snapshot(contents, visit).map(|()| Vec::new());
    }
    let is_cluster = sites.active()?.mode == Mode::Cluster;
    let mut writes = Writes {
        is_cluster,
        homes: sites.active()?.homes(),
        ..Writes::default()
    };
    for_each_request(contents, |args| writes.add(args, lookup))?;
    for part in [Part::Before, Part::After] {
        let Some(download) = open(part)? else {
            continue;
        };
        let mut states = States::default();
        for_each_request(download, |args| states.add(args))?;
        for loss in &mut writes.losses {
            let state = states.keys.remove(&loss.key).unwrap_or_default();
            *(if part == Part::Before {
                &mut loss.before
            } else {
                &mut loss.after
            }) = state;
        }
    }
    if !file.omits_removals() {
        let deleted = writes.losses.iter_mut().filter(|it| it.is_deleted);
        deleted.for_each(|loss| loss.after = State::Removed);
    }
    let others = std::mem::take(&mut writes.other_commands);
    writes
        .into_groups()
        .chunks(BATCH_GROUPS)
        .try_for_each(visit)?;
    Ok(others.into_iter().collect())
}

fn for_each_request(mut download: impl Read, mut visit: impl FnMut(Args<'_>)) -> Result<()> {
    let (mut splitter, mut chunk) = (RequestSplitter::default(), vec![0; 256 << 10]);
    loop {
        let length = download.read(&mut chunk)?;
        if length == 0 {
            return Ok(());
        }
        let parsed = splitter.add(&chunk[..length], |args, _| {
            visit(args);
            Ok(Next::Continue)
        });
        parsed.context("the file is damaged; export it to read the rest")?;
    }
}

fn read_snapshot(download: Download, mut visit: impl FnMut(&[Group]) -> Result<()>) -> Result<()> {
    let mut reader = Reader::new(
        download,
        &Thresholds::default(),
        &mut Rng::new(0),
        Verify::Yes,
    )?;
    let (mut batch, mut start) = (Vec::new(), 0);
    while let Some(item) = reader.next_item()? {
        let Item::Entry(entry) = item else { continue };
        let mut after = State::of_value(entry.value.as_value_ref(), entry.expire_at);
        if let State::Present(content) = &mut after {
            content.is_no_evict = entry.is_no_evict;
        }
        batch.push(vec![Loss {
            key: (entry.db as usize, entry.key.to_vec()),
            after,
            has_other_writes: true,
            is_overwritten: true,
            ..Loss::default()
        }]);
        if batch.len() == BATCH_GROUPS || reader.offset() > start + BATCH_BYTES as u64 {
            start = reader.offset();
            visit(&std::mem::take(&mut batch))?;
        }
    }
    visit(&batch)
}

fn number<T: std::str::FromStr>(args: Args<'_>, at: usize) -> Option<T> {
    str::from_utf8(args.get(at)?).ok()?.parse().ok()
}

/// Applies a request to a state, if the result does not depend on more than that.
fn next_state(state: State, args: Args<'_>) -> State {
    let has = |word| (4..args.len()).any(|at| args.is(at, word));
    match state {
        _ if args.is(0, "set") && args.len() == 3 => State::of_string(args.at(2), None),
        _ if args.is(0, "set") && args.len() == 5 && args.is(3, "pxat") => {
            State::of_string(args.at(2), number(args, 4))
        }
        _ if args.is(0, "restore") && args.len() > 3 && (args.at(2) == b"0" || has("absttl")) => {
            State::of_payload(args.at(3).to_vec(), number(args, 2).filter(|&at| at > 0))
        }
        State::Present(mut content) if args.is(0, "pexpireat") && args.len() == 3 => {
            content.expire_at = number(args, 2);
            State::Present(content)
        }
        State::Present(mut content) if args.is(0, "bless") && args.is(1, "set") => {
            content.is_no_evict = args.is(3, "no-evict");
            State::Present(content)
        }
        _ => State::Unknown,
    }
}

/// The contents of a file of states.
#[derive(Default)]
struct States {
    db: usize,
    keys: BTreeMap<Key, State>,
}

impl States {
    fn add(&mut self, args: Args<'_>) {
        if args.is(0, "select") {
            self.db = number(args, 1).unwrap_or(0);
        } else if let Some(name) = args.get(1 + usize::from(args.is(0, "bless"))) {
            let state = self.keys.entry((self.db, name.to_vec())).or_default();
            *state = match () {
                () if args.is(0, "unlink") => State::Missing,
                () if args.is(0, "exists") => State::Removed,
                () => next_state(std::mem::take(state), args),
            };
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Transaction {
    Client,
    /// The requests that the endpoint has forwarded together, which may include transactions and scripts.
    Batch,
}

/// The contents of a file of commands. It yields the states that need no earlier value, for a file that has no others.
/// A deletion is not among them, because such a file may record expiries and evictions in the same way.
#[derive(Default)]
struct Writes {
    db: usize,
    losses: Vec<Loss>,
    index: BTreeMap<Key, usize>,
    /// For each loss, an earlier one in its group, or itself.
    parents: Vec<usize>,
    is_cluster: bool,
    homes: Homes,
    transaction: Option<Transaction>,
    /// A loss that the current command or transaction has caused, for each slot that counts separately.
    linked: BTreeMap<Option<Slot>, usize>,
    /// The ID that an ECHO has given to the next XADD.
    entry_id: Option<Vec<u8>>,
    other_commands: BTreeSet<String>,
}

impl Writes {
    fn add(&mut self, args: Args<'_>, lookup: CommandLookup) {
        let is_any = |names: &[&str]| names.iter().any(|name| args.is(0, name));
        let entry_id = self.entry_id.take();
        if self.transaction.is_none() {
            self.linked.clear();
        }
        if args.is(0, "select") {
            self.db = number(args, 1).unwrap_or(0);
        } else if is_any(&["multi", "exec"]) {
            self.transaction = args.is(0, "multi").then_some(Transaction::Client);
        } else if args.is(0, "echo") && (args.is(1, "multi") || args.is(1, "exec")) {
            self.transaction = args.is(1, "multi").then_some(Transaction::Batch);
        } else if args.is(0, "echo") && args.is(1, "aborted") {
            (self.linked.values()).for_each(|&at| self.losses[at].is_aborted = true);
        } else if args.is(0, "echo") {
            self.entry_id = args.get(1).map(Vec::from);
        } else if !is_any(&["publish", "spublish"]) {
            let positions = lookup(args).map(|it| it.written).unwrap_or_default();
            if positions.is_empty() {
                let name = args.at(0).to_ascii_uppercase();
                self.other_commands.insert(name.escape_ascii().to_string());
            }
            if is_any(&["flushall", "flushdb", "swapdb"]) {
                for loss in &mut self.losses {
                    (loss.after, loss.has_other_writes) = (State::Unknown, true);
                    loss.entries.clear();
                }
            }
            let (db, spans_slots) = (
                self.db,
                self.is_cluster && self.transaction == Some(Transaction::Batch),
            );
            let keys = positions.into_iter().map(|at| (db, at));
            for (db, at) in keys.chain(destination(args)) {
                let loss = self.loss_of((db, args.at(at).to_vec()));
                self.losses[loss].record(args, entry_id.as_deref());
                if self.transaction.is_some() || !is_any(&["del", "unlink"]) {
                    let slot = spans_slots.then(|| self.homes.slot(db, args.at(at)));
                    let other = *self.linked.entry(slot).or_insert(loss);
                    self.link(loss, other);
                }
            }
        }
    }

    fn loss_of(&mut self, key: Key) -> usize {
        *self.index.entry(key.clone()).or_insert_with(|| {
            self.parents.push(self.losses.len());
            self.losses.push(Loss {
                key,
                ..Loss::default()
            });
            self.losses.len() - 1
        })
    }

    fn root(&mut self, mut at: usize) -> usize {
        while self.parents[at] != at {
            self.parents[at] = self.parents[self.parents[at]];
            at = self.parents[at];
        }
        at
    }

    fn link(&mut self, a: usize, b: usize) {
        let (a, b) = (self.root(a), self.root(b));
        self.parents[a.max(b)] = a.min(b);
    }

    fn into_groups(mut self) -> Vec<Group> {
        let mut groups = BTreeMap::<usize, Group>::new();
        for (at, loss) in std::mem::take(&mut self.losses).into_iter().enumerate() {
            groups.entry(self.root(at)).or_default().push(loss);
        }
        groups.into_values().collect()
    }
}

impl Loss {
    fn record(&mut self, args: Args<'_>, entry_id: Option<&[u8]>) {
        let is_any = |names: &[&str]| names.iter().any(|name| args.is(0, name));
        self.after = next_state(std::mem::take(&mut self.after), args);
        self.is_deleted = is_any(&["del", "unlink"]);
        // INCRBYFLOAT is journalled as a SET that keeps the TTL.
        let replaces = is_any(&["set", "mset", "del", "unlink", "restore"])
            && !args.is(args.len() - 1, "keepttl");
        self.is_overwritten = match args.is(0, "pexpireat") {
            true => self.is_overwritten || !self.has_other_writes,
            false => replaces,
        };
        if let Some(at) = entry_id_position(args) {
            let id = entry_id.unwrap_or(args.at(at));
            let words = [id].into_iter().chain(args.from(at + 1));
            return self.entries.push(words.map(Vec::from).collect());
        }
        self.has_other_writes = true;
        if is_any(&["xdel", "xdelex", "xackdel"]) {
            self.entries
                .retain(|entry| args.from(2).all(|word| word != entry[0]));
        } else if is_any(&[
            "del", "unlink", "restore", "rename", "renamenx", "move", "xsetid",
        ]) {
            // The entries are gone, or a migration has copied them with the XSETID.
            self.entries.clear();
        }
    }
}

#[cfg(test)]
mod tests {
    use almandine_catalog::OwnedRequest;

    use super::*;
    use crate::restore::RecordedCommand;

    fn groups(lines: &str) -> Vec<Group> {
        let lookup: CommandLookup = |args| {
            let has_two = ["rename", "del"].iter().any(|it| args.is(0, it));
            Some(RecordedCommand::with_keys(
                (1..args.len().min(2 + usize::from(has_two))).collect(),
            ))
        };
        let mut writes = Writes::default();
        for line in lines.split(';') {
            let words = Vec::from_iter(line.split(' ').map(str::as_bytes));
            writes.add(OwnedRequest::new(words.into_iter()).args(), lookup);
        }
        writes.into_groups()
    }

    #[test]
    fn keys_that_were_written_together_form_a_group() {
        let groups = groups("DEL a b;MULTI;INCR c;INCR d;EXEC;RENAME d e;MOVE f 2;SELECT 2;INCR c");
        let name = |it: &Loss| format!("{}{}", it.key.1.escape_ascii(), it.key.0);
        let names = groups
            .iter()
            .map(|it| Vec::from_iter(it.iter().map(name)).join("+"));
        assert_eq!(
            Vec::from_iter(names),
            ["a0", "b0", "c0+d0+e0", "f0+f2", "c2"]
        );
    }

    #[test]
    fn a_batch_of_the_endpoint_is_one_group() {
        let sizes = groups("ECHO MULTI;DECR a;INCR b;ECHO EXEC;INCR c");
        assert_eq!(Vec::from_iter(sizes.iter().map(Vec::len)), [2, 1]);
    }

    #[test]
    fn a_killed_script_marks_only_its_own_group() {
        let groups = groups("MULTI;INCR a;EXEC;MULTI;INCR b;INCR c;ECHO ABORTED;EXEC;INCR d");
        let marks = groups
            .iter()
            .map(|it| it.iter().any(|loss| loss.is_aborted));
        assert_eq!(Vec::from_iter(marks), [false, true, false]);
    }

    #[test]
    fn a_file_without_states_yields_overwritten_values_but_no_deletion() {
        let groups = groups("SET a 1;SET b 1;INCR b;SET c 1;DEL c;SET d 1;PEXPIREAT d 9");
        let states = groups
            .iter()
            .map(|it| (it[0].after.is_known(), it[0].after.is_missing(10)));
        let expected = [(true, false), (false, false), (false, false), (true, true)];
        assert_eq!(Vec::from_iter(states), expected);
    }

    #[test]
    fn only_stream_entries_that_were_not_deleted_or_migrated_are_lost() {
        let lines = "XADD s 1-0 f old;XSETID s 1-0;ECHO 2-0;XADD s MAXLEN = 9 * f a;XADD s 3-0 f b;XDEL s 3-0";
        assert_eq!(groups(lines)[0][0].entries, [[&b"2-0"[..], b"f", b"a"]]);
    }
}
