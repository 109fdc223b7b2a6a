//! Finds all nodes from the address of one.

use std::collections::BTreeMap;

use almandine_cluster::slot::{Slot, SlotSet};
use almandine_health::NodeHealth;
use almandine_protocol::Value;
use anyhow::{Context, Result, ensure};

use super::{Deployment, Mode, Node, Retry, Role, State, Vote, foreign, release, reports};
use crate::client::{Address, Connection, Connector, ErrorReply, Fields, field, in_parallel};

/// Bounds the threads and file descriptors of a survey.
pub(super) const PARALLEL_MAX: usize = 128;
/// Bounds the walk over standalone nodes, which can replicate in a cycle.
const STANDALONE_MAX: usize = 128;
const CONFIG_GET: &[&str] = &["CONFIG", "GET", "min-replicas-to-write", "save"];

impl Deployment {
    /// Reads the members from `seed`, and then INFO from each of them. Only `seed` has to be reachable.
    pub(crate) fn discover(connector: &Connector, seed: &Address) -> Result<Deployment> {
        let mut connection = connector.connect(seed)?;
        let info = connection.fields(&["INFO"])?;
        ensure!(
            info.get("redis_mode") != Some("sentinel"),
            "{seed} is a Sentinel port; give the data port of a node"
        );
        ensure!(
            info.get("almandine_version").is_some(),
            "{seed} is not an Almandine node"
        );
        release::check(seed, &info)?;
        ensure!(
            !is_endpoint(&mut connection, &info),
            "{seed} is an endpoint, which serves applications; give the data port of a node, such as port {} of the primary",
            info.get("tcp_port").unwrap_or("6379")
        );
        let mut layout = None;
        let (mode, mut nodes) = if info.number("cluster_enabled") == Some(1) {
            // Read first, so that the nodes are at least as recent as a plan that reports completion.
            layout = optional(connection.fields(&["CLUSTER", "LAYOUT", "SHOW"]))?
                .filter(|it| it.get("state") != Some("none"));
            (Mode::Cluster, cluster(&mut connection)?)
        } else if info.get("replication_group").is_some() {
            (Mode::Group, group(&mut connection)?)
        } else {
            let nodes = standalone(connector, seed);
            return Deployment::new(Mode::Standalone, nodes, None);
        };
        for chunk in nodes.chunks_mut(PARALLEL_MAX) {
            in_parallel(chunk, |node| query(connector, node, mode));
        }
        sort(&mut nodes);
        Deployment::new(mode, nodes, layout)
    }

    fn new(mode: Mode, mut nodes: Vec<Node>, layout: Option<Fields>) -> Result<Deployment> {
        for node in &mut nodes {
            // The whole task fails. If the node only counted as unreachable, a recovery could continue without it.
            if let Ok(info) = &node.info {
                release::check(&node.address, info)?;
            }
            if node.is_foreign() {
                node.health = foreign::report(node);
            }
        }
        Ok(Deployment {
            mode,
            nodes,
            layout,
        })
    }

    /// Like [`Deployment::discover`], but does not rely on a seed that may be cut off from the others.
    pub(crate) fn survey(connector: &Connector, seed: &Address) -> Result<Deployment> {
        let deployment = Deployment::discover(connector, seed)?;
        let mut nodes = deployment.nodes.iter();
        // The nodes are not read at one moment, so a switchover can look like two primaries once.
        match nodes.any(|node| node.is_suspected && node.info.is_ok())
            || deployment.facts().rival_primaries().is_some()
        {
            true => deployment.refresh(connector),
            false => Ok(deployment),
        }
    }

    /// Reads the current state from the first known node that replies, starting with the Raft leader.
    pub(crate) fn refresh(&self, connector: &Connector) -> Result<Deployment> {
        let mut seeds: Vec<&Node> = self.nodes.iter().collect();
        seeds.sort_by_key(|node| {
            let lacks_quorum = match self.state(node) {
                // The user of a backup need not have access to the reports.
                State::Unknown => node.is_in_minority(),
                state => state == State::NoQuorum,
            };
            (
                node.info.is_err(),
                lacks_quorum,
                node.vote != Some(Vote::Leader),
            )
        });
        let mut result = Err(anyhow::anyhow!("no node is known"));
        for seed in seeds {
            result = result.or_else(|_| Deployment::discover(connector, &seed.address));
        }
        result
    }
}

