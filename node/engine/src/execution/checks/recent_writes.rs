//! Remembers where in the journal each key was last changed, so that a read waits only for the writes to its own keys.
//!
//! The table has a fixed size. Whatever it cannot tell apart gets the later offset, so a read may wait for an unrelated
//! write, but never misses one that it has seen.

use almandine_catalog::keys::{self, KeyParser};
use almandine_catalog::{Args, Flags, Traits};
use almandine_cluster::planted::Bug;
use almandine_datatypes::Changes;
use almandine_datatypes::changes::ChangedKeys;

use crate::commands::{Command, Run};

const BUCKETS: usize = 4096;

/// Traits of the commands that read other keys than those that they declare.
///
/// A link between time series counts only while both ends agree, so the removal or replacement of one end changes what the
/// other shows, without a write to it.
const HIDES_KEYS: Traits = Traits::FOLLOWS_RULES
    .union(Traits::FEIGNS_KEY)
    .union(Traits::ROUTED_BY_CURSOR);

#[derive(Debug)]
pub(super) struct RecentWrites {
    buckets: Box<[Bucket]>,
    /// The offset after the last change that may have reached any key, including inherited and loaded writes.
    all_keys: u64,
    /// The offset after the last write of any kind.
    latest: u64,
}

/// Keeping one key apart means that a read waits needlessly only if two other keys of its bucket are unconfirmed.
#[derive(Debug, Clone, Copy, Default)]
struct Bucket {
    /// The key that was changed last.
    hash: u64,
    offset: u64,
    /// The offset after the last change to any other key of the bucket.
    other_keys: u64,
}

impl RecentWrites {
    /// Creates a table in which all keys were changed at `offset`.
    pub(super) fn new(offset: u64) -> Self {
        RecentWrites {
            buckets: vec![Bucket::default(); BUCKETS].into(),
            all_keys: offset,
            latest: offset,
        }
    }

    /// Records writes that end at `offset`, which must not be lower than in an earlier call.
    pub(super) fn record(&mut self, keys: &ChangedKeys, offset: u64) {
        self.latest = offset;
        let Some(hashes) = keys.hashes() else {
            self.all_keys = offset;
            return;
        };
        for &hash in hashes {
            let bucket = &mut self.buckets[hash as usize % BUCKETS];
            if bucket.hash != hash {
                (bucket.hash, bucket.other_keys) = (hash, bucket.offset);
            }
            bucket.offset = offset;
        }
    }

    pub(super) fn latest(&self) -> u64 {
        self.latest
    }

    /// Returns the offset after the last write that a request can reveal.
    #[inline]
    pub(super) fn seen_by(&self, command: &Command, args: Args<'_>) -> u64 {
        if !reads_only_its_keys(command) {
            return self.latest;
        }
        let mut seen = self.all_keys;
        let visited = keys::for_each(command, args, |key| {
            seen = seen.max(args.get(key.at).map_or(0, |key| self.offset_of(key)));
        });
        visited.map_or(self.latest, |()| seen)
    }

    #[inline]
    fn offset_of(&self, key: &[u8]) -> u64 {
        if Bug::UnconfirmedRead.is_planted() {
            return 0;
        }
        let hash = ChangedKeys::hash(key);
        let bucket = &self.buckets[hash as usize % BUCKETS];
        match bucket.hash == hash {
            true => bucket.offset,
            false => bucket.other_keys,
        }
    }
}

#[inline]
fn reads_only_its_keys(command: &Command) -> bool {
    let has_other_input = match command.key_parser {
        Some(KeyParser::Sort | KeyParser::SortReadOnly) => true,
        Some(KeyParser::Streams) => false,
        // A script or a query can reach any key.
        _ => !matches!(command.run, Run::Keyspace(_)),
    };
    !command.flags.contains(Flags::WRITE)
        && !has_other_input
        && keys::has_keys(command)
        && !command.traits.intersects(HIDES_KEYS)
}

/// Completes the changed keys after a handler. Handlers report only the changes that concern WATCH, which those of XACK,
/// for example, do not. A handler that changes an undeclared key, such as the destination of a time series, must report it.
#[inline]
pub(in crate::execution) fn add_written_keys(
    changes: &mut Changes,
    command: &Command,
    args: Args<'_>,
) {
    if changes.keys.is_enabled && (changes.dirty > 0 || changes.rewritten_count > 0) {
        add_declared_keys(&mut changes.keys, command, args);
    }
}

