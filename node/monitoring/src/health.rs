//! Health checks for HAProxy, Kubernetes and similar tools.

use almandine_catalog::params::kind::memory;
use almandine_cluster::failover::Impairment;
use almandine_engine::report::NodeReport;
use almandine_engine::report::members::Members;
use almandine_health::{SiteLink, State, WriteRefusal};
use almandine_journal::replication::verification::{Cause, Mismatch};
use almandine_journal::replication::{LinkState, Upstream};
use serde::Serialize;

const LOADING: &str = "the node is loading its dataset";
const NO_QUORUM: &str = "this node cannot reach a quorum of voters";
const STANDBY: &str = "this site is a standby";
const UNCONFIRMED: &str = "the other site may have been promoted";
const OUT_OF_SYNC: &str = "this replica is not in the in-sync set";
const LAGGING: &str = "this replica is more than 10 s behind its primary";
const STALE: &str = "this replica is too far behind to be promoted automatically";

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
    /// Like `Ready`, for a probe that also routes clients. A primary passes even if no other node may stop yet.
    Routable,
    /// Passes if the node should get clients for its endpoint, whatever its role.
    Endpoint,
    /// Passes on every node of the site that accepts writes.
    Active,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct HealthResult {
    pub ok: bool,
    /// A one-line explanation.
    pub reason: String,
}

/// The lifecycle phase of the node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Phase {
    Loading,
    Serving,
    ShuttingDown,
}

/// The node's role as seen by health checks.
enum EffectiveRole<'a> {
    /// A primary that may accept writes.
    Primary,
    /// A cluster primary that owns no slots.
    WithoutSlots,
    /// A primary that may not accept writes, because it lacks the Raft voters' permission (a lease).
    Fenced { has_quorum: bool },
    /// A replica, with its lag in bytes if known.
    Replica {
        upstream: &'a Upstream,
        lag: Option<u64>,
    },
    /// The primary of a standby's shard, which replicates from the active site.
    Mirror {
        upstream: &'a Upstream,
        link: SiteLink,
    },
    /// A node that votes but holds no data.
    Witness,
    /// A new cluster node with no peers and no slots.
    Alone,
}

