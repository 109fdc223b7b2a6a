//! Measures how old the data of a replica is, from its primary's heartbeats.

use std::time::Duration;

use almandine_cluster::id::NodeId;
use almandine_cluster::view::Peer;
use almandine_health::{PendingOffsets, Recency};
use almandine_journal::replication::ReplicaState;
use almandine_resources::moment::now_ms;
use parking_lot::Mutex;

use super::Node;

#[derive(Debug, Default)]
pub struct Lag(Mutex<Samples>);

/// Times are by [`Node::uptime_ms`].
#[derive(Debug, Default)]
struct Samples {
    /// The member whose offsets are pending.
    primary: Option<NodeId>,
    pending: PendingOffsets,
    /// Whether this node has synced with `primary`. Until then, the offsets of the two cannot be compared.
    has_synced: bool,
    /// The Unix time of the last heartbeat that was sampled.
    last_heartbeat_ms: u64,
    heard_at: u64,
    /// When this node last had all writes of its shard.
    current_at: Option<u64>,
    /// The age of the data files at the start of the process.
    file_age: Option<Duration>,
}

#[derive(Debug, Clone, Copy)]
pub struct Measurement {
    /// See [`Vitals::lag_ms`](almandine_health::Vitals::lag_ms).
    pub lag_ms: u64,
    pub recency: Recency,
}

impl Lag {
    /// Call this before the node opens its files.
    pub fn set_file_age(&self, age: Option<Duration>) {
        self.0.lock().file_age = age;
    }
}

impl Samples {
    fn follow(&mut self, primary: Option<NodeId>) {
        if self.primary != primary {
            self.primary = primary;
            self.pending = PendingOffsets::default();
            self.has_synced = false;
        }
    }

    fn record_heartbeat(&mut self, primary: &Peer, now: u64) {
        if primary.pong_received_ms == self.last_heartbeat_ms || primary.lacks_data {
            return;
        }
        self.last_heartbeat_ms = primary.pong_received_ms;
        let age_ms = (now_ms().unsigned_abs()).saturating_sub(primary.pong_received_ms);
        self.heard_at = now.saturating_sub(age_ms).max(self.heard_at);
        self.pending.record(self.heard_at, primary.offset);
    }

    fn recency(&self, now: u64) -> Recency {
        match (self.current_at, self.file_age) {
            (Some(at), _) => Recency::Measured {
                age_ms: now.saturating_sub(at),
                silence_ms: now.saturating_sub(self.heard_at.max(at)),
            },
            (None, Some(age)) => Recency::Loaded {
                file_age_ms: now.saturating_add(age.as_secs().saturating_mul(1000)),
            },
            (None, None) => Recency::Unknown,
        }
    }
}

impl Node {
    /// Takes a sample, and returns the result.
    pub fn measure_lag(&self) -> Measurement {
        let (mut samples, now) = (self.lag.0.lock(), self.uptime_ms());
        match &self.cluster {
            None => self.sample_replicas(&mut samples.pending, now),
            Some(cluster) => {
                let view = cluster.cluster_view();
                let primary = view.primary().filter(|_| view.own_shard().is_some());
                samples.follow(primary);
                let peer = primary.and_then(|it| cluster.detector.get().peers.get(&it).copied());
                if let Some(peer) = peer {
                    self.sample_primary(&mut samples, &peer, now);
                } else if self.is_acting_primary(&view) {
                    samples.current_at = Some(now);
                }
            }
        }
        Measurement {
            lag_ms: match self.cluster.is_none() || samples.has_synced {
                true => samples.pending.lag_ms(now),
                false => 0,
            },
            recency: samples.recency(now),
        }
    }

    fn sample_primary(&self, samples: &mut Samples, primary: &Peer, now: u64) {
        samples.record_heartbeat(primary, now);
        samples.has_synced =
            (samples.has_synced || self.replication.is_linked()) && !self.lacks_dataset();
        if samples.has_synced {
            let reached_at = samples.pending.advance(self.journal.offset());
            samples.current_at = reached_at.or(samples.current_at);
        }
    }

    /// A client that only reads the stream, such as a backup, announces no port.
    fn sample_replicas(&self, pending: &mut PendingOffsets, now: u64) {
        let replicas = self.replication.replicas().into_iter();
        let online = replicas.filter(|it| it.port != 0 && it.state() == ReplicaState::Online);
        pending.record(now, self.journal.offset());
        pending.advance(online.map(|it| it.acknowledged()).min().unwrap_or(u64::MAX));
    }
}
