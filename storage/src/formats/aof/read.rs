//! Reads requests from an incremental AOF file and detects a torn tail (an incomplete last write).
//!
//! An incremental file ("increment") is a sequence of RESP requests. Only the end of the last increment may be damaged:
//! a crash or power loss can leave a partial request, a partial transaction or trailing zeros. Anything else is
//! corruption. Before truncating a file, use [`contains_request`] to check that no complete request follows the damage.

use std::io::{self, BufRead, BufReader, Read};
use std::ops::Range;

/// An error from reading an AOF file.
#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    #[error("the file cannot be read")]
    Io(#[source] io::Error),
    /// The file is corrupt.
    #[error("bad format at offset {offset}: {reason}")]
    Format {
        /// File offset of the corrupt request.
        offset: u64,
        reason: &'static str,
    },
}

/// The state of the end of a file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Tail {
    /// The file ends after a complete request, outside any transaction.
    Complete,
    /// The file ends with an incomplete write.
    Torn {
        /// Length of the prefix that holds complete requests and transactions.
        valid_len: u64,
        /// Offset of the incomplete request, or of EOF if the file ends between the requests of a transaction.
        at: u64,
    },
}

/// Request size limits; the server never writes anything larger.
const ARGUMENTS_MAX: u64 = 1 << 31;
const BULK_MAX: u64 = 1 << 32;
/// Maximum length of a header or annotation in bytes.
const LINE_MAX: u64 = 128;
/// Bytes read at a time.
const READ_BUFFER: usize = 1 << 18;

/// The reason why a request could not be read.
enum Stop {
    End,
    Torn,
    Corrupt(&'static str),
    Io(io::Error),
}

impl From<io::Error> for Stop {
    fn from(error: io::Error) -> Self {
        Stop::Io(error)
    }
}

/// Reads an increment sequentially. A transaction is returned as one unit, and only if it is complete.
#[derive(Debug)]
pub struct RequestReader<R> {
    source: Source<R>,
    unit: CommandOrTransaction,
}

/// A single request, or all requests of a transaction.
#[derive(Debug, Clone, Default)]
pub struct CommandOrTransaction {
    /// File offset of the first request.
    pub offset: u64,
    /// How many of the bytes before `offset` are annotations.
    pub annotation_bytes: u64,
    bytes: Vec<u8>,
    /// The range in `bytes` of each argument.
    args: Vec<Range<usize>>,
    /// The range in `args` of each request.
    requests: Vec<Range<usize>>,
}

impl CommandOrTransaction {
    /// Iterates over the requests, yielding the ranges of their arguments in [`CommandOrTransaction::bytes`].
    pub fn requests(&self) -> impl Iterator<Item = &[Range<usize>]> {
        self.requests
            .iter()
            .map(|request| &self.args[request.clone()])
    }

    /// Returns the concatenated arguments of all requests.
    pub fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    fn clear(&mut self) {
        self.bytes.clear();
        self.args.clear();
        self.requests.clear();
    }

    /// Returns whether the last request consists of `word` alone, ignoring case.
    fn ends_with(&self, word: &[u8]) -> bool {
        let last = self.requests.last().map(|last| &self.args[last.clone()]);
        matches!(last, Some([only]) if self.bytes[only.clone()].eq_ignore_ascii_case(word))
    }
}

impl<R: Read> RequestReader<R> {
    /// Creates a reader. `start` is the number of bytes already consumed from `file` (an RDB preamble).
    pub fn new(file: R, start: u64) -> Self {
        RequestReader {
            source: Source {
                file: BufReader::with_capacity(READ_BUFFER, file),
                at: start,
                annotation_bytes: 0,
            },
            unit: CommandOrTransaction::default(),
        }
    }

