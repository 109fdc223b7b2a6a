//! Reads requests from an incremental AOF file and detects torn tails.
//!
//! An increment is a sequence of RESP requests. Only the end of the last increment may be damaged: a crash or power
//! loss can leave a partial request, a partial transaction or trailing zeros. Anything else is corruption. Before
//! truncating a file, use [`contains_request`] to check that no complete request follows the damage.

use std::fmt;
use std::io::{self, BufRead, BufReader, Read};
use std::ops::Range;

/// An error from reading an AOF file.
#[derive(Debug)]
pub enum BadFile {
    Io(io::Error),
    /// The file is corrupt.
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
    Whole,
    /// The file ends with an incomplete write.
    Torn {
        /// Length of the prefix that holds complete requests and transactions.
        good: u64,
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

impl fmt::Display for BadFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            BadFile::Io(_) => write!(f, "the file cannot be read"),
            BadFile::Format { offset, reason } => {
                write!(f, "bad format at offset {offset}: {reason}")
            }
        }
    }
}

impl std::error::Error for BadFile {
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        match self {
            BadFile::Io(error) => Some(error),
            BadFile::Format { .. } => None,
        }
    }
}

/// The reason why a request could not be read.
enum Stop {
    End,
    Torn,
    Bad(&'static str),
    Io(io::Error),
}

impl From<io::Error> for Stop {
    fn from(error: io::Error) -> Self {
        Stop::Io(error)
    }
}

/// Reads an increment sequentially. A transaction is returned as one unit, and only if it is complete.
#[derive(Debug)]
pub struct Requests<R> {
    source: Source<R>,
    unit: Unit,
}

/// A single request, or all requests of a transaction.
#[derive(Debug, Default)]
pub struct Unit {
    /// File offset of the first request.
    pub offset: u64,
    bytes: Vec<u8>,
    /// The range in `bytes` of each argument.
    words: Vec<Range<usize>>,
    /// The range in `args` of each request.
    requests: Vec<Range<usize>>,
}

impl Unit {
    /// Iterates over the requests, yielding the ranges of their arguments in [`Unit::bytes`].
    pub fn requests(&self) -> impl Iterator<Item = &[Range<usize>]> {
        self.requests
            .iter()
            .map(|request| &self.words[request.clone()])
    }

    /// Returns the concatenated arguments of all requests.
    pub fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    fn clear(&mut self) {
        self.bytes.clear();
        self.words.clear();
        self.requests.clear();
    }

    /// Returns whether the last request consists of `word` alone, ignoring case.
    fn ends_with(&self, word: &[u8]) -> bool {
        let last = self.requests.last().map(|last| &self.words[last.clone()]);
        matches!(last, Some([only]) if self.bytes[only.clone()].eq_ignore_ascii_case(word))
    }
}

impl<R: Read> Requests<R> {
    /// Creates a reader. `start` is the number of bytes already consumed from `file` (an RDB preamble).
    pub fn new(file: R, start: u64) -> Self {
        Requests {
            source: Source {
                file: BufReader::with_capacity(READ_BUFFER, file),
                at: start,
            },
            unit: Unit::default(),
        }
    }

    /// Returns the next request or transaction, or the [`Tail`] at the end of the file.
    pub fn next_unit(&mut self) -> Result<Result<&Unit, Tail>, BadFile> {
        let (mut is_open, good) = (false, self.source.at);
        self.unit.clear();
        self.unit.offset = good;
        loop {
            let offset = self.source.at;
            match self.source.request(&mut self.unit) {
                Ok(false) => {}
                Ok(true) if !is_open && self.unit.ends_with(b"multi") => {
                    is_open = true;
                    self.unit.clear();
                }
                Ok(true) if !is_open => return Ok(Ok(&self.unit)),
                Ok(true) if self.unit.ends_with(b"exec") => {
                    self.unit.requests.pop();
                    return Ok(Ok(&self.unit));
                }
                Ok(true) => {}
                Err(Stop::End) if !is_open => return Ok(Err(Tail::Whole)),
                Err(Stop::End | Stop::Torn) => return Ok(Err(Tail::Torn { good, at: offset })),
                Err(Stop::Bad(reason)) => return Err(BadFile::Format { offset, reason }),
                Err(Stop::Io(error)) => return Err(BadFile::Io(error)),
            }
        }
    }

