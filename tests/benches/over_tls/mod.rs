//! TLS overhead, compared with the reference servers that support TLS.
//!
//! Measures server CPU time per request (under redis-benchmark), and the latency of a connected client while other
//! clients perform handshakes.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread::{self, scope};
use std::time::{Duration, Instant};

use almandine_probe::free_port;
use almandine_tests::authority::{Authority, CLASSIC, Groups, POST_QUANTUM};
use almandine_tests::bench::Pinning;
use almandine_tests::process::{Running, Server, Start, Tool};
use almandine_tests::sys;

/// Each result is the median of this many interleaved rounds.
const ROUNDS: usize = 5;
/// Handshakes per second, across all dialler threads.
const RATE: u32 = 1000;
const DIALLERS: u32 = 4;
/// How long latency is sampled.
const WATCHED: Duration = Duration::from_secs(2);
const PAUSE: Duration = Duration::from_micros(500);

struct Runner {
    name: String,
    server: Running,
    tls: SocketAddr,
}

fn start(authority: &Authority, cpu: Option<usize>) -> Vec<Runner> {
    let start = |server: Server| {
        let port = free_port().ok()?;
        let start = Start::new(server.clone()).keeps_together().cpu(cpu);
        let start = start.args(authority.args("server"));
        let running = start
            .args(["--tls-port".to_owned(), port.to_string()])
            .run();
        match running {
            Ok(running) => Some(Runner {
                name: running.identity().to_string(),
                tls: SocketAddr::from((Ipv4Addr::LOCALHOST, port)),
                server: running,
            }),
            Err(error) => {
                eprintln!("{server:?} speaks no TLS: {error}");
                None
            }
        }
    };
    let servers = [Server::Almandine].into_iter().chain(Server::peers());
    servers.filter_map(start).collect()
}

/// Returns the server's CPU time per request, in microseconds.
fn cost(runner: &Runner, load: &Tool, test: &str, pipeline: &str, requests: u32) -> f64 {
    let used = || sys::cpu_time(runner.server.pid()).expect("it runs");
    let before = used();
    let port = runner.tls.port().to_string();
    let count = requests.to_string();
    let args = ["-p", &port, "-t", test, "-P", pipeline, "-n", &count];
    let run = load.clone().args(args).run(b"");
    assert!(run.out.contains("requests per second"), "{run:?}");
    (used() - before).as_secs_f64() * 1e6 / f64::from(requests)
}

/// Returns one client's p99 latency while other clients attempt `rate` handshakes per second, and the rate achieved.
fn wait(authority: &Authority, runner: &Runner, rate: u32, groups: Groups) -> (Duration, usize) {
    let (is_over, done) = (AtomicBool::new(false), AtomicUsize::new(0));
    let mut client = authority.client(runner.tls, Some("client"));
    client.ping();
    let waits = scope(|scope| {
        for _ in 0..if rate > 0 { DIALLERS } else { 0 } {
            scope.spawn(|| {
                // These threads simulate remote hosts, so their side of a handshake must not delay the measured client.
                sys::run_when_idle().expect("a thread may lower itself");
                let mut next = Instant::now();
                while !is_over.load(Ordering::Relaxed) {
                    let mut client = authority.client_with(groups, runner.tls, Some("client"));
                    client.ping();
                    done.fetch_add(1, Ordering::Relaxed);
                    next += Duration::from_secs(1) * DIALLERS / rate;
                    thread::park_timeout(next.saturating_duration_since(Instant::now()));
                }
            });
        }
        let (begun, mut waits) = (Instant::now(), Vec::new());
        while begun.elapsed() < WATCHED {
            thread::park_timeout(PAUSE);
            let asked = Instant::now();
            client.ping();
            waits.push(asked.elapsed());
        }
        is_over.store(true, Ordering::Relaxed);
        waits
    });
    let mut waits = waits;
    waits.sort_unstable();
    let per_second = done.into_inner() / WATCHED.as_secs() as usize;
    (waits[waits.len() * 99 / 100], per_second)
}

/// Returns the median of `measure` for each case, interleaving the cases.
fn medians<C, T: PartialOrd>(
    cases: &[C],
    measure: impl Fn(&C) -> T,
) -> impl Iterator<Item = (&C, T)> {
    let mut samples: Vec<Vec<T>> = cases.iter().map(|_| Vec::new()).collect();
    for _ in 0..ROUNDS {
        for (case, samples) in cases.iter().zip(&mut samples) {
            samples.push(measure(case));
        }
    }
    cases.iter().zip(samples).map(|(case, mut samples)| {
        samples.sort_by(|a, b| a.partial_cmp(b).expect("figures are numbers"));
        (case, samples.swap_remove(ROUNDS / 2))
    })
}

/// Runs the benchmark and returns its report. `pinning` applies only to the CPU time measurements.
pub(crate) fn run(pinning: Pinning) -> String {
    let mut text = String::new();
    let authority = Authority::new();
    let situations = [
        (0, CLASSIC, ""),
        (RATE, CLASSIC, "classic "),
        (RATE, POST_QUANTUM, "post-quantum "),
    ];
    // Alternate idle and loaded runs, because the host's background latency drifts.
    for runner in start(&authority, None) {
        let measure = |&(rate, groups, _): &_| wait(&authority, &runner, rate, groups);
        for ((_, _, kind), (p99, had)) in medians(&situations, measure) {
            text += &format!(
                "{had:4} {kind}handshakes a second: p99 {p99:?}, {}
",
                runner.name
            );
        }
    }
    let runners = start(&authority, pinning.server);
    if let Some(cpu) = pinning.client {
        sys::set_affinity(cpu).expect("the processor is there");
    }
    let load = Tool::find("redis-benchmark").expect("redis-benchmark is installed");
    let files = ["client.crt", "client.key", "ca.crt"].map(|file| authority.path(file));
    let flags = [
        "--tls", "--cert", &files[0], "--key", &files[1], "--cacert", &files[2],
    ];
    let load = load.args(flags).args(["-q", "-c", "50", "-r", "100000"]);
    for (test, pipeline, requests) in [
        ("get", "1", 100_000),
        ("get", "16", 500_000),
        ("set", "1", 100_000),
        ("set", "16", 500_000),
    ] {
        let measure = |runner: &Runner| cost(runner, &load, test, pipeline, requests);
        for (Runner { name, .. }, cost) in medians(&runners, measure) {
            text += &format!(
                "{test}, pipeline {pipeline:2}: {cost:6.2} us of processor time a request, {name}\n"
            );
        }
    }
    text
}
