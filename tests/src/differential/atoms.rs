//! Generators of random command arguments ("atoms"). The command templates in `rules/*.rules` refer to them by name.
//!
//! The keyspace is small so that commands interact, and a key's name indicates its usual type. No time is near the
//! present, so nothing expires during a comparison. No number causes unbounded allocation or looping.

use almandine_storage::Rng;

/// Makes one argument.
pub(super) type Atom = fn(&mut ArgGenerator) -> Vec<u8>;

/// The RNG and context for generating arguments.
pub(super) struct ArgGenerator {
    pub(super) rng: Rng,
    /// The family of the last key. A command's second key usually comes from the same family.
    pub(super) family: Family,
    /// The last key.
    pub(super) key: Vec<u8>,
}

/// Keys that mostly hold the same type.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Family {
    Text,
    Number,
    List,
    Hash,
    Set,
    Integers,
    Sorted,
    /// The `w_*` keys that SORT BY reads.
    Weight,
    Stream,
    HyperLogLog,
    Array,
    Vectors,
    /// Sorted sets with equal scores.
    Lex,
}

const FAMILIES: [(Family, &str, usize); 13] = [
    (Family::Text, "str", 4),
    (Family::Number, "num", 3),
    (Family::List, "list", 4),
    (Family::Hash, "hash", 4),
    (Family::Set, "set", 4),
    (Family::Integers, "ints", 3),
    (Family::Sorted, "zset", 4),
    (Family::Weight, "w_", 6),
    (Family::Stream, "stream", 3),
    (Family::HyperLogLog, "hll", 4),
    (Family::Array, "array", 3),
    (Family::Vectors, "vset", 3),
    (Family::Lex, "lex", 3),
];

