//! Measures latency during a snapshot, startup time from RDB and AOF, and full resync time.

use std::time::{Duration, Instant};

use super::Failure;
use super::case::{fill, value};
use super::latency::{self, measure_latencies};
use super::servers::{Pinning, ServerSpec};
use super::table::{Table, median};
use crate::process::{Directory, ServerProcess, wait_until};
use crate::resp::{Client, encode_request, info_field};
use crate::sys;

/// Time allowed for a snapshot, a startup or a full resync.
const TIMEOUT: Duration = Duration::from_secs(300);
/// How often a saving server is polled.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Measures BGSAVE of `plan.keys + plan.extra_keys` keys under load (medians over the rounds), startup from that RDB
/// file, and startup from an AOF with `plan.extra_keys` keys.
pub fn run(
    specs: &[ServerSpec],
    pinning: Pinning,
    plan: &latency::Plan,
    mut progress: impl FnMut(&str),
) -> Result<String, Failure> {
    pin_client(pinning)?;
    let headers = [
        "server",
        "p99 us idle",
        "p99 during save",
        "longest",
        "save time, s",
        "extra memory",
        "start from RDB, s",
        "start from AOF, s",
    ];
    let mut table = Table::new(headers);
    for spec in specs {
        progress(&format!("{}: saves", spec.name));
        let dir = Directory::new();
        let builder = spec.builder.clone().cpu(pinning.server).dir(&dir);
        let server = builder.clone().run()?;
        let rounds = measure_saves(&server, plan)?;
        drop(server);
        progress(&format!("{}: starts", spec.name));
        let from_snapshot = startup_time(|| builder.run(), plan.keys + plan.extra_keys)?;
        let dir = Directory::new();
        let builder = spec.builder.clone().cpu(pinning.server).dir(&dir);
        let builder = builder.args(["--appendonly", "yes"]);
        let mut server = builder.clone().run()?;
        populate(&mut server.client(), "other", plan.extra_keys, 16)?;
        server.kill();
        drop(server);
        let from_aof = startup_time(|| builder.run(), plan.extra_keys)?;
        // Use the maximum, because later rounds reuse memory allocated by earlier ones.
        let extra_memory = rounds
            .iter()
            .map(|round| round.extra_memory)
            .fold(0.0, f64::max);
        let median_of = |metric: fn(&SaveSample) -> f64| median(rounds.iter().map(metric));
        let micros = |metric: fn(&SaveSample) -> f64| format!("{:.0}", median_of(metric) / 1e3);
        table.row([
            spec.name.clone(),
            micros(|round| round.idle as f64),
            micros(|round| round.during_save as f64),
            micros(|round| round.longest as f64),
            seconds(Duration::from_secs_f64(median_of(|round| {
                round.elapsed.as_secs_f64()
            }))),
            format!("{:.1} %", extra_memory * 100.0),
            seconds(from_snapshot),
            seconds(from_aof),
        ]);
    }
    Ok(table.text())
}

/// Measures a full resync of `keys` values of `value_bytes` bytes between two servers of the same kind.
pub fn full_resync(
    specs: &[ServerSpec],
    pinning: Pinning,
    keys: usize,
    value_bytes: usize,
    mut progress: impl FnMut(&str),
) -> Result<String, Failure> {
    pin_client(pinning)?;
    let mut table = Table::new(["server", "MiB", "full resync, s"]);
    for spec in specs {
        progress(&spec.name);
        let primary = spec.builder.clone().cpu(pinning.server).run()?;
        let replica = spec.builder.clone().cpu(pinning.client).run()?;
        populate(&mut primary.client(), "key", keys, value_bytes)?;
        let mut client = replica.client();
        client.timeout(TIMEOUT);
        let start = Instant::now();
        let port = primary.address().port().to_string();
        client.call(&["REPLICAOF", "127.0.0.1", &port])?;
        let is_up = wait_until(TIMEOUT, || {
            let info = client.call(&["INFO", "replication"]).ok();
            let info = info.and_then(|info| info.text()).unwrap_or_default();
            info.contains("master_link_status:up")
        });
        let elapsed = start.elapsed();
        if !is_up || client.call(&["DBSIZE"])?.integer() != Some(keys as i64) {
            return Err(format!("{}: the full resync did not complete", spec.name).into());
        }
        let size = (keys * (value_bytes + 16)) >> 20;
        table.row([spec.name.clone(), size.to_string(), seconds(elapsed)]);
    }
    Ok(table.text())
}

fn pin_client(pinning: Pinning) -> Result<(), Failure> {
    match pinning.client {
        Some(cpu) => Ok(sys::set_affinity(cpu)?),
        None => Ok(()),
    }
}