fn add_declared_keys(changed: &mut ChangedKeys, command: &Command, args: Args<'_>) {
    if command.flags.contains(Flags::PUBSUB) {
        return;
    }
    let visited = keys::for_each(command, args, |key| {
        if let Some(key) = args.get(key.at) {
            changed.add(key);
        }
    });
    if visited.is_err() || !keys::has_keys(command) {
        changed.add_all();
    }
}

#[cfg(test)]
mod tests {
    use almandine_catalog::OwnedRequest;

    use super::*;
    use crate::commands::table;
    use crate::commands::testing::Fixture;

    fn with_request<T>(line: &str, work: impl FnOnce(&Command, Args<'_>) -> T) -> T {
        let words = Vec::from_iter(line.split(' ').map(str::as_bytes));
        let request = OwnedRequest::new(words.into_iter());
        let (_, command) = table::resolve_entry(request.args()).expect("a command");
        work(command, request.args())
    }

    fn write(recent: &mut RecentWrites, line: &str, offset: u64) {
        let mut keys = ChangedKeys::default();
        keys.is_enabled = true;
        with_request(line, |command, args| {
            add_declared_keys(&mut keys, command, args);
        });
        recent.record(&keys, offset);
    }

    fn seen(recent: &RecentWrites, line: &str) -> u64 {
        with_request(line, |command, args| recent.seen_by(command, args))
    }

    #[test]
    fn a_read_waits_only_for_the_writes_that_it_can_reveal() {
        let mut recent = RecentWrites::new(5);
        write(&mut recent, "SET a 1", 10);
        write(&mut recent, "XACK s group 1-1", 20);
        write(&mut recent, "PUBLISH a message", 30);
        for (line, offset) in [
            ("GET inherited", 5),
            ("GET a", 10),
            ("MGET inherited a", 10),
            ("XPENDING s group", 20),
            ("XREAD STREAMS s 0", 20),
            ("DBSIZE", 30),
            ("SORT_RO a BY weight:*", 30),
            ("EVAL_RO script 1 a", 30),
        ] {
            assert_eq!(seen(&recent, line), offset, "{line}");
        }
        for (line, offset) in [("FLUSHDB", 40), ("SWAPDB 0 1", 50)] {
            write(&mut recent, line, offset);
            assert_eq!(seen(&recent, "GET a"), offset, "{line}");
        }
    }

    #[test]
    fn a_write_that_follows_rules_holds_only_the_reads_of_the_keys_that_it_changes() {
        let mut fixture = Fixture::new();
        for line in [
            "CONFIG SET ts-compaction-policy max:60s:1d",
            "MSET a 1 other 1",
            "TS.CREATE raw",
            "TS.CREATE sums",
            "TS.CREATERULE raw sums AGGREGATION sum 10",
            "TS.ADD raw 1 1",
        ] {
            assert!(!fixture.run(line).starts_with('-'), "{line}");
        }
        fixture.changes.keys.is_enabled = true;
        let keys = "a b other raw sums x y new new_MAX_60000".split(' ');
        for (line, changed) in [
            ("RENAME a b", "a b"),
            ("TS.ADD raw 11 1", "raw sums"),
            ("TS.MADD raw 21 1", "raw sums"),
            ("TS.INCRBY raw 1 TIMESTAMP 31", "raw sums"),
            ("TS.DEL raw 0 9", "raw sums"),
            ("RENAME raw x", "raw sums x"),
            ("RENAMENX sums y", "sums x y"),
            ("TS.ADD new 1 1", "new new_MAX_60000"),
            ("DEL y", "y"),
        ] {
            assert!(!fixture.run(line).starts_with('-'), "{line}");
            with_request(line, |command, args| {
                add_written_keys(&mut fixture.changes, command, args);
            });
            let mut recent = RecentWrites::new(0);
            recent.record(&fixture.changes.keys, 1);
            fixture.changes.keys.clear();
            let is_held = |key: &&str| seen(&recent, &format!("DUMP {key}")) == 1;
            let held = Vec::from_iter(keys.clone().filter(is_held));
            assert_eq!(held.join(" "), changed, "{line}");
            // These follow links, so they show the DEL of `y` too.
            for read in ["TS.INFO x", "TS.GET x LATEST", "TS.RANGE x - + LATEST"] {
                assert_eq!(seen(&recent, read), 1, "{read} after {line}");
            }
        }
    }

    #[test]
    fn keys_that_share_a_bucket_never_hide_a_write() {
        let mut recent = RecentWrites::new(0);
        let numbers = 1..=BUCKETS as u64 / 4;
        for number in numbers.clone() {
            write(&mut recent, &format!("DEL {number}"), number);
        }
        for number in numbers {
            assert!(recent.offset_of(number.to_string().as_bytes()) >= number);
        }
    }
}
