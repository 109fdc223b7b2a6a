//! XGROUP: groups and their consumers.

use almandine_catalog::index::wrong_subcommand_syntax;
use almandine_catalog::{Acl, Args, CommandError, Flags, KeyFlags, KeySpec};
use almandine_storage::Stream;
use almandine_storage::types::stream::{self, Id};

use super::{FAMILY, ids, metadata_changed, no_such_group, seen_ms};
use crate::{Call, Command, CommandResult, Run, help};

const NO_KEY: CommandError = CommandError::new(
    "ERR The XGROUP subcommand requires the key to exist. Note that for CREATE you may want to use the MKSTREAM option \
     to create an empty stream automatically.",
);

/// The options of CREATE and SETID.
#[derive(Debug, Default)]
struct Options {
    makes_stream: bool,
    entries_read: Option<u64>,
}

impl Options {
    /// Parses the options starting at argument 5.
    fn parse(args: Args<'_>, may_make_stream: bool) -> Result<Self, CommandError> {
        let (mut options, mut i) = (Options::default(), 5);
        while i < args.len() {
            if may_make_stream && args.is(i, "mkstream") {
                options.makes_stream = true;
                i += 1;
            } else if args.is(i, "entriesread") && i + 1 < args.len() {
                let read = args.integer(i + 1)?;
                if read < -1 {
                    return Err(CommandError::new(
                        "ERR value for ENTRIESREAD must be positive or -1",
                    ));
                }
                options.entries_read = u64::try_from(read).ok();
                i += 2;
            } else {
                return Err(wrong_subcommand_syntax(args));
            }
        }
        Ok(options)
    }
}

/// Rejects repeated options by argument count. Callers check this only after the key lookup.
fn check_length(args: Args<'_>, max_args: usize) -> Result<(), CommandError> {
    match args.len() <= max_args {
        true => Ok(()),
        false => Err(wrong_subcommand_syntax(args)),
    }
}

/// Parses an ID; `$` means the stream's last ID.
fn last_id(
    text: &[u8],
    stream: Option<&Stream>,
    parse: fn(&[u8]) -> Result<Id, CommandError>,
) -> Result<Id, CommandError> {
    match text {
        b"$" => Ok(stream.map_or(Id::MIN, Stream::last_id)),
        id => parse(id),
    }
}

/// Caps ENTRIESREAD at the number of entries ever added, as in Redis 8.
fn clamp_entries_read(entries_read: Option<u64>, stream: Option<&Stream>) -> Option<u64> {
    entries_read.map(|read| read.min(stream.map_or(0, Stream::added)))
}

/// Propagates the capped ENTRIESREAD if it differs from `given`, because older servers accept any value.
fn propagate_clamped(call: &mut Call<'_>, given: Option<u64>, read: Option<u64>) {
    let Some(read) = read.filter(|_| given != read) else {
        return;
    };
    let (args, read) = (call.args, read.to_string());
    let words = (1..args.len()).map(|i| match i > 5 && args.is(i - 1, "entriesread") {
        true => read.as_bytes(),
        false => args.at(i),
    });
    let words: Vec<&[u8]> = std::iter::once(b"XGROUP".as_slice()).chain(words).collect();
    call.changes.journal(&words);
}

fn create(call: &mut Call<'_>) -> CommandResult {
    let (args, key) = (call.args, call.args.at(2));
    let options = Options::parse(args, true)?;
    let found = call.keys.get_mut::<Stream>(key)?;
    if found.is_none() && !options.makes_stream {
        return Err(NO_KEY);
    }
    check_length(args, 8)?;
    let last_id = last_id(args.at(4), found.as_deref(), ids::parse)?;
    let read = clamp_entries_read(options.entries_read, found.as_deref());
    let group = stream::Group::new(last_id, read);
    let is_new = found.is_none();
    let stream = call.keys.get_or_create::<Stream>(key)?;
    if !stream.add_group(args.at(3), group) {
        return Err(CommandError::new(
            "BUSYGROUP Consumer Group name already exists",
        ));
    }
    if is_new {
        call.changes.touch(call.db, key);
    }
    metadata_changed(call.changes, call.db, key, "xgroup-create");
    propagate_clamped(call, options.entries_read, read);
    call.reply.ok();
    Ok(())
}

/// Looks up the group named by arguments 2 and 3.
fn find_group<'a>(call: &'a mut Call<'_>) -> Result<&'a mut stream::Group, CommandError> {
    let (key, group) = (call.args.at(2), call.args.at(3));
    let stream = call.keys.get_mut::<Stream>(key)?.ok_or(NO_KEY)?;
    stream
        .group_mut(group)
        .ok_or_else(|| no_such_group(key, group))
}

