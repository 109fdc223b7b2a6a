//! A durable primary shows neither unconfirmed nor stale data, in a cluster or in a replication group.
//!
//! Until then it is unconfirmed.

use std::net::SocketAddr;
use std::time::Duration;

use almandine_tests::cluster::{Cluster, ClusterMode, Plan};
use almandine_tests::process::{LinkFault, wait_for, wait_until};
use almandine_tests::resp::{Client, Protocol, Value};

const TIMEOUT: Duration = Duration::from_secs(60);
/// Long enough for a reply that is not held back to arrive.
const QUIET: Duration = Duration::from_millis(500);
/// With these, a frozen replica stays in sync and writes stay unconfirmed until it resumes.
const NO_TIMEOUTS: [&str; 4] = ["--isr-timeout", "600000", "--ack-timeout", "600000"];
const GET_SCRIPT: &str = "return(redis.call('GET',KEYS[1]))";
const LIBRARY: &str = "#!lua name=library\nredis.register_function{function_name='get', flags={'no-writes'}, \
                       callback=function(keys) return redis.call('GET', keys[1]) end}";

/// A durable primary with two replicas in sync.
struct Shard {
    nodes: Cluster,
    primary: usize,
    replicas: [usize; 2],
}

impl Shard {
    fn start(mode: ClusterMode, args: &[&str]) -> Shard {
        let durable = ["--appendonly", "yes", "--ack-mode", "durable"];
        let plan = Plan::new().mode(mode).proxies();
        let nodes = plan.args(&durable).args(args).start(3);
        for number in [1, 2] {
            nodes.meet(number, 0);
        }
        if mode == ClusterMode::Cluster {
            nodes.wait_for_topology("three nodes", |topology| topology.nodes.len() == 3);
            nodes.call_ok(0, "CLUSTER ADDSLOTSRANGE 0 16383");
            for number in [1, 2] {
                nodes.call_ok(number, &format!("CLUSTER REPLICATE {}", nodes.id(0)));
            }
        }
        let has_three_voters = |number: usize| match mode {
            ClusterMode::Group => nodes.group_field(number, "group_voters") == "3",
            ClusterMode::Cluster => {
                let fields = nodes.call(number, "CLUSTER VOTERS").elements();
                let mut fields = fields.unwrap_or_default().into_iter();
                fields.find(|field| *field == Value::bulk("voters"));
                let voters = fields.next().and_then(Value::elements);
                voters.is_some_and(|voters| voters.len() == 3)
            }
        };
        let is_ready = |number: &usize| {
            nodes.group_field(*number, "insync_replicas") == "2"
                && (0..3).all(has_three_voters)
                && nodes.try_call(*number, "SET k old") == Ok(Value::ok())
        };
        let primary = wait_for(TIMEOUT, || (0..3).find(is_ready));
        let primary = primary.unwrap_or_else(|| panic!("no primary\n{}", nodes.logs()));
        Shard {
            nodes,
            primary,
            replicas: [(primary + 1) % 3, (primary + 2) % 3],
        }
    }

    /// Pipelines the commands in `lines`, separated by semicolons, on a new connection to the primary.
    fn send(&self, lines: &str) -> Client {
        let mut client = self.nodes.client(self.primary);
        let mut bytes = Vec::new();
        for line in lines.split(';') {
            let words: Vec<&str> = line.split_whitespace().collect();
            almandine_tests::resp::encode_request(&words, &mut bytes);
        }
        client.send_raw(&bytes).expect("the request is sent");
        client
    }

    /// Waits until the primary has executed `command` once.
    #[track_caller]
    fn wait_until_executed(&self, command: &str) {
        self.nodes.wait(command, |_| {
            let stats = self.nodes.call_ok(self.primary, "INFO commandstats").text();
            stats.is_some_and(|stats| stats.contains(&format!("cmdstat_{command}:calls=1,")))
        });
    }

    /// Partitions the primary from the other nodes and sets `k` on its successor.
    fn replace_primary(&self) {
        self.nodes.isolate(self.primary, LinkFault::Closed);
        let accepts = |number: &usize| self.nodes.try_call(*number, "SET k new") == Ok(Value::ok());
        self.nodes
            .wait("a failover", |_| self.replicas.iter().any(accepts));
    }
}

