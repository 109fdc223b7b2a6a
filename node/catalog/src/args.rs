//! The arguments of a request.

use almandine_protocol::{Span, number};

use crate::CommandError;

/// A request's arguments, starting with the command name. Borrows the read buffer, so it is cheap to copy.
#[derive(Debug, Clone, Copy)]
pub struct Args<'a> {
    buffer: &'a [u8],
    spans: &'a [Span],
}

impl<'a> Args<'a> {
    /// Creates a view of the arguments at `spans` in `buffer`.
    #[inline]
    pub fn new(buffer: &'a [u8], spans: &'a [Span]) -> Self {
        Args { buffer, spans }
    }

    /// Returns the number of arguments, including the command name.
    #[inline]
    pub fn len(self) -> usize {
        self.spans.len()
    }

    /// True for the empty request, which no handler ever sees.
    #[inline]
    pub fn is_empty(self) -> bool {
        self.spans.is_empty()
    }

    /// Returns argument `i`. Panics if it is missing; callers rely on the arity check.
    #[inline]
    pub fn at(self, i: usize) -> &'a [u8] {
        let Span { start, end } = self.spans[i];
        &self.buffer[start as usize..end as usize]
    }

    /// Returns the command name as a zero-padded little-endian `u64`, and its length. Returns `None` unless the name
    /// has 1 to 8 bytes and the buffer allows an 8-byte load; callers then compare bytes.
    #[inline]
    pub fn name_word(self) -> Option<(u64, u32)> {
        let Span { start, end } = *self.spans.first()?;
        let word = u64::from_le_bytes(*self.buffer.get(start as usize..)?.first_chunk()?);
        let length = end.checked_sub(start)?;
        matches!(length, 1..=8).then(|| (word & (u64::MAX >> (64 - 8 * length)), length))
    }

    /// Returns argument `i`, if present.
    #[inline]
    pub fn get(self, i: usize) -> Option<&'a [u8]> {
        (i < self.spans.len()).then(|| self.at(i))
    }

    /// Returns whether argument `i` equals `word`, ignoring ASCII case.
    #[inline]
    pub fn is(self, i: usize, word: &str) -> bool {
        self.get(i)
            .is_some_and(|arg| arg.eq_ignore_ascii_case(word.as_bytes()))
    }

    /// Parses argument `i` as an `i64`, or fails with `ERR value is not an integer or out of range`.
    #[inline]
    pub fn integer(self, i: usize) -> Result<i64, CommandError> {
        self.get(i)
            .and_then(number::parse_i64)
            .ok_or(CommandError::NOT_INTEGER)
    }

    /// Parses argument `i` as an `f64`, or fails with `ERR value is not a valid float`.
    #[inline]
    pub fn double(self, i: usize) -> Result<f64, CommandError> {
        self.get(i)
            .and_then(number::parse_double)
            .ok_or(CommandError::NOT_FLOAT)
    }

    /// Returns the nested request that starts at argument `i`, as passed to COMMAND GETKEYS.
    #[inline]
    pub fn tail(self, i: usize) -> Args<'a> {
        Args {
            buffer: self.buffer,
            spans: &self.spans[i.min(self.spans.len())..],
        }
    }

    /// Returns the raw request if it is already canonical RESP, so it can be propagated without re-encoding. To stay
    /// cheap, only recognizes up to 9 arguments of up to 99 bytes each.
    pub fn as_resp(self) -> Option<&'a [u8]> {
        let [first, ..] = self.spans else { return None };
        let (mut begin, mut end) = (first.start as usize, None);
        for span in self.spans {
            let (start, length) = (span.start as usize, span.end.checked_sub(span.start)?);
            let digit = |number: u32| b'0' + number as u8;
            let header = match length {
                0..10 => self.match_before(start, [b'$', digit(length), b'\r', b'\n']),
                10..100 => {
                    let (tens, ones) = (digit(length / 10), digit(length % 10));
                    self.match_before(start, [b'$', tens, ones, b'\r', b'\n'])
                }
                _ => None,
            }?;
            match end {
                None => begin = header,
                Some(end) if end != header => return None,
                Some(_) => {}
            }
            end = Some(span.end as usize + 2);
            self.match_before(span.end as usize + 2, *b"\r\n")?;
        }
        let count = u8::try_from(self.spans.len()).ok()?;
        let begin = match count {
            1..10 => self.match_before(begin, [b'*', b'0' + count, b'\r', b'\n']),
            _ => None,
        }?;
        self.buffer.get(begin..end?)
    }

    /// Returns the start offset of `bytes` if they immediately precede `end`.
    #[inline]
    fn match_before<const N: usize>(self, end: usize, bytes: [u8; N]) -> Option<usize> {
        let (head, found) = self.buffer.get(..end)?.split_last_chunk()?;
        (*found == bytes).then_some(head.len())
    }

    /// Iterates over the arguments starting at `i`.
    #[inline]
    pub fn from(
        self,
        i: usize,
    ) -> impl ExactSizeIterator<Item = &'a [u8]> + DoubleEndedIterator + Clone {
        (i.min(self.len())..self.len()).map(move |i| self.at(i))
    }
}

