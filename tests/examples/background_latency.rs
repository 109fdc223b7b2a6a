//! Measures how long a PING waits while expiry, snapshots, a migration, index builds and compaction run at once.
//!
//! The wait is also given in CPU time of the command thread, to which a busy host does not add.

use std::error::Error;
use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use almandine_tests::cluster::{Cluster, Plan};
use almandine_tests::process::ServerProcess;
use almandine_tests::resp::{Client, info_field};

type Result<T> = std::result::Result<T, Box<dyn Error + Send + Sync>>;

const DOCUMENTS: usize = 60_000;
/// Writes one document of 400 words, and strings that expire within 40 s.
const LOAD: &str = "local words = {}
    for i = 1, 400 do words[i] = 'w' .. math.floor(50000 ^ math.random()) end
    redis.call('HSET', KEYS[1], 'text', table.concat(words, ' '))
    if math.random() < 0.3 then redis.call('PEXPIRE', KEYS[1], math.random(40000)) end
    for i = 1, 20 do redis.call('SET', i .. KEYS[1], string.rep('x', 400), 'PX', math.random(40000)) end";

/// Opens the scheduler statistics of the thread that has used the most CPU time.
fn command_thread(node: &ServerProcess) -> Result<File> {
    let threads = fs::read_dir(format!("/proc/{}/task", node.pid()))?.flatten();
    let files = threads.filter_map(|thread| File::open(thread.path().join("schedstat")).ok());
    Ok(files
        .max_by_key(|file| cpu_time(file).ok())
        .ok_or("no schedstat")?)
}

fn cpu_time(schedstat: &File) -> Result<Duration> {
    let mut bytes = [0; 64];
    schedstat.read_at(&mut bytes, 0)?;
    Ok(Duration::from_nanos(
        str::from_utf8(&bytes)?
            .split(' ')
            .next()
            .unwrap_or_default()
            .parse()?,
    ))
}

/// Returns the waits on the clock and in CPU time.
fn ping(mut client: Client, schedstat: &File, is_done: &AtomicBool) -> Result<[Vec<Duration>; 2]> {
    let mut waits = [Vec::new(), Vec::new()];
    while !is_done.load(Ordering::Relaxed) {
        let before = cpu_time(schedstat)?;
        let started = Instant::now();
        client.line("PING")?;
        let wait = started.elapsed();
        waits[0].push(wait);
        // The kernel updates the CPU time of a running thread only at its timer ticks.
        waits[1].push(wait.min(cpu_time(schedstat)? - before));
        thread::sleep(Duration::from_micros(500));
    }
    Ok(waits)
}

/// Keeps all kinds of work running until half of the slots have moved. Returns how often each was seen.
fn disturb(cluster: &Cluster) -> Result<String> {
    let mut client = cluster.client(0);
    for index in ["second", "third"] {
        cluster.call_ok(0, &format!("FT.CREATE {index} SCHEMA text TEXT"));
    }
    cluster.call_ok(0, "CLUSTER LAYOUT SET SHARDS 2 REPLICAS 0");
    let started = Instant::now();
    let [mut samples, mut overlaps, mut expired] = [0; 3];
    let mut is_migrating = true;
    while is_migrating || started.elapsed() < Duration::from_secs(30) {
        if started.elapsed() > Duration::from_secs(300) {
            return Err("the slots have not moved".into());
        }
        client.line("BGSAVE")?;
        client.line("MEMORY PURGE")?;
        thread::sleep(Duration::from_millis(100));
        is_migrating = !client
            .line("CLUSTER LAYOUT SHOW")?
            .text()
            .is_some_and(|text| text.contains("state:converged"));
        let info = client.line("INFO everything")?.text().unwrap_or_default();
        let number = |name| {
            info_field(&info, name)
                .and_then(|text| text.parse().ok())
                .unwrap_or(0_u64)
        };
        let is_expiring = std::mem::replace(&mut expired, number("expired_keys")) < expired;
        let running = [
            "rdb_bgsave_in_progress",
            "search_indexes_building",
            "active_defrag_running",
        ];
        overlaps += u64::from(
            is_migrating && is_expiring && running.into_iter().all(|name| number(name) > 0),
        );
        samples += 1;
    }
    Ok(format!(
        "all five kinds of work ran in {overlaps} of {samples} samples"
    ))
}

fn main() -> Result<()> {
    let mut cluster = Plan::new()
        .args(&[
            "--cluster-node-timeout",
            "5000",
            "--cluster-announce-ip",
            "127.0.0.1",
        ])
        .start_shards(1, 0);
    cluster.call_ok(0, "FT.CREATE first SCHEMA text TEXT");
    let mut client = cluster.client(0);
    for document in 0..DOCUMENTS {
        client.call(&[
            "EVAL",
            &format!("math.randomseed(ARGV[1]) {LOAD}"),
            "1",
            &format!("{{{document}}}"),
            &document.to_string(),
        ])?;
    }
    let target = cluster.add(&[]);
    cluster.meet(target, 0);
    let schedstat = command_thread(cluster.node(0))?;
    let is_done = AtomicBool::new(false);
    let (overlap, waits) = thread::scope(|scope| {
        let pinger = scope.spawn(|| ping(client, &schedstat, &is_done));
        let overlap = disturb(&cluster);
        is_done.store(true, Ordering::Relaxed);
        (overlap, pinger.join())
    });
    eprintln!("{}", overlap?);
    for (name, mut waits) in ["clock", "CPU"]
        .into_iter()
        .zip(waits.map_err(|_| "the pinger has panicked")??)
    {
        waits.sort_unstable();
        let [median, p99, p999, max] =
            [500, 990, 999, 1000].map(|rank| waits[(waits.len() - 1) * rank / 1000]);
        eprintln!(
            "{name}: {} PINGs, median {median:.2?}, p99 {p99:.2?}, p99.9 {p999:.2?}, max {max:.2?}",
            waits.len()
        );
    }
    Ok(())
}