    /// Returns the current file offset.
    pub fn position(&self) -> u64 {
        self.source.at
    }
}

/// Number of well-formed arguments after which the rest of a request is assumed to be valid.
const ENOUGH: usize = 16;

/// Returns whether a complete request starts anywhere in `bytes` after the first byte.
pub fn holds_request(bytes: &[u8]) -> bool {
    let starts = bytes.iter().enumerate().skip(1);
    let mut starts = starts.filter(|(_, byte)| **byte == b'*');
    starts.any(|(at, _)| is_request(&bytes[at..]))
}

fn is_request(mut bytes: &[u8]) -> bool {
    let Some(count) = take_header(&mut bytes, b'*') else {
        return false;
    };
    let is_whole = (0..count.min(ENOUGH)).all(|_| {
        let length = take_header(&mut bytes, b'$');
        let rest = length.and_then(|length| bytes.get(length..)?.strip_prefix(b"\r\n"));
        bytes = rest.unwrap_or_default();
        rest.is_some()
    });
    count > 0 && is_whole
}

fn take_header(bytes: &mut &[u8], mark: u8) -> Option<usize> {
    let line = &bytes[..bytes.len().min(LINE_MAX as usize)];
    let end = line.windows(2).position(|pair| pair == b"\r\n")?;
    let digits = line[..end].strip_prefix(&[mark])?;
    let number = std::str::from_utf8(digits).ok()?.parse().ok()?;
    *bytes = &bytes[end + 2..];
    Some(number)
}

#[derive(Debug)]
struct Source<R> {
    file: BufReader<R>,
    at: u64,
}

impl<R: Read> Source<R> {
    /// Appends the next request to `unit`. Returns `false` if it read an annotation (`#...`) instead.
    fn request(&mut self, unit: &mut Unit) -> Result<bool, Stop> {
        match self.first_byte()? {
            None => return Err(Stop::End),
            // Zeros in an annotation are also a hole. It may extend into the next annotation and look like one long
            // line.
            Some(b'#') => match self.line()?.contains(&0) {
                true => return Err(Stop::Torn),
                false => return Ok(false),
            },
            // The file was extended, but the data never reached the disk.
            Some(0) => return Err(Stop::Torn),
            Some(_) => {}
        }
        let count = self.header(b'*', ARGUMENTS_MAX)?;
        if count == 0 {
            return Err(Stop::Bad("a request without words"));
        }
        let first = unit.words.len();
        for _ in 0..count {
            let length = self.header(b'$', BULK_MAX)?;
            let start = unit.bytes.len();
            self.bulk(length, &mut unit.bytes)?;
            unit.words.push(start..unit.bytes.len());
        }
        unit.requests.push(first..unit.words.len());
        Ok(true)
    }

    fn first_byte(&mut self) -> Result<Option<u8>, Stop> {
        Ok(self.file.fill_buf()?.first().copied())
    }

