//! Files written by other servers: legacy encodings, auxiliary opcodes and unsupported data.

use super::super::ziplist::tests::ziplist;
use super::super::{
    Compression, Encoder, Item, LoadChecks, Reader, Verify, Versions, crc64, restore,
};
use super::{Model, contents, load, model};
use crate::{Listpack, Rng, Thresholds, Value};

/// Wraps `body` in a header, an EOF opcode and a checksum.
fn raw(version: &str, body: &[&[u8]]) -> Vec<u8> {
    let mut bytes = [version.as_bytes(), &body.concat()[..], &[255]].concat();
    let sum = crc64::checksum(&bytes);
    bytes.extend_from_slice(&sum.to_le_bytes());
    bytes
}

fn string(bytes: &[u8]) -> Vec<u8> {
    let mut out = Vec::new();
    Encoder::new(Compression::None).bytes(bytes, &mut out);
    out
}

#[test]
fn reads_legacy_encodings() {
    let pairs = ziplist(&[b"f", b"1", b"g", b"text"]);
    let scores = ziplist(&[b"m", b"1", b"n", b"2.5"]);
    let zipmap = b"\x01\x01f\x01\x00v\xff";
    let body = [
        &[253, 1, 0, 0, 0, 1][..],
        b"\x04list\x02\x01a\xc0\x07",
        &[14],
        b"\x05lists\x02",
        &string(&ziplist(&[b"a", b"1"])),
        &string(&ziplist(&[b"b"])),
        &[10],
        b"\x04zips",
        &string(&ziplist(&[&b"a"[..]; 300])),
        &[13],
        b"\x04hash",
        &string(&pairs),
        &[9],
        b"\x03map",
        &string(zipmap),
        &[12],
        b"\x04zset",
        &string(&scores),
        &[3],
        b"\x05zsets\x04\x01a\xff\x01b\xfe\x01c\x042.50\x01d\x02-7",
        &[20],
        b"\x03set\x0a\x0a\0\0\0\x01\0\x81x\x02\xff",
        &[20],
        b"\x05empty\x07\x07\0\0\0\0\0\xff",
    ];
    let (dbs, _) = load(&raw("REDIS0009", &body)[..], Verify::Yes).expect("valid RDB file");
    let all = contents(&dbs[0]);
    for (key, model, encoding) in expected_legacy_values() {
        assert_eq!(all[key.as_bytes()].0, (model, encoding), "{key}");
    }
    assert_eq!(all[&b"list"[..]].1, Some(1000));
    assert_eq!(all.len(), 8, "the empty set is skipped");
}

fn expected_legacy_values() -> Vec<(&'static str, Model, &'static str)> {
    let list = |elements: &[&[u8]]| Model::List(elements.iter().map(|e| e.to_vec()).collect());
    let hash = |pairs: &[(&str, &str)]| {
        let pairs = pairs
            .iter()
            .map(|(f, v)| (f.as_bytes().to_vec(), v.as_bytes().to_vec()));
        Model::Hash(pairs.collect())
    };
    let zset = |members: &[(&str, f64)]| {
        Model::Zset(
            members
                .iter()
                .map(|(m, s)| (m.as_bytes().to_vec(), *s))
                .collect(),
        )
    };
    vec![
        ("list", list(&[b"a", b"7"]), "listpack"),
        ("lists", list(&[b"a", b"1", b"b"]), "quicklist"),
        ("zips", list(&[&b"a"[..]; 300]), "listpack"),
        ("hash", hash(&[("f", "1"), ("g", "text")]), "listpack"),
        ("map", hash(&[("f", "v")]), "listpack"),
        ("zset", zset(&[("m", 1.0), ("n", 2.5)]), "listpack"),
        (
            "zsets",
            zset(&[
                ("a", f64::NEG_INFINITY),
                ("d", -7.0),
                ("c", 2.5),
                ("b", f64::INFINITY),
            ]),
            "listpack",
        ),
        ("set", Model::Set(vec![b"x".to_vec()]), "listpack"),
    ]
}

#[test]
fn reads_headers_and_auxiliary_opcodes() {
    let slots = b"\xf4\x05\x02\x01".as_slice();
    let key = b"\xfe\x02\xfb\x01\x00\xf9\x07\x00\x01k\x01v".as_slice();
    let redis = (9..=17).map(|number| format!("REDIS{number:04}"));
    let valkey = (80..=82).map(|number| format!("VALKEY{number:03}"));
    for version in redis.chain(valkey) {
        let bytes = raw(&version, &[b"\xfa\x01a\x01b", key, slots]);
        let (dbs, items) = load(&bytes[..], Verify::Yes).expect(&version);
        assert_eq!(dbs[2].len(), 1);
        assert_eq!(items.len(), 2, "{items:?}");
        assert_eq!(items[1], "Sizes { db: 2, keys: 1, expiring: 0 }");
    }
    let old = [&b"REDIS0003\x00\x01k\x01v\xff"[..]].concat();
    assert_eq!(
        load(&old[..], Verify::Yes)
            .expect("version 3 has no checksum")
            .0[0]
            .len(),
        1
    );
}

