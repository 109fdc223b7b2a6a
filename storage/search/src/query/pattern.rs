//! Patterns for terms.

use crate::text::{Language, indexed_sound, indexed_stem};

/// How the terms of a field are found other than by their spelling.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Analysis {
    /// `None` if the field is not stemmed.
    pub(crate) language: Option<Language>,
    pub(crate) is_phonetic: bool,
}

#[derive(Debug)]
pub(crate) enum Pattern {
    Exact(Vec<u8>),
    Stemmed {
        word: Vec<u8>,
        stem: Vec<u8>,
    },
    /// A phonetic code.
    Sound(Vec<u8>),
    Prefix(Vec<u8>),
    Suffix(Vec<u8>),
    Infix(Vec<u8>),
    Glob(Vec<u8>),
    /// A word, and the greatest Levenshtein distance.
    Fuzzy(Vec<char>, usize),
}

impl Pattern {
    /// Whether its terms cannot be looked up.
    pub(crate) fn needs_walk(&self) -> bool {
        !matches!(
            self,
            Pattern::Exact(_) | Pattern::Stemmed { .. } | Pattern::Sound(_)
        )
    }

    pub(crate) fn matches(&self, term: &[u8], analysis: Analysis) -> bool {
        match self {
            Pattern::Exact(word) => term == word,
            Pattern::Stemmed { word, stem: wanted } => {
                term == word
                    || analysis.language.is_some_and(|language| {
                        term == wanted || indexed_stem(term, language).as_ref() == Some(wanted)
                    })
            }
            Pattern::Sound(code) => {
                analysis.is_phonetic && indexed_sound(term).as_ref() == Some(code)
            }
            Pattern::Prefix(start) => term.starts_with(start),
            Pattern::Suffix(end) => term.ends_with(end),
            Pattern::Infix(part) => memchr::memmem::find(term, part).is_some(),
            Pattern::Glob(glob) => matches_wildcards(glob, term),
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

fn without_first_character(text: &[u8]) -> &[u8] {
    let continuations = text[1..]
        .iter()
        .take_while(|byte| (0x80..0xc0).contains(*byte));
    &text[1 + continuations.count()..]
}

/// `?` stands for one character, and `*` for any number.
fn matches_wildcards(mut pattern: &[u8], mut term: &[u8]) -> bool {
    // What follows the last `*`, and the text on which that was tried.
    let mut retry = None;
    loop {
        (pattern, term) = match (pattern, term) {
            ([b'*'], _) | ([], []) => return true,
            ([b'*', rest @ ..], _) => *retry.insert((rest, term)),
            ([b'?', rest @ ..], [_, ..]) => (rest, without_first_character(term)),
            ([b'\\', wanted, rest @ ..], [byte, tail @ ..]) if wanted == byte => (rest, tail),
            ([wanted, rest @ ..], [byte, tail @ ..])
                if wanted == byte && (*byte != b'\\' || rest.is_empty()) =>
            {
                (rest, tail)
            }
            _ => match retry {
                Some((rest, tried @ [_, ..])) => {
                    *retry.insert((rest, without_first_character(tried)))
                }
                _ => return false,
            },
        };
    }
}
