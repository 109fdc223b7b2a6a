//! The console's view of the whole deployment: this node's topology and failure detector, and the metrics of its peers.
//!
//! Each node samples its own history, so peers are polled only while the console is in use.

mod assessment;
pub mod diagnosis;
mod latency;
mod shards;
mod site;
pub mod status;
pub mod summary;
#[cfg(test)]
mod tests;
mod timeline;
mod usage;

use std::collections::{BTreeMap, VecDeque};
use std::time::{Duration, Instant};

use almandine_cluster::id::NodeId;
use almandine_engine::report::members::Members;
use almandine_engine::report::{CommandThreadReport, NodeReport};
use almandine_health::{Region, Vote};
use serde::Serialize;

use self::assessment::{Assessment, facts};
use self::latency::{Histogram, Percentiles, Window};
use self::shards::{MemberState, MemberStatus};
use self::site::SiteStatus;
use self::summary::{Reply, Request, Summary};
use self::timeline::{Event, Timeline};
use crate::chart_samples::{ChartSamples, SAMPLES, Series};
use crate::health::Phase;

/// Peers are polled for this long after the last request.
const IDLE_TIMEOUT: Duration = Duration::from_secs(120);
/// Older metrics of a peer are not shown.
const MAX_AGE: Duration = Duration::from_secs(5);

/// The state behind the console.
#[derive(Debug, Default)]
pub struct Console {
    /// This node's samples.
    pub history: ChartSamples,
    latency: Window,
    peers: BTreeMap<NodeId, Peer>,
    /// The percentiles of all nodes together, oldest first.
    latency_history: VecDeque<(Instant, Percentiles)>,
    timeline: Timeline,
    used_at: Option<Instant>,
}

#[derive(Debug, Default)]
struct Peer {
    summary: Option<(Instant, Summary)>,
    history: ChartSamples,
    latency: Window,
}

/// The `deployment` object of `/status.json`.
#[derive(Serialize)]
pub(super) struct Deployment {
    #[serde(flatten)]
    assessment: Assessment,
    /// `None` unless the deployment is paired with another site.
    site: Option<SiteStatus>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    regions: Vec<Region>,
    /// Why primaries are outside the home region.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    away_from_home: Vec<String>,
    nodes: Vec<NodeStatus>,
    migrations: Vec<Migration>,
    events: Vec<Event>,
    /// Age in milliseconds, commands per second and bytes in use of all nodes together, oldest first.
    history: Vec<(u64, u64, u64)>,
    /// The same for the last day, in steps of five minutes.
    day: Vec<(u64, u64, u64)>,
    /// Age in milliseconds and percentiles, oldest first.
    latency: Vec<(u64, Percentiles)>,
}

#[derive(Serialize)]
struct NodeStatus {
    #[serde(flatten)]
    member: MemberStatus,
    /// The index in `shards`, or `None` for a witness.
    shard: Option<usize>,
    /// The number of the shard's slots, in cluster mode.
    slots: Option<u64>,
    /// `None` outside a cluster or group.
    vote: Option<Vote>,
    /// The last known region and zone, also of a node that is down.
    #[serde(skip_serializing_if = "Option::is_none")]
    region: Option<String>,
    zone: Option<String>,
    /// `None` unless the node has reported recently.
    summary: Option<Summary>,
    /// Commands per second.
    commands: Option<u64>,
    latency: Option<Percentiles>,
}

/// A queued or running slot migration.
#[derive(Serialize)]
struct Migration {
    from: String,
    to: String,
    slots: usize,
    ranges: Vec<(u16, u16)>,
    is_running: bool,
    /// `None` until the source reports it.
    slots_sent: Option<usize>,
    last_error: Option<String>,
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

impl Console {
    pub fn mark_in_use(&mut self, now: Instant) {
        self.used_at = Some(now);
    }

    /// Whether peers should be polled.
    pub fn is_in_use(&self, now: Instant) -> bool {
        self.used_at.is_some_and(|at| now - at < IDLE_TIMEOUT)
    }

    /// Returns the request for the samples of `peer` that are missing here.
    pub fn request(&self, now: Instant, peer: NodeId) -> Request {
        let history = self.peers.get(&peer).map(|peer| &peer.history);
        Request {
            history_ms: history.and_then(|it| it.recent.age(now)).map(millis),
            day_ms: Some(
                history
                    .and_then(|it| it.day.age(now))
                    .map_or(u64::MAX, millis),
            ),
            viewer: None,
        }
    }

    pub fn record_reply(&mut self, now: Instant, peer: NodeId, reply: Reply) {
        if reply.summary.problem.is_some() {
            // If polling stopped now, the timeline would show a recovery that has not happened.
            self.mark_in_use(now);
        }
        let peer = self.peers.entry(peer).or_default();
        peer.summary = Some((now, reply.summary));
        if let Some(reading) = reply.latency {
            peer.latency.record(now, reading);
        }
        let ChartSamples { recent, day } = &mut peer.history;
        recent.import(now, reply.samples, ChartSamples::INTERVAL);
        day.import(now, reply.day, ChartSamples::DAY_INTERVAL);
    }

    /// Records this node's latencies, and samples those of the deployment.
    pub fn record_latency(&mut self, now: Instant, report: &CommandThreadReport) {
        if let Some(reading) = Histogram::of(report) {
            self.latency.record(now, reading);
        }
        let peers = self.peers.values().map(|peer| peer.latency.recent(now));
        let all = peers.fold(self.latency.recent(now), Histogram::merge);
        self.latency_history
            .extend(all.percentiles().map(|it| (now, it)));
        if self.latency_history.len() > SAMPLES {
            self.latency_history.pop_front();
        }
    }

