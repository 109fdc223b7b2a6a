//! Replaces every node of a three-node replication group, or of a cluster of three primaries and three replicas, again
//! and again under load, waiting only for `/readyz`.

use std::net::SocketAddr;
use std::sync::{Arc, Mutex, Weak};
use std::thread;
use std::time::{Duration, Instant};

use almandine_storage::Rng;

use crate::cluster::{Cluster, ClusterMode, Plan};
use crate::process::wait_until;
use crate::resp::{Client, Value};

/// One key in each of three shards. Each write sets another bit.
const KEYS: [&str; 3] = ["a", "b", "c"];
const ARGS: [&str; 8] = [
    "--appendonly",
    "yes",
    "--ack-mode",
    "durable",
    "--min-insync",
    "2",
    "--cluster-dead-member-timeout",
    "10000",
];

type Addresses = Mutex<Vec<SocketAddr>>;

/// Replaces each node `rounds` times, at the same or a new address and with its disk or an empty one. Then kills a primary.
///
/// # Panics
/// If the deployment does not recover, keeps a dead member or loses an acknowledged write.
pub fn run(mode: ClusterMode, rounds: usize, seed: u64, log: fn(&str)) {
    log(&format!("seed {seed}"));
    let plan = Plan::new().mode(mode).args(&ARGS);
    let mut nodes = match mode {
        ClusterMode::Group => plan.start_seeded(3),
        ClusterMode::Cluster => plan.args(&["--cluster-primaries", "3"]).start_seeded(6),
    };
    nodes.allow_warning("The AOF ends with an incomplete command");
    nodes.allow_warning("the server at the primary's address is not the primary");
    let (mut rng, count) = (Rng::new(seed), nodes.count());
    let addresses = Arc::new(Mutex::new(
        (0..count).map(|it| nodes.address(it)).collect::<Vec<_>>(),
    ));
    let writers = KEYS.map(|key| {
        let addresses = Arc::downgrade(&addresses);
        thread::spawn(move || write(key, &addresses))
    });
    for round in 1..=rounds {
        let mut pending: Vec<usize> = (0..count).collect();
        while !pending.is_empty() {
            let (number, started) = (
                pending.swap_remove(rng.below(pending.len())),
                Instant::now(),
            );
            let description = replace(&mut nodes, number, &mut rng);
            addresses.lock().expect("no writer has panicked")[number] = nodes.address(number);
            nodes.wait_until_ready();
            log(&format!(
                "round {round}, node {number}: {description}; ready after {:.1?}",
                started.elapsed()
            ));
        }
    }
    nodes.wait("the removal of dead members", |it| {
        (0..count).all(|number| it.members(number).len() == count)
    });
    log(&nodes.members(0).join("\n"));
    // `min-insync 2` requires two copies of each write, which a two-node shard cannot provide with a node down.
    (0..count).for_each(|number| drop(nodes.call_ok(number, "CONFIG SET min-insync 1")));
    nodes.kill(nodes.wait_for_primary_except(None));
    drop(addresses);
    for (key, writer) in KEYS.into_iter().zip(writers) {
        let acknowledged = writer.join().expect("writer does not panic");
        let lost = count_lost(&nodes, key, &acknowledged);
        log(&format!(
            "key {key}: {lost} of {} acknowledged writes are lost",
            acknowledged.len()
        ));
        assert!(lost == 0 && !acknowledged.is_empty(), "{}", nodes.logs());
    }
}

fn replace(nodes: &mut Cluster, number: usize, rng: &mut Rng) -> String {
    let [is_graceful, is_moved, is_emptied] = [(); 3].map(|()| rng.below(2) == 0);
    if is_graceful {
        nodes.signal(number, libc::SIGTERM);
        assert_eq!(nodes.wait_for_exit(number), Some(0));
    }
    nodes.kill(number);
    if is_moved {
        nodes.relocate(number);
    }
    if is_emptied {
        nodes.erase(number).expect("erase the node's directory");
    }
    nodes.start_with_seeds(number);
    format!("SIGTERM {is_graceful}, new address {is_moved}, empty disk {is_emptied}")
}

/// Writes until `addresses` is dropped; returns the acknowledged bits.
fn write(key: &str, addresses: &Weak<Addresses>) -> Vec<usize> {
    let (mut acknowledged, mut bit) = (Vec::new(), 0);
    let mut client: Option<Client> = None;
    wait_until(Duration::from_secs(24 * 3600), || {
        let Some(addresses) = addresses.upgrade() else {
            return true;
        };
        let addresses = addresses.lock().expect("the test has not panicked").clone();
        bit += 1;
        client = client
            .take()
            .or_else(|| Client::connect(addresses[bit % addresses.len()]).ok());
        match client
            .as_mut()
            .map(|it| it.line(&format!("SETBIT {key} {bit} 1")))
        {
            Some(Ok(Value::Integer(_))) => acknowledged.push(bit),
            _ => client = None,
        }
        false
    });
    acknowledged
}

fn count_lost(nodes: &Cluster, key: &str, acknowledged: &[usize]) -> usize {
    let mut stored = Vec::new();
    nodes.wait("writes after the last failover", |it| {
        let accepts = |&number: &usize| {
            it.try_call(number, &format!("SETBIT {key} 0 1"))
                .is_ok_and(|reply| !reply.is_error())
        };
        let reply = it
            .running()
            .into_iter()
            .find(accepts)
            .map(|number| it.try_call(number, &format!("GET {key}")));
        if let Some(Ok(Value::Bulk(bytes))) = reply {
            stored = bytes;
        }
        !stored.is_empty()
    });
    acknowledged
        .iter()
        .filter(|&&bit| {
            stored
                .get(bit / 8)
                .is_none_or(|byte| byte & (0x80 >> (bit % 8)) == 0)
        })
        .count()
}
