//! Seeded fuzzing of the argument parsers with nearly valid requests for every command. No handler may panic or write
//! an incomplete reply.
//!
//! `FUZZ_INPUTS` sets the number of requests and `TEST_SEED` the first seed.

use almandine_catalog::databases::{self, Database};
use almandine_catalog::docs::{self, Argument, Kind};
use almandine_catalog::{KeyFlags, OwnedRequest, index, keys};
use almandine_protocol::Version;
use almandine_storage::Rng;

use super::testing::Fixture;
use super::{Command, table};
use crate::cluster::testing::cluster_view;

/// Number of requests before the keyspace is rebuilt.
const REQUESTS_PER_KEYSPACE: u64 = 300;

/// Commands that exit or sleep by design, or are slow and take no arguments.
const EXCLUDED: &[&str] = &["debug", "pfselftest", "shutdown"];

/// Commands that modify keys they do not declare as written: EXEC deletes expired watched keys and PFCOUNT caches its
/// result.
const IMPLICIT_WRITERS: &[&str] = &["exec", "pfcount"];

/// Boundary values for the parsers. None causes a huge allocation.
const NUMBERS: &[&str] = &[
    "0",
    "1",
    "-1",
    "2",
    "3",
    "-2",
    "10",
    "-10",
    "100",
    "127",
    "128",
    "255",
    "256",
    "-100",
    "00",
    "01",
    "+1",
    "-0",
    " 1",
    "1 ",
    "1.5",
    "-1.5",
    "1e3",
    "1e400",
    "-1e400",
    "inf",
    "-inf",
    "+inf",
    "nan",
    "0x10",
    "(1",
    "(-inf",
    "[a",
    "[",
    "(",
    "-",
    "+",
    "4294967296",
    "9223372036854775807",
    "-9223372036854775808",
    "9223372036854775808",
    "18446744073709551616",
    "170141183460469231731687303715884105728",
    "1.7976931348623157e308",
    "4.9e-324",
    "99999999999999999999.5",
];
const WORDS: &[&[u8]] = &[
    b"",
    b"a",
    b"b",
    b"c",
    b"field",
    b"member",
    b"*",
    b"?",
    b"k*",
    b"[a-",
    b"\\",
    b"\0",
    b"\xff\xfe",
    b"%s%n",
    b"a b",
    b"\r\n",
    b"GET",
    b"NX",
    b"XX",
    b"EX",
    b"PX",
    b"COUNT",
    b"LIMIT",
    b"WITHSCORES",
    b"STORE",
    b"default",
    b"127.0.0.1:1",
    b"127.0.0.1",
    // Node IDs in the test cluster.
    b"0101010101010101010101010101010101010101",
    b"0202020202020202020202020202020202020202",
    b"0404040404040404040404040404040404040404",
    b"[a",
    b"(b",
    b"-",
    b"+",
    LIBRARY,
    b"lib",
    b"f",
    b"u8",
    b"i64",
    b"#1",
    b"return 1",
    // SHA1 of `return 1`.
    b"e0e1f9fabfc9d4800c877a703b823ac0578ff8db",
];
const LIBRARY: &[u8] =
    b"#!lua name=lib\nredis.register_function{function_name='f',callback=function() end,flags={'no-writes'}}";
