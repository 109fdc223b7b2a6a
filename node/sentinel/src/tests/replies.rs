//! Tests of Sentinel requests and replies.

use almandine_cluster::failover::SwitchoverState;

use super::*;

/// The replies of Redis Sentinel 8.10.2, except where Almandine must differ.
const REPLIES: &[(&str, &str)] = &[
    ("PING", "+PONG\r\n"),
    ("PING a", "$1\r\na\r\n"),
    ("ROLE", "*2\r\n$8\r\nsentinel\r\n*1\r\n$8\r\nmymaster\r\n"),
    ("AUTH default x", "+OK\r\n"),
    ("INFO replication", "$0\r\n\r\n"),
    (
        "CLIENT CAPA x",
        "-ERR unknown subcommand 'CAPA'. Try CLIENT HELP.\r\n",
    ),
    ("CLIENT TRACKING ON OPTIN", "+OK\r\n"),
    ("CLIENT SETINFO lib-name x", "+OK\r\n"),
    (
        "PUBLISH a b",
        "-ERR Only HELLO messages are accepted by Sentinel instances.\r\n",
    ),
    ("PUBLISH __sentinel__:hello b", ":1\r\n"),
    ("GET", "-ERR unknown command 'GET'\r\n"),
    (
        "GET a b",
        "-ERR unknown command 'GET', with args beginning with: 'a' 'b' \r\n",
    ),
    (
        "NOTHING a",
        "-ERR unknown command 'NOTHING', with args beginning with: 'a' \r\n",
    ),
    (
        "SENTINEL FOO",
        "-ERR unknown subcommand 'FOO'. Try SENTINEL HELP.\r\n",
    ),
    (
        "sentinel get-master-addr-by-name mymaster",
        "*2\r\n$8\r\n10.0.0.1\r\n$4\r\n7000\r\n",
    ),
    ("SENTINEL GET-MASTER-ADDR-BY-NAME x", "*-1\r\n"),
    (
        "SENTINEL CKQUORUM mymaster",
        "+OK 3 usable Sentinels. Quorum and failover authorization can be reached\r\n",
    ),
    ("SENTINEL RESET x", ":0\r\n"),
    ("SENTINEL RESET *", ":1\r\n"),
    ("SENTINEL FLUSHCONFIG", "+OK\r\n"),
    ("SENTINEL PENDING-SCRIPTS", "*0\r\n"),
    ("SENTINEL INFO-CACHE x", "*0\r\n"),
    ("SENTINEL SET mymaster auth-pass x quorum 2", "+OK\r\n"),
    ("SENTINEL SET mymaster rename-command a b", "+OK\r\n"),
    (
        "SENTINEL SET mymaster foo 2",
        "-ERR Unknown option or number of arguments for SENTINEL SET 'foo'\r\n",
    ),
    (
        "SENTINEL SET mymaster quorum 0",
        "-ERR Invalid argument '0' for SENTINEL SET 'quorum'\r\n",
    ),
    (
        "SENTINEL MONITOR mymaster 127.0.0.1 24001 2",
        "-ERR Duplicate master name.\r\n",
    ),
    (
        "SENTINEL MONITOR b 127.0.0.1 24001 0",
        "-ERR Quorum must be 1 or greater.\r\n",
    ),
    ("SENTINEL MONITOR b 127.0.0.1 x 2", "-ERR Invalid port\r\n"),
    (
        "SENTINEL MONITOR b 127.0.0.1 1 x",
        "-ERR Invalid quorum\r\n",
    ),
    (
        "SENTINEL IS-MASTER-DOWN-BY-ADDR 127.0.0.1 24009 0 *",
        "*3\r\n:0\r\n$1\r\n*\r\n:0\r\n",
    ),
    (
        "SENTINEL IS-MASTER-DOWN-BY-ADDR 127.0.0.1 x 0 *",
        "-ERR value is not an integer or out of range\r\n",
    ),
    (
        "SENTINEL CONFIG GET announce-ip",
        "*2\r\n$11\r\nannounce-ip\r\n$0\r\n\r\n",
    ),
    (
        "SENTINEL DEBUG foo",
        "-ERR Unknown option or number of arguments for SENTINEL DEBUG 'foo'\r\n",
    ),
    ("QUIT", "+OK\r\n"),
];

