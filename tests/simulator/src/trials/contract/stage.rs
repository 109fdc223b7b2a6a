//! The deployment of a story, what an operator can do to it, and the checks of the promises.

use std::fmt;
use std::thread::sleep;
use std::time::{Duration, Instant};

use almandine_storage::Rng;

use super::super::Options;
use super::super::host::Host;
use super::super::reshapes::{self, TWO_SHARDS};
use super::super::schedule::shut_down;
use super::super::trial::{Done, Mode, Persistence, Setting, Trial};
use super::super::tripwire::Fault;
use super::super::verdict::Verdict;
use super::ledger::{Ledger, WRITE_PREFIX, Write};
use crate::os::{self, Process};

/// How long a shard may take to serve once nothing is left to wait for.
pub(super) const RECOVERY: Duration = Duration::from_secs(5);
const POLL: Duration = Duration::from_millis(50);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Layout {
    Pair,
    /// Two data nodes and a witness.
    Witness,
    Three,
    /// Two shards of two nodes. The stories concern the first.
    Cluster,
}

impl Layout {
    pub(super) const ALL: [Layout; 4] = [
        Layout::Pair,
        Layout::Witness,
        Layout::Three,
        Layout::Cluster,
    ];
}

impl fmt::Display for Layout {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&format!("{self:?}").to_lowercase())
    }
}

pub(super) struct Stage {
    trial: Trial,
    witness: Option<Host>,
    pub(super) layout: Layout,
    pub(super) setting: Setting,
    /// The validity limit.
    pub(super) validity: Duration,
    /// `cluster-return-timeout`.
    pub(super) wait: Duration,
    ledger: Ledger,
}

impl Stage {
    /// A quarter of the seeds run with the default timers. The others shorten them, which makes a run cheaper.
    pub(super) fn new(layout: Layout, setting: Setting, options: Options) -> Result<Stage, String> {
        let mut args = vec!["--min-insync", "1", "--shutdown-timeout", "2"];
        let (validity, wait) = match options.seed % 4 {
            0 => (20, 60),
            _ => {
                args.extend(["--cluster-replica-validity-factor", "3"]);
                args.extend(["--cluster-return-timeout", "25000"]);
                (6, 25)
            }
        };
        let mut trial = Trial::new(setting, Fault::Kill, options);
        let witness = match layout {
            Layout::Cluster => reshapes::form(&mut trial, &TWO_SHARDS, 2, &args).map(|()| None)?,
            _ => start_group(&mut trial, layout, &args),
        };
        let shards = trial.settled_shards()?;
        let members = shards.iter().find(|it| it.has_slot(0));
        let members = members.into_iter().flat_map(|it| &it.nodes);
        let stage = Stage {
            ledger: Ledger::start(members.map(|&it| trial.nodes[it].address()).collect()),
            trial,
            witness,
            layout,
            setting,
            validity: Duration::from_secs(validity),
            wait: Duration::from_secs(wait),
        };
        // The voters are placed, and the first records committed, within this time.
        sleep(Duration::from_secs(3));
        stage.expect_service(RECOVERY).map(|()| stage)
    }

    pub(super) fn host(&self, node: usize) -> &Host {
        let host = self.trial.nodes.get(node).or(self.witness.as_ref());
        host.expect("the deployment has this node")
    }

    pub(super) fn all(&self) -> Vec<usize> {
        Vec::from_iter(0..self.trial.nodes.len() + usize::from(self.witness.is_some()))
    }

    /// Returns the data nodes of the shard.
    pub(super) fn members(&self) -> Vec<usize> {
        Vec::from_iter(0..if self.layout == Layout::Three { 3 } else { 2 })
    }

    pub(super) fn primary(&self) -> Result<usize, String> {
        let mut members = self.members().into_iter();
        let primary = members.find(|&it| self.is_running(it) && self.trial.is_primary(it));
        primary.ok_or_else(|| "the shard has no primary".to_owned())
    }

    pub(super) fn replicas(&self) -> Result<Vec<usize>, String> {
        let (primary, mut members) = (self.primary()?, self.members());
        members.retain(|&it| it != primary);
        Ok(members)
    }

    pub(super) fn is_running(&self, node: usize) -> bool {
        matches!(os::process(self.host(node).id), Process::Running { .. })
    }

    pub(super) fn stop(&self, node: usize) -> Done {
        let host = self.host(node);
        os::note(host.id, "SHUTDOWN");
        shut_down(host);
        match host.exit_code() {
            Some(0) => {
                // The exit is expected, so later waits must not report it.
                host.kill();
                Ok(())
            }
            code => Err(format!(
                "SHUTDOWN on port {} ended with {code:?}",
                host.port
            )),
        }
    }

    pub(super) fn start(&self, node: usize) {
        os::note(self.host(node).id, "start");
        self.host(node).start();
    }

    /// Delays the replication streams, but not the heartbeats.
    pub(super) fn delay_stream(&self, delay: Duration) {
        os::note(self.host(0).id, &format!("the stream takes {delay:?}"));
        os::congest(WRITE_PREFIX, delay);
    }

