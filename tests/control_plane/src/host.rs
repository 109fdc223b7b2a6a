//! Runs the server's drivers on a simulated host.

use almandine_cluster::bootstrap::LocalData;
use almandine_cluster::dataset::{Activity, Contents, Observation};
use almandine_cluster::driver::{DataSource, Host, Input, NodeView, Output};
use almandine_cluster::failover::{Now, Priority, Settings};
use almandine_cluster::id::NodeId;
use almandine_cluster::machine::Effect;

use super::runtime::NodeRuntime;
use super::world::World;

pub(crate) struct SimHost<'a> {
    pub(crate) runtime: &'a NodeRuntime,
    pub(crate) settings: &'a Settings,
    pub(crate) clients: &'a mut u64,
    pub(crate) true_ms: u64,
}

impl Host for SimHost<'_> {
    fn now(&self) -> Now {
        self.runtime.clock.now(self.true_ms)
    }

    fn request_id(&mut self) -> u64 {
        *self.clients += 1;
        *self.clients
    }

    fn data(&self) -> Option<LocalData> {
        let (data, group) = (&self.runtime.data, self.runtime.group.as_ref());
        (self.true_ms >= self.runtime.loading_until).then(|| LocalData {
            holds_keys: !data.log.is_empty(),
            is_linked: data.is_linked(),
            position: group.map(|_| (data.history.as_ref().clone(), data.log.len() as u64)),
        })
    }

    fn has_lease_and_data(&self) -> bool {
        self.runtime.authority.is_valid(self.now().ms) && self.runtime.data.is_complete()
    }

    fn replicates_over_tls(&self) -> bool {
        false
    }

    fn online_replicas(&self) -> Vec<(NodeId, u64)> {
        let mut replicas = Vec::from_iter(self.runtime.data.confirmed());
        replicas.retain(|&(node, _)| !self.runtime.detector.is_silent(node));
        replicas
    }
}

impl DataSource for SimHost<'_> {
    fn settings(&self) -> Settings {
        *self.settings
    }

    fn observe(&self, _: &NodeView, read: &mut dyn FnMut(Observation<'_>)) {
        let (runtime, data) = (self.runtime, &self.runtime.data);
        if self.true_ms >= runtime.loading_until {
            let is_serving = runtime.has_served && runtime.served_shard(self.true_ms).is_some();
            read(Observation {
                contents: data.contents,
                activity: Activity::of(data.is_linked(), is_serving),
                history: &data.history,
                offset: data.log.len() as u64,
                priority: Priority::Fit(100),
            });
        }
    }
}

impl World {
    pub(crate) fn drive(&mut self, host: usize, input: Input) -> Result<(), String> {
        let state = &mut self.hosts[host];
        let (Some(machine), Some(runtime)) = (&state.machine, &mut state.runtime) else {
            return Ok(());
        };
        let mut driver = runtime.driver.take().expect("the driver is not reentered");
        let mut facts = SimHost {
            runtime,
            settings: &self.service.settings,
            clients: &mut self.clients,
            true_ms: self.now,
        };
        let outputs = driver.handle(machine, &mut facts, input);
        runtime.driver = Some(driver);
        for output in outputs {
            self.carry_out(host, output)?;
        }
        self.run_failover(host)
    }

    fn carry_out(&mut self, host: usize, output: Output) -> Result<(), String> {
        let state = &mut self.hosts[host];
        let (Some(machine), Some(runtime)) = (&state.machine, &mut state.runtime) else {
            return Ok(());
        };
        match output {
            Output::Machine(event) => self.event(host, event)?,
            Output::Detector(input) => runtime.inbox.push_back(input),
            Output::Send(to, body) => {
                let (address, frame) = (None, machine.frame(body));
                self.apply_effect(host, Effect::Send { to, address, frame });
            }
            Output::AwaitSeeds(awaits) => runtime.awaits_seeds = awaits,
            Output::Role { role, .. } => {
                let served = runtime
                    .served_shard(self.now)
                    .filter(|_| !role.is_primary());
                runtime.data_role = Some(role);
                served.inspect(|&shard| self.record_demotion(host, shard));
            }
            Output::PauseWrites => {
                runtime.paused_until = Some(u64::MAX);
                self.drive(host, Input::WritesPaused)?;
            }
            Output::ResumeWrites => runtime.paused_until = None,
            Output::AcceptData => runtime.data.contents = Contents::Complete,
            Output::EndStartup | Output::Log(_) => {}
        }
        Ok(())
    }
}
