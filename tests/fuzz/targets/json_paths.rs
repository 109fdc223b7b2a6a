//! JSON paths. Deleting the matches of any accepted path must leave a valid document.
#![no_main]

use almandine_storage::Json;
use almandine_storage::primitives::work::Budget;
use almandine_storage::types::json::{Dialect, Edit, Edits, Error, Evaluator, Lookup, Path};
use libfuzzer_sys::fuzz_target;

fn delete(document: &mut Json, text: &[u8]) -> Result<usize, Error> {
    // Costly paths would otherwise take most of the fuzzer's time.
    let mut evaluator = Evaluator::new(Dialect::Client, Budget::new(1 << 20));
    let mut query = evaluator.on(document);
    let lookup = Lookup::parse(text, Dialect::Client)?;
    let Lookup::Path(path) = lookup else {
        for value in query.read(&lookup)?.iter() {
            assert_eq!(Json::parse(&value.text()), Ok(value.into()));
        }
        return Ok(0);
    };
    let mut matches = query.select(&path)?;
    if path.is_portable() {
        let replayed = query.select(&Path::parse(text, Dialect::Journal).expect("valid"))?;
        let values = matches.iter().map(|found| found.value);
        assert!(values.eq(replayed.iter().map(|found| found.value)));
    }
    matches.retain(|found| !found.is_root());
    let edits = matches.into_iter().map(|found| (found, Edit::Delete));
    Ok(Edits::new(&mut query, edits.collect())?.apply(document))
}

fuzz_target!(|path: &[u8]| {
    let elements = r#"{"a":[1,2.5,null],"b":"some \"text\"","c":true},"#.repeat(25);
    let text = format!(r#"{{"a":[{elements}0],"b":{{}},"c":1}}"#);
    let mut document = Json::parse(text.as_bytes()).expect("valid JSON");
    let count = delete(&mut document, path).unwrap_or(0);
    assert_eq!(count > 0, document.view().text_len() < text.len());
    let again = Json::parse(&document.view().text());
    assert_eq!(again, Ok(document));
});
