//! Splits Chinese text, which has no spaces between its words.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::LazyLock;

use jieba_rs::Jieba;

static DICTIONARY: LazyLock<Jieba> = LazyLock::new(Jieba::new);

/// Traditional characters, and their usual simplified forms. The rare pairs of unequal length are left out.
static SIMPLIFIED: LazyLock<BTreeMap<char, char>> = LazyLock::new(|| {
    let pair = |line: &str| {
        let (traditional, simplified) = line.split_once('\t')?;
        traditional.chars().next().zip(simplified.chars().next())
    };
    let lines = opencc_characters::TRADITIONAL_TO_SIMPLIFIED.lines();
    let pairs = lines.filter(|line| !line.starts_with('#')).filter_map(pair);
    pairs
        .filter(|(from, to)| from.len_utf8() == to.len_utf8())
        .collect()
});

#[derive(Clone, Copy, PartialEq, Eq)]
enum Class {
    Han,
    Letter,
    Separator,
}

impl Class {
    fn of(character: char) -> Class {
        match character {
            '\u{3400}'..='\u{9fff}' | '\u{f900}'..='\u{faff}' | '\u{20000}'..='\u{323af}' => {
                Class::Han
            }
            // The caller has split at ASCII punctuation, unless it is escaped.
            _ if character.is_ascii() || character.is_alphanumeric() => Class::Letter,
            _ => Class::Separator,
        }
    }
}

/// Loads the dictionary, unless that has been done.
pub(crate) fn prepare() {
    LazyLock::force(&DICTIONARY);
    LazyLock::force(&SIMPLIFIED);
}

/// Converts each character by itself, because a query lacks the context. Byte offsets stay the same.
pub(super) fn simplified(text: &str) -> String {
    let convert = |character| SIMPLIFIED.get(&character).copied().unwrap_or(character);
    text.chars().map(convert).collect()
}

/// Whether a text starts with a Chinese comma or full stop.
pub(crate) fn starts_with_stop(text: &[u8]) -> bool {
    ["，", "。"]
        .iter()
        .any(|stop| text.starts_with(stop.as_bytes()))
}

pub(super) fn split(text: &str, visit: &mut dyn FnMut(Range<usize>)) {
    let mut start = 0;
    while let Some(class) = text[start..].chars().next().map(Class::of) {
        let length = text[start..].find(|next| Class::of(next) != class);
        let end = length.map_or(text.len(), |length| start + length);
        match class {
            Class::Han => {
                // Guessing unknown words depends on their context, which a query lacks.
                for word in DICTIONARY.cut(&text[start..end], false) {
                    visit(start + word.byte_start..start + word.byte_end);
                }
            }
            Class::Letter => visit(start..end),
            Class::Separator => {}
        }
        start = end;
    }
}
