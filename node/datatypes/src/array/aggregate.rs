//! AROP: aggregates over a range of an array.
//!
//! To match Redis, sums use x86 `long double` arithmetic. Redis stores some decimal elements as doubles instead of
//! text, so those are rounded to `f64` before use.

use almandine_catalog::CommandError;
use almandine_protocol::number::{self, LongDouble};
use almandine_storage::Array;

use super::{Call, CommandResult, IndexRange};

const UNKNOWN: CommandError = CommandError::new("ERR unknown operation");
const NO_VALUE: CommandError = CommandError::new("ERR MATCH requires a value argument");

/// An aggregation over the numeric elements.
#[derive(Debug, Clone, Copy)]
enum Operation {
    Sum,
    /// MIN or MAX. The function returns whether the first number should replace the second as the result.
    Extreme(fn(Number, Number) -> bool),
    /// A bitwise operation on the integer parts.
    Bits(fn(i64, i64) -> i64),
}

/// A number that an element may hold.
#[derive(Debug, Clone, Copy)]
enum Number {
    Finite(LongDouble),
    /// Separate from `Finite` because it is printed with its sign.
    MinusZero,
    PlusInfinity,
    MinusInfinity,
}

pub(super) fn arop(call: &mut Call<'_>) -> CommandResult {
    let args = call.args;
    let range = IndexRange::parse(args, 2)?;
    let operation = match args.at(4).to_ascii_lowercase().as_slice() {
        b"sum" => Operation::Sum,
        b"min" => Operation::Extreme(|new, old| new.sort_key() < old.sort_key()),
        b"max" => Operation::Extreme(|new, old| new.sort_key() > old.sort_key()),
        b"and" => Operation::Bits(|a, b| a & b),
        b"or" => Operation::Bits(|a, b| a | b),
        b"xor" => Operation::Bits(|a, b| a ^ b),
        b"match" if args.len() != 6 => return Err(NO_VALUE),
        b"match" => return count(call, &range, |text| text == args.at(5)),
        b"used" if args.len() == 5 => return count(call, &range, |_| true),
        b"used" => return Err(call.command.wrong_arity()),
        _ => return Err(UNKNOWN),
    };
    if args.len() != 5 {
        return Err(call.command.wrong_arity());
    }
    let array = call.keys.get_as::<Array>(args.at(1))?;
    let mut elements = array.into_iter().flat_map(|array| {
        let elements = array.range(range.indexes.clone());
        elements.map(|(_, text)| text)
    });
    match operation {
        Operation::Sum => {
            let (integers, next) = sum_leading_integers(&mut elements);
            let rest = next.into_iter().chain(elements).filter_map(Number::parse);
            let sum = integers.into_iter().chain(rest).map(Some);
            // `None` represents NaN, which propagates.
            match sum.reduce(|sum, number| sum?.plus(number?)) {
                Some(Some(sum)) => call.reply.bulk(&sum.text()),
                Some(None) => call.reply.bulk(b"nan"),
                None => call.reply.null(),
            }
        }
        Operation::Extreme(is_better) => {
            let numbers = elements.filter_map(Number::parse);
            let best = numbers.reduce(|old, new| if is_better(new, old) { new } else { old });
            match best {
                Some(number) => call.reply.bulk(&number.text()),
                None => call.reply.null(),
            }
        }
        Operation::Bits(join) => match elements.filter_map(integer_part).reduce(join) {
            Some(bits) => call.reply.integer(bits),
            None => call.reply.null(),
        },
    }
    Ok(())
}

/// Sums elements while they and their sum fit in an `i64`, where `long double` is exact but much slower. Returns the
/// sum, if there was an integer, and the element that it stopped at.
fn sum_leading_integers<'a>(
    elements: &mut impl Iterator<Item = &'a [u8]>,
) -> (Option<Number>, Option<&'a [u8]>) {
    let mut sum = None;
    let next = elements.find(|text| {
        let new = number::parse_i64(text).and_then(|n| n.checked_add(sum.unwrap_or(0)));
        sum = new.or(sum);
        new.is_none()
    });
    (sum.map(|sum| Number::Finite(sum.into())), next)
}

