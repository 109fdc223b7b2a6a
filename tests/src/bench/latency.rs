//! Latency percentiles at a fixed request rate.
//!
//! Latency is measured from the scheduled send time, which avoids coordinated omission. Requests delayed by other
//! processes are identified by `noise.rs`.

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
use super::field::{Field, Runner};
use super::table::{Table, median};
use super::witness::Witness;
use crate::process::Running;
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
    pub others: usize,
    /// Measurements per scenario and server.
    pub rounds: usize,
    /// Seed for the random keys.
    pub seed: u64,
}

/// The background activity during a measurement.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Situation {
    /// Nothing else happens.
    Rest,
    /// All extra keys expire in the first half of the run.
    Expiry,
    /// Like `Expiry`, but for hash fields, with 1000 per hash.
    Fields,
    /// Another connection adds keys.
    Growth,
}

impl Situation {
    const ALL: [Situation; 4] = [
        Situation::Rest,
        Situation::Expiry,
        Situation::Fields,
        Situation::Growth,
    ];

    /// Returns the name used in tables and flags.
    pub fn name(self) -> &'static str {
        match self {
            Situation::Rest => "rest",
            Situation::Expiry => "expiry",
            Situation::Fields => "fields",
            Situation::Growth => "growth",
        }
    }
}

impl FromStr for Situation {
    type Err = String;

    fn from_str(text: &str) -> Result<Situation, String> {
        let found = Situation::ALL.into_iter().find(|it| it.name() == text);
        found.ok_or_else(|| format!("{text}: rest, expiry, fields or growth"))
    }
}

/// Runs the scenarios on each server. Returns a table of medians over the rounds, in microseconds.
pub fn run(
    field: &Field,
    plan: &Plan,
    situations: &[Situation],
    mut tell: impl FnMut(&str),
) -> Result<String, Failure> {
    let heads = [
        "situation",
        "server",
        "requests",
        "p50 us",
        "p99",
        "typical p99",
        "p99.9",
        "max",
        "undisturbed",
        "p99.9 of them",
        "max",
        "note",
    ];
    let mut table = Table::new(heads);
    for &situation in situations {
        let mut rounds: Vec<Vec<Measured>> = field.runners.iter().map(|_| Vec::new()).collect();
        for round in 1..=plan.rounds {
            for (runner, measured) in field.runners.iter().zip(&mut rounds) {
                let what = format!("{}, {}, round {round}", situation.name(), runner.name);
                tell(&what);
                let one = measure(situation, runner, plan);
                let one = one.map_err(|error| format!("{what}: {error}"))?;
                tell(&format!("{what}: {}", one.times.spelled()));
                measured.push(one);
            }
        }
        for (runner, measured) in field.runners.iter().zip(&rounds) {
            let middle = |figure: &dyn Fn(&Times) -> u64| {
                median(measured.iter().map(|one| figure(&one.times) as f64))
            };
            let micros = |figure: &dyn Fn(&Times) -> u64| format!("{:.0}", middle(figure) / 1e3);
            let note = measured.last().map(|one| one.note.clone());
            table.row([
                situation.name().to_owned(),
                runner.name.clone(),
                format!("{:.0}", middle(&|times| times.all.len())),
                micros(&|times| times.all.value_at_quantile(0.5)),
                micros(&|times| times.all.value_at_quantile(0.99)),
                micros(&Times::typical_p99),
                micros(&|times| times.all.value_at_quantile(0.999)),
                micros(&|times| times.all.max()),
                format!("{:.0}", middle(&|times| times.undisturbed.len())),
                micros(&|times| times.undisturbed.value_at_quantile(0.999)),
                micros(&|times| times.undisturbed.max()),
                note.unwrap_or_default(),
            ]);
        }
    }
    Ok(table.text())
}

/// Measures one round on a fresh keyspace.
fn measure(situation: Situation, runner: &Runner, plan: &Plan) -> Result<Measured, Failure> {
    let mut client = runner.server.client();
    client.call(&["FLUSHALL"])?;
    fill(&mut client, plan.keys, |out, number| {
        set(out, "key", number)
    })?;
    match situation {
        Situation::Rest => at_rest(runner, plan),
        Situation::Expiry | Situation::Fields => expiring(situation, runner, plan, &mut client),
        Situation::Growth => growing(runner, plan),
    }
}

