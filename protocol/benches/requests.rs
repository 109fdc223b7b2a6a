//! Request parser benchmark: `cargo bench -p almandine-protocol`.

use std::hint::black_box;
use std::io::{self, Write};
use std::time::Instant;

use almandine_protocol::{Batch, Limits, Parser};

/// Requests per pipeline.
const PIPELINE: usize = 64;
/// Pipelines per measurement.
const ROUNDS: usize = 200_000;

fn request(args: &[&[u8]]) -> Vec<u8> {
    let mut wire = format!("*{}\r\n", args.len()).into_bytes();
    for arg in args {
        wire.extend_from_slice(format!("${}\r\n", arg.len()).as_bytes());
        wire.extend_from_slice(arg);
        wire.extend_from_slice(b"\r\n");
    }
    wire
}

/// Returns nanoseconds per request, as the best of five runs.
fn measure(pipeline: &[u8]) -> f64 {
    let (mut parser, mut batch) = (Parser::default(), Batch::default());
    let limits = Limits::default();
    let mut best = f64::INFINITY;
    for _ in 0..5 {
        let start = Instant::now();
        for _ in 0..ROUNDS / 5 {
            let consumed = parser.parse(black_box(pipeline), &limits, &mut batch);
            assert_eq!(consumed, Ok(pipeline.len()));
            black_box(&batch);
        }
        let ns = start.elapsed().as_nanos() as f64;
        best = best.min(ns / (ROUNDS / 5 * PIPELINE) as f64);
    }
    best
}

fn main() -> io::Result<()> {
    let mut out = io::stdout().lock();
    for (name, args) in [
        ("PING", &[&b"PING"[..]][..]),
        ("GET, key of 16 bytes", &[b"GET", b"key:000000000012"]),
        (
            "SET, value of 16 bytes",
            &[b"SET", b"key:000000000012", b"xxxxxxxxxxxxxxxx"],
        ),
        (
            "SET, value of 200 bytes",
            &[b"SET", b"key:000000000012", &[b'x'; 200]],
        ),
        ("MGET, 10 keys", &[&b"key:000000000012"[..]; 11]),
    ] {
        let pipeline = request(args).repeat(PIPELINE);
        writeln!(out, "{name:24} {:6.1} ns", measure(&pipeline))?;
    }
    Ok(())
}
