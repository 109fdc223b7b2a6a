//! Logs what prevents a peer from authenticating, without repeating it for every attempt.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::time::{Duration, Instant};

use almandine_cluster::version::UPGRADE_STEP;
use almandine_engine::cluster::bus_counters::DropReason;
use tracing::warn;

use super::codec::LinkError;

/// A failure is logged again only if it has not occurred for this long.
const QUIET_PERIOD: Duration = Duration::from_secs(60);
/// Maximum number of tracked failures. Bounded because any host can cause them.
const PEERS_MAX: usize = 256;

/// When each host last failed for each reason.
#[derive(Debug, Default)]
pub(super) struct AuthFailureLog(BTreeMap<(IpAddr, &'static str), Instant>);

impl AuthFailureLog {
    /// Records that a connection with `peer` failed before it was authenticated.
    pub(super) fn record(&mut self, peer: SocketAddr, error: &LinkError) {
        let advice = match error.drop_reason() {
            // The tag is a frame's MAC, whose key is derived from the secret.
            Some(DropReason::Tag) => "it uses a different cluster-secret or password",
            Some(DropReason::Plaintext) => "it does not use TLS; check tls-cluster on both nodes",
            Some(DropReason::Outdated) => UPGRADE_STEP,
            _ => return,
        };
        self.0.retain(|_, at| at.elapsed() < QUIET_PERIOD);
        if self.0.len() < PEERS_MAX && self.0.insert((peer.ip(), advice), Instant::now()).is_none()
        {
            warn!(%peer, "Cannot authenticate a peer on the bus: {advice}");
        }
    }
}