    /// Makes every node's dataset durable.
    pub(super) fn save(&mut self) -> Done {
        self.members().into_iter().try_for_each(|node| {
            self.host(node).sync_aof();
            match self.setting.persistence {
                Persistence::Snapshots => self.trial.insist(node, "SAVE"),
                _ => Ok(()),
            }
        })
    }

    /// Returns whether the shard acknowledges a write within `limit`.
    pub(super) fn serves_within(&self, limit: Duration) -> bool {
        let since = Instant::now();
        while !self.ledger.is_served_since(since) && since.elapsed() < limit {
            sleep(POLL);
        }
        self.ledger.is_served_since(since)
    }

    pub(super) fn expect_service(&self, limit: Duration) -> Done {
        match self.serves_within(limit) {
            true => Ok(()),
            false => Err(format!("the shard does not serve within {limit:?}")),
        }
    }

    /// Returns the acknowledged writes that the primary lacks and that no earlier call has returned.
    pub(super) fn take_loss(&self) -> Result<Vec<Write>, String> {
        let deadline = Instant::now() + RECOVERY;
        while Instant::now() < deadline {
            let primary = self.primary().ok().map(|it| self.host(it).address());
            if let Some(lost) = primary.and_then(|it| self.ledger.lost_on(it)) {
                self.ledger.write_off(&lost);
                return Ok(lost);
            }
            sleep(POLL);
        }
        Err("no primary lets the ledger be read".to_owned())
    }

    pub(super) fn expect_no_loss(&self) -> Done {
        match self.take_loss()?.len() {
            0 => Ok(()),
            count => Err(format!("{count} acknowledged writes are lost")),
        }
    }

    /// Waits until each running replica of the shard has a write that was acknowledged after this call.
    pub(super) fn await_replicas(&mut self) -> Done {
        self.expect_service(RECOVERY)?;
        let offset = |host: &Host| {
            host.info("replication", "master_repl_offset")
                .parse::<u64>()
                .ok()
        };
        let needed = offset(self.host(self.primary()?));
        let mut replicas = self.replicas()?;
        replicas.retain(|&it| self.is_running(it));
        self.trial.wait("the replicas to catch up", |trial| {
            let mut hosts = replicas.iter().map(|&it| &trial.nodes[it]);
            // A switchover that was requested earlier can still promote one of them, which then has no link.
            hosts.all(|it| {
                it.info("replication", "master_link_status") != "down" && offset(it) >= needed
            })
        })
    }

    /// Runs a subcommand against the first running node, and returns its exit code.
    pub(super) fn run_tool(&mut self, args: &[&str]) -> Result<i32, String> {
        let port = self.running_port()?;
        self.trial.exit_code_of(args, port)
    }

    fn running_port(&self) -> Result<u16, String> {
        let node = self.all().into_iter().find(|&it| self.is_running(it));
        Ok(self.host(node.ok_or("no node is running")?).port)
    }

    /// Returns the verdict, if real writes agree with it.
    pub(super) fn verdict(&mut self) -> Result<Verdict, String> {
        let port = self.running_port()?;
        self.trial.check_verdict(port)
    }

    /// If the verdict is healthy, kills a node. The shard must then serve: by itself, or in a pair after one command.
    pub(super) fn test_verdict(&mut self, rng: &mut Rng) -> Done {
        if self.verdict()? != Verdict::Healthy {
            return Ok(());
        }
        let victim = match rng.below(2) {
            0 => self.primary()?,
            _ => rng.below(self.all().len()),
        };
        os::note(self.host(victim).id, "killed while healthy");
        self.host(victim).kill();
        if self.layout == Layout::Pair && !self.serves_within(RECOVERY) {
            let code = self.run_tool(&["failover", "--yes"])?;
            if code != 0 {
                return Err(format!("failover has exited with {code}"));
            }
        }
        let served = self.expect_service(RECOVERY);
        served.map_err(|error| format!("although it was healthy, {error}"))?;
        match self.setting.mode {
            Mode::Durable => self.expect_no_loss(),
            _ => self.take_loss().map(drop),
        }
    }

    /// Starts the nodes that are still away. They must rejoin without a further loss.
    pub(super) fn finish(&mut self) -> Done {
        self.delay_stream(Duration::ZERO);
        for node in self.all() {
            os::reconnect(self.host(node).id);
            if !self.host(node).is_started() {
                self.start(node);
            }
        }
        let done = self.await_replicas().and_then(|()| self.expect_no_loss());
        done.map_err(|error| format!("after all nodes have returned, {error}"))?;
        self.trial.check_log()
    }
}

/// Returns the witness, if the layout has one.
fn start_group(trial: &mut Trial, layout: Layout, args: &[&str]) -> Option<Host> {
    let args = [args, &["--replication-group", "contract"]].concat();
    let count = if layout == Layout::Pair { 2 } else { 3 };
    for role in &["node 0", "node 1", "node 2"][..count] {
        trial.add(role, &args);
    }
    trial.set_seeds(count);
    if layout == Layout::Witness {
        trial.nodes[2].add_args(&["--witness", "yes"]);
    }
    trial.nodes.iter().for_each(Host::start);
    // A trial expects each of its nodes to replicate.
    (layout == Layout::Witness).then(|| trial.nodes.remove(2))
}
