//! Replication groups in the simulator: the server's [`Bootstrap`] (joins a group) and [`Duplicates`] (detects cloned
//! nodes) on each host, and the invariants of a group.

use std::net::SocketAddr;

use almandine_cluster::bootstrap::{Bootstrap, Effect, Event, Greeting, LocalData};
use almandine_cluster::duplicates::{Admission, Duplicates, ProcessId, Route};
use almandine_cluster::frame::Frame;
use almandine_cluster::id::ClusterId;
use almandine_cluster::machine::{self, Assignment, Machine};

use super::data::Log;
use super::invariants::GenerationId;
use super::world::{PEER_IP, World};

/// The first hosts are the seeds of every node.
pub(super) const SEEDS: usize = 3;
/// Interval between attempts to reach seeds that are not members.
const DIAL_MS: u64 = 2_000;

/// Group-wide state for the invariant checks.
#[derive(Debug, Default)]
pub(super) struct Group {
    /// The writes in the backup from which the group was restored.
    pub(super) backup: Log,
    /// The first cluster that served clients.
    pub(super) serving: Option<ClusterId>,
    /// A host that runs a copy of another host's directory, and that host.
    pub(super) clone: Option<(usize, usize)>,
}

/// The state of one member's process.
#[derive(Debug)]
pub(super) struct GroupNode {
    bootstrap: Bootstrap,
    duplicates: Duplicates,
    /// Whether the node must first reach its seeds, which may already have a group with data.
    awaits_seeds: bool,
    /// Whether the last applied role is primary.
    is_primary: bool,
    dial_at: u64,
}

impl GroupNode {
    pub(super) fn new() -> GroupNode {
        let mut bootstrap = Bootstrap::default();
        let names: Vec<String> = (0..SEEDS).map(|seed| seed.to_string()).collect();
        bootstrap.seeds.configure(&names);
        for (seed, name) in names.iter().enumerate() {
            bootstrap
                .seeds
                .record_resolution(name, &[SocketAddr::new(PEER_IP, seed as u16)]);
        }
        GroupNode {
            bootstrap,
            duplicates: Duplicates::default(),
            awaits_seeds: true,
            is_primary: false,
            dial_at: 0,
        }
    }

    /// Whether the node must not act as a primary, even with a lease.
    pub(super) fn must_not_serve(&self) -> bool {
        self.awaits_seeds || !self.is_primary
    }

    /// Applies the role that the cluster state machine assigns to this node.
    pub(super) fn apply(&mut self, machine: &Machine) {
        self.is_primary = matches!(machine.assignment(), Assignment::Primary { .. });
        self.awaits_seeds = self.bootstrap.awaits_seeds(machine, None);
    }
}

impl World {
    /// Delivers a frame to the bootstrap logic.
    pub(super) fn receive_bootstrap(&mut self, host: usize, frame: Frame) -> Result<(), String> {
        let source_ip = Some(PEER_IP);
        self.step_bootstrap(
            host,
            Event::Received(Box::new(Greeting { frame, source_ip })),
        )
    }

    pub(super) fn tick_group(&mut self, host: usize) -> Result<(), String> {
        let now = self.now;
        let runtime = self
            .runtime(host)
            .filter(|runtime| now >= runtime.loading_until);
        let Some(node) = runtime.and_then(|runtime| runtime.group.as_mut()) else {
            return Ok(());
        };
        if now >= node.dial_at {
            node.dial_at = now + DIAL_MS;
            for seed in 0..SEEDS {
                let topology = self.topology(host);
                if seed != host
                    && topology.is_some_and(|it| it.member(self.node_id(seed)).is_none())
                {
                    let client = self.next_client();
                    self.meet(host, seed, client);
                }
            }
        }
        self.step_bootstrap(host, Event::Tick)
    }

    fn step_bootstrap(&mut self, host: usize, event: Event) -> Result<(), String> {
        let state = &mut self.hosts[host];
        let (Some(machine), Some(runtime)) = (&state.machine, &mut state.runtime) else {
            return Ok(());
        };
        let Some(node) = &mut runtime.group else {
            return Ok(());
        };
        let local = &runtime.data;
        let data = (self.now >= runtime.loading_until).then(|| LocalData {
            holds_keys: !local.log.is_empty(),
            is_linked: local.is_linked(),
            position: Some((local.history.as_ref().clone(), local.log.len() as u64)),
        });
        let effects = node.bootstrap.handle(machine, data.as_ref(), event);
        node.awaits_seeds = node.bootstrap.awaits_seeds(machine, data.as_ref());
        effects
            .into_iter()
            .try_for_each(|effect| self.apply_bootstrap_effect(host, effect))
    }

    fn apply_bootstrap_effect(&mut self, host: usize, effect: Effect) -> Result<(), String> {
        let state = &mut self.hosts[host];
        let (Some(machine), Some(runtime)) = (&state.machine, &mut state.runtime) else {
            return Ok(());
        };
        match effect {
            Effect::Forward(event) => return self.event(host, event),
            Effect::Send { to, body } => {
                let (address, frame) = (None, machine.frame(body));
                self.apply_effect(host, machine::Effect::Send { to, address, frame });
            }
            Effect::Leave => {
                let (client, is_hard) = (self.next_client(), true);
                return self.event(host, machine::Event::Reset { client, is_hard });
            }
            Effect::PauseWrites => {
                runtime.paused_until = Some(u64::MAX);
                return self.step_bootstrap(host, Event::WritesPaused);
            }
            Effect::ResumeWrites => {
                runtime
                    .group
                    .iter_mut()
                    .for_each(|node| node.apply(machine));
                runtime.paused_until = None;
            }
            Effect::ReportIncompatible(_) => {}
        }
        Ok(())
    }

    /// Whether the bus of `to` refuses the process on `from`, because that is a clone of a connected member.
    pub(super) fn is_refused(&mut self, from: usize, to: usize) -> bool {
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
        let admission = receiver
            .duplicates
            .admit(node, Some(member), copy, Route::Other);
        if admission == Admission::Challenge {
            receiver
                .duplicates
                .admit(node, Some(member), member, Route::Registered);
        }
        admission != Admission::Accept
    }

    /// Checks, for a host that serves clients, that only one group ever serves and that it has the backup's writes.
    pub(super) fn check_group(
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
