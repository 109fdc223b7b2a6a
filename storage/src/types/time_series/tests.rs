//! Compares series with a map, and with their restored copies.

use std::collections::BTreeMap;

use super::*;
use crate::formats::rdb::{self, Compression, Verify};
use crate::{Rng, Thresholds, Value, ValueRef};

const SETTINGS: Settings = Settings {
    retention: 0,
    chunk_size: 48,
    is_compressed: true,
    policy: None,
    ignored_time: 0,
    ignored_value: 0.0,
};

fn dump(series: &TimeSeries) -> Vec<u8> {
    let mut payload = Vec::new();
    rdb::dump(
        ValueRef::TimeSeries(series),
        Compression::None,
        &mut payload,
    );
    payload
}

fn restore(payload: &[u8]) -> Option<TimeSeries> {
    match rdb::restore(
        payload,
        &Thresholds::default(),
        &mut Rng::new(0),
        Verify::No,
    ) {
        Ok(Value::TimeSeries(series)) => Some(series),
        _ => None,
    }
}

fn random_sample(series: &TimeSeries, rng: &mut Rng) -> Sample {
    let newest = series.last().map_or(0, |last| last.time).min(TIME_MAX / 2);
    let time = match rng.below(20) {
        0 => newest + (rng.bits() >> (10 + rng.below(50))),
        1..6 => newest.saturating_sub(rng.bits() % 200),
        6..9 => newest,
        _ => newest + rng.bits() % 20,
    };
    let values = [
        1.0,
        rng.below(100) as f64,
        f64::from_bits(rng.bits() >> 2),
        -0.0,
    ];
    Sample {
        time,
        value: values[rng.below(values.len())],
    }
}

/// Returns a description of the updates, in which NaN equals itself.
fn write_randomly(series: &mut TimeSeries, seed: u64) -> String {
    let mut rng = Rng::new(seed);
    let mut effects = Effects::default();
    let mut sample = random_sample(series, &mut rng);
    if rng.below(15) == 0 {
        sample.value = f64::NAN;
    }
    if rng.below(10) == 0 {
        series.delete(sample.time, sample.time + 40, &mut effects);
    } else if let Err(refusal) = series.add(sample, DuplicatePolicy::Last, &mut effects) {
        assert_eq!(refusal, Refusal::TooOld);
    }
    format!("{:?}", effects.updates)
}

fn with_every_rule(seed: u64) -> TimeSeries {
    let settings = Settings {
        retention: seed % 3 * 100,
        is_compressed: seed.is_multiple_of(2),
        ..SETTINGS
    };
    let mut series = TimeSeries::new(settings, Labels::from_iter([(&b"room"[..], &b"hall"[..])]));
    // The last two kinds need the newer encoding.
    for (kind, name) in Aggregation::NAMES.into_iter().take(12 + seed as usize % 4) {
        series.resume_rule(name.as_bytes(), kind, 25, seed);
    }
    series
}

#[test]
fn a_series_holds_the_same_samples_as_a_map() {
    for seed in 0..20 {
        let mut rng = Rng::new(seed);
        let mut series = TimeSeries::new(
            Settings {
                chunk_size: 48 << (seed % 5),
                ..SETTINGS
            },
            Labels::default(),
        );
        let mut model = BTreeMap::new();
        for _ in 0..300 {
            let sample = random_sample(&series, &mut rng);
            let (from, to) = (sample.time.saturating_sub(60), sample.time);
            if rng.below(20) == 0 {
                let count = model.extract_if(from..=to, |_, _| true).count();
                assert_eq!(
                    series.delete(from, to, &mut Effects::default()),
                    count,
                    "seed {seed}"
                );
            } else {
                series
                    .add(sample, DuplicatePolicy::Last, &mut Effects::default())
                    .unwrap();
                model.insert(sample.time, sample);
            }
            let expected = model.range(from..=to).rev().map(|(_, sample)| *sample);
            assert!(series.reverse_range(from, to).eq(expected), "seed {seed}");
            assert_eq!(series.retained_count(), model.len(), "seed {seed}");
        }
        assert!(
            series.range(0, TIME_MAX).eq(model.into_values()),
            "seed {seed}"
        );
    }
}

