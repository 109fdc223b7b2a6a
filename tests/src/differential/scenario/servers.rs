//! Runs the steps of a scenario on a primary and a replica of one implementation.

use std::collections::BTreeMap;
use std::error::Error;
use std::ops::RangeFrom;
use std::time::{Duration, SystemTime};

use almandine_probe::free_port;

use crate::process::{Server, ServerBuilder, ServerProcess, wait_for};
use crate::resp::{Client, ClientError, Protocol, Value, info_field};
use crate::transcript::{ReplyText, words};

const TIMEOUT: Duration = Duration::from_secs(30);
/// Syncs start at once, and no periodic PING enters the stream.
const ARGS: &str =
    "--repl-diskless-sync-delay 0 --repl-ping-replica-period 3600 --repl-timeout 7200 --hz 100";
const PRIMARY: usize = 0;
const REPLICA: usize = 1;

type Result<T> = std::result::Result<T, Box<dyn Error>>;

pub(super) struct Servers {
    program: Server,
    nodes: Vec<Node>,
    /// The unused numbers for `@names`.
    names: RangeFrom<u32>,
    connections: BTreeMap<String, Connection>,
}

struct Node {
    process: ServerProcess,
    bus_port: u16,
    control: Client,
}

struct Connection {
    client: Client,
    pushes: Vec<String>,
}

impl Servers {
    pub(super) fn new(program: Server) -> Servers {
        Servers {
            program,
            nodes: Vec::new(),
            names: 0..,
            connections: BTreeMap::new(),
        }
    }

    /// Runs one step and returns its outcome.
    pub(super) fn run(&mut self, line: &str) -> Result<String> {
        let (head, rest) = line.split_once(' ').unwrap_or((line, ""));
        let args = words::split(rest)?
            .into_iter()
            .map(|word| self.expand(word));
        let args = args.collect::<Result<Vec<_>>>()?.concat();
        match head {
            "start" => self.start(&args)?,
            "sync" => self.sync()?,
            "elapse" => {
                let end = SystemTime::now() + Duration::from_millis(3);
                poll(|| Ok(SystemTime::now() > end))?;
            }
            _ => {
                let outcome = self.run_on_connection(head, &args)?;
                let port = self.node(PRIMARY)?.process.address().port();
                return Ok(outcome.replace(&format!("127.0.0.1:{port}"), "primary"));
            }
        }
        Ok(String::new())
    }

    fn expand(&mut self, word: Vec<u8>) -> Result<Vec<String>> {
        let names = self
            .names
            .by_ref()
            .take(1000)
            .map(|n| format!("{n:06}:name"));
        Ok(vec![match word.as_slice() {
            b"@names" => return Ok(names.collect()),
            b"@prefixes" => {
                return Ok(names.flat_map(|name| ["PREFIX".to_owned(), name]).collect());
            }
            b"@port" => self.node(PRIMARY)?.process.address().port().to_string(),
            b"@bus" => self.node(PRIMARY)?.bus_port.to_string(),
            b"@id" => self
                .node(PRIMARY)?
                .control
                .line("CLUSTER MYID")?
                .text()
                .ok_or("no node ID")?,
            _ => String::from_utf8(word)?,
        }])
    }

    fn node(&mut self, index: usize) -> Result<&mut Node> {
        Ok(self.nodes.get_mut(index).ok_or("no such server")?)
    }

    fn start(&mut self, args: &[String]) -> Result<()> {
        let bus_port = free_port()?;
        let process = ServerBuilder::new(self.program.clone())
            .args(ARGS.split(' '))
            .args(["--cluster-port", &bus_port.to_string()])
            .args(args)
            .run()?;
        let mut control = process.client();
        // The startup probes may have got LOADING errors.
        control.line("CONFIG RESETSTAT")?;
        self.nodes.push(Node {
            process,
            bus_port,
            control,
        });
        Ok(())
    }

