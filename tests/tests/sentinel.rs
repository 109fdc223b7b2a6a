//! The Sentinel port: replies and events during group changes, and compatibility with Sentinel client libraries.

use std::net::SocketAddr;
use std::time::Duration;

use almandine_tests::process::{Directory, Server, Start, StartError, wait_until};
use almandine_tests::resp::{Client, Protocol, Value};
use almandine_tests::sentinel::{Fault, Library, Plan, Servers, Stage, play};

const PATIENCE: Duration = Duration::from_secs(30);

fn ours() -> Servers {
    Servers::Ours(["--ack-mode", "durable"].map(str::to_owned).to_vec())
}

fn set() -> Stage {
    Stage::set(&ours()).unwrap_or_else(|error| panic!("{error}"))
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
fn heard_until(client: &mut Client, channel: &str) -> Vec<String> {
    let mut heard = Vec::new();
    loop {
        let message = text(client.receive().expect("a message"));
        let [_, _, name, what] = message.as_slice() else {
            panic!("{message:?}");
        };
        heard.push(format!("{name} {what}"));
        if name == channel {
            return heard;
        }
    }
}

#[test]
fn a_switch_is_named_and_told_by_every_node() {
    let mut stage = set();
    let ports = stage.sentinel_ports();
    let mut listeners: Vec<Client> = ports.iter().map(|port| connect(*port)).collect();
    for listener in &mut listeners {
        listener.line("PSUBSCRIBE *").expect("a confirmation");
    }
    let before = stage.inflict(Fault::Switched).expect("it is taken");
    for listener in &mut listeners {
        let heard = heard_until(listener, "+slave");
        let places: Vec<&str> = heard
            .iter()
            .filter_map(|line| line.split(' ').next())
            .collect();
        let switch = places
            .iter()
            .position(|channel| *channel == "+switch-master");
        assert_eq!(switch, Some(places.len() - 2), "{heard:?}");
    }
    // Once the event is delivered, every node reports the same primary.
    let named = |port: &u16| {
        text(
            connect(*port)
                .line("SENTINEL GET-MASTER-ADDR-BY-NAME mymaster")
                .expect("an address"),
        )
    };
    let named: Vec<Vec<String>> = ports.iter().map(named).collect();
    assert!(named.windows(2).all(|pair| pair[0] == pair[1]), "{named:?}");
    assert_ne!(stage.primary(), Ok(before));
    stage
        .wait_until_whole()
        .unwrap_or_else(|error| panic!("{error}"));
    stage.end();
}

/// Commands that get the same reply from every Redis Sentinel version and from Almandine.
const SAME: &str = "\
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
fn names(client: &mut Client, line: &str) -> Vec<String> {
    let answer = client
        .line(line)
        .expect("an answer")
        .elements()
        .expect("an array");
    let record = match answer.first() {
        Some(Value::Array(record)) => record.clone(),
        _ => answer,
    };
    record.iter().step_by(2).filter_map(Value::text).collect()
}

/// A real Sentinel monitors the group, with an unreachable quorum so that it never starts a failover.
#[test]
fn answers_are_those_of_a_real_sentinel() {
    let Some(server) = Server::redis_if_installed() else {
        return;
    };
    let stage = set();
    let primary = stage.primary().expect("there is one");
    let port = stage.node(primary).address().port();
    let dir = Directory::new();
    let file = dir.path("sentinel.conf");
    let text = format!("sentinel monitor mymaster 127.0.0.1 {port} 9\n");
    std::fs::write(&file, text).expect("a file");
    let real = Start::new(server)
        .config_file(file)
        .dir(&dir)
        .args(["--sentinel"])
        .run();
    let real = real.unwrap_or_else(|error| panic!("{error}"));
    for version in Protocol::BOTH {
        let ours = Client::connect_with(local(stage.sentinel_ports()[0]), version);
        let (mut ours, mut theirs) = (ours.expect("the port is open"), real.client_with(version));
        for line in SAME.lines() {
            let [ours, theirs] =
                [&mut ours, &mut theirs].map(|client| client.line(line).expect("an answer"));
            assert_eq!(ours, theirs, "{version:?} {line}");
        }
    }
    let (mut ours, mut theirs) = (connect(stage.sentinel_ports()[0]), real.client());
    assert!(wait_until(PATIENCE, || !names(
        &mut theirs,
        "SENTINEL REPLICAS mymaster"
    )
    .is_empty()));
    for line in ["SENTINEL MASTER mymaster", "SENTINEL REPLICAS mymaster"] {
        assert_eq!(names(&mut ours, line), names(&mut theirs, line), "{line}");
    }
    stage.end();
}

#[test]
fn a_node_without_a_majority_closes_its_port_until_it_hears_one() {
    let stage = set();
    let port = stage.sentinel_ports()[2];
    let mut client = connect(port);
    assert_eq!(
        client.line("PING").expect("it is open"),
        Value::Simple(b"PONG".to_vec())
    );
    stage.node(0).freeze();
    stage.node(1).freeze();
    assert!(client.receive().is_err(), "the connection ends");
    let is_closed = || Client::connect(local(port)).is_err();
    assert!(wait_until(PATIENCE, is_closed), "{}", stage.logs());
    stage.node(0).thaw();
    stage.node(1).thaw();
    assert!(wait_until(PATIENCE, || !is_closed()), "{}", stage.logs());
    stage
        .wait_until_whole()
        .unwrap_or_else(|error| panic!("{error}"));
    stage.end();
}

#[test]
fn programs_go_on_when_their_primary_is_killed_replaced_and_frozen() {
    let plan = Plan {
        servers: ours(),
        libraries: Library::installed(),
        faults: Fault::ALL.to_vec(),
        times: 1,
    };
    let report = play(&plan, |line| eprintln!("{line}"));
    let report = report.unwrap_or_else(|error| panic!("{error}"));
    eprintln!("{report}");
    assert_eq!(report.lost, 0, "{report}");
}

#[test]
fn a_node_without_a_group_says_why_it_has_no_such_port() {
    for (args, reason) in [
        (vec!["--sentinel-port", "26379"], "needs replication-group"),
        (
            vec!["--sentinel-port", "26379", "--cluster-enabled", "yes"],
            "clients of a cluster ask it for CLUSTER SLOTS",
        ),
    ] {
        match Start::new(Server::Almandine).args(args).run() {
            Err(StartError::Ended { log, .. }) => assert!(log.contains(reason), "{log}"),
            Err(error) => panic!("{error}"),
            Ok(_) => panic!("it has started"),
        }
    }
}

/// An oversized or malformed request closes only the connection that sent it.
#[test]
fn bad_requests_end_their_connection_and_nothing_else() {
    let stage = set();
    let port = stage.sentinel_ports()[0];
    let mut client = connect(port);
    for (request, answer) in [
        (b"*1\r\n$999999999\r\n".to_vec(), "invalid bulk length"),
        (b"*99999999\r\n".to_vec(), "invalid multibulk length"),
        (vec![b'a'; 70_000], "too big inline request"),
    ] {
        let mut bad = connect(port);
        // It may be closed before everything is sent.
        let _ = bad.send_raw(&request);
        let said = bad.receive().ok().and_then(|said| said.text());
        assert!(
            said.as_ref().is_some_and(|said| said.contains(answer)),
            "{said:?}"
        );
        assert!(bad.receive().is_err());
        let pong = client.line("PING").expect("it goes on");
        assert_eq!(pong, Value::Simple(b"PONG".to_vec()));
    }
    stage.end();
}
