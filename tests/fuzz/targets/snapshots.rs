//! RDB files of Redis and Valkey, whether their checksum is right or not.
#![no_main]

mod compressed;
mod memory;

use almandine_storage::formats::rdb::{Reader, Verify};
use almandine_storage::{Rng, Thresholds};
use libfuzzer_sys::fuzz_target;

fuzz_target!(|file: &[u8]| {
    memory::bounded(compressed::unpacked_len(file), || {
        let (limits, mut rng) = (Thresholds::default(), Rng::new(1));
        let Ok(mut reader) = Reader::new(file, &limits, &mut rng, Verify::No) else {
            return;
        };
        while let Ok(Some(_)) = reader.next_item() {}
    });
});
