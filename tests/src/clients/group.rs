//! A primary, two replicas and three Sentinel ports. State is queried only through the Sentinel protocol, so that
//! Almandine and Redis are treated alike.

use std::net::SocketAddr;
use std::time::Duration;

use almandine_probe::free_port;

use super::{Fault, TIMEOUT};
use crate::process::{
    Directory, Server, ServerBuilder, ServerProcess, assert_no_warnings, unexpected_warnings,
    wait_until,
};
use crate::resp::{Client, Value};

const DATA_NODES: usize = 3;
/// Short, because the port may belong to a frozen node.
const REPLY_TIMEOUT: Duration = Duration::from_millis(500);
/// Redis Sentinel's `down-after-milliseconds`. Lower values cause false alarms.
const DOWN_AFTER: u32 = 1000;
/// Warnings that are normal when peers stop or restart.
const EXPECTED_WARNINGS: [&str; 7] = [
    "Cannot reach a seed",
    "Connection with master lost",
    "Connection with replica lost",
    "Quarantined writes",
    "Quarantined a snapshot",
    "The shard waits for the node that has its data",
    "No quorum of the voters is reachable",
];

/// The servers under test.
#[derive(Debug, Clone)]
pub enum Servers {
    /// Three of our nodes with these arguments.
    Ours(Vec<String>),
    /// The same and a witness, whose Sentinel port is the only one that clients know.
    OursWithWitness(Vec<String>),
    /// Three instances of this server, plus three in Sentinel mode.
    Sentinel(Server),
}

/// The running servers and their Sentinel ports.
pub struct Fixture {
    nodes: Vec<Node>,
    /// Separate Sentinel processes; empty for Almandine.
    sentinels: Vec<(Directory, ServerProcess)>,
    sentinel_ports: Vec<u16>,
    is_ours: bool,
}

struct Node {
    builder: ServerBuilder,
    dir: Directory,
    port: u16,
    process: Option<ServerProcess>,
}

fn local(port: u16) -> SocketAddr {
    SocketAddr::from(([127, 0, 0, 1], port))
}

fn describe(error: impl std::fmt::Display) -> String {
    error.to_string()
}

impl Fixture {
    /// Starts the servers and waits until the group is healthy.
    ///
    /// # Errors
    /// Fails if they do not start or the group does not form.
    pub fn start(servers: &Servers) -> Result<Fixture, String> {
        let fixture = match servers {
            Servers::Ours(args) => Fixture::start_almandine(args, DATA_NODES)?,
            Servers::OursWithWitness(args) => Fixture::start_almandine(args, DATA_NODES + 1)?,
            Servers::Sentinel(server) => Fixture::start_reference(server)?,
        };
        fixture.wait_until_healthy()?;
        Ok(fixture)
    }

    fn start_reference(server: &Server) -> Result<Fixture, String> {
        let mut fixture = Fixture::empty(false);
        for _ in 0..3 {
            let primary = fixture.nodes.first().map(|node| node.port.to_string());
            let replica_args = primary
                .iter()
                .flat_map(|port| ["--replicaof", "127.0.0.1", port]);
            let replica_args: Vec<&str> = replica_args.collect();
            fixture.add(server, free_port().map_err(describe)?, &replica_args)?;
        }
        let primary = fixture.nodes[0].port;
        for _ in 0..3 {
            let (dir, port) = (Directory::new(), free_port().map_err(describe)?);
            let file = dir.path("sentinel.conf");
            let text = format!(
                "sentinel monitor mymaster 127.0.0.1 {primary} 2\nsentinel down-after-milliseconds mymaster {DOWN_AFTER}\n"
            );
            std::fs::write(&file, text).map_err(describe)?;
            let builder = ServerBuilder::new(server.clone())
                .config_file(file)
                .dir(&dir);
            let process = builder
                .port(port)
                .args(["--sentinel"])
                .run()
                .map_err(describe)?;
            fixture.sentinels.push((dir, process));
            fixture.sentinel_ports.push(port);
        }
        Ok(fixture)
    }

