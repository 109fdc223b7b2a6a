//! `nodes.conf`, the cluster configuration file of Redis and Valkey.
//!
//! Almandine exports the same format for operators. A marker on the last line keeps an export from being imported as if
//! Redis had written it.
//!
//! ```text
//!   <id> <ip>:<port>@<bus port>[,<hostname>][,<name>=<value>]... <flags> <primary> <ping> <pong> <epoch> <link> [<slots>]...
//!   vars currentEpoch <number> lastVoteEpoch <number> [almandine <version>]
//! ```

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};

use crate::id::{NodeId, ShardId};
use crate::slot::{Slot, SlotSet};
use crate::topology::{Address, EPOCH_MAX, ExternalPrimary};
use crate::view::View;

/// Marks a file as our export. Redis and Valkey skip unknown variables.
const MARK: &str = "almandine";
const MARK_VERSION: u8 = 1;
/// Default offset from the client port to the bus port.
const BUS_OFFSET: u16 = 10_000;
/// Number of fields before the slots.
const FIELDS: usize = 8;

/// The kind and contents of a parsed file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ParsedFile {
    /// An empty file; servers create it before they write to it.
    Empty,
    /// A file exported by Almandine.
    Exported,
    /// A file written by Redis or Valkey.
    Foreign(NodesConf),
}

/// One Redis or Valkey node's view of its cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodesConf {
    /// The node that wrote the file; always a key of `nodes`.
    pub myself: NodeId,
    pub nodes: BTreeMap<NodeId, NodeEntry>,
    pub current_epoch: u64,
}

/// One node's line in the file.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeEntry {
    pub address: Address,
    /// A name in the place of the IP address. It is resolved before the entry is sent to another node.
    #[serde(skip)]
    pub host: Option<String>,
    /// Absent in Redis 7.0.
    pub shard: Option<ShardId>,
    /// The node's primary, or `None` if it is a primary.
    pub primary: Option<NodeId>,
    /// The `fail` flag: a majority of the primaries agreed that the node is down.
    pub is_failed: bool,
    pub epoch: u64,
    pub slots: SlotSet,
    /// Migrating slots and their targets. Only present on the `myself` line.
    pub migrating: BTreeMap<Slot, NodeId>,
    /// Importing slots and their sources.
    pub importing: BTreeMap<Slot, NodeId>,
}

/// An error in a `nodes.conf` file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ParseError {
    /// The 1-based line number, or 0 for the file as a whole.
    pub line: usize,
    pub message: &'static str,
}

impl fmt::Display for ParseError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.line {
            0 => f.write_str(self.message),
            line => write!(f, "line {line}: {}", self.message),
        }
    }
}

impl std::error::Error for ParseError {}

/// Formats a node's view as a `nodes.conf` that Redis can start from.
pub fn write(view: &View<'_>) -> String {
    let (nodes, epoch) = (view.nodes(), view.topology.current_epoch);
    format!("{nodes}vars currentEpoch {epoch} lastVoteEpoch 0 {MARK} {MARK_VERSION}\n")
}

/// Parses a file.
///
/// # Errors
/// Redis or Valkey would reject the file, or a number is out of range.
pub fn read(text: &str) -> Result<ParsedFile, ParseError> {
    let mut parser = Parser::default();
    for (number, line) in (1..).zip(text.lines()) {
        let words: Vec<&str> = line.split_ascii_whitespace().collect();
        let read = match words[..] {
            [] => Ok(()),
            ["vars", ref pairs @ ..] => parser.variables(pairs),
            ref words => parser.node(words),
        };
        read.map_err(|message| ParseError {
            line: number,
            message,
        })?;
    }
    parser.finish()
}

#[derive(Default)]
struct Parser {
    myself: Option<NodeId>,
    nodes: BTreeMap<NodeId, NodeEntry>,
    current_epoch: u64,
    is_export: bool,
}