fn setid(call: &mut Call<'_>) -> CommandResult {
    let (args, key) = (call.args, call.args.at(2));
    let options = Options::parse(args, false)?;
    find_group(call)?;
    check_length(args, 7)?;
    let stream = call.keys.get_mut::<Stream>(key)?;
    let id = last_id(args.at(4), stream.as_deref(), ids::parse_any)?;
    // Reads can take a counter that was set too high past the cap, and they propagate it with this command.
    let read = match call.origin.is_replay() {
        true => options.entries_read,
        false => clamp_entries_read(options.entries_read, stream.as_deref()),
    };
    let group = find_group(call)?;
    (group.last_id, group.entries_read) = (id, read);
    metadata_changed(call.changes, call.db, key, "xgroup-setid");
    propagate_clamped(call, options.entries_read, read);
    call.reply.ok();
    Ok(())
}

fn destroy(call: &mut Call<'_>) -> CommandResult {
    let (args, key) = (call.args, call.args.at(2));
    let stream = call.keys.get_mut::<Stream>(key)?.ok_or(NO_KEY)?;
    let existed = stream.remove_group(args.at(3));
    if existed {
        metadata_changed(call.changes, call.db, key, "xgroup-destroy");
        // Wake the group's blocked readers so that they get an error.
        call.keys.waiters.signal_ready(key);
    }
    call.reply.length(usize::from(existed));
    Ok(())
}

fn createconsumer(call: &mut Call<'_>) -> CommandResult {
    let (args, key, now_ms) = (call.args, call.args.at(2), seen_ms(call));
    let is_new = find_group(call)?.add_consumer(args.at(4), now_ms).is_some();
    if is_new {
        metadata_changed(call.changes, call.db, key, "xgroup-createconsumer");
    }
    call.reply.length(usize::from(is_new));
    Ok(())
}

fn delconsumer(call: &mut Call<'_>) -> CommandResult {
    let (args, key) = (call.args, call.args.at(2));
    let pending = find_group(call)?.delete_consumer(args.at(4));
    if pending.is_some() {
        metadata_changed(call.changes, call.db, key, "xgroup-delconsumer");
    }
    call.reply.length(pending.unwrap_or(0));
    Ok(())
}

pub static COMMANDS: &[Command] = &[Command {
    name: "xgroup",
    arity: -2,
    flags: Flags::empty(),
    acl: Acl::empty(),
    keys: &[],
    since: "5.0.0",
    summary: "Groups the subcommands that manage consumer groups.",
    complexity: "Depends on subcommand.",
    args: "",
    run: Run::Container(&[
        Command {
            name: "xgroup|create",
            arity: -5,
            flags: Flags::DENYOOM.union(Flags::WRITE),
            keys: &[KeySpec::key(2, KeyFlags::RW.union(KeyFlags::INSERT))],
            since: "5.0.0",
            summary: "Creates a consumer group.",
            complexity: "O(1)",
            args: "key:key group id-selector=<id|new-id=$> [MKSTREAM] [ENTRIESREAD entriesread:integer]",
            run: Run::Keyspace(create),
            ..FAMILY
        },
        Command {
            name: "xgroup|createconsumer",
            arity: 5,
            flags: Flags::DENYOOM.union(Flags::WRITE),
            keys: &[KeySpec::key(2, KeyFlags::RW.union(KeyFlags::INSERT))],
            since: "6.2.0",
            summary: "Adds a consumer to a group.",
            complexity: "O(1)",
            args: "key:key group consumer",
            run: Run::Keyspace(createconsumer),
            ..FAMILY
        },
        Command {
            name: "xgroup|delconsumer",
            arity: 5,
            flags: Flags::WRITE,
            keys: &[KeySpec::key(2, KeyFlags::RW.union(KeyFlags::DELETE))],
            since: "5.0.0",
            summary: "Deletes a consumer and discards its pending entries.",
            complexity: "O(N) with N being the number of its pending entries",
            args: "key:key group consumer",
            run: Run::Keyspace(delconsumer),
            ..FAMILY
        },
        Command {
            name: "xgroup|destroy",
            arity: 4,
            flags: Flags::WRITE,
            keys: &[KeySpec::key(2, KeyFlags::RW.union(KeyFlags::DELETE))],
            since: "5.0.0",
            summary: "Deletes a consumer group.",
            complexity: "O(N) with N being the number of its pending entries",
            args: "key:key group",
            run: Run::Keyspace(destroy),
            ..FAMILY
        },
        Command {
            name: "xgroup|help",
            arity: 2,
            flags: Flags::LOADING.union(Flags::STALE),
            keys: &[],
            since: "5.0.0",
            summary: "Describes the subcommands.",
            complexity: "O(1)",
            args: "",
            run: Run::Keyspace(|call| help::reply(call, COMMANDS)),
            ..FAMILY
        },
        Command {
            name: "xgroup|setid",
            arity: -5,
            flags: Flags::WRITE,
            keys: &[KeySpec::key(2, KeyFlags::RW.union(KeyFlags::UPDATE))],
            since: "5.0.0",
            summary: "Changes the position from which a consumer group reads new entries.",
            complexity: "O(1)",
            args: "key:key group id-selector=<id|new-id=$> [ENTRIESREAD entriesread:integer]",
            run: Run::Keyspace(setid),
            ..FAMILY
        },
    ]),
    ..FAMILY
}];
