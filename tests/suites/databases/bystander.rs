//! One application sends generated requests and compares each reply with a standalone server's, while another one and the
//! operator do their worst. `TEST_SEED` varies the requests and the order of the disturbances.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use almandine_storage::Rng;
use almandine_tests::process::{Directory, TestNode};
use almandine_tests::seed;

use super::limits::write;
use super::neighbours::{TOLERATES_SCRIPTS, start_endless_script};
use super::{direct, operate, with_databases};
use crate::endpoint::connection::Connection;
use crate::fixture::path;
use crate::standby::fixture::Site;

/// The node with the bystander's database 1. Node 0 is the first shard, and has the other application's database 2.
const OWN: usize = 1;
/// Generous enough for a busy host, and shorter than the wait for a shard that does not answer.
const PAUSE_MAX: Duration = Duration::from_secs(4);
const SCRIPT: &str = "return redis.call(\"INCRBY\", KEYS[1], ARGV[1])";

fn generate(rng: &mut Rng, digest: &str) -> Vec<String> {
    let (key, other, number) = (rng.below(8), rng.below(8), rng.below(100));
    let line = match rng.below(18) {
        0 => format!("SET text{key} {number}"),
        1 => format!("MGET text{key} text{other}"),
        2 => format!("RPUSH list{key} {number}"),
        3 => format!("LMOVE list{key} list{other} LEFT RIGHT"),
        4 => format!("LRANGE list{key} -5 -1"),
        5 => format!("HINCRBY hash{key} field{other} {number}"),
        6 => format!("ZADD zset{key} {number} member{other}"),
        7 => format!("ZUNION 2 zset{key} zset{other} WITHSCORES"),
        8 => format!("DEL text{key} list{other}"),
        9 => format!("RENAME text{key} text{other}"),
        10 => format!("EVALSHA {digest} 1 text{key} {number}"),
        11 => format!("SCRIPT LOAD '{SCRIPT}'"),
        12 => format!("PUBLISH channel{key} {number}"),
        13 => "DBSIZE".to_owned(),
        14 => "PING".to_owned(),
        15 => "SELECT 1".to_owned(),
        16 => format!("CLIENT SETNAME name{key}"),
        _ => {
            let queued = [format!("INCR text{key}"), format!("LPOP list{other}")];
            return [&["MULTI".to_owned()], &queued[..], &["EXEC".to_owned()]].concat();
        }
    };
    vec![line]
}

struct Bystander {
    pipelines: Arc<AtomicUsize>,
    stops: Arc<AtomicBool>,
    thread: JoinHandle<()>,
}

impl Bystander {
    fn start(cluster: &Site, reference: &TestNode) -> Bystander {
        let [mut client, mut reference] = [cluster.endpoint(OWN), reference.address()]
            .map(|address| Connection::open(address).after(&["SELECT 1"]));
        let load = format!("SCRIPT LOAD '{SCRIPT}'");
        let digest = reference.call(&load);
        client.check(&load, &digest);
        let (pipelines, stops) = (Arc::<AtomicUsize>::default(), Arc::<AtomicBool>::default());
        let (count, stop) = (pipelines.clone(), stops.clone());
        let thread = thread::spawn(move || {
            let mut rng = Rng::new(seed());
            while !stop.load(Ordering::Relaxed) {
                let length = 1 + rng.below(4);
                let lines = Vec::from_iter((0..length).flat_map(|_| generate(&mut rng, &digest)));
                let (expected, sent) = (reference.pipeline(&lines), Instant::now());
                assert_eq!(client.pipeline(&lines), expected, "{lines:?}");
                assert!(
                    sent.elapsed() < PAUSE_MAX,
                    "{lines:?} took {:?}",
                    sent.elapsed()
                );
                count.fetch_add(1, Ordering::Relaxed);
            }
        });
        Bystander {
            pipelines,
            stops,
            thread,
        }
    }

    fn wait_for_progress(&self, cluster: &Site, during: Disturbance) {
        let goal = self.pipelines.load(Ordering::Relaxed) + 30;
        cluster.wait("the bystander", |_| {
            assert!(
                !self.thread.is_finished(),
                "the bystander has noticed {during:?}"
            );
            self.pipelines.load(Ordering::Relaxed) >= goal
        });
    }
}