#[test]
fn replies_match_redis_sentinel() {
    let mut port = port(Params::default());
    let mut client = connect(&port);
    let unknown = "-ERR No such master with that name\r\n";
    let arity_error =
        |name: &str| format!("-ERR wrong number of arguments for '{name}' command\r\n");
    let extra_cases = [
        ("SENTINEL MASTER x", unknown),
        ("SENTINEL SLAVES x", unknown),
        ("SENTINEL SENTINELS x", unknown),
        ("SENTINEL CKQUORUM x", unknown),
        ("SENTINEL FAILOVER x", unknown),
        ("SENTINEL REMOVE x", unknown),
        ("SENTINEL SET x quorum 2", unknown),
        ("ROLE x", &arity_error("role")),
        ("SENTINEL", &arity_error("sentinel")),
        ("SENTINEL MASTERS x", &arity_error("sentinel|masters")),
        (
            "SENTINEL get-master-addr-by-name",
            &arity_error("sentinel|get-master-addr-by-name"),
        ),
        ("SENTINEL SET mymaster quorum", &arity_error("sentinel|set")),
        ("SENTINEL CONFIG GET", &arity_error("sentinel|config")),
        ("SENTINEL MYID", &format!("$40\r\n{}\r\n", name(3))),
    ];
    for (line, reply) in REPLIES.iter().chain(&extra_cases) {
        assert_eq!(send(&mut port, &mut client, line), *reply, "{line}");
    }
}

#[test]
fn hello_and_info_report_sentinel_mode() {
    let mut port = port(Params::default());
    let mut client = connect(&port);
    let hello = send(&mut port, &mut client, "HELLO 3");
    assert!(
        hello.starts_with("%6\r\n") && hello.contains("$4\r\nmode\r\n$8\r\nsentinel\r\n"),
        "{hello}"
    );
    assert!(!hello.contains("role"), "{hello}");
    assert_eq!(
        send(&mut port, &mut client, "SENTINEL GET-MASTER-ADDR-BY-NAME x"),
        "_\r\n"
    );
    let master = send(&mut port, &mut client, "SENTINEL MASTER mymaster");
    assert!(
        master.starts_with("%20\r\n$4\r\nname\r\n$8\r\nmymaster\r\n"),
        "{master}"
    );
    let info = send(&mut port, &mut client, "INFO");
    let titles = info.lines().filter_map(|line| line.split_once("# "));
    let titles: Vec<&str> = titles.map(|(_, title)| title).collect();
    assert_eq!(titles, ["Server", "Clients", "Stats", "CPU", "Sentinel"]);
    assert!(info.contains("redis_mode:sentinel\r\n"), "{info}");
    let master = "master0:name=mymaster,status=ok,address=10.0.0.1:7000,slaves=2,sentinels=3\r\n";
    assert!(info.contains(master), "{info}");
}

#[test]
fn every_command_of_the_port_is_listed_and_documented() {
    let mut port = port(Params::default());
    let mut client = connect(&port);
    let count = send(&mut port, &mut client, "COMMAND COUNT");
    let listed = table::listed();
    assert_eq!(count, format!(":{}\r\n", listed.len()));
    for line in [
        "COMMAND",
        "COMMAND DOCS",
        "COMMAND LIST",
        "COMMAND INFO sentinel|masters",
        "SENTINEL HELP",
    ] {
        let reply = send(&mut port, &mut client, line);
        let decoded = almandine_protocol::decode(reply.as_bytes());
        assert!(
            matches!(decoded, Ok(Some((_, length))) if length == reply.len()),
            "{line}: {reply}"
        );
    }
}

#[test]
fn subscribers_receive_group_events() {
    let mut port = port(Params::default());
    let mut subscriber = connect(&port);
    send(&mut port, &mut subscriber, "PSUBSCRIBE *");
    let refused = send(&mut port, &mut subscriber, "SENTINEL MYID");
    assert!(
        refused.starts_with("-ERR Can't execute 'sentinel|myid': only (P|S)SUBSCRIBE"),
        "{refused}"
    );
    let cluster = port.data_node.cluster.as_ref().expect("node is in a group");
    cluster.publish(cluster_view_of(3, promoted(), State::Ok));
    assert!(port.refresh());
    let deliveries = port.take_deliveries();
    let [delivery] = deliveries.as_slice() else {
        panic!("{deliveries:?}");
    };
    let text = String::from_utf8_lossy(&delivery.bytes);
    assert!(text.contains("+switch-master"), "{text}");
    port.remove_client(&subscriber);
    assert_eq!(port.node().clients.count(), 0);
}

