use super::*;

const PUBSUB_ONLY: WhenDown = WhenDown {
    allow_reads: false,
    allow_shard_pubsub: true,
};
/// Key `a` hashes to a slot of node C, and `{c}1` to a slot of node A.
const KEY_ON_C: &[u8] = b"a";
const KEY_ON_A: &[u8] = b"{c}1";

const PRESENT: Presence = Presence {
    some_present: true,
    some_missing: false,
    is_multi_key: false,
};
const MISSING: Presence = Presence {
    some_present: false,
    some_missing: true,
    is_multi_key: false,
};
const PARTLY_PRESENT: Presence = Presence {
    some_present: true,
    some_missing: true,
    is_multi_key: true,
};
const READ: Call = Call {
    is_write: false,
    is_asking: false,
    is_readonly: false,
    is_shard_pubsub: false,
    is_migrate: false,
};

fn routing_of(topology: &Topology, myself: NodeId) -> Routing {
    let peers = healthy(1);
    let view = View {
        myself,
        ..view(topology, &peers)
    };
    view.routing(State::Ok, PUBSUB_ONLY)
}

/// The redirection, or `OK`.
fn route(routing: &Routing, slots: &[Slot], call: Call, keys: Presence) -> String {
    match routing.route(slots.iter().copied(), call, || keys) {
        Ok(()) => "OK".to_owned(),
        Err(redirection) => describe(redirection),
    }
}

#[test]
fn moved_uses_preferred_endpoint_type() {
    let peers = healthy(1);
    let (three, named) = (three(), with_hostname());
    let text = |topology, myself, endpoint_type, key| {
        let view = View {
            endpoint_type,
            myself,
            ..view(topology, &peers)
        };
        let routing = view.routing(State::Ok, PUBSUB_ONLY);
        route(&routing, &[Slot::of(key)], READ, PRESENT)
    };
    use EndpointType::{Hostname, Ip, Unknown};
    assert_eq!(text(&three, A, Ip, KEY_ON_C), "MOVED 15495 127.0.0.1:31020");
    assert_eq!(text(&three, A, Hostname, KEY_ON_C), "MOVED 15495 ?:31020");
    assert_eq!(text(&three, A, Unknown, KEY_ON_C), "MOVED 15495 :31020");
    assert_eq!(
        text(&named, A, Hostname, KEY_ON_C),
        "MOVED 15495 c.example:31020"
    );
    assert_eq!(text(&named, B, Hostname, KEY_ON_A), "MOVED 7365 ?:31000");
    assert_eq!(text(&three, A, Ip, KEY_ON_A), "OK");
    assert_eq!(text(&three, C, Ip, KEY_ON_C), "OK");
}

#[test]
fn rejects_cross_slot_and_unassigned_slots() {
    let mut topology = three();
    let delete = Change::DelSlots {
        slots: slots(100, 100),
    };
    apply_ok(&mut topology, delete);
    let routing = routing_of(&topology, A);
    let text = |numbers: &[u16]| {
        let slots: Vec<Slot> = numbers.iter().copied().map(slot).collect();
        route(&routing, &slots, READ, PRESENT)
    };
    let crossed = "CrossSlot";
    assert_eq!(text(&[]), "OK");
    assert_eq!(text(&[1, 1]), "OK");
    assert_eq!(text(&[1, 2]), crossed);
    assert_eq!(text(&[9000, 1]), crossed);
    // The first key's slot is checked first.
    assert_eq!(text(&[100, 1]), "Down(NotServed)");
    assert_eq!(text(&[1, 100]), crossed);
    assert_eq!(text(&[100]), "Down(NotServed)");
    assert!(routing.owner(slot(100)).is_none() && !routing.owns(slot(100)));
    assert!(routing.owns(slot(99)) && !routing.owns(slot(9000)));
    let owner = routing.owner(slot(9000)).expect("the shard of node C");
    assert_eq!((owner.shard, owner.primary.node), (shard(C), C));
}

#[test]
fn replica_serves_readonly_clients() {
    let routing = routing_of(&three(), B);
    let readonly = Call {
        is_readonly: true,
        ..READ
    };
    let write = Call {
        is_write: true,
        ..readonly
    };
    let pubsub = Call {
        is_shard_pubsub: true,
        ..READ
    };
    let at = |number, call| route(&routing, &[slot(number)], call, PRESENT);
    assert_eq!(at(7365, READ), "MOVED 7365 127.0.0.1:31000");
    assert_eq!(at(7365, readonly), "OK");
    assert_eq!(at(7365, pubsub), "OK");
    assert_eq!(at(7365, write), "MOVED 7365 127.0.0.1:31000");
    assert_eq!(at(15495, readonly), "MOVED 15495 127.0.0.1:31020");
}

const TRY_AGAIN: &str = "TryAgain";

