//! The causes of slowness, for DIAGNOSE and the console. These sections contain user data and are not yet filtered by
//! any ACL.

use std::cmp::Reverse;
use std::sync::atomic::Ordering;
use std::time::Instant;

use super::Source;
use super::commands::{Errors, SlowLog};
use crate::clients::{Client, Clients, Peer};
use crate::stats::big_keys::BigKey;
use crate::stats::key_sampler::HotKey;

/// A client is slow if this many bytes wait in its buffers.
const BACKLOG_MIN: u64 = 16 << 10;
const CLIENTS_MAX: usize = 16;
/// Names of clients and users are truncated to this many bytes.
const NAME_MAX: usize = 128;

/// All sections, as the console needs them.
#[derive(Debug)]
pub struct Diagnosis {
    pub taken: Instant,
    pub slow: SlowLog,
    pub hot_keys: Vec<HotKey>,
    /// The keys and the progress of the scan in percent. `None` on a member that is a replica: its primary has the same
    /// keys.
    pub big_keys: Option<(Vec<BigKey>, usize)>,
    pub clients: Vec<SlowClient>,
    pub errors: Errors,
}

/// A client that does not keep up with its replies, or whose requests pile up.
#[derive(Debug, Clone)]
pub struct SlowClient {
    pub id: u64,
    pub address: String,
    pub name: Vec<u8>,
    pub user: Vec<u8>,
    /// `normal`, `pubsub`, `monitor`, `replica` or `primary`.
    pub kind: &'static str,
    /// Reply bytes that are not yet written to the socket.
    pub output_bytes: u64,
    /// Request bytes that are not yet executed.
    pub input_bytes: u64,
}

impl Diagnosis {
    /// Starts the measurements, or keeps them running.
    pub fn collect(source: &mut Source<'_>, is_replica: bool) -> Diagnosis {
        let node = source.shared.node;
        let scans = !is_replica || node.cluster.is_none();
        Diagnosis {
            taken: Instant::now(),
            slow: SlowLog::collect(source),
            hot_keys: source.stats.sampled_keys(source.dbs),
            big_keys: scans.then(|| source.stats.big_keys(source.dbs, source.now_ms)),
            clients: SlowClient::collect(&node.clients),
            errors: Errors::collect(source),
        }
    }
}

impl SlowClient {
    /// Returns the clients with the largest backlogs, largest first.
    pub fn collect(clients: &Clients) -> Vec<SlowClient> {
        let all = [clients.all(), clients.entries()].concat();
        let mut slow = Vec::from_iter(all.iter().filter_map(|client| {
            let output = client.output_buffer.load(Ordering::Relaxed);
            let input = client.query_buffer.load(Ordering::Relaxed);
            (output + input >= BACKLOG_MIN).then_some((client, output, input))
        }));
        slow.sort_unstable_by_key(|(_, output, input)| Reverse(output + input));
        let slowest = slow.into_iter().take(CLIENTS_MAX);
        slowest
            .map(|(client, output, input)| SlowClient::new(client, output, input))
            .collect()
    }

    fn new(client: &Client, output_bytes: u64, input_bytes: u64) -> SlowClient {
        let profile = client.profile();
        let truncated = |name: &[u8]| name[..name.len().min(NAME_MAX)].to_vec();
        SlowClient {
            id: client.id,
            address: client.peer.clone(),
            name: truncated(&profile.name),
            user: truncated(&profile.user),
            kind: match profile.peer {
                Peer::Replica => "replica",
                Peer::Primary => "primary",
                Peer::Client if profile.is_monitor => "monitor",
                Peer::Client if profile.is_subscribed() => "pubsub",
                Peer::Client => "normal",
            },
            output_bytes,
            input_bytes,
        }
    }
}
