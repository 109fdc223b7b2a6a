//! The topology that a node reports, without the details that differ between nodes.

use std::collections::BTreeMap;
use std::fmt;

use crate::resp::Value;

/// Parsed CLUSTER NODES output.
#[derive(Clone, PartialEq, Eq, Default)]
pub struct Topology {
    /// Keyed by node ID.
    pub nodes: BTreeMap<String, NodeEntry>,
}

/// A CLUSTER NODES line without the `myself` flag, the ping times and the link state.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeEntry {
    /// `ip:port@bus-port`
    pub address: String,
    /// All flags except `myself` and `nofailover`, on which nodes need not agree.
    pub flags: Vec<String>,
    /// The ID of its primary, if it is a replica.
    pub primary: Option<String>,
    /// The config epoch of its shard.
    pub epoch: u64,
    /// Slot ranges, unparsed.
    pub slots: Vec<String>,
}

/// One node's CLUSTER NODES reply, including its node-local parts.
#[derive(Debug, Clone)]
pub(super) struct Report {
    pub(super) myself: String,
    pub(super) topology: Topology,
    /// The node's migration markers: `[slot->-id]`, `[slot-<-id]`.
    pub(super) open_slots: Vec<String>,
    /// IDs of the nodes that it has no link to.
    pub(super) disconnected: Vec<String>,
}

impl NodeEntry {
    pub fn has_flag(&self, flag: &str) -> bool {
        self.flags.iter().any(|known| known == flag)
    }

    pub fn slot_numbers(&self) -> impl Iterator<Item = usize> {
        self.slots.iter().flat_map(|range| numbers(range))
    }

    pub fn slot_count(&self) -> usize {
        self.slot_numbers().count()
    }
}

impl Topology {
    /// Returns the primaries, including those without slots.
    pub fn primaries(&self) -> impl Iterator<Item = (&String, &NodeEntry)> {
        self.nodes
            .iter()
            .filter(|(_, node)| node.has_flag("master"))
    }

    pub fn replicas(&self) -> impl Iterator<Item = (&String, &NodeEntry)> {
        self.nodes.iter().filter(|(_, node)| node.has_flag("slave"))
    }

    /// Returns the number of assigned slots.
    pub fn slot_count(&self) -> usize {
        self.nodes.values().map(NodeEntry::slot_count).sum()
    }

    /// Returns the highest config epoch.
    pub fn epoch(&self) -> u64 {
        let epochs = self.nodes.values().map(|node| node.epoch);
        epochs.max().unwrap_or(0)
    }
}

impl fmt::Debug for Topology {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (id, node) in &self.nodes {
            let primary = node.primary.as_deref().unwrap_or("-");
            write!(
                f,
                "\n  {id} {} {} {primary} {} {}",
                node.address,
                node.flags.join(","),
                node.epoch,
                node.slots.join(" ")
            )?;
        }
        Ok(())
    }
}

/// Parses `5` or `5-9`. Returns an empty range for anything else.
fn numbers(range: &str) -> std::ops::Range<usize> {
    let (first, last) = range.split_once('-').unwrap_or((range, range));
    match (first.parse::<usize>(), last.parse::<usize>()) {
        (Ok(first), Ok(last)) => first..last + 1,
        _ => 0..0,
    }
}

/// Parses a CLUSTER NODES reply.
pub(super) fn parse(reply: &Value) -> Result<Report, String> {
    let text = match reply {
        Value::Bulk(_) | Value::Verbatim(..) => reply.text().unwrap_or_default(),
        other => return Err(format!("unexpected CLUSTER NODES reply: {other:?}")),
    };
    let mut report = Report {
        myself: String::new(),
        topology: Topology::default(),
        open_slots: Vec::new(),
        disconnected: Vec::new(),
    };
    if !text.ends_with('\n') {
        return Err(format!("missing final newline: {text:?}"));
    }
    for line in text.lines() {
        read_line(line, &mut report)
            .ok_or_else(|| format!("malformed CLUSTER NODES line: {line:?}"))?;
    }
    match report.myself.is_empty() {
        true => Err(format!("no line has the myself flag: {text}")),
        false => Ok(report),
    }
}

