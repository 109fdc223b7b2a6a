//! The verdict on a deployment, and the findings behind it.

use std::cmp::Reverse;
use std::fmt;

use serde::Serialize;

use super::{
    EndpointVitals, Facts, LAG_MAX_MS, Mode, NodeFacts, Role, State, VOTERS_MIN, Vitals,
    WriteRefusal, count, is_nearly_full, list, regions, site,
};
use crate::defect::{Defect, DefectKind};

/// The values are exit codes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Health {
    Healthy = 0,
    /// Writes succeed, but the deployment would not survive a failure that it was built to survive, or is about to run
    /// out of something.
    Degraded = 1,
    /// A write to some shard fails now, or two primaries accept writes.
    Unavailable = 2,
}

impl fmt::Display for Health {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(f)
    }
}

#[derive(Debug)]
pub struct Finding {
    /// `Healthy` marks a note.
    pub health: Health,
    pub text: String,
    pub remedy: &'static str,
}

impl Finding {
    pub fn new(health: Health, text: impl Into<String>, remedy: &'static str) -> Finding {
        Finding {
            health,
            text: text.into(),
            remedy,
        }
    }
}

#[derive(Debug)]
pub struct Assessment {
    pub health: Health,
    /// The worst first.
    pub findings: Vec<Finding>,
    /// Whether the only finding explains all other symptoms, which are therefore left out.
    pub is_conclusive: bool,
}

impl Assessment {
    pub fn of(facts: &Facts) -> Assessment {
        let conclusive = two_primaries(facts).or_else(|| still_forming(facts));
        let is_conclusive = conclusive.is_some();
        let mut findings = conclusive.map_or_else(|| findings(facts), |it| vec![it]);
        findings.sort_by_key(|it| Reverse(it.health));
        Assessment {
            health: findings.first().map_or(Health::Healthy, |it| it.health),
            findings,
            is_conclusive,
        }
    }
}

/// A condition that is reported once for all nodes that have it, with its text and its remedy.
type Risk = (fn(&Vitals) -> bool, &'static str, &'static str);

const RISKS: &[Risk] = &[
    (
        |it| it.refuses_source,
        "replication has stopped, because the external primary lacks data that is on",
        "To keep the data and accept writes, run REPLICAOF NO ONE on that node. To replace it, repeat REPLICAOF host port.",
    ),
    (
        |it| it.stray_keys.is_some(),
        "keys that no client can read, because other shards own their slots, are on",
        "Run `almandine repair --dry-run` to see them, and `almandine repair` to move them to those shards. A restore skips them until then.",
    ),
    (
        |it| it.tier.is_some_and(|it| it.has_damage),
        "values in the tier are unreadable on",
        "Check the disk of tier-dir. A node with a healthy peer resyncs by itself; restart any other from its AOF.",
    ),
    (
        |it| it.refuses_when_full && it.tier.is_some_and(|it| is_nearly_full(it.usage)),
        "the tier is nearly full, and keys are not evicted, on",
        "Raise tier-size, free space on its volume, or delete keys.",
    ),
    (
        |it| is_nearly_full(it.clients),
        "the connection limit is nearly reached on",
        "Raise maxclients, or look for leaked connections with CLIENT LIST.",
    ),
    (
        |it| it.has_failed_save,
        "the last snapshot or AOF rewrite failed on",
        "Check the node's log and its free disk space.",
    ),
    (
        |it| it.has_failed_index,
        "a search index does not fit into memory, so its queries fail, on",
        "Raise maxmemory, or drop the index without DD.",
    ),
    (
        |it| it.has_unapplied_settings,
        "cluster-wide settings cannot be applied on",
        "The node's log names the setting and the reason.",
    ),
    (
        |it| it.has_failed_verification,
        "the last verification found data that differs from the primary's on",
        "Run `almandine verify` to see which keys differ.",
    ),
    (
        |it| it.has_healed_mismatch,
        "the data differed from the primary's, and is equal again, on",
        "Check the node's quarantine for keys that the primary lacks, then run REPLCONF VERIFY DISMISS on it.",
    ),
];

