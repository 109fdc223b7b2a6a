//! Append-only files and their manifests.
#![no_main]

mod memory;

use almandine_storage::aof::{Manifest, Requests, holds_request};
use libfuzzer_sys::fuzz_target;

fuzz_target!(|file: &[u8]| {
    memory::bounded(file.len(), || {
        let mut requests = Requests::new(file, 0);
        while let Ok(Ok(unit)) = requests.next_unit() {
            assert!(unit.requests().all(|request| !request.is_empty()));
        }
        holds_request(file);
        if let Ok(manifest) = Manifest::parse(file) {
            let again = Manifest::parse(manifest.print().as_bytes());
            assert_eq!(
                again.expect("a printed manifest parses").print(),
                manifest.print()
            );
        }
    });
});
