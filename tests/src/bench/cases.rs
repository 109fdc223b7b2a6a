//! The benchmarked commands and their datasets.

use std::sync::LazyLock;

use super::case::{Case, Data, Draw, Template, Wear};
use super::load::ReplyForm;

/// The default cases, which every server supports.
pub(super) const BASIC: [Case; 8] = [
    case("ping", NOTHING, STATUS, |_| "PING".into()),
    case("set", STRINGS, STATUS, |draw| set(draw.any(), draw)).with_value(),
    case("get", STRINGS, BULK, |draw| {
        format!("GET key:{:012}", draw.any())
    })
    .with_value(),
    case("incr", NOTHING, INTEGER, |draw| {
        format!("INCR counter:{:012}", draw.any())
    }),
    case("lpush", NOTHING, INTEGER, |draw| {
        format!("LPUSH mylist {}", draw.value)
    })
    .with_value()
    .with(Wear::Grows),
    case("hset", HASHES, INTEGER, |draw| hset(draw.any(), draw)).with_value(),
    case("zadd", SORTED_SET, INTEGER, |draw| zadd(draw.any(), draw)),
    case("mset", STRINGS, STATUS, |draw| {
        format!(
            "MSET{}",
            repeated(10, |_| format!(" key:{:012} {}", draw.any(), draw.value))
        )
    })
    .with_value(),
];

/// Cases that run only when selected by name.
pub(super) const OTHERS: &[Case] = &[
    case("evalsha", SCRIPTS, BULK, |draw| {
        format!("EVALSHA {} 1 key:{:012}", DIGESTS[0], draw.any())
    }),
    case("limiter", SCRIPTS, INTEGER, |draw| {
        let user = draw.any() / 10;
        format!("EVALSHA {} 1 user:{user:012} 1700000000 600000", DIGESTS[1])
    }),
    case("xadd", NOTHING, BULK, |draw| {
        format!("XADD stream * {}", two_fields(draw))
    })
    .with(Wear::Grows),
    // A request is two commands: each client reads the next entry of its stream, and acknowledges it.
    case("xreadgroup", GROUPS, array(5 + ENTRY_LINES + 1), |draw| {
        let (stream, id) = (format!("stream:{:04}", draw.client), entry_id(draw.number));
        format!("XREADGROUP GROUP g c COUNT 1 STREAMS {stream} >\nXACK {stream} g {id}")
    })
    .with(Wear::UsesUp),
    case("xrange", STREAM, array(1 + 100 * ENTRY_LINES), |draw| {
        let first = entry_id(draw.any().saturating_sub(100));
        format!("XRANGE stream {first} + COUNT 100")
    }),
    case("setbit", BITMAPS, INTEGER, |draw| {
        format!("SETBIT bits:0 {} {}", bit(draw), draw.rng.below(2))
    }),
    case("getbit", BITMAPS, INTEGER, |draw| {
        format!("GETBIT bits:0 {}", bit(draw))
    }),
    case("bitcount", BITMAPS, INTEGER, |_| "BITCOUNT bits:0".into()),
    case("bitop", BITMAPS, INTEGER, |_| {
        "BITOP AND both bits:0 bits:1".into()
    }),
    case("pfadd", SKETCHES, INTEGER, |draw| {
        format!("PFADD hll:{} {:012}", draw.rng.below(10), draw.any())
    }),
    case("pfcount", SKETCHES, INTEGER, |_| {
        format!("PFCOUNT{}", repeated(10, |key| format!(" hll:{key}")))
    }),
    case("geoadd", PLACES, INTEGER, |draw| geoadd(draw.any(), draw)),
    // About 190 of a million locations are within the radius.
    case("geosearch", PLACES, array(1 + 100 * 2), |draw| {
        let centre = format!("{} {}", degrees(11, 8, draw), degrees(11, 8, draw));
        format!("GEOSEARCH places FROMLONLAT {centre} BYRADIUS 8.5 km ASC COUNT 100")
    }),
    case("hexpire", HASHES, array(2), |draw| {
        let (hash, field) = field(draw.any());
        format!("HEXPIRE {hash} 3600 FIELDS 1 {field}")
    }),
    case("hgetex", HASHES, array(3), |draw| {
        let (hash, field) = field(draw.any());
        format!("HGETEX {hash} EX 3600 FIELDS 1 {field}")
    }),
];

const NOTHING: Data = data("nothing", |_| 0, |_| String::new());
const STRINGS: Data = data("strings", |keys| keys, |draw| set(draw.number, draw));
const HASHES: Data = data("hashes", |keys| keys, |draw| hset(draw.number, draw));
const SORTED_SET: Data = data("sorted set", |keys| keys, |draw| zadd(draw.number, draw));
const PLACES: Data = data("places", |keys| keys, |draw| geoadd(draw.number, draw));
const SCRIPTS: Data = data("scripts", |keys| keys + SOURCES.len(), script_or_string);
const STREAM: Data = data(
    "stream",
    |keys| keys,
    |draw| xadd("stream", draw.number, draw),
);
const GROUPS: Data = data("groups", |keys| keys, group_or_entry);
const BITMAPS: Data = data("bitmaps", |_| 2, bitmap);
const SKETCHES: Data = data("sketches", |keys| keys, pfadd);

