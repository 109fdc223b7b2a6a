//! The faults. Each starts from a deployment whose nodes are all in sync, and ends with one that serves.

use std::thread::{self, sleep};
use std::time::{Duration, Instant};

use super::super::super::keys::{TAGS, request};
use super::super::super::schedule::{choose, send};
use super::super::super::trial::Done;
use super::super::stage::Layout;
use super::super::stories::shuffled;
use super::Run;
use super::damage::Damage;
use super::presence::Presence;
use crate::os::{self, Condition, Survivors};

/// A value of this size fills pages that no later append touches.
const LARGE_VALUE: usize = 20_000;
const POLL: Duration = Duration::from_millis(20);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Fault {
    /// Any set of processes is killed, and some of them return late.
    Kill,
    /// The same with hosts that lose power.
    PowerCut,
    /// One of the hosts that crash returns with a damaged AOF.
    DamagedDisk,
    /// A disk fails its fsyncs for a while, and all hosts lose power after the recovery.
    FailedFsync,
    /// A node runs once with `--appendonly no`.
    AofOff,
    /// One of the hosts that crash returns with an empty disk.
    LostDisk,
    /// One of the hosts that crash never returns.
    LostHost,
}

impl Fault {
    /// Returns the faults that a layout can survive.
    pub(super) fn on(layout: Layout) -> Vec<Fault> {
        use Fault::{AofOff, DamagedDisk, FailedFsync, Kill, LostDisk, LostHost, PowerCut};
        let mut faults = vec![Kill, PowerCut, DamagedDisk, FailedFsync, AofOff];
        if layout != Layout::Standalone {
            faults.extend([LostDisk, LostHost]);
        }
        faults
    }

    /// Returns whether it changes the membership. No fault follows such a one.
    pub(super) fn is_final(self) -> bool {
        matches!(self, Fault::LostDisk | Fault::LostHost)
    }
}

impl Run {
    pub(super) fn inject(&mut self, fault: Fault) -> Done {
        let mut presence = self.await_recovery()?;
        if self.rng.below(3) == 0 {
            let node = self.choose_data_node();
            let line = choose(&mut self.rng, &["BGREWRITEAOF", "BGSAVE"]);
            self.events
                .push(format!("host {} runs {line}", self.stage.host(node).id));
            send(self.stage.host(node), line.to_owned());
        }
        self.pause(&[5, 30, 500]);
        match fault {
            Fault::FailedFsync => self.fail_fsyncs(&mut presence),
            Fault::AofOff => self.run_without_aof(&mut presence),
            _ => self.suffer_outage(fault, &mut presence),
        }
    }

    /// Favours the primary.
    fn choose_data_node(&mut self) -> usize {
        let any = self.rng.below(self.stage.trial.nodes.len());
        choose(&mut self.rng, &[any, self.stage.primary().unwrap_or(any)])
    }

    /// Returns each node with the same probability, which is one of `percentages`.
    fn choose_nodes(&mut self, mut nodes: Vec<usize>, percentages: &[usize]) -> Vec<usize> {
        let percentage = choose(&mut self.rng, percentages);
        nodes.retain(|_| self.rng.below(100) < percentage);
        nodes
    }

    fn crash(&mut self, node: usize, is_power_cut: bool, presence: &mut Presence) {
        presence.stopped.insert(node);
        if is_power_cut {
            let all = [Survivors::Nothing, Survivors::Names, Survivors::TornAppends];
            let survivors = choose(&mut self.rng, &all);
            self.note(node, &format!("loses power ({survivors:?})"));
            os::cut_power(self.stage.host(node).id, survivors);
        } else {
            self.note(node, "is killed");
            self.stage.host(node).kill();
        }
    }

    /// Starts nodes in a random order.
    fn start(&mut self, nodes: Vec<usize>) {
        for node in shuffled(nodes, &mut self.rng) {
            self.pause(&[1, 1, 50, 1000]);
            self.note(node, "starts");
            self.stage.host(node).start();
        }
    }

    fn stopped_nodes(&self) -> Vec<usize> {
        let mut nodes = self.stage.all();
        nodes.retain(|&it| !self.stage.is_running(it));
        nodes
    }

    /// Crashes any set of hosts at once. Another host may have crashed before, and missed writes.
    fn suffer_outage(&mut self, fault: Fault, presence: &mut Presence) -> Done {
        let is_power_cut = match fault {
            Fault::Kill | Fault::PowerCut => fault == Fault::PowerCut,
            _ => self.rng.below(2) == 0,
        };
        let early = self.rng.below(self.stage.all().len());
        if self.stage.layout != Layout::Standalone && self.rng.below(3) == 0 {
            self.crash(early, is_power_cut, presence);
            presence.incomplete.insert(early);
            self.check(presence)?;
            self.pause(&[5, 100]);
        }
        let target = self.choose_target(fault, presence);
        let victims = self.choose_nodes(self.stage.all(), &[0, 50, 100, 100]);
        for node in self.stage.all() {
            if self.stage.is_running(node) && (node == target || victims.contains(&node)) {
                self.crash(node, is_power_cut, presence);
            }
        }
        match fault {
            Fault::DamagedDisk => self.damage(target, presence)?,
            Fault::LostDisk => {
                self.note(target, "loses its disk");
                self.stage.host(target).insert_empty_disk();
                presence.incomplete.insert(target);
                presence.wiped = Some(target);
            }
            Fault::LostHost => self.note(target, "never returns"),
            _ => {}
        }
        self.pause(&[1, 100, 2500]);
        let mut returning = self.stopped_nodes();
        returning.retain(|&it| fault != Fault::LostHost || it != target);
        let first = self.choose_nodes(returning.clone(), &[50, 75, 100]);
        returning.retain(|it| !first.contains(it));
        self.start(first);
        if !returning.is_empty() {
            self.check(presence)?;
            self.start(returning);
        }
        self.check(presence)?;
        if self.stage.layout == Layout::Pair && fault.is_final() {
            self.force(1 - target)?;
        }
        Ok(())
    }