impl HealthCheck {
    /// Parses a path and query. Returns `None` for an unknown path and an error for an invalid query.
    pub fn parse(path: &str, query: &str) -> Option<Result<HealthCheck, &'static str>> {
        Some(match path {
            "/primary" => Ok(HealthCheck::Primary),
            "/replica" => parse_lag(query).map(|lag_max| HealthCheck::Replica { lag_max }),
            "/endpoint" => Ok(HealthCheck::Endpoint),
            "/active" => Ok(HealthCheck::Active),
            "/healthz" => Ok(HealthCheck::Alive),
            "/readyz" if query.split('&').any(|it| it == "route") => Ok(HealthCheck::Routable),
            "/readyz" => Ok(HealthCheck::Ready),
            _ => return None,
        })
    }

    /// Evaluates the check against `report`.
    pub fn evaluate(self, phase: Phase, report: &NodeReport) -> HealthResult {
        if self == HealthCheck::Routable {
            return HealthCheck::Ready.evaluate_paced(phase, report, !leads_shard(report));
        }
        self.evaluate_paced(phase, report, true)
    }

    /// With `is_paced`, readiness waits until another node may stop.
    fn evaluate_paced(self, phase: Phase, report: &NodeReport, is_paced: bool) -> HealthResult {
        if self == HealthCheck::Alive {
            return match report.is_stuck && phase == Phase::Serving {
                true => fail(Impairment::Stalled.describe()),
                false => pass("the process is running"),
            };
        }
        if phase == Phase::Loading {
            return fail(LOADING);
        }
        if phase == Phase::ShuttingDown
            && matches!(
                self,
                HealthCheck::Ready | HealthCheck::Endpoint | HealthCheck::Active
            )
        {
            return fail("the node is shutting down");
        }
        if self == HealthCheck::Endpoint {
            return check_endpoint(report);
        }
        if self == HealthCheck::Active {
            return check_active(report);
        }
        // An impaired node is running but unable to serve. With a failing tier, it still accepts writes.
        let asks_for_writes = self == HealthCheck::Primary && report.own.write_refusal.is_none();
        if let Some(impairment) = report.impairment.filter(|_| !asks_for_writes) {
            return fail(impairment.describe());
        }
        let result = self.evaluate_role(report);
        match report
            .members
            .as_ref()
            .filter(|_| result.ok && self == HealthCheck::Ready)
        {
            // The in-sync set is the replicas that have every acknowledged write.
            Some(members) if members.is_out_of_sync => fail(OUT_OF_SYNC),
            Some(members) if members.is_stale => fail(STALE),
            Some(_) if report.own.state == State::Lagging => fail(LAGGING),
            // A rolling restart may promote this replica next.
            Some(_)
                if report.awaits_indexes
                    && matches!(effective_role(report), EffectiveRole::Replica { .. }) =>
            {
                fail("this replica is rebuilding its search indexes")
            }
            // A rolling restart stops the next node once this one is ready. So after startup, readiness fails until the
            // cluster can first tolerate losing another node.
            Some(members) if is_paced && !members.availability.has_been_redundant => {
                fail("stopping another node would not be safe yet; see CLUSTER VOTERS")
            }
            _ => result,
        }
    }

    fn evaluate_role(self, report: &NodeReport) -> HealthResult {
        let mismatch = report.replication.mismatch.as_ref();
        if let Some(mismatch) = mismatch.filter(|it| it.cause == Cause::KeyCounts) {
            return fail(describe_mismatch(mismatch));
        }
        match (self, effective_role(report)) {
            (HealthCheck::Primary, EffectiveRole::Primary)
                if let Some(refusal) = report.own.write_refusal =>
            {
                check_refusal(refusal)
            }
            (HealthCheck::Primary | HealthCheck::Ready, EffectiveRole::Primary) => pass("primary"),
            (HealthCheck::Ready, EffectiveRole::WithoutSlots) => pass("primary without slots"),
            (HealthCheck::Primary, EffectiveRole::WithoutSlots) => {
                fail("this is a primary without slots")
            }
            (_, EffectiveRole::Primary | EffectiveRole::WithoutSlots) => fail("this is a primary"),
            (_, EffectiveRole::Fenced { has_quorum }) => fail(match has_quorum {
                true => "this primary cannot accept writes yet",
                false => "this primary is fenced: it cannot reach a quorum of voters",
            }),
            // Without its source, a standby must stay reachable for the promotion.
            (HealthCheck::Ready, EffectiveRole::Mirror { link, .. }) => {
                pass(format!("primary of a standby; its link is {}", link.name()))
            }
            (HealthCheck::Replica { .. }, EffectiveRole::Mirror { upstream, .. }) => {
                check_replica(upstream, None, None)
            }
            (_, EffectiveRole::Mirror { .. }) => fail(STANDBY),
            (HealthCheck::Ready, EffectiveRole::Witness) => pass("witness"),
            (_, EffectiveRole::Witness) => fail("this is a witness, which has no data"),
            (HealthCheck::Primary, EffectiveRole::Replica { upstream, .. }) => fail(format!(
                "this is a replica of {}",
                primary_address(upstream)
            )),
            (HealthCheck::Replica { lag_max }, EffectiveRole::Replica { upstream, lag }) => {
                check_replica(upstream, lag, lag_max)
            }
            (_, EffectiveRole::Replica { upstream, lag }) => check_replica(upstream, lag, None),
            (_, EffectiveRole::Alone) => fail("this cluster node has no peers and no slots"),
        }
    }
}

/// Without clients, no consumer could drain a full queue, and no operator could end a pause.
fn check_refusal(refusal: WriteRefusal) -> HealthResult {
    match refusal.needs_clients() {
        true => pass(format!("primary, but it {}", refusal.describe())),
        false => fail(format!("this primary {}", refusal.describe())),
    }
}

fn check_endpoint(report: &NodeReport) -> HealthResult {
    match report
        .members
        .as_ref()
        .filter(|members| members.has_endpoint)
    {
        None => fail("this node has no endpoint"),
        Some(_) if report.is_stuck => fail(Impairment::Stalled.describe()),
        Some(members) if is_alone(members) => fail("this cluster node has no peers and no slots"),
        Some(members) if members.has_quorum && members.is_cut_off_from_primary => {
            fail("this node cannot reach a primary that the other nodes can")
        }
        Some(members) if members.has_quorum || members.may_act_as_primary => pass("endpoint"),
        Some(_) => fail(NO_QUORUM),
    }
}

fn check_active(report: &NodeReport) -> HealthResult {
    let Some(members) = &report.members else {
        return pass("standalone node");
    };
    let topology = &members.topology;
    let is_serving = members.may_act_as_primary && topology.is_primary(members.myself);
    let knows_role = is_serving || (members.has_quorum && members.is_current);
    // An empty node knows of no other site, although it may be about to join a standby.
    let is_new = members.shards.iter().all(|shard| shard.slots == 0)
        || (topology.members().len() == 1 && !is_serving);
    let is_following = topology
        .shards()
        .values()
        .any(|shard| shard.external_primary.is_some());
    match topology.site() {
        Some(site) if site.is_standby() => fail(STANDBY),
        _ if is_following => fail("this group replicates from another server"),
        _ if !knows_role => fail(NO_QUORUM),
        None if is_new => fail("this node has not joined a deployment that serves keys"),
        None => pass("the only site"),
        Some(_) if members.awaits_other_site => fail(UNCONFIRMED),
        Some(_) => pass("active site"),
    }
}

