//! JSON documents agree with `serde_json`, and stay within their memory target.

use std::rc::Rc;

use almandine_storage::formats::rdb::{Verify, restore};
use almandine_storage::primitives::work::Budget;
use almandine_storage::types::json::{
    Dialect, Edit, Edits, Error, Evaluator, Lookup, Number, Path,
};
use almandine_storage::{Json, Rng, Thresholds};
use serde_json::{Value, json};

use crate::allocations::{allocated, peak_of};
use crate::{FuzzRng, inputs};

fn parse(text: &str) -> Json {
    Json::parse(text.as_bytes()).expect("valid JSON")
}

fn to_model(document: &Json) -> Value {
    serde_json::from_slice(&document.view().text()).expect("valid output")
}

fn random_name(rng: &mut FuzzRng) -> String {
    (0..rng.below(5))
        .map(|_| rng.one_of(&["a", "b", "\"", "\\", "\n", "\x01", "é", "😀", "]", ",", ":"]))
        .collect()
}

/// Returns a value with about `size` parts.
fn random_value(rng: &mut FuzzRng, size: usize) -> Value {
    let count = match rng.below(2) {
        0 => size,
        _ => rng.below(size.min(6) + 1),
    };
    let child = |rng: &mut FuzzRng| random_value(rng, size / (count + 1));
    match rng.below(if size > 0 { 2 } else { 8 }) {
        0 => (0..count).map(|_| child(rng)).collect(),
        1 => (0..count).map(|_| (random_name(rng), child(rng))).collect(),
        2 => json!([None, Some(true), Some(false)][rng.below(3)]),
        3 => json!(rng.0.bits()),
        4 => json!(rng.0.bits() as i64 >> rng.below(64)),
        5 => json!(rng.below(4000) as f64 / 8.0 - 100.0),
        6 if rng.below(4) == 0 => json!("x".repeat(990 + rng.below(50))),
        _ => json!(random_name(rng)),
    }
}

fn damage(bytes: &mut Vec<u8>, replacement: Vec<u8>, rng: &mut FuzzRng) {
    let start = rng.below(bytes.len());
    bytes.splice(start..start + rng.below(2), replacement);
}

fn evaluator() -> Evaluator {
    Evaluator::new(Dialect::Client, Budget::default())
}

fn plan(document: &Json, path: &[u8], dialect: Dialect, edit: &Edit) -> Edits {
    let mut evaluator = evaluator();
    let mut query = evaluator.on(document);
    let matches = Path::parse(path, dialect)
        .and_then(|path| query.select(&path))
        .expect("a valid path");
    let plan = matches.into_iter().map(|found| (found, edit.clone()));
    Edits::new(&mut query, plan.collect()).expect("a small change")
}

fn edit(document: &mut Json, path: &str, edit: Edit) {
    plan(document, path.as_bytes(), Dialect::Client, &edit).apply(document);
}

#[test]
fn many_edits_at_once_equal_one_at_a_time() {
    for seed in inputs(200) {
        let mut rng = FuzzRng::new(seed);
        let mut document =
            parse(&random_value(&mut rng, [8, 100, 600][seed as usize % 3]).to_string());
        let operand = Rc::new(parse(
            &random_value(&mut rng, seed as usize % 4).to_string(),
        ));
        let change = &[
            Edit::Delete,
            Edit::Clear,
            Edit::Set(operand.clone()),
            Edit::Merge(operand),
        ][rng.below(4)];
        let path = rng.one_of(&[
            "$.*",
            "$..*",
            "$..[::2]",
            "$..[?@>0]",
            "$.*.*.*",
            "$..[?length(@)<3]",
        ]);
        let (edits, mut expected) = (
            plan(&document, path.as_bytes(), Dialect::Client, change),
            document.clone(),
        );
        for (path, _) in edits.with_paths(&document) {
            plan(
                &expected,
                &path.expect("a short path"),
                Dialect::Journal,
                change,
            )
            .apply(&mut expected);
        }
        edits.apply(&mut document);
        assert!(
            document.view().text() == expected.view().text(),
            "seed {seed}"
        );
        assert_eq!(
            document.view().count(),
            document.view().values().count(),
            "seed {seed}"
        );
        assert!(
            parse(&to_model(&document).to_string()) == document,
            "seed {seed}"
        );
    }
}