const INDEX: &str = "FT.CREATE i SCHEMA field TEXT a NUMERIC b TAG b AS v VECTOR HNSW 6 TYPE UINT8 DIM 1 DISTANCE_METRIC L2";
pub(crate) const KEYSPACE: &[&str] = &[
    "SET string abc",
    "SET number 41",
    "SET edge 9223372036854775807",
    "SET float 1.5",
    "SET empty \"\"",
    "SET soon x PX 50",
    "RPUSH list a b c 1 2 3",
    "SADD ints 1 2 3 300 70000",
    "SADD set a b c",
    "ARSET array 0 a b c",
    "HSET hash a 1 b 2 field x",
    "ZADD zset 1 a 2 b 3 c",
    "ZADD lex 0 a 0 b 0 c",
    "XADD stream 1 a 1",
    r#"JSON.SET json $ "{\"a\":[1,[2]],\"b\":true,\"c\":1.5,\"f\":\"text\"}""#,
    "XADD stream 2 a 2 b c",
    "PFADD sketch a b c",
    "BF.ADD bf a",
    "CF.ADD cf a",
    "CMS.INITBYDIM cms 4 2",
    "TOPK.RESERVE topk 2",
    "FT.SUGADD suggestions abc 1 PAYLOAD p",
    "TDIGEST.CREATE tdigest",
    "TDIGEST.ADD tdigest 1 2 2",
    "TS.ADD ts 2 1 DUPLICATE_POLICY LAST LABELS a b",
    r#"SET damaged "HYLL\x01\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x80\x7f""#,
];
pub(crate) const KEYS: &[&str] = &[
    "string",
    "number",
    "edge",
    "float",
    "empty",
    "soon",
    "list",
    "ints",
    "set",
    "hash",
    "zset",
    "lex",
    "stream",
    "sketch",
    "bf",
    "cf",
    "cms",
    "topk",
    "suggestions",
    "tdigest",
    "ts",
    "json",
    "array",
    "damaged",
    "large-list",
    "large-set",
    "large-hash",
    "large-zset",
    "absent",
];

/// Builds a populated fixture. The seed selects whether keys are partitioned by slot, and whether the node is
/// standalone, a primary (node 1 of the test cluster) or a replica (node 4).
fn populated_fixture(seed: u64) -> Fixture {
    let mut fixture = match seed % 4 {
        0 => Fixture::by_slot(),
        2 => Fixture::in_cluster(cluster_view([1, 4][seed as usize / 4 % 2])),
        _ => Fixture::new(),
    };
    fixture.changes.watched = true;
    for line in KEYSPACE {
        assert!(!fixture.run(line).starts_with('-'), "{line}");
    }
    for name in WORDS {
        let group: [&[u8]; 5] = [b"XGROUP", b"CREATE", b"stream", name, b"0"];
        fixture.request(&group.map(<[u8]>::to_vec));
    }
    for load in [
        [b"SCRIPT".as_slice(), b"LOAD", b"return 1"],
        [b"FUNCTION", b"LOAD", LIBRARY],
    ] {
        let reply = fixture.request(&load.map(<[u8]>::to_vec));
        assert_eq!(reply.first(), Some(&b'$'));
    }
    for number in 0..200 {
        fixture.run(&format!("RPUSH large-list value:{number}"));
        fixture.run(&format!("SADD large-set value:{number}"));
        fixture.run(&format!("HSET large-hash field:{number} value:{number}"));
        fixture.run(&format!("ZADD large-zset {number} value:{number}"));
    }
    // In a cluster, a definition needs the Raft log.
    if seed % 4 != 2 {
        assert!(!fixture.run(INDEX).starts_with('-'));
        let until = std::time::Instant::now() + std::time::Duration::from_secs(60);
        let indexes = &mut fixture.registries.search.indexes;
        indexes.maintain(&fixture.dbs[0], fixture.now_ms, until);
        assert_eq!(indexes.summary().building, 0);
    }
    fixture
}

/// Collects the keywords in an argument tree.
fn tokens(arguments: &[Argument], found: &mut Vec<&'static str>) {
    for argument in arguments {
        found.extend(argument.token);
        tokens(&argument.parts, found);
    }
}

pub(crate) struct Target {
    pub(crate) command: &'static Command,
    arguments: Vec<Argument>,
    /// All keywords that the command accepts.
    tokens: Vec<&'static str>,
}

pub(crate) fn targets() -> Vec<Target> {
    let commands = table::index().ids().map(table::entry);
    let fuzzed =
        commands.filter(|command| command.has_handler() && !EXCLUDED.contains(&command.name));
    fuzzed
        .map(|command| {
            let arguments = docs::arguments(command.args).expect("synopsis should parse");
            let mut found = Vec::new();
            tokens(&arguments, &mut found);
            Target {
                command,
                arguments,
                tokens: found,
            }
        })
        .collect()
}

