use super::*;
use crate::Rng;

/// Builds a HyperLogLog from a range of numbers.
fn hll_of(numbers: std::ops::Range<u64>, sparse_max: usize) -> Vec<u8> {
    let mut bytes = empty();
    for number in numbers {
        let element = number.to_le_bytes();
        add(&mut bytes, [element.as_slice()].into_iter(), sparse_max).expect("valid HLL");
    }
    bytes
}

fn registers(bytes: &[u8]) -> Result<Registers, Corrupt> {
    let mut registers = Registers::default();
    registers.merge(bytes)?;
    Ok(registers)
}

/// The expected bytes come from redis-server 7.0.
#[test]
fn bytes_match_redis() {
    let mut bytes = empty();
    let elements: [&[u8]; 3] = [b"a", b"b", b"c"];
    assert_eq!(add(&mut bytes, elements.into_iter(), 3000), Ok(3));
    let expected = b"HYLL\x01\0\0\0\0\0\0\0\0\0\0\0`\xf3\x80P\xb1\x84K\xfb\x80BZ";
    assert_eq!(bytes, expected);
    assert_eq!(count(&bytes), Ok(3));
    let runs: Vec<Run> = runs(&bytes).expect("a short value").collect();
    assert_eq!(runs[..2], [Run::ManyZeros(8436), Run::Values(1, 1)]);
}

#[test]
fn caches_cardinality_until_invalidated() {
    let mut bytes = empty();
    assert_eq!(cached_cardinality(&bytes), Some(0));
    cache_cardinality(&mut bytes, 7);
    assert_eq!(cached_cardinality(&bytes), Some(7));
    invalidate_cache(&mut bytes);
    assert_eq!(cached_cardinality(&bytes), None);
}

#[test]
fn estimates_are_within_three_percent() {
    for exact in [10, 1000, 20_000, 300_000] {
        let bytes = hll_of(0..exact, 3000);
        let counted = count(&bytes).expect("valid HLL");
        let error = counted.abs_diff(exact) as f64 / exact as f64;
        assert!(error < 0.03, "{exact} counted as {counted}");
    }
}

#[test]
fn registers_match_model_in_both_encodings() {
    for seed in 0..60 {
        let mut rng = Rng::new(seed);
        let sparse_max = [0, 60, 500, 3000, 1 << 20][rng.below(5)];
        let (mut bytes, mut model) = (empty(), [0; REGISTERS]);
        for step in 0..rng.below(3000) {
            let element = rng.bits().to_le_bytes();
            let (register, value) = register_of(&element);
            let is_higher = value > model[register];
            model[register] = value.max(model[register]);
            let added = add(&mut bytes, [element.as_slice()].into_iter(), sparse_max);
            assert_eq!(added, Ok(usize::from(is_higher)), "seed {seed} step {step}");
        }
        let found = registers(&bytes).expect("valid HLL");
        assert!(*found.values() == model, "seed {seed}");
        assert_eq!(count(&bytes), Ok(found.count()));
        let is_sparse = encoding(&bytes) == Some(Encoding::Sparse);
        assert!(!is_sparse || bytes.len() <= sparse_max.max(empty().len()));
        assert_eq!(make_dense(&mut bytes), Ok(is_sparse));
        assert!(*registers(&bytes).expect("valid HLL").values() == model);
    }
}

/// Dense registers may hold any 6-bit value.
#[test]
fn merge_keeps_register_maxima() {
    for seed in 0..200 {
        let (mut rng, mut union, mut model) =
            (Rng::new(seed), Registers::default(), [0; REGISTERS]);
        for _ in 0..=rng.below(5) {
            let registers: [u8; REGISTERS] = std::array::from_fn(|_| rng.below(64) as u8);
            let mut value = empty();
            dense::replace(&mut value, &registers);
            assert_eq!(union.merge(&value), Ok(()));
            for (highest, register) in model.iter_mut().zip(registers) {
                *highest = register.max(*highest);
            }
        }
        assert!(*union.values() == model, "seed {seed}");
    }
}