fn subscriber(nodes: &Cluster, number: usize, channel: &str) -> Client {
    let mut client = nodes.client(number);
    client.call(&["SUBSCRIBE", channel]).expect("a reply");
    client
}

fn message(channel: &str, text: &str) -> Value {
    Value::Array(["message", channel, text].map(Value::bulk).to_vec())
}

fn error_code(reply: &Value) -> Option<String> {
    let Value::Error(text) = reply else {
        return None;
    };
    let text = String::from_utf8_lossy(text);
    text.split(' ').next().map(str::to_owned)
}

/// Requests whose last reply depends on the dataset.
fn reads(mode: ClusterMode) -> Vec<String> {
    let mut reads = [
        "GET k",
        "KEYS *",
        "SCAN 0",
        "DBSIZE",
        "RANDOMKEY",
        "SETNX k other",
        "LPUSH k wrong-type",
        "MULTI; GET k; EXEC",
        "FCALL get 1 k",
        "FCALL_RO get 1 k",
        "FUNCTION LIST",
        "FUNCTION DUMP",
        "EVAL return(redis.call('DBSIZE')) 0",
        "BLPOP empty 0.01",
    ]
    .map(str::to_owned)
    .to_vec();
    reads.extend(["EVAL", "EVAL_RO"].map(|name| format!("{name} {GET_SCRIPT} 1 k")));
    if mode == ClusterMode::Cluster {
        reads.push("CLUSTER COUNTKEYSINSLOT 7629".to_owned());
        reads.push("CLUSTER GETKEYSINSLOT 7629 1".to_owned());
    }
    reads
}

fn load_library(shard: &Shard) {
    let mut client = shard.nodes.client(shard.primary);
    let reply = client.call(&["FUNCTION", "LOAD", LIBRARY]);
    assert_eq!(reply.expect("a reply"), Value::bulk("library"));
}

#[test]
fn every_kind_of_read_waits_for_an_unconfirmed_write() {
    for mode in [ClusterMode::Cluster, ClusterMode::Group] {
        let mut shard = Shard::start(mode, &NO_TIMEOUTS);
        load_library(&shard);
        shard.nodes.freeze(shard.replicas[0]);
        let _writer = shard.send("APPEND k er");
        shard.wait_until_executed("append");
        let mut requests = reads(mode);
        // An administrative command later in the pipeline must not release the reply to the read.
        requests.push("GET k; CONFIG GET port".to_owned());
        let mut clients: Vec<Client> = requests.iter().map(|lines| shard.send(lines)).collect();
        wait_until(QUIET, || clients.iter_mut().all(Client::is_readable));
        let early = requests.iter().zip(&mut clients);
        let early: Vec<&String> = early
            .filter_map(|(lines, client)| client.is_readable().then_some(lines))
            .collect();
        assert!(early.is_empty(), "{mode:?} replied to {early:?}");
        shard.nodes.thaw(shard.replicas[0]);
        for (lines, client) in requests.iter().zip(&mut clients) {
            let code = error_code(&client.receive().expect("a reply"));
            assert!(code.is_none_or(|code| code == "WRONGTYPE"), "{lines}");
        }
    }
}

#[test]
fn a_replaced_primary_refuses_every_kind_of_read() {
    for (mode, codes) in [
        (
            ClusterMode::Group,
            &["MASTERDOWN", "READONLY", "EXECABORT"][..],
        ),
        (ClusterMode::Cluster, &["CLUSTERDOWN", "EXECABORT"]),
    ] {
        let shard = Shard::start(mode, &[]);
        load_library(&shard);
        shard.replace_primary();
        for lines in reads(mode) {
            let mut client = shard.send(&lines);
            let replies = lines.split(';').map(|_| client.receive().expect("a reply"));
            let reply = replies.collect::<Vec<_>>().pop().expect("a reply");
            let is_refused = error_code(&reply).is_some_and(|code| codes.contains(&&*code));
            assert!(is_refused, "{mode:?}: {lines}: {reply:?}");
        }
        let opt_out = "CONFIG SET cluster-allow-reads-when-down yes";
        shard.nodes.call_ok(shard.primary, opt_out);
        shard.nodes.wait("stale reads are allowed", |_| {
            shard.nodes.call(shard.primary, "GET k") == Value::bulk("old")
        });
    }
}