    /// Starts `count` nodes, of which those after the data nodes are witnesses.
    fn start_almandine(args: &[String], count: usize) -> Result<Fixture, String> {
        let mut fixture = Fixture::empty(true);
        let mut seed = None;
        for number in 0..count {
            let [data_port, bus, sentinel] = [free_port(), free_port(), free_port()];
            let (data_port, bus, sentinel) = (
                data_port.map_err(describe)?,
                bus.map_err(describe)?,
                sentinel.map_err(describe)?,
            );
            let seed = seed.get_or_insert_with(|| format!("127.0.0.1:{data_port}@{bus}"));
            let (port, bus) = (sentinel.to_string(), bus.to_string());
            let group_args = [
                "--replication-group",
                "mymaster",
                "--cluster-port",
                &bus,
                "--cluster-seeds",
                seed,
                "--sentinel-port",
                &port,
            ];
            let args: Vec<&str> = group_args
                .into_iter()
                .chain(args.iter().map(String::as_str))
                .chain((number >= DATA_NODES).then_some("--witness"))
                .collect();
            fixture.add(&Server::Almandine, data_port, &args)?;
            fixture.sentinel_ports.push(sentinel);
        }
        Ok(fixture)
    }

    fn empty(is_ours: bool) -> Fixture {
        Fixture {
            nodes: Vec::new(),
            sentinels: Vec::new(),
            sentinel_ports: Vec::new(),
            is_ours,
        }
    }

    fn add(&mut self, server: &Server, port: u16, args: &[&str]) -> Result<(), String> {
        let dir = Directory::new();
        let builder = ServerBuilder::new(server.clone())
            .dir(&dir)
            .port(port)
            .args(args);
        let process = Some(builder.clone().run().map_err(describe)?);
        self.nodes.push(Node {
            builder,
            dir,
            port,
            process,
        });
        Ok(())
    }

    /// Returns a node's process.
    ///
    /// # Panics
    /// If it is not running.
    #[track_caller]
    pub fn node(&self, number: usize) -> &ServerProcess {
        let process = self.nodes[number].process.as_ref();
        process.unwrap_or_else(|| panic!("node {number} is not running"))
    }

    /// Returns the Sentinel ports for clients: the witness's if there is one, or else all in node order.
    pub fn sentinel_ports(&self) -> Vec<u16> {
        match self.sentinel_ports.split_at(DATA_NODES) {
            (ports, []) | (_, ports) => ports.to_vec(),
        }
    }

    /// Returns the first successful reply from any Sentinel port.
    fn query(&self, words: &[&str]) -> Option<Value> {
        self.sentinel_ports
            .iter()
            .find_map(|port| query(*port, words))
    }

    /// Returns the index of the primary according to Sentinel.
    ///
    /// # Errors
    /// Fails if no port reports one.
    pub fn primary(&self) -> Result<usize, String> {
        let address = self.query(&["SENTINEL", "GET-MASTER-ADDR-BY-NAME", "mymaster"]);
        let found = address.clone().and_then(|address| self.number(address));
        found.ok_or_else(|| {
            format!(
                "no Sentinel port names a primary: {address:?}\n{}",
                self.logs()
            )
        })
    }

    /// Returns the index of the node with this address.
    fn number(&self, address: Value) -> Option<usize> {
        let port = address.elements()?.get(1)?.text()?.parse::<u16>().ok()?;
        self.nodes.iter().position(|node| node.port == port)
    }

    /// Waits until every port reports a healthy primary with two connected replicas.
    ///
    /// # Errors
    /// Fails on timeout.
    pub fn wait_until_healthy(&self) -> Result<(), String> {
        match wait_until(TIMEOUT, || {
            self.sentinel_ports.iter().all(|port| is_healthy(*port))
        }) {
            true => Ok(()),
            false => Err(format!(
                "timed out waiting for a healthy group\n{}",
                self.logs()
            )),
        }
    }

