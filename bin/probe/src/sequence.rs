//! Records a sequence of numbers written to one key and verifies it against a node's data.

use std::collections::BTreeMap;

use almandine_protocol::Value;

use crate::client::Client;
use crate::history::{KilledNodes, Verification, WriteOutcome, call};

/// Atomically appends a number to a list and stores its position in a hash.
const PAIR_SCRIPT: &str = "local place = redis.call('RPUSH', KEYS[1], ARGV[1]) \
                     redis.call('HSET', KEYS[2], ARGV[1], place) \
                     return place";

/// The data structure that a sequence is written to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Workload {
    List,
    Set,
    Stream,
    /// A list and a hash, written by one script.
    Script,
}

/// The position of a stored number.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Position {
    /// One-based index.
    Nth(u64),
    /// Stream entry ID.
    Id(u64, u64),
}

/// The record of one write.
#[derive(Debug, Clone, Copy)]
struct SentWrite {
    outcome: WriteOutcome,
    /// The position reported in the reply, if any.
    position: Option<Position>,
}

/// The history of writing 0, 1, 2, ... to one key, each at most once.
pub(super) struct Sequence {
    workload: Workload,
    key: String,
    /// The hash key used by [`Workload::Script`].
    positions_key: String,
    /// Writes that may have been applied, by number.
    sent: BTreeMap<u64, SentWrite>,
    pub(super) next: u64,
}

impl Sequence {
    pub(super) fn new(workload: Workload, tag: &str) -> Sequence {
        let name = match workload {
            Workload::List => "list",
            Workload::Set => "set",
            Workload::Stream => "stream",
            Workload::Script => "group",
        };
        Sequence {
            workload,
            key: format!("{name}:{{{tag}}}"),
            positions_key: format!("{name}:{{{tag}}}:places"),
            sent: BTreeMap::new(),
            next: 0,
        }
    }

    /// Builds the command that writes `number`.
    pub(super) fn request<'a>(&'a self, number: &'a str) -> Vec<&'a str> {
        let (key, positions) = (&self.key, &self.positions_key);
        match self.workload {
            Workload::List => vec!["RPUSH", key, number],
            Workload::Set => vec!["SADD", key, number],
            Workload::Stream => vec!["XADD", key, "*", "number", number],
            Workload::Script => vec!["EVAL", PAIR_SCRIPT, "2", key, positions, number],
        }
    }

    /// Records the outcome of writing the next number.
    ///
    /// # Errors
    /// Fails if the reply is not valid for a new number.
    pub(super) fn record(
        &mut self,
        outcome: WriteOutcome,
        reply: Option<&Value>,
    ) -> Result<(), String> {
        let position = match reply {
            Some(reply) => self.position_from_reply(reply)?,
            None => None,
        };
        self.sent.insert(self.next, SentWrite { outcome, position });
        self.next += 1;
        Ok(())
    }

    /// Extracts the position from a write's reply. Sets have no positions.
    fn position_from_reply(&self, reply: &Value) -> Result<Option<Position>, String> {
        let position = match self.workload {
            Workload::Set if reply.integer() == Some(1) => return Ok(None),
            Workload::Set => None,
            Workload::List | Workload::Script => nth(reply),
            Workload::Stream => id(reply),
        };
        let (key, number) = (&self.key, self.next);
        match position {
            Some(_) => Ok(position),
            None => Err(format!(
                "{key}: unexpected reply {reply:?} when adding {number}"
            )),
        }
    }

    /// Checks the node's data against the recorded writes.
    ///
    /// # Errors
    /// Fails if the data cannot be read.
    pub(super) fn verify(
        &self,
        client: &mut Client,
        killed: &KilledNodes<'_>,
        result: &mut Verification,
    ) -> Result<(), String> {
        let positions = self.positions(client, result)?;
        if self.workload == Workload::Script {
            self.verify_atomicity(client, &positions, result)?;
        }
        let name = &self.key;
        let mut first_lost = BTreeMap::new();
        for (
            number,
            SentWrite {
                outcome,
                position: expected,
            },
        ) in &self.sent
        {
            let position = positions.get(number);
            if let (Some(position), Some(expected)) = (position, expected)
                && position != expected
            {
                result.record_violation(|| {
                    format!("{name}: write {number} moved from {expected:?} to {position:?}")
                });
            }
            result.acknowledged += u64::from(*outcome != WriteOutcome::Unknown);
            match (*outcome, position) {
                (WriteOutcome::Unknown, Some(_)) => result.unacked_present += 1,
                (WriteOutcome::Unknown, None) => result.unacked_absent += 1,
                (WriteOutcome::Replicated, Some(_)) => result.replicated += 1,
                (WriteOutcome::Replicated, None) => {
                    result.replicated += 1;
                    result.lost += 1;
                    result
                        .record_violation(|| format!("{name}: replicated write {number} was lost"));
                }
                (WriteOutcome::Acknowledged { by, .. }, Some(_)) => {
                    if let Some(lost) = first_lost.get(&by)
                        && killed.contains(by)
                    {
                        result.record_violation(|| format!("{name}: write {lost} was lost, but the later write {number} survived"));
                    }
                }
                (WriteOutcome::Acknowledged { by, at }, None) if killed.contains(by) => {
                    result.unreplicated_lost += 1;
                    result.loss_window = result.loss_window.max(killed.loss_window(by, at));
                    first_lost.entry(by).or_insert(number);
                }
                (WriteOutcome::Acknowledged { by, .. }, None) => {
                    result.lost += 1;
                    result.record_violation(|| {
                        let dead = killed.addresses;
                        format!("{name}: write {number} was lost although {by} acknowledged it and was not killed (killed: {dead:?})")
                    });
                }
            }
        }
        Ok(())
    }