struct Measured {
    times: Times,
    note: String,
}

/// Request latencies in nanoseconds.
pub(super) struct Times {
    pub(super) all: Histogram<u64>,
    /// Only requests that no other process delayed.
    pub(super) undisturbed: Histogram<u64>,
    /// All latencies, in reply order.
    in_order: Vec<u64>,
}

/// Requests per window in [`Latencies::typical_p99`].
const WINDOW: usize = 500;

impl Times {
    fn new() -> Result<Times, Failure> {
        Ok(Times {
            all: Histogram::new(3)?,
            undisturbed: Histogram::new(3)?,
            in_order: Vec::new(),
        })
    }

    /// Returns the median p99 of short windows in the first half of the run, when keys expire. More than 1% of CPU
    /// steal dominates the overall p99 but leaves most windows unaffected.
    fn typical_p99(&self) -> u64 {
        let windows = self.in_order[..self.in_order.len() / 2].chunks_exact(WINDOW);
        let p99 = |window: &[u64]| *window.to_vec().select_nth_unstable(WINDOW * 99 / 100).1 as f64;
        median(windows.map(p99)) as u64
    }

    fn spelled(&self) -> String {
        let micros = |times: &Histogram<u64>| times.value_at_quantile(0.999) / 1000;
        let (all, undisturbed) = (micros(&self.all), micros(&self.undisturbed));
        format!("p99.9 {all} us, {undisturbed} undisturbed")
    }
}

fn at_rest(runner: &Runner, plan: &Plan) -> Result<Measured, Failure> {
    let times = probe(&runner.server, plan, || Ok(false))?;
    let note = String::new();
    Ok(Measured { times, note })
}

/// Measures while all extra keys or fields expire in the first half of the run.
fn expiring(
    situation: Situation,
    runner: &Runner,
    plan: &Plan,
    client: &mut Client,
) -> Result<Measured, Failure> {
    let start = Instant::now();
    fill(client, plan.others, |out, number| match situation {
        Situation::Fields => encode_lines(&format!("HSET h{} f{number} value", number / 1000), out),
        _ => set(out, "other", number),
    })?;
    // Setting the TTLs takes up to twice as long as creating the keys.
    let begin = SystemTime::now() + start.elapsed().mul_f64(2.5) + Duration::from_secs(1);
    let begin_ms = begin.duration_since(UNIX_EPOCH)?.as_millis() as u64;
    let spread_ms = (plan.time / 2).as_millis() as usize;
    let mut rng = Rng::new(plan.seed);
    fill(client, plan.others, |out, number| {
        let at = (begin_ms + rng.below(spread_ms.max(1)) as u64).to_string();
        let line = match situation {
            Situation::Fields => format!("HPEXPIREAT h{} {at} FIELDS 1 f{number}", number / 1000),
            _ => format!("PEXPIREAT other:{number:012} {at}"),
        };
        encode_lines(&line, out);
    })?;
    let early = begin.duration_since(SystemTime::now());
    std::thread::sleep(early.unwrap_or_default());
    let times = probe(&runner.server, plan, || Ok(false))?;
    let left = client.call(&["DBSIZE"])?.integer().unwrap_or(-1);
    let note = format!("{} keys not yet removed", left - plan.keys as i64);
    Ok(Measured { times, note })
}

/// Measures while a separate connection inserts keys, [`BATCH`] at a time. The measuring thread drives it, because a
/// second thread would compete for the CPU and penalize faster servers.
fn growing(runner: &Runner, plan: &Plan) -> Result<Measured, Failure> {
    let start = Instant::now();
    let mut grower = Grower::connect(runner.server.address(), plan)?;
    let times = probe(&runner.server, plan, || grower.go_on())?;
    let note = format!(
        "{} keys in {:.1} s",
        plan.others,
        start.elapsed().as_secs_f64()
    );
    Ok(Measured { times, note })
}

/// Keys inserted per batch.
const BATCH: usize = 16;
const GROWTH: usize = 150_000;
/// The reply to each SET.
const OK: &[u8] = b"+OK\r\n";

/// The background writer of [`measure_growth`].
struct Grower {
    stream: TcpStream,
    begun: Instant,
    added: usize,
    all: usize,
    /// Reply bytes not yet received.
    missing: usize,
    requests: Vec<u8>,
}

