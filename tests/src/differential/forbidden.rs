//! Checks that a restricted user's random commands can neither read nor modify keys that its ACL denies.
//!
//! Key extraction for ACL checks is separate from each command's own parsing. They could disagree on a repeated option
//! or on a key named like an option, so the test inserts those into requests. It judges by the replies and the
//! resulting keyspace rather than by the ACL decision.

use std::fmt;

use almandine_storage::Rng;

use super::generate::Generator;
use super::mode::Mode;
use super::side::Side;
use super::state::{self, State};
use crate::process::StartError;
use crate::resp::{Client, ClientError, Protocol, Value};
use crate::transcript::words::join;

/// Requests between keyspace checks.
const ROUND: usize = 500;
const NAME: &str = "probe";
/// Full access to keys that end in 0, read access to those ending in 2, write access to those ending in 3, and none to
/// those ending in 1. `set_up` adds full access to keys named like one of `OPTIONS`.
const RULES: &str = "on nopass +@all -@admin -flushall -flushdb -swapdb &* ~*0 %R~*2 %W~*3";
/// A marker stored in every key that the user may not read.
const SECRET: &str = "SECRET";
/// Key name prefixes, matching those generated in `atoms.rs`.
const KEY_PREFIXES: &[&str] = &[
    "str", "num", "w_", "list", "hash", "set", "ints", "zset", "lex", "stream", "hll", "array",
    "geo",
];
/// Options that introduce keys or take a value.
const OPTIONS: &[&str] = &[
    "STORE",
    "STOREDIST",
    "BY",
    "GET",
    "LIMIT",
    "KEYS",
    "STREAMS",
    "GROUP",
    "COUNT",
    "WEIGHTS",
];

/// The results of a run.
#[derive(Debug, Default)]
pub struct AclReport {
    /// Requests that the user has sent.
    pub commands: usize,
    /// Requests that the ACL denied.
    pub denied: usize,
    /// Reads and writes that bypassed the ACL.
    pub violations: Vec<String>,
}

impl fmt::Display for AclReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let AclReport {
            commands,
            denied,
            violations,
        } = self;
        write!(
            f,
            "{commands} commands, {denied} of them denied, {} ACL violations",
            violations.len()
        )?;
        violations
            .iter()
            .try_for_each(|violation| write!(f, "\n{violation}"))
    }
}

/// Sends `commands` random commands as the restricted user, stopping after the first round with a violation.
///
/// # Errors
/// Fails if the node does not start or reply.
pub fn probe(seed: u64, commands: usize) -> Result<AclReport, StartError> {
    let mut side = Side::ours(Mode::Standalone, Protocol::Resp2)?;
    let mut generator = Generator::data_only(seed, &side.identity());
    let (mut rng, mut probe) = (Rng::new(seed), AclReport::default());
    let to_start_error = |error: ClientError| StartError::Io(std::io::Error::other(error));
    set_up(&mut side).map_err(to_start_error)?;
    while probe.commands < commands && probe.violations.is_empty() {
        let round = probe.round(&mut side, &mut generator, &mut rng);
        round.map_err(to_start_error)?;
    }
    Ok(probe)
}

fn set_up(side: &mut Side) -> Result<(), ClientError> {
    side.control().line(&format!(
        "ACL SETUSER {NAME} {RULES} ~{}",
        OPTIONS.join(" ~")
    ))?;
    side.client(0).call(&["AUTH", NAME, "x"])?;
    fill(side.control(), 1, SECRET)?;
    fill(side.control(), 2, "open")
}

/// Creates one key of each type, with a name ending in `number` and a value containing `word`.
fn fill(control: &mut Client, number: usize, word: &str) -> Result<(), ClientError> {
    control.line("SELECT 0")?;
    for prefix in KEY_PREFIXES {
        let key = format!("{prefix}{number}");
        let request = match *prefix {
            "list" => format!("RPUSH {key} {word} {word}2"),
            "hash" => format!("HSET {key} m1 {word} {word} f"),
            "set" | "ints" => format!("SADD {key} {word} {word}2"),
            "zset" | "lex" => format!("ZADD {key} 1 {word} 2 {word}2"),
            "stream" => format!("XADD {key} 1-1 {word} {word}"),
            "hll" => format!("PFADD {key} {word}"),
            "array" => format!("ARSET {key} 0 {word}"),
            "geo" => format!("GEOADD {key} 1 1 {word}"),
            _ => format!("SET {key} {word}"),
        };
        control.call(&["DEL", &key])?;
        control.line(&request)?;
    }
    // Prime the cached cardinality, which PFCOUNT writes even for a read-only user.
    control.line(&format!("PFCOUNT hll{number}"))?;
    control.line(&format!("XGROUP CREATE stream{number} g1 0"))?;
    Ok(())
}

