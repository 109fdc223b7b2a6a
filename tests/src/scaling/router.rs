//! A pipelining cluster client. It follows MOVED and retries nothing else, so ASK and TRYAGAIN reach the caller.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use almandine_cluster::slot::{SLOTS, Slot};
use almandine_probe::Deployment;

use super::TIMEOUT;
use crate::cluster::{Cluster, ClusterMode};
use crate::process::wait_until;
use crate::resp::{Client, ClientError, Value};

/// Sends each request to the owner of its first argument.
pub struct Router {
    /// Requests for a slot without a known owner go to these nodes in turn.
    seeds: Vec<SocketAddr>,
    owners: Vec<Option<SocketAddr>>,
    connections: BTreeMap<SocketAddr, Client>,
    pub(super) timeout: Duration,
}

impl Router {
    pub fn new(cluster: &Cluster) -> Router {
        Router {
            seeds: cluster
                .running()
                .into_iter()
                .map(|it| cluster.address(it))
                .collect(),
            owners: vec![None; SLOTS],
            connections: BTreeMap::new(),
            timeout: TIMEOUT,
        }
    }

    /// Returns a router whose reads see every acknowledged write. The replicas of a group do not redirect reads.
    #[track_caller]
    pub(super) fn for_checks(cluster: &Cluster) -> Router {
        let mut router = Router::new(cluster);
        if cluster.mode() == ClusterMode::Group {
            let primary = cluster.retry(|| cluster.primary_among(cluster.running().into_iter()));
            router.seeds = vec![cluster.address(primary)];
        }
        router
    }

    /// Sends the next request for `key` to the next seed, instead of the known owner.
    pub(super) fn forget_owner(&mut self, key: &str) {
        self.owners[Slot::of(key.as_bytes()).index()] = None;
    }

    /// Returns the reply to each request, or the I/O error that leaves its outcome unknown.
    pub fn pipeline<A: AsRef<[u8]>>(&mut self, requests: &[Vec<A>]) -> Vec<Result<Value, String>> {
        let slot = |index: usize| Slot::of(requests[index][1].as_ref()).index();
        let mut replies = vec![Err(String::new()); requests.len()];
        let mut pending: Vec<usize> = (0..requests.len()).collect();
        let timeout = self.timeout;
        let mut attempt = || {
            self.seeds.rotate_left(1);
            let mut batches: BTreeMap<SocketAddr, Vec<usize>> = BTreeMap::new();
            for index in pending.drain(..) {
                batches
                    .entry(self.owners[slot(index)].unwrap_or(self.seeds[0]))
                    .or_default()
                    .push(index);
            }
            for (node, indexes) in batches {
                let batch: Vec<Vec<&[u8]>> = indexes
                    .iter()
                    .map(|&it| requests[it].iter().map(A::as_ref).collect())
                    .collect();
                let received = match self.send(node, &batch) {
                    Ok(received) => received.into_iter().map(Ok).collect(),
                    Err(error) => vec![Err(format!("I/O error at {node}: {error}")); batch.len()],
                };
                for (index, reply) in indexes.into_iter().zip(received) {
                    self.owners[slot(index)] = match &reply {
                        Ok(error) if error.is_error() => {
                            moved_to(error).inspect(|_| pending.push(index))
                        }
                        Ok(_) => Some(node),
                        Err(_) => None,
                    };
                    replies[index] = reply;
                }
            }
            pending.is_empty()
        };
        // The first redirect is followed without a delay.
        if !attempt() {
            wait_until(timeout, attempt);
        }
        replies
    }

    fn send(&mut self, node: SocketAddr, batch: &[Vec<&[u8]>]) -> Result<Vec<Value>, ClientError> {
        let mut client = self
            .connections
            .remove(&node)
            .map_or_else(|| Client::connect(node), Ok)?;
        client.timeout(self.timeout);
        let replies = client.pipeline(batch)?;
        self.connections.insert(node, client);
        Ok(replies)
    }

    /// Repeats idempotent requests until none fails, and returns the replies.
    #[track_caller]
    pub(super) fn retry<A: AsRef<[u8]>>(
        &mut self,
        cluster: &Cluster,
        requests: &[Vec<A>],
    ) -> Vec<Value> {
        let check = |reply: Result<Value, String>| match reply? {
            error if error.is_error() => Err(format!("{error:?}")),
            reply => Ok(reply),
        };
        cluster.retry(|| self.pipeline(requests).into_iter().map(check).collect())
    }
}

fn moved_to(error: &Value) -> Option<SocketAddr> {
    error
        .text()?
        .strip_prefix("MOVED ")?
        .split_once(' ')?
        .1
        .parse()
        .ok()
}
