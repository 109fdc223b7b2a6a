//! Checks that Almandine and a Redis or Valkey server (the "peer") make the same ACL decisions, with the same messages.
//!
//! Each user gets random ACL rules. A `Side` is one of the two servers with its connections. The test compares ACL
//! GETUSER, ACL LIST, ACL DRYRUN of random commands, the replies when the user runs commands, and ACL LOG.

use std::fmt;

use almandine_storage::Rng;

use super::Plan;
use super::generate::Generator;
use super::side::Side;
use crate::process::{Identity, Server, StartError};
use crate::resp::{Client, ClientError, Protocol, Value};
use crate::transcript::words::join;

/// Commands checked with ACL DRYRUN per user.
const DRY_RUNS: usize = 150;
/// Commands executed per user.
const REAL_RUNS: usize = 50;
const NAME: &str = "probe";

const RULES: &[&str] = &[
    "+@all",
    "-@all",
    "allcommands",
    "nocommands",
    "allkeys",
    "~*",
    "resetkeys",
    "~str*",
    "~num*",
    "~list*",
    "~hash*",
    "~set*",
    "~ints*",
    "~zset*",
    "~stream*",
    "~hll*",
    "~lex*",
    "~w_*",
    "~str1",
    "~*1",
    "~[sl]*2",
    "~?ist*",
    "~z",
    "%R~*",
    "%W~*",
    "%R~s*",
    "%W~l*",
    "%RW~z*",
    "%R~num*",
    "allchannels",
    "&*",
    "resetchannels",
    "&ch*",
    "&c?*",
    "&news",
    "(~str* +@read)",
    "(%R~* +@all)",
    "(~list* ~zset* +@write -del)",
    "(+@all ~* &* -@string)",
    "(allkeys +get +set)",
    "clearselectors",
    "reset",
    "+select|0",
    "+config|get",
    "-config|set",
    "+client|id",
    "-client|id",
    "+object|encoding",
    "-object",
    "+xinfo|stream",
    "+script|load",
    "+command",
    "-command|docs",
];
/// Categories that all reference servers define identically.
const CATEGORIES: &[&str] = &[
    "keyspace",
    "read",
    "write",
    "set",
    "sortedset",
    "list",
    "hash",
    "string",
    "bitmap",
    "hyperloglog",
    "geo",
    "stream",
    "pubsub",
    "admin",
    "fast",
    "slow",
    "blocking",
    "dangerous",
    "connection",
    "transaction",
    "scripting",
];
const COMMANDS: &[&str] = &[
    "get",
    "set",
    "del",
    "mget",
    "mset",
    "incr",
    "append",
    "lpush",
    "rpop",
    "lrange",
    "lmove",
    "hset",
    "hget",
    "hgetall",
    "sadd",
    "smembers",
    "sunionstore",
    "zadd",
    "zrange",
    "zunionstore",
    "xadd",
    "xread",
    "xgroup",
    "eval",
    "eval_ro",
    "sort",
    "sort_ro",
    "copy",
    "rename",
    "exists",
    "type",
    "scan",
    "keys",
    "flushall",
    "publish",
    "subscribe",
    "psubscribe",
    "object",
    "ping",
    "multi",
];

/// The results of an ACL comparison.
#[derive(Debug)]
pub struct Decisions {
    /// The reference server.
    pub peer: Identity,
    /// Number of decisions compared.
    pub count: usize,
    /// Number of denials among them.
    pub denied: usize,
    /// Each description includes the user's rules.
    pub differences: Vec<String>,
}

impl fmt::Display for Decisions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Decisions {
            peer,
            count,
            denied,
            differences,
        } = self;
        write!(
            f,
            "{count} decisions, {denied} of them denials, {} differ from {peer}",
            differences.len()
        )?;
        differences
            .iter()
            .try_for_each(|difference| write!(f, "\n{difference}"))
    }
}

/// Compares `plan.commands` decisions.
///
/// # Errors
/// Fails if a server does not start or reply.
pub fn compare(plan: &Plan, peer: Server) -> Result<Decisions, StartError> {
    let mut sides = [
        Side::ours(plan.mode, Protocol::Resp2)?,
        Side::peer(peer, Protocol::Resp2)?,
    ];
    let peer = sides[1].identity();
    let (mut rng, mut generator) = (Rng::new(plan.seed), Generator::data_only(plan.seed, &peer));
    let mut decisions = Decisions {
        peer,
        count: 0,
        denied: 0,
        differences: Vec::new(),
    };
    while decisions.count < plan.commands && decisions.differences.len() < plan.findings_max {
        let user = User::new(&mut rng, &decisions.peer);
        let compared = user.compare(&mut sides, &mut generator, &mut decisions);
        compared.map_err(|error| StartError::Io(std::io::Error::other(error)))?;
    }
    Ok(decisions)
}

struct User(Vec<String>);

