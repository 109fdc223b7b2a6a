//! Waits until all nodes of a cluster report the same topology.

use std::collections::BTreeSet;
use std::time::Duration;

use super::nodes::Cluster;
use super::topology::{self, Report, Topology};
use crate::process::wait_for;
use crate::resp::Value;

/// Generous, because tests share the host.
const TIMEOUT: Duration = Duration::from_secs(60);

impl Cluster {
    /// Waits until all running nodes are connected and report the same topology, and returns it.
    ///
    /// # Panics
    /// On timeout.
    #[track_caller]
    pub fn converged(&self) -> Topology {
        self.wait_for_topology("all nodes report the same topology", |_| true)
    }

    /// Like `converged`, but also waits for `predicate` to hold.
    ///
    /// # Panics
    /// On timeout.
    #[track_caller]
    pub fn wait_for_topology(
        &self,
        description: &str,
        predicate: impl FnMut(&Topology) -> bool,
    ) -> Topology {
        self.try_wait_for_topology(description, predicate)
            .unwrap_or_else(|error| panic!("{error}"))
    }

    /// Like `wait_for_topology`, but returns an error on timeout.
    pub fn try_wait_for_topology(
        &self,
        description: &str,
        mut predicate: impl FnMut(&Topology) -> bool,
    ) -> Result<Topology, String> {
        let mut last = String::new();
        let found = wait_for(TIMEOUT, || match self.common_topology() {
            Ok(topology) if predicate(&topology) => Some(topology),
            Ok(topology) => {
                last = format!("{topology:?}");
                None
            }
            Err(reason) => {
                last = reason;
                None
            }
        });
        found.ok_or_else(|| {
            format!(
                "{description}: timed out; last seen: {last}\n{}",
                self.logs()
            )
        })
    }

    /// Returns the topology that one node reports.
    #[track_caller]
    pub(crate) fn topology_of(&self, number: usize) -> Topology {
        let report = topology::parse(&self.call_ok(number, "CLUSTER NODES"));
        report.unwrap_or_else(|error| panic!("{error}")).topology
    }

    /// Returns the topology that all running nodes report, or describes how they differ.
    pub(crate) fn common_topology(&self) -> Result<Topology, String> {
        let running = self.running();
        let reports: Vec<Report> = running
            .iter()
            .map(|node| topology::parse(&self.try_call(*node, "CLUSTER NODES")?))
            .collect::<Result<_, String>>()?;
        let alive: BTreeSet<&String> = reports.iter().map(|report| &report.myself).collect();
        let Some(first) = reports.first() else {
            return Err("no node is running".to_owned());
        };
        for report in &reports {
            if report.topology != first.topology {
                return Err(format!(
                    "{} shows {:?}\n{} shows {:?}",
                    first.myself, first.topology, report.myself, report.topology
                ));
            }
            let mut missing = report.disconnected.iter().filter(|id| alive.contains(id));
            if let Some(id) = missing.next() {
                return Err(format!("{} has no link to {id}", report.myself));
            }
        }
        for request in ["CLUSTER SLOTS", "CLUSTER SHARDS"] {
            self.check_same_reply(&running, request)?;
        }
        Ok(first.topology.clone())
    }

    fn check_same_reply(&self, running: &[usize], request: &str) -> Result<(), String> {
        let query = |node: &usize| self.try_call(*node, request).map(topology::normalize);
        let replies: Vec<Value> = running.iter().map(query).collect::<Result<_, _>>()?;
        match replies.iter().find(|reply| **reply != replies[0]) {
            None => Ok(()),
            Some(other) => Err(format!("{request}: {:?}\nbut {other:?}", replies[0])),
        }
    }
}
