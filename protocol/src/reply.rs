//! Reply encoding. All encoding differences between RESP2 and RESP3 are in this file.
//!
//! A [`Reply`] writes directly into the output buffer of a batch of pipelined requests, without building a tree. After
//! an aggregate header, the caller must write exactly the declared number of elements. See the RESP specification on
//! redis.io.
//!
//! A writer with a limit discards the output that exceeds it, and leaves the buffer just longer than the limit. The
//! buffer's owner can thus tell from the length alone that the reply is incomplete and must not be sent.

use crate::number::{self, Itoa};

/// The protocol version of a connection, chosen by HELLO.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Version {
    /// The default before HELLO.
    #[default]
    Resp2,
    /// Adds native maps, sets, doubles, booleans, nulls and pushes.
    Resp3,
}

impl Version {
    /// Both versions, oldest first.
    pub const BOTH: [Version; 2] = [Version::Resp2, Version::Resp3];

    /// Returns the version number used by HELLO.
    pub fn number(self) -> u8 {
        match self {
            Version::Resp2 => 2,
            Version::Resp3 => 3,
        }
    }
}

/// Writes the replies of one command.
#[derive(Debug)]
pub struct Reply<'a> {
    out: &'a mut Vec<u8>,
    version: Version,
    /// The length of `out` beyond which output is discarded.
    end: usize,
}

/// The position of a deferred aggregate header; see [`Reply::reserve`].
#[derive(Debug)]
#[must_use = "the header must be filled in"]
pub struct Reserved(usize);

/// Appends a request to another server: an array of bulk strings.
pub fn write_request<'a>(args: impl ExactSizeIterator<Item = &'a [u8]>, out: &mut Vec<u8>) {
    let mut request = Reply::new(out, Version::Resp2);
    request.array(args.len());
    args.for_each(|arg| request.bulk(arg));
}

impl<'a> Reply<'a> {
    /// Creates a writer that appends to `out`.
    pub fn new(out: &'a mut Vec<u8>, version: Version) -> Self {
        let end = usize::MAX;
        Reply { out, version, end }
    }

    /// Discards output once the buffer would be longer than `end`.
    #[must_use]
    pub fn limited_to(self, end: usize) -> Self {
        Reply { end, ..self }
    }

    /// Whether output has been discarded. Only [`Reply::rewind`] makes the reply usable again.
    #[inline]
    pub fn has_overflowed(&self) -> bool {
        self.out.len() > self.end
    }

    /// Returns the bytes that can still be written.
    pub fn available(&self) -> usize {
        self.end.saturating_sub(self.out.len())
    }

