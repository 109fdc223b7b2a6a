//! CLUSTER QUARANTINE: lists, shows and deletes the files in which a node saves writes that its new primary lacks,
//! before a resync discards them.

use std::io;

use almandine_catalog::index::wrong_subcommand_syntax;
use almandine_catalog::{Args, CommandError};
use almandine_cluster::view::ReplyValue;

use super::require_raft_member;
use super::show::write;
use crate::commands::{CommandResult, NodeCall, write_bulks};
use crate::quarantine::{FileFormat, Quarantine, QuarantineFile};

/// Default number of requests that SHOW returns.
const DEFAULT_COUNT: usize = 100;

pub(super) fn quarantine(call: &mut NodeCall<'_>) -> CommandResult {
    require_raft_member(call)?;
    let args = call.args;
    match args.len() {
        3 if args.is(2, "list") => list(call),
        4 if args.is(2, "drop") => drop_file(call),
        4.. if args.is(2, "show") => show(call),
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
