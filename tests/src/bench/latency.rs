//! Latency percentiles at a fixed request rate.
//!
//! Latency is measured from the scheduled send time, so a stall also counts against the requests that it postpones.
//! Requests delayed by other processes are identified by `noise.rs`.

use std::collections::VecDeque;
use std::io::{ErrorKind, Read, Write};
use std::mem;
use std::net::{SocketAddr, TcpStream};
use std::os::fd::AsFd;
use std::str::FromStr;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use almandine_storage::Rng;
use hdrhistogram::Histogram;

use super::Failure;
use super::case::{encode_lines, fill, value};
use super::noise::NoiseDetector;
use super::servers::{Instance, ServerSet};
use super::table::{Table, median};
use crate::process::ServerProcess;
use crate::resp::{Client, encode_request};
use crate::sys::{Interest, Poll};

/// Benchmark settings.
#[derive(Debug, Clone)]
pub struct Plan {
    /// Number of connections.
    pub clients: usize,
    /// Requests per second, over all connections.
    pub rate: usize,
    /// How long each scenario is measured.
    pub time: Duration,
    /// Keys that the measured requests read and write.
    pub keys: usize,
    /// Keys that expire or are inserted during the measurement.
    pub extra_keys: usize,
    /// Measurements per scenario and server.
    pub rounds: usize,
    /// Seed for the random keys.
    pub seed: u64,
}

/// The background activity during a measurement.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Scenario {
    /// Nothing else happens.
    Idle,
    /// All extra keys expire in the first half of the run.
    Expiry,
    /// Like `Expiry`, but for hash fields, with 1000 per hash.
    FieldExpiry,
    /// Another connection adds keys.
    Growth,
}

impl Scenario {
    const ALL: [Scenario; 4] = [
        Scenario::Idle,
        Scenario::Expiry,
        Scenario::FieldExpiry,
        Scenario::Growth,
    ];

    /// Returns the name used in tables and flags.
    pub fn name(self) -> &'static str {
        match self {
            Scenario::Idle => "idle",
            Scenario::Expiry => "expiry",
            Scenario::FieldExpiry => "fields",
            Scenario::Growth => "growth",
        }
    }
}

impl FromStr for Scenario {
    type Err = String;

    fn from_str(text: &str) -> Result<Scenario, String> {
        let found = Scenario::ALL.into_iter().find(|it| it.name() == text);
        found.ok_or_else(|| format!("{text}: expected idle, expiry, fields or growth"))
    }
}

/// Runs the scenarios on each server. Returns a table of medians over the rounds, in microseconds.
pub fn run(
    servers: &ServerSet,
    plan: &Plan,
    scenarios: &[Scenario],
    mut progress: impl FnMut(&str),
) -> Result<String, Failure> {
    let headers = [
        "scenario",
        "server",
        "requests",
        "p50 us",
        "p99",
        "typical p99",
        "p99.9",
        "max",
        "undisturbed",
        "undisturbed p99.9",
        "max",
        "note",
    ];
    let mut table = Table::new(headers);
    for &scenario in scenarios {
        let mut rounds: Vec<Vec<Measurement>> =
            servers.instances.iter().map(|_| Vec::new()).collect();
        for round in 1..=plan.rounds {
            for (instance, measured) in servers.instances.iter().zip(&mut rounds) {
                let label = format!("{}, {}, round {round}", scenario.name(), instance.name);
                progress(&label);
                let sample = measure(scenario, instance, plan);
                let sample = sample.map_err(|error| format!("{label}: {error}"))?;
                progress(&format!("{label}: {}", sample.times.summary()));
                measured.push(sample);
            }
        }
        for (instance, measured) in servers.instances.iter().zip(&rounds) {
            let median_of = |metric: &dyn Fn(&Latencies) -> u64| {
                median(measured.iter().map(|sample| metric(&sample.times) as f64))
            };
            let micros =
                |metric: &dyn Fn(&Latencies) -> u64| format!("{:.0}", median_of(metric) / 1e3);
            let note = measured.last().map(|sample| sample.note.clone());
            table.row([
                scenario.name().to_owned(),
                instance.name.clone(),
                format!("{:.0}", median_of(&|times| times.all.len())),
                micros(&|times| times.all.value_at_quantile(0.5)),
                micros(&|times| times.all.value_at_quantile(0.99)),
                micros(&Latencies::typical_p99),
                micros(&|times| times.all.value_at_quantile(0.999)),
                micros(&|times| times.all.max()),
                format!("{:.0}", median_of(&|times| times.undisturbed.len())),
                micros(&|times| times.undisturbed.value_at_quantile(0.999)),
                micros(&|times| times.undisturbed.max()),
                note.unwrap_or_default(),
            ]);
        }
    }
    Ok(table.text())
}

