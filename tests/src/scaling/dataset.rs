//! Bulk data whose values are derived from their keys.

use std::ops::Range;

use almandine_storage::Rng;

use super::Router;
use crate::cluster::Cluster;

const VALUE_BYTES: usize = 1024;
const BATCH_KEYS: usize = 1024;

/// Incompressible strings of 1 KiB.
#[derive(Debug, Clone, Copy)]
pub struct Dataset {
    prefix: &'static str,
    pub keys: usize,
}

impl Dataset {
    /// Writes keys that start with `prefix`. They are in all slots, unless it has a hash tag.
    #[track_caller]
    pub fn write(cluster: &Cluster, prefix: &'static str, megabytes: usize) -> Dataset {
        let dataset = Dataset {
            prefix,
            keys: (megabytes << 20) / VALUE_BYTES,
        };
        let mut router = Router::new(cluster);
        for batch in dataset.batches() {
            let requests: Vec<_> = batch
                .map(|it| vec![b"SET".to_vec(), dataset.key(it), value(it)])
                .collect();
            router.retry(cluster, &requests);
        }
        dataset
    }

    /// Reads every key from its owner.
    ///
    /// # Panics
    /// If a key is missing or has changed.
    #[track_caller]
    pub fn verify(self, cluster: &Cluster) {
        let mut router = Router::new(cluster);
        for batch in self.batches() {
            let requests: Vec<_> = batch
                .clone()
                .map(|it| vec![b"GET".to_vec(), self.key(it)])
                .collect();
            for (number, reply) in batch.zip(router.retry(cluster, &requests)) {
                assert!(
                    reply.bytes() == Some(&value(number)),
                    "{}:{number} is {reply:?}\n{}",
                    self.prefix,
                    cluster.logs()
                );
            }
        }
    }

    fn batches(self) -> impl Iterator<Item = Range<usize>> {
        (0..self.keys)
            .step_by(BATCH_KEYS)
            .map(move |first| first..self.keys.min(first + BATCH_KEYS))
    }

    fn key(self, number: usize) -> Vec<u8> {
        format!("{}:{number}", self.prefix).into_bytes()
    }
}

fn value(number: usize) -> Vec<u8> {
    let (mut rng, mut value) = (Rng::new(number as u64), Vec::with_capacity(VALUE_BYTES));
    while value.len() < VALUE_BYTES {
        value.extend_from_slice(&rng.bits().to_le_bytes());
    }
    value
}
