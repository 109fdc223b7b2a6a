//! Checks on random topologies that the views are consistent and that routing matches Redis.

use super::*;
use crate::topology::Role;
use crate::topology::tests::random::{Rng, random_topology};

fn random_bool(rng: &mut Rng) -> bool {
    rng.below(2) == 0
}

fn call(rng: &mut Rng) -> Call {
    Call {
        is_write: random_bool(rng),
        is_asking: random_bool(rng),
        is_readonly: random_bool(rng),
        is_shard_pubsub: rng.below(8) == 0,
        is_migrate: rng.below(8) == 0,
    }
}

/// A key's slot, name and whether it exists locally.
type Key = (Slot, [u8; 1], bool);

/// Generates keys, usually of one slot. A repeated key is consistently present or absent.
fn keys(rng: &mut Rng) -> Vec<Key> {
    let first = rng.slot();
    let exists = rng.below(8);
    let count = rng.below(4);
    let key = |rng: &mut Rng| {
        let at = match rng.below(10) {
            0 => rng.slot(),
            _ => first,
        };
        let name = rng.below(3) as u8;
        (at, [name], exists >> name & 1 == 1)
    };
    (0..count).map(|_| key(rng)).collect()
}

/// Reference model: the steps of Redis's `getNodeByQuery`, applied directly to the topology.
fn reference_route(
    view: &View<'_>,
    keys: &[Key],
    call: Call,
    state: State,
    allowed: WhenDown,
) -> String {
    let topology = view.topology;
    let role = topology.role(view.myself);
    let own = match role {
        Some(Role::Primary(own)) => topology.shards().get(&own),
        _ => None,
    };
    let Some(&(slot, first, _)) = keys.first() else {
        return "OK".to_owned();
    };
    let Some((owner, shard)) = topology.shards().owner(slot) else {
        return "Down(NotServed)".to_owned();
    };
    let is_mine = role == Some(Role::Primary(owner));
    let migrating_to = own
        .and_then(|own| own.migrating.get(&slot))
        .filter(|_| is_mine);
    let is_importing = own.is_some_and(|own| own.importing.contains_key(&slot)) && !is_mine;
    if keys.iter().any(|&(other, ..)| other != slot) {
        return "CrossSlot".to_owned();
    }
    let counts = !call.is_shard_pubsub;
    let is_multi_key = keys.iter().any(|&(_, name, _)| name != first);
    let missing = keys.iter().filter(|(.., exists)| counts && !exists).count();
    let existing = keys.iter().filter(|(.., exists)| counts && *exists).count();
    if state == State::Fail {
        if call.is_shard_pubsub {
            if !allowed.allow_shard_pubsub {
                return "Down(Cluster)".to_owned();
            }
        } else if !allowed.allow_reads {
            return "Down(Cluster)".to_owned();
        } else if call.is_write {
            let text = "Down(ReadsOnly)";
            return text.to_owned();
        }
    }
    if (migrating_to.is_some() || is_importing) && call.is_migrate {
        return "OK".to_owned();
    }
    let try_again = "TryAgain";
    let address = |shard: ShardId| {
        let primary = topology.shards()[&shard].primary;
        let address = &topology.members()[&primary].address;
        format!("{}:{}", ip(address), address.port)
    };
    if let Some(to) = migrating_to.filter(|_| missing > 0) {
        return match existing > 0 {
            true => try_again.to_owned(),
            false => format!("ASK {slot} {}", address(*to)),
        };
    }
    if is_importing && call.is_asking {
        let is_split = is_multi_key && missing > 0;
        return if is_split { try_again } else { "OK" }.to_owned();
    }
    let is_replica = role == Some(Role::Replica(owner));
    let reads_here = call.is_readonly || call.is_shard_pubsub;
    if reads_here && is_replica && !call.is_write {
        return "OK".to_owned();
    }
    if shard.primary == view.myself {
        return "OK".to_owned();
    }
    // Unlike Redis, a node sends no client back to its own address.
    let [own, other] = [view.myself, shard.primary].map(|it| &topology.members()[&it].address);
    if own.ip.is_some() && (own.ip, own.bus_port) == (other.ip, other.bus_port) {
        return "Down(Cluster)".to_owned();
    }
    format!("MOVED {slot} {}", address(owner))
}