/// Accepts an error reply to a command that an ACL may deny, or that the server may lack.
pub(crate) fn optional<T>(result: Result<T>) -> Result<Option<T>> {
    match result {
        Err(error) if ErrorReply::of(&error).is_some() => Ok(None),
        other => other.map(Some),
    }
}

/// Adds what the node reports about itself.
fn query(connector: &Connector, node: &mut Node, mode: Mode) {
    let mut read = || {
        let mut connection = connector.connect(&node.address)?;
        let info = connection.fields(&["INFO"])?;
        let id = match mode {
            Mode::Cluster => optional(connection.text(&["CLUSTER", "MYID"]))?,
            Mode::Group | Mode::Standalone => info.get("group_node_id").map(str::to_owned),
        };
        if mode != Mode::Standalone {
            // A new node may have taken the address of a dead member.
            ensure!(
                id.is_none_or(|id| id == node.id),
                "a different node now listens on {}",
                node.address
            );
            node.quarantined = optional(connection.call(&["CLUSTER", "QUARANTINE", "LIST"]))?
                .and_then(Value::elements)
                .map(|files| files.len());
        }
        node.config = optional(connection.call(CONFIG_GET))?.map(Fields::from_pairs);
        match reports::read(&mut connection) {
            Ok(health) => node.health = health,
            Err(error) => match ErrorReply::of(&error).filter(|it| !Retry::is_transient(it)) {
                Some(refusal) => node.report_refusal = Some(refusal.to_owned()),
                None => return Err(error),
            },
        }
        Ok(info)
    };
    node.info = read().map_err(|error| format!("{error:#}"));
}

pub(super) fn new_node(id: &str, address: Address, role: Role) -> Node {
    Node {
        id: id.to_owned(),
        address,
        role,
        primary: None,
        slots: SlotSet::default(),
        announced_region: None,
        zone: None,
        vote: None,
        is_suspected: false,
        config: None,
        quarantined: None,
        health: NodeHealth::default(),
        report_refusal: None,
        refuses_rehearsal: false,
        info: Err("not contacted".to_owned()),
    }
}

/// Reads the members of a group or a cluster, including witnesses.
fn members(connection: &mut Connection) -> Result<Vec<Node>> {
    let reply = connection.call(&["CLUSTER", "VOTERS"])?;
    let seed = connection.address();
    let leader = field(&reply, "leader").and_then(Value::text);
    let unexpected = || format!("{seed} sent an unexpected reply to CLUSTER VOTERS");
    let lines = field(&reply, "members").cloned().and_then(Value::elements);
    let lines = lines.with_context(unexpected)?;
    let regions = field(&reply, "regions").cloned().and_then(Value::elements);
    let regions = Vec::from_iter(regions.iter().flatten().filter_map(Value::text));
    let region_of = |id: &str| {
        let mut pairs = regions.iter().filter_map(|line| line.split_once(' '));
        pairs.find(|it| it.0 == id).map(|it| it.1.to_owned())
    };
    let parse = |line: &Value| {
        let line = line.text()?;
        let (words, zone) = line.split_once(" zone=")?;
        let [id, address, role, vote, state] = words.split(' ').collect::<Vec<_>>()[..] else {
            return None;
        };
        let role = match role {
            "primary" => Role::Primary,
            "replica" => Role::Replica,
            _ => Role::Witness,
        };
        Some(Node {
            announced_region: region_of(id),
            zone: (!zone.is_empty()).then(|| zone.to_owned()),
            vote: Some(match vote {
                _ if leader.as_deref() == Some(id) => Vote::Leader,
                "voter" => Vote::Voter,
                _ => Vote::Learner,
            }),
            is_suspected: state != "up",
            ..new_node(id, Address::announced(address, seed).ok()?, role)
        })
    };
    lines
        .iter()
        .map(parse)
        .collect::<Option<_>>()
        .with_context(unexpected)
}

