//! Memory per key with `value-compression`, and what the compression costs clients.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use almandine_storage::Rng;

use super::Failure;
use super::case::fill;
use super::servers::{Instance, Pinning, ServerSet, ServerSpec};
use super::table::Table;
use super::zipf::Zipf;
use crate::resp::{Client, encode_request, info_field};

/// Values become idle after ten seconds. This leaves time for the training, the sweep and the compaction.
const SETTLING: Duration = Duration::from_secs(30);
const RANDOM_VALUES: usize = 100_000;
const RANDOM_BYTES: usize = 512;
const READS: usize = 50_000;
const PIPELINED_READS: usize = 1_000_000;

const HEADERS: [&str; 9] = [
    "values",
    "server",
    "used_memory per key",
    "resident per key",
    "slowest PING, ms",
    "PINGs over 2 ms",
    "uniform GET, us",
    "Zipf GET, us",
    "pipelined Zipf GET, us",
];

/// Each file holds distinct values, separated by NUL bytes. Random values are always measured too.
pub fn run(
    specs: &[ServerSpec],
    pinning: Pinning,
    files: &[PathBuf],
    mut progress: impl FnMut(&str),
) -> Result<String, Failure> {
    let mut datasets = Vec::new();
    for file in files {
        let bytes = std::fs::read(file)?;
        let values = Vec::from_iter(bytes.split(|byte| *byte == 0).map(<[u8]>::to_vec));
        datasets.push((file.display().to_string(), values));
    }
    datasets.push(("random".to_owned(), random_values()));
    let mut table = Table::new(HEADERS.map(str::to_owned).to_vec());
    for (name, values) in &datasets {
        let mean = values.iter().map(Vec::len).sum::<usize>() / values.len();
        for spec in specs {
            progress(&format!("{name}: {}", spec.name));
            let servers = ServerSet::start(std::slice::from_ref(spec), pinning)?;
            let mut cells = vec![
                format!("{name}: {} of {mean} B", values.len()),
                spec.name.clone(),
            ];
            cells.extend(measure(&servers.instances[0], values)?);
            table.row(cells);
        }
    }
    Ok(table.text())
}

fn random_values() -> Vec<Vec<u8>> {
    let mut rng = Rng::new(1);
    let value = |_| Vec::from_iter((0..RANDOM_BYTES / 8).flat_map(|_| rng.bits().to_le_bytes()));
    Vec::from_iter((0..RANDOM_VALUES).map(value))
}

fn key(number: usize) -> String {
    format!("k{number:011}")
}

fn measure(instance: &Instance, values: &[Vec<u8>]) -> Result<Vec<String>, Failure> {
    let mut client = instance.server.client();
    let empty = [used_memory(&mut client)?, instance.server.resident_bytes()];
    fill(&mut client, values.len(), |out, number| {
        encode_request(&[b"SET", key(number).as_bytes(), &values[number]], out);
    })?;
    let (slowest, slow_count) = ping_while_settling(&mut client)?;
    let full = [used_memory(&mut client)?, instance.server.resident_bytes()];
    let per_key = |at: usize| (full[at] as f64 - empty[at] as f64) / values.len() as f64;

    let (mut rng, zipf) = (Rng::new(1), Zipf::new(values.len()));
    let uniform = Vec::from_iter((0..READS).map(|_| key(rng.below(values.len()))));
    let popular = Vec::from_iter((0..PIPELINED_READS).map(|_| key(zipf.rank(&mut rng))));
    let reads = [
        cpu_per_read(&mut client, &uniform, 1)?,
        cpu_per_read(&mut client, &popular[..READS], 1)?,
        cpu_per_read(&mut client, &popular, 16)?,
    ];
    let mut cells = vec![
        format!("{:.0}", per_key(0)),
        format!("{:.0}", per_key(1)),
        format!("{:.2}", slowest.as_secs_f64() * 1000.0),
        slow_count.to_string(),
    ];
    cells.extend(reads.map(|micros| format!("{micros:.2}")));
    Ok(cells)
}

/// Returns the slowest round trip, and the number above two milliseconds.
fn ping_while_settling(client: &mut Client) -> Result<(Duration, usize), Failure> {
    let (started, mut slowest, mut slow_count) = (Instant::now(), Duration::ZERO, 0);
    while started.elapsed() < SETTLING {
        let sent = Instant::now();
        client.call(&["PING"])?;
        let took = sent.elapsed();
        slowest = slowest.max(took);
        slow_count += usize::from(took > Duration::from_millis(2));
    }
    Ok((slowest, slow_count))
}

/// Returns the server's CPU time for each GET, in microseconds.
fn cpu_per_read(client: &mut Client, keys: &[String], pipeline: usize) -> Result<f64, Failure> {
    let before = cpu_seconds(client)?;
    for batch in keys.chunks(pipeline) {
        client.pipeline(&Vec::from_iter(batch.iter().map(|key| vec!["GET", key])))?;
    }
    Ok((cpu_seconds(client)? - before) * 1e6 / keys.len() as f64)
}

fn figure(client: &mut Client, section: &str, name: &str) -> Result<f64, Failure> {
    let info = client.call(&["INFO", section])?.text().unwrap_or_default();
    let text = info_field(&info, name).ok_or_else(|| format!("INFO has no {name}"))?;
    Ok(text.parse()?)
}

fn used_memory(client: &mut Client) -> Result<u64, Failure> {
    Ok(figure(client, "memory", "used_memory")? as u64)
}

fn cpu_seconds(client: &mut Client) -> Result<f64, Failure> {
    Ok(figure(client, "cpu", "used_cpu_sys")? + figure(client, "cpu", "used_cpu_user")?)
}
