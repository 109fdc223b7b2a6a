//! Verifies a cluster again and again while clients write, keys expire and are evicted, nodes fail and slots move.
//! Every verification must be complete and find no difference, and no node may log a mismatch.

use std::fmt;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use almandine_cluster::slot::SLOTS;
use almandine_storage::Rng;

use super::writes::random_write;
use super::{SetOnDrop, verify};
use crate::cluster::{self, Cluster};
use crate::resp::info_field;
use crate::scaling::Router;

const SHARDS: usize = 2;
/// Slots per migration.
const SLOT_RANGE: usize = 1024;
/// The memory for keys on each node.
const DATA_BYTES: u64 = 4 << 20;
/// Requests per pipeline.
const BATCH: usize = 32;

#[derive(Debug, Clone)]
pub struct Plan {
    /// The run also lasts until every kind of fault has happened, and keys have expired and been evicted.
    pub time: Duration,
    pub seed: u64,
    /// `async` or `durable`.
    pub ack_mode: String,
}

#[derive(Debug, Clone, Copy)]
enum Fault {
    Switchover,
    Migration,
    KillPrimary,
    RewriteAof,
    RestartReplica,
    FullResync,
}

const FAULTS: [Fault; 6] = [
    Fault::Switchover,
    Fault::Migration,
    Fault::KillPrimary,
    Fault::RewriteAof,
    Fault::RestartReplica,
    Fault::FullResync,
];

#[derive(Debug, Default)]
pub struct Report {
    verifications: u64,
    keys: u64,
    writes: u64,
    /// In the order of [`FAULTS`].
    faults: [u64; FAULTS.len()],
    has_expired: bool,
    has_evicted: bool,
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "no mismatch in {} verifications of {} keys in total, during {} writes with expiry and eviction",
            self.verifications, self.keys, self.writes
        )?;
        let mut faults = FAULTS.iter().zip(self.faults);
        faults.try_for_each(|(fault, count)| write!(f, "; {fault:?} {count}"))
    }
}

/// What the background threads share with the one that injects faults.
#[derive(Debug, Default)]
struct Shared {
    is_stopped: AtomicBool,
    writes: AtomicU64,
    verifications: AtomicU64,
    keys: AtomicU64,
}

/// # Panics
/// If a verification fails or finds a difference, or the cluster does not recover from a fault.
pub fn run(plan: &Plan) -> Report {
    let mut cluster = start(plan);
    let ports: Vec<u16> = (0..cluster.count()).map(|it| cluster.port(it)).collect();
    let router = Router::new(&cluster);
    let (shared, mut report) = (Shared::default(), Report::default());
    thread::scope(|scope| {
        let _stop = SetOnDrop(&shared.is_stopped);
        scope.spawn(|| write(router, Rng::new(plan.seed), &shared));
        let verifier = scope.spawn(|| verify_repeatedly(&ports, &shared));
        let (started, mut rng) = (Instant::now(), Rng::new(!plan.seed));
        for index in (0..FAULTS.len()).cycle() {
            let is_covered =
                report.has_expired && report.has_evicted && !report.faults.contains(&0);
            if verifier.is_finished() || (is_covered && started.elapsed() >= plan.time) {
                break;
            }
            let writes = shared.writes.load(Ordering::Relaxed) + 5000 + rng.below(10_000) as u64;
            let verifications = shared.verifications.load(Ordering::Relaxed);
            cluster.wait("more writes and a verification", |_| {
                let has_verified = shared.verifications.load(Ordering::Relaxed) > verifications;
                shared.writes.load(Ordering::Relaxed) > writes
                    && (has_verified || verifier.is_finished())
            });
            let shards = cluster.shards_in(&cluster.wait_until_healthy());
            let shard = &shards[rng.below(shards.len())];
            report.has_expired |= statistic(&cluster, shard[0], "expired_keys") > 0;
            report.has_evicted |= statistic(&cluster, shard[0], "evicted_keys") > 0;
            report.faults[index] += u64::from(inject(&mut cluster, FAULTS[index], shard, &mut rng));
            cluster.wait_until_healthy();
        }
    });
    let (code, last) = verify(ports[0], &[]);
    assert_eq!(code, Some(0), "{last:#}\n{}", cluster.logs());
    Report {
        verifications: shared.verifications.into_inner(),
        keys: shared.keys.into_inner(),
        writes: shared.writes.into_inner(),
        ..report
    }
}

