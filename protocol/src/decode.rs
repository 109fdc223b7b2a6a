//! Client-side reply decoder. It is strict: invalid RESP is an error and is never skipped.

use std::fmt;
use std::io::{self, BufRead};

use crate::value::Value;

/// The error for an invalid reply.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("malformed reply: {reason}")]
pub struct Malformed {
    pub reason: String,
}

/// Maximum nesting depth. Deeper replies indicate wrong aggregate lengths from the server.
const DEPTH_MAX: usize = 64;

/// Decodes one reply from the start of `input`. Returns it with its length in bytes, or `None` if it is incomplete.
pub fn decode(input: &[u8]) -> Result<Option<(Value, usize)>, Malformed> {
    let mut rest = input;
    let value = ReplyDecoder::default().feed(&mut rest)?;
    Ok(value.map(|value| (value, input.len() - rest.len())))
}

/// A decoding result; `Ok(None)` means that more bytes are needed.
type Read<T> = Result<Option<T>, Malformed>;

/// Decodes replies from input that arrives in pieces. It is unusable after an error.
#[derive(Debug, Default)]
pub struct ReplyDecoder {
    /// Limits the length of a line.
    pub line_max: Option<usize>,
    /// The incomplete line or string.
    partial: Vec<u8>,
    /// The type and the length, with CRLF, of the string being read.
    string: Option<(u8, usize)>,
    /// The type, length and elements of each unfinished aggregate.
    open: Vec<(u8, usize, Vec<Value>)>,
}

impl ReplyDecoder {
    /// Reads once from `input` unless it has buffered bytes, and returns the reply that they complete, if any.
    ///
    /// # Errors
    /// The outer error is that of `input`, after which the call can be repeated.
    pub fn read(&mut self, input: &mut impl BufRead) -> io::Result<Read<Value>> {
        let mut bytes = match input.fill_buf() {
            Ok([]) => return Err(io::ErrorKind::UnexpectedEof.into()),
            Err(error) if error.kind() == io::ErrorKind::Interrupted => &[],
            filled => filled?,
        };
        let (length, value) = (bytes.len(), self.feed(&mut bytes));
        let used = length - bytes.len();
        input.consume(used);
        Ok(value)
    }

    /// Consumes `input` up to the end of the next reply.
    fn feed(&mut self, input: &mut &[u8]) -> Read<Value> {
        while !input.is_empty() {
            let mut complete = match self.string {
                Some((kind, length)) => self.body(kind, length, input)?,
                None => self.line(input)?,
            };
            while let Some(value) = complete {
                let Some((.., elements)) = self.open.last_mut() else {
                    return Ok(Some(value));
                };
                elements.push(value);
                complete = self.close();
            }
        }
        Ok(None)
    }

    fn line(&mut self, input: &mut &[u8]) -> Read<Value> {
        let end = memchr::memchr(b'\n', input).map_or(input.len(), |at| at + 1);
        self.partial
            .extend(input.split_off(..end).unwrap_or_default());
        if self.line_max.is_some_and(|max| self.partial.len() > max) {
            return Err(malformed("line too long"));
        }
        let (kind, rest) = match self.partial.as_slice() {
            b"\r\n" => return Err(malformed("empty line")),
            [kind, rest @ .., b'\r', b'\n'] => (*kind, rest),
            [text @ .., b'\n'] => {
                return Err(malformed(&format!("missing CR after {:?}", Lossy(text))));
            }
            _ => return Ok(None),
        };
        let value = match kind {
            _ if self.open.len() > DEPTH_MAX => return Err(malformed("nested too deeply")),
            b'+' => Some(Value::Simple(rest.to_vec())),
            b'-' => Some(Value::Error(rest.to_vec())),
            b':' => Some(Value::Integer(number(rest)?)),
            b',' => Some(Value::Double(rest.to_vec())),
            b'(' => Some(Value::BigNumber(rest.to_vec())),
            b'#' => boolean(rest)?,
            b'_' if rest.is_empty() => Some(Value::Null),
            b'$' if rest == b"-1" => Some(Value::NilBulk),
            b'*' if rest == b"-1" => Some(Value::NilArray),
            b'$' | b'!' | b'=' => {
                self.string = Some((kind, count(rest)?.saturating_add(2)));
                None
            }
            b'*' | b'~' | b'>' | b'%' | b'|' => {
                let width = 1 + usize::from(matches!(kind, b'%' | b'|'));
                let length = count(rest)?.saturating_mul(width) | usize::from(kind == b'|');
                self.open.push((kind, length, Vec::new()));
                self.close()
            }
            _ => {
                return Err(malformed(&format!(
                    "unexpected line {:?}",
                    Lossy(self.partial.trim_ascii_end())
                )));
            }
        };
        self.partial.clear();
        Ok(value)
    }

