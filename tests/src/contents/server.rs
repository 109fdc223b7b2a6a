//! Loads `Contents` into a server and reads them back.
//!
//! `Contents` is a comparable dump of a keyspace. An array (Redis 8.8) is a sparse sequence of strings that also stores
//! the index of its next insert.

use std::collections::BTreeMap;

use super::file::{content_of, restore};
use super::{Content, Contents, KeyState, StreamContent};
use crate::resp::{Client, Value};

/// Maximum arguments per command when filling a collection.
const CHUNK: usize = 200;

/// Adds `contents` to a server's keyspace.
///
/// # Panics
/// If a command fails.
pub fn fill(client: &mut Client, contents: &Contents) {
    for ((db, name), state) in contents {
        ok(client, &[b"SELECT", db.to_string().as_bytes()]);
        for command in commands(name, &state.content) {
            ok(client, &command);
        }
        if let Some(at) = state.expire_at {
            ok(
                client,
                &[b"PEXPIREAT", name.as_slice(), at.to_string().as_bytes()],
            );
        }
    }
}

pub(super) fn ok<A: AsRef<[u8]>>(client: &mut Client, command: &[A]) -> Value {
    let reply = client.call(command).expect("server replies");
    assert!(!matches!(reply, Value::Error(_)), "{reply:?}");
    reply
}

/// Returns the commands that create key `name` with `content`.
fn commands(name: &[u8], content: &Content) -> Vec<Vec<Vec<u8>>> {
    let (command, arguments): (&str, Vec<Vec<u8>>) = match content {
        Content::VectorSet(quantization, elements) => {
            let elements = elements.iter().map(|(element, (vector, attributes))| {
                let head = [b"VADD".to_vec(), name.to_vec(), b"VALUES".to_vec()];
                let components = vector.iter().map(|component| component.to_string().into());
                let count = vector.len().to_string().into();
                let mut command: Vec<Vec<u8>> = head.into_iter().chain([count]).collect();
                command.extend(components);
                command.extend([element.clone(), quantization.as_bytes().to_vec()]);
                if !attributes.is_empty() {
                    command.extend([b"SETATTR".to_vec(), attributes.clone()]);
                }
                command
            });
            return elements.collect();
        }
        Content::String(text) => ("SET", vec![text.clone()]),
        Content::Json(text) => ("JSON.SET", vec![b"$".to_vec(), text.clone()]),
        Content::Dumped(payload) => ("RESTORE", vec![b"0".to_vec(), payload.clone()]),
        Content::List(elements) => ("RPUSH", elements.clone()),
        Content::Set(members) => ("SADD", members.iter().cloned().collect()),
        Content::Hash(pairs) => {
            let pairs = pairs
                .iter()
                .flat_map(|(field, value)| [field.clone(), value.clone()]);
            ("HSET", pairs.collect())
        }
        Content::Zset(members) => {
            let pairs = members
                .iter()
                .flat_map(|(member, score)| [score.to_string().into_bytes(), member.clone()]);
            ("ZADD", pairs.collect())
        }
        Content::Stream(content) => return content.commands(name),
        Content::Array(elements, next) => {
            let elements = elements.iter();
            let pairs = elements.flat_map(|(index, text)| [index.to_string().into(), text.clone()]);
            let pairs: Vec<Vec<u8>> = pairs.collect();
            let commands = pairs.chunks(CHUNK).map(|chunk| {
                let head = [b"ARMSET".to_vec(), name.to_vec()];
                head.into_iter().chain(chunk.iter().cloned()).collect()
            });
            let seek = [b"ARSEEK".to_vec(), name.to_vec(), next.to_string().into()];
            return commands.chain([seek.to_vec()]).collect();
        }
        Content::PathHash(paths) => {
            let set = |(path, fields): (&Vec<u8>, &BTreeMap<Vec<u8>, Vec<u8>>)| {
                let head: [&[u8]; 4] = [b"PHSET", name, path, b"FIELDS"];
                let head = head.into_iter().map(<[u8]>::to_vec);
                let pairs = fields.iter().flat_map(|(f, v)| [f.clone(), v.clone()]);
                let count = fields.len().to_string().into_bytes();
                head.chain([count]).chain(pairs).collect()
            };
            return paths.iter().map(set).collect();
        }
    };
    arguments
        .chunks(CHUNK)
        .map(|chunk| {
            let head = [command.as_bytes().to_vec(), name.to_vec()];
            head.into_iter().chain(chunk.iter().cloned()).collect()
        })
        .collect()
}

/// Reads all keys in the first 16 databases, skipping any that expire meanwhile.
///
/// # Panics
/// On an unexpected reply.
pub fn read_contents(client: &mut Client) -> Contents {
    read_databases(client, 16)
}

/// Like [`read_contents`], for the first `count` databases. A cluster node has only one.
pub fn read_databases(client: &mut Client, count: usize) -> Contents {
    let mut all = Contents::new();
    for db in 0..count {
        ok(client, &[b"SELECT", db.to_string().as_bytes()]);
        for name in elements(ok(client, &["KEYS", "*"])) {
            let Some(content) = content(client, &name) else {
                continue;
            };
            let expire_at = match ok(client, &[b"PEXPIRETIME", name.as_slice()]) {
                Value::Integer(-1) => None,
                Value::Integer(-2) => continue,
                Value::Integer(at) => Some(at),
                other => panic!("{other:?}"),
            };
            all.insert((db, name), KeyState { content, expire_at });
        }
    }
    all
}

