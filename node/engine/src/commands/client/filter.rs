//! Filters of CLIENT LIST and CLIENT KILL.

use std::collections::BTreeSet;
use std::mem::discriminant;
use std::sync::atomic::Ordering;

use almandine_acl::AclSnapshot;
use almandine_catalog::{Args, CommandError};
use almandine_protocol::number;

use super::list::flags;
use crate::clients::{Client, Peer, Profile};
use crate::commands::NodeCall;

/// The index of the first filter in a request.
const FIRST: usize = 2;
/// The flags that a filter may name. No client here has those that CLIENT LIST does not show.
const FLAGS: &[u8] = b"bcdeirtuxABEIMNOPRSTU";
/// The letter of CLIENT CAPA redirect.
const REDIRECT: u8 = b'r';
const INVALID_ID: CommandError = CommandError::new("ERR client-id should be greater than 0");

/// The names of the criteria, in lower case. Redis knows the first [`REDIS_FILTERS`].
const NAMES: [&str; 15] = [
    "id", "type", "addr", "laddr", "user", "maxage", "skipme", "idle", "name", "lib-name",
    "lib-ver", "db", "flags", "capa", "ip",
];
const REDIS_FILTERS: usize = 7;

#[derive(Debug)]
enum Criterion<'a> {
    Ids(BTreeSet<i64>),
    Kind(&'static str),
    Addr(&'a [u8]),
    Laddr(&'a [u8]),
    Ip(&'a [u8]),
    User(&'a [u8]),
    Name(&'a [u8]),
    LibName(&'a [u8]),
    LibVer(&'a [u8]),
    Db(usize),
    MinAgeSeconds(i64),
    MinIdleSeconds(i64),
    /// The client has all of these.
    Flags(BTreeSet<u8>),
    Capabilities(BTreeSet<u8>),
}

/// Selects the clients that meet every wanted criterion and no excluded one. Each list has at most one criterion of a
/// kind, so a long request does not make matching slow.
#[derive(Debug, Default)]
pub(super) struct Filter<'a> {
    wanted: Vec<Criterion<'a>>,
    excluded: Vec<Criterion<'a>>,
    /// SKIPME, whose default depends on the command.
    pub(super) skips_caller: Option<bool>,
}

impl<'a> Filter<'a> {
    pub(super) fn of_address(addr: &'a [u8]) -> Self {
        Filter {
            wanted: vec![Criterion::Addr(addr)],
            ..Filter::default()
        }
    }

    /// Parses the filters of CLIENT LIST.
    pub(super) fn for_list(call: &NodeCall<'a>) -> Result<Self, CommandError> {
        let args = call.args;
        let has_only_ids = args.len() > FIRST + 1
            && args.is(FIRST, "id")
            && args.from(FIRST + 1).all(|word| named(word).is_none());
        if !has_only_ids {
            return Filter::parse(call, Dialect::Valkey);
        }
        // This form is Redis's, which accepts any integer and has its own error.
        let ids: Option<_> = args.from(FIRST + 1).map(number::parse_i64).collect();
        let ids = ids.ok_or(CommandError::new("ERR Invalid client ID"))?;
        Ok(Filter {
            wanted: vec![Criterion::Ids(ids)],
            ..Filter::default()
        })
    }

    /// Parses the filters of CLIENT KILL.
    pub(super) fn for_kill(call: &NodeCall<'a>) -> Result<Self, CommandError> {
        let args = call.args;
        let is_known_to_redis = |at| NAMES[..REDIS_FILTERS].iter().any(|it| args.is(at, it));
        if (FIRST..args.len()).step_by(2).all(is_known_to_redis) {
            Filter::parse(call, Dialect::Redis)
        } else {
            Filter::parse(call, Dialect::Valkey)
        }
    }

    fn parse(call: &NodeCall<'a>, dialect: Dialect) -> Result<Self, CommandError> {
        let (args, acl) = (call.args, call.services.accounts().acl());
        let (mut filter, mut at) = (Filter::default(), FIRST);
        while at < args.len() {
            let (name, is_negated) = named(args.at(at)).ok_or(CommandError::SYNTAX)?;
            let value = args.get(at + 1).ok_or(CommandError::SYNTAX)?;
            let criteria = if is_negated {
                &mut filter.excluded
            } else {
                &mut filter.wanted
            };
            let mut values = 1;
            match (name, dialect) {
                ("skipme", _) => filter.skips_caller = Some(parse_yes_or_no(value)?),
                ("id", Dialect::Redis) => {
                    let id = number::parse_i64(value).filter(|id| *id > 0);
                    replace(criteria, Criterion::Ids([id.ok_or(INVALID_ID)?].into()));
                }
                ("id", Dialect::Valkey) => {
                    let ids = parse_ids(args, at + 1)?;
                    values = ids.len();
                    add_ids(criteria, ids);
                }
                _ => {
                    let criterion = parse_value(name, is_negated, value, &acl, call.dbs.count())?;
                    replace(criteria, criterion);
                }
            }
            at += 1 + values;
        }
        Ok(filter)
    }

    pub(super) fn has_idle_time(&self) -> bool {
        (self.wanted.iter()).any(|it| matches!(it, Criterion::MinIdleSeconds(_)))
    }

    /// Returns whether a client could match only because its latest SELECT or CLIENT request is not known here.
    pub(super) fn may_match_stale_state(&self) -> bool {
        use Criterion::{Db, Flags, LibName, LibVer, Name};
        let is_settable =
            |it: &Criterion<'_>| matches!(it, Db(_) | Flags(_) | Name(_) | LibName(_) | LibVer(_));
        self.wanted.iter().any(|it| matches!(it, Db(_) | Flags(_)))
            || self.excluded.iter().any(is_settable)
    }

    pub(super) fn matches(&self, client: &Client, profile: &Profile, now_ms: i64) -> bool {
        let is_met = |criterion: &Criterion<'_>| criterion.is_met(client, profile, now_ms);
        self.wanted.iter().all(is_met) && !self.excluded.iter().any(is_met)
    }
}

/// The servers read ID differently. A request that has only Redis's filters keeps Redis's meaning.
#[derive(Debug, Clone, Copy)]
enum Dialect {
    /// ID takes one value, and the last one counts.
    Redis,
    /// ID takes a list, and the lists add up.
    Valkey,
}

impl Criterion<'_> {
    fn is_met(&self, client: &Client, profile: &Profile, now_ms: i64) -> bool {
        // An attribute that is not set equals nothing, not even an empty argument.
        let is_set_to = |value: &[u8], wanted: &[u8]| !value.is_empty() && value == wanted;
        match self {
            Criterion::Ids(ids) => ids.contains(&(client.id as i64)),
            Criterion::Kind(kind) => *kind == kind_of(profile),
            Criterion::Addr(addr) => client.peer.as_bytes() == *addr,
            Criterion::Laddr(addr) => client.local.as_bytes() == *addr,
            Criterion::Ip(ip) => ip_of(client).is_some_and(|it| it.as_bytes() == *ip),
            Criterion::User(user) => profile.user == *user,
            Criterion::Name(name) => is_set_to(&profile.name, name),
            Criterion::LibName(name) => is_set_to(&profile.lib_name, name),
            Criterion::LibVer(version) => is_set_to(&profile.lib_ver, version),
            Criterion::Db(db) => profile.db == *db,
            Criterion::MinAgeSeconds(age) => (now_ms - client.created_ms) / 1000 >= *age,
            // A replication link has heartbeats, which `active_ms` does not record.
            Criterion::MinIdleSeconds(_) if profile.peer != Peer::Client => false,
            Criterion::MinIdleSeconds(idle) => {
                (now_ms - client.active_ms.load(Ordering::Relaxed)) / 1000 >= *idle
            }
            Criterion::Flags(wanted) => {
                let shown = flags(client, profile);
                wanted.iter().all(|flag| shown.as_bytes().contains(flag))
            }
            Criterion::Capabilities(wanted) => {
                profile.follows_redirects || !wanted.contains(&REDIRECT)
            }
        }
    }
}

/// Returns the entry of [`NAMES`] for a word, and whether the word has the prefix `NOT-`.
fn named(word: &[u8]) -> Option<(&'static str, bool)> {
    let negated = (word.split_at_checked(4)).filter(|it| it.0.eq_ignore_ascii_case(b"not-"));
    let word = negated.map_or(word, |(_, rest)| rest);
    let is_word = |name: &&str| name.as_bytes().eq_ignore_ascii_case(word);
    match (NAMES.into_iter().find(is_word)?, negated.is_some()) {
        ("maxage" | "idle" | "skipme", true) => None,
        found => Some(found),
    }
}

fn replace<'a>(criteria: &mut Vec<Criterion<'a>>, criterion: Criterion<'a>) {
    criteria.retain(|it| discriminant(it) != discriminant(&criterion));
    criteria.push(criterion);
}

fn add_ids(criteria: &mut Vec<Criterion<'_>>, ids: Vec<i64>) {
    for criterion in &mut *criteria {
        if let Criterion::Ids(earlier) = criterion {
            return earlier.extend(ids);
        }
    }
    criteria.push(Criterion::Ids(BTreeSet::from_iter(ids)));
}

/// Parses the integers from argument `from` on.
fn parse_ids(args: Args<'_>, from: usize) -> Result<Vec<i64>, CommandError> {
    let words = (from..args.len()).map(|at| args.at(at));
    let ids = Vec::from_iter(words.map_while(number::parse_i64));
    // Valkey accepts an empty list, with which CLIENT KILL NOT-ID would spare no client.
    if ids.is_empty() {
        return Err(CommandError::SYNTAX);
    }
    if ids.iter().any(|id| *id <= 0) {
        return Err(INVALID_ID);
    }
    Ok(ids)
}

/// Parses a criterion that takes one value.
fn parse_value<'a>(
    name: &str,
    is_negated: bool,
    value: &'a [u8],
    acl: &AclSnapshot,
    databases: usize,
) -> Result<Criterion<'a>, CommandError> {
    let letters = |known: &[u8]| {
        let letters = BTreeSet::from_iter(value.iter().copied());
        if letters.iter().all(|letter| known.contains(letter)) {
            return Ok(letters);
        }
        let filter = if is_negated {
            format!("NOT-{}", name.to_ascii_uppercase())
        } else {
            "provided".to_owned()
        };
        let text = format!("ERR Unknown {name} found in the {filter} filter: ");
        Err(CommandError::quoting(&text, value, ""))
    };
    Ok(match name {
        "type" => Criterion::Kind(parse_kind(value)?),
        "addr" => Criterion::Addr(value),
        "laddr" => Criterion::Laddr(value),
        "ip" => Criterion::Ip(value),
        "user" if acl.user(value).is_some() => Criterion::User(value),
        "user" => return Err(CommandError::quoting("ERR No such user '", value, "'")),
        "name" => Criterion::Name(value),
        "lib-name" => Criterion::LibName(value),
        "lib-ver" => Criterion::LibVer(value),
        "db" => Criterion::Db(parse_db(value, is_negated, databases)?),
        "maxage" => Criterion::MinAgeSeconds(parse_seconds(name, value)?),
        "idle" => Criterion::MinIdleSeconds(parse_seconds(name, value)?),
        "flags" => Criterion::Flags(letters(FLAGS)?),
        "capa" => Criterion::Capabilities(letters(&[REDIRECT])?),
        _ => return Err(CommandError::SYNTAX),
    })
}

fn parse_db(value: &[u8], is_negated: bool, databases: usize) -> Result<usize, CommandError> {
    let name = if is_negated { "NOT-DB" } else { "DB" };
    let db = number::parse_i64(value).and_then(|db| i32::try_from(db).ok());
    let db = db.ok_or_else(|| not_an_integer(name))?;
    let db = usize::try_from(db).ok().filter(|db| *db < databases);
    db.ok_or_else(|| {
        let last = databases.saturating_sub(1);
        CommandError::text(format!("ERR {name} number should be between 0 and {last}"))
    })
}

fn parse_seconds(name: &str, value: &[u8]) -> Result<i64, CommandError> {
    let seconds = number::parse_i64(value).ok_or_else(|| not_an_integer(name))?;
    if seconds <= 0 {
        let text = format!("ERR {name} should be greater than 0");
        return Err(CommandError::text(text));
    }
    Ok(seconds)
}

fn not_an_integer(name: &str) -> CommandError {
    CommandError::text(format!("ERR {name} is not an integer or out of range"))
}

fn parse_yes_or_no(value: &[u8]) -> Result<bool, CommandError> {
    match value {
        yes if yes.eq_ignore_ascii_case(b"yes") => Ok(true),
        no if no.eq_ignore_ascii_case(b"no") => Ok(false),
        _ => Err(CommandError::SYNTAX),
    }
}

/// Returns the client's IP address, without the brackets of IPv6.
fn ip_of(client: &Client) -> Option<&str> {
    let (host, _port) = client.peer.rsplit_once(':')?;
    (!client.is_unix()).then(|| host.trim_matches(['[', ']']))
}

/// Returns the client's class, as used by TYPE filters and output buffer limits.
fn kind_of(profile: &Profile) -> &'static str {
    match profile.peer {
        Peer::Primary => "master",
        Peer::Replica => "replica",
        Peer::Client if profile.is_subscribed() => "pubsub",
        Peer::Client => "normal",
    }
}

fn parse_kind(name: &[u8]) -> Result<&'static str, CommandError> {
    match name.to_ascii_lowercase().as_slice() {
        b"normal" => Ok("normal"),
        b"pubsub" => Ok("pubsub"),
        b"master" | b"primary" => Ok("master"),
        b"replica" | b"slave" => Ok("replica"),
        _ => Err(CommandError::quoting(
            "ERR Unknown client type '",
            name,
            "'",
        )),
    }
}