/// Counts only while the endpoint has clients, so that it can be turned on by a rolling restart.
const MISSING_ENDPOINT: Risk = (
    |it| matches!(it.endpoint, Some(EndpointVitals::Missing)),
    "the clients of the endpoint cannot be served by",
    "Restart that node with an endpoint-port.",
);

/// Reports a deployment that has split. One side's view of the other nodes means nothing then.
fn two_primaries(facts: &Facts) -> Option<Finding> {
    let [old, new] = facts.rival_primaries()?.map(|it| &it.name);
    Some(Finding::new(
        Health::Unavailable,
        format!(
            "two primaries accept writes, {new} and {old}; those to {old} will be quarantined when the nodes meet"
        ),
        "Keep clients away from the side whose writes will be quarantined, or stop its nodes. Then repair the network.",
    ))
}

/// Names what a new deployment waits for.
fn still_forming(facts: &Facts) -> Option<Finding> {
    let text = if let Some(primary) = facts.nodes.iter().find(|it| it.owns_keys()) {
        let seeds = primary.report.missing_seeds.as_ref();
        let seeds = seeds.filter(|_| primary.state() == State::Waiting)?;
        format!("the new group is waiting for these seeds: {seeds}")
    } else {
        let joined = facts.select(|it| it.role != Role::Witness).count();
        let wanted = facts.nodes.iter().find_map(|it| it.report.wanted_nodes)?;
        let missing = wanted.checked_sub(joined).filter(|it| *it > 0)?;
        let missing = count(missing as u64, "more node");
        format!("the new cluster is waiting for {missing}")
    };
    let remedy = "Start the missing nodes. If they are running, run `almandine status` on one, compare their cluster-seeds, cluster-secret and password, and check the bus ports.";
    Some(Finding::new(Health::Unavailable, text, remedy))
}

fn findings(facts: &Facts) -> Vec<Finding> {
    let of_nodes = Vec::from_iter((0..facts.nodes.len()).filter_map(|at| node(facts, at)));
    let stops_writes = of_nodes.iter().any(|it| it.health == Health::Unavailable);
    let mut found = Vec::from_iter(lost_quorum(facts, stops_writes));
    found.extend(unowned_slots(facts));
    found.extend(of_nodes);
    found.extend(cluster_down(facts));
    let has_endpoint_clients =
        |it: &NodeFacts| matches!(it.vitals().endpoint, Some(EndpointVitals::Clients(1..)));
    if facts.nodes.iter().any(has_endpoint_clients) {
        found.extend(check(&MISSING_ENDPOINT, facts));
    }
    if let Some(site) = facts.site() {
        found.extend(site::assess(site, &facts.nodes));
    }
    found.extend(defects_and_disks(facts));
    found.extend(missing_members(facts));
    found.extend(missing_replicas(facts));
    found.extend(check(
        &(
            Vitals::is_short_of_memory,
            "memory is nearly full, and no key can be evicted, on",
            memory_remedy(facts.mode),
        ),
        facts,
    ));
    found.extend(RISKS.iter().filter_map(|it| check(it, facts)));
    found.extend(slow_standalone_replica(facts));
    found.extend(last_voter(facts));
    found.extend(regions::assess(facts));
    found
}

fn lost_quorum(facts: &Facts, stops_writes: bool) -> Option<Finding> {
    if !facts.lacks_quorum() {
        return None;
    }
    if stops_writes {
        return Some(Finding::new(
            Health::Unavailable,
            "the Raft quorum is lost",
            facts.remedy_behind_a_cut().unwrap_or(QUORUM_REMEDY),
        ));
    }
    // The primary of a pair needs no lease.
    Some(Finding::new(
        Health::Degraded,
        "the primary accepts writes alone, and no node can join or be removed",
        "Start the other node, or repair the link to it. If it is gone for good, run `almandine recover`.",
    ))
}

fn last_voter(facts: &Facts) -> Option<Finding> {
    (facts.spare_voters() == Some(0)).then(|| match facts.nodes.len() {
        VOTERS_MIN.. => Finding::new(
            Health::Degraded,
            "the quorum cannot lose another voter",
            "Stop no node until more voters are up.",
        ),
        _ => Finding::new(
            Health::Healthy,
            "automatic failover needs three nodes",
            "Add a node. With --witness it holds no data.",
        ),
    })
}

