//! Tests of the entry layout.

use super::*;

#[test]
fn strings_round_trip_in_every_encoding() {
    let samples = [
        "",
        "0",
        "-1",
        "007",
        "+1",
        "9223372036854775807",
        "9223372036854775808",
        "-9223372036854775808",
    ];
    let long = [
        "x".repeat(44),
        "x".repeat(45),
        "x".repeat(1280),
        "x".repeat(1281),
        "x".repeat(100_000),
    ];
    for sample in samples.into_iter().chain(long.iter().map(String::as_str)) {
        for expire_at in [None, Some(77)] {
            let mut entry = Entry::string(b"key", sample.as_bytes(), expire_at, 5);
            entry.set_expire_at(Some(78));
            assert_eq!(
                (entry.expire_at(), entry.key(), entry.access()),
                (Some(78), b"key".as_slice(), 5)
            );
            entry.set_expire_at(None);
            assert_eq!(entry.expire_at(), None);
            let ValueRef::String(value) = entry.value().unwrap() else {
                panic!("expected a string")
            };
            assert_eq!(value.to_vec(), sample.as_bytes());
            let (Value::String(bytes) | Value::Text(bytes) | Value::Edited(bytes)) =
                entry.into_value()
            else {
                panic!("expected a string")
            };
            assert_eq!(bytes, sample.as_bytes());
        }
    }
}

#[test]
fn overwriting_in_place_keeps_key_and_expiry() {
    let mut entry = Entry::string(b"some key", b"abcdefgh", Some(9), 1);
    assert!(
        entry.overwrite(b"ABCDEFGHI") && !entry.overwrite(b"12") && !entry.overwrite(&[b'x'; 100])
    );
    assert_eq!(
        (entry.key(), entry.expire_at()),
        (b"some key".as_slice(), Some(9))
    );
    assert!(matches!(
        entry.value().unwrap(),
        ValueRef::String(StrRef::Bytes(b"ABCDEFGHI"))
    ));
    let mut int = Entry::string(b"k", b"12", None, 0);
    assert!(int.overwrite_int(-5) && !int.overwrite(b"abc"));
    assert!(matches!(
        int.value().unwrap(),
        ValueRef::String(StrRef::Int(-5))
    ));
}

#[test]
fn only_canonical_decimals_are_integers() {
    for (text, expected) in [
        ("0", Some(0)),
        ("-0", None),
        ("00", None),
        ("-", None),
        ("", None),
        ("1a", None),
        ("-7", Some(-7)),
    ] {
        assert_eq!(canonical_int(text.as_bytes()), expected, "{text}");
    }
    assert_eq!(canonical_int(b"-9223372036854775808"), Some(i64::MIN));
    assert_eq!(canonical_int(b"18446744073709551616"), None);
}
