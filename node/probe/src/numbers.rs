//! Records a sequence of numbers written to one key and verifies it against a node's data.

use std::collections::BTreeMap;

use almandine_protocol::Value;

use crate::client::Client;
use crate::history::{Fate, Found, Killed, call};

/// Atomically appends a number to a list and stores its position in a hash.
const GROUP: &str = "local place = redis.call('RPUSH', KEYS[1], ARGV[1]) \
                     redis.call('HSET', KEYS[2], ARGV[1], place) \
                     return place";

/// The data structure that a sequence is written to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Shape {
    List,
    Set,
    Stream,
    /// A list and a hash, written by one script.
    Group,
}

/// The position of a stored number.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Place {
    /// One-based index.
    Nth(u64),
    /// Stream entry ID.
    Id(u64, u64),
}

/// The record of one write.
#[derive(Debug, Clone, Copy)]
struct Sent {
    fate: Fate,
    /// The position reported in the reply, if any.
    place: Option<Place>,
}

/// The history of writing 0, 1, 2, ... to one key, each at most once.
pub(super) struct Numbers {
    shape: Shape,
    key: String,
    /// The hash key used by [`Workload::Script`].
    places_key: String,
    /// Writes that may have been applied, by number.
    sent: BTreeMap<u64, Sent>,
    pub(super) next: u64,
}

impl Numbers {
    pub(super) fn new(shape: Shape, tag: &str) -> Numbers {
        let name = match shape {
            Shape::List => "list",
            Shape::Set => "set",
            Shape::Stream => "stream",
            Shape::Group => "group",
        };
        Numbers {
            shape,
            key: format!("{name}:{{{tag}}}"),
            places_key: format!("{name}:{{{tag}}}:places"),
            sent: BTreeMap::new(),
            next: 0,
        }
    }

    /// Builds the command that writes `number`.
    pub(super) fn request<'a>(&'a self, number: &'a str) -> Vec<&'a str> {
        let (key, places) = (&self.key, &self.places_key);
        match self.shape {
            Shape::List => vec!["RPUSH", key, number],
            Shape::Set => vec!["SADD", key, number],
            Shape::Stream => vec!["XADD", key, "*", "number", number],
            Shape::Group => vec!["EVAL", GROUP, "2", key, places, number],
        }
    }

    /// Records the outcome of writing the next number.
    ///
    /// # Errors
    /// Fails if the reply is not valid for a new number.
    pub(super) fn note(&mut self, fate: Fate, reply: Option<&Value>) -> Result<(), String> {
        let place = match reply {
            Some(reply) => self.answered(reply)?,
            None => None,
        };
        self.sent.insert(self.next, Sent { fate, place });
        self.next += 1;
        Ok(())
    }

    /// Extracts the position from a write's reply. Sets have no positions.
    fn answered(&self, reply: &Value) -> Result<Option<Place>, String> {
        let place = match self.shape {
            Shape::Set if reply.integer() == Some(1) => return Ok(None),
            Shape::Set => None,
            Shape::List | Shape::Group => nth(reply),
            Shape::Stream => id(reply),
        };
        let (key, number) = (&self.key, self.next);
        match place {
            Some(_) => Ok(place),
            None => Err(format!("{key}: {number} was new, but {reply:?}")),
        }
    }

    /// Checks the node's data against the recorded writes.
    ///
    /// # Errors
    /// Fails if the data cannot be read.
    pub(super) fn compare(
        &self,
        client: &mut Client,
        killed: &Killed<'_>,
        found: &mut Found,
    ) -> Result<(), String> {
        let places = self.places(client, found)?;
        if self.shape == Shape::Group {
            self.compare_halves(client, &places, found)?;
        }
        let name = &self.key;
        let mut first_gone = BTreeMap::new();
        for (number, Sent { fate, place: known }) in &self.sent {
            let place = places.get(number);
            if let (Some(place), Some(known)) = (place, known)
                && place != known
            {
                found.fault(|| format!("{name}: {number} was {known:?}, and is {place:?} now"));
            }
            found.acknowledged += u64::from(*fate != Fate::Unknown);
            match (*fate, place) {
                (Fate::Unknown, Some(_)) => found.unheard += 1,
                (Fate::Unknown, None) => found.unheard_gone += 1,
                (Fate::Replicated, Some(_)) => found.replicated += 1,
                (Fate::Replicated, None) => {
                    found.replicated += 1;
                    found.lost += 1;
                    found.fault(|| format!("{name}: {number} was replicated and is lost"));
                }
                (Fate::Acknowledged { by, .. }, Some(_)) => {
                    if let Some(gone) = first_gone.get(&by)
                        && killed.has(by)
                    {
                        found.fault(|| format!("{name}: {gone} is gone, but {number} is there"));
                    }
                }
                (Fate::Acknowledged { by, at }, None) if killed.has(by) => {
                    found.gone += 1;
                    found.gone_span = found.gone_span.max(killed.span(by, at));
                    first_gone.entry(by).or_insert(number);
                }
                (Fate::Acknowledged { by, .. }, None) => {
                    found.lost += 1;
                    found.fault(|| {
                        let dead = killed.addresses;
                        format!("{name}: {number} is lost, which {by} has acknowledged; {dead:?} were killed")
                    });
                }
            }
        }
        Ok(())
    }

