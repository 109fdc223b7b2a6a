//! Known, accepted differences, each with its reason and the affected servers.
//!
//! An entry is justified only if Redis 8.10 agrees with Almandine and another server does not, or if the reply is
//! inherently unspecified. Otherwise fix Almandine.

mod arrays;
mod hashes;
mod numbers;
mod redis88;
pub(super) mod silent;

use self::numbers::{is_near, is_same_number};
use super::generate::Step;
use crate::process::Identity;
use crate::resp::Value;

/// An accepted difference.
pub struct Tolerated {
    /// `redis` or `valkey`.
    family: &'static str,
    /// The first and the last version that differ.
    versions: ((u32, u32), (u32, u32)),
    pub reason: &'static str,
    /// Whether the datasets may diverge afterwards, which ends the round.
    pub ends_chapter: bool,
    /// Tests whether a step and its replies (ours, theirs) show this difference.
    is_it: fn(&Step, &Value, &Value) -> bool,
}

const ANY_REDIS: ((u32, u32), (u32, u32)) = ((7, 0), (u32::MAX, 0));
const ANY_VALKEY: ((u32, u32), (u32, u32)) = ((7, 2), (u32::MAX, 0));
const REDIS_7_0: ((u32, u32), (u32, u32)) = ((7, 0), (7, 0));
const REDIS_TO_8_2: ((u32, u32), (u32, u32)) = ((7, 0), (8, 2));
const REDIS_TO_8_8: ((u32, u32), (u32, u32)) = ((7, 0), (8, 8));
const REDIS_8_2: ((u32, u32), (u32, u32)) = ((8, 2), (8, 2));

