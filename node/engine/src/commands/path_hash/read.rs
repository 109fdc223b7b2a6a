//! Read-only path hash commands.

use almandine_catalog::Fault;
use almandine_protocol::Reply;
use almandine_storage::Hash;

use super::{Call, Outcome, groups};
use crate::commands::element;

/// Writes the value of each named field, without an array header.
pub(super) fn values<'f>(
    reply: &mut Reply<'_>,
    fields: Option<&Hash>,
    names: impl Iterator<Item = &'f [u8]>,
) {
    for name in names {
        element::bulk_or_null(reply, fields.and_then(|fields| fields.get(name)));
    }
}

/// Writes all fields and values as a map.
pub(super) fn all(reply: &mut Reply<'_>, fields: &Hash) {
    reply.map(fields.len());
    for (field, value) in fields {
        element::bulk(reply, field);
        element::bulk(reply, value);
    }
}

pub(super) fn phget(call: &mut Call<'_>) -> Outcome {
    let hash = call.dbs[call.db].path_hash(call.args.at(1))?;
    let fields = hash.and_then(|hash| hash.get(call.args.at(2)));
    call.reply.array(call.args.len() - 3);
    values(&mut call.reply, fields, call.args.from(3));
    Ok(())
}

pub(super) fn phmget(call: &mut Call<'_>) -> Outcome {
    let args = call.args;
    let groups = groups(args, 1)?;
    let hash = call.dbs[call.db].path_hash(args.at(1))?;
    let count = groups.iter().map(|(_, places)| places.len());
    call.reply.array(count.sum());
    for (path, places) in groups {
        let fields = hash.and_then(|hash| hash.get(path));
        values(&mut call.reply, fields, places.map(|i| args.at(i)));
    }
    Ok(())
}

pub(super) fn phgetall(call: &mut Call<'_>) -> Outcome {
    let hash = call.dbs[call.db].path_hash(call.args.at(1))?;
    match hash.and_then(|hash| hash.get(call.args.at(2))) {
        Some(fields) => all(&mut call.reply, fields),
        None => call.reply.map(0),
    }
    Ok(())
}

pub(super) fn phpathexists(call: &mut Call<'_>) -> Outcome {
    let hash = call.dbs[call.db].path_hash(call.args.at(1))?;
    let fields = hash.and_then(|hash| hash.get(call.args.at(2)));
    call.reply.length(usize::from(fields.is_some()));
    Ok(())
}

pub(super) fn phpathcount(call: &mut Call<'_>) -> Outcome {
    let prefix: &[u8] = match call.args.len() {
        2 => b"",
        4 if call.args.is(2, "prefix") => call.args.at(3),
        _ => return Err(Fault::SYNTAX),
    };
    let hash = call.dbs[call.db].path_hash(call.args.at(1))?;
    let count = hash.map_or(0, |hash| hash.count_below(prefix));
    call.reply.length(count);
    Ok(())
}