    /// Reads each number's position. Except in a set, also checks that the numbers strictly increase.
    fn places(
        &self,
        client: &mut Client,
        found: &mut Found,
    ) -> Result<BTreeMap<u64, Place>, String> {
        let key = &self.key;
        let elements = match self.shape {
            Shape::List | Shape::Group => call(client, &["LRANGE", key, "0", "-1"])?,
            Shape::Set => call(client, &["SMEMBERS", key])?,
            Shape::Stream => call(client, &["XRANGE", key, "-", "+"])?,
        };
        let mut places = BTreeMap::new();
        let mut last = None;
        for (nth, element) in (1..).zip(elements.elements().unwrap_or_default()) {
            let read = entry(&element, nth);
            let (number, place) = read.ok_or_else(|| format!("{key}: {element:?}"))?;
            if self.shape != Shape::Set && last.is_some_and(|last| last >= number) {
                found.duplicates += 1;
                found.fault(|| format!("{key}: {number} comes after {last:?}"));
            }
            if !self.sent.contains_key(&number) {
                found.fault(|| format!("{key}: nobody has sent {number}"));
            }
            last = Some(number);
            places.insert(number, place);
        }
        Ok(places)
    }

    /// Checks that each script's two writes are both present or both absent.
    fn compare_halves(
        &self,
        client: &mut Client,
        places: &BTreeMap<u64, Place>,
        found: &mut Found,
    ) -> Result<(), String> {
        let key = &self.places_key;
        let words = call(client, &["HGETALL", key])?;
        let words = words.elements().unwrap_or_default();
        let mut halves = BTreeMap::new();
        for pair in words.chunks_exact(2) {
            let read = number(&pair[0]).zip(number(&pair[1]).map(Place::Nth));
            let (number, place) = read.ok_or_else(|| format!("{key}: {pair:?}"))?;
            halves.insert(number, place);
        }
        let mut numbers = places.keys().chain(halves.keys());
        if let Some(number) = numbers.find(|number| places.get(number) != halves.get(number)) {
            let (one, other) = (places.get(number), halves.get(number));
            found.fault(|| format!("{key}: of the script for {number} are {one:?} and {other:?}"));
        }
        Ok(())
    }

    /// Clears the history and deletes the keys, to bound their size.
    ///
    /// # Errors
    /// Fails if DEL fails.
    pub(super) fn forget(&mut self, client: &mut Client) -> Result<(), String> {
        self.sent.clear();
        call(client, &["DEL", &self.key, &self.places_key]).map(drop)
    }
}

/// Parses a list element, set member or stream entry into its number and position.
fn entry(element: &Value, nth: u64) -> Option<(u64, Place)> {
    let Value::Array(parts) = element else {
        return Some((number(element)?, Place::Nth(nth)));
    };
    let [at, Value::Array(fields)] = &parts[..] else {
        return None;
    };
    Some((number(fields.get(1)?)?, id(at)?))
}

fn number(text: &Value) -> Option<u64> {
    text.text()?.parse().ok()
}

fn nth(reply: &Value) -> Option<Place> {
    u64::try_from(reply.integer()?).ok().map(Place::Nth)
}

fn id(reply: &Value) -> Option<Place> {
    let text = reply.text()?;
    let (ms, seq) = text.split_once('-')?;
    Some(Place::Id(ms.parse().ok()?, seq.parse().ok()?))
}
