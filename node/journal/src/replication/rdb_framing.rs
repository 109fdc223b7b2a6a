//! Framing of the RDB payload in a full resync.

/// The way that the end of the payload is detected.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RdbFraming {
    /// The payload has this length.
    Length(u64),
    /// The payload is terminated by this EOF mark, with nothing after it.
    EofMark(Vec<u8>),
}

/// Length of an EOF mark.
const EOF_MARK_LEN: usize = 40;

impl RdbFraming {
    /// Parses a `$<length>` or `$EOF:<mark>` header.
    pub fn parse(line: &str) -> Option<RdbFraming> {
        let rest = line.strip_prefix('$')?;
        match rest.strip_prefix("EOF:") {
            Some(mark) if mark.len() == EOF_MARK_LEN => {
                Some(RdbFraming::EofMark(mark.as_bytes().to_vec()))
            }
            Some(_) => None,
            None => rest.parse().ok().map(RdbFraming::Length),
        }
    }

    /// Removes from `unread` the bytes that certainly belong to the payload, of which `received` were consumed before.
    /// Also returns whether the payload is complete.
    pub fn take_payload(&self, unread: &mut Vec<u8>, received: u64) -> (Vec<u8>, bool) {
        match self {
            RdbFraming::Length(length) => {
                let left = usize::try_from(length - received).unwrap_or(usize::MAX);
                let rest = unread.split_off(left.min(unread.len()));
                let chunk = std::mem::replace(unread, rest);
                let is_last = chunk.len() == left;
                (chunk, is_last)
            }
            RdbFraming::EofMark(mark) if unread.ends_with(mark) => {
                unread.truncate(unread.len() - mark.len());
                (std::mem::take(unread), true)
            }
            RdbFraming::EofMark(mark) => {
                // The tail may be a prefix of the mark.
                let safe_len = unread.len().saturating_sub(mark.len());
                let rest = unread.split_off(safe_len);
                (std::mem::replace(unread, rest), false)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_length_and_eof_headers() {
        assert_eq!(RdbFraming::parse("$17"), Some(RdbFraming::Length(17)));
        let mark = "f".repeat(40);
        let parsed = RdbFraming::parse(&format!("$EOF:{mark}"));
        assert_eq!(parsed, Some(RdbFraming::EofMark(mark.into_bytes())));
        for bad in ["17", "$", "$-1", "$EOF:abc", "-ERR no"] {
            assert_eq!(RdbFraming::parse(bad), None, "{bad}");
        }
    }

    #[test]
    fn finds_end_for_any_read_size() {
        let mark = vec![b'm'; 40];
        let data: Vec<u8> = (0..100).collect();
        for (framing, sent, rest) in [
            (
                RdbFraming::Length(100),
                [data.as_slice(), b"*1"].concat(),
                &b"*1"[..],
            ),
            (
                RdbFraming::EofMark(mark.clone()),
                [data.as_slice(), &mark].concat(),
                b"",
            ),
        ] {
            for step in 1..sent.len() {
                let (mut unread, mut payload) = (Vec::new(), Vec::new());
                let mut chunks = sent.chunks(step);
                loop {
                    let (chunk, is_last) = framing.take_payload(&mut unread, payload.len() as u64);
                    payload.extend(chunk);
                    if is_last {
                        break;
                    }
                    unread.extend_from_slice(chunks.next().expect("more chunks remain"));
                }
                unread.extend(chunks.flatten());
                assert_eq!(
                    (payload.as_slice(), unread.as_slice()),
                    (data.as_slice(), rest)
                );
            }
        }
    }
}