impl User {
    fn new(rng: &mut Rng, peer: &Identity) -> User {
        let mut rules = vec!["reset".to_owned(), "on".to_owned(), "nopass".to_owned()];
        // Without initial permissions, nearly every command would be denied.
        if rng.below(4) > 0 {
            rules.push("+@all".to_owned());
        }
        for rights in ["%R~*", "%W~*"] {
            if rng.below(3) > 0 {
                rules.push(rights.to_owned());
            }
        }
        for _ in 0..1 + rng.below(8) {
            let sign = ["+", "-"][rng.below(2)];
            rules.push(match rng.below(6) {
                0 | 1 => format!("{sign}@{}", CATEGORIES[rng.below(CATEGORIES.len())]),
                2 => format!("{sign}{}", COMMANDS[rng.below(COMMANDS.len())]),
                _ => RULES[rng.below(RULES.len())].to_owned(),
            });
        }
        if peer.family == "valkey" && rng.below(4) == 0 {
            rules.push(["db=0", "db=1", "db=0,1", "resetdbs"][rng.below(4)].to_owned());
        }
        User(rules)
    }

    fn compare(
        &self,
        sides: &mut [Side; 2],
        generator: &mut Generator,
        decisions: &mut Decisions,
    ) -> Result<(), ClientError> {
        let rules = self.0.iter().map(String::as_str);
        let words: Vec<&str> = ["ACL", "SETUSER", NAME].into_iter().chain(rules).collect();
        let replies = both(sides, |side| side.control().call(&words))?;
        let mut report = |command: &str, replies: &[Value; 2], decisions: &mut Decisions| {
            let [ours, theirs] = replies;
            let [ours, theirs] =
                [ours, theirs].map(|value| value.text().unwrap_or_else(|| format!("{value:?}")));
            let rules = words[3..].join(" ");
            decisions.differences.push(format!(
                "{rules}\n  {command}\n  ours   {ours}\n  theirs {theirs}"
            ));
        };
        if replies[0] != replies[1] {
            report("ACL SETUSER", &replies, decisions);
            return Ok(());
        }
        if matches!(replies[0], Value::Error(_)) {
            return Ok(());
        }
        // Redis 7.0 formats command rules differently.
        if decisions.peer.version >= (7, 2) {
            for line in [&format!("ACL GETUSER {NAME}"), "ACL LIST"] {
                let replies = both(sides, |side| side.control().line(line))?;
                let replies = replies.map(|reply| comparable(&reply, &decisions.peer));
                if replies[0] != replies[1] {
                    report(line, &replies, decisions);
                }
            }
        }
        let mut requests = Vec::new();
        while requests.len() < DRY_RUNS + REAL_RUNS {
            requests.extend(generator.next().into_iter().map(|step| step.request));
        }
        let run = requests.split_off(DRY_RUNS);
        let dry_runs: Vec<Vec<Vec<u8>>> = requests
            .into_iter()
            .map(|request| {
                let prefix = ["ACL", "DRYRUN", NAME].map(|word| word.as_bytes().to_vec());
                prefix.into_iter().chain(request).collect()
            })
            .collect();
        let replies = both(sides, |side| side.control().pipeline(&dry_runs))?;
        let is_old = decisions.peer.version < (7, 2);
        let extract = if is_old {
            dry_run_denial
        } else {
            |reply: &Value| Some(reply.clone())
        };
        decisions.compare_replies(&dry_runs, &replies, extract, &mut report);
        let replies = both(sides, |side| {
            let client: &mut Client = side.client(0);
            client.call(&["AUTH", NAME, "x"])?;
            let replies = client.pipeline(&run);
            client.call(&["RESET"])?;
            replies
        })?;
        decisions.compare_replies(&run, &replies, permission_error, &mut report);
        let logs = both(sides, take_log)?;
        if logs[0] != logs[1]
            && !is_old
            && !run.iter().any(|request| decisions.is_tolerated(request))
        {
            report("ACL LOG", &logs, decisions);
        }
        both(sides, |side| side.control().call(&["FLUSHALL"]))?;
        Ok(())
    }
}

impl Decisions {
    /// Compares the parts of the replies that `extract` selects.
    fn compare_replies(
        &mut self,
        requests: &[Vec<Vec<u8>>],
        replies: &[Vec<Value>; 2],
        extract: fn(&Value) -> Option<Value>,
        report: &mut dyn FnMut(&str, &[Value; 2], &mut Decisions),
    ) {
        for (number, request) in requests.iter().enumerate() {
            let both = [&replies[0][number], &replies[1][number]];
            self.count += 1;
            let parts = both.map(extract);
            self.denied += usize::from(matches!(&parts[0], Some(Value::Bulk(_) | Value::Error(_))));
            // Redis 7.0 uses different messages.
            let is_same = match self.peer.version >= (7, 2) {
                true => parts[0] == parts[1],
                false => parts[0].is_some() == parts[1].is_some(),
            };
            if !is_same && !self.is_tolerated(request) {
                report(&join(request), &both.map(Value::clone), self);
            }
        }
    }
}