    /// Returns the next request or transaction. The inner `Err` is not a failure: it marks the end of the file, and its
    /// [`Tail`] says whether the last write is complete.
    pub fn next_command_or_transaction(
        &mut self,
    ) -> Result<Result<&CommandOrTransaction, Tail>, ReadError> {
        let mut in_multi = false;
        self.unit.clear();
        loop {
            let offset = self.source.at;
            if !in_multi {
                self.unit.offset = offset;
                self.unit.annotation_bytes = self.source.annotation_bytes;
            }
            match self.source.request(&mut self.unit) {
                Ok(false) => {}
                Ok(true) if !in_multi && self.unit.ends_with(b"multi") => {
                    in_multi = true;
                    self.unit.clear();
                }
                Ok(true) if !in_multi => return Ok(Ok(&self.unit)),
                Ok(true) if self.unit.ends_with(b"exec") => {
                    self.unit.requests.pop();
                    return Ok(Ok(&self.unit));
                }
                Ok(true) => {}
                Err(Stop::End) if !in_multi => return Ok(Err(Tail::Complete)),
                Err(Stop::End | Stop::Torn) => {
                    return Ok(Err(Tail::Torn {
                        valid_len: self.unit.offset,
                        at: offset,
                    }));
                }
                Err(Stop::Corrupt(reason)) => return Err(ReadError::Format { offset, reason }),
                Err(Stop::Io(error)) => return Err(ReadError::Io(error)),
            }
        }
    }

    /// After the end of the file or an error, returns the length of the prefix that holds complete requests and
    /// transactions, and how many of its bytes are annotations.
    pub fn valid_prefix(&self) -> (u64, u64) {
        (self.unit.offset, self.unit.annotation_bytes)
    }

    /// Returns the current file offset.
    pub fn position(&self) -> u64 {
        self.source.at
    }
}

/// Number of well-formed arguments after which the rest of a request is assumed to be valid.
const MAX_CHECKED_ARGS: usize = 16;

/// Returns whether a complete request starts anywhere in `bytes` after the first byte.
///
/// A torn argument can hold an array that looks like a request, such as a reply that the endpoint has journalled. An array
/// therefore counts only if `is_command` accepts its first element.
pub fn contains_request(bytes: &[u8], is_command: impl Fn(&[u8]) -> bool) -> bool {
    let starts = bytes.iter().enumerate().skip(1);
    let mut starts = starts.filter(|(_, byte)| **byte == b'*');
    starts.any(|(at, _)| request_name(&bytes[at..]).is_some_and(&is_command))
}

/// Returns the first argument, if `bytes` start with a complete request.
fn request_name(mut bytes: &[u8]) -> Option<&[u8]> {
    let count = take_header(&mut bytes, b'*')?;
    let mut name = None;
    for _ in 0..count.min(MAX_CHECKED_ARGS) {
        let length = take_header(&mut bytes, b'$')?;
        let (argument, rest) = bytes.split_at_checked(length)?;
        name.get_or_insert(argument);
        bytes = rest.strip_prefix(b"\r\n")?;
    }
    name
}

fn take_header(bytes: &mut &[u8], type_byte: u8) -> Option<usize> {
    let line = &bytes[..bytes.len().min(LINE_MAX as usize)];
    let end = line.windows(2).position(|pair| pair == b"\r\n")?;
    let digits = line[..end].strip_prefix(&[type_byte])?;
    let number = std::str::from_utf8(digits).ok()?.parse().ok()?;
    *bytes = &bytes[end + 2..];
    Some(number)
}

#[derive(Debug)]
struct Source<R> {
    file: BufReader<R>,
    at: u64,
    annotation_bytes: u64,
}

impl<R: Read> Source<R> {
    /// Appends the next request to `unit`. Returns `false` if it read an annotation (`#...`) instead.
    fn request(&mut self, unit: &mut CommandOrTransaction) -> Result<bool, Stop> {
        match self.first_byte()? {
            None => return Err(Stop::End),
            // Zeros in an annotation are a hole: data that never reached the disk. It may extend into the next
            // annotation and look like one long line.
            Some(b'#') => {
                let line = self.line()?;
                if line.contains(&0) {
                    return Err(Stop::Torn);
                }
                self.annotation_bytes += line.len() as u64 + 2;
                return Ok(false);
            }
            // The file was extended, but the data never reached the disk.
            Some(0) => return Err(Stop::Torn),
            Some(_) => {}
        }
        let count = self.header(b'*', ARGUMENTS_MAX)?;
        if count == 0 {
            return Err(Stop::Corrupt("request has no arguments"));
        }
        let first = unit.args.len();
        for _ in 0..count {
            let length = self.header(b'$', BULK_MAX)?;
            let start = unit.bytes.len();
            self.bulk(length, &mut unit.bytes)?;
            unit.args.push(start..unit.bytes.len());
        }
        unit.requests.push(first..unit.args.len());
        Ok(true)
    }

