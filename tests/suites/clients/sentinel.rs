//! The Sentinel port: replies and events during group changes, and compatibility with Sentinel client libraries.

use std::net::SocketAddr;
use std::time::Duration;

use almandine_tests::clients::{Fault, Fixture, Library, Mode, Plan, Servers, run_plan};
use almandine_tests::process::{Directory, Server, ServerBuilder, StartError, wait_until};
use almandine_tests::resp::{Client, Protocol, Value};

const TIMEOUT: Duration = Duration::from_secs(30);

fn ours() -> Servers {
    Servers::Ours(Mode::Group.durable_args())
}

fn start_group() -> Fixture {
    Fixture::start(&ours()).unwrap_or_else(|error| panic!("{error}"))
}

fn local(port: u16) -> SocketAddr {
    SocketAddr::from(([127, 0, 0, 1], port))
}

fn connect(port: u16) -> Client {
    Client::connect(local(port)).expect("the port is open")
}

fn text(value: Value) -> Vec<String> {
    let elements = value.elements().expect("an array");
    elements.iter().filter_map(Value::text).collect()
}

/// Receives messages up to and including the first one on `channel`.
fn receive_until(client: &mut Client, channel: &str) -> Vec<String> {
    let mut messages = Vec::new();
    loop {
        let message = text(client.receive().expect("a message"));
        let [_, _, name, payload] = message.as_slice() else {
            panic!("{message:?}");
        };
        messages.push(format!("{name} {payload}"));
        if name == channel {
            return messages;
        }
    }
}

#[test]
fn every_node_publishes_switch_master() {
    let mut fixture = start_group();
    let ports = fixture.sentinel_ports();
    let mut subscribers: Vec<Client> = ports.iter().map(|port| connect(*port)).collect();
    for subscriber in &mut subscribers {
        subscriber.line("PSUBSCRIBE *").expect("a confirmation");
    }
    let before = fixture
        .inject(Fault::Switched)
        .expect("the switchover is accepted");
    for subscriber in &mut subscribers {
        let messages = receive_until(subscriber, "+slave");
        let channels: Vec<&str> = messages
            .iter()
            .filter_map(|line| line.split(' ').next())
            .collect();
        let switch = channels
            .iter()
            .position(|channel| *channel == "+switch-master");
        assert_eq!(switch, Some(channels.len() - 2), "{messages:?}");
    }
    // Once the event is delivered, every node reports the same primary.
    let reported = |port: &u16| {
        text(
            connect(*port)
                .line("SENTINEL GET-MASTER-ADDR-BY-NAME mymaster")
                .expect("an address"),
        )
    };
    let reported: Vec<Vec<String>> = ports.iter().map(reported).collect();
    assert!(
        reported.windows(2).all(|pair| pair[0] == pair[1]),
        "{reported:?}"
    );
    assert_ne!(fixture.primary(), Ok(before));
    fixture
        .wait_until_healthy()
        .unwrap_or_else(|error| panic!("{error}"));
    fixture.check_logs();
}

/// Commands that get the same reply from every Redis Sentinel version and from Almandine.
const COMMON_COMMANDS: &str = "\
PING a b
ROLE
ROLE x
HELLO 4
HELLO 3 FOO
AUTH x
AUTH default x
AUTH bob x
INFO replication
CLIENT CAPA x
CLIENT SETNAME a
CLIENT TRACKING ON OPTIN
PUBLISH a b
PUBLISH __sentinel__:hello b
GET a b
NOTHING a
SENTINEL
SENTINEL FOO
SENTINEL MASTERS x
SENTINEL MASTER x
SENTINEL SLAVES x
SENTINEL SENTINELS x
SENTINEL GET-MASTER-ADDR-BY-NAME mymaster
SENTINEL GET-MASTER-ADDR-BY-NAME x
SENTINEL get-master-addr-by-name
SENTINEL CKQUORUM x
SENTINEL FAILOVER x
SENTINEL RESET x
SENTINEL FLUSHCONFIG
SENTINEL PENDING-SCRIPTS
SENTINEL INFO-CACHE x
SENTINEL REMOVE x
SENTINEL SET x quorum 2
SENTINEL SET mymaster foo 2
SENTINEL SET mymaster quorum
SENTINEL SET mymaster quorum 0
SENTINEL MONITOR mymaster 127.0.0.1 24001 2
SENTINEL MONITOR b 127.0.0.1 24001 0
SENTINEL MONITOR b 127.0.0.1 x 2
SENTINEL MONITOR b 127.0.0.1 1 x
SENTINEL IS-MASTER-DOWN-BY-ADDR 127.0.0.1 1 0 *
SENTINEL IS-MASTER-DOWN-BY-ADDR 127.0.0.1 x 0 *
SENTINEL CONFIG GET announce-ip
SENTINEL DEBUG foo";

/// The names of the fields of a record, or of the first one in a list.
fn field_names(client: &mut Client, line: &str) -> Vec<String> {
    let reply = client
        .line(line)
        .expect("a reply")
        .elements()
        .expect("an array");
    let record = match reply.first() {
        Some(Value::Array(record)) => record.clone(),
        _ => reply,
    };
    record.iter().step_by(2).filter_map(Value::text).collect()
}