const ATOMS: &[(&str, Atom)] = &[
    ("string", |d| d.key_of(Family::Text)),
    ("number", |d| d.key_of(Family::Number)),
    ("list", |d| d.key_of(Family::List)),
    ("hash", |d| d.key_of(Family::Hash)),
    ("set", |d| d.key_of(Family::Set)),
    ("ints", |d| d.key_of(Family::Integers)),
    ("sets", |d| {
        d.one_of_families(&[Family::Set, Family::Integers])
    }),
    ("zset", |d| d.key_of(Family::Sorted)),
    ("zsets", |d| {
        d.one_of_families(&[
            Family::Sorted,
            Family::Sorted,
            Family::Set,
            Family::Integers,
        ])
    }),
    ("weight", |d| d.key_of(Family::Weight)),
    ("lex", |d| d.plain_key(Family::Lex)),
    ("stream", |d| d.key_of(Family::Stream)),
    ("sketch", |d| d.key_of(Family::HyperLogLog)),
    ("array", |d| d.key_of(Family::Array)),
    ("pathhash", |d| {
        d.pick_text(&["paths0", "paths0", "paths1", "str0"])
    }),
    ("path", |d| {
        d.pick_text(&["", "a", "ab", "abc", "abd", "b", "\u{0}a"])
    }),
    ("vset", |d| d.key_of(Family::Vectors)),
    ("attributes", |d| {
        d.pick_text(&[
            "{\"n\":1}",
            "{\"n\":2,\"s\":\"ab\"}",
            "{\"n\":3,\"l\":[1,\"a\"]}",
            "{\"n\":null,\"s\":\"a\"}",
            "[1]",
            "",
        ])
    }),
    ("filter", |d| {
        d.pick_text(&[
            ".n > 1",
            ".n == 1 or .n == 3",
            "not .n",
            ".s == 'a'",
            "'a' in .s",
            "1 in .l",
            ".n in [1, 2]",
            ".n * 2 - 1 >= 3 and .s",
            ".n == null",
            "1",
            "(.n",
            ".n @ 1",
        ])
    }),
    // An index for the array commands (AR*). In atom names, "place" means an index or offset.
    ("place64", |d| match d.below(30) {
        0 => d.garbage(),
        1 => d.pick_text(&["4095", "4096", "4097", "70000", "18446744073709551614"]),
        _ => d.number(0, 14),
    }),
    // Kept small, because range commands return every index in between.
    ("near64", |d| match d.below(30) {
        0 => d.pick_text(&["4095", "4096", "4097", "x", "-1"]),
        _ => d.number(0, 14),
    }),
    ("expression", |d| {
        d.pick_text(&[
            "a", "^a", "[0-9]+", "b|c", "^(a|b)*$", r"\d\.\d", "^.{3}$", "[^a-z]", "(", "a**",
            "^$", r"\<h", "O$", "",
        ])
    }),
    ("element", |d| d.number(0, 99_999)),
    ("bit", |d| d.pick_text(&["0", "1", "0", "1", "0", "1", "2"])),
    ("bitplace", |d| match d.below(20) {
        0 => d.number(0, 20_000),
        1 => d.pick_text(&["4294967296", "-1", "x"]),
        _ => d.number(0, 90),
    }),
    // The type, offset and value arguments of BITFIELD.
    ("fieldtype", |d| {
        d.pick_text(&[
            "u8", "i8", "u1", "i1", "u4", "i5", "u13", "i16", "u32", "u63", "i64", "u64",
        ])
    }),
    ("fieldplace", |d| {
        let mark: &[u8] = if d.percent(40) { b"#" } else { b"" };
        [mark, &d.number(0, 40)].concat()
    }),
    // If arguments are swapped and one of these becomes the offset, it must not create a huge string.
    ("fieldint", |d| {
        d.pick_text(&[
            "0",
            "1",
            "-1",
            "7",
            "100",
            "127",
            "128",
            "-128",
            "-129",
            "255",
            "256",
            "-300",
            "100000",
            "9223372036854775807",
            "-9223372036854775808",
        ])
    }),
    // Explicit timestamps make both servers generate the same IDs.
    ("newid", |d| {
        d.pick_text(&[
            "3-*", "5-*", "9-*", "9-*", "9-*", "9-*", "4-2", "5", "0-0", "9-x", "x",
        ])
    }),
    ("id", ArgGenerator::stream_id),
    ("idbound", |d| match d.below(4) {
        0 => d.pick_text(&["-", "+", "-", "+", "(", "(-", "x", "(0-0"]),
        1 => [b"(".as_slice(), &d.stream_id()].concat(),
        _ => d.stream_id(),
    }),
    ("exactness", |d| d.pick_text(&["=", "~"])),
    ("newest", |_| b"$".to_vec()),
    ("unread", |_| b">".to_vec()),
    ("group", |d| {
        d.pick_text(&["g1", "g1", "g2", "g3", "nogroup"])
    }),
    ("reader", |d| d.pick_text(&["alice", "bob", "carol", ""])),
    ("idle", |d| {
        d.pick_text(&["0", "0", "0", "1000000", "-1", "x"])
    }),
    ("key", ArgGenerator::any_key),
    ("other", ArgGenerator::other_key),
    ("same", |d| d.key.clone()),
    ("value", ArgGenerator::value),
    ("long", ArgGenerator::long_value),
    ("int", ArgGenerator::int),
    ("small", |d| d.number(0, 9)),
    // The DIGEST of each number that `small` generates.
    ("digest", |d| {
        d.pick_text(&[
            "1982e3a7bb241055",
            "65cd25028f98f158",
            "fb95a7322f5da314",
            "7324dc1e7e9474f0",
            "e28911027fcf803f",
            "DEDB980100C87E72",
            "b564a48862bc4a0d",
            "06eed105b82285fa",
            "664f427c6b2c4bea",
            "28353a066812b268",
        ])
    }),
    ("float", ArgGenerator::float),
    ("index", ArgGenerator::index),
    ("place", ArgGenerator::lset_index),
    ("count", ArgGenerator::count),
    // The count argument of commands such as SRANDMEMBER.
    ("draws", |d| d.number(-6, 12)),
    ("db", ArgGenerator::db),
    ("offset", ArgGenerator::offset),
    ("member", ArgGenerator::member),
    ("fresh", ArgGenerator::fresh_member),
    ("imember", ArgGenerator::int_member),
    ("ifresh", |d| d.number(-300, 300)),
    ("field", ArgGenerator::member),
    ("score", ArgGenerator::score),
    ("bound", ArgGenerator::score_bound),
    ("lexbound", ArgGenerator::lex_bound),
    ("pattern", ArgGenerator::pattern),
    // A pattern without a star disables sorting, which would expose the unspecified order of sets.
    ("bypattern", |d| {
        d.pick_text(&[
            "w_*",
            "w_*",
            "num*",
            "hash*->m1",
            "hash0->*",
            "hash*->",
            "nokey*",
            "*",
            "w_*->f",
            "**",
        ])
    }),
    ("nosort", |d| d.pick_text(&["nosort", "#", "str0", ""])),
    ("sortpattern", ArgGenerator::sort_pattern),
    ("channel", ArgGenerator::channel),
    ("garbage", ArgGenerator::garbage),
    ("secs", |d| d.duration(1)),
    ("msecs", |d| d.duration(1000)),
    ("at", |d| d.timestamp(1)),
    ("atms", |d| d.timestamp(1000)),
    ("past", |d| d.pick_text(&["1", "1000", "1600000000"])),
    ("timeout", |d| {
        d.pick_text(&[
            "0.001", "0.001", "0.002", ".001", "1e-3", "-1", "x", "nan", "",
        ])
    }),
    ("type", |d| {
        d.pick_text(&[
            "string",
            "list",
            "hash",
            "set",
            "zset",
            "SET",
            "stream",
            "array",
            "vectorset",
            "x",
            "",
        ])
    }),
    ("script", |d| d.pick_text(SCRIPTS)),
    ("newerscript", |d| d.pick_text(NEWER_SCRIPTS)),
    ("library", |d| d.pick_text(LIBRARIES)),
    ("function", |d| {
        d.pick_text(&["put", "put", "look", "look", "many", "fail", "nofunction"])
    }),
    ("name", |d| {
        d.pick_text(&["n1", "n2", "", "with blank", "a\nb", "\u{e9}"])
    }),
    // Keys that only GEOADD writes to.
    ("places", |d| match d.below(20) {
        0 => d.any_key(),
        _ => d.pick_text(&["geo0", "geo0", "geo0", "geo1", "geo1", "geo2"]),
    }),
    ("longitude", |d| d.degrees(180, "180")),
    ("latitude", |d| d.degrees(85, "85.05112878")),
    ("size", ArgGenerator::size),
    ("unit", |d| {
        d.pick_text(&["m", "km", "KM", "km", "km", "ft", "mi", "mi", "yard"])
    }),
];

