//! Splits text into words, and reduces words to their stems and sounds.

pub(crate) mod chinese;
#[cfg(test)]
mod tests;

use std::borrow::Cow;
use std::ops::Range;

use rphonetic::{DoubleMetaphone, Encoder};
use rust_stemmers::{Algorithm, Stemmer};

#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) enum Language {
    Snowball(Algorithm),
    /// Split with a dictionary, and not stemmed.
    Chinese,
}

impl Language {
    pub(crate) const ENGLISH: Language = Language::Snowball(Algorithm::English);

    /// Returns the position in [`LANGUAGES`].
    pub(crate) fn number(self) -> u8 {
        LANGUAGES
            .iter()
            .take_while(|(_, other)| *other != self)
            .count() as u8
    }
}

/// Greek is left out, because the crate's stemmer for it panics on some words.
pub(crate) const LANGUAGES: [(&str, Language); 18] = [
    ("arabic", Language::Snowball(Algorithm::Arabic)),
    ("chinese", Language::Chinese),
    ("danish", Language::Snowball(Algorithm::Danish)),
    ("dutch", Language::Snowball(Algorithm::Dutch)),
    ("english", Language::Snowball(Algorithm::English)),
    ("finnish", Language::Snowball(Algorithm::Finnish)),
    ("french", Language::Snowball(Algorithm::French)),
    ("german", Language::Snowball(Algorithm::German)),
    ("hungarian", Language::Snowball(Algorithm::Hungarian)),
    ("italian", Language::Snowball(Algorithm::Italian)),
    ("norwegian", Language::Snowball(Algorithm::Norwegian)),
    ("portuguese", Language::Snowball(Algorithm::Portuguese)),
    ("romanian", Language::Snowball(Algorithm::Romanian)),
    ("russian", Language::Snowball(Algorithm::Russian)),
    ("spanish", Language::Snowball(Algorithm::Spanish)),
    ("swedish", Language::Snowball(Algorithm::Swedish)),
    ("tamil", Language::Snowball(Algorithm::Tamil)),
    ("turkish", Language::Snowball(Algorithm::Turkish)),
];

/// Sorted.
const STOP_WORDS: [&str; 33] = [
    "a", "an", "and", "are", "as", "at", "be", "but", "by", "for", "if", "in", "into", "is", "it",
    "no", "not", "of", "on", "or", "such", "that", "the", "their", "then", "there", "these",
    "they", "this", "to", "was", "will", "with",
];

/// Shorter words of a document are not stemmed, in bytes.
const STEMMED_MIN: usize = 4;
/// Shorter words of a document are not found by their sound.
const SOUNDED_MIN: usize = 3;
/// Longer words have neither a stem nor a sound.
const REDUCED_MAX: usize = 64;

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

/// Removes only the backslashes before punctuation and spaces.
pub(crate) fn unescape_punctuation(text: &[u8]) -> Vec<u8> {
    let is_special = |byte: &u8| byte.is_ascii_punctuation() || byte.is_ascii_whitespace();
    let mut bytes = text.iter().copied().peekable();
    std::iter::from_fn(|| match bytes.next()? {
        b'\\' => bytes.next_if(is_special).or(Some(b'\\')),
        byte => Some(byte),
    })
    .collect()
}

/// Visits the words of a text in lower case, with their places in it.
pub(crate) fn for_each_word(
    text: &[u8],
    language: Language,
    mut visit: impl FnMut(&[u8], Range<usize>),
) {
    let mut emit = |place: Range<usize>| visit(&lowercase(&unescape(&text[place.clone()])), place);
    let mut start = 0;
    while start < text.len() {
        let end = start + span(&text[start..], is_letter);
        if language == Language::Chinese
            && let Ok(run) = str::from_utf8(&text[start..end])
        {
            chinese::split(run, &mut |word| emit(start + word.start..start + word.end));
        } else if end > start {
            emit(start..end);
        }
        start = end + 1;
    }
}

/// Returns the stem of a word in a query.
pub(crate) fn stem(word: &[u8], language: Language) -> Vec<u8> {
    match (str::from_utf8(word), language) {
        (Ok(text), Language::Snowball(algorithm)) if word.len() <= REDUCED_MAX => {
            Stemmer::create(algorithm)
                .stem(text)
                .into_owned()
                .into_bytes()
        }
        _ => word.to_vec(),
    }
}

/// Returns the stem of a word in a document, if that differs from the word.
pub(crate) fn indexed_stem(word: &[u8], language: Language) -> Option<Vec<u8>> {
    (word.len() >= STEMMED_MIN)
        .then(|| stem(word, language))
        .filter(|stem| stem != word)
}

/// Returns the primary Double Metaphone code of a word in a query.
pub(crate) fn sound(word: &[u8]) -> Option<Vec<u8>> {
    if word.len() > REDUCED_MAX {
        return None;
    }
    // The rules are for ASCII letters, and skip digits.
    let letters = word.iter().map(|byte| {
        if byte.is_ascii_alphabetic() {
            char::from(*byte)
        } else {
            '0'
        }
    });
    let code = DoubleMetaphone::default().encode(&String::from_iter(letters));
    (!code.is_empty()).then(|| code.into_bytes())
}

/// Like [`sound`], for a word in a document.
pub(crate) fn indexed_sound(word: &[u8]) -> Option<Vec<u8>> {
    (word.len() >= SOUNDED_MIN).then(|| sound(word))?
}
