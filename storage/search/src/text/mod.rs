//! Splits text into words, and reduces words to their stems.

use std::borrow::Cow;

pub(crate) use rust_stemmers::Algorithm as Language;
use rust_stemmers::Stemmer;

/// Greek is left out, because the crate's stemmer for it panics on some words.
pub(crate) const LANGUAGES: [(&str, Language); 17] = [
    ("arabic", Language::Arabic),
    ("danish", Language::Danish),
    ("dutch", Language::Dutch),
    ("english", Language::English),
    ("finnish", Language::Finnish),
    ("french", Language::French),
    ("german", Language::German),
    ("hungarian", Language::Hungarian),
    ("italian", Language::Italian),
    ("norwegian", Language::Norwegian),
    ("portuguese", Language::Portuguese),
    ("romanian", Language::Romanian),
    ("russian", Language::Russian),
    ("spanish", Language::Spanish),
    ("swedish", Language::Swedish),
    ("tamil", Language::Tamil),
    ("turkish", Language::Turkish),
];

/// Sorted.
const STOP_WORDS: [&str; 33] = [
    "a", "an", "and", "are", "as", "at", "be", "but", "by", "for", "if", "in", "into", "is", "it",
    "no", "not", "of", "on", "or", "such", "that", "the", "their", "then", "there", "these",
    "they", "this", "to", "was", "will", "with",
];

/// The lengths of the words that are stemmed, in bytes.
const STEMMED: std::ops::RangeInclusive<usize> = 4..=64;

/// The words that are neither indexed nor searched.
#[derive(Debug)]
pub(crate) enum StopWords {
    Default,
    Custom(std::collections::BTreeSet<Vec<u8>>),
}

impl StopWords {
    pub(crate) fn contains(&self, word: &[u8]) -> bool {
        match self {
            StopWords::Default => STOP_WORDS
                .binary_search_by(|it| it.as_bytes().cmp(word))
                .is_ok(),
            StopWords::Custom(words) => words.contains(word),
        }
    }
}

#[inline]
pub(crate) fn is_letter(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || byte == b'_' || !byte.is_ascii()
}

pub(crate) fn lowercase(text: &[u8]) -> Cow<'_, [u8]> {
    if text
        .iter()
        .all(|it| it.is_ascii() && !it.is_ascii_uppercase())
    {
        return text.into();
    }
    str::from_utf8(text)
        .map_or_else(
            |_| text.to_ascii_lowercase(),
            |it| it.to_lowercase().into_bytes(),
        )
        .into()
}

/// Returns the length of the bytes at the start of `text` that are accepted or escaped.
#[inline]
pub(crate) fn span(text: &[u8], accepts: impl Fn(u8) -> bool) -> usize {
    let mut at = 0;
    loop {
        match text[at..] {
            [b'\\', _, ..] => at += 2,
            [byte, ..] if accepts(byte) => at += 1,
            _ => return at,
        }
    }
}

pub(crate) fn unescape(text: &[u8]) -> Cow<'_, [u8]> {
    if !text.contains(&b'\\') {
        return text.into();
    }
    let mut bytes = text.iter().copied();
    std::iter::from_fn(|| {
        bytes.next().map(|it| {
            if it == b'\\' {
                bytes.next().unwrap_or(it)
            } else {
                it
            }
        })
    })
    .collect()
}

/// Visits the words of a text in lower case.
pub(crate) fn for_each_word(mut text: &[u8], mut visit: impl FnMut(&[u8])) {
    while !text.is_empty() {
        let length = span(text, is_letter);
        if length > 0 {
            visit(&lowercase(&unescape(&text[..length])));
        }
        text = text.get(length + 1..).unwrap_or_default();
    }
}

pub(crate) fn stem(word: &[u8], language: Language) -> Vec<u8> {
    match str::from_utf8(word) {
        Ok(text) if STEMMED.contains(&word.len()) => Stemmer::create(language)
            .stem(text)
            .into_owned()
            .into_bytes(),
        _ => word.to_vec(),
    }
}
