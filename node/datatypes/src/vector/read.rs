//! Read-only vector set commands other than VSIM.

use almandine_catalog::CommandError;
use almandine_protocol::number;
use almandine_storage::VectorSet;
use almandine_storage::types::vector::Quantization;

use super::{Call, CommandResult, similarity};
use crate::random;

pub(super) fn vcard(call: &mut Call<'_>) -> CommandResult {
    let set = call.keys.get_as::<VectorSet>(call.args.at(1))?;
    call.reply.length(set.map_or(0, |set| set.len()));
    Ok(())
}

pub(super) fn vdim(call: &mut Call<'_>) -> CommandResult {
    let set = call.keys.get_as::<VectorSet>(call.args.at(1))?;
    let set = set.ok_or(CommandError::new("ERR key does not exist"))?;
    call.reply.length(set.shape().dimensions);
    Ok(())
}

pub(super) fn vismember(call: &mut Call<'_>) -> CommandResult {
    let set = call.keys.get_as::<VectorSet>(call.args.at(1))?;
    let is_member = set.is_some_and(|set| set.contains(call.args.at(2)));
    call.reply.boolean(is_member);
    Ok(())
}

pub(super) fn vgetattr(call: &mut Call<'_>) -> CommandResult {
    let set = call.keys.get_as::<VectorSet>(call.args.at(1))?;
    let attributes = set.and_then(|set| set.attributes(call.args.at(2)).flatten());
    match attributes {
        Some(attributes) => call.reply.bulk(attributes),
        None => call.reply.null(),
    }
    Ok(())
}

/// Returns Redis's name for a quantization.
fn quantization_name(quantization: Quantization) -> &'static str {
    match quantization {
        Quantization::None => "f32",
        Quantization::Int8 => "int8",
        Quantization::Binary => "bin",
    }
}

pub(super) fn vemb(call: &mut Call<'_>) -> CommandResult {
    let (args, name) = (call.args, call.args.at(2));
    if (3..args.len()).any(|i| !args.is(i, "raw")) {
        return Err(CommandError::new("ERR invalid option"));
    }
    let set = call.keys.get_as::<VectorSet>(args.at(1))?;
    let Some(set) = set.filter(|set| set.contains(name)) else {
        call.reply.null();
        return Ok(());
    };
    let reply = &mut call.reply;
    if args.len() == 3 {
        let vector = set.vector(name).unwrap_or_default();
        reply.array(vector.len());
        vector
            .iter()
            .for_each(|component| reply.double(f64::from(*component)));
    } else if let Some((bytes, length, range)) = set.raw(name) {
        // RAW: `length` is the norm of the original vector, and `range` is its int8 quantization range.
        reply.array(3 + usize::from(range.is_some()));
        reply.simple(quantization_name(set.shape().quantization));
        reply.bulk(&bytes);
        reply.double(f64::from(length));
        range
            .iter()
            .for_each(|range| reply.double(f64::from(*range)));
    }
    Ok(())
}

pub(super) fn vinfo(call: &mut Call<'_>) -> CommandResult {
    let Some(set) = call.keys.get_as::<VectorSet>(call.args.at(1))? else {
        call.reply.null_array();
        return Ok(());
    };
    let (reply, shape) = (&mut call.reply, set.shape());
    reply.map(9);
    reply.simple("quant-type");
    reply.simple(quantization_name(shape.quantization));
    let uid = i64::try_from(set.id()).unwrap_or(i64::MAX);
    let added = i64::try_from(set.added()).unwrap_or(i64::MAX);
    for (name, value) in [
        ("hnsw-m", shape.links as i64),
        ("vector-dim", shape.dimensions as i64),
        (
            "projection-input-dim",
            set.input_dimensions().unwrap_or(0) as i64,
        ),
        ("size", set.len() as i64),
        ("max-level", set.level() as i64),
        ("attributes-count", set.count_with_attributes() as i64),
        ("vset-uid", uid),
        ("hnsw-max-node-uid", added),
    ] {
        reply.simple(name);
        reply.integer(value);
    }
    Ok(())
}

