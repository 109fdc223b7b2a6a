//! CLUSTER QUARANTINE: lists, reads and deletes the files in which a node saves writes that its new primary lacks,
//! before a resync discards them.

use std::io;

use almandine_catalog::index::wrong_subcommand_syntax;
use almandine_catalog::{Args, CommandError};
use almandine_cluster::view::ReplyValue;
use almandine_journal::quarantine::{FileFormat, Quarantine, QuarantineFile, States};

use super::require_raft_member;
use super::show::write;
use crate::commands::settings::rights;
use crate::commands::{CommandResult, NodeCall, write_bulks};

/// Default number of requests that SHOW returns.
const DEFAULT_COUNT: usize = 100;
/// The most bytes in a reply to READ or STREAM.
const PAGE_BYTES: usize = 256 << 10;

pub(super) fn quarantine(call: &mut NodeCall<'_>) -> CommandResult {
    require_raft_member(call)?;
    let args = call.args;
    match args.len() {
        3 if args.is(2, "list") => list(call),
        4 if args.is(2, "drop") => drop_file(call),
        4.. if args.is(2, "show") => show(call),
        5 | 6 if args.is(2, "read") => read(call),
        6 if args.is(2, "stream") => stream(call),
        _ => Err(wrong_subcommand_syntax(args)),
    }
}

fn list(call: &mut NodeCall<'_>) -> CommandResult {
    let files = Quarantine::default()
        .list()
        .map_err(|error| io_error(&error))?;
    let value = ReplyValue::Array(files.iter().map(describe).collect());
    write(&mut call.reply, &value);
    Ok(())
}

fn describe(file: &QuarantineFile) -> ReplyValue {
    let suffix = &file.divergent_range;
    ReplyValue::Map(vec![
        ("file", file.name().into()),
        ("node", suffix.node.clone().into()),
        // `term` is a replication ID, not a Raft term. `from` and `to` are replication offsets.
        ("term", suffix.replid.to_string().into()),
        ("from", suffix.from.into()),
        ("to", suffix.to.into()),
        ("bytes", file.bytes.into()),
        ("time", file.time_ms.into()),
    ])
}

fn show(call: &mut NodeCall<'_>) -> CommandResult {
    let (quarantine, file) = find_file(call.args)?;
    if file.format == FileFormat::Snapshot {
        return Err(CommandError::new(
            "ERR That file is an RDB snapshot: to read it, start a standalone node with a copy of it as dump.rdb",
        ));
    }
    let (skipped, count) = parse_page(call.args)?;
    let requests = quarantine.requests(&file, skipped, count);
    let requests = requests.map_err(|error| io_error(&error))?;
    call.reply.array(requests.len());
    for words in &requests {
        write_bulks(&mut call.reply, words);
    }
    Ok(())
}

/// Parses `[OFFSET n] [COUNT n]`; both count requests.
fn parse_page(args: Args<'_>) -> Result<(usize, usize), CommandError> {
    let (mut skipped, mut count) = (0, DEFAULT_COUNT);
    for i in (4..args.len()).step_by(2) {
        let number = || {
            let number = args.integer(i + 1)?;
            usize::try_from(number).map_err(|_| CommandError::NOT_POSITIVE)
        };
        if i + 1 == args.len() {
            return Err(CommandError::SYNTAX);
        }
        if args.is(i, "offset") {
            skipped = number()?;
        } else if args.is(i, "count") {
            count = number()?;
        } else {
            return Err(CommandError::SYNTAX);
        }
    }
    Ok((skipped, count))
}

fn offset(args: Args<'_>, at: usize) -> Result<u64, CommandError> {
    u64::try_from(args.integer(at)?).map_err(|_| CommandError::NOT_POSITIVE)
}

/// `READ file offset [BEFORE | AFTER]`
fn read(call: &mut NodeCall<'_>) -> CommandResult {
    let args = call.args;
    let states = match args.len() {
        5 => None,
        _ if args.is(5, "before") => Some(States::Before),
        _ if args.is(5, "after") => Some(States::After),
        _ => return Err(CommandError::SYNTAX),
    };
    let (quarantine, file) = find_file(args)?;
    let page = quarantine.read((&file, states), offset(args, 4)?, PAGE_BYTES);
    match page.map_err(|error| io_error(&error))? {
        Some(bytes) => call.reply.bulk(&bytes),
        None => call.reply.null(),
    }
    Ok(())
}

/// `STREAM replid fork offset` returns the end of this node's stream, and the bytes after `offset` if it still has them.
/// The reply is null if the stream does not continue that of `replid` from `fork` on.
fn stream(call: &mut NodeCall<'_>) -> CommandResult {
    rights::require(call, &["psync"])?;
    let id = str::from_utf8(call.args.at(3)).ok();
    let id = id
        .and_then(|id| id.parse().ok())
        .ok_or(CommandError::SYNTAX)?;
    let (fork, offset) = (offset(call.args, 4)?, offset(call.args, 5)?);
    let (journal, history) = (call.services.journal(), call.services.journal().history());
    if !journal.is_enabled() || !history.has_prefix(id, fork) || offset.max(fork) > journal.offset()
    {
        call.reply.null();
        return Ok(());
    }
    let mut bytes = Vec::new();
    let is_kept = journal
        .read_kept(&mut None, offset, PAGE_BYTES, &mut bytes)
        .is_ok();
    // Writes that have run may not be in the journal yet.
    let pending = call
        .changes
        .writes
        .as_ref()
        .map_or(0, |it| it.bytes().len());
    call.reply.array(2);
    call.reply
        .integer((journal.offset() + pending as u64) as i64);
    match is_kept {
        true => call.reply.bulk(&bytes),
        false => call.reply.null(),
    }
    Ok(())
}

fn drop_file(call: &mut NodeCall<'_>) -> CommandResult {
    let (quarantine, file) = find_file(call.args)?;
    quarantine.remove(&file).map_err(|error| io_error(&error))?;
    call.reply.ok();
    Ok(())
}

/// Looks up the quarantine file named by argument 3.
fn find_file(args: Args<'_>) -> Result<(Quarantine, QuarantineFile), CommandError> {
    let quarantine = Quarantine::default();
    let found = quarantine
        .find(args.at(3))
        .map_err(|error| io_error(&error))?;
    match found {
        Some(file) => Ok((quarantine, file)),
        None => Err(CommandError::quoting(
            "ERR No such file in quarantine: ",
            args.at(3),
            "",
        )),
    }
}

fn io_error(error: &io::Error) -> CommandError {
    CommandError::text(format!("ERR Cannot access quarantine files: {error}"))
}