#[test]
fn port_closes_without_quorum_or_group() {
    let mut port = port(Params::default());
    let cluster = || port.data_node.cluster.as_ref().expect("node is in a group");
    cluster()
        .detector
        .update(|status| status.has_quorum = false);
    assert!(!port.refresh());
    let cluster = port.data_node.cluster.as_ref().expect("node is in a group");
    cluster.detector.update(|status| status.has_quorum = true);
    let mut topology = group();
    let slots = Slot::all().collect();
    apply(&mut topology, vec![Change::DelSlots { slots }]);
    cluster.publish(cluster_view_of(3, topology, State::Ok));
    assert!(!port.refresh(), "the node is not in a group yet");
    let mut client = connect(&port);
    let reply = send(&mut port, &mut client, "SENTINEL MASTERS");
    assert_eq!(reply, "-ERR This node belongs to no group\r\n");
}

#[test]
fn lone_node_waits_for_seeds_before_serving() {
    for (seeds, is_served) in [("", true), ("10.0.0.1:7000", false)] {
        let mut params = Params::default();
        let set = params.set("cluster-seeds", &[seeds.as_bytes()]);
        set.expect("seeds are valid");
        let shard = ShardId::new([3; 20]);
        let mut alone = Topology::single_node(ClusterId::new([9; 20]), shard, admission(3));
        let slots = Slot::all().collect();
        let node = node(3);
        apply(&mut alone, vec![Change::AddSlots { node, slots }]);
        let cluster_view = cluster_view_of(3, alone, State::Ok);
        let data = Node::new(params, commands::table::index(), 1).in_group(cluster_view, true);
        let cluster = data.cluster.as_ref().expect("node is in a group");
        cluster.detector.update(|status| status.has_quorum = true);
        assert_eq!(Port::new(Arc::new(data), 1).refresh(), is_served, "{seeds}");
    }
}

fn with_passwords(sentinel_password: &str, data: &str) -> Port {
    let mut params = Params::default();
    params
        .set("sentinel-password", &[sentinel_password.as_bytes()])
        .expect("password is valid");
    params
        .set("requirepass", &[data.as_bytes()])
        .expect("password is valid");
    port(params)
}

#[test]
fn accepts_either_password_and_guards_admin_commands() {
    const NOAUTH: &str = "-NOAUTH Authentication required.\r\n";
    const QUERY: &str = "SENTINEL MASTERS";
    const CHANGE: &str = "SENTINEL RESET x";
    // Sentinel password, data password, first command, whether queries are then allowed, whether admin commands are.
    let cases = [
        ("", "", "PING", true, true),
        ("", "data", "PING", true, false),
        ("", "data", "AUTH data", true, true),
        ("", "data", "AUTH default data", true, true),
        (
            "",
            "data",
            "HELLO 2 AUTH default data SETNAME x",
            true,
            true,
        ),
        ("", "data", "AUTH wrong", true, false),
        ("own", "data", "PING", false, false),
        ("own", "data", "AUTH own", true, true),
        ("own", "data", "AUTH data", true, true),
        (
            "own",
            "data",
            "HELLO 2 SETNAME x AUTH default data",
            true,
            true,
        ),
        ("own", "data", "HELLO 2 AUTH default own", true, true),
        ("own", "data", "HELLO 2 AUTH default wrong", false, false),
        ("own", "", "AUTH own", true, true),
        ("own", "", "AUTH wrong", false, false),
    ];
    for (sentinel_password, data, command, may_query, may_change) in cases {
        let mut port = with_passwords(sentinel_password, data);
        let mut client = connect(&port);
        let reply = send(&mut port, &mut client, command);
        let case = format!("{sentinel_password:?} {data:?} {command}: {reply}");
        let queried = send(&mut port, &mut client, QUERY);
        assert_eq!(queried != NOAUTH, may_query, "{case}");
        let changed = send(&mut port, &mut client, CHANGE);
        assert_eq!(changed != NOAUTH, may_change, "{case}");
        let listed = send(&mut port, &mut client, "CLIENT LIST");
        assert_eq!(listed != NOAUTH, may_change, "{case}");
    }
}