/// Generates a valid, nearly valid or random request for `target`.
pub(crate) fn request(target: &Target, rng: &mut Rng) -> Vec<Vec<u8>> {
    let name = target.command.name.split('|');
    let mut words: Vec<Vec<u8>> = name.map(|word| word.as_bytes().to_vec()).collect();
    let name_len = words.len();
    if let Some(line) = valid_arguments(target.command.name).filter(|_| rng.below(4) > 0) {
        words.extend(line.split(' ').map(Vec::from));
    } else if rng.below(4) > 0 {
        generate_args(&target.arguments, rng, &mut words);
    } else {
        let min_len = target.command.arity.unsigned_abs() as usize;
        let length = min_len + rng.below(7);
        words.resize_with(length.max(name_len), || random_arg(target, rng));
    }
    // Often use the key that is named after the command's prefix or group, to get past the type check.
    let prefix = target.command.name.split_once('.');
    let typed_key = prefix.map_or(target.command.group.name(), |(prefix, _)| prefix);
    if let Some(key) = words.get_mut(name_len)
        && KEYS.contains(&typed_key)
        && rng.below(2) == 0
    {
        *key = typed_key.into();
    }
    for _ in 0..rng.below(3) {
        let at = name_len + rng.below(words.len() - name_len + 1);
        match rng.below(3) {
            0 if at < words.len() => drop(words.remove(at)),
            1 if at < words.len() => words[at] = random_arg(target, rng),
            _ => words.insert(at, random_arg(target, rng)),
        }
    }
    words
}

/// Returns valid arguments for a command of search or time series, whose synopsis does not give its whole syntax.
fn valid_arguments(command: &str) -> Option<&'static str> {
    let name = command
        .split_once("ft.")
        .map(|(_, name)| name.trim_start_matches('_'));
    let name = name.or(command.starts_with("ts.").then_some(command))?;
    Some(match name.trim_end_matches("ifnx") {
        "create" => "j ON JSON PREFIX 1 j SCHEMA $.f AS f TEXT WEIGHT 2 $.c AS c NUMERIC",
        "alter" => "i SCHEMA ADD w VECTOR HNSW 8 TYPE INT8 DIM 1 DISTANCE_METRIC IP M 4",
        "aliasadd" | "aliasupdate" => "alias i",
        "search" | "explain" => "i x|@a>0 SORTBY a LIMIT 0 2 RETURN 1 b DIALECT 2",
        "aggregate" => "i * LOAD 1 a GROUPBY 1 @b REDUCE QUANTILE 2 @a 1 WITHCURSOR COUNT 1",
        "hybrid" => "i SEARCH x VSIM @v $p KNN 2 K 3 COMBINE RRF 2 WINDOW 2 PARAMS 2 p 1",
        "tagvals" => "i b",
        "ts.add" => "ts 3 1.5",
        "ts.del" | "ts.range" => "ts 0 9",
        "ts.revrange" => "ts 0 9 ALIGN 1 AGGREGATION twa 2 EMPTY",
        "ts.nrange" | "ts.nrevrange" => "1 ts 0 9",
        "ts.mget" => "WITHLABELS FILTER a=b",
        "ts.mrange" | "ts.mrevrange" => "0 9 FILTER a=b GROUPBY a REDUCE sum",
        "info" | "aliaslist" | "dropindex" => "i",
        _ => return None,
    })
}

