//! Converts between redis-cli command lines and argument lists.

use almandine_protocol::quoting;

/// Splits `line` by redis-cli's rules: whitespace, `"a\x00b"` and `'a'`. As an extension, `"ab"*3` repeats a string.
pub fn split(line: &str) -> Result<Vec<Vec<u8>>, String> {
    let mut words = Vec::new();
    let mut rest = line.as_bytes();
    loop {
        rest = rest.trim_ascii_start();
        if rest.is_empty() {
            return Ok(words);
        }
        let (word, after) = next_word(rest)?;
        words.push(word);
        rest = after;
    }
}

/// `text` in double quotes, as redis-cli prints it.
pub fn quote(text: &[u8]) -> String {
    let mut out = Vec::new();
    quoting::quote(&mut out, text);
    String::from_utf8_lossy(&out).into_owned()
}

/// `args` as a line that [`split`] reads back.
pub fn join<A: AsRef<[u8]>>(args: &[A]) -> String {
    let words: Vec<String> = args
        .iter()
        .map(|arg| {
            let mut word = Vec::new();
            quoting::write_word(&mut word, arg.as_ref());
            String::from_utf8_lossy(&word).into_owned()
        })
        .collect();
    words.join(" ")
}

/// Returns the quoted string at the start of `text`, repeated as a `*3` suffix requires, and the text after it.
pub(super) fn quoted(text: &[u8]) -> Result<(Vec<u8>, &[u8]), String> {
    let mut word = Vec::new();
    let after = quoting::unquote(text, &mut word).ok_or("a quote is not closed")?;
    repeated(word, after)
}

fn next_word(text: &[u8]) -> Result<(Vec<u8>, &[u8]), String> {
    let mut word = Vec::new();
    let mut rest = text;
    loop {
        match rest {
            [] => return Ok((word, rest)),
            [byte, ..] if byte.is_ascii_whitespace() => return Ok((word, rest)),
            [b'"' | b'\'', ..] => {
                let (part, after) = quoted(rest)?;
                ends_word(after)?;
                word.extend(part);
                rest = after;
            }

            [byte, after @ ..] => {
                word.push(*byte);
                rest = after;
            }
        }
    }
}

fn ends_word(rest: &[u8]) -> Result<(), String> {
    match rest.first() {
        Some(byte) if !byte.is_ascii_whitespace() => {
            Err("a closing quote must end its argument".to_owned())
        }
        _ => Ok(()),
    }
}

/// Applies a `*3` after a closing quote.
fn repeated(word: Vec<u8>, after: &[u8]) -> Result<(Vec<u8>, &[u8]), String> {
    let [b'*', digits @ ..] = after else {
        return Ok((word, after));
    };
    let end = digits
        .iter()
        .position(|byte| !byte.is_ascii_digit())
        .unwrap_or(digits.len());
    let times: usize = std::str::from_utf8(&digits[..end])
        .ok()
        .and_then(|digits| digits.parse().ok())
        .ok_or("a number must follow \"...\"*")?;
    Ok((word.repeat(times), &digits[end..]))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check(line: &str, words: &[&[u8]]) {
        assert_eq!(split(line), Ok(words.iter().map(|w| w.to_vec()).collect()));
    }

    #[test]
    fn words_are_split_as_redis_cli_splits_them() {
        check("  SET k  v ", &[b"SET", b"k", b"v"]);
        check(r#"SET k "a b\x00\n\"" "#, &[b"SET", b"k", b"a b\0\n\""]);
        check(r"SET k 'a\n\'' ''", &[b"SET", b"k", b"a\\n'", b""]);
        check(r#""ab"*3 ""*2"#, &[b"ababab", b""]);
        assert!(split(r#""a"b"#).is_err());
        assert!(split(r#""a"#).is_err());
        assert!(split(r#""a"*x"#).is_err());
    }

    #[test]
    fn join_and_split_round_trip() {
        let args: [&[u8]; 5] = [b"a", b"", b"\x00\xff\r\n\"'\\", b"a b", b"it's"];
        let line = join(&args);
        assert_eq!(split(&line), Ok(args.iter().map(|a| a.to_vec()).collect()));
    }
}
