//! What a metadata store records, read without a node. No command shows some of these facts, and running nodes soon
//! change the rest: a stale replica catches up, and a migration completes.
//!
//! ```text
//!   version N              the version of the Raft log
//!   lease-limit            leases may be longer than in one region
//!   home-region NAME
//!   group-size N
//!   standby                the deployment is a standby site
//!   whole-database N
//!   migrating SLOTS        an atomic migration of these slots is unfinished
//!   stale ID, diskless ID
//!   client-port ID PORT    the port that clients are given
//!   compacted              the Raft snapshot holds the padding with which a capture forces a compaction
//! ```

use std::collections::BTreeSet;

use almandine_cluster::machine::{Effect, Event, Machine};
use almandine_cluster::record::Records;
use almandine_cluster::topology::{Address, IpFamily, Topology};
use almandine_storage::formats::meta_store::MetaStore;

use super::{Files, write_tree};
use crate::process::Directory;

/// The name of the user whose changes fill the Raft log of a capture.
pub const PADDING_USER: &str = "golden-padding";
const SNAPSHOT_KEY: &[u8] = b"s";

/// Returns the facts in the files of a `nodes.db`.
///
/// # Errors
/// Fails if a node could not start on them.
pub fn facts(store: &Files) -> Result<BTreeSet<String>, String> {
    let dir = Directory::new();
    write_tree(&dir.path("nodes.db"), store);
    let store = MetaStore::open(&dir.path("nodes.db")).map_err(|error| error.to_string())?;
    let records = store.load().map_err(|error| error.to_string())?;
    let mut facts = describe(replay(&records)?.topology());
    let snapshot = String::from_utf8_lossy(&records[SNAPSHOT_KEY]);
    if snapshot.contains(PADDING_USER) {
        facts.insert("compacted".to_owned());
    }
    Ok(facts)
}

/// Applies the entries that are stored as committed.
fn replay(records: &Records) -> Result<Machine, String> {
    let no_address = Address {
        ip: None,
        port: 0,
        bus_port: 0,
        hostname: String::new(),
        tls_port: 0,
    };
    let (mut machine, mut effects) =
        Machine::recover(records, no_address, 0).map_err(|error| error.to_string())?;
    while let Some(effect) = effects.pop() {
        match effect {
            Effect::Persist { number, .. } => {
                effects.extend(machine.handle(Event::Persisted { number }));
            }
            Effect::Halt { reason } => return Err(reason),
            _ => {}
        }
    }
    Ok(machine)
}

fn describe(topology: &Topology) -> BTreeSet<String> {
    let mut facts = BTreeSet::from([format!("version {}", topology.version())]);
    facts.extend(topology.lease_limit_ms().map(|_| "lease-limit".to_owned()));
    facts.extend(topology.home_region().map(|it| format!("home-region {it}")));
    facts.extend(topology.standby().map(|_| "standby".to_owned()));
    if let Some((_, size)) = topology.group_size() {
        facts.insert(format!("group-size {}", size.members));
    }
    for (database, _) in topology.databases().homes().iter() {
        facts.insert(format!("whole-database {database}"));
    }
    for migration in topology.migrations().active() {
        facts.insert(format!("migrating {}", migration.slots));
    }
    for shard in topology.shards().values() {
        let copies = &shard.copies;
        facts.extend(copies.stale.iter().map(|id| format!("stale {id}")));
        facts.extend(copies.diskless.iter().map(|id| format!("diskless {id}")));
    }
    for (id, member) in topology.for_clients(IpFamily::V4).members() {
        facts.insert(format!("client-port {id} {}", member.address.port));
    }
    facts
}
