//! A process that commits to a metadata store during crash tests. Its commits and expected states derive from a seed.
//!
//! The metadata store is the key-value database that holds a node's Raft log and cluster state.

use std::collections::BTreeMap;
use std::io::{self, Write};
use std::path::Path;

use almandine_storage::Rng;
use almandine_storage::formats::meta_store::{Change, MetaStore};

/// The subcommand that runs [`write`].
pub(super) const WRITER: &str = "meta-store-writer";
/// The key that holds the number of the last commit.
const NUMBER: &[u8] = b"number";
/// Average number of commits between reopenings of the store.
const REOPEN_INTERVAL: usize = 25;
const RESERVED_DISK_BYTES: u64 = 1 << 14;

/// The contents of a metadata store.
pub(super) type State = BTreeMap<Vec<u8>, Vec<u8>>;

/// Resumes committing to the store at `dir` up to commit `last`. Prints `opened N`, `begin N` and `done N` to standard
/// output.
///
/// # Errors
/// Fails on a store error, or if the contents match no commit.
pub fn write(dir: &Path, seed: u64, last: u64) -> Result<(), String> {
    let mut store = open(dir)?;
    let found = store.load().map_err(|error| error.to_string())?;
    let first = number(&found);
    let mut expected = State::new();
    for number in 1..=first {
        apply(&mut expected, &changes(seed, number));
    }
    if !matches_commit(seed, first, &expected, &found) {
        return Err(format!("the store's contents do not match commit {first}"));
    }
    print_marker("opened", first)?;
    let mut rng = Rng::new(seed);
    for number in first + 1..=last {
        if rng.below(REOPEN_INTERVAL) == 0 {
            drop(store);
            store = open(dir)?;
        }
        print_marker("begin", number)?;
        let done = match is_non_atomic(seed, number) {
            true => store.commit_independent(&changes(seed, number)),
            false => store.commit(&changes(seed, number)),
        };
        done.map_err(|error| super::describe(&error))?;
        print_marker("done", number)?;
    }
    Ok(())
}

fn open(dir: &Path) -> Result<MetaStore, String> {
    MetaStore::open_with_reserved_space(dir, RESERVED_DISK_BYTES)
        .map_err(|error| super::describe(&error))
}

fn print_marker(marker: &str, number: u64) -> Result<(), String> {
    let line = format!("{marker} {number}\n");
    let written = io::stdout().write_all(line.as_bytes());
    written.map_err(|error| error.to_string())
}

fn commit_rng(seed: u64, number: u64) -> Rng {
    Rng::new(seed ^ number.wrapping_mul(0x9e37_79b9_7f4a_7c15))
}

/// Returns whether commit `number` mimics a Raft log append: it writes a new key and then the `NUMBER` key, without a
/// transaction, so a crash may keep only the first.
fn is_non_atomic(seed: u64, number: u64) -> bool {
    commit_rng(!seed, number).below(2) == 0
}

/// Returns whether `found` equals `state`, the result of commit `number`, optionally plus the first entry of the next
/// commit.
pub(super) fn matches_commit(seed: u64, number: u64, state: &State, found: &State) -> bool {
    let mut partial = state.clone();
    if is_non_atomic(seed, number + 1) {
        apply(&mut partial, &changes(seed, number + 1)[..1]);
    }
    found == state || *found == partial
}

/// The changes of commit `number`.
pub(super) fn changes(seed: u64, number: u64) -> Vec<Change> {
    let mut rng = commit_rng(seed, number);
    let mut changes = vec![(NUMBER.to_vec(), Some(number.to_le_bytes().to_vec()))];
    if is_non_atomic(seed, number) {
        let entry = vec![rng.bits() as u8; rng.below(300)];
        changes.insert(0, (format!("entry {number}").into_bytes(), Some(entry)));
        return changes;
    }
    for _ in 0..=rng.below(4) {
        let longest = [10, 100, 100, 1_000, 1_000, 20_000][rng.below(6)];
        let value = vec![rng.bits() as u8; rng.below(longest)];
        let key = format!("key {}", rng.below(30)).into_bytes();
        changes.push((key, (rng.below(5) > 0).then_some(value)));
    }
    changes
}

/// Applies `changes` to `state`.
pub(super) fn apply(state: &mut State, changes: &[Change]) {
    for (key, value) in changes {
        match value {
            Some(value) => state.insert(key.clone(), value.clone()),
            None => state.remove(key),
        };
    }
}

/// Returns the number of the last commit applied to `state`.
pub(super) fn number(state: &State) -> u64 {
    let bytes = state.get(NUMBER).and_then(|bytes| bytes.first_chunk());
    bytes.map_or(0, |bytes| u64::from_le_bytes(*bytes))
}
