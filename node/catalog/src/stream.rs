//! The replication stream: the markers that Almandine adds to it, and a splitter for a stream that arrives in chunks.
//!
//! Redis and Valkey must be able to apply the stream. A marker is therefore the argument of a PING, which they ignore,
//! or a spelling that makes no difference to them.
//!
//! | marker | meaning | read by | defined by |
//! |---|---|---|---|
//! | `dEL`, `uNLINK`, `hDEL`, `sREM`, `zREM` | A member has expired, evicted or trimmed this data. No client has deleted it. | the quarantine | [`spell_removal`] |
//! | a replication ID that ends in `a13a4d01` | The stream under this ID uses those spellings. | `almandine quarantine` | `Id::marked` in `cluster` |
//! | `PING ALT1` | The preceding DEL or UNLINK has removed keys that migrated to another shard. | the quarantine | [`TRIM_TAG`] |
//! | `PING ALA1` | The script of this transaction was killed after it had written. | the quarantine | [`ABORT_TAG`] |
//! | `PING ALR1...` | The receipt of the endpoint's batch in this transaction. | replicas, the AOF loader, the quarantine | [`RECEIPT_TAG`] |
//! | `PING ALS1...` | The site epoch and the slots of this shard from here on. | a standby site | `site::Marker` in `cluster` |
//!
//! The crate `cluster` depends on no other, so it defines its two markers itself.
//!
//! `REPLCONF PROBED` is sent between the requests of a link, but is no part of the stream: it has no offset, and does not
//! reach the AOF. It goes only to a replica that has sent a probe.

use std::io;

use almandine_protocol::{Batch, Limits, Parser};

use crate::Args;

const REMOVALS: [&[u8]; 5] = [b"dEL", b"uNLINK", b"hDEL", b"sREM", b"zREM"];
/// The argument of a PING after each deletion of migrated keys, while the cluster is paired with another site. A quarantine
/// leaves that deletion out, because a promoted standby that has missed the migration still needs those keys.
pub const TRIM_TAG: &[u8] = b"ALT1";
/// The argument of a PING in the transaction of a script that was killed after it had written.
pub const ABORT_TAG: &[u8] = b"ALA1";
/// The start of the argument of a PING that carries a receipt.
pub const RECEIPT_TAG: &[u8] = b"ALR1";

/// Returns how a member spells a command with which it expires, evicts or migrates data. A client's request is never
/// journalled in this way, so a quarantine can tell them from deletions that a client has requested, and other readers see no difference.
pub fn spell_removal(command: &[u8]) -> &[u8] {
    let mut spellings = REMOVALS.into_iter();
    let found = spellings.find(|it| it.eq_ignore_ascii_case(command));
    found.unwrap_or(command)
}

/// Whether the request has the spelling of [`spell_removal`].
#[inline]
pub fn is_removal(args: Args<'_>) -> bool {
    matches!(args.get(0), Some(name @ [b'a'..=b'z', b'A'..=b'Z', ..]) if REMOVALS.contains(&name))
}

/// Returns the argument of a PING, which is a marker. A heartbeat has none.
#[inline]
pub fn ping_marker(args: Args<'_>) -> Option<&[u8]> {
    (args.len() == 2 && args.is(0, "ping")).then(|| args.at(1))
}

#[derive(Default)]
pub struct RequestSplitter {
    parser: Parser,
    batch: Batch,
    unread: Vec<u8>,
}

/// Whether to continue with the next request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Next {
    Continue,
    Stop,
}

impl RequestSplitter {
    /// Appends `chunk` and calls `visit` with each complete request and its raw bytes, until it returns `Stop`.
    ///
    /// # Errors
    /// Fails if `visit` does, and with `InvalidData` if the bytes are not RESP.
    pub fn add(
        &mut self,
        chunk: &[u8],
        mut visit: impl FnMut(Args<'_>, &[u8]) -> io::Result<Next>,
    ) -> io::Result<Next> {
        self.unread.extend_from_slice(chunk);
        loop {
            self.batch.clear();
            let parsed = self
                .parser
                .parse(&self.unread, &Limits::STREAM, &mut self.batch);
            let mut start = 0;
            for i in 0..self.batch.requests.len() {
                let end = self.batch.requests[i].end as usize;
                let (buffer, spans) = self.batch.slices(&self.unread, i);
                if visit(Args::new(buffer, spans), &self.unread[start..end])? == Next::Stop {
                    return Ok(Next::Stop);
                }
                start = end;
            }
            if start == 0 {
                start = parsed.map_err(|error| {
                    io::Error::new(io::ErrorKind::InvalidData, error.to_string())
                })?;
            }
            if start == 0 {
                return Ok(Next::Continue);
            }
            self.unread.drain(..start);
        }
    }

    /// Takes the remaining bytes, which are incomplete or invalid.
    pub fn rest(&mut self) -> Vec<u8> {
        std::mem::take(&mut self.unread)
    }
}

/// Returns the position of the ID in an XADD request.
pub fn entry_id_position(args: Args<'_>) -> Option<usize> {
    let is_any = |at, words: &[&str]| words.iter().any(|word| args.is(at, word));
    let mut at = 2;
    while args.is(0, "xadd") && at < args.len() {
        at += match () {
            () if is_any(at, &["nomkstream", "keepref", "delref", "acked"]) => 1,
            () if is_any(at, &["maxlen", "minid"]) => 2 + usize::from(is_any(at + 1, &["=", "~"])),
            () if is_any(at, &["limit", "idmpauto"]) => 2,
            () if args.is(at, "idmp") => 3,
            () => return Some(at),
        };
    }
    None
}
