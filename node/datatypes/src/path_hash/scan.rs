//! PHPATHSCAN, which iterates over paths in order, and PHSCAN, which iterates over the fields at one path.

use std::ops::Bound::{Excluded, Included};

use almandine_catalog::{Args, CommandError};
use almandine_protocol::number::Itoa;
use almandine_storage::PathHash;

use super::{Call, CommandResult, number};
use crate::element;
use crate::scan::{self, INVALID_CURSOR, Options};

const DEFAULT_COUNT: usize = 10;
const PREFIX_MISMATCH: CommandError =
    CommandError::new("ERR cursor does not belong to this PREFIX");

/// Precedes the hex-encoded path in a cursor.
const CURSOR_PREFIX: &[u8] = b"1:";

/// Returns the path after which the scan resumes, or `None` for the initial cursor.
fn decode_cursor(cursor: &[u8]) -> Result<Option<Vec<u8>>, CommandError> {
    if cursor == b"0" {
        return Ok(None);
    }
    let digits = cursor.strip_prefix(CURSOR_PREFIX).ok_or(INVALID_CURSOR)?;
    let (pairs, []) = digits.as_chunks::<2>() else {
        return Err(INVALID_CURSOR);
    };
    let value = |digit: u8| char::from(digit).to_digit(16);
    let bytes = pairs
        .iter()
        .map(|[high, low]| Some((value(*high)? << 4 | value(*low)?) as u8));
    let path: Option<Vec<u8>> = bytes.collect();
    path.map(Some).ok_or(INVALID_CURSOR)
}

/// Returns a cursor that resumes after `path`.
fn encode_cursor(path: &[u8]) -> Vec<u8> {
    const DIGITS: &[u8; 16] = b"0123456789abcdef";
    let digits = path.iter().flat_map(|byte| [byte >> 4, byte & 15]);
    let digits = digits.map(|digit| DIGITS[usize::from(digit)]);
    CURSOR_PREFIX.iter().copied().chain(digits).collect()
}

/// Parses `[word text] [COUNT n]` starting at argument `i`; each may appear once. `word` is the keyword of the filter
/// option: PREFIX or MATCH.
fn options<'a>(
    args: Args<'a>,
    mut i: usize,
    word: &str,
) -> Result<(Option<&'a [u8]>, usize), CommandError> {
    let (mut text, mut count) = (None, None);
    while i < args.len() {
        let value = args.get(i + 1).ok_or(CommandError::SYNTAX)?;
        let is_repeated = if args.is(i, word) {
            text.replace(value).is_some()
        } else if args.is(i, "count") {
            count.replace(number(args, i + 1, 1)?).is_some()
        } else {
            true
        };
        if is_repeated {
            return Err(CommandError::SYNTAX);
        }
        i += 2;
    }
    Ok((text, count.unwrap_or(DEFAULT_COUNT)))
}

pub(super) fn phpathscan(call: &mut Call<'_>) -> CommandResult {
    let after = decode_cursor(call.args.at(2))?;
    let (prefix, count) = options(call.args, 3, "prefix")?;
    let prefix = prefix.unwrap_or_default();
    let from = match &after {
        Some(path) if !path.starts_with(prefix) => return Err(PREFIX_MISMATCH),
        Some(path) => Excluded(path.as_slice()),
        None => Included(prefix),
    };
    let hash = call.keys.get_as::<PathHash>(call.args.at(1))?;
    let paths = hash.into_iter().flat_map(|hash| hash.iter_from(from));
    let paths = paths.map(|(path, _)| path);
    let mut paths = paths.take_while(|path| path.starts_with(prefix));
    let page: Vec<&[u8]> = paths.by_ref().take(count).collect();
    let cursor = match (page.last(), paths.next()) {
        (Some(last), Some(_)) => encode_cursor(last),
        _ => b"0".to_vec(),
    };
    call.reply.array(2);
    call.reply.bulk(&cursor);
    call.reply.array(page.len());
    page.iter().for_each(|path| call.reply.bulk(path));
    Ok(())
}

pub(super) fn phscan(call: &mut Call<'_>) -> CommandResult {
    let cursor = scan::cursor(call.args.at(3))?;
    let (pattern, count) = options(call.args, 4, "match")?;
    let hash = call.keys.get_as::<PathHash>(call.args.at(1))?;
    let Some(fields) = hash.and_then(|hash| hash.get(call.args.at(2))) else {
        scan::empty_page(&mut call.reply);
        return Ok(());
    };
    let mut digits = Itoa::new();
    let options = Options::with_count(count).matching(pattern);
    options.page(&mut call.reply, call.cursors, cursor, |cursor, page| {
        fields.scan(cursor, &mut |field, value| {
            page.pair(field.bytes(&mut digits), |reply| {
                element::bulk(reply, value)
            });
        })
    })
}
