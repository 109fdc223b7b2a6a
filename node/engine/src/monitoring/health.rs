//! Health checks for HAProxy, Kubernetes and similar tools.

use almandine_catalog::params::kind::memory;
use almandine_cluster::failover::Impairment;
use almandine_cluster::topology::Address;
use serde::Serialize;

use crate::replication::{LinkState, Upstream};
use crate::report::NodeReport;
use crate::report::members::Members;

/// A health check endpoint.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum HealthCheck {
    /// Passes if the node accepts writes.
    Primary,
    /// Passes if the node is a connected replica within the lag limit.
    Replica {
        /// Maximum lag in bytes, or `None` for no limit.
        lag_max: Option<u64>,
    },
    /// Liveness: passes unless the process is stalled.
    Alive,
    /// Readiness: passes if the node can serve in its current role.
    Ready,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Answer {
    pub ok: bool,
    /// A one-line explanation.
    pub reason: String,
}

/// The lifecycle phase of the node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Phase {
    Loading,
    Serving,
    Ending,
}

/// The node's role as seen by health checks.
enum Part<'a> {
    /// A primary that may accept writes.
    Primary,
    /// A cluster primary that owns no slots.
    Idle,
    /// A primary that may not accept writes.
    Fenced {
        hears_majority: bool,
    },
    /// A replica, with its lag in bytes if known.
    Replica {
        upstream: &'a Upstream,
        lag: Option<u64>,
    },
    Witness,
    /// A new cluster node with no peers and no slots.
    Alone,
}

impl HealthCheck {
    /// Parses a path and query. Returns `None` for an unknown path and an error for an invalid query.
    pub fn parse(path: &str, query: &str) -> Option<Result<HealthCheck, &'static str>> {
        Some(match path {
            "/primary" => Ok(HealthCheck::Primary),
            "/replica" => lag(query).map(|lag_max| HealthCheck::Replica { lag_max }),
            "/healthz" => Ok(HealthCheck::Alive),
            "/readyz" => Ok(HealthCheck::Ready),
            _ => return None,
        })
    }

    /// Evaluates the check against `report`.
    pub fn answer(self, phase: Phase, report: &NodeReport) -> Answer {
        if self == HealthCheck::Alive {
            return match report.is_stuck && phase == Phase::Serving {
                true => no(Impairment::Stalled.describe()),
                false => yes("the process serves"),
            };
        }
        if phase == Phase::Loading {
            return no("the node reads its files");
        }
        if phase == Phase::Ending && self == HealthCheck::Ready {
            return no("the node is about to end");
        }
        if let Some(impairment) = report.impairment {
            return no(impairment.describe());
        }
        let answer = self.answer_by_role(report);
        match report
            .members
            .as_ref()
            .filter(|_| answer.ok && self == HealthCheck::Ready)
        {
            Some(members) if members.is_out_of_sync => no("this replica is not in the in-sync set"),
            Some(members) if !members.availability.has_been_redundant => {
                no("stopping another node would not be safe yet; see CLUSTER VOTERS")
            }
            _ => answer,
        }
    }

    fn answer_by_role(self, report: &NodeReport) -> Answer {
        match (self, part(report)) {
            (HealthCheck::Primary | HealthCheck::Ready, Part::Primary) => yes("primary"),
            (HealthCheck::Ready, Part::Idle) => yes("primary without slots"),
            (HealthCheck::Primary, Part::Idle) => no("this is a primary without slots"),
            (_, Part::Primary | Part::Idle) => no("this is a primary"),
            (_, Part::Fenced { hears_majority }) => no(match hears_majority {
                true => "this is a primary that may not act yet",
                false => "this is a primary that may not act: it does not hear most of the voters",
            }),
            (HealthCheck::Ready, Part::Witness) => yes("witness"),
            (_, Part::Witness) => no("this is a witness, which has no data"),
            (HealthCheck::Primary, Part::Replica { upstream, .. }) => {
                no(format!("this is a replica of {}", place(upstream)))
            }
            (HealthCheck::Replica { lag_max }, Part::Replica { upstream, lag }) => {
                following(upstream, lag, lag_max)
            }
            (_, Part::Replica { upstream, lag }) => following(upstream, lag, None),
            (_, Part::Alone) => no("this node of a cluster has met no other one and has no slots"),
        }
    }
}

