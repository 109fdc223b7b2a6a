//! Search definitions and suggestions in a snapshot that Redis Stack 7.4 has written.

use crate::formats::rdb::search::{
    AUX_NAME, decode_commands, dictionary_commands, synonym_commands,
};
use crate::formats::rdb::{Compression, Item, Reader, Verify, dump};
use crate::{Rng, Thresholds};

const SNAPSHOT: &[u8] =
    include_bytes!("../../../../../tests/data/golden/redis-stack-7.4/search-options.rdb");

fn for_each_item(mut visit: impl FnMut(Item<'_>)) {
    let mut reader = Reader::new(
        SNAPSHOT,
        &Thresholds::default(),
        &mut Rng::new(1),
        Verify::Yes,
    )
    .unwrap();
    while let Some(item) = reader.next_item().unwrap() {
        visit(item);
    }
}

#[test]
fn options_synonyms_and_dictionaries_become_commands() {
    let mut encoded = Vec::new();
    for_each_item(|item| {
        if let Item::Aux {
            name: AUX_NAME,
            value,
        } = item
        {
            encoded.extend_from_slice(value);
        }
    });
    let commands = decode_commands(&encoded).unwrap();
    let lines = commands
        .iter()
        .map(|words| String::from_utf8(words.join(&b' ')).unwrap());
    let expected = [
        "FT._CREATEIFNX zh ON HASH PREFIX 1 z: SCORE 1 LANGUAGE chinese SCHEMA t AS t TEXT WEIGHT 1",
        "FT._CREATEIFNX i ON HASH PREFIX 1 d: LANGUAGE_FIELD lang SCORE_FIELD rank SCORE 1 LANGUAGE english SCHEMA \
         name AS name TEXT WEIGHT 1 PHONETIC dm:en SORTABLE body AS body TEXT WEIGHT 1 \
         area AS area GEOSHAPE FLAT region AS region GEOSHAPE SPHERICAL",
        "FT.SYNUPDATE i beds couch cot",
        "FT.SYNUPDATE i seats couch sofa",
        "FT.ALIASUPDATE al i",
        "FT.DICTADD slang Yeet rizz",
    ];
    assert_eq!(Vec::from_iter(lines), expected);
}

#[test]
fn suggestions_are_written_back_in_the_same_encoding() {
    let mut payload = Vec::new();
    for_each_item(|item| {
        if let Item::Entry(entry) = item
            && entry.key == b"s"
        {
            dump(entry.value.as_value_ref(), Compression::None, &mut payload);
        }
    });
    let expected = b"\x07\x81\xb6\xb8\x9e\xb7*^\xd0\x01\x02\x02\
        \x05\x06Lemon\0\x04\0\0\0\0\0\0\x04@\x05\x06fruit\0\
        \x05\x09lemonade\0\x04\0\0\0\0\0\0\xf0?\x05\x01\0\0";
    assert!(payload.starts_with(expected), "{}", payload.escape_ascii());
}

#[test]
fn long_lists_of_terms_are_split_into_short_commands() {
    let terms = Vec::from_iter((0..2500).map(|number| number.to_string().into_bytes()));
    let synonyms = terms
        .iter()
        .map(|term| (term.clone(), vec![b"group".to_vec()]));
    for (commands, first_term) in [
        (dictionary_commands(b"name", &terms), 2),
        (synonym_commands(b"index", synonyms.collect()), 3),
    ] {
        assert!(commands.iter().all(|words| words.len() < 1000));
        assert!(
            commands
                .iter()
                .flat_map(|words| &words[first_term..])
                .eq(&terms)
        );
    }
}