pub const TOLERATED: &[Tolerated] = &[
    Tolerated {
        family: "redis",
        versions: ((8, 2), (u32::MAX, 0)),
        reason: "OBJECT ENCODING of strings up to 44 bytes: it has key and value in one allocation of 64 bytes, so \
                 embstr ends earlier, depending on the key's length; with older ones and our node it ends at 44",
        ends_chapter: false,
        is_it: |step, ours, theirs| is_encoding(step, ours, theirs, "embstr", "raw"),
    },
    Tolerated {
        family: "redis",
        versions: ANY_REDIS,
        reason: "OBJECT ENCODING of a list that has become shorter: whether a quicklist becomes a listpack again depends \
                 on how its elements happen to be spread over nodes; 7.0 has quicklists only",
        ends_chapter: false,
        is_it: |step, ours, theirs| is_encoding(step, ours, theirs, "listpack", "quicklist"),
    },
    arrays::ZERO_BYTE,
    hashes::IMPORTED,
    hashes::CONDITIONS,
    redis88::TWO_CONDITIONS,
    redis88::SEARCH_FROM_BEYOND_THE_END,
    Tolerated {
        family: "redis",
        versions: ANY_REDIS,
        reason: LEFT_OVER,
        ends_chapter: false,
        is_it: |step, ours, theirs| is_encoding(step, ours, theirs, "listpack", "intset"),
    },
    Tolerated {
        family: "redis",
        versions: ((7, 2), (8, 8)),
        reason: CUT_INDEX,
        ends_chapter: true,
        is_it: is_cut_index,
    },
    Tolerated {
        family: "redis",
        versions: ANY_REDIS,
        reason: ONE_MORE,
        ends_chapter: true,
        is_it: has_one_more,
    },
    Tolerated {
        family: "valkey",
        versions: ((7, 2), (9, 1)),
        reason: ONE_MORE,
        ends_chapter: true,
        is_it: has_one_more,
    },
    Tolerated {
        family: "redis",
        versions: REDIS_TO_8_2,
        reason: NO_SOURCES,
        ends_chapter: false,
        is_it: has_no_sources,
    },
    Tolerated {
        family: "valkey",
        versions: ANY_VALKEY,
        reason: NO_SOURCES,
        ends_chapter: false,
        is_it: has_no_sources,
    },
    Tolerated {
        family: "valkey",
        versions: ANY_VALKEY,
        reason: "COMMAND GETKEYSANDFLAGS of HGETEX and HSETEX: it says otherwise what may happen to the key",
        ends_chapter: false,
        is_it: |step, _, _| {
            let is_it = |word: &Vec<u8>| {
                let names: [&[u8]; 2] = [b"HGETEX", b"HSETEX"];
                names.iter().any(|name| word.eq_ignore_ascii_case(name))
            };
            step.name() == "COMMAND" && step.request.iter().any(is_it)
        },
    },
    Tolerated {
        family: "valkey",
        versions: ANY_VALKEY,
        reason: "SORT takes a number that is followed by a zero byte for that number",
        ends_chapter: true,
        is_it: |step, ours, theirs| {
            is_sort(step) && is_text(ours, NO_WEIGHT) && !is_text(theirs, NO_WEIGHT)
        },
    },
    Tolerated {
        family: "redis",
        versions: REDIS_TO_8_8,
        reason: "SORT takes nothing for zero, is at odds with 8.10 about blanks, hexadecimal numbers and what is out of range, \
                 and takes every element for such a number after any command has met one, since it does not reset errno",
        ends_chapter: true,
        is_it: |step, ours, theirs| {
            is_sort(step) && is_text(ours, NO_WEIGHT) != is_text(theirs, NO_WEIGHT)
        },
    },
    Tolerated {
        family: "redis",
        versions: REDIS_8_2,
        reason: "ranges of scores refuse hexadecimal bounds and blanks before them, which 7.0 and 8.10 read",
        ends_chapter: true,
        is_it: |_, ours, theirs| is_text(theirs, NO_BOUND) && !is_text(ours, NO_BOUND),
    },
    Tolerated {
        family: "redis",
        versions: ((7, 4), (u32::MAX, 0)),
        reason: "OBJECT ENCODING of a hash whose missing fields were to expire: it makes room for times before it looks",
        ends_chapter: false,
        is_it: |step, ours, theirs| is_encoding(step, ours, theirs, "listpack", "listpackex"),
    },
    Tolerated {
        family: "redis",
        versions: REDIS_TO_8_2,
        reason: NO_ARGUMENTS,
        ends_chapter: false,
        is_it: is_without_arguments,
    },
    Tolerated {
        family: "redis",
        versions: REDIS_TO_8_8,
        reason: HALF_OF_ALL,
        ends_chapter: false,
        is_it: is_half_of_all,
    },
    Tolerated {
        family: "redis",
        versions: ((8, 8), (u32::MAX, 0)),
        reason: "XINFO STREAM tells of producers where there are none; ours does once there are some, since older clients do \
                 not expect it",
        ends_chapter: false,
        is_it: |step, ours, theirs| {
            step.name() == "XINFO"
                && !ours.is_error()
                && fields_but_producers(ours) == fields_but_producers(theirs)
        },
    },
    Tolerated {
        family: "redis",
        versions: REDIS_7_0,
        reason: "OBJECT ENCODING of sets: small ones that are not of integers have been listpacks since 7.2",
        ends_chapter: false,
        is_it: |step, ours, theirs| is_encoding(step, ours, theirs, "listpack", "hashtable"),
    },
    Tolerated {
        family: "redis",
        versions: REDIS_7_0,
        reason: "OBJECT ENCODING after a command with many members: since 7.2 their number decides, whether new or not",
        ends_chapter: false,
        is_it: |step, ours, theirs| {
            is_encoding(step, ours, theirs, "hashtable", "listpack")
                || is_encoding(step, ours, theirs, "skiplist", "listpack")
                || is_encoding(step, ours, theirs, "hashtable", "intset")
        },
    },
    Tolerated {
        family: "redis",
        versions: REDIS_7_0,
        reason: "scores are printed with 17 digits; since 7.2 with as few as it takes",
        ends_chapter: false,
        is_it: |step, ours, theirs| step.name().contains('Z') && is_same_number(ours, theirs),
    },
    Tolerated {
        family: "redis",
        versions: REDIS_7_0,
        reason: "LREM and LPOS RANK take the smallest integer, though it has no opposite",
        ends_chapter: true,
        is_it: |_, ours, theirs| {
            let refusal = "ERR value is out of range, value must between -9223372036854775807 and \
                           9223372036854775807";
            !is_text(theirs, refusal) && is_text(ours, refusal)
        },
    },
    Tolerated {
        family: "redis",
        versions: REDIS_7_0,
        reason: BIT_RANGE,
        ends_chapter: false,
        is_it: is_bit_range,
    },
    Tolerated {
        family: "redis",
        versions: REDIS_7_0,
        reason: "SCAN takes an empty cursor and refuses blanks before one",
        ends_chapter: false,
        is_it: |step, ours, theirs| {
            let refusal = "ERR invalid cursor";
            step.name().ends_with("SCAN") && is_text(ours, refusal) != is_text(theirs, refusal)
        },
    },
    Tolerated {
        family: "redis",
        versions: REDIS_7_0,
        reason: "XREAD does not know `+`, the last entry: it has come with 7.4",
        ends_chapter: false,
        is_it: |step, ours, theirs| {
            step.name() == "XREAD"
                && step.request.iter().any(|word| word == b"+")
                && !ours.is_error()
                && is_text(
                    theirs,
                    "ERR Invalid stream ID specified as stream command argument",
                )
        },
    },
    Tolerated {
        family: "redis",
        versions: REDIS_7_0,
        reason: "XREAD says what may stand in the place of an ID: `+` has come with Redis 7.4",
        ends_chapter: false,
        is_it: |_, ours, theirs| {
            let is_unbalanced = |reply: &Value| {
                let text = reply.bytes().unwrap_or_default();
                text.starts_with(b"ERR Unbalanced ")
            };
            is_unbalanced(ours) && is_unbalanced(theirs)
        },
    },
    Tolerated {
        family: "redis",
        versions: REDIS_TO_8_8,
        reason: EVERY_TARGET,
        ends_chapter: false,
        is_it: is_every_target,
    },
    Tolerated {
        family: "redis",
        versions: ANY_REDIS,
        reason: DAMAGED_SKETCH,
        ends_chapter: true,
        is_it: is_damaged_sketch,
    },
    Tolerated {
        family: "redis",
        versions: REDIS_TO_8_2,
        reason: COUNTED_INPUTS,
        ends_chapter: true,
        is_it: counts_inputs,
    },
    Tolerated {
        family: "valkey",
        versions: ANY_VALKEY,
        reason: DAMAGED_SKETCH,
        ends_chapter: true,
        is_it: is_damaged_sketch,
    },
    Tolerated {
        family: "valkey",
        versions: ANY_VALKEY,
        reason: COUNTED_INPUTS,
        ends_chapter: true,
        is_it: counts_inputs,
    },
    Tolerated {
        family: "valkey",
        versions: ANY_VALKEY,
        reason: EVERY_TARGET,
        ends_chapter: false,
        is_it: is_every_target,
    },
    Tolerated {
        family: "valkey",
        versions: ANY_VALKEY,
        reason: NO_ARGUMENTS,
        ends_chapter: false,
        is_it: is_without_arguments,
    },
    Tolerated {
        family: "valkey",
        versions: ANY_VALKEY,
        reason: HALF_OF_ALL,
        ends_chapter: false,
        is_it: is_half_of_all,
    },
    Tolerated {
        family: "valkey",
        versions: ANY_VALKEY,
        reason: "MSETEX words its errors otherwise",
        ends_chapter: false,
        is_it: |_, ours, theirs| {
            let pairs = [
                (
                    "ERR invalid numkeys value",
                    "ERR invalid numkeys value or out of range",
                ),
                ("ERR wrong number of key-value pairs", "ERR syntax error"),
            ];
            pairs
                .iter()
                .any(|(our, their)| is_text(ours, our) && is_text(theirs, their))
        },
    },
    Tolerated {
        family: "valkey",
        versions: ANY_VALKEY,
        reason: "XREAD says what may stand in the place of an ID: `+` has come with Redis 7.4",
        ends_chapter: false,
        is_it: |_, ours, theirs| {
            let is_unbalanced = |reply: &Value| {
                let text = reply.bytes().unwrap_or_default();
                text.starts_with(b"ERR Unbalanced ")
            };
            is_unbalanced(ours) && is_unbalanced(theirs)
        },
    },
    Tolerated {
        family: "valkey",
        versions: ANY_VALKEY,
        reason: "OBJECT ENCODING of strings: embstr ends where key and value no longer fit into one allocation",
        ends_chapter: false,
        is_it: |step, ours, theirs| {
            is_encoding(step, ours, theirs, "embstr", "raw")
                || is_encoding(step, ours, theirs, "raw", "embstr")
        },
    },
    Tolerated {
        family: "valkey",
        versions: ANY_VALKEY,
        reason: "OBJECT ENCODING of a list that has become shorter: see Redis",
        ends_chapter: false,
        is_it: |step, ours, theirs| is_encoding(step, ours, theirs, "listpack", "quicklist"),
    },
    Tolerated {
        family: "valkey",
        versions: ANY_VALKEY,
        reason: CUT_INDEX,
        ends_chapter: true,
        is_it: is_cut_index,
    },
    Tolerated {
        family: "valkey",
        versions: ANY_VALKEY,
        reason: "bad arguments of the commands that let fields expire are refused in other words",
        ends_chapter: false,
        is_it: |step, ours, theirs| {
            let name = step.name();
            let is_about_times = name.starts_with('H')
                && ["EXPIRE", "GETEX", "SETEX", "TTL", "PERSIST"]
                    .iter()
                    .any(|word| name.contains(word));
            is_about_times && ours.is_error() && theirs.is_error()
        },
    },
    Tolerated {
        family: "valkey",
        versions: ANY_VALKEY,
        reason: LEFT_OVER,
        ends_chapter: false,
        is_it: |step, ours, theirs| is_encoding(step, ours, theirs, "listpack", "intset"),
    },
    Tolerated {
        family: "valkey",
        versions: ANY_VALKEY,
        reason: "OBJECT ENCODING after SDIFFSTORE: the new set begins in the form of the first one",
        ends_chapter: false,
        is_it: |step, ours, theirs| {
            is_encoding(step, ours, theirs, "intset", "listpack")
                || is_encoding(step, ours, theirs, "listpack", "hashtable")
        },
    },
    Tolerated {
        family: "valkey",
        versions: ANY_VALKEY,
        reason: "MULTI and WATCH inside a transaction are refused in other words, and spoil it",
        ends_chapter: true,
        is_it: |_, ours, theirs| {
            let theirs = theirs.text().unwrap_or_default();
            ours.is_error() && theirs.ends_with("not allowed inside a transaction")
        },
    },
    Tolerated {
        family: "valkey",
        versions: ANY_VALKEY,
        reason: BIT_RANGE,
        ends_chapter: false,
        is_it: is_bit_range,
    },
    Tolerated {
        family: "valkey",
        versions: ANY_VALKEY,
        reason: "SCAN TYPE refuses the name of no type",
        ends_chapter: false,
        is_it: |step, _, theirs| {
            let theirs = theirs.text().unwrap_or_default();
            step.name() == "SCAN" && theirs.starts_with("ERR unknown type name")
        },
    },
    Tolerated {
        family: "valkey",
        versions: ANY_VALKEY,
        reason: "GETEX looks at the time before the key",
        ends_chapter: false,
        is_it: |step, ours, theirs| {
            step.name() == "GETEX"
                && (ours.is_null() || is_text(ours, WRONG_TYPE))
                && (is_text(theirs, "ERR value is not an integer or out of range")
                    || is_text(theirs, "ERR invalid expire time in 'getex' command"))
        },
    },
    Tolerated {
        family: "valkey",
        versions: ANY_VALKEY,
        reason: "scores, bounds, weights, sizes: hexadecimal, empty and out of range are no numbers",
        ends_chapter: true,
        is_it: |_, ours, theirs| {
            let refusals = [
                NO_WEIGHT,
                "ERR value is not a valid float",
                "ERR weight value is not a float",
                NO_BOUND,
                "ERR need numeric radius",
                "ERR need numeric width",
                "ERR need numeric height",
            ];
            let refused = |value| refusals.iter().any(|text| is_text(value, text));
            refused(theirs) && !refused(ours)
        },
    },
    Tolerated {
        family: "valkey",
        versions: ANY_VALKEY,
        reason: "ZADD with a long member unpacks the set though XX leaves the member out",
        ends_chapter: false,
        is_it: |step, ours, theirs| is_encoding(step, ours, theirs, "listpack", "skiplist"),
    },
    Tolerated {
        family: "valkey",
        versions: ANY_VALKEY,
        reason: "LTRIM that removes nothing is no change for those who watch the key",
        ends_chapter: true,
        is_it: |step, ours, theirs| {
            step.name() == "EXEC" && ours.is_null() && matches!(theirs, Value::Array(_))
        },
    },
    Tolerated {
        family: "valkey",
        versions: ANY_VALKEY,
        reason: "LIMIT with a negative offset shows something",
        ends_chapter: true,
        is_it: |step, ours, theirs| {
            let is_limit = |word: &Vec<u8>| word.eq_ignore_ascii_case(b"LIMIT");
            let nothing = matches!(ours, Value::Array(elements) if elements.is_empty())
                || *ours == Value::Integer(0);
            nothing
                && ours != theirs
                && step.name().contains("RANGE")
                && step.request.iter().any(is_limit)
        },
    },
    Tolerated {
        family: "redis",
        versions: REDIS_7_0,
        reason: FULL_COORDINATES,
        ends_chapter: false,
        is_it: |step, ours, theirs| step.name().starts_with("GEO") && is_near(ours, theirs),
    },
    Tolerated {
        family: "valkey",
        versions: ANY_VALKEY,
        reason: FULL_COORDINATES,
        ends_chapter: false,
        is_it: |step, ours, theirs| step.name().starts_with("GEO") && is_near(ours, theirs),
    },
    Tolerated {
        family: "valkey",
        versions: ANY_VALKEY,
        reason: "a polygon whose centre is nearer to a pole than places may be: it searches anywhere",
        ends_chapter: true,
        is_it: |step, ours, theirs| {
            let is_polygon = |word: &Vec<u8>| word.eq_ignore_ascii_case(b"BYPOLYGON");
            let is_longer = match (ours, theirs) {
                (Value::Array(ours), Value::Array(theirs)) => ours.len() > theirs.len(),
                (Value::Integer(ours), Value::Integer(theirs)) => ours > theirs,
                _ => false,
            };
            is_longer && step.request.iter().any(is_polygon)
        },
    },
    Tolerated {
        family: "valkey",
        versions: ANY_VALKEY,
        reason: "a search around a member that is not there names it, and one without a shape names BYPOLYGON too",
        ends_chapter: false,
        is_it: |_, ours, theirs| {
            let words = theirs.text().unwrap_or_default();
            let is_shape = words.starts_with("ERR exactly one of BYRADIUS, BYBOX and BYPOLYGON");
            let is_member = is_text(ours, "ERR could not decode requested zset member");
            (is_shape && ours.is_error()) || (is_member && words.ends_with(" does not exist"))
        },
    },
];