impl Parser {
    fn variables(&mut self, pairs: &[&str]) -> Result<(), &'static str> {
        for pair in pairs.chunks(2) {
            match pair {
                ["currentEpoch", epoch] => self.current_epoch = read_epoch(epoch)?,
                [MARK, _] => self.is_export = true,
                [_, _] => {}
                _ => return Err("a variable has no value"),
            }
        }
        Ok(())
    }

    fn node(&mut self, words: &[&str]) -> Result<(), &'static str> {
        let Some((&[id, address, flags, primary, _, _, epoch, _], slots)) =
            words.split_first_chunk::<FIELDS>()
        else {
            return Err("expected at least eight fields");
        };
        let id: NodeId = id.parse().map_err(|_| "invalid node ID")?;
        let flags: Vec<&str> = flags.split(',').collect();
        // Nodes in handshake state have only temporary IDs.
        if flags.contains(&"handshake") {
            return Ok(());
        }
        let primary = match primary {
            "-" => None,
            primary => Some(primary.parse().map_err(|_| "the primary's id is invalid")?),
        };
        let host = address.split([':', ',']).next().map(str::to_owned);
        let (address, shard) = read_address(address)?;
        let mut entry = NodeEntry {
            host: host.filter(|host| address.ip.is_none() && ExternalPrimary::is_host(host)),
            address,
            shard,
            primary: primary.filter(|_| !flags.contains(&"master")),
            is_failed: flags.contains(&"fail"),
            epoch: read_epoch(epoch)?,
            slots: SlotSet::default(),
            migrating: BTreeMap::new(),
            importing: BTreeMap::new(),
        };
        for slot in slots {
            read_slots(slot, &mut entry).ok_or("invalid slot")?;
        }
        if flags.contains(&"myself") && self.myself.replace(id).is_some() {
            return Err("more than one node has the myself flag");
        }
        match self.nodes.insert(id, entry) {
            None => Ok(()),
            Some(_) => Err("duplicate node ID"),
        }
    }

    fn finish(self) -> Result<ParsedFile, ParseError> {
        if self.is_export {
            return Ok(ParsedFile::Exported);
        }
        if self.nodes.is_empty() {
            return Ok(ParsedFile::Empty);
        }
        let myself = self.myself.ok_or(ParseError {
            line: 0,
            message: "no node has the myself flag",
        })?;
        let epochs = self.nodes.values().map(|entry| entry.epoch);
        Ok(ParsedFile::Foreign(NodesConf {
            myself,
            current_epoch: epochs.fold(self.current_epoch, u64::max),
            nodes: self.nodes,
        }))
    }
}

fn read_epoch(text: &str) -> Result<u64, &'static str> {
    let epoch = text.parse().ok();
    let epoch = epoch.filter(|&epoch| epoch <= EPOCH_MAX);
    epoch.ok_or("invalid epoch")
}

/// Parses `ip:port@bus-port` and the comma-separated fields after it.
fn read_address(text: &str) -> Result<(Address, Option<ShardId>), &'static str> {
    let mut parts = text.split(',');
    let endpoint = parts.next().unwrap_or_default();
    let (ip, ports) = endpoint.rsplit_once(':').ok_or("the address has no port")?;
    let (port, bus_port) = match ports.split_once('@') {
        Some((port, bus_port)) => (port, Some(bus_port)),
        None => (ports, None),
    };
    let number = |text: &str| text.parse::<u16>().map_err(|_| "invalid port");
    let mut address = Address {
        ip: ip.parse().ok(),
        port: number(port)?,
        bus_port: 0,
        hostname: String::new(),
        tls_port: 0,
    };
    address.bus_port = match bus_port {
        Some(bus_port) => number(bus_port)?,
        None => address.port.checked_add(BUS_OFFSET).unwrap_or(0),
    };
    let mut shard = None;
    for part in parts {
        match part.split_once('=') {
            None if Address::is_hostname(part) => address.hostname = part.to_owned(),
            None => return Err("invalid hostname"),
            Some(("shard-id", id)) => shard = Some(id.parse().map_err(|_| "invalid shard ID")?),
            // With `tls-cluster` Redis writes the port for TLS first.
            Some(("tcp-port", port)) => {
                address.tls_port = address.port;
                address.port = number(port)?;
            }
            Some(("tls-port", port)) => address.tls_port = number(port)?,
            Some(_) => {}
        }
    }
    Ok((address, shard))
}

/// Parses `5`, `5-9`, `[5->-id]` or `[5-<-id]`.
fn read_slots(text: &str, entry: &mut NodeEntry) -> Option<()> {
    if let Some(open) = text.strip_prefix('[') {
        let open = open.strip_suffix(']')?;
        let (marks, (number, other)) = match open.split_once("->-") {
            Some(parts) => (&mut entry.migrating, parts),
            None => (&mut entry.importing, open.split_once("-<-")?),
        };
        marks.insert(number.parse().ok()?, other.parse().ok()?);
        return Some(());
    }
    entry.slots.extend(Slot::parse_range(text)?);
    Some(())
}

#[cfg(test)]
pub(crate) mod tests;
