//! The resident size follows the data.

use std::time::{Duration, Instant};

use almandine_storage::Rng;
use almandine_tests::process::ServerProcess;
use almandine_tests::seed;

use super::{figure, ok, peak_resident, reply, scale, send, start};
use crate::fixture::{port, run};

const TYPES: usize = 9;

/// Returns a request that stores `text` in a value of one of the types.
fn store(kind: usize, key: &str, text: &str) -> String {
    match kind {
        0 => format!("SET {key} {text}"),
        1 => format!("HSET {key} field {text}"),
        2 => format!("RPUSH {key} {text}"),
        3 => format!("SADD {key} {text}"),
        4 => format!("ZADD {key} 1 {text}"),
        5 => format!("XADD {key} * field {text}"),
        6 => format!("ARSET {key} 0 {text}"),
        7 => format!("FT.SUGADD {key} text 1 PAYLOAD {text}"),
        _ => format!("JSON.SET {key} $ [\"{text}\"]"),
    }
}

fn waste(node: &ServerProcess) -> u64 {
    node.resident_bytes()
        .saturating_sub(figure(node, "used_memory"))
}

#[test]
fn memory_is_compacted_when_that_is_enabled_or_requested() {
    const KEYS: usize = 160_000;
    for trigger in ["CONFIG SET activedefrag yes", "MEMORY PURGE"] {
        let node = start("--activedefrag no --enable-debug-command yes");
        ok(&node, "FT.CREATE index SCHEMA field TAG");
        let empty = waste(&node);
        let padding = "x".repeat(900);
        let mut rng = Rng::new(seed());
        send(
            &node,
            (0..KEYS).map(|key| store(key % TYPES, &key.to_string(), &format!("{key}{padding}"))),
        );
        send(
            &node,
            (0..KEYS)
                .filter(|_| rng.below(10) > 0)
                .map(|key| format!("DEL {key}")),
        );
        let contents = || {
            ["DEBUG DIGEST", "FT.SEARCH index @field:{12*} SORTBY field"]
                .map(|line| ok(&node, line))
        };
        let before = contents();
        assert!(waste(&node) > empty + (120 << 20));
        assert_eq!(figure(&node, "active_defrag_hits"), 0);
        ok(&node, trigger);
        node.wait("compaction", |_| waste(&node) < empty + (40 << 20));
        assert_eq!(contents(), before);
    }
}

#[test]
#[ignore = "needs the time of the nightly job"]
fn resident_memory_stays_near_the_limit_while_sizes_types_and_ttls_shift() {
    let limit = scale("SOAK_MAXMEMORY_MIB", 128) << 20;
    let end = Instant::now() + Duration::from_secs(60 * scale("SOAK_MINUTES", 0));
    let args = format!("--maxmemory {limit} --maxmemory-policy allkeys-lru");
    let mut primary = start(&args);
    primary.allow_lost_links();
    let replica = start(&format!("{args} --replicaof 127.0.0.1 {}", port(&primary)));
    primary.wait("the replica", |_| {
        ok(&primary, "WAIT 1 100").integer() == Some(1)
    });
    let nodes = [&primary, &replica];
    // The rules are for gigabytes, next to which the code and the buffers of a node are small.
    let fixed = if limit < 1 << 30 { 96 << 20 } else { 0 };
    let mut rng = Rng::new(seed());
    let mut hot = Vec::new();
    for phase in (0..).take_while(|phase| *phase < 4 || Instant::now() < end) {
        let size = [500, 2000, 8000, 1000, 30_000, 200, 4000][phase % 7];
        let kind = rng.below(TYPES);
        let ttl = [None, None, Some(5), Some(60)][rng.below(4)];
        let text = "x".repeat(size + size / 2);
        let keys = limit as usize / (size + 300);
        for batch in 0..keys / 100 {
            let mut lines = Vec::new();
            for number in 0..100 {
                let key = format!("{phase}:{batch}:{number}");
                lines.push(store(kind, &key, &text[rng.below(size / 2)..]));
                // A tenth of the keys stays in use, and pins its pages.
                match ttl {
                    _ if number % 10 == 0 => hot.push(key),
                    Some(seconds) => lines.push(format!("EXPIRE {key} {seconds}")),
                    None => {}
                }
            }
            let touched = hot.iter().skip(batch % (keys / 400)).step_by(keys / 400);
            lines.push(touched.fold("TOUCH none".to_owned(), |line, key| line + " " + key));
            lines.push("WAIT 1 0".to_owned());
            send(&primary, lines.into_iter());
            if batch == keys / 200 {
                // The last one may still be running.
                reply(nodes[phase % 2], "BGSAVE");
            }
        }
        hot.retain(|_| rng.below(3) > 0);
        let mib = nodes.map(|node| {
            [
                figure(node, "used_memory"),
                node.resident_bytes(),
                peak_resident(node),
            ]
            .map(|bytes| bytes >> 20)
        });
        eprintln!("type {kind}, {size} bytes, TTL {ttl:?}: used, resident and peak MiB {mib:?}");
    }
    for node in nodes {
        assert!(peak_resident(node) <= limit * 3 / 2 + fixed);
        node.wait("a smaller resident size", |_| {
            node.resident_bytes() <= limit * 5 / 4 + fixed
        });
    }
    eprintln!("{}", run(port(&primary), "verify").success());
}
