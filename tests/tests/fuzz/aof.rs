//! AOFs and manifests with truncation, bit flips and holes. Intact commands are read and the damage is reported.

use almandine_storage::formats::aof::{Manifest, ReadError, RequestReader, Tail, contains_request};

use crate::allocations::allocated;
use crate::{FuzzRng, inputs};

/// The arguments of the requests that are applied atomically: one command or a transaction.
type Unit = Vec<Vec<Vec<u8>>>;

/// A generated AOF, with its units and the end offset of each.
#[derive(Debug, Default)]
struct Aof {
    bytes: Vec<u8>,
    units: Vec<Unit>,
    ends: Vec<usize>,
}

impl Aof {
    fn random(rng: &mut FuzzRng) -> Aof {
        let mut aof = Aof::default();
        for _ in 0..=rng.below(6) {
            if rng.below(5) == 0 {
                aof.bytes.extend_from_slice(b"#TS:1700000000\r\n");
            }
            let is_transaction = rng.below(4) == 0;
            let count = if is_transaction { rng.below(4) } else { 1 };
            let requests: Vec<_> = (0..count).map(|_| request(rng)).collect();
            if is_transaction {
                write(&mut aof.bytes, &[b"MULTI".to_vec()]);
            }
            for request in &requests {
                write(&mut aof.bytes, request);
            }
            if is_transaction {
                write(&mut aof.bytes, &[b"exec".to_vec()]);
            }
            aof.units.push(requests);
            aof.ends.push(aof.bytes.len());
        }
        aof
    }

    /// How many units end within the first `length` bytes.
    fn complete_within(&self, length: usize) -> usize {
        self.ends.iter().filter(|end| **end <= length).count()
    }
}

fn request(rng: &mut FuzzRng) -> Vec<Vec<u8>> {
    let name = rng.one_of(&["SET", "DEL", "RPUSH", "ZADD"]);
    let words = (0..rng.below(4)).map(|_| rng.bytes(40));
    let words = words.collect::<Vec<_>>();
    [name.as_bytes().to_vec()]
        .into_iter()
        .chain(words)
        .collect()
}

fn write(out: &mut Vec<u8>, words: &[Vec<u8>]) {
    out.extend_from_slice(format!("*{}\r\n", words.len()).as_bytes());
    for word in words {
        out.extend_from_slice(format!("${}\r\n", word.len()).as_bytes());
        out.extend_from_slice(word);
        out.extend_from_slice(b"\r\n");
    }
}

/// Returns the units of an AOF and the state of its tail.
fn read(bytes: &[u8]) -> (Vec<Unit>, Result<Tail, ReadError>) {
    let (mut units, mut requests) = (Vec::new(), RequestReader::new(bytes, 0));
    loop {
        match requests.next_command_or_transaction() {
            Ok(Ok(unit)) => units.push(
                unit.requests()
                    .map(|request| {
                        let words = request
                            .iter()
                            .map(|word| unit.bytes()[word.clone()].to_vec());
                        words.collect()
                    })
                    .collect(),
            ),
            Ok(Err(tail)) => return (units, Ok(tail)),
            Err(error) => return (units, Err(error)),
        }
    }
}

#[test]
fn truncated_aof_keeps_complete_units() {
    for seed in inputs(3_000) {
        let mut rng = FuzzRng::new(seed);
        let aof = Aof::random(&mut rng);
        let length = rng.below(aof.bytes.len() + 1);
        let mut bytes = aof.bytes[..length].to_vec();
        let has_hole = rng.below(2) == 0;
        if has_hole {
            bytes.resize(length + 1 + rng.below(500), 0);
        }
        let (units, tail) = read(&bytes);
        let complete = aof.complete_within(length);
        let end = complete.checked_sub(1).map_or(0, |last| aof.ends[last]);
        match tail.unwrap_or_else(|error| panic!("seed {seed}: {error}")) {
            Tail::Torn { valid_len, at } => {
                assert!(
                    !contains_request(&bytes[at as usize..], |_| true),
                    "seed {seed}"
                );
                // An annotation may follow the last complete unit.
                assert!(
                    (end..=length).contains(&(valid_len as usize)),
                    "seed {seed}: {valid_len}"
                );
            }
            Tail::Complete => assert!(!has_hole, "seed {seed}: zeros were parsed as requests"),
        }
        assert_eq!(units, aof.units[..complete], "seed {seed}");
    }
}

