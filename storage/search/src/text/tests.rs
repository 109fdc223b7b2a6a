use super::*;
use crate::query::tests::seeded;

fn split(text: &str, language: Language) -> String {
    let mut words = Vec::new();
    for_each_word(text.as_bytes(), language, |word, _| {
        words.push(String::from_utf8_lossy(word).into_owned())
    });
    words.join("|")
}

#[test]
fn text_is_split_at_punctuation_and_folded() {
    for (text, words) in [
        ("", ""),
        (" Hello,\nWORLD! ", "hello|world"),
        ("snake_case 3.14", "snake_case|3|14"),
        (r"a\-b c\ d e\", "a-b|c d|e"),
        ("ÄRGER Größe", "ärger|größe"),
    ] {
        assert_eq!(split(text, Language::ENGLISH), words);
    }
    assert_eq!(
        split("去北京，用Redis开会", Language::Chinese),
        "去|北京|用|redis|开会"
    );
}

#[test]
fn only_queries_stem_short_words() {
    assert_eq!(stem(b"try", Language::ENGLISH), b"tri");
    assert_eq!(indexed_stem(b"try", Language::ENGLISH), None);
    assert_eq!(
        indexed_stem(b"tried", Language::ENGLISH),
        Some(b"tri".into())
    );
}

#[test]
fn any_text_yields_ordered_words_that_can_be_reduced() {
    let mut rng = seeded();
    let letters = Vec::from_iter(
        "abcdefghijklmnopqrstuvwxyzcghsw \\-1ßİ北京。圖яёكநαςεωταнијаाीेיםעնե".chars(),
    );
    for _ in 0..20_000 {
        let mut text =
            String::from_iter((0..rng.below(12)).map(|_| letters[rng.below(letters.len())]))
                .into_bytes();
        text.truncate(rng.below(30));
        let language = LANGUAGES[rng.below(LANGUAGES.len())].1;
        let mut end = 0;
        for_each_word(&text, language, |word, place| {
            assert!(end <= place.start && !place.is_empty(), "{text:?}");
            end = place.end;
            assert_ne!(indexed_stem(word, language).as_deref(), Some(word));
            assert!(sound(word).is_none_or(|code| code.len() <= 4));
        });
    }
}