    fn first_byte(&mut self) -> Result<Option<u8>, Stop> {
        Ok(self.file.fill_buf()?.first().copied())
    }

    fn header(&mut self, type_byte: u8, max: u64) -> Result<u64, Stop> {
        let line = self.line()?;
        let Some((first, digits)) = line.split_first() else {
            return Err(Stop::Corrupt("empty line"));
        };
        match *first {
            0 => return Err(Stop::Torn),
            first if first != type_byte => return Err(Stop::Corrupt("unexpected RESP type byte")),
            _ => {}
        }
        let digits = std::str::from_utf8(digits).ok();
        let number = digits.and_then(|digits| digits.parse::<u64>().ok());
        number
            .filter(|number| *number <= max)
            .ok_or(Stop::Corrupt("invalid or out-of-range length"))
    }

    /// Reads a line and strips the CRLF.
    fn line(&mut self) -> Result<Vec<u8>, Stop> {
        let mut line = Vec::new();
        let read = (&mut self.file)
            .take(LINE_MAX)
            .read_until(b'\n', &mut line)?;
        self.at += read as u64;
        match line.strip_suffix(b"\r\n") {
            Some(line) => Ok(line.to_vec()),
            None if line.ends_with(b"\n") => Err(Stop::Corrupt("line does not end with CRLF")),
            None if line.contains(&0) => Err(Stop::Torn),
            None if (read as u64) < LINE_MAX => Err(Stop::Torn),
            None => Err(Stop::Corrupt("header line is too long")),
        }
    }

