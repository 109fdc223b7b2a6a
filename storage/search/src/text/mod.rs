//! Splits text into words, and reduces words to their stems and sounds.

pub(crate) mod chinese;
#[cfg(test)]
mod tests;

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::ops::Range;

use rphonetic::{DoubleMetaphone, Encoder};
use rust_stemmers::{Algorithm, Stemmer};

#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) enum Language {
    /// Stemmed by the rules of Snowball's early releases, as in Redis.
    Snowball(Algorithm),
    /// `rust_stemmers` lacks the language, panics on it (Greek), or differs from Redis (the Russian ё).
    Snowball3(frostem::Algorithm),
    /// Split with a dictionary, and not stemmed.
    Chinese,
}

impl Language {
    pub(crate) const ENGLISH: Language = Language::Snowball(Algorithm::English);

    /// Puts a word into the form in which the index has it: in lower case, and Chinese in simplified characters.
    pub(crate) fn fold(self, word: &[u8]) -> Cow<'_, [u8]> {
        let word = lowercase(word);
        match self {
            Language::Chinese if let Ok(text) = str::from_utf8(&word) => {
                chinese::simplified(text).into_bytes().into()
            }
            _ => word,
        }
    }

    /// Returns the position in [`LANGUAGES`].
    pub(crate) fn number(self) -> u8 {
        LANGUAGES
            .iter()
            .take_while(|(_, other)| *other != self)
            .count() as u8
    }
}

pub(crate) const LANGUAGES: [(&str, Language); 29] = [
    ("arabic", Language::Snowball(Algorithm::Arabic)),
    (
        "armenian",
        Language::Snowball3(frostem::Algorithm::Armenian),
    ),
    ("basque", Language::Snowball3(frostem::Algorithm::Basque)),
    ("catalan", Language::Snowball3(frostem::Algorithm::Catalan)),
    ("chinese", Language::Chinese),
    ("danish", Language::Snowball(Algorithm::Danish)),
    ("dutch", Language::Snowball(Algorithm::Dutch)),
    ("english", Language::Snowball(Algorithm::English)),
    ("finnish", Language::Snowball(Algorithm::Finnish)),
    ("french", Language::Snowball(Algorithm::French)),
    ("german", Language::Snowball(Algorithm::German)),
    ("greek", Language::Snowball3(frostem::Algorithm::Greek)),
    ("hindi", Language::Snowball3(frostem::Algorithm::Hindi)),
    ("hungarian", Language::Snowball(Algorithm::Hungarian)),
    (
        "indonesian",
        Language::Snowball3(frostem::Algorithm::Indonesian),
    ),
    ("irish", Language::Snowball3(frostem::Algorithm::Irish)),
    ("italian", Language::Snowball(Algorithm::Italian)),
    (
        "lithuanian",
        Language::Snowball3(frostem::Algorithm::Lithuanian),
    ),
    ("nepali", Language::Snowball3(frostem::Algorithm::Nepali)),
    ("norwegian", Language::Snowball(Algorithm::Norwegian)),
    ("portuguese", Language::Snowball(Algorithm::Portuguese)),
    ("romanian", Language::Snowball(Algorithm::Romanian)),
    ("russian", Language::Snowball3(frostem::Algorithm::Russian)),
    ("serbian", Language::Snowball3(frostem::Algorithm::Serbian)),
    ("spanish", Language::Snowball(Algorithm::Spanish)),
    ("swedish", Language::Snowball(Algorithm::Swedish)),
    ("tamil", Language::Snowball(Algorithm::Tamil)),
    ("turkish", Language::Snowball(Algorithm::Turkish)),
    ("yiddish", Language::Snowball3(frostem::Algorithm::Yiddish)),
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
    Custom {
        words: BTreeSet<Vec<u8>>,
        /// The traditional Chinese words as they appear after [`Language::fold`].
        simplified: BTreeSet<Vec<u8>>,
    },
}

impl StopWords {
    pub(crate) fn custom(words: BTreeSet<Vec<u8>>) -> StopWords {
        let foreign = words.iter().filter(|word| !word.is_ascii());
        let folded = foreign.map(|word| Language::Chinese.fold(word).into_owned());
        StopWords::Custom {
            simplified: folded.filter(|word| !words.contains(word)).collect(),
            words,
        }
    }

    pub(crate) fn contains(&self, word: &[u8]) -> bool {
        match self {
            StopWords::Default => STOP_WORDS
                .binary_search_by(|it| it.as_bytes().cmp(word))
                .is_ok(),
            StopWords::Custom { words, simplified } => {
                words.contains(word) || simplified.contains(word)
            }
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
    let mut emit = |word: &[u8], place| visit(&lowercase(&unescape(word)), place);
    let mut start = 0;
    while start < text.len() {
        let end = start + span(&text[start..], is_letter);
        if language == Language::Chinese
            && let Ok(run) = str::from_utf8(&text[start..end])
        {
            let run = chinese::simplified(run);
            chinese::split(&run, &mut |word| {
                emit(
                    run[word.clone()].as_bytes(),
                    start + word.start..start + word.end,
                )
            });
        } else if end > start {
            emit(&text[start..end], start..end);
        }
        start = end + 1;
    }
}

/// Returns the stem of a word in a query.
pub(crate) fn stem(word: &[u8], language: Language) -> Vec<u8> {
    let stem = match (str::from_utf8(word), language) {
        _ if word.len() > REDUCED_MAX => None,
        (Ok(text), Language::Snowball(algorithm)) => Some(Stemmer::create(algorithm).stem(text)),
        (Ok(text), Language::Snowball3(algorithm)) => {
            Some(frostem::Stemmer::new(algorithm).stem(text))
        }
        _ => None,
    };
    stem.map_or_else(|| word.to_vec(), |stem| stem.into_owned().into_bytes())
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