#[derive(Debug, Clone, Copy)]
enum Disturbance {
    Fill,
    Flush,
    Move,
    Import,
    Restore,
    Resize,
    SlowScript,
    LostShard,
}

struct Trial {
    cluster: Site,
    bystander: Bystander,
    /// A server with the other application's data.
    origin: TestNode,
    dir: Directory,
}

impl Trial {
    fn other(&self, db: usize) -> Connection {
        Connection::open(self.cluster.endpoint(0)).after(&[&format!("SELECT {db}")])
    }

    fn operate(&self, line: &str) {
        operate(&self.cluster, line);
    }

    fn disturb(&mut self, disturbance: Disturbance) {
        match disturbance {
            Disturbance::Fill => {
                // The sharded cache fills every node, and the whole database reaches its limit.
                assert_eq!(write(&mut self.other(0), "page", 8000), 0);
                assert_eq!(write(&mut self.other(2), "report", 400), 0);
                self.other(0).check("FLUSHDB SYNC", "OK");
            }
            Disturbance::Flush => self.other(2).check("FLUSHDB", "OK"),
            Disturbance::Move => {
                for node in [OWN, 0] {
                    self.operate(&format!("database move 2 --to {}", self.cluster.id(node)));
                }
            }
            Disturbance::Import => self.operate(&format!(
                "import --from {} --db 0 --into-db 2 --replace --checkpoint {}",
                self.origin.address(),
                path(&self.dir, "import")
            )),
            Disturbance::Restore => {
                let backup = path(&self.dir, "backup");
                self.operate(&format!("backup {backup} --db 2"));
                self.operate(&format!("restore {backup} --db 2 --flush --yes"));
            }
            Disturbance::Resize => {
                self.operate("scale --shards 3 --replicas 0");
                self.operate(&format!("drain {} --shards 2", self.cluster.id(2)));
            }
            Disturbance::SlowScript => {
                let mut killer = direct(&self.cluster, 0, 0);
                let mut script = start_endless_script(&mut self.cluster, 0);
                self.bystander.wait_for_progress(&self.cluster, disturbance);
                killer.check("SCRIPT KILL", "OK");
                script.receive();
            }
            Disturbance::LostShard => {
                self.cluster.kill(0);
                self.bystander.wait_for_progress(&self.cluster, disturbance);
                self.cluster.restart(0).unwrap();
                self.cluster.wait_until_ok();
                self.operate("status --wait=60");
            }
        }
        self.bystander.wait_for_progress(&self.cluster, disturbance);
    }
}

#[test]
fn a_bystander_gets_the_replies_of_a_standalone_server() {
    let limit = ["--maxmemory", "32mb", "--maxmemory-policy", "allkeys-lru"];
    let plan = with_databases().args(&limit).args(&TOLERATES_SCRIPTS);
    let mut cluster = Site::cluster(plan, 2, 0, 2);
    cluster.allow_warning("Connection with replica");
    for (db, node) in [(1, OWN), (2, 0)] {
        operate(
            &cluster,
            &format!("database whole {db} --wait --on {}", cluster.id(node)),
        );
    }
    operate(&cluster, "database set 1 --maxmemory-policy noeviction");
    operate(&cluster, "database set 2 --maxmemory 2mb");
    let [reference, origin] = [(); 2].map(|()| TestNode::start());
    write(&mut Connection::open(origin.address()), "row", 50);
    let bystander = Bystander::start(&cluster, &reference);
    let dir = Directory::new();
    let mut trial = Trial {
        cluster,
        bystander,
        origin,
        dir,
    };
    let mut left = vec![
        Disturbance::Fill,
        Disturbance::Flush,
        Disturbance::Move,
        Disturbance::Import,
        Disturbance::Restore,
        Disturbance::Resize,
        Disturbance::SlowScript,
        Disturbance::LostShard,
    ];
    let mut rng = Rng::new(seed());
    while !left.is_empty() {
        trial.disturb(left.swap_remove(rng.below(left.len())));
    }
    trial.bystander.stops.store(true, Ordering::Relaxed);
    trial.bystander.thread.join().unwrap();
}