/// Deterministic scripts with one key and two arguments. None depends on iteration order, time or randomness.
const SCRIPTS: &[&str] = &[
    "return redis.call('set',KEYS[1],ARGV[1])",
    "return redis.call('get',KEYS[1])",
    "return redis.call('incrby',KEYS[1],ARGV[1])",
    "return redis.pcall('incrbyfloat',KEYS[1],ARGV[1])",
    "return redis.call('rpush',KEYS[1],ARGV[1],ARGV[2])",
    "return redis.pcall('lrange',KEYS[1],0,-1)",
    "return redis.call('hset',KEYS[1],ARGV[1],ARGV[2])",
    "return redis.call('hget',KEYS[1],ARGV[1])",
    "return redis.call('sadd',KEYS[1],ARGV[1],ARGV[2])",
    "return redis.call('zadd',KEYS[1],ARGV[1],ARGV[2])",
    "redis.setresp(3) return redis.call('sismember',KEYS[1],ARGV[1])",
    "return redis.pcall('xrange',KEYS[1],'-','+','count',3)",
    "redis.call('set',KEYS[1],ARGV[1]) return redis.call('lpush',KEYS[1],ARGV[2])",
    "local t=redis.pcall('type',KEYS[1]) return {t,t.ok,#KEYS,ARGV[1],false,ARGV[2]}",
    "return cjson.encode({KEYS[1],ARGV[1],#ARGV[2],{a=tonumber(ARGV[1])}})",
    "return cjson.decode(ARGV[1])",
    "return cmsgpack.pack(KEYS[1],ARGV[1],tonumber(ARGV[2]))",
    "return {cmsgpack.unpack(ARGV[1])}",
    "return struct.pack('>I2sh',#ARGV[1],ARGV[2],3)",
    "return bit.tohex(tonumber(ARGV[1]) or 7)",
    "return tonumber(ARGV[1])",
    "return tostring(tonumber(ARGV[1]))",
    "return redis.error_reply(ARGV[1])",
    "return redis.status_reply(ARGV[1])",
    "return {err=ARGV[1],x=1}",
    "return string.format('%5.2f|%s|%q',tonumber(ARGV[2]) or 1,ARGV[1],ARGV[2])",
    "return redis.sha1hex(ARGV[1]..KEYS[1])",
    // Redis 8.2 leaks line breaks from such an error into the reply, which desynchronizes the connection.
    "error((string.gsub(ARGV[1],'[\\r\\n]',' ')))",
    "return redis.call(ARGV[1],KEYS[1])",
    "return nothing",
    "return (",
    "#!lua flags=no-writes\nreturn redis.call('set',KEYS[1],1)",
    "#!lua\nreturn redis.call('exists',KEYS[1])",
    "#!lua flags=nothing\nreturn 1",
    "for i=1,20 do redis.call('rpush',KEYS[1],i) end return redis.call('ltrim',KEYS[1],0,9)",
    "return {pcall(redis.call,'incr',KEYS[1])}",
];

