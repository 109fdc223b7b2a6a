//! Fast path for complete requests with at most nine arguments of under 100 bytes each, which is nearly all of them.
//!
//! Anything else, including invalid input, is left untouched for the general parser, so this module reports no errors.

use crate::limits::Limits;
use crate::request::{SHORT_HEADER, Span};

/// Fast path limits. They are below those for unauthenticated clients, which therefore need no check.
const ARGUMENTS: usize = 9;
const BULK: u64 = 99;
const _: () =
    assert!(ARGUMENTS <= Limits::UNAUTHENTICATED_ARGUMENTS && BULK <= Limits::UNAUTHENTICATED_BULK);

/// Returns whether every small request is within `limits`.
pub(crate) fn are_allowed(limits: &Limits) -> bool {
    limits.arguments >= ARGUMENTS && limits.bulk >= BULK
}

/// Appends the arguments of the request at `start` to `spans` and returns its end, if it is a small one.
#[inline]
pub(crate) fn parse(buffer: &[u8], start: usize, spans: &mut Vec<Span>) -> Option<usize> {
    let [b'*', count @ b'1'..=b'9', b'\r', b'\n'] = *buffer.get(start..)?.first_chunk()? else {
        return None;
    };
    let (first, mut at) = (spans.len(), start + 4);
    for _ in b'0'..count {
        let Some(span) = argument(buffer, at) else {
            spans.truncate(first);
            return None;
        };
        spans.push(span);
        at = span.end as usize + 2;
    }
    Some(at)
}

/// Returns argument `number` (0 is the command name) of the first request, if the request is small up to there. This is
/// only a hint; the parser may disagree.
#[inline]
pub fn peek_argument(buffer: &[u8], number: usize) -> Option<&[u8]> {
    let [b'*', b'2'..=b'9', b'\r', b'\n'] = *buffer.first_chunk()? else {
        return None;
    };
    let mut found = argument(buffer, 4)?;
    for _ in 0..number {
        found = argument(buffer, found.end as usize + 2)?;
    }
    Some(&buffer[found.range()])
}

/// Parses the argument whose header is at `at`, if it is complete and under 100 bytes.
#[inline(always)]
fn argument(buffer: &[u8], at: usize) -> Option<Span> {
    let rest = buffer.get(at..)?;
    let (length, header) = match *rest.first_chunk::<SHORT_HEADER>()? {
        [b'$', a @ b'0'..=b'9', b'\r', b'\n', ..] => (usize::from(a - b'0'), 4),
        [b'$', a @ b'1'..=b'9', b @ b'0'..=b'9', b'\r', b'\n', _] => {
            (usize::from(a - b'0') * 10 + usize::from(b - b'0'), 5)
        }
        _ => return None,
    };
    let end = header + length;
    if rest.get(end..end + 2)? != b"\r\n" {
        return None;
    }
    Some(Span::new(at + header, at + end))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parsed(bytes: &[u8]) -> Option<(usize, Vec<Vec<u8>>)> {
        let mut spans = Vec::new();
        let end = parse(bytes, 0, &mut spans);
        let words = spans.iter().map(|span| bytes[span.range()].to_vec());
        let words: Vec<_> = words.collect();
        assert!(
            end.is_some() || words.is_empty(),
            "a failed parse must leave no spans"
        );
        end.map(|end| (end, words))
    }

    #[test]
    fn parses_small_requests() {
        let words = |words: &[&str]| words.iter().map(|word| word.as_bytes().to_vec()).collect();
        let get = b"*2\r\n$3\r\nGET\r\n$1\r\nk\r\n*1\r\n";
        assert_eq!(parsed(get), Some((20, words(&["GET", "k"]))));
        let long = "x".repeat(99);
        let set = format!("*3\r\n$3\r\nSET\r\n$0\r\n\r\n$99\r\n{long}\r\n");
        let expected = Some((set.len(), words(&["SET", "", &long])));
        assert_eq!(parsed(set.as_bytes()), expected);
    }

    #[test]
    fn skips_large_partial_and_invalid_requests() {
        let complete = b"*2\r\n$3\r\nGET\r\n$12\r\nkeykeykeykey\r\n";
        assert!(parsed(complete).is_some());
        for end in 0..complete.len() {
            assert_eq!(parsed(&complete[..end]), None, "truncated at {end}");
        }
        let long = format!("*1\r\n$100\r\n{}\r\n", "x".repeat(100));
        for other in [
            long.as_str(),
            "PING\r\n",
            "*0\r\n",
            "*-1\r\n",
            "*10\r\n$1\r\na\r\n",
            "*1\r\n$-1\r\n\r\n",
            "*1\r\n$01\r\na\r\n",
            "*1\r\n$1\r\nabc",
            "*1\r\n:1\r\na\r\n",
            "*1\n\n$1\r\na\r\n",
            "*1\r\n$1\n\na\r\n",
        ] {
            assert_eq!(parsed(other.as_bytes()), None, "{other}");
        }
    }

    #[test]
    fn peeks_at_key() {
        assert_eq!(
            peek_argument(b"*2\r\n$3\r\nGET\r\n$1\r\nk\r\n", 1),
            Some(&b"k"[..])
        );
        let partial = b"*3\r\n$3\r\nSET\r\n$2\r\nkk\r\n$1000\r\nx";
        assert_eq!(peek_argument(partial, 1), Some(&b"kk"[..]));
        for end in 0..partial.len() - 8 {
            assert_eq!(
                peek_argument(&partial[..end], 1),
                None,
                "truncated at {end}"
            );
        }
        for other in [&b"*1\r\n$4\r\nPING\r\n"[..], b"GET k\r\n", b"*2\r\n$-1\r\n"] {
            assert_eq!(peek_argument(other, 1), None);
        }
    }

    #[test]
    fn low_limits_disable_fast_path() {
        let defaults = Limits::default();
        assert!(are_allowed(&defaults) && are_allowed(&defaults.unauthenticated()));
        assert!(!are_allowed(&Limits {
            bulk: 98,
            ..defaults
        }));
        assert!(!are_allowed(&Limits {
            arguments: 8,
            ..defaults
        }));
    }
}