fn describe_mismatch(mismatch: &Mismatch) -> String {
    format!("this replica differs from its primary: {}", mismatch.reason)
}

impl HealthResult {
    pub fn json(&self) -> String {
        serde_json::to_string(self).expect("a health result serializes to JSON")
    }
}

fn pass(reason: impl Into<String>) -> HealthResult {
    HealthResult {
        ok: true,
        reason: reason.into(),
    }
}

fn fail(reason: impl Into<String>) -> HealthResult {
    HealthResult {
        ok: false,
        reason: reason.into(),
    }
}

/// Parses `lag=10MB` from a query string, ignoring other parameters.
fn parse_lag(query: &str) -> Result<Option<u64>, &'static str> {
    let mut pairs = query.split('&').filter_map(|pair| pair.split_once('='));
    let Some((_, value)) = pairs.find(|(name, _)| *name == "lag") else {
        return Ok(None);
    };
    let is_size = value.starts_with(|first: char| first.is_ascii_digit());
    let bytes = memory(value.as_bytes()).filter(|_| is_size);
    bytes
        .map(Some)
        .ok_or("lag must be a number of bytes with an optional unit, such as 1048576 or 1MB")
}

fn effective_role(report: &NodeReport) -> EffectiveRole<'_> {
    let upstream = report.replication.upstream.as_ref();
    let Some(members) = &report.members else {
        return match upstream {
            None => EffectiveRole::Primary,
            // The offset of a primary outside the cluster is unknown.
            Some(upstream) => EffectiveRole::Replica {
                upstream,
                lag: None,
            },
        };
    };
    let Some(shard) = members.own_shard() else {
        return EffectiveRole::Witness;
    };
    let link = report.other_site().and_then(|peer| peer.link);
    if let (Some(upstream), Some(link), Some(_)) = (upstream, link, members.topology.standby()) {
        // A quorum is enough, because `may_act_as_primary` is false during a full resync.
        return match members.has_quorum || members.may_act_as_primary {
            true => EffectiveRole::Mirror { upstream, link },
            false => EffectiveRole::Fenced { has_quorum: false },
        };
    }
    if let Some(upstream) = upstream {
        let me = shard
            .members
            .iter()
            .find(|member| member.id == members.myself);
        let lag = me.and_then(|me| shard.lag(me));
        return EffectiveRole::Replica { upstream, lag };
    }
    match members.may_act_as_primary {
        _ if is_alone(members) => EffectiveRole::Alone,
        true if shard.slots == 0 => EffectiveRole::WithoutSlots,
        true => EffectiveRole::Primary,
        false => EffectiveRole::Fenced {
            has_quorum: members.has_quorum,
        },
    }
}

/// A graceful stop hands this role over. So a pod that an update has restarted lacks it, and still holds up the update.
fn leads_shard(report: &NodeReport) -> bool {
    matches!(
        effective_role(report),
        EffectiveRole::Primary | EffectiveRole::Mirror { .. }
    )
}

fn is_alone(members: &Members) -> bool {
    let has_slots = members.shards.iter().any(|shard| shard.slots > 0);
    let count = members.shards.iter().map(|shard| shard.members.len());
    !has_slots && members.witnesses.is_empty() && count.sum::<usize>() == 1
}

fn check_replica(upstream: &Upstream, lag: Option<u64>, lag_max: Option<u64>) -> HealthResult {
    let primary = primary_address(upstream);
    match upstream.state {
        LinkState::Connected => {}
        LinkState::Sync => return fail(format!("full resync from {primary} in progress")),
        _ => {
            let cause = upstream.failure.as_ref();
            let cause = cause.map_or(String::new(), |(cause, _)| format!(": {}", one_line(cause)));
            return fail(format!("there is no link to {primary}{cause}"));
        }
    }
    match (lag, lag_max) {
        (Some(lag), Some(max)) if lag > max => {
            fail(format!("{lag} bytes behind {primary}, more than {max}"))
        }
        (Some(lag), _) => pass(format!("replica of {primary}, {lag} bytes behind")),
        (None, _) => pass(format!("replica of {primary}")),
    }
}

fn primary_address(upstream: &Upstream) -> String {
    match upstream.host.as_str() {
        Upstream::UNKNOWN => "a primary that is not known yet".into(),
        host => format!("{}:{}", one_line(host), upstream.port),
    }
}

fn one_line(text: &str) -> String {
    text.replace(char::is_control, " ")
}