#[test]
fn a_primary_that_loses_its_lease_invalidates_client_caches() {
    let shard = Shard::start(ClusterMode::Group, &[]);
    let mut client = shard.nodes.node(shard.primary).client_with(Protocol::Resp3);
    client.line("CLIENT TRACKING ON").expect("a reply");
    client.line("GET k").expect("a reply");
    shard.replace_primary();
    let flush = Value::Push(vec![Value::bulk("invalidate"), Value::Null]);
    assert_eq!(client.receive().expect("an invalidation"), flush);
}

#[test]
fn clients_of_a_demoted_group_primary_get_no_replica_reads() {
    let shard = Shard::start(ClusterMode::Group, &[]);
    let mut client = shard.nodes.client(shard.primary);
    assert_eq!(client.line("FAILOVER").expect("a reply"), Value::ok());
    shard.nodes.wait("the connection is closed", |_| {
        let Ok(replies) = client.pipeline(&[vec!["ROLE"], vec!["GET", "k"]]) else {
            return true;
        };
        let role = replies[0].clone().elements().unwrap_or_default();
        let is_replica = role.first() == Some(&Value::bulk("slave"));
        assert!(!is_replica || replies[1].is_error(), "{replies:?}");
        false
    });
    shard
        .nodes
        .wait("a new connection can read from the replica", |_| {
            shard.nodes.try_call(shard.primary, "GET k") == Ok(Value::bulk("old"))
        });
}

#[test]
fn an_uncertain_write_stays_hidden_while_too_few_replicas_are_in_sync() {
    hide_uncertain_write(ClusterMode::Cluster);
    hide_uncertain_write(ClusterMode::Group);
}

fn hide_uncertain_write(mode: ClusterMode) {
    let args = [&NO_TIMEOUTS[..], &["--min-insync", "3"]].concat();
    let mut shard = Shard::start(mode, &args);
    shard.nodes.freeze(shard.replicas[0]);
    let mut writer = shard.send("APPEND k er");
    shard.wait_until_executed("append");
    shard
        .nodes
        .call_ok(shard.primary, "CONFIG SET isr-timeout 1000");
    let reply = writer.receive().expect("a reply");
    assert_eq!(error_code(&reply).as_deref(), Some("UNCERTAIN"));
    let reply = shard.nodes.call(shard.primary, "GET k");
    assert_eq!(
        error_code(&reply).as_deref(),
        Some("NOREPLICAS"),
        "{reply:?}"
    );
    shard.nodes.thaw(shard.replicas[0]);
    shard.nodes.wait("the write is confirmed", |_| {
        shard.nodes.call(shard.primary, "GET k") == Value::bulk("older")
    });
}

/// Adds a node outside the shard and returns a client that receives the primary's messages there.
fn remote_subscriber(shard: &mut Shard) -> (usize, Client) {
    let remote = shard.nodes.add(&[]);
    let nodes = &shard.nodes;
    nodes.meet(remote, shard.primary);
    nodes.wait_for_topology("four nodes", |topology| topology.nodes.len() == 4);
    let mut probe = subscriber(nodes, remote, "probe");
    shard.nodes.wait("a message crosses the bus", |_| {
        nodes.call_ok(shard.primary, "PUBLISH probe hello");
        probe.is_readable()
    });
    (remote, subscriber(nodes, remote, "news"))
}

#[test]
fn messages_are_delivered_when_their_transaction_is_confirmed() {
    let mut shard = Shard::start(ClusterMode::Cluster, &NO_TIMEOUTS);
    let (_, remote) = remote_subscriber(&mut shard);
    let mut subscribers = [remote, subscriber(&shard.nodes, shard.primary, "news")];
    shard.nodes.freeze(shard.replicas[0]);
    let _writer = shard.send("MULTI; SET k new; PUBLISH news 1; EXEC; PUBLISH news 2");
    shard.wait_until_executed("exec");
    let is_early = wait_until(QUIET, || subscribers.iter_mut().any(Client::is_readable));
    assert!(!is_early, "a message was delivered before the confirmation");
    shard.nodes.thaw(shard.replicas[0]);
    for client in &mut subscribers {
        for text in ["1", "2"] {
            assert_eq!(client.receive().expect("a message"), message("news", text));
        }
    }
}