    fn header(&mut self, mark: u8, max: u64) -> Result<u64, Stop> {
        let line = self.line()?;
        let Some((first, digits)) = line.split_first() else {
            return Err(Stop::Bad("an empty line"));
        };
        match *first {
            0 => return Err(Stop::Torn),
            first if first != mark => return Err(Stop::Bad("not the header that must stand here")),
            _ => {}
        }
        let digits = std::str::from_utf8(digits).ok();
        let number = digits.and_then(|digits| digits.parse::<u64>().ok());
        number
            .filter(|number| *number <= max)
            .ok_or(Stop::Bad("a length that is no number in its range"))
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
            None if line.ends_with(b"\n") => Err(Stop::Bad("a line that does not end with CR LF")),
            None if line.contains(&0) => Err(Stop::Torn),
            None if (read as u64) < LINE_MAX => Err(Stop::Torn),
            None => Err(Stop::Bad("a header without an end")),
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
            _ => Err(Stop::Bad("an argument that is longer than its length says")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(bytes: &[u8]) -> (Vec<String>, Result<Tail, String>) {
        let (mut seen, mut requests) = (Vec::new(), Requests::new(bytes, 0));
        loop {
            let unit = match requests.next_unit() {
                Ok(Ok(unit)) => unit,
                Ok(Err(tail)) => return (seen, Ok(tail)),
                Err(error) => return (seen, Err(error.to_string())),
            };
            for request in unit.requests() {
                let words = request.iter().map(|word| &unit.bytes()[word.clone()]);
                let words = words.map(String::from_utf8_lossy);
                seen.push(words.collect::<Vec<_>>().join(" "));
            }
        }
    }

    const SET: &str = "*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$2\r\n\r\n\r\n";
    const MULTI: &str = "*1\r\n$5\r\nMULTI\r\n";
    const EXEC: &str = "*1\r\n$4\r\nEXEC\r\n";

    #[test]
    fn whole_files_are_read_to_their_end() {
        let text = format!("#TS:1\r\n{SET}{MULTI}{SET}{SET}{EXEC}{SET}");
        let (seen, tail) = read(text.as_bytes());
        assert_eq!(seen, ["SET k \r\n"; 4]);
        assert_eq!(tail, Ok(Tail::Whole));
        assert_eq!(read(b""), (vec![], Ok(Tail::Whole)));
    }

    #[test]
    fn a_hole_between_two_annotations_is_no_annotation() {
        let text = format!("{SET}#TS:17\0\0\0\0TS:18\r\n{SET}");
        let (seen, tail) = read(text.as_bytes());
        let good = SET.len() as u64;
        assert_eq!(seen.len(), 1);
        assert_eq!(tail, Ok(Tail::Torn { good, at: good }));
        assert!(holds_request(&text.as_bytes()[SET.len()..]));
    }

    #[test]
    fn a_file_cut_anywhere_is_good_up_to_the_last_whole_request() {
        let text = format!("{SET}{SET}");
        for cut in 0..text.len() {
            let whole = cut / SET.len();
            let (seen, tail) = read(&text.as_bytes()[..cut]);
            assert_eq!(seen.len(), whole, "cut at {cut}");
            let good = (whole * SET.len()) as u64;
            let expected = match cut as u64 == good {
                true => Tail::Whole,
                false => Tail::Torn { good, at: good },
            };
            assert_eq!(tail, Ok(expected), "cut at {cut}");
        }
    }

    #[test]
    fn an_open_transaction_is_not_carried_out() {
        let text = format!("{SET}{MULTI}{SET}");
        let (seen, tail) = read(text.as_bytes());
        assert_eq!(seen.len(), 1);
        let (good, at) = (SET.len() as u64, text.len() as u64);
        assert_eq!(tail, Ok(Tail::Torn { good, at }));
    }

    #[test]
    fn a_hole_of_zeros_is_a_torn_tail() {
        for cut in SET.len()..2 * SET.len() {
            let mut bytes = format!("{SET}{SET}").into_bytes();
            bytes.truncate(cut);
            bytes.resize(600, 0);
            let (_, tail) = read(&bytes);
            // A hole inside an argument is detected at the trailing CRLF.
            let good = SET.len() as u64;
            assert_eq!(tail, Ok(Tail::Torn { good, at: good }), "cut at {cut}");
            assert!(!holds_request(&bytes[SET.len()..]), "cut at {cut}");
        }
    }

    #[test]
    fn requests_behind_a_break_are_found() {
        let many = format!("*{}\r\n{}", 1 + ENOUGH, "$1\r\na\r\n".repeat(1 + ENOUGH));
        for request in [SET, "*1\r\n$4\r\nPING\r\n", &many] {
            for before in [
                "\0".repeat(5000).as_str(),
                "$99\r\n",
                "*1\r\n$9999\r\n",
                "*",
            ] {
                let tail = format!("{before}{request}\0\0");
                assert!(holds_request(tail.as_bytes()), "{tail:?}");
            }
            for cut in 0..request.len() {
                assert!(
                    !holds_request(&request.as_bytes()[..cut]),
                    "{request:?} {cut}"
                );
            }
            assert!(!holds_request(request.as_bytes()), "that is the first one");
        }
        for none in [
            "",
            "x",
            "a *1 b",
            "\0*0\r\n",
            "\0*1\r\n$-1\r\n",
            "\0*1\r\n$18446744073709551615\r\n",
        ] {
            assert!(!holds_request(none.as_bytes()), "{none:?}");
        }
    }

    #[test]
    fn anything_else_is_refused_with_its_place() {
        let text = format!("{SET}+OK\r\n{SET}");
        let (seen, tail) = read(text.as_bytes());
        assert_eq!(seen.len(), 1);
        let error = format!(
            "bad format at offset {}: not the header that must stand here",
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
