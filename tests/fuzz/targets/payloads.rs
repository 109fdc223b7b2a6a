//! RESTORE payloads. Every accepted value must survive a DUMP and RESTORE round trip.
#![no_main]

mod compressed;
mod memory;

use almandine_storage::formats::rdb::{Compression, Verify, dump, restore};
use almandine_storage::{Rng, Thresholds, Value};
use libfuzzer_sys::fuzz_target;

fuzz_target!(|payload: &[u8]| {
    let (limits, mut rng) = (Thresholds::default(), Rng::new(1));
    let read = memory::bounded(compressed::unpacked_len(payload), || {
        restore(payload, &limits, &mut rng, Verify::No)
    });
    let Ok(value) = read else { return };
    let written = |value: &Value| {
        let mut bytes = Vec::new();
        dump(value.as_value_ref(), Compression::None, &mut bytes);
        bytes
    };
    let first = written(&value);
    let again =
        restore(&first, &limits, &mut rng, Verify::Yes).expect("a dumped value can be restored");
    assert_eq!(again.kind(), value.kind());
    // The first round trip may change the value's encoding, but the second must not. Only the lengths of the payloads
    // are compared, because hash tables are dumped in arbitrary order.
    let second = written(&again);
    let last =
        restore(&second, &limits, &mut rng, Verify::Yes).expect("a dumped value can be restored");
    assert_eq!(written(&last).len(), second.len());
});
