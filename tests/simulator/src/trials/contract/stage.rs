//! The deployment of a story, what an operator can do to it, and the checks of the promises.

use std::fmt;
use std::thread::sleep;
use std::time::{Duration, Instant};

use almandine_storage::Rng;

use super::super::Options;
use super::super::host::Host;
use super::super::keys::REPLY_TIME;
use super::super::reshapes::{self, TWO_SHARDS};
use super::super::schedule::{choose, shut_down};
use super::super::trial::{Done, Mode, Persistence, Setting, Trial};
use super::super::tripwire::Fault;
use super::super::verdict::Verdict;
use super::counter::{Counter, Reads};
use super::ledger::{Ledger, WRITE_PREFIX, Write};
use super::stories::shuffled;
use super::wan::{Region, Wan};
use crate::os::{self, Process};

/// How long a shard may take to serve once nothing is left to wait for.
const RECOVERY: Duration = Duration::from_secs(5);
/// What distant regions add to that, apart from the delay of a failover.
const DISTANCE: Duration = Duration::from_secs(7);
const POLL: Duration = Duration::from_millis(50);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Layout {
    Standalone,
    Pair,
    /// Two data nodes and a witness.
    Witness,
    Three,
    /// Two shards of two nodes. The stories concern the first.
    Cluster,
    /// Two nodes in each of two regions, and a witness in a third.
    RegionGroup,
    /// Two shards with a node in each of two regions, and a witness in a third.
    RegionCluster,
}

impl Layout {
    pub(crate) const LOCAL: &[Layout] = &[
        Layout::Pair,
        Layout::Witness,
        Layout::Three,
        Layout::Cluster,
    ];
    pub(crate) const REGIONAL: &[Layout] = &[Layout::RegionGroup, Layout::RegionCluster];

    pub(super) fn has_regions(self) -> bool {
        Layout::REGIONAL.contains(&self)
    }
}

impl fmt::Display for Layout {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&format!("{self:?}").to_lowercase().replace("region", ""))
    }
}

/// The fields of [`Stage`] with these names, in seconds.
struct Timers {
    validity: u64,
    wait: u64,
    region_delay: u64,
    return_delay: u64,
}

impl Timers {
    /// `wait` is that of a cache. Other nodes have no limit unless they are given one.
    const DEFAULT: Timers = Timers {
        validity: 20,
        wait: 60,
        region_delay: 10,
        return_delay: 60,
    };
}

pub(super) struct Stage {
    pub(super) trial: Trial,
    witness: Option<Host>,
    pub(super) layout: Layout,
    pub(super) setting: Setting,
    /// The validity limit.
    pub(super) validity: Duration,
    /// `cluster-return-timeout`.
    pub(super) wait: Duration,
    /// `cluster-region-failover-delay` and `cluster-region-return-delay`.
    pub(super) region_delay: Duration,
    pub(super) return_delay: Duration,
    /// The data nodes of the shard.
    members: Vec<usize>,
    wan: Option<Wan>,
    pub(super) ledger: Ledger,
    /// Has clients only with regions, or with the product's defaults.
    pub(super) counter: Counter,
}

impl Stage {
    /// A quarter of the seeds run with the default timers. The others shorten them, which makes a run cheaper.
    pub(super) fn new(layout: Layout, setting: Setting, options: Options) -> Result<Stage, String> {
        let mut args = vec!["--min-insync", "1", "--shutdown-timeout", "2"];
        let mut timers = Timers::DEFAULT;
        if !options.seed.is_multiple_of(4) {
            args.extend(["--cluster-replica-validity-factor", "3"]);
            args.extend(["--cluster-return-timeout", "25000"]);
            (timers.validity, timers.wait) = (6, 25);
            if layout.has_regions() {
                args.extend(["--cluster-region-failover-delay", "7000"]);
                args.extend(["--cluster-region-return-delay", "15000"]);
                (timers.region_delay, timers.return_delay) = (7, 15);
            }
        }
        let trial = Trial::new(setting, Fault::Kill, options);
        Stage::form(trial, layout, &args, timers, options.seed)
    }

    /// Starts nodes without any setting. Each gets a client of the counter, even a witness.
    pub(super) fn with_own_defaults(layout: Layout, options: Options) -> Result<Stage, String> {
        let mode = match layout {
            Layout::Standalone => Mode::Standalone,
            _ => Mode::Durable,
        };
        let persistence = Persistence::Aof;
        let mut trial = Trial::new(Setting { persistence, mode }, Fault::Kill, options);
        trial.has_own_defaults = true;
        Stage::form(trial, layout, &[], Timers::DEFAULT, options.seed)
    }