impl Decisions {
    /// Returns whether the peer has a known bug or different behaviour for this request.
    fn is_tolerated(&self, request: &[Vec<u8>]) -> bool {
        let user_index = request.iter().position(|word| word == NAME.as_bytes());
        let request = &request[user_index.map_or(0, |user_index| user_index + 1)..];
        let is = |names: &[&str]| {
            let name = request.first().map(Vec::as_slice).unwrap_or_default();
            names
                .iter()
                .any(|known| name.eq_ignore_ascii_case(known.as_bytes()))
        };
        let is_newest = self.peer.family == "redis" && self.peer.version >= (8, 10);
        let stores_to_an_option = || {
            let is = |word: &[u8], options: &[&str]| {
                let mut options = options.iter();
                options.any(|option| word.eq_ignore_ascii_case(option.as_bytes()))
            };
            let mut pairs = request.windows(2);
            pairs.any(|pair| {
                is(&pair[0], &["store"]) && is(&pair[1], &["store", "get", "by", "limit"])
            })
        };
        let is_target = |word: &&Vec<u8>| {
            word.eq_ignore_ascii_case(b"store") || word.eq_ignore_ascii_case(b"storedist")
        };
        let targets = request.iter().filter(is_target).count();
        // Without sources, only Redis 8.10 treats the destination as a key.
        (is(&["pfmerge"]) && request.len() == 2 && !is_newest)
            // Peers lack MOVE REPLACE and SISMEMBER XX, so their arity check fails before the ACL check.
            || (is(&["move", "sismember"]) && request.len() > 3)
            // Older peers mistake a STORE destination that is named like an option for that option.
            || (is(&["sort"]) && !is_newest && stores_to_an_option())
            // Redis before 8.10 extracts keys from a malformed XREAD.
            || (is(&["xread", "xreadgroup"]) && self.peer.version < (8, 10))
            // Peers check the first of two destinations but write to the last.
            || (is(&["georadius", "georadiusbymember"]) && targets > 1)
            // Valkey 9.1.0 does not check the selected database, treats HGETEX without options as a read, and extracts
            // keys from a malformed XREAD.
            || (is(&["copy", "move", "hgetex", "xread", "xreadgroup"]) && self.peer.family == "valkey")
    }
}

fn both<T>(
    sides: &mut [Side; 2],
    mut query: impl FnMut(&mut Side) -> Result<T, ClientError>,
) -> Result<[T; 2], ClientError> {
    let [ours, theirs] = sides;
    Ok([query(ours)?, query(theirs)?])
}

/// Returns an ACL DRYRUN reply if it is a denial.
fn dry_run_denial(reply: &Value) -> Option<Value> {
    matches!(reply, Value::Bulk(_)).then(|| reply.clone())
}

/// Returns the reply if it is a permission error. Scripts and SORT use their own messages.
fn permission_error(reply: &Value) -> Option<Value> {
    let Value::Error(text) = reply else {
        return None;
    };
    let text = String::from_utf8_lossy(text);
    let is_refusal = [
        "NOPERM",
        "ACL failure",
        "ACL permissions",
        "The user executing the script",
    ]
    .iter()
    .any(|word| text.contains(word));
    // Drop the script location, whose format varies.
    let text = text.split(" script: ").next().unwrap_or_default();
    is_refusal.then(|| Value::Error(text.as_bytes().to_vec()))
}

/// Returns the count, reason, context, object and user of each ACL LOG entry, one entry per line, and resets the log.
fn take_log(side: &mut Side) -> Result<Value, ClientError> {
    let entries = side.control().line("ACL LOG 1000")?.elements();
    side.control().line("ACL LOG RESET")?;
    let mut lines = String::new();
    for entry in entries.unwrap_or_default() {
        for word in entry.elements().unwrap_or_default().iter().take(10) {
            lines += &word.text().unwrap_or_else(|| format!("{word:?}"));
            lines.push(' ');
        }
        lines.push('\n');
    }
    Ok(Value::bulk(lines))
}

/// Normalizes a user description for Valkey, which prints `alldbs` and, since 9.1.2, omits `sanitize-payload`.
fn comparable(reply: &Value, peer: &Identity) -> Value {
    match reply {
        _ if peer.family != "valkey" => reply.clone(),
        Value::Array(fields) => {
            let all = [Value::bulk("databases"), Value::bulk("alldbs")];
            let fields = fields.chunks(2).filter(|pair| *pair != all).flatten();
            let fields = fields.filter(|field| **field != Value::bulk("sanitize-payload"));
            Value::Array(fields.map(|field| comparable(field, peer)).collect())
        }
        line => {
            let line = line.text().unwrap_or_default();
            Value::bulk(line.replace(" sanitize-payload", "").replace(" alldbs", ""))
        }
    }
}
