//! The benchmarked commands and their datasets.

use std::sync::LazyLock;

use super::case::{Case, Context, DataEffect, Dataset, Template};
use super::load::ReplyShape;

/// The default cases, which every server supports.
pub(super) const BASIC: [Case; 8] = [
    case("ping", EMPTY, ReplyShape::STATUS, |_| "PING".into()),
    case("set", STRINGS, ReplyShape::STATUS, |ctx| {
        set(ctx.random_key(), ctx)
    })
    .with_value(),
    case("get", STRINGS, ReplyShape::BULK, |ctx| {
        format!("GET key:{:012}", ctx.random_key())
    })
    .with_value(),
    case("incr", EMPTY, INTEGER, |ctx| {
        format!("INCR counter:{:012}", ctx.random_key())
    }),
    case("lpush", EMPTY, INTEGER, |ctx| {
        format!("LPUSH mylist {}", ctx.value)
    })
    .with_value()
    .with(DataEffect::Grows),
    case("hset", HASHES, INTEGER, |ctx| hset(ctx.random_key(), ctx)).with_value(),
    case("zadd", SORTED_SET, INTEGER, |ctx| {
        zadd(ctx.random_key(), ctx)
    }),
    case("mset", STRINGS, ReplyShape::STATUS, |ctx| {
        format!(
            "MSET{}",
            repeated(10, |_| format!(
                " key:{:012} {}",
                ctx.random_key(),
                ctx.value
            ))
        )
    })
    .with_value(),
];

/// Cases that run only when selected by name.
pub(super) const OPTIONAL: &[Case] = &[
    case("evalsha", SCRIPTS, ReplyShape::BULK, |ctx| {
        format!("EVALSHA {} 1 key:{:012}", DIGESTS[0], ctx.random_key())
    }),
    case("limiter", SCRIPTS, INTEGER, |ctx| {
        let user = ctx.random_key() / 10;
        format!("EVALSHA {} 1 user:{user:012} 1700000000 600000", DIGESTS[1])
    }),
    case("xadd", EMPTY, ReplyShape::BULK, |ctx| {
        format!("XADD stream * {}", two_fields(ctx))
    })
    .with(DataEffect::Grows),
    // A request is two commands: each client reads the next entry of its stream, and acknowledges it.
    case("xreadgroup", GROUPS, array(5 + ENTRY_LINES + 1), |ctx| {
        let (stream, id) = (format!("stream:{:04}", ctx.client), entry_id(ctx.number));
        format!("XREADGROUP GROUP g c COUNT 1 STREAMS {stream} >\nXACK {stream} g {id}")
    })
    .with(DataEffect::Consumes),
    case("xrange", STREAM, array(1 + 100 * ENTRY_LINES), |ctx| {
        let first = entry_id(ctx.random_key().saturating_sub(100));
        format!("XRANGE stream {first} + COUNT 100")
    }),
    case("setbit", BITMAPS, INTEGER, |ctx| {
        format!("SETBIT bits:0 {} {}", bit(ctx), ctx.rng.below(2))
    }),
    case("getbit", BITMAPS, INTEGER, |ctx| {
        format!("GETBIT bits:0 {}", bit(ctx))
    }),
    case("bitcount", BITMAPS, INTEGER, |_| "BITCOUNT bits:0".into()),
    case("bitop", BITMAPS, INTEGER, |_| {
        "BITOP AND both bits:0 bits:1".into()
    }),
    case("pfadd", HYPERLOGLOGS, INTEGER, |ctx| {
        format!("PFADD hll:{} {:012}", ctx.rng.below(10), ctx.random_key())
    }),
    case("pfcount", HYPERLOGLOGS, INTEGER, |_| {
        format!("PFCOUNT{}", repeated(10, |key| format!(" hll:{key}")))
    }),
    case("geoadd", LOCATIONS, INTEGER, |ctx| {
        geoadd(ctx.random_key(), ctx)
    }),
    // About 190 of a million locations are within the radius.
    case("geosearch", LOCATIONS, array(1 + 100 * 2), |ctx| {
        let centre = format!("{} {}", degrees(11, 8, ctx), degrees(11, 8, ctx));
        format!("GEOSEARCH places FROMLONLAT {centre} BYRADIUS 8.5 km ASC COUNT 100")
    }),
    case("hexpire", HASHES, array(2), |ctx| {
        let (hash, field) = field(ctx.random_key());
        format!("HEXPIRE {hash} 3600 FIELDS 1 {field}")
    }),
    case("hgetex", HASHES, array(3), |ctx| {
        let (hash, field) = field(ctx.random_key());
        format!("HGETEX {hash} EX 3600 FIELDS 1 {field}")
    }),
];

