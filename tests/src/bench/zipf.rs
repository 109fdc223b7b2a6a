//! Keys of unequal popularity.

use almandine_storage::Rng;

/// The default of YCSB.
const EXPONENT: f64 = 0.99;

/// The cumulative weights of the keys, most popular first.
pub(super) struct Zipf(Vec<f64>);

impl Zipf {
    pub(super) fn new(keys: usize) -> Zipf {
        Zipf(
            (1..=keys)
                .scan(0.0, |sum, rank| {
                    *sum += (rank as f64).powf(-EXPONENT);
                    Some(*sum)
                })
                .collect(),
        )
    }

    pub(super) fn rank(&self, rng: &mut Rng) -> usize {
        let point = rng.bits() as f64 / u64::MAX as f64 * self.0[self.0.len() - 1];
        self.0.partition_point(|weight| *weight < point)
    }
}
