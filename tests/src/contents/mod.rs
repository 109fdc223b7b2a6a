//! Comparable dumps of a keyspace, read from a server or from an RDB file.
//!
//! ```text
//!   samples.rs   keys of every type in every encoding
//!   newer.rs     types and encodings that only newer servers support
//!   server.rs    loads contents into a server and reads them back
//!   file.rs      reads and writes RDB files
//!   stream.rs    stream contents
//! ```

mod file;
mod newer;
mod samples;
mod server;
mod stream;

use std::collections::{BTreeMap, BTreeSet};

pub use file::{File, encodings, read_file, write_file};
pub use newer::{arrays, fill_newer, foreign_vector_set, newer_samples, path_hashes, vector_sets};
pub use samples::{LIBRARY, samples};
pub use server::{fill, held_by};
pub use stream::{GroupContent, StreamContent};

/// All keys of a server, by database and name.
pub type Contents = BTreeMap<(usize, Vec<u8>), Held>;

/// A key's value and expiry.
#[derive(Debug, Clone, PartialEq)]
pub struct Held {
    pub content: Content,
    /// Unix time in milliseconds.
    pub expire_at: Option<i64>,
}

/// A value.
#[derive(Debug, Clone, PartialEq)]
pub enum Content {
    String(Vec<u8>),
    List(Vec<Vec<u8>>),
    Set(BTreeSet<Vec<u8>>),
    Hash(BTreeMap<Vec<u8>, Vec<u8>>),
    Zset(BTreeMap<Vec<u8>, f64>),
    Stream(StreamContent),
    /// The elements by index, and the next insert index.
    Array(BTreeMap<u64, Vec<u8>>, u64),
    /// `pathhash`: the fields of each path.
    PathHash(BTreeMap<Vec<u8>, BTreeMap<Vec<u8>, Vec<u8>>>),
    /// The VADD quantization keyword, and each element's rounded vector and attributes.
    VectorSet(&'static str, BTreeMap<Vec<u8>, (Vec<i64>, Vec<u8>)>),
}

/// Returns a description of each key that differs.
pub fn differences(expected: &Contents, found: &Contents) -> Vec<String> {
    let keys: BTreeSet<_> = expected.keys().chain(found.keys()).collect();
    keys.into_iter()
        .filter(|key| expected.get(*key) != found.get(*key))
        .map(|key| {
            let [expected, found] = [expected, found].map(|all| all.get(key)).map(shown);
            let same = expected.iter().zip(&found).take_while(|(a, b)| a == b);
            let from = same.count().saturating_sub(BEFORE);
            let [expected, found] = [expected, found].map(|text| part(&text, from));
            let name = key.1.escape_ascii();
            format!(
                "db {} key {name}: expected {expected}, found {found}",
                key.0
            )
        })
        .collect()
}

/// Characters shown of each differing value, of which `CONTEXT_LEN` precede the first difference.
const SHOWN: usize = 200;
const BEFORE: usize = 80;

fn shown(held: Option<&Held>) -> Vec<char> {
    let text = held.map_or("nothing".to_owned(), |held| format!("{held:?}"));
    text.chars().collect()
}

fn part(text: &[char], from: usize) -> String {
    let before = if from > 0 { "…" } else { "" };
    let rest = text.iter().skip(from).take(SHOWN);
    before.chars().chain(rest.copied()).collect()
}