const NO_SOURCES: &str =
    "COMMAND GETKEYS of a PFMERGE without sources, which Redis 8.10 knows to be one";

const ONE_MORE: &str = "MOVE and SISMEMBER take one more word since Valkey 9.2: one that they do not know is refused when they run, \
                        so MULTI queues it and COMMAND GETKEYS names the key";

fn has_one_more(step: &Step, ours: &Value, theirs: &Value) -> bool {
    // The request may also be an argument of COMMAND.
    let is_it = |word: &Vec<u8>| {
        word.eq_ignore_ascii_case(b"MOVE") || word.eq_ignore_ascii_case(b"SISMEMBER")
    };
    let named = step.request.iter().position(is_it);
    named.is_some_and(|at| step.request.len() - at == 4) && !ours.is_error() && theirs.is_error()
}

fn has_no_sources(step: &Step, ours: &Value, theirs: &Value) -> bool {
    let is_merge = |word: &Vec<u8>| word.eq_ignore_ascii_case(b"PFMERGE");
    step.name() == "COMMAND"
        && step.request.iter().any(is_merge)
        && !ours.is_error()
        && is_text(theirs, "ERR Invalid arguments specified for command")
}

const LEFT_OVER: &str = "OBJECT ENCODING of a set from which all but integers were removed: our DUMP does not say in which \
                         form it was, and 7.0 makes a new set of what dice leave over when SPOP takes nearly all";