const EMPTY: Dataset = data("nothing", |_| 0, |_| String::new());
const STRINGS: Dataset = data("strings", |keys| keys, |ctx| set(ctx.number, ctx));
const HASHES: Dataset = data("hashes", |keys| keys, |ctx| hset(ctx.number, ctx));
const SORTED_SET: Dataset = data("sorted set", |keys| keys, |ctx| zadd(ctx.number, ctx));
const LOCATIONS: Dataset = data("places", |keys| keys, |ctx| geoadd(ctx.number, ctx));
const SCRIPTS: Dataset = data("scripts", |keys| keys + SOURCES.len(), script_or_string);
const STREAM: Dataset = data("stream", |keys| keys, |ctx| xadd("stream", ctx.number, ctx));
const GROUPS: Dataset = data("groups", |keys| keys, group_or_entry);
const BITMAPS: Dataset = data("bitmaps", |_| 2, bitmap);
const HYPERLOGLOGS: Dataset = data("sketches", |keys| keys, pfadd);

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

const INTEGER: ReplyShape = reply(b':', 1);
/// RESP lines in a stream entry with two fields.
const ENTRY_LINES: usize = 12;

const fn reply(first: u8, lines: usize) -> ReplyShape {
    ReplyShape { first, lines }
}

/// Describes an array reply that has `lines` RESP lines in total.
const fn array(lines: usize) -> ReplyShape {
    reply(b'*', lines)
}

const fn data(name: &'static str, count: fn(usize) -> usize, request: Template) -> Dataset {
    Dataset {
        name,
        count,
        request,
    }
}

const fn case(name: &'static str, data: Dataset, reply: ReplyShape, request: Template) -> Case {
    Case {
        name,
        data,
        request,
        reply,
        has_value: false,
        effect: DataEffect::None,
    }
}

impl Case {
    const fn with_value(self) -> Case {
        Case {
            has_value: true,
            ..self
        }
    }

    const fn with(self, effect: DataEffect) -> Case {
        Case { effect, ..self }
    }
}

fn repeated(count: usize, each: impl FnMut(usize) -> String) -> String {
    (0..count).map(each).collect()
}

fn set(number: usize, ctx: &Context) -> String {
    format!("SET key:{number:012} {}", ctx.value)
}

/// Returns the key and field for an index, with ten fields per hash.
fn field(number: usize) -> (String, String) {
    (
        format!("hash:{:012}", number / 10),
        format!("field:{}", number % 10),
    )
}

fn hset(number: usize, ctx: &Context) -> String {
    let (hash, field) = field(number);
    format!("HSET {hash} {field} {}", ctx.value)
}

fn zadd(number: usize, ctx: &mut Context) -> String {
    let score = 100_000_000 + ctx.rng.below(900_000_000);
    format!("ZADD myzset {score} element:{number:012}")
}

fn script_or_string(ctx: &mut Context) -> String {
    match SOURCES.get(ctx.number) {
        Some(source) => format!("SCRIPT LOAD {source}"),
        None => set(ctx.number - SOURCES.len(), ctx),
    }
}

fn entry_id(number: usize) -> String {
    format!("{}-0", 1_700_000_000_000 + number)
}

fn two_fields(ctx: &mut Context) -> String {
    format!("sensor s{:03} state running", ctx.rng.below(1000))
}

fn xadd(stream: &str, number: usize, ctx: &mut Context) -> String {
    format!("XADD {stream} {} {}", entry_id(number), two_fields(ctx))
}

/// Loads one stream with a consumer group for each client.
fn group_or_entry(ctx: &mut Context) -> String {
    let stream = format!("stream:{:04}", ctx.number % ctx.size.clients);
    match (ctx.number / ctx.size.clients).checked_sub(1) {
        None => format!("XGROUP CREATE {stream} g 0 MKSTREAM"),
        Some(number) => xadd(&stream, number, ctx),
    }
}

/// Creates a 1 MiB bitmap.
fn bitmap(ctx: &mut Context) -> String {
    format!("SET bits:{} {}", ctx.number, "almandin".repeat(1 << 17))
}

/// Returns a random seven-digit bit offset.
fn bit(ctx: &mut Context) -> usize {
    1_000_000 + ctx.rng.below(7_000_000)
}

fn pfadd(ctx: &mut Context) -> String {
    format!("PFADD hll:{} {:012}", ctx.number % 10, ctx.number)
}

/// Returns a random coordinate between `from` and `from + span`.
fn degrees(from: usize, span: usize, ctx: &mut Context) -> String {
    format!(
        "{}.{:06}",
        from + ctx.rng.below(span),
        ctx.rng.below(1_000_000)
    )
}

fn geoadd(number: usize, ctx: &mut Context) -> String {
    let (longitude, latitude) = (degrees(10, 10, ctx), degrees(10, 10, ctx));
    format!("GEOADD places {longitude} {latitude} place:{number:012}")
}