fn start(plan: &Plan) -> Cluster {
    let mut cluster = cluster::Plan::new()
        .args(&["--ack-mode", &plan.ack_mode, "--min-insync", "1"])
        .args(&["--appendonly", "yes", "--cluster-node-timeout", "5000"])
        .args(&["--maxmemory-policy", "allkeys-random"])
        .start_shards(SHARDS, 1);
    cluster.allow_warning("The AOF ends with an incomplete command");
    // Every node is at its maxmemory, so some ranges do not fit their target. `inject` counts only completed migrations.
    cluster.allow_warning("Ran out of memory (OOM) during slot import");
    let used = (0..SHARDS).map(|node| statistic(&cluster, node, "used_memory"));
    let limit = (used.max().unwrap_or(0) + DATA_BYTES).to_string();
    for node in 0..cluster.count() {
        cluster.call_ok(node, &format!("CONFIG SET maxmemory {limit}"));
        cluster.add_args(node, &["--maxmemory", &limit]);
    }
    cluster
}

fn statistic(cluster: &Cluster, node: usize, name: &str) -> u64 {
    let info = cluster.call_ok(node, "INFO").text().unwrap_or_default();
    let value = info_field(&info, name).and_then(|it| it.parse().ok());
    value.unwrap_or_else(|| panic!("INFO lacks {name}"))
}

fn write(mut router: Router, mut rng: Rng, shared: &Shared) {
    while !shared.is_stopped.load(Ordering::Relaxed) {
        let requests: Vec<_> = (0..BATCH).map(|_| random_write(&mut rng)).collect();
        for (request, reply) in requests.iter().zip(router.pipeline(&requests)) {
            let Ok(reply) = reply else { continue };
            let error = reply.text().filter(|_| reply.is_error());
            let is_typo = |it: &String| {
                ["unknown", "syntax", "number of"]
                    .iter()
                    .any(|word| it.contains(word))
            };
            assert!(
                !error.as_ref().is_some_and(is_typo),
                "{request:?}: {error:?}"
            );
            shared
                .writes
                .fetch_add(u64::from(error.is_none()), Ordering::Relaxed);
        }
    }
}

fn verify_repeatedly(ports: &[u16], shared: &Shared) {
    let is_running = |_: &&u16| !shared.is_stopped.load(Ordering::Relaxed);
    for port in ports.iter().cycle().take_while(is_running) {
        let (code, report) = verify(*port, &[]);
        let Some(comparisons) = report["comparisons"].as_array() else {
            // The node that was to name the other nodes is down.
            assert_eq!(code, Some(3), "{report:#}");
            continue;
        };
        assert!(code == Some(0) && comparisons.len() >= SHARDS, "{report:#}");
        let keys = comparisons.iter().filter_map(|it| it["keys"].as_u64());
        shared.keys.fetch_add(keys.sum(), Ordering::Relaxed);
        shared.verifications.fetch_add(1, Ordering::Relaxed);
    }
}

/// Injects a fault into `shard`, whose first node is the primary. Returns whether it took effect.
fn inject(cluster: &mut Cluster, fault: Fault, shard: &[usize], rng: &mut Rng) -> bool {
    let (primary, replica) = (shard[0], shard[1]);
    let is_promoted = |it: &Cluster| it.group_field(replica, "role") == "master";
    match fault {
        Fault::Switchover => cluster.wait("the switchover", |it| {
            it.call(replica, "CLUSTER FAILOVER");
            is_promoted(it)
        }),
        Fault::Migration => {
            // The first range of each shard stays, so that no shard loses all of its slots.
            let first = SLOT_RANGE * rng.below(SLOTS / SLOT_RANGE);
            if first.is_multiple_of(SLOTS / SHARDS) || cluster.owner_of(first) == primary {
                return inject_elsewhere(cluster, fault, rng);
            }
            return migrate(cluster, primary, first);
        }
        Fault::KillPrimary => {
            cluster.kill(primary);
            cluster.wait("the failover", is_promoted);
            cluster.restart(primary).expect("the node restarts");
        }
        Fault::RewriteAof => return !cluster.call(shard[rng.below(2)], "BGREWRITEAOF").is_error(),
        Fault::RestartReplica | Fault::FullResync => {
            cluster.kill(replica);
            if matches!(fault, Fault::FullResync) {
                cluster
                    .delete_dataset(replica)
                    .expect("the files are removed");
            }
            cluster.restart(replica).expect("the node restarts");
        }
    }
    true
}

/// A range that does not fit is tried again without the limit. Waiting for one that fits can take many rounds of faults.
fn migrate(cluster: &Cluster, target: usize, first: usize) -> bool {
    let completes = || {
        let id = cluster.import(target, first..=first + SLOT_RANGE - 1);
        cluster.wait_for_job(&id).text("state") == "completed"
    };
    if completes() {
        return true;
    }
    let limit = statistic(cluster, target, "maxmemory");
    cluster.call_ok(target, "CONFIG SET maxmemory 0");
    let has_completed = completes();
    cluster.call_ok(target, &format!("CONFIG SET maxmemory {limit}"));
    has_completed
}

fn inject_elsewhere(cluster: &mut Cluster, fault: Fault, rng: &mut Rng) -> bool {
    let shards = cluster.shards_in(&cluster.wait_until_healthy());
    inject(cluster, fault, &shards[rng.below(shards.len())], rng)
}