/// Measures one round on a fresh keyspace.
fn measure(scenario: Scenario, instance: &Instance, plan: &Plan) -> Result<Measurement, Failure> {
    let mut client = instance.server.client();
    client.call(&["FLUSHALL"])?;
    fill(&mut client, plan.keys, |out, number| {
        set(out, "key", number)
    })?;
    match scenario {
        Scenario::Idle => measure_idle(instance, plan),
        Scenario::Expiry | Scenario::FieldExpiry => {
            measure_expiry(scenario, instance, plan, &mut client)
        }
        Scenario::Growth => measure_growth(instance, plan),
    }
}

struct Measurement {
    times: Latencies,
    note: String,
}

/// Request latencies in nanoseconds.
pub(super) struct Latencies {
    pub(super) all: Histogram<u64>,
    pub(super) reads: Histogram<u64>,
    pub(super) writes: Histogram<u64>,
    /// Only requests that no other process delayed.
    pub(super) undisturbed: Histogram<u64>,
    /// All latencies, in reply order.
    in_order: Vec<u64>,
}

/// Requests per window in [`Latencies::typical_p99`].
const WINDOW: usize = 500;

impl Latencies {
    fn new() -> Result<Latencies, Failure> {
        Ok(Latencies {
            all: Histogram::new(3)?,
            reads: Histogram::new(3)?,
            writes: Histogram::new(3)?,
            undisturbed: Histogram::new(3)?,
            in_order: Vec::new(),
        })
    }

    /// Returns the median p99 of short windows in the first half of the run, when keys expire. If the hypervisor pauses
    /// this host for more than 1% of the time, the overall p99 measures those pauses, but most windows contain none.
    fn typical_p99(&self) -> u64 {
        let (windows, _) = self.in_order[..self.in_order.len() / 2].as_chunks();
        let p99 = |window: &[u64; WINDOW]| {
            *window.to_vec().select_nth_unstable(WINDOW * 99 / 100).1 as f64
        };
        median(windows.iter().map(p99)) as u64
    }

    fn summary(&self) -> String {
        let micros = |times: &Histogram<u64>| times.value_at_quantile(0.999) / 1000;
        let (all, undisturbed) = (micros(&self.all), micros(&self.undisturbed));
        format!("p99.9 {all} us, {undisturbed} undisturbed")
    }
}

fn measure_idle(instance: &Instance, plan: &Plan) -> Result<Measurement, Failure> {
    let times = measure_latencies(&instance.server, plan, || Ok(false))?;
    let note = String::new();
    Ok(Measurement { times, note })
}

/// Measures while all extra keys or fields expire in the first half of the run.
fn measure_expiry(
    scenario: Scenario,
    instance: &Instance,
    plan: &Plan,
    client: &mut Client,
) -> Result<Measurement, Failure> {
    let start = Instant::now();
    fill(client, plan.extra_keys, |out, number| match scenario {
        Scenario::FieldExpiry => {
            encode_lines(&format!("HSET h{} f{number} value", number / 1000), out)
        }
        _ => set(out, "other", number),
    })?;
    // Setting the TTLs takes up to twice as long as creating the keys.
    let expiry_start = SystemTime::now() + start.elapsed().mul_f64(2.5) + Duration::from_secs(1);
    let expiry_start_ms = expiry_start.duration_since(UNIX_EPOCH)?.as_millis() as u64;
    let window_ms = (plan.time / 2).as_millis() as usize;
    let mut rng = Rng::new(plan.seed);
    fill(client, plan.extra_keys, |out, number| {
        let at = (expiry_start_ms + rng.below(window_ms.max(1)) as u64).to_string();
        let line = match scenario {
            Scenario::FieldExpiry => {
                format!("HPEXPIREAT h{} {at} FIELDS 1 f{number}", number / 1000)
            }
            _ => format!("PEXPIREAT other:{number:012} {at}"),
        };
        encode_lines(&line, out);
    })?;
    let early = expiry_start.duration_since(SystemTime::now());
    std::thread::sleep(early.unwrap_or_default());
    let times = measure_latencies(&instance.server, plan, || Ok(false))?;
    let left = client.call(&["DBSIZE"])?.integer().unwrap_or(-1);
    let note = format!("{} keys not yet removed", left - plan.keys as i64);
    Ok(Measurement { times, note })
}

