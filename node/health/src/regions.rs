//! What each region holds, how far it is from the others, and whether its loss would be survived.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::{
    Facts, Finding, Health, Mode, NodeFacts, Recency, Redundancy, Role, State, VOTERS_MIN, list,
};
use almandine_cluster::view::HomeWait;

/// Longer than the interval between heartbeats, plus that between the samples of the lag.
const SILENCE_MAX_MS: u64 = 3000;

/// A node's part of this, in its report.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct RegionReport {
    /// Its `region`.
    pub name: Option<String>,
    /// The `cluster-home-region` that is in effect on it.
    pub home: Option<String>,
    /// The shortest round trip to each other region that it reaches.
    pub round_trips_ms: BTreeMap<String, u64>,
    /// Set on a primary outside the home region.
    pub home_wait: Option<HomeWait>,
}

/// One row of the table of regions.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Region {
    pub name: String,
    #[serde(rename = "home")]
    pub is_home: bool,
    pub nodes: usize,
    pub running: usize,
    pub primaries: usize,
    pub voters: usize,
    /// The age of the oldest write that one of its linked replicas may lack, or `None` if it has none.
    pub lag_ms: Option<u64>,
    pub round_trips_ms: BTreeMap<String, u64>,
    /// Whether all keys would be writable without the region, and without an operator.
    #[serde(rename = "loss_survived")]
    pub is_loss_survived: bool,
}

impl Region {
    /// Returns the regions by name. The list is empty in a deployment without regions.
    pub fn all(facts: &Facts) -> Vec<Region> {
        let redundancy = facts.redundancy();
        let names = facts.region_names().into_iter();
        names
            .map(|name| Region::of(facts, &redundancy, name))
            .collect()
    }

    fn of(facts: &Facts, redundancy: &Redundancy, name: &str) -> Region {
        let nodes = || facts.nodes.iter().filter(|it| it.is_in_region(name));
        let mut round_trips_ms = BTreeMap::new();
        for report in nodes().filter_map(|it| it.report.region.as_ref()) {
            for (other, &ms) in &report.round_trips_ms {
                let shortest = round_trips_ms.entry(other.clone()).or_insert(ms);
                *shortest = ms.min(*shortest);
            }
        }
        let is_linked = |it: &&NodeFacts| {
            it.role == Role::Replica && matches!(it.state(), State::Up | State::Lagging)
        };
        let is_lost = |node: usize| facts.nodes[node].is_in_region(name);
        let is_ready = redundancy.shards.iter().all(|shard| {
            let primary = &facts.nodes[shard.primary];
            let mut successors = shard.successors.iter().filter(|&&it| !is_lost(it));
            if is_lost(shard.primary) {
                successors.all(|&it| facts.unfitness(it).is_none())
            } else {
                primary.error.is_none() && primary.report.serves()
            }
        });
        Region {
            name: name.to_owned(),
            is_home: facts.home_regions().contains(name),
            nodes: nodes().count(),
            running: nodes().filter(|it| it.error.is_none()).count(),
            primaries: nodes().filter(|it| it.owns_keys()).count(),
            voters: nodes().filter(|it| it.is_voter()).count(),
            lag_ms: nodes().filter(is_linked).map(NodeFacts::lag_ms).max(),
            round_trips_ms,
            is_loss_survived: is_ready && redundancy.survives(is_lost),
        }
    }
}

impl NodeFacts {
    fn is_in_region(&self, name: &str) -> bool {
        self.region.as_deref() == Some(name)
    }

    /// A replica behind a cut does not learn of new writes, so it may lack all since it was last current.
    fn lag_ms(&self) -> u64 {
        match self.report.recency {
            Recency::Measured { age_ms, silence_ms } if silence_ms > SILENCE_MAX_MS => age_ms,
            _ => self.vitals().lag_ms,
        }
    }

    fn home_wait(&self) -> Option<HomeWait> {
        let wait = self.report.region.as_ref()?.home_wait;
        wait.filter(|_| self.owns_keys())
    }
}

