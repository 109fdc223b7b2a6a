use super::*;
use crate::refusal::Refusal;

/// Replies captured from a server. In the file, a line with a name precedes each reply.
struct Captured {
    text: &'static str,
    /// The replication offset at the first capture; `last_offset` is the one after slot migrations started.
    offset: u64,
    last_offset: u64,
    /// Whether CLUSTER SHARDS has a field `id`, which older clients fail on.
    has_shard_ids: bool,
}

const REDIS: Captured = Captured {
    text: include_str!("captured/redis-8.2.txt"),
    offset: 67,
    last_offset: 67,
    has_shard_ids: false,
};
const VALKEY: Captured = Captured {
    text: include_str!("captured/valkey-9.1.txt"),
    offset: 81,
    // Valkey replicates slot migration state, which advances the offset.
    last_offset: 493,
    has_shard_ids: true,
};

impl Captured {
    #[track_caller]
    fn reply(&self, name: &str) -> String {
        let mut lines = self.text.lines();
        let is_found = lines.any(|line| line == name);
        assert!(is_found, "no reply {name}");
        let reply = lines.next().expect("a reply after its name");
        reply.replace("\\r", "\r").replace("\\n", "\n")
    }
}

#[derive(Clone, Copy)]
enum Resp {
    Two,
    Three,
}

/// Encodes a reply as the server does.
fn encode(value: &ReplyValue, resp: Resp) -> String {
    let all = |values: &mut dyn Iterator<Item = &ReplyValue>| -> String {
        values.map(|value| encode(value, resp)).collect()
    };
    match (value, resp) {
        (ReplyValue::Integer(number), _) => format!(":{number}\r\n"),
        (ReplyValue::Bulk(text), _) => bulk(text),
        (ReplyValue::Nil, Resp::Two) => "$-1\r\n".to_owned(),
        (ReplyValue::Nil, Resp::Three) => "_\r\n".to_owned(),
        (ReplyValue::Array(items), _) => format!("*{}\r\n{}", items.len(), all(&mut items.iter())),
        (ReplyValue::Map(pairs), _) => {
            let head = match resp {
                Resp::Two => format!("*{}\r\n", 2 * pairs.len()),
                Resp::Three => format!("%{}\r\n", pairs.len()),
            };
            let pairs = pairs
                .iter()
                .map(|(key, value)| bulk(key) + &encode(value, resp));
            head + &pairs.collect::<String>()
        }
    }
}

fn bulk(text: &str) -> String {
    format!("${}\r\n{text}\r\n", text.len())
}

/// Removes the shard IDs from a CLUSTER SHARDS reply.
fn without_ids(reply: &str) -> String {
    let mut reply = reply
        .replace("*6\r\n$5\r\nslots", "*4\r\n$5\r\nslots")
        .replace("%3\r\n$5\r\nslots", "%2\r\n$5\r\nslots");
    for node in [A, B, C] {
        let id = bulk("id") + &bulk(&shard(node).to_hex());
        reply = reply.replace(&id, "");
    }
    reply
}

#[track_caller]
fn assert_shards(view: &View<'_>, server: &Captured, name: &str, resp: Resp) {
    let reply = server.reply(name);
    let expected = match server.has_shard_ids {
        true => without_ids(&reply),
        false => reply,
    };
    assert_eq!(encode(&view.shards(), resp), expected, "{name}");
}

/// Checks and removes the fields of CLUSTER INFO that the recorded Redis 8.2 lacks.
fn redis_part(info: &str) -> &str {
    info.strip_suffix("cluster_slot_migration_active_tasks:0\r\ncluster_version:1\r\n")
        .expect("the newer fields come last")
}

#[test]
fn fresh_node_matches_redis() {
    let (topology, peers) = (fresh(), BTreeMap::new());
    let view = view(&topology, &peers);
    for server in [REDIS, VALKEY] {
        assert_eq!(bulk(&view.nodes()), server.reply("nodes fresh"));
        assert_eq!(
            encode(&view.slots(), Resp::Two),
            server.reply("slots fresh")
        );
        assert_shards(&view, &server, "shards fresh", Resp::Two);
        let links = view.links([]);
        assert_eq!(encode(&links, Resp::Two), server.reply("links fresh"));
    }
    let state = view.state(QuorumSide::Majority, Coverage::Partial);
    let info = view.info(state, &Traffic::default());
    assert_eq!(bulk(redis_part(&info)), REDIS.reply("info fresh"));
    assert_eq!(view.my_shard(), Some(shard(A)));
    let mut alone = topology.clone();
    let half = Change::AddSlots {
        node: A,
        slots: slots(0, 8191),
    };
    apply_ok(&mut alone, half);
    let view = View {
        topology: &alone,
        ..view
    };
    assert_eq!(encode(&view.slots(), Resp::Two), REDIS.reply("slots alone"));
}