/// Measures while a separate connection inserts keys, [`BATCH`] at a time. The measuring thread drives it, because a
/// second thread would compete for the CPU and penalize faster servers.
fn measure_growth(instance: &Instance, plan: &Plan) -> Result<Measurement, Failure> {
    let start = Instant::now();
    let mut inserter = Inserter::connect(instance.server.address(), plan)?;
    let times = measure_latencies(&instance.server, plan, || inserter.step())?;
    let note = format!(
        "{} keys in {:.1} s",
        plan.extra_keys,
        start.elapsed().as_secs_f64()
    );
    Ok(Measurement { times, note })
}

/// Keys inserted per batch.
const BATCH: usize = 16;
const KEYS_PER_SECOND: usize = 150_000;
/// The reply to each SET.
const OK: &[u8] = b"+OK\r\n";

/// The background writer of [`measure_growth`].
struct Inserter {
    stream: TcpStream,
    started: Instant,
    added: usize,
    total: usize,
    /// Reply bytes not yet received.
    pending_bytes: usize,
    requests: Vec<u8>,
}

impl Inserter {
    fn connect(address: SocketAddr, plan: &Plan) -> Result<Inserter, Failure> {
        let stream = TcpStream::connect(address)?;
        stream.set_nodelay(true)?;
        stream.set_nonblocking(true)?;
        Ok(Inserter {
            stream,
            started: Instant::now(),
            added: 0,
            total: plan.extra_keys,
            pending_bytes: 0,
            requests: Vec::new(),
        })
    }

    /// Sends the next batch if it is due. Returns `false` once all keys are inserted.
    fn step(&mut self) -> Result<bool, Failure> {
        if self.pending_bytes > 0 {
            let mut replies = [0; BATCH * OK.len()];
            match self.stream.read(&mut replies) {
                Ok(0) => return Err("the server closed a connection".into()),
                Ok(_) if replies.contains(&b'-') => return Err("unexpected error reply".into()),
                Ok(count) => self.pending_bytes = self.pending_bytes.saturating_sub(count),
                Err(error) if error.kind() == ErrorKind::WouldBlock => {}
                Err(error) => return Err(error.into()),
            }
            return Ok(true);
        }
        let due = self
            .started
            .elapsed()
            .mul_f64(KEYS_PER_SECOND as f64)
            .as_secs() as usize;
        if self.added >= self.total || self.added > due {
            return Ok(self.added < self.total);
        }
        self.requests.clear();
        let next = (self.added + BATCH).min(self.total);
        for number in self.added..next {
            set(&mut self.requests, "other", number);
        }
        self.pending_bytes = (next - self.added) * OK.len();
        self.added = next;
        // `write_all` is safe on this nonblocking socket, because a batch always fits into its empty send buffer.
        self.stream.write_all(&self.requests)?;
        Ok(true)
    }
}

fn set(out: &mut Vec<u8>, prefix: &str, number: usize) {
    let key = format!("{prefix}:{number:012}");
    encode_request(&[b"SET", key.as_bytes(), &value(16)], out);
}

/// Sends half GETs and half SETs at `plan.rate`, for at least `plan.time` and until `keep_running` returns `false`. The
/// callback runs on every iteration.
pub(super) fn measure_latencies(
    server: &ServerProcess,
    plan: &Plan,
    mut keep_running: impl FnMut() -> Result<bool, Failure>,
) -> Result<Latencies, Failure> {
    let mut prober = Prober::connect(server, plan)?;
    let interval = Duration::from_secs_f64(1.0 / plan.rate as f64);
    let start = Instant::now();
    let mut due = start;
    loop {
        let now = Instant::now();
        while due <= now {
            prober.waiting.push_back(due);
            due += interval;
        }
        prober.send_waiting()?;
        prober.receive()?;
        if !keep_running()? && now - start > plan.time {
            return Ok(prober.times);
        }
    }
}

/// Latencies above this are checked for interference.
const LATE: Duration = Duration::from_micros(250);

