//! A client that changes the topology and tracks the possible outcomes.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use almandine_storage::Rng;

use crate::cluster::topology::Topology;
use crate::resp::{Client, Value};

/// Slots per client; few, so that each moves repeatedly.
const SLOTS: usize = 8;
/// Time after which a request's outcome counts as unknown.
const TIMEOUT: Duration = Duration::from_secs(5);

/// A node that receives changes.
#[derive(Debug, Clone)]
pub(super) struct Target {
    pub(super) address: SocketAddr,
    pub(super) id: String,
    /// Whether it was a primary at the start of the round.
    pub(super) is_primary: bool,
}

#[derive(Debug)]
pub(super) struct Changer {
    slots: Vec<usize>,
    /// The possible owners of each slot that has been moved.
    owners: BTreeMap<usize, Owners>,
    epoch: u64,
}

#[derive(Debug, Default)]
struct Owners {
    acknowledged: Option<String>,
    /// Requested owners whose outcome is unknown.
    unacknowledged: BTreeSet<String>,
}

impl Changer {
    /// Creates client `number` of `count`, with scattered slots that no other client uses.
    pub(super) fn new(number: usize, count: usize) -> Changer {
        Changer {
            slots: (0..SLOTS)
                .map(|slot| slot * 1009 * count % 16384 + number)
                .collect(),
            owners: BTreeMap::new(),
            epoch: 0,
        }
    }

    /// Returns the highest acknowledged epoch.
    pub(super) fn epoch(&self) -> u64 {
        self.epoch
    }

    /// Makes random changes until `stop` is set.
    pub(super) fn run(
        &mut self,
        targets: &[Target],
        mut rng: Rng,
        acknowledged: &AtomicU64,
        stop: &AtomicU64,
    ) -> Result<(), String> {
        while stop.load(Ordering::Relaxed) == 0 {
            let primaries: Vec<&Target> = targets.iter().filter(|node| node.is_primary).collect();
            let is_done = match rng.below(4) {
                0 => self.bump(primaries[rng.below(primaries.len())])?,
                _ => {
                    let slot = self.slots[rng.below(self.slots.len())];
                    self.assign(slot, primaries[rng.below(primaries.len())])?
                }
            };
            acknowledged.fetch_add(u64::from(is_done), Ordering::Relaxed);
        }
        Ok(())
    }

    fn bump(&mut self, target: &Target) -> Result<bool, String> {
        let Some(reply) = request(target, "CLUSTER BUMPEPOCH") else {
            return Ok(false);
        };
        let text = reply.text().unwrap_or_default();
        let Some(epoch) = text.strip_prefix("BUMPED ").or(text.strip_prefix("STILL ")) else {
            return check_rejection(&text);
        };
        let epoch = epoch
            .parse::<u64>()
            .map_err(|_| format!("unexpected BUMPEPOCH reply: {text}"))?;
        self.epoch = self.epoch.max(epoch);
        Ok(true)
    }

    /// Makes `target` the owner of `slot`.
    fn assign(&mut self, slot: usize, target: &Target) -> Result<bool, String> {
        let owner = &target.id;
        let owners = self.owners.entry(slot).or_default();
        let reply = request(target, &format!("CLUSTER SETSLOT {slot} NODE {owner}"));
        let text = reply.and_then(|reply| reply.text());
        if text.as_deref() == Some("OK") {
            // Keep the unacknowledged requests: they may still be in flight and commit later.
            owners.acknowledged = Some(owner.to_owned());
            return Ok(true);
        }
        owners.unacknowledged.insert(owner.to_owned());
        text.map_or(Ok(false), |text| check_rejection(&text))
    }

    /// Checks that each slot has its last acknowledged owner or an unacknowledged one. Returns the number of the
    /// latter.
    pub(super) fn compare(
        &mut self,
        topology: &Topology,
        found: &BTreeMap<usize, &String>,
    ) -> Result<u64, String> {
        // After a failover, the slot belongs to the shard's new primary.
        let is_primary_of = |owner: &String, id: &String| {
            let node = topology.nodes.get(id);
            let primary = node.and_then(|node| node.primary.as_ref());
            primary.unwrap_or(id) == owner
        };
        let mut unacknowledged = 0;
        for (slot, owners) in &mut self.owners {
            let owner = found[slot];
            let acknowledged = owners.acknowledged.as_ref();
            let is_acknowledged = acknowledged.is_some_and(|id| is_primary_of(owner, id));
            // Until the first acknowledgement, the slot may still have its initial owner.
            let is_possible = acknowledged.is_none()
                || owners
                    .unacknowledged
                    .iter()
                    .any(|id| is_primary_of(owner, id));
            if !is_acknowledged && !is_possible {
                return Err(format!(
                    "slot {slot} is owned by {owner}, expected one of {owners:?}"
                ));
            }
            unacknowledged += u64::from(!is_acknowledged);
            owners.acknowledged = Some(owner.clone());
            owners.unacknowledged.clear();
        }
        Ok(unacknowledged)
    }
}

/// Returns the reply, or `None` if the node is down or times out.
fn request(node: &Target, line: &str) -> Option<Value> {
    let mut client = Client::connect(node.address).ok()?;
    client.timeout(TIMEOUT);
    client.line(line).ok()
}

/// Returns `Ok(false)` (not acknowledged) for the errors that are expected without a quorum or right after a restart.
fn check_rejection(text: &str) -> Result<bool, String> {
    let allowed = [
        "LOADING ",
        "TRYAGAIN ",
        "CLUSTERDOWN ",
        "ERR Please use SETSLOT only with masters",
        "ERR Target node is not a master",
    ];
    match allowed.iter().any(|start| text.starts_with(start)) {
        true => Ok(false),
        false => Err(format!("unexpected reply to a topology change: {text}")),
    }
}