/// A script with one call and a rate limiter with five. Tabs replace spaces, which would split the argument.
const SOURCES: [&str; 2] = [
    "return\tredis.call('GET',KEYS[1])",
    "local\tn=redis.call('HINCRBY',KEYS[1],'n',1);\
     redis.call('HSET',KEYS[1],'at',ARGV[1]);\
     redis.call('PEXPIRE',KEYS[1],ARGV[2]);\
     redis.call('HGET',KEYS[1],'limit');\
     return\tn+redis.call('PTTL',KEYS[1])",
];
static DIGESTS: LazyLock<[String; 2]> =
    LazyLock::new(|| SOURCES.map(|source| sha1_smol::Sha1::from(source).digest().to_string()));

const STATUS: ReplyForm = reply(b'+', 1);
const INTEGER: ReplyForm = reply(b':', 1);
const BULK: ReplyForm = reply(b'$', 2);
/// RESP lines in a stream entry with two fields.
const ENTRY_LINES: usize = 12;

const fn reply(first: u8, lines: usize) -> ReplyForm {
    ReplyForm { first, lines }
}

const fn array(lines: usize) -> ReplyForm {
    reply(b'*', lines)
}

const fn data(name: &'static str, count: fn(usize) -> usize, request: Template) -> Data {
    Data {
        name,
        count,
        request,
    }
}

const fn case(name: &'static str, data: Data, reply: ReplyForm, request: Template) -> Case {
    Case {
        name,
        data,
        request,
        reply,
        has_value: false,
        wear: Wear::None,
    }
}

impl Case {
    const fn with_value(self) -> Case {
        Case {
            has_value: true,
            ..self
        }
    }

    const fn with(self, wear: Wear) -> Case {
        Case { wear, ..self }
    }
}

fn repeated(count: usize, each: impl FnMut(usize) -> String) -> String {
    (0..count).map(each).collect()
}

fn set(number: usize, draw: &Draw) -> String {
    format!("SET key:{number:012} {}", draw.value)
}

/// Returns the key and field for an index, with ten fields per hash.
fn field(number: usize) -> (String, String) {
    (
        format!("hash:{:012}", number / 10),
        format!("field:{}", number % 10),
    )
}

fn hset(number: usize, draw: &Draw) -> String {
    let (hash, field) = field(number);
    format!("HSET {hash} {field} {}", draw.value)
}

fn zadd(number: usize, draw: &mut Draw) -> String {
    // Always nine digits, so that requests have equal length.
    let score = 100_000_000 + draw.rng.below(900_000_000);
    format!("ZADD myzset {score} element:{number:012}")
}

fn script_or_string(draw: &mut Draw) -> String {
    match SOURCES.get(draw.number) {
        Some(source) => format!("SCRIPT LOAD {source}"),
        None => set(draw.number - SOURCES.len(), draw),
    }
}

fn entry_id(number: usize) -> String {
    format!("{}-0", 1_700_000_000_000 + number)
}

fn two_fields(draw: &mut Draw) -> String {
    format!("sensor s{:03} state running", draw.rng.below(1000))
}

fn xadd(stream: &str, number: usize, draw: &mut Draw) -> String {
    format!("XADD {stream} {} {}", entry_id(number), two_fields(draw))
}

/// Loads one stream with a consumer group for each client.
fn group_or_entry(draw: &mut Draw) -> String {
    let stream = format!("stream:{:04}", draw.number % draw.size.clients);
    match (draw.number / draw.size.clients).checked_sub(1) {
        None => format!("XGROUP CREATE {stream} g 0 MKSTREAM"),
        Some(number) => xadd(&stream, number, draw),
    }
}

/// Creates a 1 MiB bitmap.
fn bitmap(draw: &mut Draw) -> String {
    format!("SET bits:{} {}", draw.number, "almandin".repeat(1 << 17))
}

/// Returns a random seven-digit bit offset.
fn bit(draw: &mut Draw) -> usize {
    1_000_000 + draw.rng.below(7_000_000)
}

fn pfadd(draw: &mut Draw) -> String {
    format!("PFADD hll:{} {:012}", draw.number % 10, draw.number)
}

fn degrees(from: usize, span: usize, draw: &mut Draw) -> String {
    format!(
        "{}.{:06}",
        from + draw.rng.below(span),
        draw.rng.below(1_000_000)
    )
}

fn geoadd(number: usize, draw: &mut Draw) -> String {
    let (east, north) = (degrees(10, 10, draw), degrees(10, 10, draw));
    format!("GEOADD places {east} {north} place:{number:012}")
}