impl Facts {
    fn region_names(&self) -> BTreeSet<&str> {
        let members = self.nodes.iter().filter(|_| self.mode != Mode::Standalone);
        members.filter_map(|it| it.region.as_deref()).collect()
    }

    /// Returns the remedy for a lost quorum, if the voters that do not answer may have one in other regions.
    pub(super) fn remedy_behind_a_cut(&self) -> Option<&'static str> {
        let redundancy = self.redundancy();
        let missing = redundancy.voters - redundancy.running_voters.len();
        (missing >= redundancy.quorum() && !self.region_names().is_empty()).then_some(
            "Run `almandine status` in another region. If this one is only cut off, the others take over, and a failover here would create a second primary. If they are down, start them.",
        )
    }

    /// Has several names only if the flags of the data nodes differ.
    fn home_regions(&self) -> BTreeSet<&str> {
        let data_nodes = self.nodes.iter().filter(|it| it.role != Role::Witness);
        let reports = data_nodes.filter_map(|it| it.report.region.as_ref());
        reports.filter_map(|it| it.home.as_deref()).collect()
    }

    /// Whether a primary is about to move to the home region, without a further delay.
    pub fn is_moving_home(&self) -> bool {
        let homes = self.home_regions();
        let is_at_home = |it: &NodeFacts| homes.iter().any(|home| it.is_in_region(home));
        (self.nodes.iter().enumerate()).any(|(at, node)| match node.home_wait() {
            Some(HomeWait::Switchover) => homes.len() == 1,
            Some(HomeWait::Replica { is_ordered: true }) => self.replicas_of(at).any(|replica| {
                let replica = &self.nodes[replica];
                is_at_home(replica) && replica.report.successor.is_some()
            }),
            _ => false,
        })
    }

    /// Returns why primaries are outside the home region, in one note for each reason.
    pub fn primaries_away(&self) -> Vec<Finding> {
        let mut by_reason: BTreeMap<(String, &str), Vec<&str>> = BTreeMap::new();
        let waits = || self.nodes.iter().filter_map(NodeFacts::home_wait);
        let longest = waits().filter_map(|wait| match wait {
            HomeWait::Delay { seconds } => Some(seconds),
            _ => None,
        });
        let longest = longest.max().unwrap_or(0);
        for node in &self.nodes {
            let (reason, remedy) = match node.home_wait() {
                None => continue,
                Some(HomeWait::Replica { .. }) => (
                    "no replica there is in sync and fit".to_owned(),
                    "Start or repair the nodes of that region. If the shard has none there, add one; in a cluster, then run `almandine rebalance`.",
                ),
                Some(HomeWait::Delay { .. }) => (
                    format!("the return follows within {longest} s, if that region stays healthy"),
                    "Wait. To return now, run `almandine failover --to ADDRESS` with a replica there.",
                ),
                Some(HomeWait::Switchover) => (
                    "a switchover is about to move the role there".to_owned(),
                    "Wait. If nothing happens within a minute, check the log of the replica.",
                ),
                Some(HomeWait::Operator) => (
                    "cluster-region-return-delay is 0".to_owned(),
                    "To return, run `almandine failover --to ADDRESS` with a replica there.",
                ),
            };
            by_reason
                .entry((reason, remedy))
                .or_default()
                .push(&node.name);
        }
        let note = |((reason, remedy), names): ((String, &'static str), Vec<&str>)| {
            let verb = if names.len() == 1 { "serves" } else { "serve" };
            let text = format!("{} {verb} outside the home region: {reason}", list(names));
            Finding::new(Health::Healthy, text, remedy)
        };
        by_reason.into_iter().map(note).collect()
    }
}

pub(super) fn assess(facts: &Facts) -> Vec<Finding> {
    if facts.mode == Mode::Standalone {
        return Vec::new();
    }
    let mut found = Vec::from_iter(misplaced_voters(facts));
    match unusable_home(facts) {
        Some(finding) => found.push(finding),
        None => found.extend(facts.primaries_away()),
    }
    found.extend(nodes_without_region(facts));
    found.extend(confined_shards(facts));
    found
}

