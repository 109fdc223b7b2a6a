//! Seeds, cloned nodes and the invariants of a replication group.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use almandine_cluster::duplicates::{Admission, ProcessId, Route};
use almandine_cluster::id::ClusterId;

use super::data::Log;
use super::invariants::GenerationId;
use super::runtime::NodeRuntime;
use super::world::{PEER_IP, World};

/// The first hosts are the seeds of every node. Most schedules have this many.
pub(crate) const SEEDS: usize = 3;
/// Interval between attempts to reach seeds that are not members.
const DIAL_MS: u64 = 2_000;

/// Group-wide state for the invariant checks.
#[derive(Debug, Default)]
pub(crate) struct Group {
    /// The writes in the backup from which the group was restored.
    pub(crate) backup: Log,
    /// The hosts whose node is installed without `cluster-seeds`.
    pub(crate) unseeded: BTreeSet<usize>,
    /// The first cluster that served clients.
    pub(crate) serving: Option<ClusterId>,
    /// A host that runs a copy of another host's directory, and that host.
    pub(crate) clone: Option<(usize, usize)>,
}

impl NodeRuntime {
    pub(crate) fn configure_seeds(&mut self, count: usize) {
        let seeds = &mut self.driver.get_or_insert_default().bootstrap.seeds;
        let names: Vec<String> = (0..count).map(|seed| seed.to_string()).collect();
        seeds.configure(&names);
        for (seed, name) in names.iter().enumerate() {
            seeds.record_resolution(name, &[SocketAddr::new(PEER_IP, seed as u16)]);
        }
        self.seeds = count;
    }
}

impl World {
    pub(crate) fn dial_seeds(&mut self, host: usize) {
        let now = self.now;
        let runtime = self.runtime(host).filter(|it| now >= it.loading_until);
        let Some(runtime) = runtime.filter(|it| it.seeds > 0 && now >= it.dial_at) else {
            return;
        };
        runtime.dial_at = now + DIAL_MS;
        let seeds = runtime.seeds;
        let myself = self.node_id(host);
        if let Some(driver) = self
            .runtime(host)
            .filter(|runtime| runtime.group.is_none())
            .and_then(|runtime| runtime.driver.as_mut())
        {
            driver
                .bootstrap
                .seeds
                .record_responder(SocketAddr::new(PEER_IP, host as u16), myself);
        }
        for seed in (0..seeds).filter(|&seed| seed != host) {
            let (state, address) = (&self.hosts[host], SocketAddr::new(PEER_IP, seed as u16));
            if let (Some(machine), Some(runtime)) = (&state.machine, &state.runtime)
                && let Some(driver) = &runtime.driver
                && machine.topology().member(self.node_id(seed)).is_none()
                && (!machine.is_unattached() || driver.bootstrap.may_greet(machine, address))
            {
                let client = self.next_client();
                self.meet(host, seed, client);
            }
        }
    }

    /// Whether the bus of `to` refuses the process on `from`, because that is a clone of a connected member.
    pub(crate) fn is_refused(&mut self, from: usize, to: usize) -> bool {
        let Some((_, original)) = self.group.clone.filter(|&(clone, _)| clone == from) else {
            return false;
        };
        let process = |host: usize| {
            ProcessId((self.hosts[host].incarnation << 8 | host as u64).to_le_bytes())
        };
        let (node, member, copy) = (self.node_id(from), process(original), process(from));
        let receiver = self.runtime(to).and_then(|runtime| runtime.group.as_mut());
        let Some(receiver) = receiver.filter(|_| to != original) else {
            return true;
        };
        let admission = receiver.admit(node, Some(member), copy, Route::Other);
        if admission == Admission::Challenge {
            receiver.admit(node, Some(member), member, Route::Registered);
        }
        admission != Admission::Accept
    }

    /// Checks, for a host that serves clients, that only one group ever serves and that it has the backup's writes.
    pub(crate) fn check_group(
        &mut self,
        host: usize,
        (cluster, _): GenerationId,
    ) -> Result<(), String> {
        let Some(runtime) = self.hosts[host]
            .runtime
            .as_ref()
            .filter(|it| it.group.is_some())
        else {
            return Ok(());
        };
        if *self.group.serving.get_or_insert(cluster) != cluster {
            return Err("serves a second group with the same name".to_owned());
        }
        match runtime.data.log.starts_with(&self.group.backup)
            || self.service.durability.has_takeovers()
        {
            true => Ok(()),
            false => Err(format!(
                "serves without the backup's keys: {:?}",
                runtime.data
            )),
        }
    }
}