    fn form(
        mut trial: Trial,
        layout: Layout,
        args: &[&str],
        timers: Timers,
        seed: u64,
    ) -> Result<Stage, String> {
        let (mut witness, mut wan) = (None, None);
        match layout {
            Layout::Standalone => trial.form_shard()?,
            Layout::Cluster => reshapes::form(&mut trial, &TWO_SHARDS, 2, args)?,
            Layout::RegionGroup | Layout::RegionCluster => {
                wan = Some(start_regions(&mut trial, layout, args, seed));
                witness = trial.nodes.pop();
                await_health(&mut trial)?;
            }
            _ => witness = start_group(&mut trial, layout, args),
        }
        let shards = trial.settled_shards()?;
        let shard = shards.into_iter().find(|it| it.has_slot(0));
        let mut members = shard.map_or_else(Vec::new, |it| it.nodes);
        let addresses = Vec::from_iter(members.iter().map(|&it| trial.nodes[it].address()));
        members.sort_unstable();
        let counter = if trial.has_own_defaults {
            let hosts = trial.nodes.iter().chain(&witness);
            Counter::start(hosts.map(Host::address), Reads::Redirected)
        } else {
            let nodes = addresses.iter().copied().filter(|_| wan.is_some());
            Counter::start(nodes, Reads::AsWrites)
        };
        let mut stage = Stage {
            counter,
            ledger: Ledger::start(addresses),
            setting: trial.setting,
            trial,
            witness,
            layout,
            validity: Duration::from_secs(timers.validity),
            wait: Duration::from_secs(timers.wait),
            region_delay: Duration::from_secs(timers.region_delay),
            return_delay: Duration::from_secs(timers.return_delay),
            members,
            wan,
        };
        if layout.has_regions() && stage.wan().region(stage.primary()?) != Region::Home {
            return Err("a new deployment has a primary outside its home region".to_owned());
        }
        // The voters are placed, and the first records committed, within this time.
        sleep(Duration::from_secs(3));
        if layout.has_regions() {
            stage.await_protection()?;
        }
        stage.expect_service(RECOVERY).map(|()| stage)
    }

    pub(super) fn host_mut(&mut self, node: usize) -> &mut Host {
        let host = self.trial.nodes.get_mut(node).or(self.witness.as_mut());
        host.expect("the deployment has this node")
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
        self.members.clone()
    }

    pub(super) fn wan(&self) -> &Wan {
        self.wan.as_ref().expect("the layout has regions")
    }

    pub(super) fn has_aof(&self) -> bool {
        self.setting.persistence == Persistence::Aof
    }

    /// How long the shard may take to serve once no member is left to wait for.
    pub(super) fn recovery(&self) -> Duration {
        match self.wan {
            Some(_) => RECOVERY + DISTANCE + self.region_delay,
            None => RECOVERY,
        }
    }

    pub(super) fn insist(&mut self, node: usize, line: &str) -> Done {
        self.trial.insist(node, line)
    }

    /// Waits until `status` is healthy, which promises that the loss of a region would be survived.
    pub(super) fn await_protection(&mut self) -> Done {
        await_health(&mut self.trial)
    }

    /// Waits until a node in `region` serves a request that is sent from now on, and returns that time.
    pub(super) fn await_service_in(
        &self,
        region: Region,
        limit: Duration,
    ) -> Result<Instant, String> {
        let since = Instant::now();
        let there = self.wan().nodes_in(region).into_iter();
        let there = Vec::from_iter(there.map(|node| self.host(node).address()));
        while since.elapsed() < limit {
            sleep(POLL);
            if self
                .counter
                .last_server(since)
                .is_some_and(|it| there.contains(&it))
            {
                return Ok(Instant::now());
            }
        }
        Err(format!("{region:?} does not serve within {limit:?}"))
    }

    /// Checks what the counter's clients have seen.
    pub(super) fn check_history(&self) -> Done {
        self.counter.check_leases()?;
        if self.setting.mode != Mode::Async {
            self.counter.check_linearizable()?;
        }
        Ok(())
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
        let deadline = Instant::now() + self.recovery();
        while Instant::now() < deadline {
            let primary = self.primary().ok().map(|it| self.host(it).address());
            if let Some(lost) = primary.and_then(|it| self.ledger.lost_on(it)) {
                self.ledger.write_off(&lost);
                if !lost.is_empty() {
                    self.counter.check_leases()?;
                    self.counter.forget();
                }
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
        self.expect_service(self.recovery())?;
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
        // Between regions, one lost packet makes a durable write take more than two round trips of 250 ms.
        let factor = if self.wan.is_some() { 3 } else { 1 };
        self.trial.check_verdict(port, REPLY_TIME * factor)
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
        let served = self.expect_service(self.recovery());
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

/// Starts the nodes in a random order. The last node is the witness.
fn start_regions(trial: &mut Trial, layout: Layout, args: &[&str], seed: u64) -> Wan {
    use Region::{Away, Home, Third};
    let mode: &[&str] = match layout {
        Layout::RegionGroup => &["--replication-group", "contract"],
        _ => &["--cluster-enabled", "yes", "--cluster-primaries", "2"],
    };
    let mut rng = Rng::new(seed);
    // The first seed founds a cluster.
    let regions = choose(
        &mut rng,
        &[
            [Home, Home, Away, Away, Third],
            [Away, Home, Away, Home, Third],
        ],
    );
    for (role, region) in ["node 0", "node 1", "node 2", "node 3", "witness"]
        .into_iter()
        .zip(regions)
    {
        let place = [
            "--region",
            region.name(),
            "--cluster-home-region",
            Home.name(),
        ];
        trial.add(role, &[args, mode, &place].concat());
    }
    trial.nodes[4].add_args(&["--witness", "yes"]);
    trial.set_seeds(regions.len());
    let hosts = trial.nodes.iter().map(|it| it.id).zip(regions);
    let wan = Wan::connect(hosts.collect(), &mut rng);
    for node in shuffled((0..regions.len()).collect(), &mut rng) {
        trial.nodes[node].start();
    }
    wan
}

fn await_health(trial: &mut Trial) -> Done {
    let port = trial.nodes[0].port;
    match trial.exit_code_of(&["status", "--wait", "60"], port)? {
        0 => Ok(()),
        code => Err(format!("status --wait has exited with {code}")),
    }
}
