//! Splits Chinese text, which has no spaces between its words.

use std::ops::Range;
use std::sync::{Once, OnceLock};

use jieba_rs::Jieba;

static DICTIONARY: OnceLock<Jieba> = OnceLock::new();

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

/// Starts to load the dictionary on another thread, so that its memory is not charged to an index.
pub(crate) fn prepare() {
    static STARTED: Once = Once::new();
    let load = || DICTIONARY.get_or_init(Jieba::new);
    STARTED.call_once(|| {
        if std::thread::Builder::new()
            .name("dictionary".into())
            .spawn(load)
            .is_err()
        {
            load();
        }
    });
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
                prepare();
                // Guessing unknown words depends on their context, which a query lacks.
                for word in DICTIONARY.wait().cut(&text[start..end], false) {
                    visit(start + word.byte_start..start + word.byte_end);
                }
            }
            Class::Letter => visit(start..end),
            Class::Separator => {}
        }
        start = end;
    }
}