#[test]
fn migrating_slot_serves_present_keys() {
    let topology = with_migrations();
    let routing = routing_of(&topology, A);
    assert!(
        routing.is_migrating_or_importing(slot(5))
            && routing.is_migrating_or_importing(slot(16000))
    );
    assert!(
        !routing.is_migrating_or_importing(slot(7)) && !routing.is_migrating_or_importing(slot(8))
    );
    let at = |call, keys| route(&routing, &[slot(5), slot(5)], call, keys);
    assert_eq!(at(READ, PRESENT), "OK");
    assert_eq!(at(READ, MISSING), "ASK 5 127.0.0.1:31020");
    assert_eq!(at(READ, PARTLY_PRESENT), TRY_AGAIN);
    let migrate = Call {
        is_migrate: true,
        ..READ
    };
    let pubsub = Call {
        is_shard_pubsub: true,
        ..READ
    };
    assert_eq!(at(migrate, PARTLY_PRESENT), "OK");
    assert_eq!(at(pubsub, MISSING), "OK");
    // A replica ignores the migration state, as in Redis.
    let replica = routing_of(&topology, B);
    let readonly = Call {
        is_readonly: true,
        ..READ
    };
    assert_eq!(route(&replica, &[slot(5)], readonly, MISSING), "OK");
    assert_eq!(
        route(&replica, &[slot(5)], READ, MISSING),
        "MOVED 5 127.0.0.1:31000"
    );
}

#[test]
fn importing_slot_requires_asking() {
    let routing = routing_of(&with_migrations(), A);
    let at = |call, keys| route(&routing, &[slot(16000), slot(16000)], call, keys);
    let asking = Call {
        is_asking: true,
        ..READ
    };
    assert_eq!(at(READ, PRESENT), "MOVED 16000 127.0.0.1:31020");
    assert_eq!(at(asking, MISSING), "OK");
    assert_eq!(at(asking, PRESENT), "OK");
    assert_eq!(at(asking, PARTLY_PRESENT), TRY_AGAIN);
    let all_missing = Presence {
        is_multi_key: true,
        ..MISSING
    };
    assert_eq!(at(asking, all_missing), TRY_AGAIN);
    let channels = Call {
        is_shard_pubsub: true,
        ..asking
    };
    assert_eq!(at(channels, PARTLY_PRESENT), "OK");
    let migrate = Call {
        is_migrate: true,
        ..READ
    };
    assert_eq!(at(migrate, MISSING), "OK");
    // ASKING applies only to importing slots.
    assert_eq!(
        route(&routing, &[slot(9000)], asking, PRESENT),
        "MOVED 9000 127.0.0.1:31020"
    );
}

#[test]
fn a_shard_without_slots_imports() {
    let mut topology = three();
    let node = NodeId::new([0xdd; 20]);
    topology.admit(shard(node), admission(node, 40));
    let mark = Change::MarkImporting {
        node,
        slot: slot(5),
        from: A,
    };
    apply_ok(&mut topology, mark);
    let routing = routing_of(&topology, node);
    let asking = Call {
        is_asking: true,
        ..READ
    };
    assert_eq!(route(&routing, &[slot(5)], asking, MISSING), "OK");
    assert_eq!(
        route(&routing, &[slot(5)], READ, MISSING),
        "MOVED 5 127.0.0.1:31000"
    );
}

#[test]
fn respects_allow_when_down_settings() {
    let (topology, peers) = (three(), healthy(1));
    let text = |when_down, call| {
        let routing = view(&topology, &peers).routing(State::Fail, when_down);
        assert_eq!(routing.state(), State::Fail);
        route(&routing, &[slot(1)], call, PRESENT)
    };
    let write = Call {
        is_write: true,
        ..READ
    };
    let pubsub = Call {
        is_shard_pubsub: true,
        ..READ
    };
    let reads = WhenDown {
        allow_reads: true,
        allow_shard_pubsub: false,
    };
    let down = "Down(Cluster)";
    assert_eq!(text(PUBSUB_ONLY, READ), down);
    assert_eq!(text(PUBSUB_ONLY, write), down);
    assert_eq!(text(PUBSUB_ONLY, pubsub), "OK");
    assert_eq!(text(reads, READ), "OK");
    assert_eq!(text(reads, write), "Down(ReadsOnly)");
    assert_eq!(text(reads, pubsub), down);
}

#[test]
fn keys_are_counted_as_redis_counts_them() {
    let of = |keys: &[(&'static [u8], bool)]| Presence::of(keys.iter().copied());
    assert_eq!(of(&[(b"k", true)]), PRESENT);
    assert_eq!(of(&[(b"k", false), (b"k", false)]), MISSING);
    assert_eq!(of(&[(b"k", false), (b"l", true)]), PARTLY_PRESENT);
    assert_eq!(of(&[]), Presence::default());
}

#[test]
fn a_node_at_the_address_of_a_lost_primary_does_not_redirect_to_itself() {
    let (mut topology, wiped) = (three(), NodeId::new([0x0f; 20]));
    topology.admit(shard(wiped), admission(wiped, 20));
    let routing = routing_of(&topology, wiped);
    let reply = |key| route(&routing, &[Slot::of(key)], READ, PRESENT);
    assert_eq!(reply(KEY_ON_C), "Down(Cluster)");
    assert!(reply(KEY_ON_A).starts_with("MOVED"));
    assert!(routing.stands_in_for_primary() && !routing_of(&topology, C).stands_in_for_primary());
}