/// A request that outlives the read buffer.
#[derive(Debug, Clone)]
pub struct OwnedRequest {
    buffer: Vec<u8>,
    spans: Vec<Span>,
}

impl OwnedRequest {
    /// Copies the arguments.
    pub fn copy(args: Args<'_>) -> Self {
        OwnedRequest::new(args.from(0))
    }

    /// Builds a request by copying `args`.
    pub fn new<'a>(args: impl ExactSizeIterator<Item = &'a [u8]>) -> Self {
        let (mut buffer, mut spans) = (Vec::new(), Vec::with_capacity(args.len()));
        for arg in args {
            let start = buffer.len() as u32;
            buffer.extend_from_slice(arg);
            spans.push(Span {
                start,
                end: buffer.len() as u32,
            });
        }
        OwnedRequest { buffer, spans }
    }

    /// Borrows the arguments.
    pub fn args(&self) -> Args<'_> {
        Args::new(&self.buffer, &self.spans)
    }

    /// Returns the encoded size in bytes as a RESP array of bulk strings.
    pub fn wire_size(&self) -> usize {
        let header = |n: usize| 3 + n.checked_ilog10().unwrap_or(0) as usize + 1;
        let args = self.spans.iter().map(|span| span.range().len());
        header(self.spans.len())
            + args
                .map(|length| header(length) + length + 2)
                .sum::<usize>()
    }

    /// Returns the heap usage in bytes.
    pub fn memory(&self) -> usize {
        self.buffer.len() + self.spans.len() * size_of::<Span>()
    }
}

#[cfg(test)]
mod tests {
    use almandine_protocol::{Batch, Limits, Parser, write_request};

    use super::*;

    /// Returns the result of [`Args::as_resp`] and the re-encoded form of each request.
    fn encodings(bytes: &[u8]) -> Vec<(Option<Vec<u8>>, Vec<u8>)> {
        let mut batch = Batch::default();
        let parsed = Parser::default().parse(bytes, &Limits::default(), &mut batch);
        parsed.expect("valid requests");
        let encodings = |i: usize| {
            let (buffer, spans) = batch.slices(bytes, i);
            let args = Args::new(buffer, spans);
            let mut encoded = Vec::new();
            write_request(args.from(0), &mut encoded);
            (args.as_resp().map(<[u8]>::to_vec), encoded)
        };
        (0..batch.requests.len()).map(encodings).collect()
    }

    fn request(lengths: &[usize]) -> Vec<u8> {
        let words: Vec<Vec<u8>> = lengths.iter().map(|length| vec![b'$'; *length]).collect();
        let mut bytes = Vec::new();
        write_request(words.iter().map(Vec::as_slice), &mut bytes);
        bytes
    }

    #[test]
    fn canonical_requests_are_reused() {
        let lengths: [&[usize]; 4] = [&[1], &[3, 0, 9], &[3, 10, 99], &[1, 2, 3, 4, 5, 6, 7, 8, 9]];
        let pipeline: Vec<u8> = lengths
            .iter()
            .flat_map(|lengths| request(lengths))
            .collect();
        let all = encodings(&pipeline);
        assert_eq!(all.len(), lengths.len());
        for (as_resp, encoded) in all {
            assert_eq!(as_resp, Some(encoded));
        }
    }

    #[test]
    fn inline_and_large_requests_need_encoding() {
        assert_eq!(encodings(b"SET a b\r\n")[0].0, None);
        assert_eq!(encodings(b"PING\r\n")[0].0, None);
        assert_eq!(
            encodings(&request(&[3, 100]))[0].0,
            None,
            "argument too long for the fast path"
        );
        assert_eq!(encodings(&request(&[1; 10]))[0].0, None);
    }

    #[test]
    fn reused_bytes_always_match_encoding() {
        let mut state = 7_u64;
        for _ in 0..20_000 {
            let valid = request(&[3, 11, 2]);
            let mut bytes = valid.clone();
            state = state
                .wrapping_mul(6_364_136_223_846_793_005)
                .wrapping_add(1);
            let (at, value) = ((state >> 33) as usize % bytes.len(), (state >> 20) as u8);
            bytes[at] = value;
            let mut batch = Batch::default();
            let parsed = Parser::default().parse(&bytes, &Limits::default(), &mut batch);
            if parsed.is_ok() {
                for (as_resp, encoded) in encodings(&bytes) {
                    assert!(as_resp.is_none_or(|as_resp| as_resp == encoded));
                }
            }
        }
    }
}