impl Answer {
    pub fn json(&self) -> String {
        serde_json::to_string(self).expect("two plain fields are JSON")
    }
}

fn yes(reason: impl Into<String>) -> Answer {
    Answer {
        ok: true,
        reason: reason.into(),
    }
}

fn no(reason: impl Into<String>) -> Answer {
    Answer {
        ok: false,
        reason: reason.into(),
    }
}

/// Parses `lag=10MB` from a query string, ignoring other parameters.
fn lag(query: &str) -> Result<Option<u64>, &'static str> {
    let mut pairs = query.split('&').filter_map(|pair| pair.split_once('='));
    let Some((_, value)) = pairs.find(|(name, _)| *name == "lag") else {
        return Ok(None);
    };
    let is_size = value.starts_with(|first: char| first.is_ascii_digit());
    let bytes = memory(value.as_bytes()).filter(|_| is_size);
    bytes
        .map(Some)
        .ok_or("lag is a number of bytes, with or without a unit: 1048576, 1MB")
}

fn part(report: &NodeReport) -> Part<'_> {
    let upstream = report.replication.upstream.as_ref();
    let Some(members) = &report.members else {
        return match upstream {
            None => Part::Primary,
            // The offset of a primary outside the cluster is unknown.
            Some(upstream) => Part::Replica {
                upstream,
                lag: None,
            },
        };
    };
    let Some(shard) = members.own_shard() else {
        return Part::Witness;
    };
    if let Some(upstream) = upstream {
        let me = shard
            .members
            .iter()
            .find(|member| member.id == members.myself);
        let lag = me.and_then(|me| shard.lag(me));
        return Part::Replica { upstream, lag };
    }
    match members.may_lead {
        _ if is_alone(members) => Part::Alone,
        true if shard.slots == 0 => Part::Idle,
        true => Part::Primary,
        false => Part::Fenced {
            hears_majority: members.hears_majority,
        },
    }
}

fn is_alone(members: &Members) -> bool {
    let has_slots = members.shards.iter().any(|shard| shard.slots > 0);
    let count = members.shards.iter().map(|shard| shard.members.len());
    !has_slots && members.witnesses.is_empty() && count.sum::<usize>() == 1
}

fn following(upstream: &Upstream, lag: Option<u64>, lag_max: Option<u64>) -> Answer {
    let primary = place(upstream);
    match upstream.state {
        LinkState::Connected => {}
        LinkState::Sync => return no(format!("the data of {primary} are being copied")),
        _ => {
            let why = upstream.failure.as_ref();
            let why = why.map_or(String::new(), |(why, _)| format!(": {}", one_line(why)));
            return no(format!("there is no link to {primary}{why}"));
        }
    }
    match (lag, lag_max) {
        (Some(lag), Some(max)) if lag > max => {
            no(format!("{lag} bytes behind {primary}, more than {max}"))
        }
        (Some(lag), _) => yes(format!("replica of {primary}, {lag} bytes behind")),
        (None, _) => yes(format!("replica of {primary}")),
    }
}

fn place(upstream: &Upstream) -> String {
    match upstream.host.as_str() {
        Upstream::UNKNOWN => "a primary that is not known yet".into(),
        host => format!("{}:{}", one_line(host), upstream.port),
    }
}

/// Formats a node address for display. The host part is empty until the node has learned its IP.
pub(super) fn address(address: &Address) -> String {
    let host = match (&address.hostname, address.ip) {
        (name, _) if !name.is_empty() => name.clone(),
        (_, Some(ip)) if ip.is_ipv6() => format!("[{ip}]"),
        (_, Some(ip)) => ip.to_string(),
        (_, None) => String::new(),
    };
    format!("{host}:{}", address.port)
}

fn one_line(text: &str) -> String {
    text.replace(char::is_control, " ")
}

