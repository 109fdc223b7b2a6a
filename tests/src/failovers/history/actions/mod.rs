//! Faults and operator actions.
//!
//! Each starts from a healthy deployment and destroys at most one copy of a shard's data, which is safe when writes
//! need two copies to be acknowledged (`min-insync 2`). Each undoes its faults before waiting for recovery, because a
//! shard that has no replica fit for promotion stays down until the missing node returns.

mod slots;

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use almandine_storage::Rng;

use super::clients::{Workload, pause};
use super::deployment::{Deployment, poll, retry};
use crate::cluster::{Cluster, ClusterMode};
use crate::failovers::fixture::TIMEOUT;
use crate::process::{LinkFault, StartError};
use crate::resp::Value;

/// The longest random pause between two steps of an action.
const PAUSE_MAX_MS: usize = 2000;
/// How long a failover is waited for. None happens if the shard has no quorum or no eligible replica.
const FAILOVER_TIMEOUT: Duration = Duration::from_secs(10);
/// Minimum run time of a cloned node; long enough for it to contact its peers.
const COPY_TIME: Duration = Duration::from_secs(3);
/// Maximum bytes that a simulated power loss truncates from an AOF; about a second of the workload.
const TAIL_MAX: usize = 4000;
/// Acknowledged writes of each shard before and after an action.
const WRITES: u64 = 20;

/// What happens in a round.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Action {
    /// `kill -9` of one node, and a restart.
    Kill,
    /// SIGSTOP and SIGCONT.
    Pause,
    /// A primary is partitioned from all nodes, but not from its clients, until after it has been replaced.
    Partition,
    /// Several short partitions of random nodes, with no time to recover in between.
    Flap,
    /// A planned failover.
    Failover,
    /// SIGTERM and a restart.
    Restart,
    /// A primary is killed, later its successor, and the stale primary returns first.
    StaleRestart,
    /// All nodes are killed, and return one by one in random order.
    Outage,
    /// A node restarts with its identity but without its data.
    Wipe,
    /// A node with an empty directory takes the address of a dead one.
    Replace,
    /// A replica is added; the primary may be killed as it joins.
    AddReplica,
    /// A primary restarts with a truncated AOF.
    LoseTail,
    /// A copy of a node's directory is started next to the node.
    Clone,
    /// The replicas get a key that their primary lacks; a node may be killed while they heal.
    Diverge,
    /// A slot moves atomically to another shard and back; its source or target may be killed or partitioned.
    Migrate,
    /// CLUSTER LAYOUT SET shrinks the cluster by one shard, and then grows it back.
    Layout,
}

impl Action {
    /// Every action, with its name on the command line.
    const NAMES: [(Action, &'static str); 16] = [
        (Action::Kill, "kill"),
        (Action::Pause, "pause"),
        (Action::Partition, "partition"),
        (Action::Flap, "flap"),
        (Action::Failover, "failover"),
        (Action::Restart, "restart"),
        (Action::StaleRestart, "stale-restart"),
        (Action::Outage, "outage"),
        (Action::Wipe, "wipe"),
        (Action::Replace, "replace"),
        (Action::AddReplica, "add-replica"),
        (Action::LoseTail, "lose-tail"),
        (Action::Clone, "clone"),
        (Action::Diverge, "diverge"),
        (Action::Migrate, "migrate"),
        (Action::Layout, "layout"),
    ];

    /// Every action.
    pub fn all() -> Vec<Action> {
        Action::NAMES.map(|(action, _)| action).to_vec()
    }
}

impl FromStr for Action {
    type Err = String;

    fn from_str(name: &str) -> Result<Action, String> {
        let found = Action::NAMES.iter().find(|(_, known)| *known == name);
        let found = found.map(|(action, _)| *action);
        found.ok_or_else(|| format!("unknown action {name}"))
    }
}

impl fmt::Display for Action {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut names = Action::NAMES.iter().filter(|(action, _)| action == self);
        names.try_for_each(|(_, name)| f.write_str(name))
    }
}

/// Applies an action while the clients run.
pub(super) struct Operator<'a> {
    pub(super) deployment: &'a mut Deployment,
    pub(super) workload: &'a Workload,
    pub(super) rng: Rng,
}

