//! JSON paths. Deleting the matches of any accepted path must leave a valid document.
#![no_main]

use almandine_storage::Json;
use almandine_storage::json::{Budget, Edit, Edits, Error, Path};
use libfuzzer_sys::fuzz_target;

fn delete(document: &mut Json, path: &[u8]) -> Result<usize, Error> {
    let mut budget = Budget::default();
    let mut matches = Path::parse(path)?.select(document, &mut budget)?;
    matches.retain(|found| !found.location.is_empty());
    let edits = matches.into_iter().map(|found| (found, Edit::Delete));
    Ok(Edits::new(document, edits.collect(), &mut budget)?.apply(document))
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