#[cfg(test)]
mod tests {
    use almandine_catalog::params::Params;

    use super::*;
    use crate::cluster::testing::{cluster_view, node as id};
    use crate::commands::table;
    use crate::node::Node;

    fn node() -> Node {
        Node::new(Params::default(), table::index(), 1)
    }

    /// Creates a node of the fixture cluster: nodes 1 to 3 are primaries and node 4 is a replica of node 1.
    fn member(number: u8) -> Node {
        node().in_cluster(cluster_view(number), true)
    }

    fn ask(node: &Node, question: &str) -> (bool, String) {
        ask_in(Phase::Serving, node, question)
    }

    fn ask_in(phase: Phase, node: &Node, question: &str) -> (bool, String) {
        let (path, query) = question.split_once('?').unwrap_or((question, ""));
        let question = HealthCheck::parse(path, query).expect("a question");
        let question = question.expect("a good query");
        let Answer { ok, reason } = question.answer(phase, &NodeReport::take(node));
        (ok, reason)
    }

    #[test]
    fn a_lone_node_is_a_primary_once_it_has_read_its_files() {
        let node = node();
        assert_eq!(ask(&node, "/primary"), (true, "primary".into()));
        assert_eq!(ask(&node, "/replica"), (false, "this is a primary".into()));
        assert!(!ask_in(Phase::Loading, &node, "/primary").0);
        assert!(ask_in(Phase::Loading, &node, "/healthz").0);
        assert!(!ask_in(Phase::Ending, &node, "/readyz").0);
        assert!(ask_in(Phase::Ending, &node, "/primary").0);
    }

    #[test]
    fn a_replica_is_ready_when_the_stream_flows() {
        let node = node();
        node.replication.follow("h\nx", 7, 0);
        let changes = node.replication.changes();
        assert_eq!(
            ask(&node, "/readyz"),
            (false, "there is no link to h x:7".into())
        );
        node.replication.link(changes, LinkState::Sync, 1);
        assert!(!ask(&node, "/replica").0);
        node.replication.link(changes, LinkState::Connected, 1);
        assert_eq!(
            ask(&node, "/replica?lag=0"),
            (true, "replica of h x:7".into())
        );
        assert!(!ask(&node, "/primary").0);
    }

    #[test]
    fn a_primary_of_a_cluster_needs_a_lease() {
        let node = member(1);
        assert!(!ask(&node, "/primary").0);
        assert!(!ask(&node, "/readyz").0);
        let cluster = node.cluster.as_ref().expect("a cluster");
        cluster.set_lease(u64::MAX);
        assert_eq!(ask(&node, "/primary"), (true, "primary".into()));
    }

    #[test]
    fn a_replica_of_a_cluster_knows_how_far_it_is_behind() {
        let node = member(4);
        node.replication.follow("127.0.0.1", 7000, 0);
        let changes = node.replication.changes();
        node.replication.link(changes, LinkState::Connected, 1);
        let cluster = node.cluster.as_ref().expect("a cluster");
        cluster.heard().peers.entry(id(1)).or_default().offset = 1500;
        assert!(ask(&node, "/replica").0);
        assert!(ask(&node, "/replica?lag=1500").0);
        assert_eq!(
            ask(&node, "/replica?x&lag=1k"),
            (
                false,
                "1500 bytes behind 127.0.0.1:7000, more than 1000".into()
            )
        );
    }

    #[test]
    fn a_lag_is_a_size() {
        let lag = |query: &str| match HealthCheck::parse("/replica", query) {
            Some(Ok(HealthCheck::Replica { lag_max })) => Ok(lag_max),
            _ => Err(()),
        };
        assert_eq!(lag("lag=10MB"), Ok(Some(10 << 20)));
        assert_eq!(lag("a=b"), Ok(None));
        for wrong in ["lag=", "lag=MB", "lag=-1", "lag=1%20MB"] {
            assert_eq!(lag(wrong), Err(()), "{wrong}");
        }
        assert_eq!(HealthCheck::parse("/primary/", ""), None);
    }
}
