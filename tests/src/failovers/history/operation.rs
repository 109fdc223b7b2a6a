//! The requests of the linearizability test, and what their replies show.
//!
//! Every request works on a pair of string keys and at most appends a unique token to them. A value therefore lists all writes
//! that took effect, in order, and no lost write can be hidden by a later one. `tests/data/porcupine/model.go` is the specification.

use std::collections::BTreeMap;

use serde_json::json;

use crate::resp::Value;

const READ_SCRIPT: &str = "return redis.call('MGET', KEYS[1], KEYS[2])";
/// Every write to the second key copies it into a hash, which a search index covers.
const APPEND_AND_COPY_SCRIPT: &str = "\
    local length = redis.call('APPEND', KEYS[1], ARGV[1])
    redis.call('HSET', KEYS[2], 'copy', redis.call('GET', KEYS[1]))
    return length";
/// Gives the second key an ETag, on which the replicas must agree from then on.
const COMPARE_AND_APPEND_SCRIPT: &str = "\
if redis.call('STRLEN', KEYS[1]) == tonumber(ARGV[2]) then
  redis.call('APPEND', KEYS[1], ARGV[1])
  local old = redis.call('GETWITHETAG', KEYS[2]) or {0, ''}
  redis.call('SETIFMATCH', KEYS[2], old[2] .. ARGV[1], old[1])
        redis.call('HSET', KEYS[3], 'copy', old[2] .. ARGV[1])
end
return redis.call('MGET', KEYS[1], KEYS[2])";

/// The operations of a round, by the name of their pair of keys. The last one of each pair is a read of both keys.
pub(super) type Histories = BTreeMap<String, Vec<Operation>>;

/// A request. A `usize` alone selects a key of the pair.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Request {
    Get(usize),
    Mget,
    /// MULTI, a GET of each key, EXEC.
    ReadTransaction,
    /// EVAL of a script that only reads.
    ReadScript,
    /// Reads the second key from the search index.
    Search,
    Append(usize),
    /// MULTI, an APPEND to each key, EXEC.
    AppendTransaction,
    /// EVAL of a script that appends to both keys if the first has this length, and otherwise only reads.
    CompareAndAppend {
        length: usize,
    },
}

/// The value or length of each key, as observed in a reply.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Observation {
    pub(super) values: [Option<String>; 2],
    pub(super) lengths: [Option<usize>; 2],
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Outcome {
    Completed(Observation),
    /// An error that guarantees that nothing was written: any error except UNCERTAIN.
    Refused,
    /// UNCERTAIN, a timeout or a lost connection.
    Indeterminate,
}

/// A request and its outcome.
#[derive(Debug, Clone)]
pub(super) struct Operation {
    pub(super) client: usize,
    pub(super) node: usize,
    pub(super) request: Request,
    pub(super) token: String,
    /// Microseconds since the start of the round, taken before the request was sent.
    pub(super) call_us: u64,
    /// Microseconds since the start of the round, taken after the outcome was known.
    pub(super) return_us: u64,
    pub(super) outcome: Outcome,
}

