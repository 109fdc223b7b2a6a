//! A primary, two replicas and three Sentinel ports. State is queried only through the Sentinel protocol, so that
//! Almandine and Redis are treated alike.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

use almandine_probe::free_port;

use super::{Fault, PATIENCE};
use crate::process::{Directory, Running, Server, Start, complaints, fail_for, wait_until};
use crate::resp::{Client, Value};

/// Short, because the port may belong to a frozen node.
const ANSWER: Duration = Duration::from_millis(500);
/// Redis Sentinel's `down-after-milliseconds`. Lower values cause false alarms.
const DOWN_AFTER: u32 = 1000;
/// Warnings that are normal when peers stop or restart, or when a node is frozen during a disk write.
const ORDINARY: [&str; 8] = [
    "the disk is slow",
    "Connection with master lost",
    "Connection with replica lost",
    "MASTER <-> REPLICA sync",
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
    /// Three instances of this server, plus three in Sentinel mode.
    Sentinel(Server),
}

/// The running servers and their Sentinel ports.
pub struct Stage {
    nodes: Vec<Node>,
    /// Separate Sentinel processes; empty for Almandine.
    sentinels: Vec<(Directory, Running)>,
    sentinel_ports: Vec<u16>,
    is_ours: bool,
}

struct Node {
    start: Start,
    dir: Directory,
    port: u16,
    running: Option<Running>,
}

fn local(port: u16) -> SocketAddr {
    SocketAddr::from(([127, 0, 0, 1], port))
}

fn told(error: impl std::fmt::Display) -> String {
    error.to_string()
}

impl Stage {
    /// Starts the servers and waits until the group is healthy.
    ///
    /// # Errors
    /// Fails if they do not start or the group does not form.
    pub fn set(servers: &Servers) -> Result<Stage, String> {
        let stage = match servers {
            Servers::Ours(args) => Stage::of_ours(args)?,
            Servers::Sentinel(server) => Stage::of_others(server)?,
        };
        stage.wait_until_whole()?;
        Ok(stage)
    }

    fn of_others(server: &Server) -> Result<Stage, String> {
        let mut stage = Stage::empty(false);
        for _ in 0..3 {
            let primary = stage.nodes.first().map(|node| node.port.to_string());
            let follows = primary
                .iter()
                .flat_map(|port| ["--replicaof", "127.0.0.1", port]);
            let follows: Vec<&str> = follows.collect();
            stage.add(server, free_port().map_err(told)?, &follows)?;
        }
        let primary = stage.nodes[0].port;
        for _ in 0..3 {
            let (dir, port) = (Directory::new(), free_port().map_err(told)?);
            let file = dir.path("sentinel.conf");
            let text = format!(
                "sentinel monitor mymaster 127.0.0.1 {primary} 2\nsentinel down-after-milliseconds mymaster {DOWN_AFTER}\n"
            );
            std::fs::write(&file, text).map_err(told)?;
            let start = Start::new(server.clone()).config_file(file).dir(&dir);
            let running = start.port(port).args(["--sentinel"]).run().map_err(told)?;
            stage.sentinels.push((dir, running));
            stage.sentinel_ports.push(port);
        }
        Ok(stage)
    }

    fn of_ours(args: &[String]) -> Result<Stage, String> {
        let mut stage = Stage::empty(true);
        let mut seed = None;
        for _ in 0..3 {
            let [own, bus, sentinel] = [free_port(), free_port(), free_port()];
            let (own, bus, sentinel) = (
                own.map_err(told)?,
                bus.map_err(told)?,
                sentinel.map_err(told)?,
            );
            let seed = seed.get_or_insert_with(|| format!("127.0.0.1:{own}@{bus}"));
            let (port, bus) = (sentinel.to_string(), bus.to_string());
            let place = [
                "--replication-group",
                "mymaster",
                "--cluster-port",
                &bus,
                "--cluster-seeds",
                seed,
                "--sentinel-port",
                &port,
            ];
            let args: Vec<&str> = place
                .into_iter()
                .chain(args.iter().map(String::as_str))
                .collect();
            stage.add(&Server::Almandine, own, &args)?;
            stage.sentinel_ports.push(sentinel);
        }
        Ok(stage)
    }

    fn empty(is_ours: bool) -> Stage {
        Stage {
            nodes: Vec::new(),
            sentinels: Vec::new(),
            sentinel_ports: Vec::new(),
            is_ours,
        }
    }

    fn add(&mut self, server: &Server, port: u16, args: &[&str]) -> Result<(), String> {
        let dir = Directory::new();
        let start = Start::new(server.clone()).dir(&dir).port(port).args(args);
        let running = Some(start.clone().run().map_err(told)?);
        self.nodes.push(Node {
            start,
            dir,
            port,
            running,
        });
        Ok(())
    }

    /// Returns a node's process.
    ///
    /// # Panics
    /// If it is not running.
    #[track_caller]
    pub fn node(&self, number: usize) -> &Running {
        let running = self.nodes[number].running.as_ref();
        running.unwrap_or_else(|| panic!("node {number} does not run"))
    }

    /// Returns the Sentinel ports, in node order for Almandine.
    pub fn sentinel_ports(&self) -> Vec<u16> {
        self.sentinel_ports.clone()
    }

