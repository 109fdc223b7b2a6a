//! The messages of a console connection. They are JSON objects in which unknown fields are ignored and missing fields
//! have defaults, so a later release can add metrics.

use std::io;
use std::net::IpAddr;
use std::time::{Duration, Instant};

use almandine_catalog::VERSION;
use almandine_engine::report::members::Members;
use almandine_engine::report::{CommandThreadReport, NodeReport};
use almandine_health::{NodeHealth, State, WriteRefusal};
use almandine_journal::replication::{LinkState, Upstream};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::latency::Histogram;
use super::millis;
use crate::chart_samples::{ChartSamples, Point};
use crate::console::diagnosis::{Challenge, Credentials};
use crate::console::usage::{self, Database, Keys, Load, Memory};
use crate::health::Phase;

/// Maximum size of a message. A reply with the complete history takes about 20 KB.
const MESSAGE_MAX: usize = 64 << 10;
/// Text of unbounded length is truncated to this many characters.
pub(super) const TEXT_MAX: usize = 255;

/// Requests a [`Reply`], or the findings for a viewer.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Request {
    /// The age of the oldest sample to send, or `None` for all samples.
    pub(super) history_ms: Option<u64>,
    /// The same for the samples of the last day, but `None` requests none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) day_ms: Option<u64>,
    /// Requests [`Findings`](crate::console::diagnosis::Findings) instead.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub viewer: Option<Credentials>,
}

/// A node's metrics.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Reply {
    pub(super) summary: Summary,
    pub(super) latency: Option<Histogram>,
    /// Oldest first.
    pub(super) samples: Vec<Point>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) day: Vec<Point>,
    /// The challenge for viewers on this connection.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub challenge: Option<Challenge>,
}

/// The current state of one node. It contains no keys or command arguments, because the console's user may have no
/// account on that node.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Summary {
    version: String,
    pub(super) zone: String,
    uptime_s: u64,
    http_port: Option<u16>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    is_https: bool,
    /// Whether the HTTP port listens only on loopback addresses.
    is_http_local: bool,
    /// Why the node cannot do the work of its role, in one line.
    pub(super) problem: Option<String>,
    /// A replica's lag in bytes.
    pub(super) lag: Option<u64>,
    pub(super) resync: Option<Resync>,
    /// The ID of the migration that the node is sending, and how many of its slots are sent.
    pub(super) export: Option<(String, usize)>,
    /// Age of `load`, `memory` and `keys`.
    age_ms: Option<u64>,
    load: Option<Load>,
    memory: Option<Memory>,
    keys: Option<Keys>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    databases: Vec<Database>,
    #[serde(flatten)]
    pub(super) health: NodeHealth,
    /// When a backup of this node was last completed, or a recording was last up to date.
    #[serde(skip_serializing_if = "Option::is_none")]
    backed_up_ms: Option<i64>,
}

/// A replica's progress in a full resync.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Resync {
    bytes: u64,
    /// From 0 to 1, or `None` while the size is unknown.
    progress: Option<f64>,
}

impl Summary {
    /// `thread` is the command thread's latest report and its age, if there is one.
    pub fn new(
        phase: Phase,
        node: &NodeReport,
        thread: Option<(&CommandThreadReport, Duration)>,
    ) -> Summary {
        let (params, report) = (&node.params, thread.map(|(report, _)| report));
        let truncated = |text: &str| text.chars().take(TEXT_MAX).collect();
        let saves = &node.persistence.state;
        let export = report.and_then(|report| report.export);
        let mut health = node.own.clone();
        if phase == Phase::Loading {
            (health.state, health.cause) = (State::Loading, None);
            health.write_refusal = health.write_refusal.or(Some(WriteRefusal::Loading));
        }
        Summary {
            version: VERSION.to_owned(),
            zone: truncated(&params.availability_zone),
            uptime_s: node.server.uptime.as_secs(),
            is_https: params.http_tls,
            http_port: Some(params.http_port).filter(|port| *port != 0),
            is_http_local: params.http_bind.iter().all(|it| is_loopback(it)),
            problem: problem(&health),
            lag: node.members.as_ref().and_then(own_lag),
            resync: node.replication.upstream.as_ref().and_then(resync),
            export: export.map(|(id, sent)| (id.to_hex(), sent)),
            age_ms: thread.map(|(_, age)| millis(age)),
            load: report.map(usage::load),
            memory: report.map(usage::memory),
            keys: report.map(usage::keys),
            databases: report.map(usage::databases).unwrap_or_default(),
            health,
            backed_up_ms: saves.backed_up_ms.max(saves.recorded_ms),
        }
    }
}