/// A real Sentinel monitors the group, with an unreachable quorum so that it never starts a failover.
#[test]
#[ignore = "needs Redis 7"]
fn replies_match_redis_sentinel() {
    let server = Server::redis();
    let fixture = start_group();
    let primary = fixture.primary().expect("a primary");
    let port = fixture.node(primary).address().port();
    let dir = Directory::new();
    let file = dir.path("sentinel.conf");
    let text = format!("sentinel monitor mymaster 127.0.0.1 {port} 9\n");
    std::fs::write(&file, text).expect("a file");
    let real = ServerBuilder::new(server)
        .config_file(file)
        .dir(&dir)
        .args(["--sentinel"])
        .run();
    let real = real.unwrap_or_else(|error| panic!("{error}"));
    for version in Protocol::BOTH {
        let ours = Client::connect_with(local(fixture.sentinel_ports()[0]), version);
        let (mut ours, mut theirs) = (ours.expect("the port is open"), real.client_with(version));
        for line in COMMON_COMMANDS.lines() {
            let [ours, theirs] =
                [&mut ours, &mut theirs].map(|client| client.line(line).expect("a reply"));
            assert_eq!(ours, theirs, "{version:?} {line}");
        }
    }
    let (mut ours, mut theirs) = (connect(fixture.sentinel_ports()[0]), real.client());
    assert!(wait_until(TIMEOUT, || !field_names(
        &mut theirs,
        "SENTINEL REPLICAS mymaster"
    )
    .is_empty()));
    for line in ["SENTINEL MASTER mymaster", "SENTINEL REPLICAS mymaster"] {
        assert_eq!(
            field_names(&mut ours, line),
            field_names(&mut theirs, line),
            "{line}"
        );
    }
    fixture.check_logs();
}

#[test]
fn port_is_closed_without_quorum() {
    let fixture = start_group();
    let port = fixture.sentinel_ports()[2];
    let mut client = connect(port);
    assert_eq!(
        client.line("PING").expect("it is open"),
        Value::Simple(b"PONG".to_vec())
    );
    fixture.node(0).freeze();
    fixture.node(1).freeze();
    assert!(client.receive().is_err(), "the connection is closed");
    let is_closed = || Client::connect(local(port)).is_err();
    assert!(wait_until(TIMEOUT, is_closed), "{}", fixture.logs());
    fixture.node(0).thaw();
    fixture.node(1).thaw();
    assert!(wait_until(TIMEOUT, || !is_closed()), "{}", fixture.logs());
    fixture
        .wait_until_healthy()
        .unwrap_or_else(|error| panic!("{error}"));
    fixture.check_logs();
}

#[test]
#[ignore = "needs client libraries"]
fn client_libraries_survive_failovers() {
    let plan = Plan {
        mode: Mode::Group,
        servers: ours(),
        libraries: [&Library::SENTINEL_ONLY[..], &[Library::GoRedis]].concat(),
        faults: Mode::Group.faults().to_vec(),
        times: 1,
    };
    let report = run_plan(&plan, |line| eprintln!("{line}"));
    let report = report.unwrap_or_else(|error| panic!("{error}"));
    eprintln!("{report}");
    assert_eq!(report.lost, 0, "{report}");
}

#[test]
fn sentinel_port_requires_group() {
    for (args, reason) in [
        (vec!["--sentinel-port", "26379"], "needs replication-group"),
        (
            vec!["--sentinel-port", "26379", "--cluster-enabled", "yes"],
            "cluster clients discover primaries with CLUSTER SLOTS",
        ),
    ] {
        match ServerBuilder::new(Server::Almandine).args(args).run() {
            Err(StartError::Exited { log, .. }) => assert!(log.contains(reason), "{log}"),
            Err(error) => panic!("{error}"),
            Ok(_) => panic!("the node must not start"),
        }
    }
}

/// An oversized or malformed request closes only the connection that sent it.
#[test]
fn bad_request_closes_only_its_connection() {
    let fixture = start_group();
    let port = fixture.sentinel_ports()[0];
    let mut client = connect(port);
    for (request, expected) in [
        (b"*1\r\n$999999999\r\n".to_vec(), "invalid bulk length"),
        (b"*99999999\r\n".to_vec(), "invalid multibulk length"),
        (vec![b'a'; 70_000], "too big inline request"),
    ] {
        let mut bad = connect(port);
        // It may be closed before everything is sent.
        let _ = bad.send_raw(&request);
        let error = bad.receive().ok().and_then(|error| error.text());
        assert!(
            error.as_ref().is_some_and(|error| error.contains(expected)),
            "{error:?}"
        );
        assert!(bad.receive().is_err());
        let pong = client.line("PING").expect("other connections stay open");
        assert_eq!(pong, Value::Simple(b"PONG".to_vec()));
    }
    fixture.check_logs();
}