#[test]
fn endpoint_types_match_redis_and_valkey() {
    let kinds = [
        (EndpointType::Ip, "ip"),
        (EndpointType::Hostname, "hostname"),
        (EndpointType::Unknown, "unknown-endpoint"),
    ];
    let (three, named) = (three(), with_hostname());
    for server in [REDIS, VALKEY] {
        let peers = healthy(server.offset);
        for (endpoint_type, name) in kinds {
            let view = |topology| View {
                endpoint_type,
                ..view(topology, &peers)
            };
            let plain = encode(&view(&three).slots(), Resp::Two);
            assert_eq!(plain, server.reply(&format!("slots {name}")));
            for (resp, suffix) in [(Resp::Two, ""), (Resp::Three, " resp3")] {
                let slots = encode(&view(&named).slots(), resp);
                assert_eq!(slots, server.reply(&format!("slots named {name}{suffix}")));
                let name = format!("shards named {name}{suffix}");
                assert_shards(&view(&named), &server, &name, resp);
            }
        }
    }
}

#[test]
fn a_replica_without_data_is_loading_and_not_listed() {
    let (topology, peers) = (three(), healthy(0));
    let view = view(&topology, &peers);
    for server in [REDIS, VALKEY] {
        assert_shards(&view, &server, "shards loading", Resp::Two);
    }
    assert!(!encode(&view.slots(), Resp::Two).contains(&B.to_hex()));
}

#[test]
fn each_node_shows_its_own_open_slots() {
    let (topology, peers) = (with_migrations(), healthy(REDIS.offset));
    for (myself, name) in [(A, "a"), (B, "b"), (C, "c")] {
        let view = View {
            myself,
            ..view(&topology, &peers)
        };
        let nodes = bulk(&view.nodes());
        assert_eq!(nodes, REDIS.reply(&format!("nodes open {name}")));
        // A replica of Valkey shows its primary's open slots too.
        if myself != B {
            assert_eq!(nodes, VALKEY.reply(&format!("nodes open {name}")));
        }
    }
    let view = view(&topology, &peers);
    let lines = view.replicas(A).expect("A is a primary");
    let lines = ReplyValue::Array(lines.into_iter().map(ReplyValue::from).collect());
    assert_eq!(encode(&lines, Resp::Two), REDIS.reply("replicas"));
    let text = |node| view.replicas(node);
    let not_a_primary = Refusal::NotPrimary;
    assert_eq!(text(B), Err(not_a_primary));
    let witness = NodeId::new([0x0e; 20]);
    assert_eq!(text(witness), Err(Refusal::UnknownNode(witness)));
    assert_eq!(text(C), Ok(Vec::new()));
}

#[test]
fn distinguishes_failed_from_suspected() {
    let topology = with_migrations();
    for server in [REDIS, VALKEY] {
        let mut peers = failed(server.last_offset);
        let nodes = bulk(&view(&topology, &peers).nodes());
        assert_eq!(nodes, server.reply("nodes failed"));
        let slots = encode(&view(&topology, &peers).slots(), Resp::Two);
        assert_eq!(slots, server.reply("slots failed"));
        assert_shards(
            &view(&topology, &peers),
            &server,
            "shards failed",
            Resp::Two,
        );
        peers.insert(C, down(Verdict::Suspected, 0));
        let nodes = bulk(&view(&topology, &peers).nodes());
        assert_eq!(nodes, server.reply("nodes suspected"));
    }
}

#[test]
fn info_counts_as_redis_does() {
    let (topology, peers) = (three(), healthy(REDIS.offset));
    let view = View {
        myself: B,
        ..view(&topology, &peers)
    };
    let traffic = Traffic {
        sent: vec![("ping", 14), ("pong", 16), ("meet", 0)],
        received: vec![("ping", 15), ("pong", 14), ("meet", 1)],
        links_dropped: 0,
    };
    let state = view.state(QuorumSide::Majority, Coverage::Full);
    let info = view.info(state, &traffic);
    assert_eq!(bulk(redis_part(&info)), REDIS.reply("info"));

    let topology = with_migrations();
    let mut peers = failed(REDIS.offset);
    peers.insert(C, down(Verdict::Suspected, 0));
    let view = super::view(&topology, &peers);
    let traffic = Traffic {
        sent: vec![("ping", 21), ("pong", 23), ("meet", 2), ("fail", 1)],
        received: vec![("ping", 23), ("pong", 22), ("meet", 0), ("fail", 1)],
        links_dropped: 0,
    };
    let state = view.state(QuorumSide::Minority, Coverage::Full);
    let info = view.info(state, &traffic);
    assert_eq!(bulk(redis_part(&info)), REDIS.reply("info suspected"));
}

