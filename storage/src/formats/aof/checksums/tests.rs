use std::io::Read;

use super::*;
use crate::Rng;
use crate::formats::aof::RequestReader;

const GOLDEN: &[u8] = include_bytes!("../../../../../tests/data/golden/checksums.incr.aof");

/// A file whose batches were each fsynced before the next.
#[derive(Default)]
struct Sample {
    file: Vec<u8>,
    stream: Vec<u8>,
    /// Where each batch starts.
    starts: Vec<usize>,
}

fn set(value: &[u8]) -> Vec<u8> {
    let head = format!("*3\r\n$3\r\nSET\r\n$1\r\nk\r\n${}\r\n", value.len());
    [head.as_bytes(), value, b"\r\n"].concat()
}

impl Sample {
    fn push(&mut self, requests: &[u8]) {
        let (mut batch, start) = (Batch::default(), self.file.len());
        batch.add(requests);
        self.file.extend(requests);
        self.file
            .extend(batch.line(self.file.len() as u64, start as u64));
        self.stream.extend(requests);
        self.starts.push(start);
    }

    /// The values imitate the syntax around them, and earlier checksum lines.
    fn random(rng: &mut Rng) -> Sample {
        let mut sample = Sample::default();
        for _ in 0..=rng.below(6) {
            let mut requests = Vec::new();
            for _ in 0..=rng.below(3) {
                let length = [3, 20, 700][rng.below(3)];
                let mut value =
                    Vec::from_iter((0..rng.below(length)).map(|_| b"#$*\r\n19v"[rng.below(8)]));
                if rng.below(4) == 0 {
                    value.extend(&sample.file[sample.file.len().saturating_sub(60)..]);
                }
                requests.extend(set(&value));
            }
            sample.push(&requests);
        }
        sample
    }

    fn batch_at(&self, position: usize) -> u64 {
        *self
            .starts
            .iter()
            .rfind(|it| **it <= position)
            .expect("a batch") as u64
    }
}

fn scan(file: &[u8]) -> (Verdict, u64) {
    let (scan, verdict) = Scan::of(|| Ok(file)).expect("memory is readable");
    (verdict, scan.verified_len())
}

fn is_well_formed(file: &[u8]) -> bool {
    let mut requests = RequestReader::new(file, 0);
    loop {
        match requests.next_command_or_transaction() {
            Ok(Ok(_)) => {}
            end => return end.is_ok(),
        }
    }
}

fn for_each_sample(check: impl Fn(Sample, &mut Rng, u64)) {
    for seed in 0..150 {
        let mut rng = Rng::new(seed);
        check(Sample::random(&mut rng), &mut rng, seed);
    }
}

#[test]
fn the_golden_file_is_written_and_verified() {
    let mut sample = Sample::default();
    sample.push(&set(b"balance=1000"));
    sample.push(&[set(b"a"), set(b"\r\n#CRC:")].concat());
    assert_eq!(
        sample.file.escape_ascii().to_string(),
        GOLDEN.escape_ascii().to_string()
    );
    assert_eq!(scan(GOLDEN), (Verdict::Verified, GOLDEN.len() as u64));
}

#[test]
fn every_flipped_bit_is_found() {
    let check = |file: &[u8], at: usize, bit: usize, seed: u64| {
        let mut file = file.to_vec();
        file[at] ^= 1 << bit;
        let (verdict, verified) = scan(&file);
        // Without its `#`, the last line is a malformed request.
        let is_malformed = verdict == Verdict::Unverified && !is_well_formed(&file);
        let is_found = verdict == Verdict::Damaged || is_malformed;
        assert!(
            is_found && verified <= at as u64,
            "seed {seed}, bit {bit} at {at}: {verdict:?}"
        );
    };
    (0..GOLDEN.len() * 8).for_each(|bit| check(GOLDEN, bit / 8, bit % 8, 0));
    for_each_sample(|sample, rng, seed| {
        check(
            &sample.file,
            rng.below(sample.file.len()),
            rng.below(8),
            seed,
        )
    });
}

#[test]
fn a_truncated_or_extended_file_is_not_damaged() {
    for_each_sample(|mut sample, rng, seed| {
        let length = rng.below(sample.file.len());
        let (verdict, verified) = scan(&sample.file[..length]);
        assert!(
            matches!(verdict, Verdict::Verified | Verdict::Unverified),
            "seed {seed}"
        );
        assert_eq!(verified, sample.batch_at(length), "seed {seed}");
        let end = sample.file.len() as u64;
        sample
            .file
            .extend([b"#TS:1700000000\r\n".to_vec(), set(&[0; 2000])].concat());
        assert_eq!(
            scan(&sample.file),
            (Verdict::Unverified, end),
            "seed {seed}"
        );
    });
}

#[test]
fn a_blank_sector_is_a_hole_only_in_a_batch_that_no_later_one_proves_fsynced() {
    for_each_sample(|mut sample, rng, seed| {
        let start = sample.file.len();
        sample.push(&set(&[b'v'; 1500]));
        let sector = (start + rng.below(sample.file.len() - start)) / 512 * 512;
        let hole = sector.max(start)..sample.file.len().min(sector + 512);
        sample.file[hole].fill(0);
        assert_eq!(
            scan(&sample.file),
            (Verdict::Holes, start as u64),
            "seed {seed}"
        );
        sample.push(&set(b"later"));
        assert_eq!(
            scan(&sample.file),
            (Verdict::Damaged, start as u64),
            "seed {seed}"
        );
    });
}

#[test]
fn a_sector_of_padding_is_a_hole_even_inside_a_complete_request() {
    for_each_sample(|mut sample, _, seed| {
        let start = sample.file.len();
        sample.file.extend(set(&[b'v'; 1500]));
        let sector = (start + 100).next_multiple_of(512);
        let padding = super::super::padding::bytes(sector as u64..sector as u64 + 512);
        sample.file[sector..][..512].copy_from_slice(&padding);
        let expected = (Verdict::Holes, start as u64);
        assert_eq!(scan(&sample.file), expected, "seed {seed}");
        let (found, _) = Scan::of(|| Ok(sample.file.as_slice())).expect("memory is readable");
        assert!(!found.has_zeroed_sector(), "seed {seed}");
    });
}

#[test]
fn the_stream_is_read_without_annotations_in_any_steps() {
    for_each_sample(|sample, rng, seed| {
        let (mut place, mut stream, mut file) =
            (Place::default(), Vec::new(), sample.file.as_slice());
        while stream.len() < sample.stream.len() {
            let end = sample.stream.len().min(stream.len() + rng.below(90)) as u64;
            let read = place.advance_to(
                end,
                |into, _| file.read_exact(into),
                |it| stream.extend_from_slice(it),
            );
            read.expect("the file has the stream");
        }
        assert_eq!(stream, sample.stream, "seed {seed}");
    });
}