    /// Waits until all ports, except the one on node `before`, report a different primary.
    ///
    /// # Errors
    /// Fails on timeout.
    pub fn wait_for_new_primary(&self, before: usize) -> Result<(), String> {
        let ports = self.sentinel_ports.iter().enumerate();
        let ports = ports.filter(|(number, _)| !self.is_ours || *number != before);
        let ports: Vec<u16> = ports.map(|(_, port)| *port).collect();
        let is_replaced = |port: &u16| {
            let named = query(*port, &["SENTINEL", "GET-MASTER-ADDR-BY-NAME", "mymaster"]);
            named.is_some_and(|named| self.number(named).is_some_and(|primary| primary != before))
        };
        match wait_until(TIMEOUT, || ports.iter().all(is_replaced)) {
            true => Ok(()),
            false => Err(format!(
                "timed out waiting for a new primary\n{}",
                self.logs()
            )),
        }
    }

    /// Applies `fault` to the primary and returns its index.
    ///
    /// # Errors
    /// Fails if there is no primary or SENTINEL FAILOVER is rejected.
    pub fn inject(&mut self, fault: Fault) -> Result<usize, String> {
        let primary = self.primary()?;
        let node = &mut self.nodes[primary];
        match fault {
            Fault::Migrated => return Err("a group has no slots".to_owned()),
            Fault::Killed => node.process = None,
            Fault::Frozen => node.process.iter().for_each(ServerProcess::freeze),
            Fault::Switched => {
                let reply = self.query(&["SENTINEL", "FAILOVER", "mymaster"]);
                if reply != Some(Value::ok()) {
                    return Err(format!("SENTINEL FAILOVER: {reply:?}"));
                }
            }
        }
        Ok(primary)
    }

    /// Restarts or resumes the victim.
    ///
    /// # Errors
    /// Fails if it does not start.
    pub fn undo(&mut self, fault: Fault, victim: usize) -> Result<(), String> {
        let node = &mut self.nodes[victim];
        match fault {
            Fault::Killed => node.process = Some(node.builder.clone().run().map_err(describe)?),
            Fault::Frozen => node.process.iter().for_each(ServerProcess::thaw),
            Fault::Switched | Fault::Migrated => {}
        }
        Ok(())
    }

    /// Returns the logs of all data nodes.
    pub fn logs(&self) -> String {
        let log = |node: &Node| {
            let contents = std::fs::read(node.dir.path("log")).unwrap_or_default();
            format!(
                "--- port {}:\n{}",
                node.port,
                String::from_utf8_lossy(&contents)
            )
        };
        self.nodes.iter().map(log).collect()
    }

    /// Checks Almandine's logs and stops the servers.
    ///
    /// # Panics
    /// On an unexpected warning.
    pub fn check_logs(self) {
        if self.is_ours {
            assert_no_warnings(
                &unexpected_warnings(&self.logs(), &EXPECTED_WARNINGS),
                "the node logs",
            );
        }
    }
}

fn query(port: u16, words: &[&str]) -> Option<Value> {
    let mut client = Client::connect(local(port)).ok()?;
    client.timeout(REPLY_TIMEOUT);
    let reply = client.call(words).ok()?;
    (!reply.is_error() && !reply.is_null()).then_some(reply)
}

/// A field of a record, which is an array of names and values.
fn field(record: &Value, name: &str) -> Option<String> {
    let fields = record.clone().elements()?;
    let mut pairs = fields.as_chunks().0.iter();
    let [_, value] = pairs.find(|[key, _]| key.text().as_deref() == Some(name))?;
    value.text()
}

fn is_healthy(port: u16) -> bool {
    let master = query(port, &["SENTINEL", "MASTER", "mymaster"]);
    let has_primary =
        master.is_some_and(|master| field(&master, "flags").as_deref() == Some("master"));
    let replicas = query(port, &["SENTINEL", "REPLICAS", "mymaster"]);
    let replicas = replicas.and_then(Value::elements).unwrap_or_default();
    let is_replicating = |replica: &Value| {
        let is = |name: &str, value: &str| field(replica, name).as_deref() == Some(value);
        is("flags", "slave") && is("master-link-status", "ok")
    };
    has_primary && replicas.len() == 2 && replicas.iter().all(is_replicating)
}
