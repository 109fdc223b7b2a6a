//! `nodes.conf` of a Redis or Valkey cluster.
#![no_main]

mod memory;

use almandine_cluster::nodes_conf::{ParsedFile, read};
use libfuzzer_sys::fuzz_target;

fuzz_target!(|file: &[u8]| {
    let Ok(text) = std::str::from_utf8(file) else {
        return;
    };
    let read = memory::bounded(file.len(), || read(text));
    // A file written by Redis or Valkey must list the node that it belongs to.
    if let Ok(ParsedFile::Foreign(known)) = read {
        assert!(known.nodes.contains_key(&known.myself));
    }
});