#[test]
fn opcodes_depend_on_server_family() {
    let key = b"\x00\x01k\x01v".as_slice();
    let import = b"\xf3\x03job\x02\x01\x02\x0a\x0b".as_slice();
    let (_, items) =
        load(&raw("VALKEY080", &[import, key])[..], Verify::Yes).expect("load slot import");
    assert!(items[0].contains("ranges: [(1, 2), (10, 11)]"), "{items:?}");
    // One module with an item of every kind, and one with none.
    let module_data = b"\x01\x05\x02\x06\x03ffff\x04dddddddd\x05\x01s\x00";
    let metadata = [b"\xf3\x02meta".as_slice(), module_data, b"none\x00"].concat();
    let body = [&metadata, key, b"\xf1\x00\x01l\x01v"];
    let (dbs, items) =
        load(&raw("REDIS0017", &body)[..], Verify::Yes).expect("load module metadata");
    assert_eq!(dbs[0].len(), 2);
    assert_eq!(items, ["Dropped(Dropped { metadata: 1 })"]);
    let command = b"\xf2*1\r\n$8\r\nFLUSHALL\r\n".as_slice();
    let refused = load(&raw("VALKEY081", &[command])[..], Verify::Yes)
        .expect_err("embedded commands are unsupported");
    assert!(refused.to_string().contains("an embedded command"));
}

/// The payloads come from Redis 8.10.2 and Valkey 9.1.2.
#[test]
fn reads_newer_hash_encodings() {
    let expected = [("alpha", "1"), ("b", "two"), ("cc", "xxxxxxxxxx")];
    let compact = b"\x1d\x00\x15\x15\x00\x00\x00\x03\x00\x81b\x02\x82cc\x03\x85alpha\x06\xff\x1c\x1c\x00\x00\x00\
        \x04\x00\x00\x01\x83two\x04\x8axxxxxxxxxx\x0b\x01\x01\xff\x0f\x00\xf3\xb8\xc2\xfa&@\xb4)";
    assert_eq!(restored(compact).expect("a compact hash"), hash(&expected));
    let expected = [("a", "1"), ("b", "2")];
    let no_ttl = b"\x19\x03\xe6\xc0\x96\xa2\x01\x00\x00\x15\x15\x00\x00\x00\x06\x00\x81b\x02\x02\x01\x00\x01\x81a\x02\x01\
        \x01\x00\x01\xff\x0f\x00\xa2\x8a)i\xabVO\xce";
    assert_eq!(restored(no_ttl).expect("no field expires"), hash(&expected));
    let expiring = [
        (
            &b"\x19\x03\xe6\xc0\x96\xa2\x01\x00\x00\x1d\x1d\x00\x00\x00\x06\x00\x81a\x02\x01\x01\xf4\x03\xe6\xc0\x96\xa2\x01\
                \x00\x00\t\x81b\x02\x02\x01\x00\x01\xff\x0f\x00Iw\xa2\xe2\x7f\x10\xa1\xdb"[..],
            0x1a2_96c0_e603,
        ),
        (
            b"\x16\x02\x01a\xc0\x01d\xe6\xc0\x96\xa2\x01\x00\x00\x01b\xc0\x02\xff\xff\xff\xff\xff\xff\xff\xffP\x009\xa9\xbe8\
                \xc6fl\xa3",
            0x1a2_96c0_e664,
        ),
    ];
    for (payload, time) in expiring {
        let (limits, mut rng) = (Thresholds::default(), Rng::new(1));
        let value = restore(payload, &limits, &mut rng, Verify::Yes).expect("a field expires");
        assert_eq!(model(value.as_value_ref()).0, hash(&expected));
        let Value::Hash(hash) = value else {
            panic!("expected a hash")
        };
        assert_eq!(
            (hash.expiry(b"a"), hash.expiry(b"b")),
            (Some(Some(time)), Some(None))
        );
    }
}

fn restored(payload: &[u8]) -> Result<Model, String> {
    let value = restore(
        payload,
        &Thresholds::default(),
        &mut Rng::new(1),
        Verify::Yes,
    );
    let value = value.map_err(|error| error.to_string())?;
    Ok(model(value.as_value_ref()).0)
}