impl AclReport {
    fn round(
        &mut self,
        side: &mut Side,
        generator: &mut Generator,
        rng: &mut Rng,
    ) -> Result<(), ClientError> {
        fill(side.control(), 3, SECRET)?;
        let before = state::read(side.control())?;
        let mut requests = Vec::new();
        while requests.len() < ROUND {
            for step in generator.next() {
                requests.extend(wrap(mutate(step.request, rng), rng));
            }
        }
        let replies = side.client(0).pipeline(&requests)?;
        for (request, reply) in requests.iter().zip(&replies) {
            self.denied += usize::from(is_denied(reply));
            if leaks_secret(reply) {
                let reply = format!("{reply:?}");
                self.violations
                    .push(format!("{} leaked {reply}", join(request)));
            }
        }
        self.commands += requests.len();
        let after = state::read(side.control())?;
        for key in changed(&before, &after) {
            let mentions_key = |request: &&Vec<Vec<u8>>| request.contains(&key.1);
            let suspects = requests.iter().zip(&replies);
            let suspects = suspects.filter(|(_, reply)| !reply.is_error());
            let suspects = suspects.map(|(request, _)| request).filter(mentions_key);
            let suspects: Vec<String> = suspects.map(|request| join(request)).collect();
            self.violations.push(format!(
                "{} of database {} has changed; named by\n  {}",
                key.1.escape_ascii(),
                key.0,
                suspects.join("\n  ")
            ));
        }
        Ok(())
    }
}

/// Returns the keys that changed although the user may not write them.
fn changed<'a>(
    before: &'a State,
    after: &'a State,
) -> impl Iterator<Item = &'a (usize, Vec<u8>)> + 'a {
    let is_new = |key: &&(usize, Vec<u8>)| !before.contains_key(*key);
    let all = before.keys().chain(after.keys().filter(is_new));
    let is_option = |name: &[u8]| OPTIONS.iter().any(|option| option.as_bytes() == name);
    all.filter(|(_, name)| !matches!(name.last(), Some(b'0' | b'3')))
        .filter(move |(_, name)| !is_option(name))
        .filter(|key| match (before.get(*key), after.get(*key)) {
            (Some(before), Some(after)) => !before.equals_ignoring_encoding(after),
            _ => true,
        })
}

fn mutate(mut request: Vec<Vec<u8>>, rng: &mut Rng) -> Vec<Vec<u8>> {
    let option = |rng: &mut Rng| OPTIONS[rng.below(OPTIONS.len())].as_bytes().to_vec();
    let key = |rng: &mut Rng| {
        format!(
            "{}{}",
            KEY_PREFIXES[rng.below(KEY_PREFIXES.len())],
            rng.below(4)
        )
    };
    let last = request.len() - 1;
    match rng.below(8) {
        // An option twice, the first time with a value that looks like another one.
        0 | 1 if last > 1 => {
            let twice = request[last - 1].clone();
            request[last] = option(rng);
            request.extend([twice, key(rng).into_bytes()]);
        }
        2 if last > 1 => {
            let twice = request[last - 1].clone();
            request.extend([twice, key(rng).into_bytes()]);
        }
        3 => {
            let index = 1 + rng.below(last + 1);
            request.insert(index, option(rng));
        }
        4 => request.extend([option(rng), key(rng).into_bytes()]),
        5 if last > 0 => request[1 + rng.below(last)] = key(rng).into_bytes(),
        _ => {}
    }
    request
}

/// Occasionally wraps the request in a transaction or in a script that does not declare its keys.
fn wrap(request: Vec<Vec<u8>>, rng: &mut Rng) -> Vec<Vec<Vec<u8>>> {
    match rng.below(16) {
        0 => vec![vec![b"MULTI".to_vec()], request, vec![b"EXEC".to_vec()]],
        1 => {
            let script = ["EVAL", "return redis.call(unpack(ARGV))", "0"];
            let script = script.map(|word| word.as_bytes().to_vec());
            vec![script.into_iter().chain(request).collect()]
        }
        _ => vec![request],
    }
}

fn leaks_secret(reply: &Value) -> bool {
    match reply {
        Value::Array(elements) => elements.iter().any(leaks_secret),
        other => other.bytes().is_some_and(|bytes| {
            let mut parts = bytes.windows(SECRET.len());
            parts.any(|part| part == SECRET.as_bytes())
        }),
    }
}

fn is_denied(reply: &Value) -> bool {
    let text = reply.bytes().filter(|_| reply.is_error());
    let text = String::from_utf8_lossy(text.unwrap_or_default()).into_owned();
    text.starts_with("NOPERM") || text.contains("ACL ")
}