    /// Reads each number's position. Except in a set, also checks that the numbers strictly increase.
    fn positions(
        &self,
        client: &mut Client,
        result: &mut Verification,
    ) -> Result<BTreeMap<u64, Position>, String> {
        let key = &self.key;
        let elements = match self.workload {
            Workload::List | Workload::Script => call(client, &["LRANGE", key, "0", "-1"])?,
            Workload::Set => call(client, &["SMEMBERS", key])?,
            Workload::Stream => call(client, &["XRANGE", key, "-", "+"])?,
        };
        let mut positions = BTreeMap::new();
        let mut last = None;
        for (nth, element) in (1..).zip(elements.elements().unwrap_or_default()) {
            let read = entry(&element, nth);
            let (number, position) = read.ok_or_else(|| format!("{key}: {element:?}"))?;
            if self.workload != Workload::Set && last.is_some_and(|last| last >= number) {
                result.duplicates += 1;
                result.record_violation(|| format!("{key}: {number} comes after {last:?}"));
            }
            if !self.sent.contains_key(&number) {
                result.record_violation(|| {
                    format!("{key}: contains {number}, which was never written")
                });
            }
            last = Some(number);
            positions.insert(number, position);
        }
        Ok(positions)
    }

    /// Checks that each script's two writes are both present or both absent.
    fn verify_atomicity(
        &self,
        client: &mut Client,
        positions: &BTreeMap<u64, Position>,
        result: &mut Verification,
    ) -> Result<(), String> {
        let key = &self.positions_key;
        let words = call(client, &["HGETALL", key])?;
        let words = words.elements().unwrap_or_default();
        let mut hash_positions = BTreeMap::new();
        for pair in words.as_chunks::<2>().0 {
            let read = number(&pair[0]).zip(number(&pair[1]).map(Position::Nth));
            let (number, position) = read.ok_or_else(|| format!("{key}: {pair:?}"))?;
            hash_positions.insert(number, position);
        }
        let mut numbers = positions.keys().chain(hash_positions.keys());
        if let Some(number) =
            numbers.find(|number| positions.get(number) != hash_positions.get(number))
        {
            let (in_list, in_hash) = (positions.get(number), hash_positions.get(number));
            result.record_violation(|| format!("{key}: the script for {number} was not atomic: the list has {in_list:?}, the hash has {in_hash:?}"));
        }
        Ok(())
    }

    /// Clears the history and deletes the keys, to bound their size.
    ///
    /// # Errors
    /// Fails if DEL fails.
    pub(super) fn reset(&mut self, client: &mut Client) -> Result<(), String> {
        self.sent.clear();
        call(client, &["DEL", &self.key, &self.positions_key]).map(drop)
    }
}

/// Parses a list element, set member or stream entry into its number and position.
fn entry(element: &Value, nth: u64) -> Option<(u64, Position)> {
    let Value::Array(parts) = element else {
        return Some((number(element)?, Position::Nth(nth)));
    };
    let [at, Value::Array(fields)] = &parts[..] else {
        return None;
    };
    Some((number(fields.get(1)?)?, id(at)?))
}

fn number(text: &Value) -> Option<u64> {
    text.text()?.parse().ok()
}

fn nth(reply: &Value) -> Option<Position> {
    u64::try_from(reply.integer()?).ok().map(Position::Nth)
}

fn id(reply: &Value) -> Option<Position> {
    let text = reply.text()?;
    let (ms, seq) = text.split_once('-')?;
    Some(Position::Id(ms.parse().ok()?, seq.parse().ok()?))
}
