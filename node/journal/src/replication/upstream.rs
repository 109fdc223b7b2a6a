//! A replica's primary and the state of the link to it.

use almandine_cluster::id::ClusterId;
use almandine_cluster::topology::ExternalPrimary;
use almandine_resources::progress::Progress;

/// The link state, as in ROLE.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LinkState {
    /// There is no connection.
    Connect,
    /// The connection is being established.
    Connecting,
    /// The replication handshake is in progress.
    Handshake,
    /// The node receives a snapshot, or the part of the stream that it has missed.
    Sync,
    /// The node is receiving the live replication stream.
    Connected,
}

/// A key or command from the primary that this node cannot apply.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Incompatibility {
    /// A description that is the same on every attempt.
    pub reason: String,
    /// The offset in the stream or the snapshot.
    pub location: String,
}

#[derive(Debug, Clone)]
pub struct Upstream {
    /// The host as given to REPLICAOF.
    pub host: String,
    pub port: u16,
    pub state: LinkState,
    /// Time at which data was last received.
    pub last_io_ms: i64,
    /// Time at which the link last went up or down.
    pub since_ms: i64,
    /// Total duration of past outages.
    pub down_ms: i64,
    /// Total size of the snapshot, if known, and bytes received.
    pub transfer: (Option<u64>, u64),
    /// Progress in keys while the snapshot is loading.
    pub keys: Option<Progress>,
    /// Connection attempts since the link was last up, and in total.
    pub attempts: (u64, u64),
    /// A persistent error that keeps the link down, and the time of the next attempt.
    pub failure: Option<(String, i64)>,
    /// Whether this node refuses to sync, because the primary lacks some of its data.
    pub is_refused: bool,
    /// Whether this node is saving the data that its primary lacks, before it resyncs.
    pub is_quarantining: bool,
    /// Why the primary of a standby's shard has stopped applying the stream.
    pub hold: Option<&'static str>,
    /// The name of a client that has requested a switchover, until the link has passed it to the primary.
    pub switchover_client: Option<Vec<u8>>,
}

/// The group of the server that this group follows with REPLICAOF, as in the reply to `REPLCONF members`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SourceGroup {
    pub cluster: ClusterId,
    /// The primary comes first.
    pub members: Vec<ExternalPrimary>,
}

impl SourceGroup {
    pub fn encode(&self) -> String {
        let members = Vec::from_iter(self.members.iter().map(ToString::to_string));
        format!("{} {}", self.cluster, members.join(" "))
    }

    pub fn parse(line: &str) -> Option<SourceGroup> {
        let mut words = line.split(' ');
        Some(SourceGroup {
            cluster: words.next()?.parse().ok()?,
            members: words.map(ExternalPrimary::parse).collect::<Option<_>>()?,
        })
    }
}

impl std::fmt::Display for Incompatibility {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}, at {}", self.reason, self.location)
    }
}

impl LinkState {
    /// Returns the state as shown by ROLE.
    pub fn name(self) -> &'static str {
        match self {
            LinkState::Connect => "connect",
            LinkState::Connecting => "connecting",
            LinkState::Handshake => "handshake",
            LinkState::Sync => "sync",
            LinkState::Connected => "connected",
        }
    }
}

impl Upstream {
    /// Placeholder host while the primary is unknown; no connection is attempted.
    pub const UNKNOWN: &'static str = "";

    pub(super) fn new(host: &str, port: u16, now_ms: i64) -> Self {
        Upstream {
            host: host.to_owned(),
            port,
            state: LinkState::Connect,
            last_io_ms: now_ms,
            since_ms: now_ms,
            down_ms: 0,
            transfer: (None, 0),
            keys: None,
            attempts: (0, 0),
            failure: None,
            is_refused: false,
            is_quarantining: false,
            hold: None,
            switchover_client: None,
        }
    }

    /// Returns whether the primary was configured with this address.
    pub fn is_at(&self, host: &str, port: u16) -> bool {
        self.host.eq_ignore_ascii_case(host) && self.port == port
    }

    pub(super) fn set_state(&mut self, state: LinkState, now_ms: i64) {
        let was_up = self.state == LinkState::Connected;
        let is_up = state == LinkState::Connected;
        if is_up && !was_up {
            self.down_ms += now_ms - self.since_ms;
            self.attempts.0 = 0;
            self.failure = None;
        }
        if is_up != was_up {
            self.since_ms = now_ms;
        }
        if state == LinkState::Connecting {
            self.attempts.0 += 1;
            self.attempts.1 += 1;
        }
        if state == LinkState::Sync && self.state != LinkState::Sync {
            self.transfer.0 = None;
            self.is_refused = false;
        }
        self.is_quarantining = false;
        self.hold = None;
        self.state = state;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn accumulates_downtime() {
        let mut upstream = Upstream::new("h", 1, 1000);
        upstream.set_state(LinkState::Connecting, 2000);
        assert_eq!((upstream.since_ms, upstream.attempts), (1000, (1, 1)));
        upstream.set_state(LinkState::Connected, 4000);
        assert_eq!((upstream.down_ms, upstream.since_ms), (3000, 4000));
        upstream.set_state(LinkState::Connect, 9000);
        upstream.set_state(LinkState::Connecting, 9000);
        upstream.set_state(LinkState::Connected, 10_000);
        assert_eq!((upstream.down_ms, upstream.attempts), (4000, (0, 2)));
    }
}