fn read_line(line: &str, report: &mut Report) -> Option<()> {
    let words: Vec<&str> = line.split(' ').collect();
    let [id, address, flags, primary, _, _, epoch, link, slots @ ..] = &words[..] else {
        return None;
    };
    let is_hex = |id: &str| id.len() == 40 && id.bytes().all(|b| b.is_ascii_hexdigit());
    if !is_hex(id) || !(*primary == "-" || is_hex(primary)) {
        return None;
    }
    let (flags, own): (Vec<&str>, Vec<&str>) = flags
        .split(',')
        .filter(|flag| *flag != "nofailover")
        .partition(|flag| *flag != "myself");
    let (open, slots): (Vec<&str>, Vec<&str>) =
        slots.iter().partition(|slot| slot.starts_with('['));
    if !own.is_empty() {
        report.myself = (*id).to_owned();
    }
    let owned = |words: Vec<&str>| words.into_iter().map(str::to_owned).collect::<Vec<_>>();
    report.open_slots.extend(owned(open));
    match *link {
        "connected" => {}
        "disconnected" => report.disconnected.push((*id).to_owned()),
        _ => return None,
    }
    let node = NodeEntry {
        address: (*address).to_owned(),
        flags: owned(flags),
        primary: (*primary != "-").then(|| (*primary).to_owned()),
        epoch: epoch.parse().ok()?,
        slots: owned(slots),
    };
    report.topology.nodes.insert((*id).to_owned(), node);
    Some(())
}

/// Sorts a CLUSTER SHARDS or CLUSTER SLOTS reply and blanks offsets and health, which reach peers with a delay.
pub(super) fn normalize(reply: Value) -> Value {
    match reply {
        Value::Array(elements) => {
            let mut elements: Vec<Value> = elements.into_iter().map(normalize).collect();
            blank_after(&mut elements, &["replication-offset", "health"]);
            // Lists of entries are unordered. An entry starts with a scalar and keeps its order.
            if elements.iter().all(|e| matches!(e, Value::Array(_))) {
                elements.sort();
            }
            Value::Array(elements)
        }
        other => other,
    }
}

fn blank_after(elements: &mut [Value], names: &[&str]) {
    for at in 1..elements.len() {
        let name = elements[at - 1].text().unwrap_or_default();
        if names.contains(&name.as_str()) {
            elements[at] = Value::Null;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const A: &str = "07c37dfeb235213a872192d90877d0cd55635b91";
    const B: &str = "67ed2db8d677e59ec4a4cefb06858cf2a1a89fa1";

    #[test]
    fn parsing_ignores_node_local_fields() {
        let of_a = format!(
            "{A} 127.0.0.1:21300@21800 myself,master - 0 0 7 connected 0-5460 9 [3300->-{B}]\n\
             {B} 127.0.0.1:21301@21801 slave {A} 0 1 7 disconnected\n"
        );
        let of_b = format!(
            "{B} 127.0.0.1:21301@21801 myself,slave {A} 0 0 7 connected\n\
             {A} 127.0.0.1:21300@21800 master - 5 6 7 connected 0-5460 9\n"
        );
        let (of_a, of_b) = (
            parse(&Value::bulk(of_a)).unwrap(),
            parse(&Value::bulk(of_b)).unwrap(),
        );
        assert_eq!(of_a.topology, of_b.topology);
        assert_eq!((of_a.myself.as_str(), of_b.myself.as_str()), (A, B));
        assert_eq!(of_a.open_slots, [format!("[3300->-{B}]")]);
        assert_eq!(of_a.disconnected, [B]);
        assert_eq!(
            (of_a.topology.slot_count(), of_a.topology.epoch()),
            (5462, 7)
        );
        assert_eq!(of_a.topology.replicas().count(), 1);
    }

    #[test]
    fn rejects_malformed_lines() {
        for text in ["", "x\n", "a b c - 0 0 0 connected\n"] {
            assert!(parse(&Value::bulk(text)).is_err(), "{text}");
        }
        let unfinished = format!("{A} :1@2 myself,master - 0 0 0 connected");
        assert!(parse(&Value::bulk(unfinished)).is_err());
    }
}
