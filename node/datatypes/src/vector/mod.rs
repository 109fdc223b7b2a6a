//! Vector set commands, for similarity search.

mod entries;
pub mod filter;
mod read;
mod write;

use almandine_catalog::{Args, CommandError};
use almandine_protocol::number;
use almandine_storage::VectorSet;
use almandine_storage::types::vector::DIMENSIONS_MAX;

pub use self::entries::COMMANDS;
use crate::{Call, CommandResult};

const BAD_VECTOR: CommandError = CommandError::new("ERR invalid vector specification");

/// Parses `FP32 blob` or `VALUES count component...` at argument `i`. Also returns the index of the next argument.
pub fn vector(args: Args<'_>, i: usize) -> Result<(Vec<f32>, usize), CommandError> {
    if args.is(i, "fp32") {
        let (floats, rest) = args.get(i + 1).ok_or(BAD_VECTOR)?.as_chunks::<4>();
        let is_valid = rest.is_empty() && (1..=DIMENSIONS_MAX).contains(&floats.len());
        let floats = floats.iter().map(|float| f32::from_le_bytes(*float));
        return is_valid
            .then(|| (floats.collect(), i + 2))
            .ok_or(BAD_VECTOR);
    }
    if !args.is(i, "values") {
        return Err(BAD_VECTOR);
    }
    let count = args.get(i + 1).and_then(number::parse_i64);
    let count = count.and_then(|count| usize::try_from(count).ok());
    let count = count.filter(|count| (1..=DIMENSIONS_MAX).contains(count));
    let end = i + 2 + count.ok_or(BAD_VECTOR)?;
    if end > args.len() {
        return Err(BAD_VECTOR);
    }
    let components = (i + 2..end).map(|i| number::parse_double(args.at(i)));
    let components = components.map(|component| component.map(|component| component as f32));
    let components: Option<Vec<f32>> = components.collect();
    Ok((components.ok_or(BAD_VECTOR)?, end))
}

/// Parses argument `i` as an integer in `1..=max`.
pub fn count(args: Args<'_>, i: usize, max: usize) -> Option<usize> {
    let count = usize::try_from(number::parse_i64(args.at(i))?).ok()?;
    (1..=max).contains(&count).then_some(count)
}

pub fn wrong_dimensions(given: usize, set: &VectorSet) -> CommandError {
    CommandError::text(format!(
        "ERR Vector dimension mismatch - got {given} but set has {}",
        set.shape().dimensions
    ))
}

pub fn wrong_input_dimensions(given: usize, input: usize) -> CommandError {
    CommandError::text(format!(
        "ERR Input dimension mismatch for projection - got {given} but projection expects {input}"
    ))
}

/// Converts a distance to a similarity between 0 and 1.
pub fn similarity(distance: f32) -> f64 {
    1.0 - f64::from(distance) / 2.0
}