fn unowned_slots(facts: &Facts) -> Option<Finding> {
    let slots = Some(facts.unowned_slots()).filter(|it| *it > 0)?;
    let remedy = if facts.site().is_some_and(|it| it.is_standby) {
        "A standby receives its slots as its shards sync with the source."
    } else {
        "Start all nodes of a new cluster, or run `almandine scale` or CLUSTER ADDSLOTS."
    };
    let text = format!("no node is assigned to {}", count(slots as u64, "slot"));
    Some(Finding::new(Health::Unavailable, text, remedy))
}

/// Reported once, after the shard that causes it.
fn cluster_down(facts: &Facts) -> Option<Finding> {
    let mut refusals = facts.nodes.iter().map(|it| it.report.write_refusal);
    refusals
        .any(|it| it == Some(WriteRefusal::ClusterDown))
        .then(|| {
            let remedy = "With cluster-require-full-coverage no, the other shards would serve.";
            Finding::new(Health::Unavailable, "all slots reply CLUSTERDOWN", remedy)
        })
}

fn missing_members(facts: &Facts) -> Option<Finding> {
    let (wanted, members) = (facts.reference()?.wanted_nodes?, facts.nodes.len());
    (facts.mode == Mode::Group && members < wanted).then(|| {
        Finding::new(
            Health::Degraded,
            format!("the group has only {members} of its {wanted} nodes, because it has removed members that stayed down"),
            "Start those nodes or new ones; `almandine history` names them. To keep the smaller size, run `almandine remove --missing`.",
        )
    })
}

fn missing_replicas(facts: &Facts) -> Option<Finding> {
    let wanted = facts.reference()?.wanted_replicas?;
    let primaries = facts.select(NodeFacts::owns_keys);
    let lacking = primaries.filter(|&at| facts.replicas_of(at).count() < wanted);
    for_nodes(
        facts,
        lacking,
        "a replica is missing for",
        "Start a node and run `almandine rebalance`, or run `almandine scale --replicas`.",
    )
}

fn slow_standalone_replica(facts: &Facts) -> Option<Finding> {
    let primary = facts.nodes.iter().find(|it| it.role == Role::Primary)?;
    let lag_ms = primary.vitals().lag_ms;
    (facts.mode == Mode::Standalone && lag_ms > LAG_MAX_MS).then(|| {
        let text = format!("a replica is {} s behind {}", lag_ms / 1000, primary.name);
        Finding::new(Health::Degraded, text, LAG_REMEDY)
    })
}

fn check(&(applies, text, remedy): &Risk, facts: &Facts) -> Option<Finding> {
    for_nodes(facts, facts.select(|it| applies(it.vitals())), text, remedy)
}

/// Returns one finding that ends with the names of all `nodes`, unless there are none.
fn for_nodes(
    facts: &Facts,
    nodes: impl Iterator<Item = usize>,
    text: &str,
    remedy: &'static str,
) -> Option<Finding> {
    let names = list(nodes.map(|at| &facts.nodes[at].name));
    (!names.is_empty()).then(|| Finding::new(Health::Degraded, format!("{text} {names}"), remedy))
}

fn defects_and_disks(facts: &Facts) -> impl Iterator<Item = Finding> {
    let defects = facts
        .defects()
        // The finding about the node's state has that one.
        .filter(|&(at, it)| failing_directory(&facts.nodes[at]) != Some(it))
        .map(|(at, it)| (&facts.nodes[at], it.text.clone(), it.kind.remedy()));
    let disks = facts.nodes.iter().filter_map(|node| {
        let disk = node.vitals().disk.filter(|it| it.shortfall > 0)?;
        let text = disk.describe();
        // A replica that has less space than its primary reports that as a defect.
        let is_reported = node.vitals().defects.iter().any(|it| it.text == text);
        (!is_reported).then_some((node, text, DefectKind::Disk.remedy()))
    });
    defects.chain(disks).map(|(node, text, remedy)| {
        Finding::new(Health::Degraded, format!("{} {text}", node.name), remedy)
    })
}

