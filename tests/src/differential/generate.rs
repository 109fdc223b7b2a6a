//! Generates random commands for comparing Almandine with a Redis or Valkey server (the "peer").
//!
//! A rule is one line of `rules/*.rules`: a weighted command template. An atom is a placeholder in it for one random
//! argument.

use std::sync::LazyLock;

use super::atoms::ArgGenerator;
use super::grammar::{Check, Piece, Rule, parse};
use crate::process::Identity;

/// One rule file per command group, with data commands first.
const RULE_FILES: &[&str] = &[
    include_str!("rules/string.rules"),
    include_str!("rules/generic.rules"),
    include_str!("rules/list.rules"),
    include_str!("rules/hash.rules"),
    include_str!("rules/set.rules"),
    include_str!("rules/sorted_set.rules"),
    include_str!("rules/stream.rules"),
    include_str!("rules/array.rules"),
    include_str!("rules/path_hash.rules"),
    include_str!("rules/bitmap.rules"),
    include_str!("rules/hyperloglog.rules"),
    include_str!("rules/geo.rules"),
    include_str!("rules/scripting.rules"),
    include_str!("rules/vector.rules"),
    include_str!("rules/transactions.rules"),
    include_str!("rules/pubsub.rules"),
    include_str!("rules/connection.rules"),
    include_str!("rules/server.rules"),
];

/// Number of leading files with data commands. Vector sets are excluded because their commands have no ACL categories
/// in Redis.
const DATA_RULE_FILES: usize = 13;

static RULES: LazyLock<Vec<Vec<Rule>>> = LazyLock::new(|| {
    let parsed = RULE_FILES.iter().map(|text| parse(text));
    let all: Result<Vec<_>, _> = parsed.collect();
    all.unwrap_or_else(|reason| panic!("the rules cannot be read: {reason}"))
});

/// Number of connections that send ordinary commands.
pub(super) const CLIENTS: usize = 2;
/// The index of the subscriber connection.
pub(super) const SUBSCRIBER: usize = CLIENTS;

/// One request of one connection.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Step {
    /// The connection index.
    pub(super) client: usize,
    pub(super) request: Vec<Vec<u8>>,
    /// How the replies are compared.
    pub(super) check: Check,
    /// Whether the step must not be pipelined.
    pub(super) is_unpipelined: bool,
}

impl Step {
    /// The first argument in upper case.
    pub(super) fn name(&self) -> String {
        let name = self.request.first().map(Vec::as_slice);
        String::from_utf8_lossy(name.unwrap_or_default()).to_ascii_uppercase()
    }
}

/// Generates commands deterministically from a seed and the peer's version.
pub(super) struct Generator {
    args: ArgGenerator,
    rules: Vec<&'static Rule>,
    /// Sums of the weights up to each rule.
    sums: Vec<usize>,
    client: usize,
    /// Which clients may be inside MULTI.
    in_multi: [bool; CLIENTS],
    /// The count generated for the last counted argument list, such as `numkeys key...`.
    count: usize,
}

impl Generator {
    pub(super) fn new(seed: u64, peer: &Identity) -> Generator {
        // An Almandine peer supports every rule.
        let is_ours = peer.family == "almandine";
        let rules = RULES.iter().flatten();
        Generator::of(rules.filter(|rule| is_ours || rule.applies_to(peer)), seed)
    }

    /// Creates a generator limited to data commands.
    pub(super) fn data_only(seed: u64, peer: &Identity) -> Generator {
        let rules = RULES[..DATA_RULE_FILES].iter().flatten();
        Generator::of(
            rules.filter(|rule| !rule.on_subscriber && rule.applies_to(peer)),
            seed,
        )
    }

    /// Creates a generator for all data commands of Almandine.
    pub(super) fn all_data(seed: u64) -> Generator {
        let rules = RULES[..DATA_RULE_FILES].iter().flatten();
        Generator::of(rules.filter(|rule| !rule.on_subscriber), seed)
    }