    fn body(&mut self, kind: u8, length: usize, input: &mut &[u8]) -> Read<Value> {
        let end = input.len().min(length - self.partial.len());
        self.partial
            .extend(input.split_off(..end).unwrap_or_default());
        if self
            .string
            .take_if(|_| self.partial.len() == length)
            .is_none()
        {
            return Ok(None);
        }
        let mut body = std::mem::take(&mut self.partial);
        if !body.drain(length - 2..).eq(*b"\r\n") {
            return Err(malformed("missing CRLF after bulk string"));
        }
        Ok(Some(match kind {
            b'$' => Value::Bulk(body),
            b'!' => Value::BulkError(body),
            _ => verbatim(&body)?,
        }))
    }

    /// Returns the innermost aggregate if it has all its elements.
    fn close(&mut self) -> Option<Value> {
        let (kind, _, mut elements) = self.open.pop_if(|(_, length, it)| it.len() == *length)?;
        let pairs = |elements: Vec<Value>| {
            let mut elements = elements.into_iter();
            std::iter::from_fn(|| elements.next().zip(elements.next())).collect()
        };
        Some(match kind {
            b'*' => Value::Array(elements),
            b'~' => Value::Set(elements),
            b'>' => Value::Push(elements),
            b'%' => Value::Map(pairs(elements)),
            _ => {
                let value = Box::new(elements.pop()?);
                Value::Attribute(pairs(elements), value)
            }
        })
    }
}

fn number(text: &[u8]) -> Result<i64, Malformed> {
    let parsed = std::str::from_utf8(text)
        .ok()
        .and_then(|text| text.parse().ok());
    // Accept only the canonical form.
    match parsed {
        Some(number) if i64::to_string(&number).as_bytes() == text => Ok(number),
        _ => Err(malformed(&format!("invalid integer {:?}", Lossy(text)))),
    }
}

fn count(text: &[u8]) -> Result<usize, Malformed> {
    usize::try_from(number(text)?).map_err(|_| malformed("negative length"))
}

fn boolean(text: &[u8]) -> Read<Value> {
    match text {
        b"t" => Ok(Some(Value::Boolean(true))),
        b"f" => Ok(Some(Value::Boolean(false))),
        _ => Err(malformed(&format!("invalid boolean {:?}", Lossy(text)))),
    }
}

fn verbatim(body: &[u8]) -> Result<Value, Malformed> {
    match body {
        [a, b, c, b':', text @ ..] => Ok(Value::Verbatim([*a, *b, *c], text.to_vec())),
        _ => Err(malformed("missing format in verbatim string")),
    }
}

fn malformed(reason: &str) -> Malformed {
    Malformed {
        reason: reason.to_owned(),
    }
}

struct Lossy<'a>(&'a [u8]);

impl fmt::Debug for Lossy<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}", String::from_utf8_lossy(self.0))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const EVERY_KIND: &[u8] = b"%2\r\n+ok\r\n*9\r\n$3\r\na\r\n\r\n$-1\r\n*-1\r\n_\r\n,1.5\r\n#t\r\n(12\r\n!3\r\nERR\r\n=5\r\ntxt:a\r\n:-7\r\n|1\r\n+a\r\n:1\r\n~2\r\n>0\r\n-ERR x\r\n";

    #[test]
    fn truncated_or_altered_replies_are_never_misread() {
        let bytewise = |bytes: &[u8]| {
            let mut decoder = ReplyDecoder::default();
            (bytes.chunks(1)).find_map(|mut byte| decoder.feed(&mut byte).transpose())
        };
        let reply = b"*5\r\n+OK\r\n:-12\r\n$4\r\na\r\nb\r\n*2\r\n$-1\r\n*-1\r\n-ERR no\r\n";
        assert!(matches!(bytewise(reply), Some(Ok(_))));
        for at in 0..reply.len() {
            assert_eq!(bytewise(&reply[..at]), None, "cut at {at}");
            for byte in 0..=u8::MAX {
                let mut altered = *reply;
                altered[at] = byte;
                let expected = decode(&altered).map(|it| Some(it?.0)).transpose();
                assert_eq!(bytewise(&altered), expected, "byte {at} is {byte}");
            }
        }
        assert!(decode(&b"*1\r\n".repeat(100_000)).is_err());
    }

    #[test]
    fn decodes_every_type_and_waits_on_prefixes() {
        let (value, length) = decode(EVERY_KIND)
            .expect("the reply is well formed")
            .expect("the reply is complete");
        assert_eq!(length, EVERY_KIND.len());
        assert!(
            !value.is_valid_in(crate::Version::Resp2) && !value.is_valid_in(crate::Version::Resp3)
        );
        for end in 0..EVERY_KIND.len() {
            assert_eq!(decode(&EVERY_KIND[..end]), Ok(None), "truncated at {end}");
        }
    }

    #[test]
    fn rejects_invalid_replies() {
        for bad in [
            "\r\n",
            "+a\n",
            ":01\r\n",
            ":+1\r\n",
            "$-2\r\n",
            "$1\r\nabc",
            "#x\r\n",
            "=2\r\nab\r\n",
            "?\r\n",
            "*-2\r\n",
            "_x\r\n",
        ] {
            assert!(decode(bad.as_bytes()).is_err(), "{bad:?}");
        }
    }
}