#[test]
fn hole_is_not_mistaken_for_torn_tail() {
    let mut found = 0;
    for seed in inputs(3_000) {
        let mut rng = FuzzRng::new(seed);
        let aof = Aof::random(&mut rng);
        let Some(last) = aof.units.len().checked_sub(1) else {
            continue;
        };
        // Leave the last unit intact after the hole.
        let end = last.checked_sub(1).map_or(0, |before| aof.ends[before]);
        let start = rng.below(end + 1);
        let mut bytes = aof.bytes.clone();
        bytes[start..end].fill(0);
        let (units, tail) = read(&bytes);
        match tail {
            Ok(Tail::Torn { at, .. }) => {
                found += 1;
                assert!(
                    contains_request(&bytes[at as usize..], |_| true),
                    "seed {seed}"
                );
            }
            // The hole was rejected immediately, or lies within an argument.
            Err(_) => {}
            Ok(Tail::Complete) => assert!(units.len() > last || start == end, "seed {seed}"),
        }
    }
    assert!(found > 100, "{found}");
}

#[test]
fn bit_flips_are_handled_in_bounded_memory() {
    let mut refused = 0;
    for seed in inputs(5_000) {
        let mut rng = FuzzRng::new(seed);
        let aof = Aof::random(&mut rng);
        let mut bytes = aof.bytes.clone();
        let mut first = bytes.len();
        for _ in 0..=rng.below(3) {
            let at = rng.below(bytes.len());
            bytes[at] ^= 1 << rng.below(8);
            first = first.min(at);
        }
        let before = allocated();
        let (units, tail) = read(&bytes);
        let limit = 4 * bytes.len() + (1 << 20);
        let grown = allocated() - before;
        assert!(grown < limit as isize, "seed {seed}: {grown} bytes");
        refused += u64::from(tail.is_err());
        // Units before the damage are read unchanged.
        let complete = aof.complete_within(first);
        assert!(units.len() >= complete, "seed {seed}");
        assert_eq!(units[..complete], aof.units[..complete], "seed {seed}");
    }
    assert!(refused > 0, "no flipped bit was noticed");
}

#[test]
fn any_manifest_is_read_or_refused() {
    let mut read = 0;
    for seed in inputs(50_000) {
        let mut rng = FuzzRng::new(seed);
        let mut text = Vec::new();
        for _ in 0..rng.below(5) {
            for _ in 0..=rng.below(5) {
                let word = rng.one_of(&[
                    "file",
                    "seq",
                    "type",
                    "startoffset",
                    "endoffset",
                    "a.aof",
                    "a.1.base.rdb",
                    "../x",
                    "b",
                    "h",
                    "i",
                    "1",
                    "2",
                    "-1",
                    "99999999999999999999",
                    "\"a b\"",
                    "\"\\x00\"",
                    "#",
                ]);
                text.extend_from_slice(word.as_bytes());
                text.push(b' ');
            }
            if rng.below(3) > 0 {
                text.clear();
                let (seq, kind) = (1 + rng.below(9), rng.one_of(&["b", "h", "i"]));
                let line = format!("file a.{seq}.{kind}.aof seq {seq} type {kind}");
                text.extend_from_slice(line.as_bytes());
            }
            text.extend_from_slice(rng.one_of(&[&b"\n"[..], b"\r\n", b""]));
        }
        if rng.below(4) == 0 && !text.is_empty() {
            let at = rng.below(text.len());
            text[at] ^= 1 << rng.below(8);
        }
        let Ok(manifest) = Manifest::parse(&text) else {
            continue;
        };
        read += 1;
        let printed = manifest.to_text();
        let again = Manifest::parse(printed.as_bytes());
        assert_eq!(again, Ok(manifest), "seed {seed}: {}", text.escape_ascii());
    }
    assert!(read > 1_000, "only {read} were read");
}