    fn of(rules: impl Iterator<Item = &'static Rule>, seed: u64) -> Generator {
        let rules: Vec<&Rule> = rules.collect();
        let mut sum = 0;
        let sums = rules.iter().map(|rule| {
            sum += rule.weight;
            sum
        });
        Generator {
            args: ArgGenerator::new(seed),
            sums: sums.collect(),
            rules,
            client: 0,
            in_multi: [false; CLIENTS],
            count: 0,
        }
    }

    /// Returns the commands of a random rule.
    pub(super) fn next(&mut self) -> Vec<Step> {
        if self.args.below(50) == 0 {
            self.client = self.args.below(CLIENTS);
        }
        if self.in_multi[self.client] && self.args.below(9) == 0 {
            let end = ["EXEC", "EXEC", "EXEC", "EXEC", "DISCARD"][self.args.below(5)];
            self.in_multi[self.client] = false;
            return vec![Step {
                client: self.client,
                request: vec![end.into()],
                check: Check::Exact,
                is_unpipelined: false,
            }];
        }
        let rule = self.rule();
        let commands = rule.commands.iter();
        commands.map(|pieces| self.step(rule, pieces)).collect()
    }

    /// Picks a rule that is allowed now. After a command such as SPOP the two servers' data must be made equal again,
    /// which is impossible inside a transaction.
    fn rule(&mut self) -> &'static Rule {
        loop {
            let rule = self.any_rule();
            let outside_multi = rule.outside_multi || rule.is_unpipelined();
            if !(outside_multi && self.in_multi[self.client]) {
                return rule;
            }
        }
    }

    fn any_rule(&mut self) -> &'static Rule {
        let total = self.sums.last().copied().unwrap_or_default();
        let roll = self.args.below(total);
        self.rules[self.sums.partition_point(|sum| *sum <= roll)]
    }

    fn step(&mut self, rule: &Rule, pieces: &[Piece]) -> Step {
        let mut request = Vec::new();
        self.sequence(pieces, &mut request);
        if !rule.never_corrupted && self.args.below(16) == 0 {
            let original = request.clone();
            self.corrupt(&mut request);
            if has_imminent_expiry(&request) || crashes_redis(&request) {
                request = original;
            }
        }
        let client = match rule.on_subscriber {
            true => SUBSCRIBER,
            false => self.client,
        };
        let step = Step {
            client,
            request,
            check: rule.check,
            is_unpipelined: rule.is_unpipelined(),
        };
        if client < CLIENTS {
            match (step.name().as_str(), step.request.len()) {
                ("MULTI", _) => self.in_multi[client] = true,
                ("EXEC", _) | ("DISCARD" | "RESET", 1) => self.in_multi[client] = false,
                _ => {}
            }
        }
        step
    }

    fn sequence(&mut self, pieces: &[Piece], out: &mut Vec<Vec<u8>>) {
        for piece in pieces {
            self.piece(piece, out);
        }
    }

    fn piece(&mut self, piece: &Piece, out: &mut Vec<Vec<u8>>) {
        match piece {
            Piece::Word(word) => {
                let word = self.random_case(word);
                out.push(word);
            }
            Piece::Atom(atom) => out.push(atom(&mut self.args)),
            Piece::Maybe(piece) => {
                if self.args.below(2) == 0 {
                    self.piece(piece, out);
                }
            }
            Piece::Choice(choices) => {
                let choice = self.args.below(choices.len());
                self.sequence(&choices[choice], out);
            }
            Piece::Counted(atom) => {
                self.count = 1 + self.args.below(3);
                let declared = match self.args.below(24) {
                    0 => self.args.garbage(),
                    1 => self.args.below(6).to_string().into_bytes(),
                    _ => self.count.to_string().into_bytes(),
                };
                out.push(declared);
                for _ in 0..self.count {
                    out.push(atom(&mut self.args));
                }
            }
            Piece::AsMany(atom) => {
                for _ in 0..self.count {
                    out.push(atom(&mut self.args));
                }
            }
            Piece::Command => self.other_command(out),
            Piece::Repeat(piece, from, to) => {
                for _ in 0..from + self.args.below(to - from + 1) {
                    self.piece(piece, out);
                }
            }
        }
    }

    /// Appends a random command as the arguments of COMMAND GETKEYS, unless that command is COMMAND itself.
    fn other_command(&mut self, out: &mut Vec<Vec<u8>>) {
        let rule = self.any_rule();
        if rule.name() == "COMMAND" {
            return;
        }
        let mut request = Vec::new();
        self.sequence(&rule.commands[0], &mut request);
        if !rule.never_corrupted && self.args.below(8) == 0 {
            self.corrupt(&mut request);
        }
        // Redis 7.0 requires an argument after the command name.
        if request.len() == 1 {
            request.push(self.args.garbage());
        }
        out.append(&mut request);
    }

    fn random_case(&mut self, word: &str) -> Vec<u8> {
        match self.args.below(16) {
            0 => word.to_ascii_lowercase().into_bytes(),
            1 => word
                .bytes()
                .map(|byte| match self.args.below(2) {
                    0 => byte.to_ascii_lowercase(),
                    _ => byte,
                })
                .collect(),
            _ => word.as_bytes().to_vec(),
        }
    }

    /// Makes the request probably invalid. Keeps the command name, since another command might block or depend on time.
    fn corrupt(&mut self, request: &mut Vec<Vec<u8>>) {
        let last = request.len() - 1;
        let index = match last {
            0 => 0,
            _ => 1 + self.args.below(last),
        };
        match self.args.below(5) {
            0 if last > 0 => {
                request.pop();
            }
            1 => request.push(self.args.garbage()),
            2 if last > 0 => {
                let twice = request[index].clone();
                request.insert(index, twice);
            }
            3 if last > 1 => {
                let other = 1 + self.args.below(last);
                request.swap(index, other);
            }
            _ if last > 0 => request[index] = self.args.garbage(),
            _ => request.push(self.args.garbage()),
        }
    }
}