/// Replicas of different releases compare their documents as text.
#[test]
fn floats_are_stored_as_the_standard_library_prints_them() {
    for seed in inputs(200_000) {
        let mut rng = FuzzRng::new(seed);
        let (bits, digits) = (rng.0.bits(), rng.below(20));
        let text = match seed % 4 {
            0 => format!("{:e}", f64::from_bits(bits)),
            1 => format!("{:e}", f64::from(f32::from_bits(bits as u32))),
            2 => format!(
                "{:e}",
                (bits >> rng.below(64)) as f64 / (1_u64 << rng.below(40)) as f64
            ),
            _ => format!(
                "{:.*}",
                1 + digits,
                bits as i64 as f64 / 10_f64.powi(rng.below(30) as i32)
            ),
        };
        if let Some(number) = Number::float(text.parse().expect("a float")) {
            assert_eq!(
                parse(&text).view().text(),
                number.to_string().as_bytes(),
                "seed {seed}: {text}"
            );
        }
    }
}

#[test]
fn parser_agrees_with_serde_json() {
    for seed in inputs(3000) {
        let mut rng = FuzzRng::new(seed);
        let value = random_value(&mut rng, 6);
        let text = format!("{value:#}").replace('😀', "\\uD83D\\ude00");
        assert_eq!(
            parse(&text).view().text(),
            value.to_string().as_bytes(),
            "seed {seed}"
        );
        let mut text = text.into_bytes();
        damage(
            &mut text,
            rng.word(b"[]{},:\"\\u0-.eE \x01\xff", 3),
            &mut rng,
        );
        let expected = serde_json::from_slice::<Value>(&text);
        let found = Json::parse(&text);
        assert_eq!(found.is_ok(), expected.is_ok(), "seed {seed}");
        if let Ok(found) = found {
            assert_eq!(Json::parse(&found.view().text()), Ok(found), "seed {seed}");
        }
    }
}

/// Makes a random change at or below `model`, extends `path` to it, and returns the equivalent edit.
fn change_model(model: &mut Value, path: &mut String, rng: &mut FuzzRng) -> Edit {
    let size = [0, 0, 3, 40][rng.below(4)];
    let (new, choice) = (random_value(rng, size), rng.below(8));
    let operand = parse(&new.to_string());
    match model {
        Value::Array(elements) if choice < 2 || elements.is_empty() => {
            let (at, count) = (rng.below(elements.len() + 1), 1 + rng.below(4));
            elements.splice(at..at, vec![new; count]);
            Edit::Insert(at, Rc::new(vec![operand; count]))
        }
        Value::Array(elements) if rng.below(30) == 0 => {
            let margin = elements.len() / 3 + 1;
            let kept = rng.below(margin)..elements.len() - rng.below(margin);
            *elements = elements.drain(kept.clone()).collect();
            Edit::Trim(kept)
        }
        Value::Array(elements) => {
            let at = rng.below(elements.len());
            *path += &format!("[{at}]");
            if choice < 4 {
                elements.remove(at);
                return Edit::Delete;
            }
            change_model(&mut elements[at], path, rng)
        }
        Value::Object(members) if choice < 2 || members.is_empty() => {
            let name = rng.0.bits().to_string();
            members.insert(name.clone(), new);
            Edit::AddMember(json!(name).to_string().into_bytes().into(), operand.into())
        }
        Value::Object(members) => {
            let name = members
                .keys()
                .nth(rng.below(members.len()))
                .expect("a member")
                .clone();
            *path += &format!("['{}']", name.replace('\\', "\\\\"));
            if choice < 4 {
                members.remove(&name);
                return Edit::Delete;
            }
            change_model(&mut members[&name], path, rng)
        }
        _ => {
            *model = new;
            Edit::Set(operand.into())
        }
    }
}