    /// Records events and forgets former members. Called once a second.
    pub fn tick(&mut self, now: Instant, phase: Phase, report: &NodeReport) {
        if let Some(members) = &report.members {
            self.peers
                .retain(|&id, _| members.topology.member(id).is_some());
        }
        let nodes = self.nodes(now, report, &Summary::new(phase, report, None));
        let assessment = Assessment::of(&facts(report, &nodes));
        (self.timeline).observe(millis(report.server.time), &nodes, &assessment);
    }

    pub(super) fn deployment(
        &self,
        now: Instant,
        report: &NodeReport,
        own: &Summary,
    ) -> Deployment {
        let (nodes, members) = (self.nodes(now, report, own), report.members.as_ref());
        let latency = self.latency_history.iter();
        let facts = facts(report, &nodes);
        Deployment {
            assessment: Assessment::of(&facts).with_tolerance(&facts),
            site: SiteStatus::of(report),
            regions: Region::all(&facts),
            away_from_home: (facts.primaries_away().into_iter().map(|it| it.text)).collect(),
            migrations: members.map_or_else(Vec::new, |members| migrations(members, &nodes)),
            events: self.timeline.events(report),
            history: self.totals(now, |it| &it.recent, MAX_AGE),
            day: self.totals(now, |it| &it.day, ChartSamples::DAY_INTERVAL + MAX_AGE),
            latency: latency.map(|&(at, it)| (millis(now - at), it)).collect(),
            nodes,
        }
    }

    /// Adds to each of this node's samples those of its peers that were at most `max_age` old by then.
    fn totals(
        &self,
        now: Instant,
        series: fn(&ChartSamples) -> &Series,
        max_age: Duration,
    ) -> Vec<(u64, u64, u64)> {
        let totals = series(&self.history).samples().map(|own| {
            let peers = self.peers.values();
            let (mut commands, mut memory) = (own.commands, own.memory);
            for sample in peers.filter_map(|peer| series(&peer.history).at(own.at, max_age)) {
                commands = commands.saturating_add(sample.commands);
                memory = memory.saturating_add(sample.memory);
            }
            (millis(now - own.at), commands, memory)
        });
        totals.collect()
    }

    fn nodes(&self, now: Instant, report: &NodeReport, own: &Summary) -> Vec<NodeStatus> {
        let mut nodes = Vec::new();
        for (index, shard) in shards::shards(report).into_iter().enumerate() {
            for mut member in shard.members {
                // Only the members of a shard are certain to exchange offsets.
                member.lag = member.lag.filter(|_| shard.is_own);
                nodes.push(NodeStatus {
                    shard: Some(index),
                    slots: shard.slots,
                    ..self.node(now, member, report, own)
                });
            }
        }
        let witnesses = shards::witnesses(report).into_iter();
        nodes.extend(witnesses.map(|member| self.node(now, member, report, own)));
        nodes
    }

    fn node(
        &self,
        now: Instant,
        mut member: MemberStatus,
        report: &NodeReport,
        own: &Summary,
    ) -> NodeStatus {
        let peer = member.id.and_then(|id| self.peers.get(&id));
        let metrics = match peer {
            _ if member.is_self => Some((own, &self.history, &self.latency)),
            Some(Peer {
                summary: Some((at, summary)),
                history,
                latency,
                ..
            }) if now - *at <= MAX_AGE && member.state.is_reachable() => {
                Some((summary, history, latency))
            }
            _ => None,
        };
        if let Some((summary, ..)) = metrics.filter(|_| !member.is_primary) {
            member.lag = member.lag.or(summary.lag);
            if summary.resync.is_some() {
                member.state = MemberState::Syncing;
            }
        }
        let reported = peer.and_then(|peer| Some(&peer.summary.as_ref()?.1.zone));
        let announced = || report.members.as_ref()?.zones.get(&member.id?);
        let zone = metrics
            .map(|(summary, ..)| &summary.zone)
            .or_else(announced)
            .or(reported);
        let announced = || report.members.as_ref()?.regions.get(&member.id?).cloned();
        let reported = || {
            peer?
                .summary
                .as_ref()?
                .1
                .health
                .region
                .as_ref()?
                .name
                .clone()
        };
        NodeStatus {
            region: announced().or_else(reported),
            zone: zone.filter(|zone| !zone.is_empty()).cloned(),
            shard: None,
            slots: None,
            vote: report
                .members
                .as_ref()
                .zip(member.id)
                .map(|(members, id)| vote(members, id)),
            summary: metrics.map(|(summary, ..)| summary.clone()),
            commands: metrics
                .and_then(|(_, history, _)| Some(history.recent.at(now, MAX_AGE)?.commands)),
            latency: metrics.and_then(|(.., latency)| latency.recent(now).percentiles()),
            member,
        }
    }
}

fn vote(members: &Members, node: NodeId) -> Vote {
    match &members.voters {
        raft if raft.leader == Some(node) => Vote::Leader,
        raft if raft.voters.contains(&node) => Vote::Voter,
        _ => Vote::Learner,
    }
}

fn migrations(members: &Members, nodes: &[NodeStatus]) -> Vec<Migration> {
    let exports = nodes
        .iter()
        .filter_map(|node| node.summary.as_ref()?.export.clone());
    let sent: BTreeMap<String, usize> = exports.collect();
    let active = members.topology.migrations().active().iter();
    active
        .map(|it| Migration {
            from: shards::name(members, it.source.primary),
            to: shards::name(members, it.target.primary),
            slots: it.slots.len(),
            ranges: it
                .slots
                .ranges()
                .into_iter()
                .map(|range| range.into_inner())
                .collect(),
            is_running: it.running_attempt().is_some(),
            slots_sent: sent.get(&it.id.to_hex()).copied(),
            last_error: it.last_error.clone(),
        })
        .collect()
}
