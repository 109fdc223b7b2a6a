//! JSON text and CBOR. The text of every accepted document must parse to the same text.
#![no_main]

use almandine_storage::Json;
use libfuzzer_sys::fuzz_target;

fuzz_target!(|input: &[u8]| {
    let results = [Json::parse(input), Json::from_cbor(input)];
    for document in results.into_iter().flatten() {
        let text = document.view().text();
        let again = Json::parse(&text).expect("output is valid JSON");
        assert_eq!(again.view().text(), text);
        assert_eq!(again, document);
    }
});