#[test]
fn a_restored_series_continues_like_the_original() {
    for seed in 0..12 {
        let mut series = with_every_rule(seed);
        for step in seed * 1000..seed * 1000 + 150 {
            let mut copy = restore(&dump(&series)).unwrap();
            assert_eq!(
                write_randomly(&mut copy, step),
                write_randomly(&mut series, step),
                "seed {step}"
            );
            assert_eq!(dump(&copy), dump(&series), "seed {step}");
        }
    }
}

#[test]
fn a_damaged_payload_is_refused_or_yields_a_usable_series() {
    for seed in 0..4 {
        eprintln!("seed {seed}");
        let mut series = with_every_rule(seed);
        for step in 0..40 {
            write_randomly(&mut series, step);
        }
        let payload = dump(&series);
        let mut rng = Rng::new(seed);
        for at in 0..payload.len() {
            let mut damaged = payload.clone();
            damaged[at] ^= 1 << rng.below(8);
            if let Some(mut series) = restore(&damaged) {
                write_randomly(&mut series, rng.bits());
                assert!(restore(&dump(&series)).is_some(), "byte {at}");
            }
        }
    }
}

#[test]
fn a_chunk_has_the_bits_that_redis_writes() {
    let mut series = TimeSeries::new(SETTINGS, Labels::default());
    for (time, value) in [(5, 1.0), (21, 1.0), (22, 3.0)] {
        series.store(Sample { time, value });
    }
    let mut payload = dump(&series);
    let at = payload
        .windows(6)
        .position(|bytes| bytes == b"\x83P<,\xff\x0f")
        .unwrap();
    payload[at] ^= 0x10;
    assert!(restore(&payload).is_none());
}

#[test]
fn retention_frees_old_chunks() {
    let mut series = TimeSeries::new(
        Settings {
            retention: 100,
            ..SETTINGS
        },
        Labels::default(),
    );
    for time in 0..10_000 {
        series.store(Sample { time, value: 1.0 });
    }
    assert_eq!(series.retained_count(), 101);
    assert!(series.chunks().len() <= 3);
}

#[test]
fn values_are_written_in_the_notation_of_redis() {
    let texts = "0 -0 1.5 100 1E-1 -1.23E-2 1E-320 1000000000000000 1E16 1.2E16 12345678901234568 1234567890123456.5 NaN -Infinity";
    for text in texts.split(' ') {
        let mut out = Vec::new();
        format_value(text.parse().unwrap(), &mut out);
        assert_eq!(out, text.as_bytes(), "{text}");
    }
}

#[test]
fn splicing_a_chunk_gives_the_bits_of_encoding_it_again() {
    let mut rng = Rng::new(1);
    let mut series = TimeSeries::new(
        Settings {
            chunk_size: 512,
            ..SETTINGS
        },
        Labels::default(),
    );
    for _ in 0..500 {
        series.store(random_sample(&series, &mut rng));
        for chunk in series.chunks() {
            let mut encoded = Chunk::new(chunk.first);
            for sample in chunk.samples().skip(1) {
                assert!(encoded.push(sample, Capacity::MAX));
            }
            assert_eq!(chunk.words, encoded.words);
        }
    }
}

#[test]
fn labels_keep_strings_and_counts_of_any_length() {
    let text = [7; 20_000];
    for count in [0, 1, 127, 128, 300] {
        let pairs = (0..count).map(|length| (&text[..length], &text[..length * 64]));
        assert!(Labels::from_iter(pairs.clone()).iter().eq(pairs));
    }
}

#[test]
fn late_samples_and_increments_take_bounded_work() {
    let settings = Settings {
        chunk_size: 4096,
        ..SETTINGS
    };
    let work = |series: &mut TimeSeries, time| {
        let mut effects = Effects::default();
        let sample = Sample { time, value: 1.0 };
        series
            .add(sample, DuplicatePolicy::Last, &mut effects)
            .unwrap();
        effects.work
    };
    let mut backfilled = TimeSeries::new(settings, Labels::default());
    for time in (0..5000).rev() {
        assert!(work(&mut backfilled, time) <= 1025, "{time}");
    }
    assert!(backfilled.range(0, TIME_MAX).map(|it| it.time).eq(0..5000));

    let mut counter = TimeSeries::new(settings, Labels::default());
    counter.resume_rule(b"daily", Aggregation::Avg, 86_400_000, 0);
    for time in 0..5000 {
        assert!(
            work(&mut counter, time) + work(&mut counter, time) < 10,
            "{time}"
        );
    }
}