/// Returns a random topology in which most slots have an owner and many are migrating.
fn migrating_topology(rng: &mut Rng, seed: u64) -> Topology {
    let mut topology = random_topology(seed);
    for slot in (0..24).map(slot) {
        let (node, other) = (rng.node(), rng.node());
        // Refusals are covered by other tests.
        let _ = topology.apply(&Change::AddSlots {
            node,
            slots: [slot].into_iter().collect(),
        });
        let owner = topology
            .shards()
            .owner(slot)
            .map(|(_, shard)| shard.primary);
        let _ = topology.apply(&Change::MarkMigrating {
            node: owner.unwrap_or(node),
            slot,
            to: other,
        });
        let _ = topology.apply(&Change::MarkImporting {
            node: other,
            slot,
            from: owner.unwrap_or(node),
        });
    }
    assert_eq!(topology.check(), Ok(()));
    topology
}

#[test]
fn routing_matches_redis() {
    let no_peers = BTreeMap::new();
    let mut seen: BTreeMap<String, u64> = BTreeMap::new();
    let mut served = 0;
    for seed in 0..300 {
        let mut rng = Rng(seed);
        let topology = migrating_topology(&mut rng, seed);
        let members: Vec<NodeId> = topology.members().keys().copied().collect();
        let view = View {
            topology: &topology,
            myself: members[rng.below(members.len() as u64) as usize],
            peers: &no_peers,
            zones: &BTreeMap::new(),
            endpoint_type: EndpointType::Ip,
            over_tls: false,
        };
        let state = match rng.below(4) {
            0 => State::Fail,
            _ => State::Ok,
        };
        let allowed = WhenDown {
            allow_reads: random_bool(&mut rng),
            allow_shard_pubsub: random_bool(&mut rng),
        };
        let routing = view.routing(state, allowed);
        for _ in 0..300 {
            let (keys, call) = (keys(&mut rng), call(&mut rng));
            let slots = keys.iter().map(|&(slot, ..)| slot);
            let presence =
                || Presence::of(keys.iter().map(|(_, name, exists)| (&name[..], *exists)));
            let text = match routing.route(slots, call, presence) {
                Ok(()) => "OK".to_owned(),
                Err(redirection) => describe(redirection),
            };
            let expected = reference_route(&view, &keys, call, state, allowed);
            assert_eq!(text, expected, "seed {seed}: {keys:?} {call:?}");
            if keys.len() == 1 && routing.serves(keys[0].0) {
                assert_eq!(text, "OK", "seed {seed}: {keys:?} {call:?}");
                served += 1;
            }
            let kind = text.split(' ').next().unwrap_or_default();
            *seen.entry(kind.to_owned()).or_default() += 1;
        }
    }
    // Every outcome must be well covered.
    assert_eq!(seen.len(), 8, "{seen:?}");
    assert!(seen.values().all(|&count| count > 100), "{seen:?}");
    assert!(served > 100, "{served}");
}

/// Returns the signature that redis-cli compares between nodes: slot ownership without migration state.
fn signature(nodes: &str) -> Vec<String> {
    let line = |line: &str| {
        let fields: Vec<&str> = line.split(' ').collect();
        assert!(fields.len() >= 8, "{line}");
        let slots: Vec<&str> = fields[8..]
            .iter()
            .copied()
            .filter(|slot| !slot.starts_with('['))
            .collect();
        (!slots.is_empty()).then(|| format!("{}:{}", fields[0], slots.join(",")))
    };
    nodes.lines().filter_map(line).collect()
}

#[test]
fn views_agree_across_nodes() {
    for seed in 0..100 {
        let topology = random_topology(seed);
        let peers = BTreeMap::new();
        let view = |myself| View {
            topology: &topology,
            myself,
            peers: &peers,
            zones: const { &BTreeMap::new() },
            endpoint_type: EndpointType::Ip,
            over_tls: false,
        };
        let mut signatures = Vec::new();
        for (&node, member) in topology.members() {
            let nodes = view(node).nodes();
            let own: Vec<&str> = nodes
                .lines()
                .filter(|line| line.contains(" myself"))
                .collect();
            assert_eq!(own.len(), 1, "seed {seed}: {nodes}");
            let is_witness = member.kind == Kind::Witness;
            let shown = view(node).data_members().count() + usize::from(is_witness);
            assert_eq!(nodes.lines().count(), shown, "seed {seed}");
            signatures.push(signature(&nodes));
            // The routing table must agree with the topology.
            let routing = view(node).routing(State::Ok, WhenDown::default());
            for slot in Slot::all().step_by(7).chain((0..24).map(slot)) {
                let owner = topology.shards().owner(slot).map(|(id, _)| id);
                assert_eq!(routing.owner(slot).map(|entry| entry.shard), owner);
                let is_primary = owner.is_some_and(|id| topology.shards()[&id].primary == node);
                assert_eq!(routing.owns(slot), is_primary);
            }
        }
        signatures.dedup();
        assert_eq!(signatures.len(), 1, "seed {seed}");
    }
}