#[cfg(test)]
mod tests {
    use almandine_catalog::params::Params;
    use almandine_engine::cluster::testing::{cluster_view, node as id};
    use almandine_engine::commands::table;
    use almandine_engine::node::Node;

    use super::*;

    fn node() -> Node {
        Node::new(Params::default(), table::index(), 1)
    }

    /// Creates a node of the fixture cluster: nodes 1 to 3 are primaries and node 4 is a replica of node 1.
    fn member(number: u8) -> Node {
        // `true`: this is the node's first start.
        node().in_cluster(cluster_view(number), true)
    }

    fn check(node: &Node, endpoint: &str) -> (bool, String) {
        check_in_phase(Phase::Serving, node, endpoint)
    }

    fn check_in_phase(phase: Phase, node: &Node, endpoint: &str) -> (bool, String) {
        let (path, query) = endpoint.split_once('?').unwrap_or((endpoint, ""));
        let endpoint = HealthCheck::parse(path, query).expect("path is a health check");
        let endpoint = endpoint.expect("query is valid");
        let HealthResult { ok, reason } = endpoint.evaluate(phase, &NodeReport::collect(node));
        (ok, reason)
    }

    #[test]
    fn standalone_node_is_primary_after_loading() {
        let node = node();
        assert_eq!(check(&node, "/primary"), (true, "primary".into()));
        assert_eq!(
            check(&node, "/replica"),
            (false, "this is a primary".into())
        );
        assert!(!check_in_phase(Phase::Loading, &node, "/primary").0);
        assert!(check_in_phase(Phase::Loading, &node, "/healthz").0);
        assert!(!check_in_phase(Phase::ShuttingDown, &node, "/readyz").0);
        assert!(check_in_phase(Phase::ShuttingDown, &node, "/primary").0);
    }

    #[test]
    fn replica_is_ready_once_connected() {
        let node = node();
        node.replication.become_replica("h\nx", 7, 0);
        let role_epoch = node.replication.role_epoch();
        assert_eq!(
            check(&node, "/readyz"),
            (false, "there is no link to h x:7".into())
        );
        node.replication
            .set_link_state(role_epoch, LinkState::Sync, 1);
        assert!(!check(&node, "/replica").0);
        node.replication
            .set_link_state(role_epoch, LinkState::Connected, 1);
        assert_eq!(
            check(&node, "/replica?lag=0"),
            (true, "replica of h x:7".into())
        );
        assert!(!check(&node, "/primary").0);
    }

    #[test]
    fn cluster_primary_needs_lease() {
        let node = member(1);
        assert!(!check(&node, "/primary").0);
        assert!(!check(&node, "/readyz").0);
        let cluster = node.cluster.as_ref().expect("node is in a cluster");
        cluster.set_lease(u64::MAX);
        assert_eq!(check(&node, "/primary"), (true, "primary".into()));
    }

    #[test]
    fn active_check_needs_a_current_view_and_a_quorum() {
        let mut report = NodeReport::collect(&member(4));
        for (has_quorum, is_current) in [(true, true), (true, false), (false, true)] {
            let members = report.members.as_mut().expect("node is in a cluster");
            (members.has_quorum, members.is_current) = (has_quorum, is_current);
            assert_eq!(check_active(&report).ok, has_quorum && is_current);
        }
    }

    #[test]
    fn cluster_replica_reports_lag() {
        let node = member(4);
        node.replication.become_replica("127.0.0.1", 7000, 0);
        let role_epoch = node.replication.role_epoch();
        node.replication
            .set_link_state(role_epoch, LinkState::Connected, 1);
        let cluster = node.cluster.as_ref().expect("node is in a cluster");
        cluster.detector.update(|status| {
            let peers = std::sync::Arc::make_mut(&mut status.peers);
            peers.entry(id(1)).or_default().offset = 1500;
        });
        assert!(check(&node, "/replica").0);
        assert!(check(&node, "/replica?lag=1500").0);
        assert_eq!(
            check(&node, "/replica?x&lag=1k"),
            (
                false,
                "1500 bytes behind 127.0.0.1:7000, more than 1000".into()
            )
        );
    }

    #[test]
    fn cluster_replica_is_not_ready_while_it_rebuilds_indexes() {
        let node = member(4);
        let replication = &node.replication;
        replication.become_replica("127.0.0.1", 7000, 0);
        replication.set_link_state(replication.role_epoch(), LinkState::Connected, 1);
        node.indexes
            .is_rebuilding
            .store(true, std::sync::atomic::Ordering::Relaxed);
        assert_eq!(
            check(&node, "/readyz"),
            (
                false,
                "this replica is rebuilding its search indexes".into()
            )
        );
    }

    #[test]
    fn parses_lag_as_size() {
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