fn problem(health: &NodeHealth) -> Option<String> {
    // With CLUSTERDOWN the problem is in another shard, which the page must be able to point to.
    let refusal = health
        .write_refusal
        .filter(|it| !matches!(it, WriteRefusal::NotPrimary | WriteRefusal::ClusterDown));
    let mut text = match (refusal, health.state) {
        (None | Some(WriteRefusal::Following), State::Up) => return None,
        (None | Some(WriteRefusal::Following), state) => format!("its state is {state}"),
        (Some(refusal), _) => format!("it {}", refusal.describe()),
    };
    text.extend(health.cause.as_ref().map(|it| format!(": {it}")));
    Some(text)
}

fn is_loopback(bind: &str) -> bool {
    let host = bind.trim_start_matches('-');
    host == "localhost" || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback())
}

fn own_lag(members: &Members) -> Option<u64> {
    let shard = members.own_shard()?;
    let mut replicas = shard.members.iter().skip(1);
    shard.lag(replicas.find(|it| it.id == members.myself)?)
}

fn resync(upstream: &Upstream) -> Option<Resync> {
    let (size, bytes) = upstream.transfer;
    let keys = upstream.keys.as_ref().map(|keys| (keys.done, keys.total));
    let mut measures = keys.into_iter().chain(size.map(|size| (bytes, size)));
    let known = measures.find(|(_, total)| *total > 0);
    (upstream.state == LinkState::Sync).then(|| Resync {
        bytes,
        progress: known.map(|(done, total)| done.min(total) as f64 / total as f64),
    })
}

impl Request {
    pub fn for_viewer(credentials: Credentials) -> Request {
        Request {
            history_ms: None,
            day_ms: None,
            viewer: Some(credentials),
        }
    }

    pub fn encode(self) -> io::Result<Vec<u8>> {
        Ok(serde_json::to_vec(&self)?)
    }

    /// # Errors
    /// Fails if the message is malformed or too long.
    pub fn decode(bytes: &[u8]) -> io::Result<Request> {
        decode(bytes)
    }
}

impl Reply {
    pub fn new(
        now: Instant,
        request: Request,
        summary: Summary,
        thread: Option<&CommandThreadReport>,
        history: &ChartSamples,
    ) -> Reply {
        Reply {
            summary,
            latency: thread.and_then(Histogram::of),
            samples: history
                .recent
                .export(now, request.history_ms.unwrap_or(u64::MAX)),
            day: request
                .day_ms
                .map_or_else(Vec::new, |age| history.day.export(now, age)),
            challenge: None,
        }
    }

    pub fn encode(&self) -> io::Result<Vec<u8>> {
        Ok(serde_json::to_vec(self)?)
    }

    /// # Errors
    /// Fails if the message is malformed or too long.
    pub fn decode(bytes: &[u8]) -> io::Result<Reply> {
        decode(bytes)
    }
}

pub(crate) fn decode<T: DeserializeOwned>(bytes: &[u8]) -> io::Result<T> {
    if bytes.len() > MESSAGE_MAX {
        return Err(io::Error::other("the console message is too long"));
    }
    Ok(serde_json::from_slice(bytes)?)
}