    /// Returns a writer on the same buffer for a nested command, which may use another version (HELLO inside a
    /// transaction).
    pub fn reborrow(&mut self, version: Version) -> Reply<'_> {
        Reply {
            out: self.out,
            version,
            end: self.end,
        }
    }

    pub fn version(&self) -> Version {
        self.version
    }

    /// Switches the version within a command: HELLO replies in the version that it selects.
    pub fn set_version(&mut self, version: Version) {
        self.version = version;
    }

    /// Returns the length of the batch's output buffer.
    pub fn position(&self) -> usize {
        self.out.len()
    }

    /// Discards everything written since `position`.
    pub fn rewind(&mut self, position: usize) {
        self.out.truncate(position);
    }

    /// Appends a reply that is already encoded in this protocol version.
    pub fn encoded(&mut self, reply: &[u8]) {
        self.append(reply);
    }

    /// Writes `+OK`.
    pub fn ok(&mut self) {
        self.append(b"+OK\r\n");
    }

    /// Writes a simple string. `text` must not contain CR or LF.
    pub fn simple<T: AsRef<[u8]> + ?Sized>(&mut self, text: &T) {
        let text = text.as_ref();
        debug_assert!(!text.iter().any(|byte| matches!(byte, b'\r' | b'\n')));
        self.line(b'+', text);
    }

    /// Writes an error that starts with its code (`ERR syntax error`). CR and LF become spaces, to prevent reply
    /// injection.
    pub fn error(&mut self, text: &[u8]) {
        if !self.admit(text.len() + 3) {
            return;
        }
        self.out.push(b'-');
        self.out.extend(
            text.iter()
                .map(|b| if matches!(b, b'\r' | b'\n') { b' ' } else { *b }),
        );
        self.out.extend_from_slice(b"\r\n");
    }

    /// Writes an integer.
    pub fn integer(&mut self, n: i64) {
        self.header(b':', n);
    }

    /// Writes a length or count as an integer.
    pub fn length(&mut self, n: usize) {
        self.header(b':', i64::try_from(n).unwrap_or(i64::MAX));
    }

    /// Writes a bulk string.
    pub fn bulk(&mut self, bytes: &[u8]) {
        self.count(b'$', bytes.len());
        if self.admit(bytes.len() + 2) {
            self.out.extend_from_slice(bytes);
            self.out.extend_from_slice(b"\r\n");
        }
    }

    /// Writes the header and trailing CRLF of a bulk string whose payload is sent separately. Returns the payload's
    /// position.
    pub fn bulk_framing(&mut self, length: usize) -> usize {
        self.count(b'$', length);
        let position = self.out.len();
        self.append(b"\r\n");
        position
    }

    /// Writes a bulk string whose `length` bytes `write` appends to the output buffer. Returns `None`, without calling
    /// `write`, if they exceed the limit.
    pub fn bulk_with<T>(
        &mut self,
        length: usize,
        write: impl FnOnce(&mut Vec<u8>) -> T,
    ) -> Option<T> {
        /// The next short replies must not double a buffer that holds a long one.
        const MARGIN: usize = 256;
        self.count(b'$', length);
        if !self.admit(length) {
            return None;
        }
        self.out.reserve(length + MARGIN);
        let result = write(self.out);
        self.append(b"\r\n");
        Some(result)
    }

    /// Writes an integer as a bulk string.
    pub fn bulk_integer(&mut self, n: i64) {
        let mut digits = Itoa::new();
        self.bulk(digits.format(n).as_bytes());
    }

    /// Writes a double as a bulk string in both versions, as INCRBYFLOAT does.
    pub fn bulk_double(&mut self, x: f64) {
        let mut text = Vec::with_capacity(24);
        number::write_double(&mut text, x);
        self.bulk(&text);
    }

    /// Writes a double in `%.17g` format as a bulk string in both versions.
    pub fn bulk_double_g17(&mut self, x: f64) {
        let mut text = Vec::with_capacity(24);
        number::write_double_g17(&mut text, x);
        self.bulk(&text);
    }

    /// Writes a number with four decimals as a bulk string in both versions.
    pub fn bulk_four_decimals(&mut self, x: f64) {
        let mut text = Vec::with_capacity(24);
        number::write_fixed(&mut text, x);
        self.bulk(&text);
    }

    /// Writes a null: `$-1`, or `_` in RESP3.
    pub fn null(&mut self) {
        self.append(match self.version {
            Version::Resp2 => b"$-1\r\n",
            Version::Resp3 => b"_\r\n",
        });
    }

    /// Writes a null array: `*-1`, or `_` in RESP3.
    pub fn null_array(&mut self) {
        self.append(match self.version {
            Version::Resp2 => b"*-1\r\n",
            Version::Resp3 => b"_\r\n",
        });
    }

    /// Writes an array header.
    pub fn array(&mut self, length: usize) {
        self.count(b'*', length);
    }

    /// Writes a map header, or an array header of twice the length in RESP2.
    pub fn map(&mut self, pairs: usize) {
        match self.version {
            Version::Resp2 => self.count(b'*', pairs * 2),
            Version::Resp3 => self.count(b'%', pairs),
        }
    }

    /// Writes a set header, or an array header in RESP2.
    pub fn set(&mut self, length: usize) {
        match self.version {
            Version::Resp2 => self.count(b'*', length),
            Version::Resp3 => self.count(b'~', length),
        }
    }

    /// Writes an out-of-band push header, or an array header in RESP2.
    pub fn push(&mut self, length: usize) {
        match self.version {
            Version::Resp2 => self.count(b'*', length),
            Version::Resp3 => self.count(b'>', length),
        }
    }

    /// Writes an attribute header, to be followed by the pairs and then the reply that they describe. RESP3 only.
    pub fn attribute(&mut self, pairs: usize) {
        debug_assert_eq!(self.version, Version::Resp3);
        self.count(b'|', pairs);
    }

    /// Writes a double, as a bulk string in RESP2.
    pub fn double(&mut self, x: f64) {
        match self.version {
            Version::Resp2 => self.bulk_double(x),
            Version::Resp3 if self.has_overflowed() => {}
            Version::Resp3 => {
                self.out.push(b',');
                number::write_double(self.out, x);
                self.append(b"\r\n");
            }
        }
    }

    /// Writes a preformatted double, as a bulk string in RESP2.
    pub fn double_text(&mut self, text: &[u8]) {
        match self.version {
            Version::Resp2 => self.bulk(text),
            Version::Resp3 => self.line(b',', text),
        }
    }

    /// Writes a boolean, as an integer in RESP2.
    pub fn boolean(&mut self, value: bool) {
        match self.version {
            Version::Resp2 => self.integer(i64::from(value)),
            Version::Resp3 => self.append(if value { b"#t\r\n" } else { b"#f\r\n" }),
        }
    }

    /// Writes a verbatim string with a three-letter format (`txt`, `mkd`), or a bulk string in RESP2.
    pub fn verbatim(&mut self, format: &[u8; 3], text: &[u8]) {
        match self.version {
            Version::Resp2 => self.bulk(text),
            Version::Resp3 => {
                self.count(b'=', text.len() + 4);
                self.append(format);
                self.append(b":");
                self.append(text);
                self.append(b"\r\n");
            }
        }
    }

    /// Writes a big number from its decimal digits, as a bulk string in RESP2.
    pub fn big_number(&mut self, digits: &[u8]) {
        match self.version {
            Version::Resp2 => self.bulk(digits),
            Version::Resp3 => self.line(b'(', digits),
        }
    }

    /// Defers a header whose count is not known yet. Complete it with [`Reply::fill_array`] or another `fill_*` method.
    pub fn reserve(&mut self) -> Reserved {
        Reserved(self.out.len())
    }

    /// Inserts an array header at the reserved position.
    pub fn fill_array(&mut self, reserved: Reserved, length: usize) {
        self.fill(reserved, |reply| reply.array(length));
    }

    /// Inserts a map header at the reserved position.
    pub fn fill_map(&mut self, reserved: Reserved, pairs: usize) {
        self.fill(reserved, |reply| reply.map(pairs));
    }

    /// Inserts a set header at the reserved position.
    pub fn fill_set(&mut self, reserved: Reserved, length: usize) {
        self.fill(reserved, |reply| reply.set(length));
    }

    /// Inserts the start of a SCAN reply, `[cursor, [length elements]]`, at the reserved position.
    pub fn fill_page(&mut self, reserved: Reserved, cursor: &str, length: usize) {
        self.fill(reserved, |reply| {
            reply.array(2);
            reply.bulk(cursor.as_bytes());
            reply.array(length);
        });
    }

    fn fill(&mut self, reserved: Reserved, header: impl FnOnce(&mut Self)) {
        let end = self.out.len();
        header(self);
        let written = self.out.len() - end;
        self.out[reserved.0..].rotate_right(written);
    }

    fn line(&mut self, kind: u8, text: &[u8]) {
        if self.admit(text.len() + 3) {
            self.out.push(kind);
            self.out.extend_from_slice(text);
            self.out.extend_from_slice(b"\r\n");
        }
    }

    #[inline]
    fn append(&mut self, bytes: &[u8]) {
        if self.admit(bytes.len()) {
            self.out.extend_from_slice(bytes);
        }
    }

    /// Returns whether `length` more bytes fit. If they do not, the reply has overflowed.
    #[inline]
    fn admit(&mut self, length: usize) -> bool {
        let fits = self.out.len() + length <= self.end;
        if !fits {
            self.overflow();
        }
        fits
    }

    #[cold]
    fn overflow(&mut self) {
        if !self.has_overflowed() {
            self.out.reserve_exact(self.available() + 1);
            self.out.resize(self.end + 1, 0);
        }
    }

    fn count(&mut self, kind: u8, n: usize) {
        self.header(kind, i64::try_from(n).unwrap_or(i64::MAX));
    }

    /// Writes a type byte and a number. One and two digits, the common case, take a single fixed-size append.
    fn header(&mut self, kind: u8, n: i64) {
        let digit = |unit: u16| b'0' + (n as u16 / unit % 10) as u8;
        match n {
            0..10 => self.append(&[kind, digit(1), b'\r', b'\n']),
            10..100 => self.append(&[kind, digit(10), digit(1), b'\r', b'\n']),
            _ => self.line(kind, Itoa::new().format(n).as_bytes()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn write_every_kind(reply: &mut Reply<'_>) {
        let header = reply.reserve();
        reply.ok();
        reply.error(b"ERR text");
        reply.integer(1234);
        reply.bulk(b"text");
        reply.bulk_with(2, |out| out.extend_from_slice(b"ab"));
        reply.double(0.5);
        reply.double_text(b"1.5");
        reply.boolean(true);
        reply.null();
        reply.verbatim(b"txt", b"text");
        reply.encoded(b":1\r\n");
        reply.fill_array(header, 11);
    }

    #[test]
    fn a_limited_reply_is_either_complete_or_longer_than_its_limit() {
        for version in Version::BOTH {
            let mut complete = Vec::new();
            write_every_kind(&mut Reply::new(&mut complete, version));
            for end in 0..=complete.len() {
                let mut out = Vec::new();
                let mut reply = Reply::new(&mut out, version).limited_to(end);
                write_every_kind(&mut reply);
                assert_eq!(reply.has_overflowed(), end < complete.len());
                if reply.has_overflowed() {
                    let position = reply.position();
                    write_every_kind(&mut reply);
                    assert!(reply.position() == position && position <= end + 4);
                } else {
                    assert_eq!(out, complete);
                }
            }
        }
    }
}