#[test]
fn cluster_state_needs_coverage_and_quorum() {
    use Coverage::{Full, Partial};
    let topology = three();
    let mut peers = healthy(1);
    let state = |peers: &BTreeMap<NodeId, Peer>, side, coverage| {
        view(&topology, peers).state(side, coverage)
    };
    assert_eq!(state(&peers, QuorumSide::Majority, Full), State::Ok);
    assert_eq!(state(&peers, QuorumSide::Minority, Partial), State::Fail);
    peers.insert(C, down(Verdict::Suspected, 0));
    assert_eq!(state(&peers, QuorumSide::Majority, Full), State::Ok);
    peers.insert(C, down(Verdict::Failed, 0));
    assert_eq!(state(&peers, QuorumSide::Majority, Full), State::Fail);
    assert_eq!(state(&peers, QuorumSide::Majority, Partial), State::Ok);
    let no_slots = fresh();
    let alone = BTreeMap::new();
    let state = view(&no_slots, &alone).state(QuorumSide::Majority, Partial);
    assert_eq!(state, State::Fail);
}

#[test]
fn slot_stats_have_the_shape_and_order_of_redis() {
    let (topology, peers) = (with_migrations(), healthy(1));
    let view = view(&topology, &peers);
    let usage = |at: Slot| match at == slot(7365) {
        true => SlotUsage {
            keys: 1,
            cpu_us: 22,
            bytes_in: 30,
            bytes_out: 35,
        },
        false => SlotUsage::default(),
    };
    let range =
        |first, last, metrics: &[Metric]| view.slot_range(slot(first)..=slot(last), metrics, usage);
    let all = &Metric::ALL;
    let text = encode(&range(6, 8, all), Resp::Two);
    assert_eq!(text, REDIS.reply("slot-stats"));
    let text = encode(&range(7365, 7365, all), Resp::Three);
    assert_eq!(text, REDIS.reply("slot-stats resp3"));
    let text = encode(&range(6, 6, &Metric::ALWAYS), Resp::Two);
    assert_eq!(text, REDIS.reply("slot-stats off"));
    for (order, name) in [
        (SortOrder::Descending, "slot-stats ordered"),
        (SortOrder::Ascending, "slot-stats ordered asc"),
    ] {
        let value = view.slots_by(Metric::KeyCount, order, 2, all, usage);
        assert_eq!(encode(&value, Resp::Two), REDIS.reply(name));
    }
    let replica = View { myself: B, ..view };
    let value = replica.slot_range(slot(6)..=slot(8), all, usage);
    assert_eq!(encode(&value, Resp::Two), REDIS.reply("slot-stats"));
}

#[test]
fn links_match_redis_and_omit_witnesses() {
    let (topology, peers) = (with_migrations(), healthy(1));
    let link = |direction, node| Link {
        direction,
        node,
        created_ms: PONG_MS,
        is_writing: false,
        buffer_bytes: 48,
        waiting_bytes: 48,
    };
    let witness = NodeId::new([0x0e; 20]);
    let links = [C, witness, B]
        .into_iter()
        .flat_map(|node| [link(Direction::To, node), link(Direction::From, node)]);
    let value = view(&topology, &peers).links(links);
    assert_eq!(encode(&value, Resp::Two), REDIS.reply("links"));
}

#[test]
fn a_witness_shows_itself_and_an_unknown_address_is_marked() {
    let (mut topology, peers) = (three(), healthy(1));
    let mut address = admission(C, 20).address;
    address.ip = None;
    apply_ok(&mut topology, Change::SetAddress { node: C, address });
    let myself = NodeId::new([0x0e; 20]);
    let view = View {
        myself,
        ..view(&topology, &peers)
    };
    let nodes = view.nodes();
    let own = format!("{myself} 127.0.0.1:31030@31035 myself - 0 0 0 connected\n");
    assert!(nodes.contains(&own), "{nodes}");
    assert!(nodes.contains(":31020@31025 master,noaddr - "), "{nodes}");
    assert_eq!(view.my_shard(), None);
}