const FULL_COORDINATES: &str =
    "coordinates are printed with 17 decimals; since 8.0 with as few as it takes";
const CUT_INDEX: &str =
    "LSET cuts its index to 32 bits, and writes to another place than it was told";

const NO_ARGUMENTS: &str = "an unknown command without arguments: it says with which arguments the request begins, and names none";

fn is_without_arguments(_: &Step, ours: &Value, theirs: &Value) -> bool {
    let ours = ours.bytes().unwrap_or_default();
    let theirs = theirs.bytes().unwrap_or_default();
    ours.starts_with(b"ERR unknown command '")
        && theirs.strip_prefix(ours) == Some(b", with args beginning with: ")
}

const DAMAGED_SKETCH: &str =
    "a HyperLogLog that other commands have damaged: each server notices it elsewhere";

fn is_damaged_sketch(step: &Step, ours: &Value, theirs: &Value) -> bool {
    let is_refused = |value| is_text(value, "INVALIDOBJ Corrupted HLL object detected");
    step.name().starts_with("PF") && is_refused(ours) != is_refused(theirs)
}

const COUNTED_INPUTS: &str = "AGGREGATE COUNT, which only Redis 8.10 knows";

fn counts_inputs(step: &Step, ours: &Value, theirs: &Value) -> bool {
    step.request
        .iter()
        .any(|word| word.eq_ignore_ascii_case(b"COUNT"))
        && step
            .request
            .iter()
            .any(|word| word.eq_ignore_ascii_case(b"AGGREGATE"))
        && !ours.is_error()
        && is_text(theirs, "ERR syntax error")
}

