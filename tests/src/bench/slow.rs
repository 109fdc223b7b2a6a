//! Measures slow commands and their effect on another client's latency.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use super::Failure;
use super::case::{fill, value};
use super::servers::{Instance, ServerSet};
use super::table::Table;
use crate::resp::{Client, ClientError, encode_request};

/// How long one command may take.
const TIMEOUT: Duration = Duration::from_secs(300);

/// Runs slow commands on `keys` keys and a value of `value_bytes` bytes. Returns a table in milliseconds.
pub fn run(
    servers: &ServerSet,
    keys: usize,
    value_bytes: usize,
    mut progress: impl FnMut(&str),
) -> Result<String, Failure> {
    let headers = ["command", "server", "ms", "max concurrent PING, ms"];
    let mut table = Table::new(headers);
    for instance in &servers.instances {
        progress(&instance.name);
        for (name, (elapsed, max_ping)) in measure(instance, keys, value_bytes)? {
            let millis = |time: Duration| format!("{:.1}", time.as_secs_f64() * 1e3);
            table.row([
                name,
                instance.name.clone(),
                millis(elapsed),
                millis(max_ping),
            ]);
        }
    }
    Ok(table.text())
}

type Timing = (String, (Duration, Duration));

fn measure(instance: &Instance, keys: usize, value_bytes: usize) -> Result<Vec<Timing>, Failure> {
    let mut client = instance.server.client();
    client.timeout(TIMEOUT);
    client.call(&["FLUSHALL"])?;
    let mut timings = Vec::new();
    let mut time = |client: &mut Client, name: String, args: &[&[u8]]| -> Result<(), Failure> {
        timings.push((name, time_command(instance, client, args)?));
        Ok(())
    };
    let big = value(value_bytes);
    time(
        &mut client,
        format!("SET of {value_bytes} bytes"),
        &[b"SET", b"big", &big],
    )?;
    time(
        &mut client,
        format!("GET of {value_bytes} bytes"),
        &[b"GET", b"big"],
    )?;
    for flush in ["FLUSHALL ASYNC", "FLUSHALL SYNC"] {
        fill(&mut client, keys, |out, number| {
            let key = format!("k{number:011}");
            encode_request(&[b"SET", key.as_bytes(), &value(16)], out);
        })?;
        if flush == "FLUSHALL ASYNC" {
            time(&mut client, format!("KEYS * of {keys}"), &[b"KEYS", b"*"])?;
        }
        let args: Vec<&[u8]> = flush.split(' ').map(str::as_bytes).collect();
        time(&mut client, format!("{flush} of {keys}"), &args)?;
    }
    Ok(timings)
}

/// Returns the command's duration and another client's maximum PING latency during and just after it.
fn time_command(
    instance: &Instance,
    client: &mut Client,
    args: &[&[u8]],
) -> Result<(Duration, Duration), Failure> {
    const COOLDOWN: Duration = Duration::from_millis(200);
    let finished = AtomicBool::new(false);
    let mut request = Vec::new();
    encode_request(args, &mut request);
    let mut other = instance.server.client();
    other.timeout(TIMEOUT);
    std::thread::scope(|scope| {
        let watcher = scope.spawn(|| -> Result<Duration, String> {
            let mut longest = Duration::ZERO;
            while !finished.load(Ordering::Relaxed) {
                let start = Instant::now();
                other.call(&["PING"]).map_err(|error| error.to_string())?;
                longest = longest.max(start.elapsed());
            }
            Ok(longest)
        });
        let start = Instant::now();
        let reply = send_chunked(client, &request).and_then(|()| client.receive());
        let elapsed = start.elapsed();
        std::thread::sleep(COOLDOWN);
        finished.store(true, Ordering::Relaxed);
        let longest = watcher.join().map_err(|_| "the watcher panicked")??;
        match reply? {
            error if error.is_error() => Err(error.text().unwrap_or_default().into()),
            _ => Ok((elapsed, longest)),
        }
    })
}

/// Sends `request` in chunks. The watcher may share a CPU with the sender, so a single huge write could starve it for
/// as long as the server keeps reading.
fn send_chunked(client: &mut Client, request: &[u8]) -> Result<(), ClientError> {
    const CHUNK_SIZE: usize = 64 * 1024;
    let mut chunks = request.chunks(CHUNK_SIZE);
    chunks.try_for_each(|chunk| client.send_raw(chunk))
}
