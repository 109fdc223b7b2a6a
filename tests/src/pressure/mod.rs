//! Writes while the disk repeatedly fills, `maxmemory` changes and the node is killed. Replies must arrive in time,
//! memory must stay within its limit, and no acknowledged write may be lost.
//!
//! ```text
//!   mod.rs      start, load, kill, compare
//!   writer.rs   counters and lists that must not lose writes
//!   disk.rs     fills and frees the disk
//!   cache.rs    evictable values of all sizes
//! ```

mod cache;
mod disk;
mod writer;

use std::fmt;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use almandine_storage::Rng;

use self::cache::{Watch, fill_cache, watch};
use self::disk::Disk;
use self::writer::{Tally, Writer};
use crate::process::{Directory, Running, Server, Start, wait_until};

/// The range of `maxmemory` values, in bytes.
const LIMITS: std::ops::Range<usize> = 30 << 20..90 << 20;
/// Allowed overshoot, as a fraction of `maxmemory`.
const TOLERATED: f64 = 0.05;
const STEP: Duration = Duration::from_millis(50);

/// Test settings.
#[derive(Debug, Clone)]
pub struct Plan {
    /// Total duration.
    pub time: Duration,
    /// The period of the disk cycle. The disk is full for half of it.
    pub disk: Duration,
    /// The interval between `maxmemory` changes.
    pub limit: Duration,
    /// How long memory may take to fall below a limit that was lowered.
    pub grace: Duration,
    /// How long a node lives until it is killed.
    pub life: Duration,
    /// Seed for the limits and the requests.
    pub seed: u64,
    /// Number of verified writers. There are as many cache writers.
    pub writers: usize,
    /// The longest acceptable reply time.
    pub patience: Duration,
}

/// Statistics of a successful run.
#[derive(Debug, Default)]
pub struct Report {
    /// How often the disk was full.
    pub fillings: usize,
    /// Number of `maxmemory` changes.
    pub limits: usize,
    /// How often the node was killed.
    pub kills: usize,
    pub tally: Tally,
    pub watch: Watch,
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (tally, watch) = (&self.tally, &self.watch);
        write!(
            f,
            "disk full {} times, {} limits of memory, {} kills; {} writes acknowledged and none lost, {} uncertain, {} refused; \
             longest answer {} ms; memory at most {:.1} % above its limit (resident {:.0} %)",
            self.fillings,
            self.limits,
            self.kills,
            tally.acknowledged,
            tally.uncertain,
            tally.refused,
            tally.longest.as_millis(),
            watch.most * 100.0,
            watch.resident * 100.0,
        )
    }
}

/// Runs `plan`.
///
/// # Errors
/// Fails on a lost write, a slow reply or excess memory use.
pub fn play(plan: &Plan, mut tell: impl FnMut(&str)) -> Result<Report, String> {
    let (mut rng, dir) = (Rng::new(plan.seed), Directory::new());
    let mut disk = Disk::new(&dir);
    tell(&format!("the disk is {disk}"));
    let mut writers: Vec<Writer> = (0..plan.writers).map(Writer::new).collect();
    let (mut report, began) = (Report::default(), Instant::now());
    while began.elapsed() < plan.time {
        let policy = ["always", "everysec"][report.kills % 2];
        let mut node = start(&dir, policy)?;
        for writer in &mut writers {
            writer.compare(&mut node.client())?;
        }
        let rest = plan.time.saturating_sub(began.elapsed());
        live(
            plan,
            rest.min(plan.life),
            &mut node,
            &mut disk,
            &mut writers,
            &mut rng,
            &mut report,
        )?;
        report.kills += 1;
        disk.free(&node);
        tell(&format!("{} s: {report}", began.elapsed().as_secs()));
    }
    let node = start(&dir, "always")?;
    for writer in &mut writers {
        writer.compare(&mut node.client())?;
    }
    Ok(report)
}

fn start(dir: &Directory, policy: &str) -> Result<Running, String> {
    let node = Start::new(Server::Almandine).dir(dir).file_limit(u64::MAX);
    let limit = LIMITS.start.to_string();
    let args = [
        ["--appendonly", "yes"],
        ["--appendfsync", policy],
        ["--maxmemory", &limit],
        ["--maxmemory-policy", "volatile-lru"],
        ["--auto-aof-rewrite-min-size", "16mb"],
    ];
    let node = node.args(args.concat()).run();
    node.map_err(|error| error.to_string())
}

/// Applies load for `time`, then kills the node.
fn live(
    plan: &Plan,
    time: Duration,
    node: &mut Running,
    disk: &mut Disk,
    writers: &mut [Writer],
    rng: &mut Rng,
    report: &mut Report,
) -> Result<(), String> {
    let (address, pid, is_over) = (node.address(), node.pid(), AtomicBool::new(false));
    let is_over = &is_over;
    let (tallies, seen) = thread::scope(|scope| {
        let watcher = scope.spawn(move || watch(address, pid, plan.grace, is_over));
        let mut threads = Vec::new();
        for writer in writers.iter_mut() {
            let (dice, caches) = (Rng::new(rng.bits()), Rng::new(rng.bits()));
            threads.push(scope.spawn(move || writer.write(address, dice, is_over)));
            threads.push(scope.spawn(move || fill_cache(address, caches, is_over)));
        }
        let directed = direct(plan, time, node, disk, rng, report);
        is_over.store(true, Ordering::Release);
        node.kill();
        let tallies = threads.into_iter().map(|thread| thread.join());
        let tallies: Vec<_> = tallies
            .map(|tally| tally.unwrap_or(Err("panicked".into())))
            .collect();
        let seen = watcher.join().unwrap_or(Err("panicked".into()));
        directed.map(|()| (tallies, seen))
    })?;
    for tally in tallies {
        report.tally.add(&tally?);
    }
    report.watch.add(&seen?);
    if report.tally.longest > plan.patience {
        return Err(format!("somebody was not answered in time: {report}"));
    }
    match report.watch.most > TOLERATED {
        true => Err(format!("memory does not keep its limit: {report}")),
        false => Ok(()),
    }
}

/// Periodically fills and frees the disk and changes `maxmemory`.
fn direct(
    plan: &Plan,
    time: Duration,
    node: &Running,
    disk: &mut Disk,
    rng: &mut Rng,
    report: &mut Report,
) -> Result<(), String> {
    let (began, mut client) = (Instant::now(), node.client());
    let (mut fills, mut limits) = (0, 0);
    let passed =
        |period: Duration| (began.elapsed().as_millis() / period.as_millis().max(1)) as usize;
    while began.elapsed() < time {
        // The disk is full for half of each period.
        if passed(plan.disk / 2) > fills {
            fills += 1;
            match fills % 2 {
                0 => disk.free(node),
                _ => {
                    disk.fill(node);
                    report.fillings += 1;
                }
            }
        }
        if passed(plan.limit) > limits {
            limits += 1;
            report.limits += 1;
            let limit = LIMITS.start + rng.below(LIMITS.len());
            let set = ["CONFIG", "SET", "maxmemory", &limit.to_string()];
            client
                .call(&set)
                .map_err(|error| format!("{set:?}: {error}"))?;
        }
        wait_until(STEP, || false);
    }
    Ok(())
}
