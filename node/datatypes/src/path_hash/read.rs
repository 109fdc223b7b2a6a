//! Read-only path hash commands.

use almandine_catalog::CommandError;
use almandine_protocol::Reply;
use almandine_storage::{Hash, PathHash};

use super::{Call, CommandResult, groups};
use crate::element;
use crate::work::Repeats;

/// Writes the value of each named field, without an array header.
pub(super) fn write_values<'f>(
    reply: &mut Reply<'_>,
    repeats: &mut Repeats<[&'f [u8]; 2]>,
    (path, fields): (&'f [u8], Option<&Hash>),
    names: impl Iterator<Item = &'f [u8]>,
) -> CommandResult {
    for name in names {
        element::bulk_or_null(reply, fields.and_then(|fields| fields.get(name)));
        repeats.record_written([path, name], reply)?;
    }
    Ok(())
}

/// Writes all fields and values as a map.
pub(super) fn write_all(reply: &mut Reply<'_>, fields: &Hash) {
    reply.map(fields.len());
    for (field, value) in fields {
        element::bulk(reply, field);
        element::bulk(reply, value);
    }
}

pub(super) fn phget(call: &mut Call<'_>) -> CommandResult {
    let hash = call.keys.get_as::<PathHash>(call.args.at(1))?;
    let fields = hash.and_then(|hash| hash.get(call.args.at(2)));
    call.reply.array(call.args.len() - 3);
    let mut repeats = Repeats::new(call.reply.position());
    write_values(
        &mut call.reply,
        &mut repeats,
        (call.args.at(2), fields),
        call.args.from(3),
    )
}

pub(super) fn phmget(call: &mut Call<'_>) -> CommandResult {
    let args = call.args;
    // Each group is `path FIELDS n field ...`, with one argument per field.
    let groups = groups(args, 1)?;
    let hash = call.keys.get_as::<PathHash>(args.at(1))?;
    let count = groups.iter().map(|(_, arg_range)| arg_range.len());
    call.reply.array(count.sum());
    let mut repeats = Repeats::new(call.reply.position());
    for (path, arg_range) in groups {
        let fields = hash.and_then(|hash| hash.get(path));
        write_values(
            &mut call.reply,
            &mut repeats,
            (path, fields),
            arg_range.map(|i| args.at(i)),
        )?;
    }
    Ok(())
}

pub(super) fn phgetall(call: &mut Call<'_>) -> CommandResult {
    let hash = call.keys.get_as::<PathHash>(call.args.at(1))?;
    match hash.and_then(|hash| hash.get(call.args.at(2))) {
        Some(fields) => write_all(&mut call.reply, fields),
        None => call.reply.map(0),
    }
    Ok(())
}

pub(super) fn phpathexists(call: &mut Call<'_>) -> CommandResult {
    let hash = call.keys.get_as::<PathHash>(call.args.at(1))?;
    let fields = hash.and_then(|hash| hash.get(call.args.at(2)));
    call.reply.length(usize::from(fields.is_some()));
    Ok(())
}

pub(super) fn phpathcount(call: &mut Call<'_>) -> CommandResult {
    let prefix: &[u8] = match call.args.len() {
        2 => b"",
        4 if call.args.is(2, "prefix") => call.args.at(3),
        _ => return Err(CommandError::SYNTAX),
    };
    let hash = call.keys.get_as::<PathHash>(call.args.at(1))?;
    let count = hash.map_or(0, |hash| hash.count_prefix(prefix));
    call.reply.length(count);
    Ok(())
}