/// The nodes that an action applies to.
#[derive(Debug, Clone, Copy)]
struct Target {
    shard: usize,
    primary: usize,
    replica: usize,
    /// The primary two times out of three, otherwise the replica.
    victim: usize,
}

impl Operator<'_> {
    /// Applies `action` to a random shard, and waits until all shards have recovered and acknowledge writes.
    pub(super) fn apply(&mut self, action: Action) -> Result<(), String> {
        self.wait_for_writes("before the action")?;
        self.deployment.wait_until_recovered()?;
        let target = self.choose_target()?;
        self.deployment.note(format!("{target:?}"));
        match action {
            Action::Kill => self.crash(target.victim)?,
            Action::Pause => self.pause_node(target),
            Action::Partition => self.partition(target),
            Action::Flap => self.flap(),
            Action::Failover => self.fail_over(target)?,
            Action::Restart => self.restart_gracefully(target.victim)?,
            Action::StaleRestart => self.restart_stale_primary(target)?,
            Action::Outage => self.outage()?,
            Action::Wipe => self.wipe(target.victim)?,
            Action::Replace => self.replace(target)?,
            Action::AddReplica => self.add_replica(target)?,
            Action::LoseTail => self.lose_tail(target.primary)?,
            Action::Clone => self.run_copy(target.victim)?,
            Action::Diverge => self.diverge(target)?,
            Action::Migrate => self.migrate(target)?,
            Action::Layout => self.change_layout()?,
        }
        self.deployment.note("healed".to_owned());
        self.deployment.wait_until_recovered()?;
        self.wait_for_writes("after the recovery")
    }

    fn choose_target(&mut self) -> Result<Target, String> {
        let fixture = &self.deployment.fixture;
        let shard = self.rng.below(self.deployment.shards);
        let primary = retry(|| fixture.primary(shard))?;
        let mut replicas = fixture.members(shard).to_vec();
        replicas.retain(|member| *member != primary);
        let replica = replicas[self.rng.below(replicas.len())];
        Ok(Target {
            shard,
            primary,
            replica,
            victim: [primary, primary, replica][self.rng.below(3)],
        })
    }

    fn wait_for_writes(&self, when: &str) -> Result<(), String> {
        let shards = 0..self.deployment.shards;
        let before: Vec<u64> = shards.map(|it| self.workload.acknowledged(it)).collect();
        before.iter().enumerate().try_for_each(|(shard, before)| {
            retry(
                || match self.workload.acknowledged(shard) >= before + WRITES {
                    true => Ok(()),
                    false => Err(format!("shard {shard} acknowledges no writes {when}")),
                },
            )
        })
    }

    fn pause_randomly(&mut self, max_ms: usize) {
        pause(Duration::from_millis(self.rng.below(max_ms) as u64));
    }

    /// Gives the shard time to replace its unreachable primary, and the clients time to find the successor.
    fn await_successor(&mut self, target: Target) {
        let fixture = &self.deployment.fixture;
        let is_replaced = poll(FAILOVER_TIMEOUT, || {
            fixture
                .primary_other_than(target.shard, target.primary)
                .is_some()
        });
        self.deployment.note(format!("replaced: {is_replaced}"));
        self.pause_randomly(PAUSE_MAX_MS);
    }

    fn kill(&mut self, number: usize) {
        self.deployment.note(format!("kill -9 node {number}"));
        self.deployment.nodes().kill(number);
    }

    fn start(&mut self, number: usize) -> Result<(), String> {
        self.deployment.note(format!("start node {number}"));
        self.deployment.nodes().restart(number)
    }

    /// Starts the nodes in random order, with pauses between them.
    fn start_shuffled(&mut self, mut numbers: Vec<usize>) -> Result<(), String> {
        while !numbers.is_empty() {
            self.pause_randomly(PAUSE_MAX_MS / 2);
            let number = numbers.swap_remove(self.rng.below(numbers.len()));
            self.start(number)?;
        }
        Ok(())
    }

    fn isolate(&mut self, number: usize) {
        let fault = [LinkFault::Closed, LinkFault::Silent][self.rng.below(2)];
        let event = format!("isolate node {number}: {fault:?}");
        self.deployment.note(event);
        self.deployment.nodes().isolate(number, fault);
    }

    fn crash(&mut self, number: usize) -> Result<(), String> {
        self.kill(number);
        self.pause_randomly(PAUSE_MAX_MS);
        self.start(number)
    }

    fn pause_node(&mut self, target: Target) {
        self.deployment.nodes().freeze(target.victim);
        match target.victim == target.primary && self.rng.below(2) == 0 {
            true => self.await_successor(target),
            false => self.pause_randomly(PAUSE_MAX_MS),
        }
        self.deployment.nodes().thaw(target.victim);
    }

    fn partition(&mut self, target: Target) {
        self.isolate(target.primary);
        self.await_successor(target);
        self.deployment.nodes().heal();
    }

    fn flap(&mut self) {
        for _ in 0..4 {
            let number = self.rng.below(self.deployment.nodes().count());
            self.isolate(number);
            self.pause_randomly(PAUSE_MAX_MS * 3 / 4);
            self.deployment.nodes().heal();
            self.pause_randomly(PAUSE_MAX_MS / 8);
        }
    }

    /// Repeats a command until a node accepts it.
    fn command(&mut self, number: usize, line: &str) -> Result<(), String> {
        self.deployment.note(format!("node {number}: {line}"));
        let nodes = self.deployment.nodes();
        retry(|| match nodes.try_call(number, line)? {
            reply if reply == Value::ok() => Ok(()),
            reply => Err(format!("node {number}: {line}: {reply:?}")),
        })
    }

    fn fail_over(&mut self, target: Target) -> Result<(), String> {
        let [planned, _] = self.deployment.fixture.promotion_commands();
        self.command(target.replica, planned)
    }

    fn restart_gracefully(&mut self, number: usize) -> Result<(), String> {
        self.deployment.note(format!("SIGTERM to node {number}"));
        let nodes = self.deployment.nodes();
        nodes.signal(number, libc::SIGTERM);
        retry(|| match nodes.has_exited(number) {
            true => Ok(()),
            false => Err(format!("node {number} does not exit on SIGTERM")),
        })?;
        self.pause_randomly(PAUSE_MAX_MS / 2);
        self.start(number)
    }

    fn restart_stale_primary(&mut self, target: Target) -> Result<(), String> {
        self.kill(target.primary);
        self.await_successor(target);
        let fixture = &self.deployment.fixture;
        let mut victims = fixture.members(target.shard).to_vec();
        victims.retain(|member| *member != target.primary);
        if let Ok(successor) = fixture.primary(target.shard)
            && self.rng.below(2) == 0
        {
            victims = vec![successor];
        }
        victims.iter().for_each(|victim| self.kill(*victim));
        self.start(target.primary)?;
        self.pause_randomly(PAUSE_MAX_MS);
        self.start_shuffled(victims)
    }

    fn outage(&mut self) -> Result<(), String> {
        let all: Vec<usize> = (0..self.deployment.nodes().count()).collect();
        all.iter().for_each(|number| self.kill(*number));
        self.start_shuffled(all)
    }

    fn wipe(&mut self, number: usize) -> Result<(), String> {
        self.kill(number);
        self.deployment.nodes().delete_dataset(number)?;
        self.pause_randomly(PAUSE_MAX_MS / 2);
        self.start(number)
    }

    fn replace(&mut self, target: Target) -> Result<(), String> {
        let Target { shard, victim, .. } = target;
        let old_id = self.deployment.nodes().id(victim);
        self.kill(victim);
        let erased = self.deployment.nodes().erase(victim);
        erased.map_err(|error| format!("cannot erase node {victim}: {error}"))?;
        self.pause_randomly(PAUSE_MAX_MS / 2);
        self.start(victim)?;
        if self.deployment.mode == ClusterMode::Group {
            return Ok(());
        }
        let fixture = &self.deployment.fixture;
        let primary = retry(|| {
            let primary = fixture.primary_other_than(shard, victim);
            primary.ok_or_else(|| format!("no replica of node {victim} is promoted"))
        })?;
        self.command(primary, &format!("CLUSTER FORGET {old_id}"))?;
        self.attach(victim, primary)
    }

    /// Makes an empty cluster node a replica of `primary`.
    fn attach(&mut self, number: usize, primary: usize) -> Result<(), String> {
        let id = self.deployment.nodes().id(primary);
        self.command(number, &format!("CLUSTER REPLICATE {id}"))
    }

    fn add_replica(&mut self, target: Target) -> Result<(), String> {
        let seeds = self.deployment.seeds.clone();
        let number = self.deployment.nodes().add(&["--cluster-seeds", &seeds]);
        self.deployment.note(format!("added node {number}"));
        self.deployment.joined += 1;
        self.deployment.fixture.add_member(target.shard, number);
        self.workload
            .add_node(target.shard, self.deployment.ports(number));
        if self.deployment.mode == ClusterMode::Cluster {
            self.attach(number, target.primary)?;
        }
        if self.rng.below(2) == 0 {
            self.pause_randomly(PAUSE_MAX_MS / 8);
            self.crash(target.primary)?;
        }
        Ok(())
    }

    /// Restarts the primary with a truncated AOF. Its peers are usually paused meanwhile, so that it returns before a
    /// failover however slowly it starts.
    fn lose_tail(&mut self, primary: usize) -> Result<(), String> {
        let mut paused = self.deployment.nodes().running();
        let races_failover = self.rng.below(4) == 0;
        paused.retain(|number| *number != primary && !races_failover);
        self.deployment.note(format!("pause nodes {paused:?}"));
        for number in &paused {
            self.deployment.nodes().freeze(*number);
        }
        self.kill(primary);
        let wanted = 1 + self.rng.below(TAIL_MAX) as u64;
        let truncated = self.deployment.nodes().truncate_aof(primary, wanted);
        let truncated = truncated.map_err(|error| format!("cannot truncate an AOF: {error}"))?;
        self.deployment
            .note(format!("truncated its AOF by {truncated} bytes"));
        self.start(primary)?;
        for number in paused {
            self.deployment.nodes().thaw(number);
        }
        Ok(())
    }

    fn diverge(&mut self, target: Target) -> Result<(), String> {
        let key = format!(
            "{{{}}}:{}",
            self.workload.tag(target.shard),
            self.rng.bits()
        );
        let line = format!("DEBUG REPLICATE SET {key} extra");
        self.deployment.note(line.clone());
        self.deployment.nodes().try_call(target.primary, &line)?;
        let members = self.deployment.fixture.members(target.shard).to_vec();
        let mismatches = |nodes: &Cluster| {
            let numbers = members.iter();
            Vec::from_iter(numbers.map(|&number| nodes.group_field(number, "replica_mismatch")))
        };
        let nodes = self.deployment.nodes();
        if !poll(TIMEOUT, || {
            mismatches(nodes)
                .iter()
                .any(|it| it == "key-counts" || it == "healed")
        }) {
            return Err("no replica reports the mismatch".to_owned());
        }
        if self.rng.below(3) > 0 {
            self.pause_randomly(PAUSE_MAX_MS);
            self.crash(target.victim)?;
        }
        self.deployment.wait_until_recovered()?;
        let nodes = self.deployment.nodes();
        if !poll(TIMEOUT, || {
            mismatches(nodes).iter().all(|it| it != "key-counts")
        }) {
            return Err("a replica does not heal".to_owned());
        }
        let mut numbers = members.iter();
        numbers.try_for_each(|&number| self.command(number, "REPLCONF VERIFY DISMISS"))
    }

    /// Briefly runs a second node from a copy of node `number`'s directory. The original nodes must keep acknowledging
    /// writes meanwhile. The copy may refuse to start.
    fn run_copy(&mut self, number: usize) -> Result<(), String> {
        let seeds = self.deployment.seeds.clone();
        let args = ["--cluster-seeds", &seeds];
        let (log, outcome) = match self.deployment.nodes().add_copy(number, &args) {
            Ok(_) => {
                pause(COPY_TIME);
                let outcome = self.wait_for_writes("while a copy of a node runs");
                (self.deployment.nodes().remove_last(), outcome)
            }
            Err(StartError::Exited { log, .. }) if !log.contains("panicked") => (log, Ok(())),
            Err(error) => return Err(format!("the copy of node {number}: {error}")),
        };
        let event = format!("the copy of node {number} has stopped; its log:\n{log}");
        self.deployment.note(event);
        outcome
    }
}