pub(super) fn vlinks(call: &mut Call<'_>) -> CommandResult {
    let args = call.args;
    let with_scores = match args.len() {
        3 => false,
        4 if args.is(3, "withscores") => true,
        _ => return Err(call.command.wrong_arity()),
    };
    let set = call.keys.get_as::<VectorSet>(args.at(1))?;
    let (reply, links) = (&mut call.reply, set.and_then(|set| set.links(args.at(2))));
    let Some(levels) = links else {
        reply.null();
        return Ok(());
    };
    let levels: Vec<_> = levels.collect();
    reply.array(levels.len());
    for links in levels {
        match with_scores {
            true => reply.map(links.len()),
            false => reply.array(links.len()),
        }
        for link in links {
            reply.bulk(link.name);
            if with_scores {
                // Redis rounds VLINKS scores to `f32`, unlike those of VSIM.
                reply.double(f64::from(similarity(link.distance) as f32));
            }
        }
    }
    Ok(())
}

pub(super) fn vrandmember(call: &mut Call<'_>) -> CommandResult {
    let (args, reply) = (call.args, &mut call.reply);
    let count = match args.len() {
        2 => None,
        3 => {
            let count = number::parse_i64(args.at(2));
            Some(count.ok_or(CommandError::new("ERR COUNT value is not an integer"))?)
        }
        _ => return Err(call.command.wrong_arity()),
    };
    if count == Some(i64::MIN) {
        return Err(CommandError::new("ERR COUNT value is out of range"));
    }
    if count == Some(0) {
        reply.array(0);
        return Ok(());
    }
    let set = call.keys.get_as::<VectorSet>(args.at(1))?;
    let (Some(set), rng) = (set, &mut *call.rng) else {
        match count {
            Some(_) => reply.array(0),
            None => reply.null(),
        }
        return Ok(());
    };
    let Some(count) = count else {
        reply.bulk(set.name(rng.below(set.len())).unwrap_or_default());
        return Ok(());
    };
    let size = usize::try_from(count.unsigned_abs()).unwrap_or(usize::MAX);
    if count < 0 {
        reply.array(size);
        return random::repeat(reply, size, set.len(), |reply| {
            reply.bulk(set.name(rng.below(set.len())).unwrap_or_default());
        });
    }
    let size = size.min(set.len());
    reply.array(size);
    for rank in random::distinct_ranks(set.len(), size, rng) {
        reply.bulk(set.name(rank).unwrap_or_default());
    }
    Ok(())
}

/// A bound of a lexicographic range.
enum LexBound<'a> {
    /// `-`
    First,
    /// `+`
    Last,
    /// An element name and whether the bound is inclusive.
    At(&'a [u8], bool),
}

impl<'a> LexBound<'a> {
    fn parse(text: &'a [u8]) -> Option<Self> {
        match text {
            b"-" => Some(LexBound::First),
            b"+" => Some(LexBound::Last),
            [b'[', name @ ..] if !name.is_empty() => Some(LexBound::At(name, true)),
            [b'(', name @ ..] if !name.is_empty() => Some(LexBound::At(name, false)),
            _ => None,
        }
    }
}

pub(super) fn vrange(call: &mut Call<'_>) -> CommandResult {
    let args = call.args;
    let max_count = match args.len() {
        4 => usize::MAX,
        5 => {
            let max_count = number::parse_i64(args.at(4));
            let max_count = max_count.ok_or(CommandError::new("ERR invalid COUNT value"))?;
            // A negative count means unlimited.
            usize::try_from(max_count).unwrap_or(usize::MAX)
        }
        _ => return Err(call.command.wrong_arity()),
    };
    let start =
        LexBound::parse(args.at(2)).ok_or(CommandError::new("ERR invalid start range format"))?;
    let end =
        LexBound::parse(args.at(3)).ok_or(CommandError::new("ERR invalid end range format"))?;
    let (from, inclusive) = match start {
        LexBound::First => (b"".as_slice(), true),
        LexBound::At(name, inclusive) => (name, inclusive),
        LexBound::Last => return Err(MISPLACED),
    };
    if matches!(end, LexBound::First) {
        return Err(MISPLACED);
    }
    let set = call.keys.get_as::<VectorSet>(args.at(1))?;
    let (reply, mut count) = (&mut call.reply, 0);
    let header = reply.reserve();
    let names = set
        .into_iter()
        .flat_map(|set| set.names_from(from, inclusive));
    let is_within = |name: &&[u8]| match end {
        LexBound::At(end, inclusive) => *name < end || (inclusive && *name == end),
        LexBound::First | LexBound::Last => true,
    };
    for name in names.take_while(is_within).take(max_count) {
        reply.bulk(name);
        count += 1;
    }
    reply.fill_array(header, count);
    Ok(())
}

const MISPLACED: CommandError =
    CommandError::new("ERR '-' can only be used as first argument, '+' only as second");
