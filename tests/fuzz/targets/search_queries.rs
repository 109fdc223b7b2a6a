//! Search commands, one argument per line. Whatever is accepted must run without a panic and yield valid RESP.
#![no_main]

use std::task::Poll;
use std::time::{Duration, Instant};

use almandine_protocol::Version;
use almandine_search::{Indexes, Operation, Request, Source, Turn};
use almandine_storage::{Db, Json, Layout, Value};
use libfuzzer_sys::fuzz_target;

const SCHEMA: &str = "FT.CREATE i ON JSON SCHEMA t TEXT g TAG INDEXMISSING n NUMERIC p GEO v VECTOR HNSW 6 TYPE INT8 DIM 2 DISTANCE_METRIC L2";
const DOCUMENT: &[u8] = br#"{"t":["x y z","dogs"],"g":["x","y"],"n":[1,2],"p":"1,2","v":[1,2]}"#;

fuzz_target!(|input: &[u8]| {
    let (mut indexes, mut db) = (Indexes::new(|| 0), Db::new(Layout::ByHash, 0));
    db.insert(
        b"k",
        Value::Json(Json::parse(DOCUMENT).expect("valid JSON")),
        None,
    );
    let schema = Vec::from_iter(SCHEMA.split(' ').map(Vec::from));
    indexes
        .apply(&schema, Source::Client)
        .expect("a valid schema");
    for operation in [
        Operation::Search,
        Operation::Aggregate,
        Operation::Hybrid,
        Operation::Explain,
    ] {
        for dialect in [b"1", b"2"] {
            let lines = [b"i\n", input, b"\nPARAMS\n2\nx\n12\nDIALECT\n", dialect].concat();
            let words = lines.split(|it| *it == b'\n').map(Vec::from).collect();
            let request = Request {
                operation,
                words,
                timeout: Duration::ZERO,
                results_max: 1_000_000,
                shards: None,
            };
            let Ok(mut task) = indexes.start(request, Version::Resp3, 1) else {
                continue;
            };
            let turn = Turn {
                db: &mut db,
                now_ms: 0,
                until: Instant::now() + Duration::from_secs(1),
                memory: 1 << 24,
            };
            if let Poll::Ready(Ok(reply)) = indexes.run(&mut task, turn) {
                assert!(
                    matches!(almandine_protocol::decode(&reply[0]), Ok(Some((_, length))) if length == reply[0].len())
                );
            }
        }
    }
});