/// With three regions, the Raft leader places the votes within seconds. With two, no placement helps.
fn misplaced_voters(facts: &Facts) -> Option<Finding> {
    let (names, redundancy) = (facts.region_names(), facts.redundancy());
    // The other findings name the nodes that are down.
    if names.len() < 2 || redundancy.running_voters.len() < redundancy.voters {
        return None;
    }
    let is_fatal = |name: &&&str| {
        let voters = redundancy.running_voters.iter();
        let left = voters.filter(|&&it| !facts.nodes[it].is_in_region(name));
        left.count() < redundancy.quorum()
    };
    let fatal = names.iter().find(is_fatal)?;
    let text = format!("the loss of region {fatal} would leave no quorum");
    let running = facts.nodes.iter().filter(|it| !it.is_suspected);
    let running = BTreeSet::from_iter(running.filter_map(|it| it.region.as_deref()));
    if running.len() >= VOTERS_MIN {
        let remedy = "Wait a few seconds for the votes to move.";
        return Some(Finding::new(Health::Degraded, text, remedy));
    }
    // Other findings report a third region that is down.
    let remedy = "Run a node in a third region. With --witness it holds no data.";
    (names.len() < VOTERS_MIN).then(|| Finding::new(Health::Healthy, text, remedy))
}

fn unusable_home(facts: &Facts) -> Option<Finding> {
    let homes = facts.home_regions();
    let home = homes.first()?;
    let is_there = |it: &NodeFacts| it.role != Role::Witness && it.is_in_region(home);
    let is_unknown = |it: &NodeFacts| it.region.is_none() && it.error.is_some();
    let remedy = "Run `almandine cli CONFIG SET cluster-home-region NAME` with the right name. It applies to all nodes.";
    if homes.len() > 1 {
        let text = format!("the nodes name different home regions: {}", list(&homes));
        return Some(Finding::new(Health::Healthy, text, remedy));
    }
    if facts.nodes.iter().any(|it| is_there(it) || is_unknown(it)) {
        return None;
    }
    // An evacuation to a mistyped name must not look like a success. A node without a region may still be getting one.
    let health = if facts.nodes.iter().all(|it| it.region.is_some()) {
        Health::Degraded
    } else {
        Health::Healthy
    };
    let text = format!("no data node is in the home region, {home}");
    Some(Finding::new(health, text, remedy))
}

fn nodes_without_region(facts: &Facts) -> Option<Finding> {
    let lacking = (facts.nodes.iter()).filter(|it| it.region.is_none() && it.error.is_none());
    let names = list(lacking.map(|it| &it.name));
    (!names.is_empty() && !facts.region_names().is_empty()).then(|| {
        let text = format!("other nodes have a region, but none is set on {names}");
        let remedy = "Set region there. Until then, those nodes count as one more region.";
        Finding::new(Health::Healthy, text, remedy)
    })
}

fn confined_shards(facts: &Facts) -> Option<Finding> {
    let data_nodes = facts.nodes.iter().filter(|it| it.role != Role::Witness);
    let data_regions = BTreeSet::from_iter(data_nodes.filter_map(|it| it.region.as_deref()));
    let confined = facts.select(NodeFacts::owns_keys).filter(|&primary| {
        let region = &facts.nodes[primary].region;
        let mut replicas = facts.replicas_of(primary);
        region.is_some() && replicas.all(|it| facts.nodes[it].region == *region)
    });
    let names = list(confined.map(|at| &facts.nodes[at].name));
    (data_regions.len() > 1 && !names.is_empty()).then(|| {
        let text = format!("all nodes are in one region in the shard of {names}");
        let remedy = "Start a node in another region, and run `almandine rebalance`.";
        Finding::new(Health::Healthy, text, remedy)
    })
}