/// Reads a key's value, or returns `None` if it does not exist.
fn content(client: &mut Client, name: &[u8]) -> Option<Content> {
    let kind = ok(client, &[b"TYPE", name])
        .text()
        .expect("TYPE reply is a string");
    let mut list = |command: &[&str]| {
        let head = [command[0].as_bytes(), name];
        let rest = command[1..].iter().map(|word| word.as_bytes());
        elements(ok(
            client,
            &head.into_iter().chain(rest).collect::<Vec<_>>(),
        ))
    };
    Some(match kind.as_str() {
        "none" => return None,
        "string" => match ok(client, &[b"GET", name]) {
            Value::Bulk(text) => Content::String(text),
            Value::NilBulk | Value::Null => return None,
            other => panic!("{other:?}"),
        },
        "list" => Content::List(list(&["LRANGE", "0", "-1"])),
        "set" => Content::Set(list(&["SMEMBERS"]).into_iter().collect()),
        "hash" => Content::Hash(pairs(list(&["HGETALL"])).into_iter().collect()),
        "zset" => {
            let members = pairs(list(&["ZRANGE", "0", "-1", "WITHSCORES"]));
            let scores = members.into_iter().map(|(member, score)| {
                let text = String::from_utf8_lossy(&score);
                (member, text.parse().expect("score is a number"))
            });
            Content::Zset(scores.collect())
        }
        "stream" => Content::Stream(StreamContent::from_server(client, name)),
        "array" => {
            let scan: [&[u8]; 4] = [b"ARSCAN", name, b"0", b"18446744073709551614"];
            let pairs = ok(client, &scan)
                .elements()
                .expect("ARSCAN reply is an array");
            let pairs = pairs
                .into_iter()
                .map(|pair| match pair.elements().as_deref() {
                    Some([index, Value::Bulk(text)]) => (array_index(index), text.clone()),
                    other => panic!("{other:?}"),
                });
            let elements = pairs.collect();
            Content::Array(elements, array_index(&ok(client, &[b"ARNEXT", name])))
        }
        "ReJSON-RL" => Content::Json(ok(client, &[b"JSON.GET", name]).text()?.into()),
        "MBbloom--" | "MBbloomCF" | "CMSk-TYPE" | "TopK-TYPE" | "TDIS-TYPE" | "trietype0"
        | "TSDB-TYPE" => content_of(&restore(ok(client, &[b"DUMP", name]).bytes()?)),
        "pathhash" => path_hash(client, name),
        "vectorset" => vector_set(client, name),
        other => panic!("unknown key type {other}"),
    })
}

fn pairs(flat: Vec<Vec<u8>>) -> Vec<(Vec<u8>, Vec<u8>)> {
    let (pairs, _) = flat.as_chunks::<2>();
    pairs.iter().cloned().map(Into::into).collect()
}

fn path_hash(client: &mut Client, name: &[u8]) -> Content {
    let scan: [&[u8]; 5] = [b"PHPATHSCAN", name, b"0", b"COUNT", b"1000000"];
    let page = ok(client, &scan)
        .elements()
        .expect("PHPATHSCAN reply is an array");
    let paths = elements(
        page.into_iter()
            .next_back()
            .expect("PHPATHSCAN reply ends with the paths"),
    );
    let paths = paths.into_iter().map(|path| {
        let fields = elements(ok(client, &[b"PHGETALL", name, path.as_slice()]));
        (path, pairs(fields).into_iter().collect())
    });
    Content::PathHash(paths.collect())
}

fn vector_set(client: &mut Client, name: &[u8]) -> Content {
    let info = ok(client, &[b"VINFO", name])
        .elements()
        .expect("VINFO reply is an array");
    let quantization = match info[1].text().as_deref() {
        Some("f32") => "NOQUANT",
        Some("int8") => "Q8",
        _ => "BIN",
    };
    let names = elements(ok(client, &[b"VRANGE", name, b"-", b"+"]));
    let entries = names.into_iter().map(|element| {
        let vector = elements(ok(client, &[b"VEMB", name, &element]));
        let rounded = vector.iter().map(|component| {
            let component: f64 = String::from_utf8_lossy(component)
                .parse()
                .expect("vector component is a number");
            component.round() as i64
        });
        let attributes = match ok(client, &[b"VGETATTR", name, &element]) {
            Value::Bulk(attributes) => attributes,
            _ => Vec::new(),
        };
        (element, (rounded.collect(), attributes))
    });
    Content::VectorSet(quantization, entries.collect())
}

/// Parses an array index. Nil (past the last index) becomes `u64::MAX`.
fn array_index(index: &Value) -> u64 {
    match index {
        Value::Integer(index) => index.unsigned_abs(),
        Value::Bulk(digits) => String::from_utf8_lossy(digits)
            .parse()
            .expect("array index is a number"),
        Value::NilBulk | Value::Null => u64::MAX,
        other => panic!("{other:?}"),
    }
}

fn elements(reply: Value) -> Vec<Vec<u8>> {
    let Value::Array(elements) = reply else {
        panic!("{reply:?}")
    };
    elements
        .into_iter()
        .map(|element| match element {
            Value::Bulk(text) => text,
            other => panic!("{other:?}"),
        })
        .collect()
}
