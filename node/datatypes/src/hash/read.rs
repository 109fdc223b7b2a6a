//! Read-only hash commands.

use almandine_catalog::{Args, CommandError};
use almandine_protocol::number::Itoa;
use almandine_protocol::{Reply, Version};
use almandine_storage::{Db, Hash, StrRef};

use crate::random::{Count, repeat};
use crate::scan::{self, Options, ScanKind};
use crate::work::Repeats;
use crate::{Call, CommandResult, element};

/// Looks up the hash at argument 1, after lazily expiring the fields listed from argument 2.
#[inline]
fn lookup<'a>(db: &'a mut Db, args: Args<'_>) -> Result<Option<&'a Hash>, CommandError> {
    let key = args.at(1);
    db.expire_named_fields(key, args.from(2));
    Ok(db.get_as::<Hash>(key)?)
}

pub(super) fn hget(call: &mut Call<'_>) -> CommandResult {
    let hash = lookup(call.keys, call.args)?;
    let value = hash.and_then(|hash| hash.get(call.args.at(2)));
    element::bulk_or_null(&mut call.reply, value);
    Ok(())
}

pub(super) fn hmget(call: &mut Call<'_>) -> CommandResult {
    let hash = lookup(call.keys, call.args)?;
    call.reply.array(call.args.len() - 2);
    let mut repeats = Repeats::new(call.reply.position());
    for field in call.args.from(2) {
        let value = hash.and_then(|hash| hash.get(field));
        element::bulk_or_null(&mut call.reply, value);
        repeats.record_written(field, &call.reply)?;
    }
    Ok(())
}

pub(super) fn hexists(call: &mut Call<'_>) -> CommandResult {
    let hash = lookup(call.keys, call.args)?;
    let exists = hash.is_some_and(|hash| hash.contains(call.args.at(2)));
    call.reply.length(usize::from(exists));
    Ok(())
}

pub(super) fn hlen(call: &mut Call<'_>) -> CommandResult {
    let hash = call.keys.get_as::<Hash>(call.args.at(1))?;
    call.reply.length(hash.map_or(0, Hash::len));
    Ok(())
}

pub(super) fn hstrlen(call: &mut Call<'_>) -> CommandResult {
    let hash = lookup(call.keys, call.args)?;
    let value = hash.and_then(|hash| hash.get(call.args.at(2)));
    call.reply.length(value.map_or(0, StrRef::len));
    Ok(())
}

pub(super) fn hgetall(call: &mut Call<'_>) -> CommandResult {
    let Some(hash) = call.keys.get_as::<Hash>(call.args.at(1))? else {
        call.reply.map(0);
        return Ok(());
    };
    call.reply.map(hash.live_len());
    for (field, value) in hash {
        element::bulk(&mut call.reply, field);
        element::bulk(&mut call.reply, value);
    }
    Ok(())
}

pub(super) fn hkeys(call: &mut Call<'_>) -> CommandResult {
    let Some(hash) = call.keys.get_as::<Hash>(call.args.at(1))? else {
        call.reply.array(0);
        return Ok(());
    };
    call.reply.array(hash.live_len());
    hash.iter()
        .for_each(|(field, _)| element::bulk(&mut call.reply, field));
    Ok(())
}

pub(super) fn hvals(call: &mut Call<'_>) -> CommandResult {
    let Some(hash) = call.keys.get_as::<Hash>(call.args.at(1))? else {
        call.reply.array(0);
        return Ok(());
    };
    call.reply.array(hash.live_len());
    hash.iter()
        .for_each(|(_, value)| element::bulk(&mut call.reply, value));
    Ok(())
}

pub(super) fn hscan(call: &mut Call<'_>) -> CommandResult {
    let cursor = scan::cursor(call.args.at(2))?;
    let Some(hash) = call.keys.get_as::<Hash>(call.args.at(1))? else {
        scan::empty_page(&mut call.reply);
        return Ok(());
    };
    let options = Options::parse(call.args, 3, ScanKind::Fields)?;
    let mut digits = Itoa::new();
    options.page(&mut call.reply, call.cursors, cursor, |cursor, page| {
        hash.scan(cursor, &mut |field, value| {
            page.pair(field.bytes(&mut digits), |reply| {
                element::bulk(reply, value)
            });
        })
    })
}

pub(super) fn hrandfield(call: &mut Call<'_>) -> CommandResult {
    if call.args.len() == 2 {
        let db = &mut *call.keys;
        db.expire_due_fields(call.args.at(1));
        let hash = db.get_as::<Hash>(call.args.at(1))?;
        let field = hash.and_then(|hash| hash.random(call.rng));
        element::bulk_or_null(&mut call.reply, field.map(|(field, _)| field));
        return Ok(());
    }
    let count = Count::parse(call.args, 2)?;
    let with_values = call.args.len() > 3;
    if with_values && (call.args.len() > 4 || !call.args.is(3, "withvalues")) {
        return Err(CommandError::SYNTAX);
    }
    if with_values && count.size() > i64::MAX as usize / 2 {
        return Err(CommandError::OUT_OF_RANGE);
    }
    let db = &mut *call.keys;
    db.expire_due_fields(call.args.at(1));
    let hash = db.get_as::<Hash>(call.args.at(1))?;
    let Some(hash) = hash.filter(|hash| hash.live_len() > 0) else {
        call.reply.array(0);
        return Ok(());
    };
    let length = match count {
        Count::Distinct(count) => count.min(hash.live_len()),
        Count::Repeated(count) => count,
    };
    let layout = Layout::new(with_values, call.reply.version());
    layout.write_header(&mut call.reply, length);
    match count {
        Count::Distinct(_) => {
            let reply = &mut call.reply;
            hash.sample(length, call.rng, &mut |(field, value)| {
                layout.write(reply, field, value)
            });
            Ok(())
        }
        Count::Repeated(_) if hash.count_expired() == 0 => {
            repeat(&mut call.reply, length, hash.len(), |reply| {
                if let Some((field, value)) = hash.random(call.rng) {
                    layout.write(reply, field, value);
                }
            })
        }
        // Collect the live fields once instead of skipping expired ones on every draw.
        Count::Repeated(_) => {
            let live: Vec<_> = hash.iter().collect();
            repeat(&mut call.reply, length, hash.len(), |reply| {
                let (field, value) = live[call.rng.below(live.len())];
                layout.write(reply, field, value);
            })
        }
    }
}

/// The layout of an HRANDFIELD reply.
#[derive(Debug, Clone, Copy)]
enum Layout {
    Fields,
    /// Alternating fields and values (RESP2).
    Flat,
    /// A two-element array per field (RESP3).
    Pairs,
}

impl Layout {
    fn new(with_values: bool, version: Version) -> Self {
        match version {
            _ if !with_values => Layout::Fields,
            Version::Resp2 => Layout::Flat,
            Version::Resp3 => Layout::Pairs,
        }
    }

    fn write_header(self, reply: &mut Reply<'_>, fields: usize) {
        match self {
            Layout::Fields | Layout::Pairs => reply.array(fields),
            Layout::Flat => reply.array(fields * 2),
        }
    }

    fn write(self, reply: &mut Reply<'_>, field: StrRef<'_>, value: StrRef<'_>) {
        if matches!(self, Layout::Pairs) {
            reply.array(2);
        }
        element::bulk(reply, field);
        if !matches!(self, Layout::Fields) {
            element::bulk(reply, value);
        }
    }
}