#[test]
fn edits_agree_with_a_model() {
    for seed in inputs(30) {
        let mut rng = FuzzRng::new(seed);
        let mut model = random_value(&mut rng, [1, 40, 1500][seed as usize % 3]);
        let mut document = parse(&model.to_string());
        for _ in 0..200 {
            let mut path = "$".to_owned();
            let change = change_model(&mut model, &mut path, &mut rng);
            edit(&mut document, &path, change);
        }
        assert!(to_model(&document) == model, "seed {seed}");
        // This looks up every member in the index.
        assert!(parse(&model.to_string()) == document, "seed {seed}");
        let (text, mut parts) = (document.view().text(), Vec::new());
        while parts.len() < text.len() {
            let end = text.len().min(parts.len() + rng.below(200));
            document.view().write(parts.len()..end, &mut parts);
        }
        assert!(parts == *text, "seed {seed}");
    }
}

#[test]
fn matches_of_damaged_paths_are_at_their_locations() {
    let paths = [
        "$..[?(@.a>1||(@[0]!=$.b&&@))]",
        "..['a',\"é\"].*",
        "$.*[-2:9:2]",
        "*[0,-1]..*",
        "$..[?!(length(@) * 2 in [0,{'a':4}])]",
        "$.*[?match(@,'a|\\u00e9'),::-1]",
        "$..*.keys().append(-$.a).last()",
    ];
    let mut count = 0;
    for seed in inputs(3000) {
        let mut rng = FuzzRng::new(seed);
        let mut text = rng.one_of(&paths).as_bytes().to_vec();
        damage(&mut text, rng.word(b"$@.*[]()?:,'\"\\-09a =<", 3), &mut rng);
        let Ok(lookup) = Lookup::parse(&text, Dialect::Client) else {
            continue;
        };
        let (document, mut evaluator) =
            (parse(&random_value(&mut rng, 30).to_string()), evaluator());
        let mut query = evaluator.on(&document);
        query.read(&lookup).expect("little work");
        let Lookup::Path(path) = lookup else { continue };
        for found in query.select(&path).expect("little work") {
            let edits = Edits::new(&mut query, vec![(found, Edit::Clear)]).expect("a small change");
            let location = edits
                .with_paths(&document)
                .find_map(|(path, _)| path)
                .expect("a short path");
            let located = Path::parse(&location, Dialect::Journal).and_then(|it| query.select(&it));
            assert_eq!(
                located.map(|it| it[0].value),
                Ok(found.value),
                "seed {seed}"
            );
            count += 1;
        }
    }
    assert!(count > 0, "nothing has matched");
}

#[test]
fn expensive_paths_are_refused() {
    let document = parse(&format!(
        "{}\"{}\"{}",
        "[".repeat(127),
        "x".repeat(2000),
        "]".repeat(127)
    ));
    let select = |path: &str| {
        let path = Path::parse(path.as_bytes(), Dialect::Client)?;
        Ok(evaluator().on(&document).select(&path)?.len())
    };
    assert_eq!(select("$..*"), Ok(127));
    for (path, error) in [
        ("..*".repeat(9), Error::Exhausted),
        ("[0,0]".repeat(99), Error::Exhausted),
        ("[?@".repeat(99), Error::PathTooDeep),
        ("a".repeat(200_000), Error::PathTooLong),
        (format!("..{}", "[?@]".repeat(9999)), Error::PathTooDeep),
        ("..[?@=~'(x{999}){999}']".to_owned(), Error::PatternTooLarge),
    ] {
        assert_eq!(select(&path), Err(error), "{path:.40}");
    }
}

fn cbor(value: &Value) -> Vec<u8> {
    let head = |major: u8, argument: u64| match u8::try_from(argument) {
        Ok(small @ 0..24) if major < 7 => vec![major << 5 | small],
        _ => [&[major << 5 | 27][..], &argument.to_be_bytes()].concat(),
    };
    match value {
        Value::Null => vec![0xf6],
        Value::Bool(value) => vec![0xf4 + u8::from(*value)],
        Value::Number(number) => match (number.as_u64(), number.as_i64()) {
            (Some(number), _) => head(0, number),
            (_, Some(number)) => head(1, !number as u64),
            _ => head(7, number.as_f64().expect("a float").to_bits()),
        },
        Value::String(text) => [head(3, text.len() as u64), text.clone().into()].concat(),
        Value::Array(all) => [
            head(4, all.len() as u64),
            all.iter().flat_map(cbor).collect(),
        ]
        .concat(),
        Value::Object(all) => {
            let members = all
                .iter()
                .flat_map(|(name, value)| [cbor(&json!(name)), cbor(value)]);
            [head(5, all.len() as u64), members.flatten().collect()].concat()
        }
    }
}

