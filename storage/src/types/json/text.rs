//! Scans and produces canonical text. The scanners trust their input, which only this crate writes.

use std::borrow::Cow;

use super::PACKED_MAX;

/// The control characters that have a short escape, with its letter.
const SHORT_ESCAPES: [(u8, u8); 5] = [
    (8, b'b'),
    (12, b'f'),
    (b'\n', b'n'),
    (b'\r', b'r'),
    (b'\t', b't'),
];

/// Returns the length of the quoted string at the start of `text`, or more than `text.len()` if it is incomplete.
fn string_len(text: &[u8]) -> usize {
    let mut at = 1;
    while at < text.len() && text[at] != b'"' {
        at += if text[at] == b'\\' { 2 } else { 1 };
    }
    at + 1
}

/// Returns the length of the value at the start of `text`, or `None` for a container that is too long to be packed.
pub(super) fn packed_len(text: &[u8]) -> Option<usize> {
    match text[0] {
        b'"' => Some(string_len(text)),
        b'[' | b'{' => {
            let mut brackets = brackets(&text[..text.len().min(PACKED_MAX)]);
            brackets.find_map(|(end, depth)| (depth == 0).then_some(end))
        }
        _ => {
            let end = text
                .iter()
                .position(|byte| matches!(byte, b',' | b']' | b'}'));
            Some(end.unwrap_or(text.len()))
        }
    }
}

/// Yields the offset and the nesting depth after each bracket or brace outside strings.
pub(super) fn brackets(text: &[u8]) -> impl Iterator<Item = (usize, usize)> {
    let (mut at, mut depth) = (0, 0);
    std::iter::from_fn(move || {
        loop {
            let byte = *text.get(at)?;
            at += if byte == b'"' {
                string_len(&text[at..])
            } else {
                1
            };
            match byte {
                b'[' | b'{' => depth += 1,
                b']' | b'}' => depth -= 1,
                _ => continue,
            }
            return Some((at, depth));
        }
    })
}

/// Splits the entry at the start of `text` into its quoted name, which is empty in an array, and the text from its
/// value on.
pub(super) fn split_name(text: &[u8]) -> (&[u8], &[u8]) {
    if text[0] == b'"'
        && let (name, [b':', rest @ ..]) = text.split_at(string_len(text))
    {
        return (name, rest);
    }
    (&[], text)
}

/// Iterates over the names and values of packed entries. Each entry follows a comma or an opening bracket.
#[derive(Debug, Default)]
pub(super) struct PackedEntries<'a>(pub(super) &'a [u8]);

impl<'a> Iterator for PackedEntries<'a> {
    type Item = (&'a [u8], &'a [u8]);

    fn next(&mut self) -> Option<Self::Item> {
        if matches!(self.0.get(1)?, b']' | b'}') {
            return None;
        }
        let (name, rest) = split_name(&self.0[1..]);
        let (value, rest) = rest.split_at(packed_len(rest).expect("entry is packed"));
        self.0 = rest;
        Some((name, value))
    }
}

/// Splits packed entries after the first `count`.
pub(super) fn split_entries(text: &[u8], count: usize) -> (&[u8], &[u8]) {
    let mut rest = PackedEntries(text);
    rest.by_ref().take(count).for_each(drop);
    text.split_at(text.len() - rest.0.len())
}

/// Tests eight bytes without a branch.
#[inline]
pub(super) fn are_digits(word: &[u8; 8]) -> bool {
    word.iter()
        .fold(true, |all, byte| all & byte.is_ascii_digit())
}

/// Counts the bytes that can precede an entry.
pub(super) fn count_separators(text: &[u8]) -> usize {
    text.iter()
        .filter(|byte| matches!(byte, b',' | b'[' | b'{'))
        .count()
}

/// Appends `text` as a JSON string.
pub fn quote(text: &[u8], out: &mut Vec<u8>) {
    out.push(b'"');
    escape(text, out);
    out.push(b'"');
}

/// Appends `text` with quotes, backslashes and control characters escaped.
pub(super) fn escape(text: &[u8], out: &mut Vec<u8>) {
    for &byte in text {
        match byte {
            b'"' | b'\\' => out.extend([b'\\', byte]),
            0..0x20 => match SHORT_ESCAPES.iter().find(|(plain, _)| *plain == byte) {
                Some((_, letter)) => out.extend([b'\\', *letter]),
                None => out.extend(format!("\\u{byte:04x}").bytes()),
            },
            _ => out.push(byte),
        }
    }
}

/// Reverses [`quote`].
pub fn unquote(quoted: &[u8]) -> Cow<'_, [u8]> {
    let mut rest = &quoted[1..quoted.len() - 1];
    if !rest.contains(&b'\\') {
        return rest.into();
    }
    let mut plain = Vec::with_capacity(rest.len());
    loop {
        let (byte, len) = match *rest {
            [] => return plain.into(),
            [b'\\', b'u', _, _, high, low, ..] => {
                (hex(&[high, low]).expect("escape is canonical") as u8, 6)
            }
            [b'\\', escaped, ..] => (control_character(escaped).unwrap_or(escaped), 2),
            [byte, ..] => (byte, 1),
        };
        plain.push(byte);
        rest = &rest[len..];
    }
}

/// Returns the character that a backslash and `letter` stand for.
pub(super) fn control_character(letter: u8) -> Option<u8> {
    SHORT_ESCAPES
        .iter()
        .find_map(|&(plain, known)| (known == letter).then_some(plain))
}

/// Parses up to four hexadecimal digits.
pub(super) fn hex(digits: &[u8]) -> Option<u16> {
    digits.iter().try_fold(0, |sum, digit| {
        Some(sum << 4 | char::from(*digit).to_digit(16)? as u16)
    })
}

/// Copies a range of the bytes that are pushed into it.
pub(super) struct Window<'a> {
    /// Bytes left before the range.
    pub(super) skip: usize,
    /// Bytes left in the range.
    pub(super) take: usize,
    pub(super) out: &'a mut Vec<u8>,
}

impl Window<'_> {
    pub(super) fn push(&mut self, bytes: &[u8]) {
        let skipped = self.skip.min(bytes.len());
        let taken = self.take.min(bytes.len() - skipped);
        self.out.extend_from_slice(&bytes[skipped..skipped + taken]);
        self.skip -= skipped;
        self.take -= taken;
    }
}
