//! Samples that only newer servers support: arrays, vector sets, compact hashes and hashes whose fields had a TTL.
//! Almandine loads the last two as ordinary hashes.
//!
//! Compact hashes (Redis 8.10) share their field names with other hashes.

use std::collections::BTreeMap;

use super::server::{fill, ok};
use super::{Content, Contents, KeyState};
use crate::process::Identity;
use crate::resp::Client;

/// Field counts of the compact hashes: one packed, one not.
const COMPACT: [usize; 2] = [5, 600];
const DIMENSIONS: i64 = 9;
/// Field counts of the hashes whose fields had a TTL.
const PERSISTED: [usize; 2] = [3, 520];

/// Returns the contents that [`fill_newer`] creates on the given server.
pub fn newer_samples(identity: &Identity) -> Contents {
    let compact = COMPACT.iter().filter(|_| has_compact_hashes(identity));
    let persisted = PERSISTED.iter().filter(|_| has_field_expiry(identity));
    let compact = compact.map(|count| (name("compact", *count), pairs(*count)));
    let all = compact.chain(persisted.map(|count| (name("lasting", *count), pairs(*count))));
    let keys = all.map(|(name, pairs)| {
        let content = Content::Hash(pairs.into_iter().collect());
        let expire_at = None;
        ((0, name), KeyState { content, expire_at })
    });
    let keys = keys.chain(arrays(identity));
    keys.chain(vector_sets(identity)).collect()
}

/// Returns dense and sparse arrays of strings and numbers, if the server supports arrays.
pub fn arrays(identity: &Identity) -> Contents {
    if identity.family != "redis" || identity.version < (8, 8) {
        return Contents::new();
    }
    let long = "z".repeat(9000);
    let texts = [
        "",
        "0",
        "-7",
        "007",
        "short",
        "2305843009213693952",
        "0.5",
        "-1.25",
        "3.141592653589793",
        "1.0",
        "-0.0",
        "0.1",
        "1e300",
        "inf",
        "123456789.125",
        "a text of some length",
        &long,
    ];
    let array = |stride: u64, count: u64, next: u64| {
        let texts = texts.iter().cycle().zip(0..count);
        let elements = texts.map(|(text, n)| (n * stride, text.as_bytes().to_vec()));
        Content::Array(elements.collect::<BTreeMap<_, _>>(), next)
    };
    let all = [
        ("array:full", array(1, 5000, 0)),
        ("array:holes", array(7, 5000, 12)),
        ("array:far", array(u64::MAX / 50, 50, u64::MAX)),
    ];
    let expire_at = None;
    let keys = all.map(|(name, content)| ((0, name.into()), KeyState { content, expire_at }));
    keys.into()
}