fn group(connection: &mut Connection) -> Result<Vec<Node>> {
    let mut nodes = members(connection)?;
    let primary = nodes
        .iter()
        .find(|node| node.role == Role::Primary)
        .map(|node| node.id.clone());
    for node in &mut nodes {
        match node.role {
            Role::Primary => node.slots = SlotSet::full(),
            Role::Replica => node.primary.clone_from(&primary),
            Role::Spare | Role::Witness => {}
        }
    }
    Ok(nodes)
}

/// The endpoint answers INFO as its primary would, but its clients have IDs that no node gives to its own.
fn is_endpoint(connection: &mut Connection, info: &Fields) -> bool {
    info.number("forwarded_clients") > Some(0)
        && connection
            .call(&["CLIENT", "ID"])
            .is_ok_and(|id| id.integer() >= Some(almandine_catalog::ENDPOINT_CLIENT_BIT as i64))
}

fn cluster(connection: &mut Connection) -> Result<Vec<Node>> {
    let mut nodes = members(connection)?;
    let text = connection.text(&["CLUSTER", "NODES"])?;
    let lines: Vec<Vec<&str>> = text.lines().map(|line| line.split(' ').collect()).collect();
    for node in nodes.iter_mut().filter(|node| node.role != Role::Witness) {
        // A member may have left between the two requests.
        let Some([_, _, _, primary, _, _, _, _, ranges @ ..]) = lines
            .iter()
            .find(|words| words[0] == node.id)
            .map(Vec::as_slice)
        else {
            continue;
        };
        node.primary = (*primary != "-").then(|| (*primary).to_owned());
        // Entries in brackets describe key-by-key migrations and are not ranges.
        node.slots = ranges
            .iter()
            .filter_map(|range| Slot::parse_range(range))
            .flatten()
            .collect();
        let has_replica = lines
            .iter()
            .any(|words| words.get(3) == Some(&node.id.as_str()));
        node.role = match node.primary {
            Some(_) => Role::Replica,
            None if node.slots.is_empty() && !has_replica => Role::Spare,
            None => Role::Primary,
        };
    }
    Ok(nodes)
}

/// Follows the replication links up to the primary, and from there down to all replicas.
fn standalone(connector: &Connector, seed: &Address) -> Vec<Node> {
    let visit = |address: Address| {
        let mut node = new_node(&address.to_string(), address, Role::Replica);
        query(connector, &mut node, Mode::Standalone);
        node
    };
    let address = |host: Option<&str>, port: Option<u64>| {
        Some(Address {
            host: host?.to_owned(),
            port: port?.try_into().ok().filter(|port| *port > 0)?,
        })
    };
    let mut nodes = vec![visit(seed.clone())];
    while nodes.len() < STANDALONE_MAX
        && let Some(upstream) = address(nodes[0].get("master_host"), nodes[0].number("master_port"))
        && nodes.iter().all(|node| node.address != upstream)
    {
        let mut primary = visit(upstream);
        primary.is_suspected =
            primary.info.is_err() && nodes[0].get("master_link_status") != Some("up");
        nodes[0].primary = Some(primary.id.clone());
        nodes.insert(0, primary);
    }
    (nodes[0].role, nodes[0].slots) = (Role::Primary, SlotSet::full());
    for index in 0..STANDALONE_MAX {
        let Some(parent) = nodes.get(index).cloned() else {
            break;
        };
        let links = parent.info.iter().flat_map(|info| info.numbered("slave"));
        for replica in links
            .filter_map(|(_, link)| address(link.get("ip"), link.number("port")))
            .map(visit)
        {
            let is_same = |known: &Node| {
                known.address == replica.address
                    || (replica.info.is_ok() && known.get("run_id") == replica.get("run_id"))
            };
            if !nodes.iter().any(is_same) {
                nodes.push(Node {
                    primary: Some(parent.id.clone()),
                    ..replica
                });
            }
        }
    }
    nodes
}

fn sort(nodes: &mut [Node]) {
    let ranks: BTreeMap<String, _> = nodes
        .iter()
        .map(|node| {
            (
                node.id.clone(),
                (
                    node.slots.is_empty(),
                    node.slots.iter().next(),
                    node.address.clone(),
                ),
            )
        })
        .collect();
    nodes.sort_by_cached_key(|node| {
        (
            ranks.get(node.primary.as_ref().unwrap_or(&node.id)),
            node.primary.is_some(),
            node.address.clone(),
        )
    });
}