fn hash(pairs: &[(&str, &str)]) -> Model {
    let pairs = pairs.iter().map(|(field, value)| (*field, *value));
    Model::Hash(pairs.map(|(f, v)| (f.into(), v.into())).collect())
}

fn encoded_listpack(elements: &[&[u8]]) -> Vec<u8> {
    let pack: Listpack = elements.iter().collect();
    string(pack.as_bytes())
}

/// Covers every TTL-capable encoding with no TTL set, and every compact hash encoding.
#[test]
fn collections_without_ttls_load_as_plain() {
    let (min_expiry, no_expiry) = ([7; 8], [0xff; 8]);
    let triples = encoded_listpack(&[b"f", b"1", b"0", b"g", b"text", b"0"]);
    let pairs = encoded_listpack(&[b"a", b"0", b"b", b"0"]);
    let fields = b"\x02\x01f\x01g".as_slice();
    let template = [b"\xf2\x05".as_slice(), fields].concat();
    let values = encoded_listpack(&[b"5", b"1", b"text"]);
    let both = b"\x02\x00\x01f\x011\x00\x01g\x04text".as_slice();
    let redis: [(u8, Vec<u8>); 10] = [
        (22, both.to_vec()),
        (23, triples.clone()),
        (24, [&min_expiry[..], both].concat()),
        (25, [&min_expiry[..], &triples].concat()),
        (29, [&[1], fields, &values].concat()),
        (30, values.clone()),
        (31, [&[1], fields, b"\x011\x04text"].concat()),
        (32, b"\x05\x011\x04text".to_vec()),
        (34, [&min_expiry[..], &pairs].concat()),
        (35, [&min_expiry[..], b"\x02\x00\x01a\x00\x01b"].concat()),
    ];
    let valkey: [(u8, Vec<u8>); 2] = [
        (
            22,
            [
                b"\x02\x01f\x011",
                &no_expiry[..],
                b"\x01g\x04text",
                &no_expiry,
            ]
            .concat(),
        ),
        (
            24,
            [b"\x02\x01a", &no_expiry[..], b"\x01b", &no_expiry].concat(),
        ),
    ];
    for (version, encodings) in [("REDIS0017", &redis[..]), ("VALKEY082", &valkey)] {
        for (rdb_type, value) in encodings {
            let mut body = vec![[&[*rdb_type][..], b"\x01k", value].concat()];
            if version == "REDIS0017" {
                body.insert(0, template.clone());
            }
            let body: Vec<&[u8]> = body.iter().map(Vec::as_slice).collect();
            let (dbs, _) = load(&raw(version, &body)[..], Verify::Yes)
                .unwrap_or_else(|error| panic!("{version}, type {rdb_type}: {error}"));
            let expected = match rdb_type {
                34 | 35 => Model::Set(vec![b"a".to_vec(), b"b".to_vec()]),
                24 if version == "VALKEY082" => Model::Set(vec![b"a".to_vec(), b"b".to_vec()]),
                _ => hash(&[("f", "1"), ("g", "text")]),
            };
            assert_eq!(
                contents(&dbs[0])[&b"k"[..]].0.0,
                expected,
                "{version}, {rdb_type}"
            );
        }
    }
}

#[test]
fn rejects_inconsistent_compact_hashes() {
    for (rdb_type, value, expected) in [
        (32, b"\x09\x011".to_vec(), "unknown template"),
        (30, encoded_listpack(&[b"9", b"1"]), "unknown template"),
        (
            30,
            encoded_listpack(&[b"5", b"1"]),
            "field and value counts differ",
        ),
        (
            31,
            b"\x01\x02\x01f\x01f\x011\x012".to_vec(),
            "duplicate field",
        ),
        (31, b"\x07".to_vec(), "unknown field encoding"),
    ] {
        let key = [&[rdb_type][..], b"\x01k", &value].concat();
        let bytes = raw("REDIS0015", &[b"\xf2\x05\x02\x01f\x01g", &key]);
        let error = load(&bytes[..], Verify::Yes).expect_err(expected);
        assert!(error.to_string().contains(expected), "{error}");
    }
}