fn seconds(time: Duration) -> String {
    format!("{:.2}", time.as_secs_f64())
}

fn populate(
    client: &mut Client,
    prefix: &str,
    keys: usize,
    value_bytes: usize,
) -> Result<(), Failure> {
    client.timeout(TIMEOUT);
    let value = value(value_bytes);
    fill(client, keys, |out, number| {
        let key = format!("{prefix}:{number:012}");
        encode_request(&[b"SET", key.as_bytes(), &value], out);
    })
}

struct SaveSample {
    /// The p99 latency before the save, in nanoseconds.
    idle: u64,
    during_save: u64,
    longest: u64,
    elapsed: Duration,
    /// As a fraction of the RSS before the save.
    extra_memory: f64,
}

/// Loads the keys once and measures one save per round.
fn measure_saves(server: &ServerProcess, plan: &latency::Plan) -> Result<Vec<SaveSample>, Failure> {
    let mut client = server.client();
    populate(&mut client, "key", plan.keys, 16)?;
    populate(&mut client, "other", plan.extra_keys, 16)?;
    (0..plan.rounds)
        .map(|_| measure_save(server, plan))
        .collect()
}

fn measure_save(server: &ServerProcess, plan: &latency::Plan) -> Result<SaveSample, Failure> {
    // Latency is measured for `plan.time`, and beyond that for as long as the callback returns `true`.
    let idle = measure_latencies(server, plan, || Ok(false))?.all;
    let before = server.resident_bytes();
    let mut client = server.client();
    client.call(&["BGSAVE"])?;
    let brief = latency::Plan {
        time: Duration::ZERO,
        ..plan.clone()
    };
    let mut monitor = SaveMonitor::new(server, client);
    let during_save = measure_latencies(server, &brief, || monitor.poll())?.all;
    let elapsed = monitor
        .elapsed
        .ok_or("timed out waiting for the snapshot")?;
    // Copy-on-write pages of a forked child do not show in the parent's RSS.
    let info = monitor.client.call(&["INFO", "persistence"])?.text();
    let copied = info.and_then(|info| field(&info, "rdb_last_cow_size"));
    let extra_memory = monitor.peak.saturating_sub(before).max(copied.unwrap_or(0));
    Ok(SaveSample {
        idle: idle.value_at_quantile(0.99),
        during_save: during_save.value_at_quantile(0.99),
        longest: during_save.max(),
        elapsed,
        extra_memory: extra_memory as f64 / before as f64,
    })
}

/// Polls a saving server without blocking, which would delay the measured requests.
struct SaveMonitor<'a> {
    server: &'a ServerProcess,
    client: Client,
    started: Instant,
    last_poll: Instant,
    reply_pending: bool,
    /// Peak RSS in bytes.
    peak: u64,
    elapsed: Option<Duration>,
}

impl<'a> SaveMonitor<'a> {
    fn new(server: &'a ServerProcess, client: Client) -> Self {
        let now = Instant::now();
        SaveMonitor {
            server,
            client,
            started: now,
            last_poll: now,
            reply_pending: false,
            peak: 0,
            elapsed: None,
        }
    }

    /// Returns `false` once the snapshot has completed or timed out.
    fn poll(&mut self) -> Result<bool, Failure> {
        if self.reply_pending {
            if let Some(reply) = self.client.receive_now()? {
                self.reply_pending = false;
                let info = reply.text().unwrap_or_default();
                if field(&info, "rdb_bgsave_in_progress") == Some(0) {
                    self.elapsed = Some(self.started.elapsed());
                }
            }
        } else if self.last_poll.elapsed() >= POLL_INTERVAL {
            (self.last_poll, self.reply_pending) = (Instant::now(), true);
            self.peak = self.peak.max(self.server.resident_bytes());
            self.client.send(&["INFO", "persistence"])?;
        }
        Ok(self.elapsed.is_none() && self.started.elapsed() < TIMEOUT)
    }
}

fn field(info: &str, name: &str) -> Option<u64> {
    info_field(info, name)?.parse().ok()
}

/// Measures the time from process start to the first PONG, and checks the key count.
fn startup_time<E: Into<Failure>>(
    run: impl FnOnce() -> Result<ServerProcess, E>,
    keys: usize,
) -> Result<Duration, Failure> {
    let start = Instant::now();
    let server = run().map_err(Into::into)?;
    let elapsed = start.elapsed();
    match server.client().call(&["DBSIZE"])?.integer() {
        Some(count) if count == keys as i64 => Ok(elapsed),
        other => Err(format!("{other:?} keys instead of {keys}").into()),
    }
}
