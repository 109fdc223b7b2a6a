//! Patterns for terms.

use crate::text::{Language, stem};

#[derive(Debug)]
pub(crate) enum Pattern {
    Exact(Vec<u8>),
    Stemmed {
        word: Vec<u8>,
        stem: Vec<u8>,
    },
    Prefix(Vec<u8>),
    Suffix(Vec<u8>),
    Infix(Vec<u8>),
    Glob(Vec<u8>),
    /// A word, and the greatest Levenshtein distance.
    Fuzzy(Vec<char>, usize),
}

impl Pattern {
    /// `language` is that of a stemmed field.
    pub(crate) fn matches(&self, term: &[u8], language: Option<Language>) -> bool {
        match self {
            Pattern::Exact(word) => term == word,
            Pattern::Stemmed { word, stem: wanted } => {
                term == word || language.is_some_and(|it| stem(term, it) == *wanted)
            }
            Pattern::Prefix(start) => term.starts_with(start),
            Pattern::Suffix(end) => term.ends_with(end),
            Pattern::Infix(part) => memchr::memmem::find(term, part).is_some(),
            Pattern::Glob(glob) => almandine_storage::glob::matches(glob, term),
            Pattern::Fuzzy(word, edits) => {
                str::from_utf8(term).is_ok_and(|term| is_near(word, term, *edits))
            }
        }
    }
}

fn is_near(mut word: &[char], mut term: &str, edits: usize) -> bool {
    loop {
        let mut rest = term.chars();
        match (word.split_first(), rest.next()) {
            (None, _) => return term.chars().nth(edits).is_none(),
            (_, None) => return word.len() <= edits,
            (Some((first, tail)), Some(other)) if *first == other => {
                (word, term) = (tail, rest.as_str())
            }
            (Some((_, tail)), Some(_)) => {
                let edited = [(tail, rest.as_str()), (tail, term), (word, rest.as_str())];
                return edits > 0 && edited.iter().any(|it| is_near(it.0, it.1, edits - 1));
            }
        }
    }
}