/// A later version may contain only known types.
#[test]
fn relaxed_check_accepts_later_versions() {
    let checks = LoadChecks {
        verify: Verify::Yes,
        versions: Versions::Any,
    };
    let (limits, mut rng) = (Thresholds::default(), Rng::new(1));
    for name in ["REDIS0018", "REDIS9999", "VALKEY083"] {
        for (record, is_known) in [(&b"\x00\x01k\x01v"[..], true), (b"\xf0\x01", false)] {
            let bytes = raw(name, &[record]);
            assert!(Reader::new(&bytes[..], &limits, &mut rng, Verify::Yes).is_err());
            let reader = Reader::new(&bytes[..], &limits, &mut rng, checks);
            let mut reader = reader.unwrap_or_else(|error| panic!("{name}: {error}"));
            let item = reader.next_item();
            assert_eq!(
                matches!(item, Ok(Some(Item::Entry(_)))),
                is_known,
                "{item:?}"
            );
        }
    }
    for name in ["REDIS0000", "VALKEY079"] {
        let bytes = raw(name, &[]);
        let refused = Reader::new(&bytes[..], &limits, &mut rng, checks);
        assert!(refused.is_err(), "{name}");
    }
}

#[test]
fn errors_include_cause_and_offset() {
    let duplicate = [b"\x02\x04twin\x02\x01a\x01a".as_slice()];
    let mut bad_checksum = raw("REDIS0010", &[b"\xfa\x01a\x01b"]);
    let last = bad_checksum.len() - 1;
    bad_checksum[last] ^= 0x80;
    let id = crate::formats::rdb::module::type_id(b"bloomfltr", 8).to_be_bytes();
    let module = [b"\x07\x03mod\x81", &id[..]].concat();
    let nan = [b"\x05\x01z\x01\x01m".as_slice(), &f64::NAN.to_le_bytes()].concat();
    for (bytes, expected) in [
        (b"REDIS00".to_vec(), "unexpected end of input, at byte 0"),
        (b"HELLO0010".to_vec(), "not an RDB file, at byte 9"),
        (
            b"REDIS0018".to_vec(),
            "unknown RDB version REDIS0018, at byte 9",
        ),
        (
            b"REDIS+009".to_vec(),
            "unknown RDB version REDIS+009, at byte 9",
        ),
        (
            b"VALKEY083".to_vec(),
            "unknown RDB version VALKEY083, at byte 9",
        ),
        (
            b"VCS\x01\x03\x00\x01\x04\x22".to_vec(),
            "the input contains an unknown kind of compression, which Almandine does not support, at byte 0",
        ),
        (
            raw("REDIS0010", &duplicate),
            "duplicate set member in key \"twin\", at byte 20",
        ),
        (
            raw("REDIS0010", &[b"\xfa\x09redis-ver\x058.2.3", b"\x21\x01s"]),
            "key \"s\" is a rate limiter, which Almandine does not support (written by Redis 8.2.3), at byte 29",
        ),
        (
            raw("REDIS0010", &[&module]),
            "key \"mod\" is a Valkey Bloom filter, which Almandine does not support, at byte 23",
        ),
        (
            raw("REDIS0010", &[b"\xf7\x81", &id, b"\x02\x01\x02\x00\x00"]),
            "the input contains data of the module type \"bloomfltr\", which Almandine does not support, at byte 22",
        ),
        (
            raw("REDIS0010", &[b"\x06\x01k"]),
            "key \"k\" is a value of an unnamed module, which Almandine does not support, at byte 12",
        ),
        (
            raw("REDIS0010", &[b"\x63\x01k"]),
            "key \"k\" is a value of unknown type 99, which Almandine does not support, at byte 12",
        ),
        (
            raw("REDIS0010", &[b"\xf6"]),
            "the input contains functions from a Redis 7.0 release candidate, which Almandine does not support, at byte 10",
        ),
        (
            raw("REDIS0010", &[&nan]),
            "score is not a number in key \"z\", at byte 23",
        ),
    ] {
        let error = load(&bytes[..], Verify::Yes).expect_err(expected);
        assert_eq!(error.to_string(), expected);
    }
    let error = load(&bad_checksum[..], Verify::Yes).expect_err("checksum mismatch");
    assert!(error.to_string().starts_with("checksum "), "{error}");
    assert!(load(&bad_checksum[..], Verify::No).is_ok());
}

#[test]
fn errors_name_unsupported_types() {
    for (version, rdb_type, description) in [
        ("REDIS0015", 33, "a rate limiter"),
        ("REDIS0017", 33, "a Roaring bitmap"),
        ("REDIS0017", 36, "a rate limiter"),
    ] {
        let error = load(&raw(version, &[&[rdb_type], b"\x01k"])[..], Verify::Yes);
        let expected = format!("key \"k\" is {description}, which Almandine does not support");
        assert_eq!(error.expect_err(description).description(), expected);
    }
}