    /// Returns the first successful reply from any Sentinel port.
    fn ask(&self, words: &[&str]) -> Option<Value> {
        self.sentinel_ports
            .iter()
            .find_map(|port| ask(*port, words))
    }

    /// Returns the index of the primary according to Sentinel.
    ///
    /// # Errors
    /// Fails if no port reports one.
    pub fn primary(&self) -> Result<usize, String> {
        let address = self.ask(&["SENTINEL", "GET-MASTER-ADDR-BY-NAME", "mymaster"]);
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
    pub fn wait_until_whole(&self) -> Result<(), String> {
        match wait_until(PATIENCE, || {
            self.sentinel_ports.iter().all(|port| is_whole(*port))
        }) {
            true => Ok(()),
            false => Err(format!("the group is not whole again\n{}", self.logs())),
        }
    }

    /// Waits until all ports, except the one on node `before`, report a different primary.
    ///
    /// # Errors
    /// Fails on timeout.
    pub fn wait_for_another(&self, before: usize) -> Result<(), String> {
        let others = self.sentinel_ports.iter().enumerate();
        let others = others.filter(|(number, _)| !self.is_ours || *number != before);
        let others: Vec<u16> = others.map(|(_, port)| *port).collect();
        let is_replaced = |port: &u16| {
            let named = ask(*port, &["SENTINEL", "GET-MASTER-ADDR-BY-NAME", "mymaster"]);
            named.is_some_and(|named| self.number(named).is_some_and(|primary| primary != before))
        };
        match wait_until(PATIENCE, || others.iter().all(is_replaced)) {
            true => Ok(()),
            false => Err(format!("no other primary is named\n{}", self.logs())),
        }
    }

    /// Applies `fault` to the primary and returns its index.
    ///
    /// # Errors
    /// Fails if there is no primary or SENTINEL FAILOVER is rejected.
    pub fn inflict(&mut self, fault: Fault) -> Result<usize, String> {
        let primary = self.primary()?;
        let node = &mut self.nodes[primary];
        match fault {
            Fault::Killed => node.running = None,
            Fault::Frozen => node.running.iter().for_each(Running::freeze),
            Fault::Switched => {
                let answer = self.ask(&["SENTINEL", "FAILOVER", "mymaster"]);
                if answer != Some(Value::ok()) {
                    return Err(format!("SENTINEL FAILOVER: {answer:?}"));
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
            Fault::Killed => node.running = Some(node.start.clone().run().map_err(told)?),
            Fault::Frozen => node.running.iter().for_each(Running::thaw),
            Fault::Switched => {}
        }
        Ok(())
    }

    /// Reads a set of numbers from the primary.
    ///
    /// # Errors
    /// Fails if SMEMBERS fails.
    pub fn members_of(&self, key: &str) -> Result<BTreeSet<u64>, String> {
        let port = self.nodes[self.primary()?].port;
        let mut client = Client::connect(local(port)).map_err(told)?;
        let members = client.call(&["SMEMBERS", key]).map_err(told)?;
        let members = members
            .elements()
            .ok_or("SMEMBERS is answered by no array")?;
        let number = |member: &Value| member.text()?.parse().ok();
        Ok(members.iter().filter_map(number).collect())
    }

    /// Returns the logs of all data nodes.
    pub fn logs(&self) -> String {
        let log = |node: &Node| {
            let said = std::fs::read(node.dir.path("log")).unwrap_or_default();
            format!(
                "--- port {}:\n{}",
                node.port,
                String::from_utf8_lossy(&said)
            )
        };
        self.nodes.iter().map(log).collect()
    }

    /// Checks Almandine's logs and stops the servers.
    ///
    /// # Panics
    /// On an unexpected warning.
    pub fn end(self) {
        if self.is_ours {
            fail_for(&complaints(&self.logs(), &ORDINARY), "logs say");
        }
    }
}

fn ask(port: u16, words: &[&str]) -> Option<Value> {
    let mut client = Client::connect(local(port)).ok()?;
    client.timeout(ANSWER);
    let answer = client.call(words).ok()?;
    (!answer.is_error() && !answer.is_null()).then_some(answer)
}

/// A field of a record, which is an array of names and values.
fn field(record: &Value, name: &str) -> Option<String> {
    let fields = record.clone().elements()?;
    let mut pairs = fields.chunks_exact(2);
    let pair = pairs.find(|pair| pair[0].text().as_deref() == Some(name))?;
    pair[1].text()
}

fn is_whole(port: u16) -> bool {
    let master = ask(port, &["SENTINEL", "MASTER", "mymaster"]);
    let is_led = master.is_some_and(|master| field(&master, "flags").as_deref() == Some("master"));
    let replicas = ask(port, &["SENTINEL", "REPLICAS", "mymaster"]);
    let replicas = replicas.and_then(Value::elements).unwrap_or_default();
    let follows = |replica: &Value| {
        let is = |name: &str, value: &str| field(replica, name).as_deref() == Some(value);
        is("flags", "slave") && is("master-link-status", "ok")
    };
    is_led && replicas.len() == 2 && replicas.iter().all(follows)
}
