//! The datasets and requests. Keys are uniformly random, and values have 16 bytes.

use std::collections::VecDeque;

use almandine_node::actors::shard::messages::BatchBuffers;
use almandine_protocol::{Limits, Parser, write_request};
use almandine_storage::Rng;
use clap::ValueEnum;

use crate::harness::Harness;

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Workload {
    Get,
    Set,
    /// MGET of ten keys.
    Mget,
    /// SET with the replication backlog enabled.
    JournalledSet,
    /// One SET in five requests, in a full LRU cache, beside a blocked client, a WATCH, a tracking client and 20 scripts
    /// a second.
    Disturbed,
}

/// Prepared batches, which are used in rotation.
pub(crate) struct Load {
    pub(crate) batches: VecDeque<BatchBuffers>,
    pub(crate) clients: usize,
    pub(crate) is_disturbed: bool,
}

/// Encodes and parses requests whose arguments are separated by spaces.
pub(crate) fn batch<S: AsRef<str>>(lines: impl IntoIterator<Item = S>) -> BatchBuffers {
    let mut buffers = BatchBuffers::default();
    for line in lines {
        let words: Vec<&[u8]> = line.as_ref().split(' ').map(str::as_bytes).collect();
        write_request(words.into_iter(), &mut buffers.buffer);
    }
    Parser::default()
        .parse(&buffers.buffer, &Limits::default(), &mut buffers.batch)
        .expect("valid requests");
    buffers
}

impl Workload {
    pub(crate) async fn set_up(self, harness: &mut Harness) {
        match self {
            Workload::JournalledSet => harness.node.journal.enable(),
            Workload::Disturbed => {
                for line in [
                    "BLPOP jobs 0",
                    "WATCH key:1",
                    "CONFIG SET maxmemory-policy allkeys-lru",
                ] {
                    harness.call(line).await;
                }
            }
            Workload::Get | Workload::Set | Workload::Mget => {}
        }
    }

    pub(crate) fn prepare(self, keys: usize, pipeline: usize, clients: usize) -> Load {
        let mut rng = Rng::new(pipeline as u64);
        let mut request = || {
            let key = rng.below(keys);
            match self {
                Workload::Set | Workload::JournalledSet => format!("SET key:{key} {key:x>16}"),
                Workload::Disturbed if rng.below(5) == 0 => format!("SET key:{key} {key:x>16}"),
                Workload::Get | Workload::Disturbed => format!("GET key:{key}"),
                Workload::Mget => (0..10).fold("MGET".into(), |line, _| {
                    format!("{line} key:{}", rng.below(keys))
                }),
            }
        };
        let requests = match self {
            Workload::Mget => keys / 10,
            // The SETs must write more keys than the cache holds.
            Workload::Disturbed => keys * 6,
            _ => keys,
        };
        let batches =
            (0..clients + requests / pipeline).map(|_| batch((0..pipeline).map(|_| request())));
        Load {
            batches: batches.collect(),
            clients,
            is_disturbed: self == Workload::Disturbed,
        }
    }

    /// Fails unless the workload did what it describes.
    pub(crate) async fn check(self, harness: &mut Harness) {
        assert_eq!(harness.info(["total_error_replies"]).await, [0.0]);
        if self == Workload::Disturbed {
            let counts = harness
                .info([
                    "total_blocking_keys",
                    "total_watched_keys",
                    "tracking_total_keys",
                ])
                .await;
            assert!(!counts.contains(&0.0), "{counts:?}");
        }
    }
}
