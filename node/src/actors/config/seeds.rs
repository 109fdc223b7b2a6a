//! Resolves `cluster-seeds`. While peers are missing, the seeds are periodically resolved and dialled again.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::time::{Duration, Instant};

use almandine_catalog::params::BUS_OFFSET;
use almandine_catalog::params::compound::seed_parts;
use tracing::warn;

use super::messages::SeedsResolved;

/// Interval between attempts to reach the seeds.
pub(super) const RETRY_INTERVAL: Duration = Duration::from_secs(2);

/// Resolves the seeds to bus addresses. `port` is this node's client port.
pub(super) async fn resolve(seeds: Vec<String>, port: u16) -> SeedsResolved {
    let mut found = SeedsResolved::default();
    for seed in &seeds {
        let (host_port, bus_port) = parse_seed(seed);
        let addresses = match tokio::net::lookup_host(host_port).await {
            Ok(addresses) => addresses,
            Err(error) => {
                found.unresolved.insert(seed.clone(), error.to_string());
                continue;
            }
        };
        for address in addresses {
            let Some(bus_port) = bus_port.or(address.port().checked_add(BUS_OFFSET)) else {
                continue;
            };
            let bus = SocketAddr::new(address.ip(), bus_port);
            found.addresses.entry(seed.clone()).or_default().push(bus);
            if address == SocketAddr::from((Ipv4Addr::LOCALHOST, port)) {
                found.own.push(bus);
            }
        }
    }
    found
}

/// Splits `host:port` or `host:port@bus-port` into the client address and the bus port.
fn parse_seed(seed: &str) -> (&str, Option<u16>) {
    let (host_port, bus_port) = seed_parts(seed);
    (host_port, bus_port.and_then(|port| port.parse().ok()))
}

/// How long a seed may take to start before a warning is logged.
const GRACE: Duration = Duration::from_secs(5);

/// Logs each unreachable seed once per outage.
#[derive(Debug, Default)]
pub(super) struct SeedFailures {
    addresses: BTreeMap<String, Vec<SocketAddr>>,
    /// When each seed first failed, or `None` once that is logged.
    failing: BTreeMap<String, Option<Instant>>,
    /// The last error of each seed in `failing`.
    reasons: BTreeMap<String, String>,
    /// The address at which each seed last replied. A name may also resolve to addresses where no node listens.
    replied: BTreeMap<String, SocketAddr>,
}

impl SeedFailures {
    pub(super) fn watch(&mut self, addresses: &BTreeMap<String, Vec<SocketAddr>>) {
        self.addresses.clone_from(addresses);
        self.failing.retain(|seed, _| addresses.contains_key(seed));
        self.reasons.retain(|seed, _| addresses.contains_key(seed));
        self.replied
            .retain(|seed, at| addresses.get(seed).is_some_and(|all| all.contains(at)));
    }

    pub(super) fn describe(&self, seed: &str) -> String {
        match self.reasons.get(seed) {
            Some(reason) => format!("{seed} ({reason})"),
            None if self.addresses.contains_key(seed) => seed.to_owned(),
            None => format!("{seed} (not resolved)"),
        }
    }

    fn seed_at(&self, address: SocketAddr) -> Option<String> {
        self.addresses
            .iter()
            .find(|(_, all)| all.contains(&address))
            .map(|(seed, _)| seed.clone())
    }

    pub(super) fn clear(&mut self, address: SocketAddr) {
        if let Some(seed) = self.seed_at(address) {
            self.failing.remove(&seed);
            self.reasons.remove(&seed);
            self.replied.insert(seed, address);
        }
    }

    pub(super) fn record(&mut self, address: &str, reason: &str) {
        let Ok(address) = address.parse() else { return };
        let Some(seed) = self
            .seed_at(address)
            .filter(|seed| self.replied.get(seed).is_none_or(|at| *at == address))
        else {
            return;
        };
        self.reasons.insert(seed.clone(), reason.to_owned());
        // The failure detector reports a node that has answered before.
        if self.replied.contains_key(&seed) {
            return;
        }
        let since = self
            .failing
            .entry(seed.clone())
            .or_insert_with(|| Some(Instant::now()));
        if since.take_if(|since| since.elapsed() >= GRACE).is_some() {
            warn!(seed, %address, reason, "Cannot reach a seed at its bus port. If that node is running, check cluster-seeds, and its cluster-port, bind and firewall");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_optional_bus_port() {
        assert_eq!(parse_seed("a.example:6379"), ("a.example:6379", None));
        assert_eq!(parse_seed("[::1]:6379@7"), ("[::1]:6379", Some(7)));
    }

    #[actix_rt::test]
    async fn resolves_seeds_and_skips_invalid_ones() {
        let seeds = [
            "127.0.0.1:6379",
            "127.0.0.1:7000@7",
            "127.0.0.1:60000",
            "no port",
        ];
        let at = |port| SocketAddr::from((Ipv4Addr::LOCALHOST, port));
        let found = resolve(seeds.map(str::to_owned).to_vec(), 7000).await;
        assert_eq!(
            found.addresses.values().cloned().collect::<Vec<_>>(),
            [[at(16379)], [at(7)]]
        );
        assert_eq!(found.own, [at(7)]);
        assert!(found.unresolved.keys().eq(["no port"]), "{found:?}");
    }
}
