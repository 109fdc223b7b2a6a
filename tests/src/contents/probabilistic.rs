//! Samples of filters and sketches.

use std::num::NonZeroU32;

use almandine_storage::types::probabilistic::{CuckooShape, Grid, Refusal};
use almandine_storage::{Bloom, CountMin, Cuckoo, TDigest, TopK, Value};

use super::file::content_of;
use super::{Contents, KeyState};

/// Returns a small value of each type, and a large one that is saved and migrated in parts.
///
/// # Panics
/// If memory is exhausted.
pub fn filters_and_sketches() -> Contents {
    let mut contents = Contents::new();
    for (name, size) in [("small", 16), ("large", 1 << 18)] {
        for value in values(size).expect("the samples fit in memory") {
            let key = format!("{}:{name}", value.kind().name());
            let (content, expire_at) = (content_of(&value), None);
            contents.insert((0, key.into()), KeyState { content, expire_at });
        }
    }
    contents
}

fn values(size: u32) -> Result<[Value; 5], Refusal> {
    let quota = &|_| true;
    let shape = CuckooShape {
        buckets: size.into(),
        bucket_size: 2,
        iterations: 20,
        expansion: 2,
    };
    let grid = Grid {
        width: size / 8,
        depth: 2,
    };
    let mut bloom = Bloom::new(size.into(), 0.01, NonZeroU32::new(2), quota)?;
    let mut cuckoo = Cuckoo::new(shape, quota)?;
    let mut counts = CountMin::new(grid, quota)?;
    let mut top = TopK::new(3, grid, 0.9, quota)?;
    let mut digest = TDigest::new(size.min(1000) / 4);
    for number in 0..100_u8 {
        bloom.add(&[number], quota)?;
        cuckoo.add(&[number], Cuckoo::LAYERS_MAX, quota)?;
        counts.add(&[number], 1);
        top.add(&[number % 7], 1);
        digest.add(&[number.into()])?;
    }
    Ok([
        Value::Bloom(bloom),
        Value::Cuckoo(cuckoo),
        Value::CountMin(counts),
        Value::TopK(top),
        Value::TDigest(digest),
    ])
}
