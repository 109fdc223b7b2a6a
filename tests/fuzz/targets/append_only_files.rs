//! Append-only files and their manifests.
#![no_main]

mod memory;

use almandine_storage::formats::aof::{Manifest, RequestReader, contains_request};
use libfuzzer_sys::fuzz_target;

fuzz_target!(|file: &[u8]| {
    memory::bounded(file.len(), || {
        let mut requests = RequestReader::new(file, 0);
        // The outer `Err` is a read error, and the inner one the end of the file.
        while let Ok(Ok(unit)) = requests.next_command_or_transaction() {
            assert!(unit.requests().all(|request| !request.is_empty()));
        }
        // The result does not matter, but the call must not panic.
        contains_request(file, |_| true);
        if let Ok(manifest) = Manifest::parse(file) {
            let again = Manifest::parse(manifest.to_text().as_bytes());
            assert_eq!(
                again.expect("a printed manifest parses").to_text(),
                manifest.to_text()
            );
        }
    });
});