/// Returns the error that explains why the node is impaired, if it has found one.
fn failing_directory(node: &NodeFacts) -> Option<&Defect> {
    let mut defects = node.vitals().defects.iter();
    defects.find(|it| node.state() == State::Impaired && it.kind == DefectKind::Directory)
}

/// Returns why the node at `index` does not do the job of its role.
fn node(facts: &Facts, index: usize) -> Option<Finding> {
    let node = &facts.nodes[index];
    let (problem, remedy) = by_state(facts, index).or_else(|| by_refusal(facts, node))?;
    let mut text = format!("{} {} {problem}", node.role, node.name);
    if node.owns_keys() && facts.mode == Mode::Cluster {
        text += &format!(", which affects {}", count(node.slots as u64, "slot"));
    }
    let cause = match node.state() {
        State::Unreachable => node.error.as_ref(),
        _ => node.report.cause.as_ref(),
    };
    text.extend(cause.map(|it| format!(": {it}")));
    let health = if node.owns_keys() && (node.error.is_some() || !node.report.serves()) {
        Health::Unavailable
    } else {
        Health::Degraded
    };
    Some(Finding::new(health, text, remedy))
}

const LAG_REMEDY: &str = "Check the network, CPU and disk of the replica. Until it has caught up, the loss of the primary would lose those writes or stop the shard.";
const QUORUM_REMEDY: &str = "Start the missing voters. To continue without them, run `almandine failover`, which shows what may be lost.";
const PROMOTION_REMEDY: &str = "Start the nodes that are down. To continue without them, run `almandine failover`, which shows what may be lost.";
const IMPAIRMENT_REMEDY: &str = "Check its log and its free disk space.";

fn by_state(facts: &Facts, index: usize) -> Option<(String, &'static str)> {
    let node = &facts.nodes[index];
    let (problem, remedy) = match node.state() {
        // The refusal says more about a primary.
        State::Up | State::NoReplicas => return None,
        State::Unknown if node.report.cause.is_none() => return None,
        State::Unknown => ("reports a problem", "Check its log."),
        State::NoQuorum if facts.lacks_quorum() && !node.owns_keys() => return None,
        State::NoQuorum if facts.lacks_quorum() => (
            "has no quorum",
            facts.remedy_behind_a_cut().unwrap_or(PROMOTION_REMEDY),
        ),
        State::NoQuorum => (
            "is cut off from the quorum",
            "Check the network between the nodes' bus ports.",
        ),
        State::Loading if node.vitals().has_damaged_files => (
            "has damaged data files",
            "It resyncs once a member with all acknowledged writes runs. Otherwise repair the files as its log says, or run `almandine failover` on a replica, which can lose writes.",
        ),
        State::Loading => (
            "is loading its data",
            "Wait; INFO persistence shows the progress.",
        ),
        State::Syncing => (
            "is syncing",
            "Wait until it is up before you stop another node.",
        ),
        State::Lagging => ("is too far behind its primary", LAG_REMEDY),
        State::Disconnected => (
            "has no link to its primary",
            "It keeps trying to connect. If its primary serves, the replica's log says why that fails.",
        ),
        State::Differs => (
            "cannot be promoted, because its number of keys differs from the primary's",
            "If it does not resync by itself, check its log and replica-auto-heal, and run `almandine verify`.",
        ),
        State::Waiting => return Some((describe_wait(facts, index), PROMOTION_REMEDY)),
        State::Impaired if let Some(defect) = failing_directory(node) => {
            (defect.text.as_str(), defect.kind.remedy())
        }
        State::Impaired if node.owns_keys() => {
            (WriteRefusal::Impaired.describe(), IMPAIRMENT_REMEDY)
        }
        State::Impaired => ("has a failing disk or a stuck command", IMPAIRMENT_REMEDY),
        State::Unreachable => (
            "cannot be queried",
            "Check that it runs, and that this host and user may connect to it.",
        ),
        State::Down => ("is down", absence_remedy(facts, index)),
    };
    Some((problem.to_owned(), remedy))
}