const EVERY_TARGET: &str = "COMMAND GETKEYS of a GEORADIUS with several targets: it shows others than the last one, which wins";

fn is_every_target(step: &Step, ours: &Value, theirs: &Value) -> bool {
    let is_search = |word: &Vec<u8>| word.to_ascii_uppercase().starts_with(b"GEORADIUS");
    step.name() == "COMMAND"
        && step.request.iter().any(is_search)
        && !ours.is_error()
        && !theirs.is_error()
}

const HALF_OF_ALL: &str =
    "COMMAND GETKEYS of an XREAD that makes no sense: it shows half of what stands behind STREAMS";

fn is_half_of_all(step: &Step, ours: &Value, theirs: &Value) -> bool {
    let is_read = |word: &Vec<u8>| {
        word.eq_ignore_ascii_case(b"XREAD") || word.eq_ignore_ascii_case(b"XREADGROUP")
    };
    step.name() == "COMMAND"
        && step.request.iter().any(is_read)
        && is_text(ours, "ERR Invalid arguments specified for command")
        && !theirs.is_error()
}

/// Returns a map's field names, except those about producers.
fn fields_but_producers(reply: &Value) -> Vec<&Value> {
    const PRODUCERS: [&[u8]; 6] = [
        b"idmp-duration",
        b"idmp-maxsize",
        b"pids-tracked",
        b"iids-tracked",
        b"iids-added",
        b"iids-duplicates",
    ];
    let names: Vec<&Value> = match reply {
        Value::Map(fields) => fields.iter().map(|(name, _)| name).collect(),
        Value::Array(elements) => elements.iter().step_by(2).collect(),
        _ => Vec::new(),
    };
    let is_kept = |name: &&Value| !name.bytes().is_some_and(|name| PRODUCERS.contains(&name));
    names.into_iter().filter(is_kept).collect()
}