/// Whether the request is one that Redis 8.8 dies of. Redis 8.10 refuses it, as we do.
fn crashes_redis(request: &[Vec<u8>]) -> bool {
    matches!(request, [name, _, count] if name.eq_ignore_ascii_case(b"VRANDMEMBER") && count == b"-9223372036854775808")
}

/// Returns whether the request might make a key expire during the run, which the servers would observe at different
/// times. For SET a past time also counts, because it does not delete the key immediately.
fn has_imminent_expiry(request: &[Vec<u8>]) -> bool {
    const LONG: i64 = 100_000;
    const FUTURE_SECONDS: i64 = 2_500_000_000;
    let number = |at: usize| {
        let text = std::str::from_utf8(request.get(at)?).ok()?;
        text.parse::<i64>().ok()
    };
    let near = |at, end| number(at).is_some_and(|number| (1..end).contains(&number));
    let is = |at: usize, words: &[&str]| {
        let word = request.get(at).map(|word| word.to_ascii_uppercase());
        word.is_some_and(|word| words.iter().any(|other| *other.as_bytes() == word))
    };
    if is(0, &["SETEX", "PSETEX", "EXPIRE", "PEXPIRE"]) {
        return near(2, LONG);
    }
    let writes = is(0, &["SET", "MSETEX"]);
    (writes || is(0, &["GETEX", "INCREX"]))
        && (1..request.len()).any(|at| {
            (is(at, &["EX", "PX"]) && near(at + 1, LONG))
                || (writes && is(at, &["EXAT"]) && near(at + 1, FUTURE_SECONDS))
                || (writes && is(at, &["PXAT"]) && near(at + 1, FUTURE_SECONDS * 1000))
        })
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use almandine_catalog::Group;
    use almandine_engine::commands::table;

    use super::*;

    /// Commands without a rule, with the reason. Transcripts are test files of commands and their expected replies.
    const EXCLUDED: &[(&str, &str)] = &[
        (
            "migrate",
            "needs a second server; covered by tests/migrate.rs",
        ),
        ("delifgreater", "Garnet; covered by transcripts"),
        ("getifnotmatch", "Garnet; covered by transcripts"),
        ("getwithetag", "Garnet; covered by transcripts"),
        ("setifgreater", "Garnet; covered by transcripts"),
        ("setifmatch", "Garnet; covered by transcripts"),
        ("setwithetag", "Garnet; covered by transcripts"),
        ("hcollect", "Garnet; covered by transcripts"),
        ("zcollect", "Garnet; covered by transcripts"),
        ("zexpire", "Garnet; covered by transcripts"),
        ("zexpireat", "Garnet; covered by transcripts"),
        ("zexpiretime", "Garnet; covered by transcripts"),
        ("zpersist", "Garnet; covered by transcripts"),
        ("zpexpire", "Garnet; covered by transcripts"),
        ("zpexpireat", "Garnet; covered by transcripts"),
        ("zpexpiretime", "Garnet; covered by transcripts"),
        ("zpttl", "Garnet; covered by transcripts"),
        ("zttl", "Garnet; covered by transcripts"),
        ("xcfgset", "Redis 8.6; covered by transcripts"),
        ("xidmprecord", "Redis 8.6; covered by transcripts"),
        ("xnack", "Redis 8.8; covered by transcripts"),
        ("bitrangeintarray", "Redis 8.12; covered by transcripts"),
        ("bless|clear", "Redis 8.12; covered by transcripts"),
        ("bless|get", "Redis 8.12; covered by transcripts"),
        ("bless|scan", "Redis 8.12; covered by transcripts"),
        ("bless|set", "Redis 8.12; covered by transcripts"),
        ("saddex", "Redis 8.12; covered by transcripts"),
        ("sexpire", "Redis 8.12; covered by transcripts"),
        ("sexpireat", "Redis 8.12; covered by transcripts"),
        ("sexpiretime", "Redis 8.12; covered by transcripts"),
        ("spersist", "Redis 8.12; covered by transcripts"),
        ("spexpire", "Redis 8.12; covered by transcripts"),
        ("spexpireat", "Redis 8.12; covered by transcripts"),
        ("spexpiretime", "Redis 8.12; covered by transcripts"),
        ("spttl", "Redis 8.12; covered by transcripts"),
        ("sttl", "Redis 8.12; covered by transcripts"),
        ("bzmove", "Redis 8.12; covered by transcripts"),
        ("zmove", "Redis 8.12; covered by transcripts"),
        ("zmovemember", "Redis 8.12; covered by transcripts"),
        ("xgroup|help", "help text"),
        ("xinfo|help", "help text"),
        ("wait", "needs replicas; covered by tests/replication"),
        ("waitaof", "depends on replicas and the disk"),
        ("evalsha", "same as EVAL once the script is cached"),
        ("evalsha_ro", "same as EVAL_RO once the script is cached"),
        ("script|debug", "changes the connection's mode"),
        ("script|help", "help text"),
        ("script|kill", "needs a running script"),
        ("script|show", "Valkey only"),
        ("function|flush", "crashes Redis 8.2"),
        ("function|help", "help text"),
        ("function|kill", "needs a running function"),
        ("function|dump", "the payload encoding differs"),
        ("function|restore", "needs a FUNCTION DUMP payload"),
        ("function|list", "unordered; covered by transcripts"),
        ("function|stats", "reports the running function"),
        ("client|capa", "Valkey only; no observable effect"),
        ("client|help", "help text; covered by transcripts"),
        ("client|id", "client IDs differ"),
        (
            "client|import-source",
            "Valkey only; for loading data into a node",
        ),
        ("client|info", "addresses, ages, memory"),
        ("client|list", "addresses, ages, memory"),
        ("client|member", "only Almandine has it"),
        ("client|reserve", "only Almandine has it"),
        ("client|pause", "stops the run"),
        ("client|reply", "a request without a reply stops the run"),
        ("client|tracking", "covered by transcripts"),
        ("client|trackinginfo", "covered by transcripts"),
        (
            "object|freq",
            "depends on the eviction policy and on randomness",
        ),
        ("object|help", "help text; covered by transcripts"),
        ("object|idletime", "depends on time"),
        ("object|refcount", "integer sharing differs between servers"),
        ("pubsub|help", "help text; covered by transcripts"),
        ("pfselftest", "keeps Redis busy for seconds"),
        ("quit", "ends the connection"),
    ];

    #[test]
    fn every_command_has_a_rule_or_is_excluded() {
        let mut generated = BTreeSet::new();
        for command in RULES.iter().flatten().flat_map(|rule| &rule.commands) {
            let names = command.first().map_or_else(Vec::new, words);
            let subs = command.get(1).map_or_else(Vec::new, words);
            for name in &names {
                generated.extend(subs.iter().map(|sub| format!("{name}|{sub}")));
            }
            generated.extend(names);
        }
        let groups = [
            Group::String,
            Group::Generic,
            Group::List,
            Group::Hash,
            Group::Set,
            Group::SortedSet,
            Group::Array,
            Group::PathHash,
            Group::Module,
            Group::Bitmap,
            Group::Hyperloglog,
            Group::Geo,
            Group::Transactions,
            Group::Pubsub,
            Group::Connection,
            Group::Scripting,
        ];
        for id in table::index().ids() {
            let command = table::entry(id);
            // The reference servers load no libraries.
            let needs_library = command.module().is_some_and(|it| it.is_library_in_redis());
            if needs_library
                || !groups.contains(&command.group)
                || !command.subcommands().is_empty()
            {
                continue;
            }
            let is_excluded = EXCLUDED.iter().any(|(name, _)| *name == command.name);
            let is_generated = generated.contains(&command.name.to_ascii_uppercase());
            assert!(
                is_generated != is_excluded,
                "{}: needs either a rule or an exclusion",
                command.name
            );
        }
    }

    /// Returns the possible first words of a piece.
    fn words(piece: &Piece) -> Vec<String> {
        match piece {
            Piece::Word(word) => vec![word.clone()],
            Piece::Choice(choices) => {
                let firsts = choices.iter().filter_map(|choice| choice.first());
                firsts.flat_map(words).collect()
            }
            _ => Vec::new(),
        }
    }

    #[test]
    fn detects_imminent_expiry() {
        let near = |line: &str| {
            let words = line.split(' ').map(|word| word.as_bytes().to_vec());
            has_imminent_expiry(&words.collect::<Vec<_>>())
        };
        for line in [
            "SETEX k 5 v",
            "pexpire k 99999",
            "SET k v PX 5",
            "set k v exat 33",
            "GETEX k EX 1",
            "INCREX k BYINT 5 EX 1",
        ] {
            assert!(near(line), "{line}");
        }
        for line in [
            "SETEX k 100000 v",
            "EXPIRE k -1",
            "SET k 5",
            "GETEX k EXAT 33",
            "SET k v PXAT 4000000000000",
        ] {
            assert!(!near(line), "{line}");
        }
    }

    #[test]
    fn the_same_seed_makes_the_same_commands() {
        let peer = Identity {
            family: "redis".to_owned(),
            version: (8, 2),
            modules: Vec::new(),
        };
        let (mut one, mut other) = (Generator::new(7, &peer), Generator::new(7, &peer));
        for _ in 0..2_000 {
            assert_eq!(one.next(), other.next());
        }
        assert_ne!(
            Generator::new(8, &peer).next(),
            Generator::new(7, &peer).next()
        );
    }
}
