//! Comparable dumps of a keyspace, read from a server or from an RDB file.
//!
//! ```text
//!   samples.rs   keys of every type in every encoding
//!   newer.rs     types and encodings that only newer servers support
//!   server.rs    loads contents into a server and reads them back
//!   file.rs      reads and writes RDB files
//!   stream.rs    stream contents
//!   probabilistic.rs, suggestions.rs samples of those types
//! ```

mod file;
mod newer;
mod probabilistic;
mod samples;
mod server;
mod stream;
mod suggestions;

use std::collections::{BTreeMap, BTreeSet};

pub use file::{File, encodings, read_file, write_file};
pub use newer::{
    arrays, fill_newer, json_documents, newer_samples, path_hashes, unsupported_vector_set,
    vector_sets,
};
pub use probabilistic::filters_and_sketches;
pub use samples::{LIBRARY, samples};
pub use server::{fill, read_contents, read_databases};
pub use stream::{GroupContent, StreamContent};
pub use suggestions::suggestion_dictionaries;

/// All keys of a server, by database and name.
pub type Contents = BTreeMap<(usize, Vec<u8>), KeyState>;

/// A key's value and expiry.
#[derive(Debug, Clone, PartialEq)]
pub struct KeyState {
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
    /// The uncompressed DUMP payload of a filter, sketch or suggestion dictionary.
    Dumped(Vec<u8>),
    /// The elements by index, and the next insert index.
    Array(BTreeMap<u64, Vec<u8>>, u64),
    /// Valkey's `pathhash` type: an ordered map from paths (byte strings) to hashes.
    PathHash(BTreeMap<Vec<u8>, BTreeMap<Vec<u8>, Vec<u8>>>),
    /// Compact text.
    Json(Vec<u8>),
    /// The VADD quantization keyword, and each element's rounded vector and attributes.
    VectorSet(&'static str, BTreeMap<Vec<u8>, (Vec<i64>, Vec<u8>)>),
}

/// Returns a description of each key that differs.
pub fn differences(expected: &Contents, found: &Contents) -> Vec<String> {
    let keys: BTreeSet<_> = expected.keys().chain(found.keys()).collect();
    keys.into_iter()
        .filter(|key| expected.get(*key) != found.get(*key))
        .map(|key| {
            let [expected, found] = [expected, found].map(|all| all.get(key)).map(render);
            let same = expected.iter().zip(&found).take_while(|(a, b)| a == b);
            let from = same.count().saturating_sub(CONTEXT_LEN);
            let [expected, found] = [expected, found].map(|text| excerpt(&text, from));
            let name = key.1.escape_ascii();
            format!(
                "db {} key {name}: expected {expected}, found {found}",
                key.0
            )
        })
        .collect()
}

/// Characters shown of each differing value, of which `CONTEXT_LEN` precede the first difference.
const EXCERPT_LEN: usize = 200;
const CONTEXT_LEN: usize = 80;

fn render(state: Option<&KeyState>) -> Vec<char> {
    let text = state.map_or("nothing".to_owned(), |state| format!("{state:?}"));
    text.chars().collect()
}

fn excerpt(text: &[char], from: usize) -> String {
    let before = if from > 0 { "…" } else { "" };
    let rest = text.iter().skip(from).take(EXCERPT_LEN);
    before.chars().chain(rest.copied()).collect()
}