const BIT_RANGE: &str = "BITCOUNT and BITPOS with a bad range: 7.0 looks at the key first, and Valkey at the unit; there BITCOUNT \
                         needs no end either";

fn is_bit_range(step: &Step, ours: &Value, theirs: &Value) -> bool {
    let refusals = [
        "ERR syntax error",
        "ERR value is not an integer or out of range",
    ];
    matches!(step.name().as_str(), "BITCOUNT" | "BITPOS")
        && ours != theirs
        && refusals.iter().any(|text| is_text(ours, text))
}

fn is_cut_index(step: &Step, ours: &Value, theirs: &Value) -> bool {
    step.name() == "LSET" && is_text(ours, "ERR index out of range") && *theirs == Value::ok()
}

const WRONG_TYPE: &str = "WRONGTYPE Operation against a key holding the wrong kind of value";
const NO_BOUND: &str = "ERR min or max is not a float";
const NO_WEIGHT: &str = "ERR One or more scores can't be converted into double";

/// Returns the entry that covers this difference, if any.
pub(super) fn find(
    peer: &Identity,
    step: &Step,
    ours: &Value,
    theirs: &Value,
) -> Option<&'static Tolerated> {
    let mut suitable = TOLERATED.iter().filter(|entry| {
        let (first, last) = entry.versions;
        entry.family == peer.family && (first..=last).contains(&peer.version)
    });
    suitable.find(|entry| (entry.is_it)(step, ours, theirs))
}

/// Returns whether the step is OBJECT ENCODING and the replies are `our` and `their`.
fn is_encoding(step: &Step, ours: &Value, theirs: &Value, our: &str, their: &str) -> bool {
    let second = step.request.get(1);
    step.name() == "OBJECT"
        && second.is_some_and(|word| word.eq_ignore_ascii_case(b"ENCODING"))
        && *ours == Value::bulk(our)
        && *theirs == Value::bulk(their)
}

fn is_sort(step: &Step) -> bool {
    matches!(step.name().as_str(), "SORT" | "SORT_RO")
}

fn is_text(value: &Value, text: &str) -> bool {
    value.is_error() && value.bytes() == Some(text.as_bytes())
}