#[test]
fn a_client_without_the_password_gets_only_what_discovery_needs() {
    let mut port = with_passwords("", "data");
    let mut client = connect(&port);
    let mut run = |line| send(&mut port, &mut client, line);
    for line in [
        "HELLO 3",
        "CLIENT SETINFO lib-name redis-py",
        "CLIENT SETNAME app",
        "CLIENT TRACKING ON OPTIN",
        "ROLE",
        "SENTINEL GET-MASTER-ADDR-BY-NAME mymaster",
        "SENTINEL MASTER mymaster",
        "SENTINEL REPLICAS mymaster",
        "SENTINEL SLAVES mymaster",
        "SENTINEL SENTINELS mymaster",
        "SUBSCRIBE +switch-master",
    ] {
        assert!(!run(line).starts_with('-'), "{line}");
    }
    assert!(run("CLIENT MAINT_NOTIFICATIONS ON").starts_with("-ERR unknown subcommand"));
    let info = run("INFO");
    assert!(info.contains("redis_mode:sentinel") && info.contains("master0:"));
    assert!(!info.contains("process_id") && !info.contains("connected_clients"));
    let guarded = [
        "ACL WHOAMI",
        "CLIENT INFO",
        "PUBLISH __sentinel__:hello x",
        "SENTINEL CKQUORUM mymaster",
        "SENTINEL CONFIG GET *",
        "SENTINEL DEBUG",
        "SENTINEL FLUSHCONFIG",
    ];
    for line in guarded {
        assert!(run(line).starts_with("-NOAUTH"), "{line}");
    }
    run("AUTH data");
    assert!(run("INFO").contains("process_id"));
    for line in guarded {
        assert!(!run(line).starts_with("-NOAUTH"), "{line}");
    }
}

#[test]
fn rejects_failover_in_progress_or_without_candidate() {
    let mut port = port(Params::default());
    let mut client = connect(&port);
    assert_eq!(
        send(&mut port, &mut client, "SENTINEL FAILOVER mymaster"),
        "+OK\r\n"
    );
    let cluster = port.data_node.cluster.as_ref().expect("node is in a group");
    cluster
        .detector
        .update(|status| status.switchover_state = SwitchoverState::WaitingForSync);
    let again = send(
        &mut port,
        &mut client,
        "SENTINEL FAILOVER mymaster COORDINATED",
    );
    assert_eq!(again, "-INPROG Failover already in progress\r\n");
    let cluster = port.data_node.cluster.as_ref().expect("node is in a group");
    publish_verdicts(cluster, &[(2, Verdict::Suspected)]);
    port.refresh();
    // Node 3 is not a candidate either: its replication link is down.
    let no_candidate = send(&mut port, &mut client, "SENTINEL FAILOVER mymaster");
    assert_eq!(
        no_candidate,
        "-NOGOODSLAVE No suitable replica to promote\r\n"
    );
}

#[test]
fn unknown_address_falls_back_to_local_ip() {
    let mut topology = group();
    let address = Address {
        ip: None,
        ..admission(1).address
    };
    let node = node(1);
    apply(&mut topology, vec![Change::SetAddress { node, address }]);
    let mut port = port(Params::default());
    let cluster = port.data_node.cluster.as_ref().expect("node is in a group");
    cluster.publish(cluster_view_of(3, topology, State::Ok));
    port.refresh();
    let mut client = connect(&port);
    let reply = send(
        &mut port,
        &mut client,
        "SENTINEL GET-MASTER-ADDR-BY-NAME mymaster",
    );
    assert_eq!(reply, "*2\r\n$9\r\n127.0.0.9\r\n$4\r\n7000\r\n");
}

/// Random requests in any connection state must get well-formed RESP replies.
#[test]
fn random_requests_get_valid_resp() {
    let words = [
        "SENTINEL",
        "MASTER",
        "MASTERS",
        "mymaster",
        "x",
        "SET",
        "quorum",
        "-1",
        "99999999999999999999",
        "CONFIG",
        "GET",
        "*",
        "CLIENT",
        "KILL",
        "ID",
        "LIST",
        "HELLO",
        "3",
        "AUTH",
        "SETNAME",
        "COMMAND",
        "DOCS",
        "INFO",
        "everything",
        "IS-MASTER-DOWN-BY-ADDR",
        "FAILOVER",
        "SUBSCRIBE",
        "UNSUBSCRIBE",
        "ROLE",
        "PING",
        "",
    ];
    let mut port = port(Params::default());
    let mut rng = almandine_storage::Rng::new(7);
    for _ in 0..20_000 {
        let mut client = connect(&port);
        for _ in 0..3 {
            let count = 1 + rng.bits() as usize % 6;
            let line: Vec<&str> = (0..count)
                .map(|_| words[rng.bits() as usize % words.len()])
                .collect();
            let line = line.join(" ");
            let reply = send(&mut port, &mut client, &line);
            let mut rest = reply.as_bytes();
            while !rest.is_empty() {
                let decoded = almandine_protocol::decode(rest);
                let Ok(Some((_, length))) = decoded else {
                    panic!("{line}: {reply}");
                };
                rest = &rest[length..];
            }
        }
        port.remove_client(&client);
        port.take_deliveries();
    }
}