impl Grower {
    fn connect(address: SocketAddr, plan: &Plan) -> Result<Grower, Failure> {
        let stream = TcpStream::connect(address)?;
        stream.set_nodelay(true)?;
        stream.set_nonblocking(true)?;
        Ok(Grower {
            stream,
            begun: Instant::now(),
            added: 0,
            all: plan.others,
            missing: 0,
            requests: Vec::new(),
        })
    }

    /// Sends the next batch if it is due. Returns `false` once all keys are inserted.
    fn go_on(&mut self) -> Result<bool, Failure> {
        if self.missing > 0 {
            let mut answers = [0; BATCH * OK.len()];
            match self.stream.read(&mut answers) {
                Ok(0) => return Err("the server closed a connection".into()),
                Ok(_) if answers.contains(&b'-') => return Err("an error reply".into()),
                Ok(count) => self.missing = self.missing.saturating_sub(count),
                Err(error) if error.kind() == ErrorKind::WouldBlock => {}
                Err(error) => return Err(error.into()),
            }
            return Ok(true);
        }
        let due = self.begun.elapsed().mul_f64(GROWTH as f64).as_secs() as usize;
        if self.added >= self.all || self.added > due {
            return Ok(self.added < self.all);
        }
        self.requests.clear();
        let next = (self.added + BATCH).min(self.all);
        for number in self.added..next {
            set(&mut self.requests, "other", number);
        }
        self.missing = (next - self.added) * OK.len();
        self.added = next;
        // So few small requests always fit into an idle socket.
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
pub(super) fn probe(
    server: &Running,
    plan: &Plan,
    mut goes_on: impl FnMut() -> Result<bool, Failure>,
) -> Result<Times, Failure> {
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
        if !goes_on()? && now - start > plan.time {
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
    times: Times,
    witness: Witness,
    /// System calls since the last noise check.
    calls: u32,
    /// Requests scheduled before this time count as disturbed.
    disturbed: Instant,
}

impl Prober {
    fn connect(server: &Running, plan: &Plan) -> Result<Prober, Failure> {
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
            times: Times::new()?,
            witness: Witness::new(server.pid())?,
            calls: 0,
            disturbed: Instant::now(),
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
            self.calls += 1;
        }
        Ok(())
    }

    fn receive(&mut self) -> Result<(), Failure> {
        let mut ready = mem::take(&mut self.ready);
        self.poll.wait(Duration::ZERO, &mut ready)?;
        let mut buffer = [0; 512];
        self.look(&ready)?;
        for number in &ready {
            let (stream, since) = &mut self.connections[*number];
            match stream.read(&mut buffer) {
                Ok(0) => return Err("the server closed a connection".into()),
                Ok(_) if buffer[0] == b'-' => return Err("an error reply".into()),
                // Replies are short enough to arrive in one read.
                Ok(_) => {}
                Err(error) if error.kind() == ErrorKind::WouldBlock => continue,
                Err(error) => return Err(error.into()),
            }
            let since = since.take().ok_or("a reply to no request")?;
            let time = since.elapsed().as_nanos() as u64;
            self.times.all.record(time)?;
            self.times.in_order.push(time);
            if since > self.disturbed {
                self.times.undisturbed.record(time)?;
            }
            self.idle.push(*number);
            self.calls += 1;
        }
        self.ready = ready;
        Ok(())
    }

    /// Checks for interference before the replies on `ready` are read.
    fn look(&mut self, ready: &[usize]) -> Result<(), Failure> {
        let mut due = ready.iter().filter_map(|at| self.connections[*at].1);
        let is_late = due.any(|since| since.elapsed() > LATE);
        // One call for the poll and one for the `keep_running` callback.
        let calls = mem::take(&mut self.calls) + 2;
        if self.witness.was_disturbed(is_late, calls)? {
            self.disturbed = Instant::now();
        }
        // The disturbance lasts until the queue drains, because later requests wait behind the delayed ones.
        let sent = self.connections.iter().filter_map(|(_, since)| *since);
        let mut waiting = sent.chain(self.waiting.front().copied());
        if waiting.any(|since| since <= self.disturbed) {
            self.disturbed = Instant::now();
        }
        Ok(())
    }
}