/// Replies with the number of elements in the range that satisfy `predicate`.
fn count(
    call: &mut Call<'_>,
    range: &IndexRange,
    predicate: impl Fn(&[u8]) -> bool,
) -> CommandResult {
    let array = call.keys.get_as::<Array>(call.args.at(1))?;
    let count = array.map_or(0, |array| {
        let elements = array.range(range.indexes.clone());
        elements.filter(|(_, text)| predicate(text)).count()
    });
    call.reply.length(count);
    Ok(())
}

/// Returns the double that Redis would store and compute with instead of `text`; it must format back to the same text.
///
/// Returns `None` if Redis would store the text, and for integers, whose value is the same either way.
fn stored_as_double(text: &[u8]) -> Option<f64> {
    /// Redis uses these bits as a type tag, so they must be zero in the double.
    const TAG_BITS: u64 = 0b11;
    /// Redis stores smaller numbers as text.
    const MIN_MAGNITUDE: f64 = 1e-9;
    let number = number::parse_double(text).filter(|_| text.contains(&b'.'));
    let number = number.filter(|number| number.fract() != 0.0 && number.abs() >= MIN_MAGNITUDE)?;
    let mut printed = Vec::new();
    number::write_double(&mut printed, number);
    (number.to_bits() & TAG_BITS == 0 && printed == text).then_some(number)
}

/// Returns the integer part of a number if it fits in an `i64`.
fn integer_part(text: &[u8]) -> Option<i64> {
    number::parse_i64(text).or_else(|| LongDouble::parse(text)?.to_i64())
}

impl Number {
    fn parse(text: &[u8]) -> Option<Self> {
        if let Some(integer) = number::parse_i64(text) {
            return Some(Number::Finite(integer.into()));
        }
        let is_negative = text.first() == Some(&b'-');
        let number = match stored_as_double(text) {
            Some(number) => LongDouble::try_from(number).ok(),
            None => LongDouble::parse(text),
        };
        match number {
            Some(LongDouble::ZERO) if is_negative => Some(Number::MinusZero),
            Some(number) => Some(Number::Finite(number)),
            None if !LongDouble::is_infinity(text) => None,
            None if is_negative => Some(Number::MinusInfinity),
            None => Some(Number::PlusInfinity),
        }
    }

    /// Returns the sum, or `None` for NaN.
    fn plus(self, other: Self) -> Option<Self> {
        use Number::{Finite, MinusInfinity, MinusZero, PlusInfinity};
        Some(match (self, other) {
            (Finite(a), Finite(b)) => match a.plus(b) {
                Ok(sum) => Finite(sum),
                Err(_) if a < LongDouble::ZERO => MinusInfinity,
                Err(_) => PlusInfinity,
            },
            (MinusZero, number) | (number, MinusZero) => number,
            (PlusInfinity, MinusInfinity) | (MinusInfinity, PlusInfinity) => return None,
            (PlusInfinity, _) | (_, PlusInfinity) => PlusInfinity,
            (MinusInfinity, _) | (_, MinusInfinity) => MinusInfinity,
        })
    }

    fn sort_key(self) -> (i8, LongDouble) {
        match self {
            Number::MinusInfinity => (-1, LongDouble::ZERO),
            Number::Finite(number) => (0, number),
            Number::MinusZero => (0, LongDouble::ZERO),
            Number::PlusInfinity => (1, LongDouble::ZERO),
        }
    }

    fn text(self) -> Vec<u8> {
        let mut text = Vec::new();
        match self {
            Number::Finite(number) => number.write_g17(&mut text),
            Number::MinusZero => text.extend_from_slice(b"-0"),
            Number::PlusInfinity => text.extend_from_slice(b"inf"),
            Number::MinusInfinity => text.extend_from_slice(b"-inf"),
        }
        text
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn short_decimals_are_doubles_if_tag_bits_are_free() {
        for (text, is_double) in [
            ("-954.922", true),
            ("-0.07", true),
            ("100.25", true),
            ("0.1", false),
            ("-0.007", false),
            ("100.250", false),
            ("28620.6718867", false),
            ("4998.7312652404", true),
            ("1e-7", false),
            ("3", false),
            ("x", false),
            ("", false),
        ] {
            assert_eq!(
                stored_as_double(text.as_bytes()).is_some(),
                is_double,
                "{text}"
            );
        }
    }
}