fn absence_remedy(facts: &Facts, index: usize) -> &'static str {
    if !facts.nodes[index].owns_keys() {
        if facts.lacks_quorum() {
            // No member can be replaced yet. The finding about the quorum has that step.
            return "Start it.";
        }
        return "Start it. If it is gone for good, replace it and run `almandine remove ADDRESS`.";
    }
    if facts.mode == Mode::Standalone {
        return "Run `almandine failover`, which shows what may be lost. Start the primary instead only if it has an AOF: its replicas resync to whatever it loads.";
    }
    let has_running_replica = (facts.replicas_of(index)).any(|it| facts.nodes[it].error.is_none());
    let mut settings = (facts.replicas_of(index)).filter_map(|it| facts.nodes[it].report.failover);
    let is_durable = settings.any(|it| it.is_durable);
    let is_elsewhere = |it: usize| {
        let replica = &facts.nodes[it];
        replica.error.is_some() || replica.region != facts.nodes[index].region
    };
    if has_running_replica && !facts.lacks_quorum() && facts.replicas_of(index).all(is_elsewhere) {
        "Another region takes over by itself after cluster-region-failover-delay, if a replica there is recent enough. If none does, start this node, or run `almandine failover`, which shows what may be lost."
    } else if has_running_replica && !facts.lacks_quorum() && !is_durable {
        "Start it now: in async mode, a replica with older data or none may take over after cluster-return-timeout. To promote one sooner, run `almandine failover`, which shows what may be lost."
    } else {
        "Start it, with the directory that it had. If no replica takes over, run `almandine failover`, which shows what may be lost."
    }
}

/// A primary without a lease waits for the members of its shard, or for voters.
fn describe_wait(facts: &Facts, primary: usize) -> String {
    let is_awaited = |it: &NodeFacts| it.primary == Some(primary) || facts.lacks_quorum();
    let absent = facts.select(|it| it.is_suspected && is_awaited(it));
    match list(absent.map(|at| &facts.nodes[at].name)) {
        names if names.is_empty() => WriteRefusal::NoLease.describe().to_owned(),
        names => format!("is waiting for {names}"),
    }
}

fn by_refusal(facts: &Facts, node: &NodeFacts) -> Option<(String, &'static str)> {
    let refusal = node.report.write_refusal.filter(|_| node.owns_keys())?;
    let remedy = match refusal {
        WriteRefusal::Following | WriteRefusal::ClusterDown => return None,
        WriteRefusal::Loading => "Wait; INFO persistence shows the progress.",
        WriteRefusal::NotPrimary | WriteRefusal::NoLease => PROMOTION_REMEDY,
        WriteRefusal::Impaired => IMPAIRMENT_REMEDY,
        WriteRefusal::NoReplicas if node.report.failover.is_some_and(|it| it.is_durable) => {
            "Start a replica. To accept fewer copies, run `almandine cli --all CONFIG SET min-insync 1`, and lower any min-replicas-to-write too."
        }
        WriteRefusal::NoReplicas => {
            "Start a replica. To accept fewer copies, run `almandine cli --all CONFIG SET min-replicas-to-write N` with the number of replicas that are up."
        }
        WriteRefusal::Unconfirmed => {
            "Start the replica, or run `almandine failover` to continue without it."
        }
        WriteRefusal::OtherSite => "Wait a few seconds, and check the network between the sites.",
        WriteRefusal::OutOfMemory => memory_remedy(facts.mode),
        WriteRefusal::Restore => "Wait for `almandine restore` to finish, or interrupt it.",
        WriteRefusal::Paused => "Wait, or run CLIENT UNPAUSE on it.",
        WriteRefusal::Unknown => DefectKind::Unknown.remedy(),
    };
    Some((refusal.describe().to_owned(), remedy))
}

fn memory_remedy(mode: Mode) -> &'static str {
    match mode {
        Mode::Cluster => {
            "Raise maxmemory on all nodes of the shard, delete keys, or add a shard with `almandine scale`. A whole database moves there only with `almandine database move`."
        }
        Mode::Standalone | Mode::Group => "Raise maxmemory on all nodes, or delete keys.",
    }
}