/// Not for Redis 7.0, which prints doubles with 17 digits and crashes on an error without a message.
const NEWER_SCRIPTS: &[&str] = &[
    "error({err=ARGV[1]})",
    "redis.setresp(3) return redis.pcall('zrange',KEYS[1],0,-1,'withscores')",
    "redis.setresp(3) return redis.pcall('zscore',KEYS[1],ARGV[2])",
    "return {double=tonumber(ARGV[1]) or 0.5}",
];

/// Libraries of functions.
const LIBRARIES: &[&str] = &[
    "#!lua name=first\nredis.register_function('put',function(k,a) return redis.call('set',k[1],a[1]) end)\nredis.register_function{function_name='look',callback=function(k) return redis.pcall('get',k[1]) end,flags={'no-writes'}}",
    "#!lua name=second\nlocal calls=0\nredis.register_function('many',function(k,a) calls=calls+1 return {calls,#k,#a} end)\nredis.register_function('fail',function(k,a) return redis.call('lpush',k[1]) end)",
    "#!lua name=third\nredis.register_function('put',function() return 1 end)",
    "#!lua name=fourth\nreturn 1",
    "#!lua\nreturn 1",
    "return 1",
];

/// Looks up an atom by name.
pub(super) fn named(name: &str) -> Option<Atom> {
    let found = ATOMS.iter().find(|(known, _)| *known == name);
    found.map(|(_, atom)| *atom)
}

impl ArgGenerator {
    pub(super) fn new(seed: u64) -> ArgGenerator {
        ArgGenerator {
            rng: Rng::new(seed),
            family: Family::Text,
            key: Vec::new(),
        }
    }

    pub(super) fn below(&mut self, bound: usize) -> usize {
        self.rng.below(bound)
    }

    /// Returns `true` with the given probability.
    pub(super) fn percent(&mut self, percent: usize) -> bool {
        self.below(100) < percent
    }

    pub(super) fn pick_text(&mut self, texts: &[&str]) -> Vec<u8> {
        texts[self.below(texts.len())].as_bytes().to_vec()
    }

    pub(super) fn number(&mut self, from: i64, to: i64) -> Vec<u8> {
        let width = usize::try_from(to - from + 1).expect("non-empty range");
        (from + self.below(width) as i64).to_string().into_bytes()
    }

    /// Returns a key that is usually of `family`, but sometimes of another type, oddly named or missing.
    fn key_of(&mut self, family: Family) -> Vec<u8> {
        let key = match self.below(100) {
            0..=89 => {
                self.family = family;
                self.key_name_in(family)
            }
            90..=96 => return self.any_key(),
            97..=98 => self.odd_key(),
            _ => b"nokey".to_vec(),
        };
        self.key.clone_from(&key);
        key
    }

    fn key_name_in(&mut self, family: Family) -> Vec<u8> {
        let known = FAMILIES.iter().find(|(known, ..)| *known == family);
        let (_, stem, size) = known.expect("every family is listed");
        // Favour low numbers, so that some keys stay unchanged for a long time.
        let number = self.below(*size).min(self.below(*size));
        format!("{stem}{number}").into_bytes()
    }

    fn plain_key(&mut self, family: Family) -> Vec<u8> {
        let key = self.key_name_in(family);
        self.key.clone_from(&key);
        key
    }

    fn odd_key(&mut self) -> Vec<u8> {
        const ODD: [&[u8]; 5] = [b"", b"\xff\x00\r\n", b"s*r[1]?", b"a b", b"{tag}str0"];
        ODD[self.below(ODD.len())].to_vec()
    }

    fn one_of_families(&mut self, families: &[Family]) -> Vec<u8> {
        let family = families[self.below(families.len())];
        self.key_of(family)
    }

    fn any_key(&mut self) -> Vec<u8> {
        let key = match self.percent(10) {
            true => self.odd_key(),
            false => {
                // Exclude `Family::Lex`, whose keys are used only by dedicated templates.
                let (family, ..) = FAMILIES[self.below(FAMILIES.len() - 1)];
                self.family = family;
                self.key_name_in(family)
            }
        };
        self.key.clone_from(&key);
        key
    }

    fn other_key(&mut self) -> Vec<u8> {
        match self.percent(90) {
            true => self.key_name_in(self.family),
            false => self.any_key(),
        }
    }
}