/// A merge is written in one pass but must yield the same runs as per-register updates.
#[test]
fn sparse_merge_matches_single_updates() {
    for seed in 0..300 {
        let mut rng = Rng::new(seed);
        let mut part = || {
            let (first, more) = (rng.below(2000) as u64, rng.below(1200) as u64);
            hll_of(first..first + more, 1 << 20)
        };
        let (mut bytes, other) = (part(), part());
        let sparse_max = [200, 3000, 1 << 20][rng.below(3)];
        let mut union = registers(&bytes).expect("valid HLL");
        union.merge(&other).expect("valid HLL");
        let mut expected = bytes.clone();
        for (register, value) in union.values().iter().enumerate() {
            if *value == 0 {
                continue;
            }
            let outcome = sparse::set(&mut expected, register, *value, sparse_max);
            if outcome == Ok(sparse::Outcome::TooLarge) {
                dense::replace(&mut expected, union.values());
                break;
            }
        }
        assert_eq!(union.write(&mut bytes, sparse_max), Ok(()));
        assert!(bytes == expected, "seed {seed}");
    }
}

#[test]
fn handles_corrupt_values_with_bounded_growth() {
    let other = registers(&hll_of(0..50, 3000)).expect("valid HLL");
    let mut refused = 0;
    for seed in 0..4000 {
        let mut rng = Rng::new(seed);
        let max_count = [3, 40, 400][rng.below(3)];
        let mut bytes = hll_of(0..rng.below(max_count) as u64, 3000);
        for _ in 0..1 + rng.below(4) {
            let at = ENCODING + rng.below(bytes.len() - ENCODING);
            match rng.below(4) {
                0 => bytes.truncate(at),
                1 => bytes.insert(at, rng.bits() as u8),
                _ => bytes[at] = rng.bits() as u8,
            }
            if bytes.len() <= ENCODING {
                break;
            }
        }
        let before = bytes.clone();
        let elements: Vec<[u8; 8]> = (0..rng.below(6))
            .map(|_| rng.bits().to_le_bytes())
            .collect();
        let added = add(&mut bytes, elements.iter().map(|e| e.as_slice()), 100);
        if added.is_err() {
            refused += 1;
            assert!(bytes == before, "seed {seed}");
        }
        assert!(bytes.len() <= before.len().max(HEADER + dense::SIZE));
        let is_valid = registers(&bytes).is_ok();
        assert_eq!(count(&bytes).is_ok(), is_valid, "seed {seed}");
        let written = other.write(&mut bytes.clone(), 100);
        assert!(written.is_ok() || !is_valid, "seed {seed}");
        assert_eq!(make_dense(&mut bytes).is_ok(), is_valid, "seed {seed}");
    }
    assert!(refused > 400, "{refused} of 4000 values were refused");
}

/// Matches the result of an overflowing conversion in C.
#[test]
fn overflowing_estimate_sets_highest_bit() {
    let mut bytes = Vec::new();
    bytes.extend_from_slice(&empty()[..HEADER]);
    dense::replace(&mut bytes, &[REGISTER_MAX; REGISTERS]);
    assert_eq!(count(&bytes), Ok(1 << 63));
}

#[test]
fn simd_matches_portable() {
    for seed in 0..20 {
        let mut rng = crate::Rng::new(seed);
        let packed: Vec<u8> = (0..dense::SIZE).map(|_| rng.bits() as u8).collect();
        let lowest = rng.below(64);
        let mut fast: [u8; REGISTERS] =
            std::array::from_fn(|_| (lowest + rng.below(64 - lowest)) as u8);
        let mut portable = fast;
        dense::merge(&packed, &mut fast);
        dense::merge_portable(&packed, &mut portable);
        assert!(fast == portable, "seed {seed}");
        let (mut value, mut expected) = (empty(), packed);
        dense::replace(&mut value, &fast);
        dense::pack_portable(&fast, &mut expected);
        assert!(value[HEADER..] == expected, "seed {seed}");
        assert_eq!(
            estimate::histogram(&fast),
            estimate::histogram_portable(&fast),
            "seed {seed}"
        );
    }
}
