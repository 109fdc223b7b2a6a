//! Tests of propagation and notifications for bitmap commands, and comparisons with a naive model. Tests against
//! recorded sessions cover the replies.

use std::borrow::Cow;

use almandine_engine::commands::testing::Fixture;
use almandine_storage::Rng;
use almandine_storage::primitives::bits::{Operation, combine};

use super::combine::OPERATIONS;
use super::count::ones_within;
use super::integer::{Integer, Overflow};
use super::position::first_within;

#[test]
fn side_effects_match_redis() {
    let mut fixture = Fixture::new();
    for (line, expected) in [
        ("SETBIT b 7 0", "1 | setbit b"),
        ("SETBIT b 7 0", "0 | "),
        ("SETBIT b 7 1", "1 | setbit b"),
        ("SETBIT b 8 0", "1 | setbit b"),
        ("SETBIT b x 0", "0 | "),
        ("BITFIELD b GET u8 0", "0 | "),
        ("BITFIELD b SET u8 0 1", "0 | "),
        (
            "BITFIELD b SET u8 0 2 INCRBY u8 0 1 GET u8 0",
            "2 | setbit b",
        ),
        ("BITFIELD b SET u8 #4 0 SET u8 0 3", "2 | setbit b"),
        ("BITFIELD b OVERFLOW FAIL INCRBY u2 0 9", "0 | "),
        (
            "BITFIELD new OVERFLOW FAIL INCRBY u2 0 9",
            "0 |  | BITFIELD new OVERFLOW FAIL INCRBY u2 0 9",
        ),
        ("BITOP OR d b", "1 | set d"),
        ("BITOP OR d nokey", "1 | del d"),
        ("BITOP OR d nokey", "0 | "),
    ] {
        assert_eq!(fixture.side_effects(line), expected, "{line}");
    }
}

/// Replicas and the AOF must receive only commands that older servers understand.
#[test]
fn newer_operations_propagate_their_result() {
    let mut fixture = Fixture::new();
    fixture.run("SET a abc");
    fixture.run("SET b b");
    for (line, expected) in [
        ("BITOP DIFF d a b", r"1 | set d | SET d \x01bc"),
        ("BITOP ONE d a", "1 | set d | SET d abc"),
        ("BITOP ANDOR d nokey nokey", "1 | del d | DEL d"),
        ("BITOP ANDOR d nokey nokey", "0 | "),
    ] {
        assert_eq!(fixture.side_effects(line), expected, "{line}");
    }
}

/// Generates bytes with long runs of equal bits.
fn bytes(rng: &mut Rng, max_len: usize) -> Vec<u8> {
    let mut bytes = vec![[0x00, 0xff][rng.below(2)]; rng.below(max_len)];
    for _ in 0..rng.below(4) {
        let end = rng.below(bytes.len() + 1);
        let start = rng.below(end + 1);
        bytes[start..end].fill(rng.bits() as u8);
    }
    bytes
}

fn bit(bytes: &[u8], at: usize) -> bool {
    let byte = bytes.get(at / 8).copied().unwrap_or_default();
    byte >> (7 - at % 8) & 1 == 1
}

#[test]
fn bits_of_a_range_are_counted_and_found() {
    for seed in 0..3000 {
        let mut rng = Rng::new(seed);
        let bytes = bytes(&mut rng, 300);
        let end = rng.below(bytes.len() * 8 + 1);
        let start = rng.below(end + 1);
        let ones = (start..end).filter(|at| bit(&bytes, *at)).count();
        assert_eq!(ones_within(&bytes, start..end), ones, "seed {seed}");
        for wanted in [false, true] {
            let first = (start..end).find(|at| bit(&bytes, *at) == wanted);
            assert_eq!(
                first_within(&bytes, start..end, wanted),
                first,
                "seed {seed}"
            );
        }
    }
}

#[test]
fn strings_are_combined_bit_by_bit() {
    for seed in 0..400 {
        let mut rng = Rng::new(seed);
        // Occasionally use strings longer than the blocks in which `combine` processes its input.
        let max_len = match seed % 40 {
            0 => 150_000,
            _ => [20, 5000][rng.below(2)],
        };
        let sources: Vec<Cow<'_, [u8]>> = (0..1 + rng.below(4))
            .map(|_| bytes(&mut rng, max_len).into())
            .collect();
        let len = sources.iter().map(|source| source.len()).max();
        for (name, operation) in OPERATIONS {
            let result = combine(operation, &sources);
            assert_eq!(Some(result.len()), len);
            for at in (0..result.len() * 8).step_by(1 + rng.below(9)) {
                let first = bit(&sources[0], at);
                let other_ones = sources[1..].iter().filter(|other| bit(other, at)).count();
                let ones = other_ones + usize::from(first);
                let expected = match operation {
                    Operation::And => ones == sources.len(),
                    Operation::Or => ones > 0,
                    Operation::Xor => ones % 2 == 1,
                    Operation::Not => !first,
                    Operation::Diff => first && other_ones == 0,
                    Operation::Diff1 => !first && other_ones > 0,
                    Operation::AndOr => first && other_ones > 0,
                    Operation::One => ones == 1,
                };
                assert_eq!(bit(&result, at), expected, "seed {seed} {name} bit {at}");
            }
        }
    }
}

#[test]
fn field_writes_leave_other_bits_unchanged() {
    for seed in 0..3000 {
        let mut rng = Rng::new(seed);
        let is_signed = rng.below(2) == 0;
        let integer = Integer {
            offset: rng.below(80),
            width: 1 + rng.below(if is_signed { 64 } else { 63 }),
            is_signed,
        };
        let mut bytes = bytes(&mut rng, 40);
        let found = (integer.offset..).take(integer.width);
        let found = found.fold(0, |number: u64, at| {
            number << 1 | u64::from(bit(&bytes, at))
        });
        let shift = 64 - integer.width;
        let found = match is_signed {
            true => ((found << shift) as i64) >> shift,
            false => found as i64,
        };
        assert_eq!(integer.get(&bytes), found, "seed {seed}");
        bytes.resize(bytes.len().max(integer.end()), 0);
        let before = bytes.clone();
        let wrapped = integer.fit((rng.bits() as i64).into(), Overflow::Wrap);
        let number = wrapped.expect("any number can be wrapped");
        integer.set(&mut bytes, number);
        assert_eq!(integer.get(&bytes), number, "seed {seed}");
        let inside = integer.offset..integer.offset + integer.width;
        for at in (0..bytes.len() * 8).filter(|at| !inside.contains(at)) {
            assert_eq!(bit(&bytes, at), bit(&before, at), "seed {seed} bit {at}");
        }
    }
}

#[test]
fn a_bit_is_found_after_a_long_run() {
    for (fill, wanted) in [(0, true), (0xff, false)] {
        for at in (0..40).chain(2040..2070).chain(4090..4200) {
            let mut bytes = [fill; 4200];
            bytes[at] ^= 0x80;
            assert_eq!(first_within(&bytes, 0..4200 * 8, wanted), Some(at * 8));
            assert_eq!(first_within(&bytes, 0..at * 8, wanted), None);
        }
    }
}