#[test]
fn cbor_is_decoded_or_refused() {
    for seed in inputs(2000) {
        let mut rng = FuzzRng::new(seed);
        let value = random_value(&mut rng, 6);
        let mut bytes = cbor(&value);
        assert_eq!(
            Json::from_cbor(&bytes).as_ref().map(to_model),
            Ok(value),
            "seed {seed}"
        );
        assert!(
            Json::from_cbor(&bytes[..rng.below(bytes.len())]).is_err(),
            "seed {seed}"
        );
        damage(&mut bytes, rng.bytes(3), &mut rng);
        let peak = peak_of(|| drop(Json::from_cbor(&bytes).as_ref().map(to_model)));
        assert!(peak < 1 << 20, "seed {seed}");
    }
    assert_eq!(Json::from_cbor(&[0x81; 99_999]), Err(Error::TooDeep));
}

#[test]
fn every_rdb_encoding_is_read() {
    let encodings: [(u8, &[u8], &str); 11] = [
        (
            0,
            b"\x02\x20\x02\x01\x02\x40\x80\x05\x01a\x02\x02\x05\x01b",
            r#"{"a":"b"}"#,
        ),
        (
            0,
            b"\x02\x40\x40\x02\x03\x02\x01\x02\x08\x02\x07\x02\x10\x05\x011",
            "[null,7,true]",
        ),
        (0, b"\x02\x04\x04\0\0\0\0\0\0\xf8\x3f", "1.5"),
        (2, b"\x05\x02[]\x02\x00", "[]"),
        (2, b"\x05\x02[]\x02\x01\x05\x01a\x05\x01b", "[]"),
        (3, b"\x05\x03[1]", "[1]"),
        (4, b"\x05\x07\xd8\x45\x44\x01\x00\xfe\xff", "[1,65534]"),
        (4, b"\x05\x07\xd8\x4d\x44\x01\x00\xfe\xff", "[1,-2]"),
        (
            4,
            b"\x05\x07\xd8\x54\x44\x00\xc4\x01\x00",
            "[-4.0,5.960464477539063e-8]",
        ),
        (4, b"\x05\x08\xda\0\x01\0\0\x42\xc0\x3f", "[1.5]"),
        (4, b"\x05\x07\x9f\xfa\x47\xc3\x50\x00\xff", "[100000.0]"),
    ];
    // The type byte and module ID; the END opcode, RDB version and checksum.
    let (head, tail) = (
        b"\x07\x81\x45\xe2\x52\x38\xdf\x91\x2c",
        b"\0\x09\0\0\0\0\0\0\0\0\0",
    );
    for (version, items, expected) in encodings {
        let payload = [head, &[version][..], items, tail].concat();
        match restore(
            &payload,
            &Thresholds::default(),
            &mut Rng::new(1),
            Verify::No,
        ) {
            Ok(almandine_storage::Value::Json(found)) => assert_eq!(found, parse(expected)),
            other => panic!("{expected}: {other:?}"),
        }
    }
}

#[test]
fn memory_stays_below_twice_the_text_while_an_object_grows_and_shrinks() {
    let before = allocated();
    let check = |document: &Json| {
        let (used, view) = ((allocated() - before) as usize, document.view());
        assert_eq!(view.memory(), used);
        assert!(
            used <= 2 * view.text_len(),
            "{used} bytes for {}",
            view.text_len()
        );
    };
    let mut document = parse("{}");
    for n in 0..4000 {
        edit(
            &mut document,
            "$",
            Edit::Merge(parse(&format!("{{\"key{n}\":1}}")).into()),
        );
        check(&document);
    }
    for n in 0..4000 {
        edit(&mut document, &format!("key{}", n * 7 % 4000), Edit::Delete);
        check(&document);
    }
    assert!(document.view().is_empty_container());
}

#[test]
fn a_change_does_not_copy_the_document() {
    let mut document = parse(&format!("[{}0]", "{\"a\":[1,2,3]},".repeat(80_000)));
    for path in ["$[0]", "$[40000].a[1]", "$[-1]"] {
        let peak = peak_of(|| edit(&mut document, path, Edit::Delete));
        assert!(peak < 16 << 10, "{path}: {peak} bytes");
    }
}