struct Prober {
    poll: Poll,
    connections: Vec<(TcpStream, Option<Instant>)>,
    idle: Vec<usize>,
    /// Scheduled send times of requests waiting for a free connection.
    waiting: VecDeque<Instant>,
    ready: Vec<usize>,
    request: Vec<u8>,
    rng: Rng,
    keys: usize,
    times: Latencies,
    noise: NoiseDetector,
    /// System calls since the last noise check.
    syscalls: u32,
    /// Requests scheduled before this time count as disturbed.
    disturbed_at: Instant,
}

impl Prober {
    fn connect(server: &ServerProcess, plan: &Plan) -> Result<Prober, Failure> {
        let address = server.address();
        let poll = Poll::new()?;
        let mut connections = Vec::new();
        for number in 0..plan.clients {
            let stream = TcpStream::connect(address)?;
            stream.set_nodelay(true)?;
            stream.set_nonblocking(true)?;
            poll.add(stream.as_fd(), number, Interest::Read)?;
            connections.push((stream, None));
        }
        Ok(Prober {
            poll,
            idle: (0..connections.len()).collect(),
            connections,
            waiting: VecDeque::new(),
            ready: Vec::new(),
            request: Vec::new(),
            rng: Rng::new(plan.seed),
            keys: plan.keys,
            times: Latencies::new()?,
            noise: NoiseDetector::new(server.pid())?,
            syscalls: 0,
            disturbed_at: Instant::now(),
        })
    }

    fn send_waiting(&mut self) -> Result<(), Failure> {
        while let Some(due) = self.waiting.front().copied() {
            let Some(number) = self.idle.pop() else {
                break;
            };
            self.waiting.pop_front();
            self.request.clear();
            let key = self.rng.below(self.keys);
            match self.rng.below(2) {
                0 => set(&mut self.request, "key", key),
                _ => encode_request(&["GET", &format!("key:{key:012}")], &mut self.request),
            }
            let (stream, since) = &mut self.connections[number];
            *since = Some(due);
            // One small request always fits into an idle socket.
            stream.write_all(&self.request)?;
            self.syscalls += 1;
        }
        Ok(())
    }

    fn receive(&mut self) -> Result<(), Failure> {
        let mut ready = mem::take(&mut self.ready);
        self.poll.wait(Duration::ZERO, &mut ready)?;
        let mut buffer = [0; 512];
        self.check_noise(&ready)?;
        for number in &ready {
            let (stream, since) = &mut self.connections[*number];
            match stream.read(&mut buffer) {
                Ok(0) => return Err("the server closed a connection".into()),
                Ok(_) if buffer[0] == b'-' => return Err("unexpected error reply".into()),
                // Replies are short enough to arrive in one read.
                Ok(_) => {}
                Err(error) if error.kind() == ErrorKind::WouldBlock => continue,
                Err(error) => return Err(error.into()),
            }
            let since = since.take().ok_or("unsolicited reply")?;
            let time = since.elapsed().as_nanos() as u64;
            self.times.all.record(time)?;
            // Only SET has a status reply.
            match buffer[0] {
                b'+' => self.times.writes.record(time)?,
                _ => self.times.reads.record(time)?,
            }
            self.times.in_order.push(time);
            if since > self.disturbed_at {
                self.times.undisturbed.record(time)?;
            }
            self.idle.push(*number);
            self.syscalls += 1;
        }
        self.ready = ready;
        Ok(())
    }

    /// Checks for interference before the replies on `ready` are read.
    fn check_noise(&mut self, ready: &[usize]) -> Result<(), Failure> {
        let mut due = ready.iter().filter_map(|at| self.connections[*at].1);
        let has_overdue_request = due.any(|since| since.elapsed() > LATE);
        // One call for the poll and one for the `keep_running` callback.
        let syscalls = mem::take(&mut self.syscalls) + 2;
        if self.noise.was_disturbed(has_overdue_request, syscalls)? {
            self.disturbed_at = Instant::now();
        }
        // The disturbance lasts until the queue drains, because later requests wait behind the delayed ones.
        let sent = self.connections.iter().filter_map(|(_, since)| *since);
        let mut waiting = sent.chain(self.waiting.front().copied());
        if waiting.any(|since| since <= self.disturbed_at) {
            self.disturbed_at = Instant::now();
        }
        Ok(())
    }
}
