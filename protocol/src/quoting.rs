//! Redis's quoted strings, as used in inline requests, configuration files and the output of MONITOR and redis-cli.

/// Appends the contents of the quoted string at the start of `input` to `text`, and returns the input after the closing quote.
///
/// Returns `None` if either quote is missing.
pub fn unquote<'a>(input: &'a [u8], text: &mut Vec<u8>) -> Option<&'a [u8]> {
    match input {
        [b'"', rest @ ..] => double_quoted(rest, text),
        [b'\'', rest @ ..] => single_quoted(rest, text),
        _ => None,
    }
}

/// Appends `word`, in quotes only if it needs them.
pub fn write_word(out: &mut Vec<u8>, word: &[u8]) {
    let is_plain = |byte: &u8| byte.is_ascii_graphic() && !b"\"'\\".contains(byte);
    if !word.is_empty() && word.iter().all(is_plain) {
        return out.extend_from_slice(word);
    }
    quote(out, word);
}

/// Appends `word` in double quotes, with every non-printable byte escaped.
pub fn quote(out: &mut Vec<u8>, word: &[u8]) {
    out.push(b'"');
    for byte in word {
        match byte {
            b'"' | b'\\' => out.extend_from_slice(&[b'\\', *byte]),
            b'\n' => out.extend_from_slice(b"\\n"),
            b'\r' => out.extend_from_slice(b"\\r"),
            b'\t' => out.extend_from_slice(b"\\t"),
            7 => out.extend_from_slice(b"\\a"),
            8 => out.extend_from_slice(b"\\b"),
            b' ' => out.push(b' '),
            byte if byte.is_ascii_graphic() => out.push(*byte),
            byte => out.extend(byte.escape_ascii()),
        }
    }
    out.push(b'"');
}

fn double_quoted<'a>(mut rest: &'a [u8], text: &mut Vec<u8>) -> Option<&'a [u8]> {
    loop {
        rest = match rest {
            [b'\\', b'x', high, low, after @ ..]
                if high.is_ascii_hexdigit() && low.is_ascii_hexdigit() =>
            {
                text.push(hex(*high) << 4 | hex(*low));
                after
            }
            [b'\\', escaped, after @ ..] => {
                text.push(unescape(*escaped));
                after
            }
            [b'"', after @ ..] => return Some(after),
            [byte, after @ ..] => {
                text.push(*byte);
                after
            }
            [] => return None,
        }
    }
}

fn single_quoted<'a>(mut rest: &'a [u8], text: &mut Vec<u8>) -> Option<&'a [u8]> {
    loop {
        rest = match rest {
            [b'\\', b'\'', after @ ..] => {
                text.push(b'\'');
                after
            }
            [b'\'', after @ ..] => return Some(after),
            [byte, after @ ..] => {
                text.push(*byte);
                after
            }
            [] => return None,
        }
    }
}

fn unescape(byte: u8) -> u8 {
    match byte {
        b'n' => b'\n',
        b'r' => b'\r',
        b't' => b'\t',
        b'a' => 0x07,
        b'b' => 0x08,
        other => other,
    }
}

/// The value of a digit that is known to be hexadecimal.
fn hex(digit: u8) -> u8 {
    match digit {
        b'0'..=b'9' => digit - b'0',
        _ => (digit | 0x20) - b'a' + 10,
    }
}
