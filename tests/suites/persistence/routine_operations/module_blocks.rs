//! Some modules write a block into every snapshot, even when they hold no data.

use std::fs;

use almandine_tests::process::{Directory, Server, ServerBuilder};

use super::keys;

/// Encodes the ID of a module type, in encoding 1.
fn type_id(name: &str) -> Vec<u8> {
    const LETTERS: &str = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_";
    let id = name
        .chars()
        .fold(0, |id, it| id << 6 | LETTERS.find(it).unwrap() as u64);
    [&[0x81], &(id << 10 | 1).to_be_bytes()[..]].concat()
}

fn block(name: &str, items: &[u8]) -> Vec<u8> {
    [b"\xf7", &type_id(name)[..], b"\x02\x01", items, b"\0"].concat()
}

/// Starts a node on a snapshot with `records` before and after a string. Returns its number of keys.
fn load(records: &[u8]) -> Result<i64, String> {
    let dir = Directory::new();
    let file = [
        b"REDIS0009",
        records,
        b"\0\x01k\x01v",
        records,
        b"\xff",
        &[0; 8],
    ];
    fs::write(dir.path("dump.rdb"), file.concat()).unwrap();
    let node = ServerBuilder::new(Server::Almandine).dir(&dir).run();
    node.map(|it| keys(&it)).map_err(|it| it.to_string())
}

#[test]
fn empty_blocks_are_skipped() {
    let blocks = [
        block("graphdata", b"\x02\0"),
        block("GearsType", b"\x02\0"),
        block("any-other", b""),
    ];
    assert_eq!(load(&blocks.concat()), Ok(1));
}

#[test]
fn graphs_and_blocks_with_data_are_refused() {
    let graph = [b"\x07\x01g", &type_id("graphdata")[..], b"\x05\x01g\0"];
    for (records, reason) in [
        (graph.concat(), "key \"g\" is a graph"),
        (block("graphdata", b"\x02\0\x05\x01x"), "graph data"),
        (block("GearsType", b"\x02\x01"), "a RedisGears library"),
        (block("any-other", b"\x02\0"), "any-other"),
    ] {
        let error = load(&records).unwrap_err();
        assert!(error.contains(reason), "{error}");
    }
}