impl Request {
    pub(super) fn name(self) -> &'static str {
        match self {
            Request::Get(_) => "get",
            Request::Mget => "mget",
            Request::ReadTransaction => "multi-read",
            Request::ReadScript => "eval-read",
            Request::Search => "search",
            Request::Append(_) => "append",
            Request::AppendTransaction => "multi-append",
            Request::CompareAndAppend { .. } => "eval-compare-and-append",
        }
    }

    /// Returns which of the two keys the request may append to.
    fn appends(self) -> [bool; 2] {
        match self {
            Request::Append(key) => [key == 0, key == 1],
            Request::AppendTransaction | Request::CompareAndAppend { .. } => [true; 2],
            _ => [false; 2],
        }
    }

    /// The commands to pipeline. The reply to the last one is the result.
    pub(super) fn commands(self, keys: &[String; 3], token: &str) -> Vec<Vec<String>> {
        let words = |words: &[&str]| words.iter().map(|word| (*word).to_owned()).collect();
        let [first, second, copy] = keys.each_ref().map(String::as_str);
        let appends: [&[&str]; 2] = [
            &["APPEND", first, token],
            &["EVAL", APPEND_AND_COPY_SCRIPT, "2", second, copy, token],
        ];
        let transaction =
            |one: &[&str], other: &[&str]| [&["MULTI"], one, other, &["EXEC"]].map(words).to_vec();
        match self {
            Request::Get(key) => vec![words(&["GET", &keys[key]])],
            Request::Mget => vec![words(&["MGET", first, second])],
            Request::ReadTransaction => transaction(&["GET", first], &["GET", second]),
            Request::ReadScript => vec![words(&["EVAL", READ_SCRIPT, "2", first, second])],
            Request::Search => {
                let filter = format!("@__key=='{copy}'");
                vec![words(&[
                    "FT.AGGREGATE",
                    "history",
                    "*",
                    "FILTER",
                    &filter,
                    "GROUPBY",
                    "1",
                    "@copy",
                    "TIMEOUT",
                    "250",
                ])]
            }
            Request::Append(key) => vec![words(appends[key])],
            Request::AppendTransaction => transaction(appends[0], appends[1]),
            Request::CompareAndAppend { length } => {
                let (script, length) = (COMPARE_AND_APPEND_SCRIPT, length.to_string());
                vec![words(&[
                    "EVAL", script, "3", first, second, copy, token, &length,
                ])]
            }
        }
    }

    /// Interprets the reply; `None` if the request cannot have such a reply.
    pub(super) fn outcome(self, reply: &Value) -> Option<Outcome> {
        let value = |reply: &Value| match reply {
            Value::NilBulk => Some(String::new()),
            Value::Bulk(bytes) => String::from_utf8(bytes.clone()).ok(),
            _ => None,
        };
        let length = |reply: &Value| usize::try_from(reply.integer()?).ok();
        let mut seen = Observation::default();
        match (self, reply) {
            (_, Value::Error(text)) if text.starts_with(b"UNCERTAIN ") => {
                return Some(Outcome::Indeterminate);
            }
            (_, Value::Error(_)) => return Some(Outcome::Refused),
            (Request::Get(key), _) => seen.values[key] = Some(value(reply)?),
            (Request::Search, Value::Array(rows)) => {
                seen.values[1] = Some(match &rows[..] {
                    [_] => String::new(),
                    [_, Value::Array(row)] => value(row.get(1)?)?,
                    _ => return None,
                })
            }
            (Request::Append(key), _) => seen.lengths[key] = Some(length(reply)?),
            (Request::AppendTransaction, Value::Array(pair)) if pair.len() == 2 => {
                seen.lengths = [Some(length(&pair[0])?), Some(length(&pair[1])?)];
            }
            (_, Value::Array(pair)) if pair.len() == 2 => {
                seen.values = [Some(value(&pair[0])?), Some(value(&pair[1])?)];
            }
            _ => return None,
        }
        Some(Outcome::Completed(seen))
    }
}

impl Operation {
    pub(super) fn observation(&self) -> Option<&Observation> {
        match &self.outcome {
            Outcome::Completed(seen) => Some(seen),
            Outcome::Refused | Outcome::Indeterminate => None,
        }
    }

    /// Whether the reply confirmed that the token was appended.
    pub(super) fn is_acknowledged_write(&self) -> bool {
        self.observation().is_some_and(|seen| match self.request {
            Request::CompareAndAppend { .. } => self.is_in(seen, 0),
            request => request.appends() != [false; 2],
        })
    }

    /// Whether it is an acknowledged write that `last`, a read of both keys, does not show.
    pub(super) fn is_lost(&self, last: &Observation) -> bool {
        let appends = self.request.appends();
        self.is_acknowledged_write() && (0..2).any(|key| appends[key] && !self.is_in(last, key))
    }

    fn is_in(&self, seen: &Observation, key: usize) -> bool {
        let value = seen.values[key].as_ref();
        value.is_some_and(|value| value.contains(&self.token))
    }

    /// Returns `None` for refused requests and for reads without a result, which the checker does not need. If a
    /// refused write took effect anyway, the check fails, because no listed operation explains its token.
    fn to_json(&self) -> Option<serde_json::Value> {
        let appends = self.request.appends();
        let seen = match &self.outcome {
            Outcome::Completed(seen) => Some(seen),
            Outcome::Indeterminate if appends != [false; 2] => None,
            Outcome::Indeterminate | Outcome::Refused => return None,
        };
        let if_length = match self.request {
            Request::CompareAndAppend { length } => Some(length),
            _ => None,
        };
        Some(json!({
            "client": self.client,
            "node": self.node,
            "command": self.request.name(),
            "call": self.call_us,
            "return": seen.map(|_| self.return_us),
            "token": self.token,
            "appends": appends,
            "if_length": if_length,
            "values": seen.map(|seen| &seen.values),
            "lengths": seen.map(|seen| seen.lengths),
        }))
    }
}

/// Serializes the histories as input for the checker.
pub(super) fn to_json(histories: &Histories) -> String {
    let pairs = histories.iter().map(|(pair, history)| {
        let operations = history.iter().filter_map(Operation::to_json);
        (pair.clone(), operations.collect())
    });
    serde_json::Value::Object(pairs.collect()).to_string()
}
