//! Code shared by Bloom and cuckoo filters.
//!
//! A replica may have other defaults and more free memory than its primary. A filter's creation is therefore journalled
//! with all parameters, and an insertion with only the items that were added.

use almandine_catalog::CommandError;
use almandine_protocol::Reply;
use almandine_storage::types::probabilistic::{Chunked, Refusal};

use super::changed;
use crate::Call;

pub(super) const NOT_FOUND: CommandError = CommandError::new("ERR not found");
pub(super) const EXISTS: CommandError = CommandError::new("ERR item exists");
pub(super) const UNKNOWN_ARGUMENT: CommandError = CommandError::new("Unknown argument received");

pub(super) const CAPACITY_MAX: u64 = 1 << 30;
pub(super) const EXPANSION_MAX: u16 = 1 << 15;

/// The cursor that belongs to the header. That of a chunk is higher by the number of bytes up to its end.
pub(super) const HEADER_CURSOR: i64 = 1;
const CHUNK_BYTES_MAX: usize = 16 << 20;

/// How an insertion reports its results.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Replies {
    One,
    Array,
}

/// Journals `command key`, followed by the space-separated `options` and by `items`.
pub(super) fn journal(call: &mut Call<'_>, command: &str, options: &str, items: &[&[u8]]) {
    if call.changes.is_journalled() {
        let mut words = vec![command.as_bytes(), call.args.at(1)];
        words.extend(options.split_whitespace().map(str::as_bytes));
        words.extend(items);
        call.changes.journal(&words);
    }
}

/// Records that `items` were added, and journals them with the INSERT `command`.
pub(super) fn inserted(call: &mut Call<'_>, command: &str, items: &[&[u8]]) {
    if !items.is_empty() {
        changed(call);
        journal(call, command, "ITEMS", items);
    }
}

/// Whether a refused item fails the whole command. Redis also replicates insertions into a full filter; any other
/// refusal of a replayed item means that this node would diverge.
pub(super) fn fails_command(refusal: Refusal, is_replayed: bool, replies: Replies) -> bool {
    match is_replayed {
        true => refusal != Refusal::Full,
        false => replies == Replies::One,
    }
}

/// Replies to SCANDUMP with the part after `cursor`. Returns `false`, without a reply, if there is none.
pub(super) fn reply_chunk(reply: &mut Reply<'_>, filter: &impl Chunked, cursor: i64) -> bool {
    let (next, data) = if cursor == 0 {
        (HEADER_CURSOR, &filter.header()[..])
    } else if let Some(chunk) =
        offset(cursor).and_then(|offset| filter.chunk(offset, CHUNK_BYTES_MAX))
    {
        (cursor + chunk.len() as i64, chunk)
    } else {
        return false;
    };
    reply.array(2);
    reply.integer(next);
    reply.bulk(data);
    true
}

/// Stores a chunk that SCANDUMP returned together with `cursor`.
pub(super) fn load_chunk(
    filter: &mut impl Chunked,
    cursor: i64,
    chunk: &[u8],
) -> Result<(), Refusal> {
    let start = offset(cursor).and_then(|end| end.checked_sub(chunk.len()));
    filter.load_chunk(start.ok_or(Refusal::Malformed)?, chunk)
}

fn offset(cursor: i64) -> Option<usize> {
    cursor.checked_sub(HEADER_CURSOR)?.try_into().ok()
}
