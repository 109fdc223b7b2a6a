//! Polls the deployment.

use std::collections::BTreeMap;
use std::thread;
use std::time::Instant;

use anyhow::Result;

use super::activity::Activity;
use super::probe::{History, Probe, Reading};
use crate::client::{Address, Connector};
use crate::deployment::{Deployment, Role};
use crate::output;
use crate::status::{NodeRow, Report};

const THREADS_MAX: usize = 64;

/// The history of the deployment's totals.
#[derive(Debug, Clone, Default)]
pub(super) struct Trends {
    pub(super) requests: History,
    pub(super) p99: History,
    pub(super) traffic: History,
}

/// The result of one round.
pub(super) struct Snapshot {
    pub(super) taken: Instant,
    pub(super) report: Report,
    /// In the order of the report's nodes.
    readings: Vec<Reading>,
    pub(super) total: Activity,
    pub(super) clients: u64,
    pub(super) trends: Trends,
}

impl Snapshot {
    pub(super) fn nodes(&self) -> impl Iterator<Item = (&NodeRow, &Reading)> {
        self.report.nodes.iter().zip(&self.readings)
    }
}

pub(super) struct Sampler {
    connector: Connector,
    seed: Address,
    deployment: Deployment,
    /// By node ID.
    probes: BTreeMap<String, Probe>,
    trends: Trends,
}

impl Sampler {
    pub(super) fn connect(connector: Connector, seed: &Address) -> Result<Sampler> {
        let deployment = Deployment::survey(&connector, seed)?;
        deployment.require_reports()?;
        Ok(Sampler {
            deployment,
            connector,
            seed: seed.clone(),
            probes: BTreeMap::new(),
            trends: Trends::default(),
        })
    }

    /// Updates the list of nodes. Fails only if none of them replies, or one refuses its report.
    pub(super) fn refresh(&mut self) -> Result<()> {
        // The seed may be a name that outlives the addresses of all known nodes.
        let refreshed = self.deployment.refresh(&self.connector);
        self.deployment = refreshed.or_else(|_| Deployment::survey(&self.connector, &self.seed))?;
        self.deployment.require_reports()
    }

    pub(super) fn sample(&mut self, wants_hot_keys: bool) -> Snapshot {
        let (connector, nodes) = (&self.connector, &self.deployment.nodes);
        let mut probes: Vec<_> = nodes
            .iter()
            .map(|node| (node, self.probes.remove(&node.id).unwrap_or_default()))
            .collect();
        thread::scope(|scope| {
            for chunk in probes.chunks_mut(nodes.len() / THREADS_MAX + 1) {
                scope.spawn(move || {
                    for (node, probe) in chunk
                        .iter_mut()
                        .filter(|(node, _)| node.role != Role::Witness)
                    {
                        probe.poll(connector, node, wants_hot_keys);
                    }
                });
            }
        });
        let readings: Vec<_> = probes
            .iter()
            .map(|(_, probe)| probe.reading.clone())
            .collect();
        self.probes = probes
            .into_iter()
            .map(|(node, probe)| (node.id.clone(), probe))
            .collect();

        let mut total = Activity::default();
        for activity in readings
            .iter()
            .filter_map(|reading| reading.activity.as_ref())
        {
            total.add(activity);
        }
        self.trends.requests.push(total.all.per_second);
        self.trends
            .p99
            .push(total.all.latency.percentile(99.0).unwrap_or(0) as f64);
        self.trends.traffic.push(total.input + total.output);
        Snapshot {
            taken: Instant::now(),
            report: Report::new(&self.deployment, &self.deployment.facts()),
            readings,
            total,
            clients: nodes
                .iter()
                .filter_map(|node| node.number("connected_clients"))
                .sum(),
            trends: self.trends.clone(),
        }
    }

    /// Removes this program's HOTKEYS sessions from the reachable nodes.
    pub(super) fn close(mut self) {
        for node in self
            .deployment
            .nodes
            .iter()
            .filter(|node| node.info.is_ok())
        {
            if let Some(probe) = self.probes.get_mut(&node.id)
                && let Err(error) = probe.close(&self.connector, &node.address)
            {
                output::error(
                    &error.context("cannot remove the HOTKEYS session, which stops by itself"),
                );
            }
        }
    }
}