    fn sync(&mut self) -> Result<()> {
        poll(|| {
            let primary = self.node(PRIMARY)?.info("replication")?;
            let replica = self.node(REPLICA)?.info("replication")?;
            Ok(primary.contains("state=online")
                && replica.contains("master_link_status:up")
                && info_field(&primary, "master_repl_offset")
                    == info_field(&replica, "slave_repl_offset"))
        })
    }

    fn run_on_connection(&mut self, head: &str, args: &[String]) -> Result<String> {
        let name = head.trim_end_matches(|c: char| c.is_ascii_punctuation());
        let index = if name.starts_with('r') {
            REPLICA
        } else {
            PRIMARY
        };
        let node = self.nodes.get_mut(index).ok_or("no such server")?;
        let connection = self
            .connections
            .entry(name.to_owned())
            .or_insert_with(|| Connection {
                client: node.process.client_with(Protocol::Resp3),
                pushes: Vec::new(),
            });
        match (&head[name.len()..], args) {
            (">", _) => connection.call(args),
            ("!", _) => connection.send(args).map(|()| String::new()),
            ("<", []) => connection.receive(),
            ("&", _) => {
                // Push messages must not be mistaken for the reply.
                connection.call(&["PING"])?;
                let before = node.blocked_clients()?;
                connection.send(args)?;
                poll(|| Ok(connection.client.is_readable() || node.blocked_clients()? > before))?;
                Ok(format!("blocks: {}", node.blocked_clients()? > before))
            }
            ("?", [text, request @ ..]) => {
                poll(|| Ok(connection.call(request)?.contains(text))).map(|()| String::new())
            }
            (":", prefixes) => Ok(fields(&node.info("all")?, prefixes)),
            ("~", []) => {
                // A message from another thread may arrive just after the first reply.
                connection.call(&["PING"])?;
                connection.call(&["PING"])?;
                connection.pushes.sort();
                Ok(std::mem::take(&mut connection.pushes).join("; "))
            }
            _ => Err("unknown step".into()),
        }
    }
}

impl Node {
    fn info(&mut self, section: &str) -> Result<String> {
        Ok(self
            .control
            .call(&["INFO", section])?
            .text()
            .ok_or("INFO has failed")?)
    }

    fn blocked_clients(&mut self) -> Result<u64> {
        let info = self.info("clients")?;
        Ok(info_field(&info, "blocked_clients")
            .unwrap_or_default()
            .parse()?)
    }
}

impl Connection {
    fn call(&mut self, request: &[impl AsRef<[u8]>]) -> Result<String> {
        self.send(request)?;
        self.receive()
    }

    fn send(&mut self, request: &[impl AsRef<[u8]>]) -> Result<()> {
        match self.client.send(request) {
            // The next read reports a closed connection.
            Ok(()) | Err(ClientError::Closed) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }

    fn receive(&mut self) -> Result<String> {
        loop {
            let value = match self.client.receive() {
                Err(ClientError::Closed) => return Ok("(closed)".to_owned()),
                received => received?,
            };
            let text = ReplyText::of(&value, Protocol::Resp3).lines().join(" ");
            match value {
                Value::Push(_) => self.pushes.push(text),
                // Drop the timestamp of a MONITOR line.
                Value::Simple(_) => return Ok(text[text.find('[').unwrap_or(0)..].to_owned()),
                _ => return Ok(text),
            }
        }
    }
}

/// Returns the sorted INFO lines that start with one of `prefixes`, without the parts that depend on durations.
fn fields(info: &str, prefixes: &[String]) -> String {
    let is_stable = |part: &&str| !part.starts_with("usec") && !part.starts_with("slowlog");
    let mut lines: Vec<String> = info
        .lines()
        .filter(|line| prefixes.iter().any(|prefix| line.starts_with(prefix)))
        .map(|line| {
            line.split(',')
                .filter(is_stable)
                .collect::<Vec<_>>()
                .join(",")
        })
        .collect();
    lines.sort();
    lines.join(" ")
}

fn poll(mut condition: impl FnMut() -> Result<bool>) -> Result<()> {
    let outcome = wait_for(TIMEOUT, || {
        condition().map(|holds| holds.then_some(())).transpose()
    });
    outcome.ok_or("timed out")?
}
