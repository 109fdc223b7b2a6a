//! Bulk data whose values are derived from their keys.

use std::ops::Range;

use almandine_storage::Rng;

use super::Router;
use crate::cluster::Cluster;

const BATCH_BYTES: usize = 512 << 10;

/// Incompressible strings of equal length.
#[derive(Debug, Clone, Copy)]
pub struct Dataset {
    prefix: &'static str,
    value_bytes: usize,
    pub keys: usize,
}

impl Dataset {
    /// Writes values of 1 KiB to keys that start with `prefix`. They are in all slots, unless it has a hash tag.
    #[track_caller]
    pub fn write(cluster: &Cluster, prefix: &'static str, megabytes: usize) -> Dataset {
        Dataset::write_sized(cluster, prefix, megabytes, 1024)
    }

    #[track_caller]
    pub(crate) fn write_sized(
        cluster: &Cluster,
        prefix: &'static str,
        megabytes: usize,
        value_bytes: usize,
    ) -> Dataset {
        let dataset = Dataset {
            value_bytes,
            prefix,
            keys: (megabytes << 20) / value_bytes,
        };
        let mut router = Router::for_checks(cluster);
        for batch in dataset.batches() {
            let requests: Vec<_> = batch
                .map(|it| vec![b"SET".to_vec(), dataset.key(it), value(it, value_bytes)])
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
        let mut router = Router::for_checks(cluster);
        for batch in self.batches() {
            let requests: Vec<_> = batch
                .clone()
                .map(|it| vec![b"GET".to_vec(), self.key(it)])
                .collect();
            for (number, reply) in batch.zip(router.retry(cluster, &requests)) {
                assert!(
                    reply.bytes() == Some(&value(number, self.value_bytes)),
                    "{}:{number} is {reply:?}\n{}",
                    self.prefix,
                    cluster.logs()
                );
            }
        }
    }

    fn batches(self) -> impl Iterator<Item = Range<usize>> {
        let size = BATCH_BYTES.div_ceil(self.value_bytes);
        (0..self.keys)
            .step_by(size)
            .map(move |first| first..self.keys.min(first + size))
    }

    fn key(self, number: usize) -> Vec<u8> {
        format!("{}:{number}", self.prefix).into_bytes()
    }
}

fn value(number: usize, value_bytes: usize) -> Vec<u8> {
    let (mut rng, mut value) = (Rng::new(number as u64), Vec::with_capacity(value_bytes));
    while value.len() < value_bytes {
        value.extend_from_slice(&rng.bits().to_le_bytes());
    }
    value.truncate(value_bytes);
    value
}