/// Appends random arguments that follow the synopsis.
fn generate_args(arguments: &[Argument], rng: &mut Rng, words: &mut Vec<Vec<u8>>) {
    for argument in arguments {
        if argument.optional && rng.below(2) == 0 {
            continue;
        }
        let times = if argument.multiple {
            1 + rng.below(3)
        } else {
            1
        };
        for time in 0..times {
            if let Some(token) = argument
                .token
                .filter(|_| time == 0 || argument.multiple_token)
            {
                words.push(token.as_bytes().to_vec());
            }
            match argument.kind {
                Kind::PureToken => {}
                Kind::Block => generate_args(&argument.parts, rng, words),
                Kind::OneOf => {
                    let choice = rng.below(argument.parts.len());
                    generate_args(&argument.parts[choice..=choice], rng, words);
                }
                Kind::String if !plausible(argument).is_empty() && rng.below(2) == 0 => {
                    words.push(pick(plausible(argument), rng));
                }
                Kind::Key => words.push(pick(KEYS, rng)),
                Kind::Integer | Kind::UnixTime if rng.below(3) > 0 => {
                    words.push(rng.below(4).to_string().into_bytes());
                }
                Kind::Integer | Kind::UnixTime | Kind::Double => words.push(pick(NUMBERS, rng)),
                Kind::String | Kind::Pattern => words.push(match rng.below(3) {
                    0 => pick(NUMBERS, rng),
                    _ => WORDS[rng.below(WORDS.len())].to_vec(),
                }),
            }
        }
    }
}