    /// Reads a bulk string. Allocates as data arrives rather than trusting `length`.
    fn bulk(&mut self, length: u64, into: &mut Vec<u8>) -> Result<(), Stop> {
        let read = (&mut self.file).take(length).read_to_end(into)?;
        self.at += read as u64;
        let mut end = [0; 2];
        for byte in &mut end {
            let Some(next) = self.first_byte()? else {
                return Err(Stop::Torn);
            };
            self.file.consume(1);
            self.at += 1;
            *byte = next;
        }
        match &end {
            b"\r\n" => Ok(()),
            [0, _] | [_, 0] => Err(Stop::Torn),
            _ => Err(Stop::Corrupt("argument is longer than its declared length")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(bytes: &[u8]) -> (Vec<String>, Result<Tail, String>) {
        let (mut seen, mut requests) = (Vec::new(), RequestReader::new(bytes, 0));
        loop {
            let unit = match requests.next_command_or_transaction() {
                Ok(Ok(unit)) => unit,
                Ok(Err(tail)) => return (seen, Ok(tail)),
                Err(error) => return (seen, Err(error.to_string())),
            };
            for request in unit.requests() {
                let args = request.iter().map(|word| &unit.bytes()[word.clone()]);
                let args = args.map(String::from_utf8_lossy);
                seen.push(args.collect::<Vec<_>>().join(" "));
            }
        }
    }

    const SET: &str = "*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$2\r\n\r\n\r\n";
    const MULTI: &str = "*1\r\n$5\r\nMULTI\r\n";
    const EXEC: &str = "*1\r\n$4\r\nEXEC\r\n";

    #[test]
    fn reads_complete_files() {
        let text = format!("#TS:1\r\n{SET}{MULTI}{SET}{SET}{EXEC}{SET}");
        let (seen, tail) = read(text.as_bytes());
        assert_eq!(seen, ["SET k \r\n"; 4]);
        assert_eq!(tail, Ok(Tail::Complete));
        assert_eq!(read(b""), (vec![], Ok(Tail::Complete)));
    }

    #[test]
    fn detects_hole_between_annotations() {
        let text = format!("{SET}#TS:17\0\0\0\0TS:18\r\n{SET}");
        let (seen, tail) = read(text.as_bytes());
        let valid_len = SET.len() as u64;
        assert_eq!(seen.len(), 1);
        assert_eq!(
            tail,
            Ok(Tail::Torn {
                valid_len,
                at: valid_len
            })
        );
        assert!(contains_request(&text.as_bytes()[SET.len()..], |_| true));
    }

    #[test]
    fn truncated_file_is_valid_up_to_last_complete_request() {
        let text = format!("{SET}{SET}");
        for cut in 0..text.len() {
            let complete = cut / SET.len();
            let (seen, tail) = read(&text.as_bytes()[..cut]);
            assert_eq!(seen.len(), complete, "truncated at {cut}");
            let valid_len = (complete * SET.len()) as u64;
            let expected = match cut as u64 == valid_len {
                true => Tail::Complete,
                false => Tail::Torn {
                    valid_len,
                    at: valid_len,
                },
            };
            assert_eq!(tail, Ok(expected), "truncated at {cut}");
        }
    }

    #[test]
    fn skips_incomplete_transaction() {
        let text = format!("{SET}{MULTI}{SET}");
        let (seen, tail) = read(text.as_bytes());
        assert_eq!(seen.len(), 1);
        let (valid_len, at) = (SET.len() as u64, text.len() as u64);
        assert_eq!(tail, Ok(Tail::Torn { valid_len, at }));
    }

    #[test]
    fn trailing_zeros_are_a_torn_tail() {
        for cut in SET.len()..2 * SET.len() {
            let mut bytes = format!("{SET}{SET}").into_bytes();
            bytes.truncate(cut);
            bytes.resize(600, 0);
            let (_, tail) = read(&bytes);
            // A hole inside an argument is detected at the trailing CRLF.
            let valid_len = SET.len() as u64;
            assert_eq!(
                tail,
                Ok(Tail::Torn {
                    valid_len,
                    at: valid_len
                }),
                "truncated at {cut}"
            );
            assert!(
                !contains_request(&bytes[SET.len()..], |_| true),
                "truncated at {cut}"
            );
        }
    }

    #[test]
    fn finds_requests_after_damage() {
        let many = format!(
            "*{}\r\n{}",
            1 + MAX_CHECKED_ARGS,
            "$1\r\na\r\n".repeat(1 + MAX_CHECKED_ARGS)
        );
        for request in [SET, "*1\r\n$4\r\nPING\r\n", &many] {
            for before in [
                "\0".repeat(5000).as_str(),
                "$99\r\n",
                "*1\r\n$9999\r\n",
                "*",
            ] {
                let tail = format!("{before}{request}\0\0");
                assert!(contains_request(tail.as_bytes(), |_| true), "{tail:?}");
            }
            for cut in 0..request.len() {
                assert!(
                    !contains_request(&request.as_bytes()[..cut], |_| true),
                    "{request:?} {cut}"
                );
            }
            assert!(
                !contains_request(request.as_bytes(), |_| true),
                "a request at offset 0 is ignored"
            );
        }
        for none in [
            "",
            "x",
            "a *1 b",
            "\0*0\r\n",
            "\0*1\r\n$-1\r\n",
            "\0*1\r\n$18446744073709551615\r\n",
        ] {
            assert!(!contains_request(none.as_bytes(), |_| true), "{none:?}");
        }
    }

    #[test]
    fn reports_corruption_with_offset() {
        let text = format!("{SET}+OK\r\n{SET}");
        let (seen, tail) = read(text.as_bytes());
        assert_eq!(seen.len(), 1);
        let error = format!(
            "bad format at offset {}: unexpected RESP type byte",
            SET.len()
        );
        assert_eq!(tail, Err(error));
        for bad in [
            "*0\r\n",
            "*-1\r\n",
            "*1\n$4\r\nPING\r\n",
            "*1\r\n$5\r\nPING\r\n*1\r\n",
            "*9999999999999999999999\r\n",
            "*1\r\n$99999999999999\r\nx",
        ] {
            let (_, tail) = read(bad.as_bytes());
            assert!(tail.is_err(), "{bad:?}: {tail:?}");
        }
    }
}
