//! Snapshots with the whole-file compression of Valkey 9.2.

use std::collections::BTreeMap;
use std::fs;
use std::io::Read;

use almandine_storage::formats::rdb::{Error, Item, Reader, Verify};
use almandine_storage::{Rng, Thresholds, Value};
use almandine_tests::process::{Directory, Server, ServerBuilder, ServerProcess, Tool};

use super::loading::{Primary, replica};
use super::{keys, ok};

const FILES: [&[u8]; 2] = [
    include_bytes!("../../../data/golden/compressed/lz4.rdb"),
    include_bytes!("../../../data/golden/compressed/zstd.rdb"),
];

fn start(dir: &Directory, appendonly: &str) -> ServerProcess {
    let builder = ServerBuilder::new(Server::Almandine).dir(dir);
    builder.args(["--appendonly", appendonly]).run().unwrap()
}

#[track_caller]
fn assert_loaded(node: &ServerProcess, count: i64) {
    assert_eq!(keys(node), count);
    assert!(ok(&mut node.client(), "GET long").text() == Some("0123456789".repeat(20_000)));
}

#[test]
fn loads_at_startup_and_by_restore() {
    for file in FILES {
        let dir = Directory::new();
        for name in ["dump.rdb", "copy.rdb"] {
            fs::write(dir.path(name), file).unwrap();
        }
        let node = start(&dir, "no");
        assert_loaded(&node, 100);
        ok(&mut node.client(), "FLUSHALL");
        for args in [
            &["check"][..],
            &["restore", "--node", &node.address().to_string()],
        ] {
            Tool::almandine()
                .args(args)
                .args([dir.path("copy.rdb")])
                .run(b"")
                .success();
        }
        assert_loaded(&node, 100);
    }
}

#[test]
fn loads_as_aof_preamble_before_a_torn_tail() {
    const TAIL: &[u8] = b"*2\r\n$4\r\nINCR\r\n$1\r\nn\r\n*2\r\n$4\r\nIN";
    for file in FILES {
        let dir = Directory::new();
        fs::write(dir.path("appendonly.aof"), [file, TAIL].concat()).unwrap();
        let mut node = start(&dir, "yes");
        ok(&mut node.client(), "SET later 1");
        node.restart(&[]);
        assert_loaded(&node, 102);
    }
}

#[test]
fn loads_in_a_full_resync() {
    for (file, mode) in FILES.into_iter().zip(["disabled", "swapdb"]) {
        let node = replica(mode);
        Primary::start_resync_with(&node, file.to_vec()).finish_resync(&node);
        assert_loaded(&node, 100);
    }
}

fn strings(file: impl Read) -> Result<BTreeMap<Vec<u8>, Vec<u8>>, Error> {
    let mut reader = Reader::new(file, &Thresholds::default(), &mut Rng::new(1), Verify::Yes)?;
    let mut strings = BTreeMap::new();
    while let Some(item) = reader.next_item()? {
        if let Item::Entry(entry) = item
            && let Value::String(value) = entry.value
        {
            strings.insert(entry.key.to_vec(), value);
        }
    }
    Ok(strings)
}

#[test]
fn damage_and_truncation_never_yield_other_data() {
    let mut rng = Rng::new(almandine_tests::seed());
    for file in FILES {
        let expected = strings(file).unwrap();
        assert_eq!(expected.len(), 100);
        let mut offsets = Vec::from_iter((0..16).chain(file.len() - 16..file.len()));
        offsets.extend((0..100).map(|_| rng.below(file.len())));
        for at in offsets {
            let (head, tail) = file.split_at(at);
            assert!(strings(head).is_err(), "truncated at {at}");
            assert!(
                strings(head.chain(tail)).unwrap() == expected,
                "split at {at}"
            );
            let mut damaged = file.to_vec();
            damaged[at] ^= 1 << rng.below(8);
            assert!(
                strings(&damaged[..]).ok().is_none_or(|it| it == expected),
                "damaged at {at}"
            );
        }
    }
}