/// Returns valid values for the string arguments whose syntax a random word rarely has.
fn plausible(argument: &Argument) -> &'static [&'static str] {
    match argument.name.as_str() {
        "path" => &["$", ".", "$..*", "$.a[0,0,-9]", "..[?(@>0)]"],
        "value" => &["1", r#""text""#, r#"{"a":[null]}"#],
        "min" | "max" | "start" | "stop" | "end" => &["-", "+", "0"],
        "id" | "last-id" | "min-idle-time" | "cursor" => &["0", "2"],
        _ => &[],
    }
}

fn random_arg(target: &Target, rng: &mut Rng) -> Vec<u8> {
    match rng.below(100) {
        0..30 => pick(KEYS, rng),
        30..55 => pick(NUMBERS, rng),
        55..85 if !target.tokens.is_empty() => {
            let token = target.tokens[rng.below(target.tokens.len())];
            match rng.below(2) {
                0 => token.as_bytes().to_vec(),
                _ => token.to_ascii_lowercase().into_bytes(),
            }
        }
        85..97 => WORDS[rng.below(WORDS.len())].to_vec(),
        _ => (0..rng.below(80)).map(|_| rng.below(256) as u8).collect(),
    }
}

fn pick(words: &[&str], rng: &mut Rng) -> Vec<u8> {
    words[rng.below(words.len())].as_bytes().to_vec()
}

/// Skips the first RESP value in `reply` and returns the remaining bytes.
fn skip_value(reply: &[u8]) -> Option<&[u8]> {
    let end = reply.windows(2).position(|two| two == b"\r\n")?;
    let (line, mut rest) = (&reply[1..end], &reply[end + 2..]);
    let number = || std::str::from_utf8(line).ok()?.parse::<i64>().ok();
    match reply[0] {
        b'+' | b'-' | b':' | b',' | b'(' | b'#' | b'_' => Some(rest),
        b'$' | b'=' | b'!' => match number()? {
            -1 => Some(rest),
            length => rest
                .get(usize::try_from(length).ok()?..)?
                .strip_prefix(b"\r\n"),
        },
        kind @ (b'*' | b'~' | b'>' | b'%') => {
            let count = number()?.max(0) * if kind == b'%' { 2 } else { 1 };
            for _ in 0..count {
                rest = skip_value(rest)?;
            }
            Some(rest)
        }
        _ => None,
    }
}

/// Returns whether `reply` consists only of complete RESP values. It is empty if the command blocked.
fn is_complete(mut reply: &[u8]) -> bool {
    while !reply.is_empty() {
        match skip_value(reply) {
            Some(rest) => reply = rest,
            None => return false,
        }
    }
    true
}

/// Returns a predicate for the keys that ACL checks assume the request may modify: those declared as written, in the
/// databases it accesses.
fn changeable(words: &[Vec<u8>], selected: usize) -> impl Fn(usize, &[u8]) -> bool {
    const WRITTEN: KeyFlags = KeyFlags::INSERT
        .union(KeyFlags::UPDATE)
        .union(KeyFlags::DELETE);
    let request = OwnedRequest::new(words.iter().map(Vec::as_slice));
    let (mut written, mut dbs, mut all_dbs) = (Vec::new(), Vec::new(), false);
    let mut has_keys = false;
    if let Ok(id) = table::index().resolve(request.args()) {
        let (command, args) = (table::entry(id), request.args());
        if index::check_arity(command, args.len()).is_ok() {
            has_keys = keys::has_keys(command);
            // If key extraction fails, no key may be modified.
            let _ = keys::for_each(command, args, |key| {
                if key.flags.intersects(WRITTEN) {
                    written.push(args.at(key.at).to_vec());
                }
            });
            databases::for_each(command, args, |database| match database {
                Database::Selected => dbs.push(selected),
                Database::All => all_dbs = true,
                Database::Named { number, .. } => dbs.push(number as usize),
            });
        }
    }
    move |db, key| {
        (all_dbs || dbs.contains(&db)) && (!has_keys || written.iter().any(|known| known == key))
    }
}

pub(crate) fn env_number(variable: &str, default: u64) -> u64 {
    std::env::var(variable).map_or(default, |text| text.parse().expect(variable))
}

#[test]
fn handlers_survive_arbitrary_arguments() {
    let targets = targets();
    let first = env_number("TEST_SEED", 1000);
    let keyspaces = env_number("FUZZ_INPUTS", 200_000).div_ceil(REQUESTS_PER_KEYSPACE);
    let mut accepted = vec![0_u64; targets.len()];
    // Few random requests for a command such as GEOADD are valid. Further keyspaces get only the commands that have had no
    // success yet, so that the check at the end does not depend on the seed's luck.
    let end = first + keyspaces;
    for seed in first..end + keyspaces / 4 {
        let (mut fixture, mut rng) = (populated_fixture(seed), Rng::new(seed));
        let is_wanted = |number: &usize| seed < end || accepted[*number] == 0;
        let wanted = Vec::from_iter((0..targets.len()).filter(is_wanted));
        for _ in 0..REQUESTS_PER_KEYSPACE {
            let number = wanted[rng.below(wanted.len())];
            let words = request(&targets[number], &mut rng);
            fixture.now_ms += rng.below(20) as i64;
            if rng.below(50) == 0 {
                fixture.version = [Version::Resp2, Version::Resp3][rng.below(2)];
            }
            let may_change = changeable(&words, fixture.db);
            let run = std::panic::AssertUnwindSafe(|| fixture.request(&words));
            let printable = || {
                words
                    .iter()
                    .map(|word| word.escape_ascii().to_string())
                    .collect::<Vec<_>>()
                    .join(" ")
            };
            let Ok(reply) = std::panic::catch_unwind(run) else {
                panic!("seed {seed}: {}", printable());
            };
            assert!(
                is_complete(&reply),
                "seed {seed}: {}: {}",
                printable(),
                reply.escape_ascii()
            );
            accepted[number] += u64::from(!reply.starts_with(b"-"));
            for (db, key) in &fixture.changes.touched {
                if IMPLICIT_WRITERS.contains(&targets[number].command.name) {
                    break;
                }
                assert!(
                    may_change(*db, key),
                    "seed {seed}: {}: modified key {} in database {db}, which ACL checks do not cover",
                    printable(),
                    key.escape_ascii()
                );
            }
        }
    }
    let never_accepted = targets
        .iter()
        .zip(&accepted)
        .filter(|(_, accepted)| **accepted == 0);
    let never_accepted: Vec<&str> = never_accepted
        .map(|(target, _)| target.command.name)
        .collect();
    // Allow one command in 12 never to succeed: some need a checksummed payload, a script digest or earlier server
    // state that the generator cannot produce.
    assert!(
        never_accepted.len() * 12 < targets.len(),
        "no generated request was accepted by {never_accepted:?}"
    );
}
