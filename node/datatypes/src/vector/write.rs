//! VADD, VREM and VSETATTR. As in Redis, they invalidate WATCH even if they change nothing.

use almandine_catalog::{Args, CommandError};
use almandine_storage::VectorSet;
use almandine_storage::types::vector::{LINKS, MATRIX_MAX, Quantization, Shape};

use super::{
    BAD_VECTOR, Call, CommandResult, count, vector, wrong_dimensions, wrong_input_dimensions,
};

/// Default EF (exploration factor): the number of candidate neighbours considered for a new element.
const EF_DEFAULT: usize = 200;
const EF_MAX: usize = 1_000_000;
/// Default M: the number of neighbours that an element links to in the HNSW search graph.
const LINKS_DEFAULT: usize = 16;

const TOO_LARGE: CommandError =
    CommandError::new("ERR REDUCE projection matrix would be too large for these dimensions");

/// The options of VADD.
struct Options<'a> {
    quantization: Quantization,
    links: usize,
    ef: usize,
    attributes: Option<&'a [u8]>,
}

impl<'a> Options<'a> {
    fn parse(args: Args<'a>, mut i: usize) -> Result<Self, CommandError> {
        let mut options = Options {
            quantization: Quantization::Int8,
            links: LINKS_DEFAULT,
            ef: EF_DEFAULT,
            attributes: None,
        };
        while i < args.len() {
            let has_value = i + 1 < args.len();
            if args.is(i, "cas") {
                // Ignored: insertion is always synchronous.
            } else if args.is(i, "noquant") {
                options.quantization = Quantization::None;
            } else if args.is(i, "bin") {
                options.quantization = Quantization::Binary;
            } else if args.is(i, "q8") {
                options.quantization = Quantization::Int8;
            } else if has_value && args.is(i, "ef") {
                i += 1;
                let ef = count(args, i, EF_MAX);
                options.ef = ef.ok_or(CommandError::new("ERR invalid EF"))?;
            } else if has_value && args.is(i, "m") {
                i += 1;
                let links = count(args, i, *LINKS.end()).filter(|links| LINKS.contains(links));
                options.links = links.ok_or(CommandError::new("ERR invalid M"))?;
            } else if has_value && args.is(i, "setattr") {
                i += 1;
                options.attributes = Some(args.at(i));
            } else {
                return Err(CommandError::new("ERR invalid option after element"));
            }
            i += 1;
        }
        Ok(options)
    }
}

pub(super) fn vadd(call: &mut Call<'_>) -> CommandResult {
    let (args, key) = (call.args, call.args.at(1));
    let (reduced, i) = match args.len() > 4 && args.is(2, "reduce") {
        true => (Some(count(args, 3, usize::MAX).ok_or(BAD_VECTOR)?), 4),
        false => (None, 2),
    };
    let (vector, i) = vector(args, i)?;
    if reduced.is_some_and(|reduced| reduced > vector.len()) {
        return Err(BAD_VECTOR);
    }
    let name = args.get(i).ok_or_else(|| call.command.wrong_arity())?;
    let options = Options::parse(args, i + 1)?;
    call.changes.touch(call.db, key);
    if let Some(set) = call.keys.get_mut::<VectorSet>(key)? {
        check_compatible(set, &vector, reduced, &options)?;
    } else if reduced.is_some_and(|reduced| reduced * vector.len() > MATRIX_MAX) {
        return Err(TOO_LARGE);
    }
    let set = call.keys.get_or_create::<VectorSet>(key)?;
    if set.is_empty() {
        let shape = Shape {
            dimensions: reduced.unwrap_or(vector.len()),
            quantization: options.quantization,
            links: options.links,
        };
        // VINFO reports this ID as `vset-uid`, so limit it to 32 bits for compatibility.
        let id = call.rng.bits() >> 32;
        *set = VectorSet::new(shape, reduced.map(|_| vector.len()), id);
    }
    let vector = set.reduce(vector);
    let is_new = set.add(name, &vector, options.ef, call.rng);
    if let Some(attributes) = options.attributes {
        // Empty attributes are stored for a new element, but clear those of an existing one.
        let is_kept = is_new || !attributes.is_empty();
        set.set_attributes(name, is_kept.then_some(attributes));
    }
    call.changes.dirty += 1;
    call.reply.boolean(is_new);
    Ok(())
}

/// Checks that the vector and options are compatible with an existing set.
fn check_compatible(
    set: &VectorSet,
    vector: &[f32],
    reduced: Option<usize>,
    options: &Options<'_>,
) -> Result<(), CommandError> {
    let shape = set.shape();
    if shape.quantization != options.quantization {
        const MISMATCH: &str = "ERR asked quantization mismatch with existing vector set";
        return Err(CommandError::new(MISMATCH));
    }
    if shape.links != options.links {
        return Err(CommandError::new(
            "ERR asked M value mismatch with existing vector set",
        ));
    }
    let dimensions = match set.input_dimensions() {
        Some(_) => reduced,
        None => Some(vector.len()),
    };
    if dimensions != Some(shape.dimensions) {
        return Err(wrong_dimensions(vector.len(), set));
    }
    match set.input_dimensions() {
        Some(input) if input != vector.len() => Err(wrong_input_dimensions(vector.len(), input)),
        None if reduced.is_some() => {
            const NO_PROJECTION: &str =
                "ERR cannot add projection to existing set without projection";
            Err(CommandError::new(NO_PROJECTION))
        }
        _ => Ok(()),
    }
}

pub(super) fn vrem(call: &mut Call<'_>) -> CommandResult {
    let (key, name) = (call.args.at(1), call.args.at(2));
    call.changes.touch(call.db, key);
    let db = &mut *call.keys;
    let set = db.get_mut::<VectorSet>(key)?;
    let is_removed = set.is_some_and(|set| set.remove(name));
    if is_removed {
        db.remove_if_empty(key);
        call.changes.dirty += 1;
    }
    call.reply.boolean(is_removed);
    Ok(())
}

pub(super) fn vsetattr(call: &mut Call<'_>) -> CommandResult {
    let (key, name, attributes) = (call.args.at(1), call.args.at(2), call.args.at(3));
    let attributes = Some(attributes).filter(|attributes| !attributes.is_empty());
    call.changes.touch(call.db, key);
    let set = call.keys.get_mut::<VectorSet>(key)?;
    let exists = set.is_some_and(|set| set.set_attributes(name, attributes));
    if exists {
        call.changes.dirty += 1;
    }
    call.reply.boolean(exists);
    Ok(())
}