/// Returns small JSON documents, and one that is large enough to be saved in parts.
pub fn json_documents() -> Contents {
    let members: Vec<_> = (0..9000)
        .map(|n| format!(r#""m{n}":{{"id":{n},"tags":["é",1.5]}}"#))
        .collect();
    let large = format!("{{{}}}", members.join(","));
    let all = [
        ("json:empty", "{}", None),
        ("json:small", r#"[null,true,"\n",{"a":-1e100}]"#, None),
        ("json:large", &large, Some(4_000_000_000_000)),
    ];
    let keys = all.map(|(name, text, expire_at)| {
        let content = Content::Json(text.into());
        ((0, name.into()), KeyState { content, expire_at })
    });
    keys.into()
}

/// Returns one path hash with many paths and one with many fields per path.
pub fn path_hashes() -> Contents {
    let fields = |count: usize| {
        let fields = (0..count).map(|n| (format!("field{n}").into(), format!("{n}").into()));
        fields.collect::<BTreeMap<Vec<u8>, Vec<u8>>>()
    };
    let paths = (0..900).map(|n| (format!("/a/{}/{n}", n % 30).into(), fields(1 + n % 3)));
    let odd = [
        (Vec::new(), fields(600)),
        (vec![0, 255], fields(2)),
        (vec![b'x'; 30_000], fields(1)),
    ];
    let all = [
        ("paths:many", Content::PathHash(paths.collect()), None),
        (
            "paths:odd",
            Content::PathHash(odd.into()),
            Some(4_000_000_000_000),
        ),
    ];
    let keys =
        all.map(|(name, content, expire_at)| ((0, name.into()), KeyState { content, expire_at }));
    keys.into()
}

/// Returns a vector set for each quantization, if the server can list vector set elements.
pub fn vector_sets(identity: &Identity) -> Contents {
    if identity.family != "redis" || identity.version < (8, 8) {
        return Contents::new();
    }
    // The largest component is 127, so that the vectors survive 8-bit quantization.
    let component = |n: i64, at: i64| match at == n % DIMENSIONS {
        true => 127,
        false => (n * 7 + at * 31) % 253 - 126,
    };
    let all = ["NOQUANT", "Q8", "BIN"].map(|quantization| {
        let elements = (0..300).map(|n| {
            let vector = (0..DIMENSIONS).map(|at| match (component(n, at), quantization) {
                (component, "BIN") => {
                    if component > 0 {
                        1
                    } else {
                        -1
                    }
                }
                (component, _) => component,
            });
            let attributes = match n % 3 {
                0 => format!("{{\"n\":{n}}}"),
                _ => String::new(),
            };
            let name = format!("element {n}").into_bytes();
            (name, (vector.collect(), attributes.into_bytes()))
        });
        let content = Content::VectorSet(quantization, elements.collect());
        let expire_at = None;
        (
            (0, format!("vectors:{quantization}").into()),
            KeyState { content, expire_at },
        )
    });
    all.into()
}

/// Returns a command that creates a vector set whose projection matrix is too large for Almandine.
pub fn unsupported_vector_set(name: &str) -> String {
    let vector = " 1".repeat(4097);
    format!("VADD {name} REDUCE 4097 VALUES 4097{vector} element")
}

/// Creates the samples that the server supports.
///
/// # Panics
/// If a command fails.
pub fn fill_newer(client: &mut Client, identity: &Identity) {
    fill_compact(client, identity);
    fill_persisted(client, identity);
    fill(client, &arrays(identity));
    fill(client, &vector_sets(identity));
}

/// Creates compact hashes, if the server supports them.
fn fill_compact(client: &mut Client, identity: &Identity) {
    ok(client, &["SELECT", "0"]);
    for count in COMPACT {
        if !has_compact_hashes(identity) {
            return;
        }
        let (name, pairs) = (name("compact", count), pairs(count));
        let (fields, values): (Vec<_>, Vec<_>) = pairs.into_iter().unzip();
        let words = [b"HIMPORT".to_vec(), b"PREPARE".to_vec(), name.clone()];
        let prepare: Vec<Vec<u8>> = words.into_iter().chain(fields).collect();
        ok(client, &prepare);
        let words = [b"HIMPORT".to_vec(), b"SET".to_vec(), name.clone(), name];
        let set: Vec<Vec<u8>> = words.into_iter().chain(values).collect();
        ok(client, &set);
    }
}

/// Creates hashes whose fields had a TTL, if the server supports field expiry.
fn fill_persisted(client: &mut Client, identity: &Identity) {
    for count in PERSISTED {
        if !has_field_expiry(identity) {
            return;
        }
        let name = name("lasting", count);
        for (field, value) in pairs(count) {
            ok(client, &[b"HSET".as_slice(), &name, &field, &value]);
        }
        let fields: [&[u8]; 3] = [b"FIELDS", b"1", b"field 0"];
        let expire: [&[u8]; 3] = [b"HEXPIRE", &name, b"1000"];
        ok(client, &[&expire[..], &fields].concat());
        let persist: [&[u8]; 2] = [b"HPERSIST", &name];
        ok(client, &[&persist[..], &fields].concat());
    }
}

fn has_compact_hashes(identity: &Identity) -> bool {
    identity.family == "redis" && identity.version >= (8, 10)
}

fn has_field_expiry(identity: &Identity) -> bool {
    match identity.family.as_str() {
        "redis" => identity.version >= (7, 4),
        "valkey" => identity.version >= (9, 0),
        _ => false,
    }
}

fn name(kind: &str, count: usize) -> Vec<u8> {
    format!("hash:{kind}:{count}").into_bytes()
}

fn pairs(count: usize) -> Vec<(Vec<u8>, Vec<u8>)> {
    let pair = |n: usize| (format!("field {n}"), (n * 99).to_string());
    let pairs = (0..count).map(pair);
    pairs
        .map(|(f, v)| (f.into_bytes(), v.into_bytes()))
        .collect()
}