#[test]
fn messages_of_an_uncertain_transaction_are_never_delivered() {
    let args = [&NO_TIMEOUTS[..], &["--notify-keyspace-events", "KA"]].concat();
    let mut shard = Shard::start(ClusterMode::Cluster, &args);
    let (other, mut remote) = remote_subscriber(&mut shard);
    let locals = ["news", "__keyspace@0__:k"];
    let locals = locals.map(|channel| subscriber(&shard.nodes, shard.primary, channel));
    shard.nodes.freeze(shard.replicas[0]);
    let _writer = shard.send("MULTI; SET k lost; PUBLISH news lost; EXEC");
    shard.wait_until_executed("exec");
    shard.nodes.isolate(shard.primary, LinkFault::Closed);
    shard.nodes.thaw(shard.replicas[0]);
    shard.nodes.wait("a failover", |_| {
        let is_primary = |number: &usize| shard.nodes.group_field(*number, "role") == "master";
        shard.replicas.iter().any(is_primary)
    });
    shard.nodes.heal();
    for mut local in locals {
        let received = local.receive();
        assert!(received.is_err(), "{received:?}");
        assert!(local.is_readable(), "the connection is still open");
    }
    shard
        .nodes
        .wait("the old primary rejoins as a replica", |_| {
            shard.nodes.group_field(shard.primary, "master_link_status") == "up"
        });
    shard.nodes.call_ok(other, "PUBLISH news end");
    assert_eq!(remote.receive().expect("a message"), message("news", "end"));
}

#[test]
fn a_slow_script_releases_neither_its_messages_nor_earlier_replies_unconfirmed() {
    let args = [&NO_TIMEOUTS[..], &["--busy-reply-threshold", "10"]].concat();
    let mut shard = Shard::start(ClusterMode::Group, &args);
    shard.nodes.allow_warning("Slow script detected");
    let mut listener = subscriber(&shard.nodes, shard.primary, "news");
    shard.nodes.freeze(shard.replicas[0]);
    let script = "redis.call('PUBLISH','news','1')while(true)do--[[]]end";
    let mut writer = shard.send(&format!("SET k new; EVAL {script} 0"));
    shard.nodes.wait("the script is suspended", |_| {
        error_code(&shard.nodes.call(shard.primary, "ECHO x")).as_deref() == Some("BUSY")
    });
    wait_until(QUIET, || writer.is_readable() && listener.is_readable());
    assert_eq!(
        (writer.is_readable(), listener.is_readable()),
        (false, false)
    );
    shard.nodes.thaw(shard.replicas[0]);
    assert_eq!(writer.receive().expect("a reply"), Value::ok());
    shard.nodes.call_ok(shard.primary, "SCRIPT KILL");
    assert_eq!(listener.receive().expect("a message"), message("news", "1"));
}

#[test]
fn a_client_that_took_a_loading_replica_for_the_primary_gets_no_replica_reads() {
    let mut shard = Shard::start(ClusterMode::Group, &NO_TIMEOUTS);
    let replica = shard.replicas[0];
    let address = SocketAddr::from(([127, 0, 0, 1], shard.nodes.port(replica)));
    let fill = vec![vec!["INCR", "n"]; 10_000];
    // On a busy machine the client can miss the loading; each attempt makes the AOF longer.
    let connect_while_loading = || {
        let mut writer = shard.nodes.client(shard.primary);
        writer.pipeline(&fill).expect("replies");
        shard.nodes.kill(replica);
        std::thread::scope(|scope| {
            scope.spawn(|| shard.nodes.restart(replica).expect("the server starts"));
            let mut client = wait_for(TIMEOUT, || Client::connect(address).ok())?;
            client.line("ROLE").ok()?;
            let reply = client.line("GET k").ok()?;
            (error_code(&reply).as_deref() == Some("LOADING")).then_some(client)
        })
    };
    let mut client = wait_for(TIMEOUT, connect_while_loading).expect("the node is seen loading");
    shard.nodes.wait("the replication link is up", |_| {
        shard.nodes.group_field(replica, "master_link_status") == "up"
    });
    let reply = client.line("GET k").expect("a reply");
    assert_eq!(error_code(&reply).as_deref(), Some("MASTERDOWN"));
}