    /// Returns a node that is certain to crash. If the fault destroys its data, other nodes have all of that.
    fn choose_target(&mut self, fault: Fault, presence: &Presence) -> usize {
        let needs_copy = self.stage.layout != Layout::Standalone
            && !matches!(fault, Fault::Kill | Fault::PowerCut);
        loop {
            let node = match self.rng.below(5) {
                0 if fault != Fault::DamagedDisk => self.rng.below(self.stage.all().len()),
                _ => self.choose_data_node(),
            };
            if !needs_copy || presence.can_spare(node) {
                return node;
            }
        }
    }

    /// Acts as the operator of a pair, whose quorum has ended with the loss of one node.
    fn force(&mut self, survivor: usize) -> Done {
        // `failover` leaves a shard alone that serves.
        let is_serving = self.stage.serves_within(Duration::from_millis(500));
        let tool = if is_serving { "recover" } else { "failover" };
        self.note(survivor, &format!("gets almandine {tool}"));
        let port = self.stage.host(survivor).port;
        let code = (self.stage.trial).exit_code_of(&[tool, "--yes"], port)?;
        if code != 0 {
            return Err(format!("{tool} has exited with {code}"));
        }
        self.stage.expect_service(self.stage.recovery())
    }

    fn damage(&mut self, node: usize, presence: &mut Presence) -> Done {
        let is_only_copy = self.stage.layout == Layout::Standalone;
        let damage = Damage::inflict(self.stage.host(node), is_only_copy, &mut self.rng);
        let damage = damage.map_err(|error| format!("cannot damage the AOF: {error}"))?;
        self.note(node, &format!("has a {damage}"));
        if !is_only_copy {
            presence.incomplete.insert(node);
            return Ok(());
        }
        // The node either refuses to start and changes nothing, or has every write.
        self.start(vec![node]);
        self.await_exit(node, Duration::from_secs(1));
        if self.stage.host(node).exit_code().is_some_and(|it| it != 0) {
            self.note(node, "has refused to start, and is repaired");
            self.stage.host(node).kill();
            damage
                .repair()
                .map_err(|error| format!("cannot repair the AOF: {error}"))?;
        }
        Ok(())
    }

    fn await_exit(&self, node: usize, limit: Duration) {
        let since = Instant::now();
        while self.stage.is_running(node) && since.elapsed() < limit {
            sleep(POLL);
        }
    }

    /// A node that builds on the pages of the failed fsync serves, until a power cut takes them from the cache.
    fn fail_fsyncs(&mut self, presence: &mut Presence) -> Done {
        let node = self.choose_data_node();
        let (host, address) = (self.stage.host(node).id, self.stage.host(node).address());
        let address = (self.stage.primary()).map_or(address, |it| self.stage.host(it).address());
        self.note(node, "fails its fsyncs");
        os::set_disk(host, Condition::DroppingPages);
        let (key, value) = (format!("{}large", TAGS[1]), "x".repeat(LARGE_VALUE));
        thread::spawn(move || request(address, 0, &["SET", &key, &value]));
        let limit = Duration::from_millis(choose(&mut self.rng, &[200, 2000]));
        self.await_exit(node, limit);
        self.note(node, "has a healthy disk again");
        os::set_disk(host, Condition::Healthy);
        // A supervisor restarts a node that has exited.
        self.await_exit(node, Duration::from_millis(500));
        if !self.stage.is_running(node) {
            presence.stopped.insert(node);
            self.start(vec![node]);
        }
        self.check(presence)?;
        let mut presence = self.await_recovery()?;
        for node in self.stage.all() {
            self.crash(node, true, &mut presence);
        }
        // If the shard can do without another node, no replica covers for this node's files.
        let other = self.rng.below(self.stage.all().len());
        let mut first = self.stage.all();
        first.retain(|&it| it == node || it != other);
        self.start(first);
        self.check(&presence)?;
        self.start(self.stopped_nodes());
        self.check(&presence)
    }

    /// The first start must load the AOF, and the second the snapshot, each against what its flags suggest.
    fn run_without_aof(&mut self, presence: &mut Presence) -> Done {
        let node = self.choose_data_node();
        self.crash(node, false, presence);
        let args = self.stage.host(node).args.clone();
        self.stage.host_mut(node).add_args(&["--appendonly", "no"]);
        self.note(node, "gets --appendonly no");
        self.start(vec![node]);
        self.stage.host_mut(node).args = args;
        self.check(presence)?;
        let mut presence = self.await_recovery()?;
        self.note(node, "stops cleanly");
        self.stage.stop(node)?;
        presence.stopped.insert(node);
        self.start(vec![node]);
        self.check(&presence)
    }
}
