//! Finds the end of each reply by counting its elements, so that neither its depth nor its size needs a tree of values.

use almandine_protocol::{Value, decode, number};

/// A complete reply.
pub(super) struct Received {
    pub(super) bytes: Vec<u8>,
}

impl Received {
    pub(super) fn is_error(&self) -> bool {
        matches!(self.bytes.first(), Some(b'-' | b'!'))
    }

    pub(super) fn is_null(&self) -> bool {
        matches!(&self.bytes[..], b"_\r\n" | b"*-1\r\n" | b"$-1\r\n")
    }

    /// Decodes a reply whose command has a shallow format.
    pub(super) fn value(&self) -> Option<Value> {
        Some(decode(&self.bytes).ok()??.0)
    }

    /// Returns the bytes after the first `count` lines.
    pub(super) fn after_lines(&self, count: usize) -> &[u8] {
        let mut lines = self.bytes.splitn(count + 1, |&byte| byte == b'\n');
        lines.nth(count).unwrap_or_default()
    }
}

#[derive(Default)]
pub(super) struct Frames {
    partial: Vec<u8>,
    /// Where the next line starts in `partial`. Beyond its end while a string is incomplete.
    line_start: usize,
    /// The elements that have been announced and have not started.
    missing: usize,
}

impl Frames {
    /// Consumes `input` up to the end of one line or string. Returns `None` if it is not RESP.
    pub(super) fn feed(&mut self, input: &mut &[u8]) -> Option<()> {
        let length = match self.line_start.saturating_sub(self.partial.len()) {
            0 => input.split_inclusive(|&byte| byte == b'\n').next()?.len(),
            string => string.min(input.len()),
        };
        self.partial.extend_from_slice(input.split_off(..length)?);
        let Some([line @ .., b'\n']) = self.partial.get(self.line_start..) else {
            return Some(());
        };
        let (&kind, text) = line.strip_suffix(b"\r")?.split_first()?;
        let count = || usize::try_from(number::parse_u64(text)?).ok();
        let (string, elements) = match kind {
            b'+' | b'-' | b':' | b',' | b'(' | b'#' | b'_' => (0, 0),
            b'$' | b'*' if text == b"-1" => (0, 0),
            b'$' | b'!' | b'=' => (count()?.checked_add(2)?, 0),
            // Redis 7.0 writes a client's own messages between the results of its transaction.
            b'>' if self.line_start > 0 => (0, count()?.checked_add(1)?),
            b'*' | b'~' | b'>' => (0, count()?),
            b'%' => (0, count()?.checked_mul(2)?),
            b'|' => (0, count()?.checked_mul(2)? + 1),
            _ => return None,
        };
        self.missing = self.missing.saturating_sub(1).checked_add(elements)?;
        self.line_start = self.partial.len().checked_add(string)?;
        Some(())
    }

    /// Takes the reply if the last call of [`Frames::feed`] has completed it.
    pub(super) fn take(&mut self) -> Option<Received> {
        (self.missing == 0 && self.line_start == self.partial.len()).then(|| Received {
            bytes: std::mem::take(self).partial,
        })
    }

    pub(super) fn memory(&self) -> usize {
        self.partial.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn first_length(bytes: &[u8], piece: usize) -> Option<usize> {
        let mut frames = Frames::default();
        for mut input in bytes.chunks(piece) {
            while !input.is_empty() {
                frames.feed(&mut input)?;
                if let Some(reply) = frames.take() {
                    return Some(reply.bytes.len());
                }
            }
        }
        None
    }

    #[test]
    fn altered_replies_end_where_the_decoder_ends_them() {
        let reply = b"%2\r\n+ok\r\n*6\r\n$3\r\na\r\n\r\n$-1\r\n*0\r\n_\r\n$0\r\n\r\n=5\r\ntxt:a\r\n:-7\r\n|1\r\n#t\r\n,1\r\n~1\r\n-E\r\n+next\r\n";
        assert_eq!(first_length(reply, 1), Some(reply.len() - 7));
        for at in 0..reply.len() {
            for byte in (0..128).filter(|&byte| byte != b'>') {
                let mut altered = *reply;
                altered[at] = byte;
                let found = first_length(&altered, 1 + (at + usize::from(byte)) % 9);
                if let Ok(Some((_, length))) = decode(&altered) {
                    assert_eq!(found, Some(length), "byte {at} is {byte}");
                }
            }
        }
    }

    #[test]
    fn depth_is_unlimited_and_a_nested_push_is_no_element() {
        let reply = [&b"*1\r\n".repeat(100_000)[..], b">1\r\n:1\r\n:2\r\n"].concat();
        assert_eq!(first_length(&reply, 4096), Some(reply.len()));
    }
}
