//! A pair, two nodes without a witness, loses one of them at each step of a switchover. The survivor must accept writes
//! again, by itself or after the usual command, and must keep them when the other node returns.
//!
//! `pair-loss` switches two nodes without a witness over, in both directions, as a group and as a cluster, in both
//! modes and under both values of `two-node-policy`. At each step, including every Raft message and commit, either node
//! is killed, falls silent or is partitioned; after a kill the survivor may restart too. It must accept writes within
//! eight seconds, or after one `CLUSTER FAILOVER FORCE` or `REPLICAOF NO ONE`, which `-v` reports as `forced`. Those
//! writes must outlast the other node's return. No node is forced while a partitioned durable primary continues alone.
//!
//! `reverse-failover` kills the primary as soon as the other node reports its link as up, and forces that node. The old
//! primary then returns, and is forced in turn.

use std::thread::sleep;
use std::time::{Duration, Instant};

use almandine_cluster::failover::Stage;

use super::keys::{self, Key, Promise};
use super::steps::is_routine;
use super::trial::{Done, Mode, Persistence, Setting, Trial};
use super::tripwire::{self, Fault, Trigger};
use super::{Options, Selection, report, simulate};
use crate::os::forks::{Children, print};
use crate::os::{self, HostId};

/// A switchover without a fault is complete after this long.
const SWITCHOVER: Duration = Duration::from_secs(1);
/// How long the operator waits for the survivor to serve by itself. It exceeds the pause of a switchover.
const OPERATOR_DELAY: Duration = Duration::from_secs(8);
/// Longer than `cluster-node-timeout`.
const LATE_NETWORK: Duration = Duration::from_secs(3);
/// How often `reverse-failover` fails over.
const TURNS: usize = 4;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Loss {
    /// Index into [`Pair::hosts`].
    victim: usize,
    kind: Kind,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Kind {
    Kill,
    /// The survivor is then killed too, and restarts. When the victim returns, its network comes up late.
    KillAndRestart,
    /// The host stops without closing a connection, and later continues.
    Silence,
    /// The node keeps running, and clients still reach it.
    Partition,
}

const fn loss(victim: usize, kind: Kind) -> Fault {
    Fault::Pair(Loss { victim, kind })
}

/// The faults at each step.
pub(super) const LOSSES: [(&str, Fault); 8] = [
    ("primary killed", loss(0, Kind::Kill)),
    ("replica killed", loss(1, Kind::Kill)),
    (
        "primary killed, replica restarted",
        loss(0, Kind::KillAndRestart),
    ),
    (
        "replica killed, primary restarted",
        loss(1, Kind::KillAndRestart),
    ),
    ("primary silent", loss(0, Kind::Silence)),
    ("replica silent", loss(1, Kind::Silence)),
    ("primary partitioned", loss(0, Kind::Partition)),
    ("replica partitioned", loss(1, Kind::Partition)),
];

/// What the tripwire knows of a pair.
#[derive(Default)]
pub(super) struct Pair {
    /// The primary and the replica before the switchover.
    hosts: [HostId; 2],
    suffered: Option<Loss>,
}

impl Pair {
    /// Returns the host that is lost.
    pub(super) fn strike(&mut self, loss: Loss) -> HostId {
        let host = self.hosts[loss.victim];
        self.suffered = Some(loss);
        os::note(host, &format!("{loss:?}"));
        match loss.kind {
            Kind::Kill | Kind::KillAndRestart => os::kill(host),
            Kind::Partition => os::isolate(host),
            Kind::Silence => {
                os::isolate(host);
                os::freeze(host);
            }
        }
        host
    }
}

/// Unlike in other trials, every Raft message and every commit counts: each changes what the survivor knows.
pub(super) fn is_step(label: &str) -> bool {
    !is_routine(label) || label.contains("Raft message")
}

#[derive(Debug, Clone, Copy)]
struct Deployment {
    is_group: bool,
    /// `two-node-policy consistent`, and in durable mode `min-insync 2`.
    is_strict: bool,
}

pub(super) fn crash_points(children: &mut Children, options: Options, selection: &Selection) {
    let flags = [(true, false), (true, true), (false, false), (false, true)];
    for mode in [Mode::Async, Mode::Durable] {
        for (is_group, is_strict) in flags {
            let pair = Deployment {
                is_group,
                is_strict,
            };
            let setting = Setting {
                persistence: Persistence::Aof,
                mode,
            };
            let trial = move || Trial::new(setting, Fault::Kill, options);
            let kind = if is_group { "group" } else { "cluster" };
            let suffix = format!("{kind}/{mode:?}/{}", pair.policy()).to_lowercase();
            let name = |case: &str| options.repeat_case(case);
            // The Raft leader stays, so it is the primary in one direction and the replica in the other.
            for (direction, is_back) in [("forth", false), ("back", true)] {
                let case = format!("pair-loss/{suffix}/{direction}");
                if selection.has(&case) {
                    let trigger = selection.trigger(LOSSES[0].1, options);
                    simulate(children, options, name(&case), move || {
                        pair.lose_at_each_step(trial(), is_back, trigger, options)
                    });
                }
            }
            let case = format!("reverse-failover/{suffix}");
            if selection.has(&case) {
                simulate(children, options, name(&case), move || {
                    report::finish(pair.reverse_failover(&mut trial()))
                });
            }
        }
    }
}

impl Deployment {
    fn policy(self) -> &'static str {
        if self.is_strict {
            "consistent"
        } else {
            "primary-survives"
        }
    }

    /// Starts both nodes, and does not wait for the replica to sync.
    fn start(self, trial: &mut Trial) -> Done {
        let kind = match self.is_group {
            true => ["--replication-group", "pair"],
            false => ["--cluster-enabled", "yes"],
        };
        let needs_both = self.is_strict && trial.setting.mode == Mode::Durable;
        let min_insync = if needs_both { "2" } else { "1" };
        for role in ["node 0", "node 1"] {
            let node = trial.add(role, &kind);
            let args = [
                "--two-node-policy",
                self.policy(),
                "--min-insync",
                min_insync,
            ];
            trial.nodes[node].add_args(&args);
        }
        trial.set_seeds(2);
        trial.nodes.iter().for_each(|node| node.start());
        if self.is_group {
            return Ok(());
        }
        trial.wait("the nodes to join", |it| {
            let mut nodes = it.nodes.iter();
            nodes.all(|node| node.text("CLUSTER NODES").lines().count() == 2)
        })?;
        trial.insist(0, "CLUSTER ADDSLOTSRANGE 0 16383")?;
        let primary = trial.nodes[0].text("CLUSTER MYID");
        trial.insist(1, &format!("CLUSTER REPLICATE {primary}"))
    }

    /// Returns the former primary. No node is called meanwhile, because any of them may fall silent.
    fn switch_over(self, trial: &mut Trial, trigger: Option<Trigger>) -> Result<usize, String> {
        let primary = trial.settled_shards()?[0].nodes[0];
        tripwire::lock().pair.hosts = [primary, 1 - primary].map(|node| trial.nodes[node].id);
        let (node, command): (_, &[&str]) = match self.is_group {
            true => (primary, &["FAILOVER"]),
            false => (1 - primary, &["CLUSTER", "FAILOVER"]),
        };
        let mut client = trial.nodes[node].client()?;
        if let Some(trigger) = trigger {
            tripwire::lock().arm(trigger);
        }
        client.send(command).map_err(|error| error.to_string())?;
        let deadline = Instant::now() + SWITCHOVER;
        while Instant::now() < deadline && !trial.has_crashed() {
            sleep(Duration::from_millis(5));
        }
        match trial.has_crashed() || trial.is_primary(1 - primary) {
            true => Ok(primary),
            false => Err("the switchover has not happened".to_owned()),
        }
    }

    fn lose_at_each_step(
        self,
        mut trial: Trial,
        is_back: bool,
        trigger: Trigger,
        options: Options,
    ) -> Done {
        self.start(&mut trial)?;
        await_link(&trial)?;
        trial.store_saved_keys()?;
        if is_back {
            self.switch_over(&mut trial, None)?;
        }
        trial.start_writer();
        let log_start = os::log().len();
        let primary = self.switch_over(&mut trial, Some(trigger))?;
        if !trial.has_crashed() {
            os::outside(|| tripwire::lock().pass_last_step(trial.nodes[primary].id));
        }
        let Some(loss) = tripwire::lock().pair.suffered else {
            return Ok(());
        };
        // Otherwise every wait would end at once.
        tripwire::lock().crashed.clear();
        let victim = (primary + loss.victim) % 2;
        let has_reached =
            |stage: Stage| os::log()[log_start..].contains(&format!("stage={}", stage.name()));
        // A primary needs no command, unless its demotion may be committed or its promotion may not be.
        let is_primary = match loss.victim {
            // A restart can forget that the last entry of the log was committed.
            0 => has_reached(Stage::Serving) && loss.kind != Kind::KillAndRestart,
            _ => !has_reached(Stage::Proposed),
        };
        let may_force = !is_primary || self.is_strict || trial.setting.mode == Mode::Durable;
        report::finish(self.recover(&mut trial, victim, loss.kind, may_force, options))
    }

    fn recover(
        self,
        trial: &mut Trial,
        victim: usize,
        kind: Kind,
        may_force: bool,
        options: Options,
    ) -> Done {
        let (survivor, has_restarted) = (1 - victim, kind == Kind::KillAndRestart);
        if has_restarted {
            // The victim's last messages arrive first.
            sleep(Duration::from_millis(100));
            trial.nodes[survivor].kill();
            trial.nodes[survivor].start();
        }
        let deadline = Instant::now() + OPERATOR_DELAY;
        while !accepts_write(trial, survivor) {
            if Instant::now() > deadline {
                // FORCE states that the other node is down. One that continues alone is the true survivor.
                let is_durable = trial.setting.mode == Mode::Durable;
                if kind == Kind::Partition && is_durable && accepts_write(trial, victim) {
                    return self.recover(trial, survivor, kind, false, options);
                }
                if !may_force {
                    return Err("the primary has not resumed by itself".to_owned());
                }
                if options.verbose > 0 {
                    os::outside(|| print(&format!("forced {}", report::name())));
                }
                self.force(trial, survivor, has_restarted)?;
                break;
            }
            sleep(Duration::from_millis(400));
        }
        trial.stop_writer();
        let later = trial.keys("later", 6);
        let mut client = trial.nodes[survivor].client()?;
        keys::for_each(&mut client, &later, Key::write)?;
        trial.promise(later, Promise::Present);
        keys::check(&mut client, &trial.promises)
            .map_err(|error| format!("on the survivor, {error}"))?;
        // Only now does the victim return, after every timeout of the switchover.
        sleep(deadline.saturating_duration_since(Instant::now()));
        if has_restarted {
            os::isolate(trial.nodes[victim].id);
            trial.nodes[victim].start();
            sleep(LATE_NETWORK);
        }
        trial.restart();
        await_link(trial)?;
        trial.check()
    }

    /// Runs the usual command, once, and waits until the node accepts a write.
    fn force(self, trial: &mut Trial, node: usize, has_restarted: bool) -> Done {
        const FORCE: &str = "CLUSTER FAILOVER FORCE";
        let host = &trial.nodes[node];
        match host.call(if self.is_group {
            "REPLICAOF NO ONE"
        } else {
            FORCE
        }) {
            // A group's restarted primary asks for this command.
            Err(error) if has_restarted && self.is_group && error.ends_with(FORCE) => {
                host.call(FORCE)
            }
            reply => reply,
        }?;
        if self.is_strict {
            trial.nodes[node].call("CONFIG SET min-insync 1")?;
        }
        trial.wait("the survivor to accept a write", |it| {
            accepts_write(it, node)
        })
    }

    /// Kills the primary as soon as the other node reports its link as up, forces that node, and restarts the first. The
    /// roles alternate in each turn, and in the first turn the replica is new.
    fn reverse_failover(self, trial: &mut Trial) -> Done {
        self.start(trial)?;
        for turn in 0..TURNS {
            let replica = await_link(trial)?;
            trial.nodes[1 - replica].kill();
            self.force(trial, replica, false)
                .map_err(|error| format!("in turn {turn}, {error}"))?;
            let written = trial.keys(&format!("turn-{turn}"), 6);
            keys::for_each(&mut trial.nodes[replica].client()?, &written, Key::write)?;
            let promise = Promise::Present.or_nothing(trial.keeps_acknowledged);
            trial.promise(written, promise);
            trial.nodes[1 - replica].start();
        }
        let replica = await_link(trial)?;
        self.check_returns(trial, replica)?;
        trial.check()
    }

    /// A node that was repeatedly left behind by FORCE must still be promotable as soon as its link is up.
    fn check_returns(self, trial: &mut Trial, replica: usize) -> Done {
        for _ in 0..TURNS {
            trial.nodes[replica].kill();
            if trial.setting.mode == Mode::Durable {
                trial.insist(1 - replica, "CLUSTER FAILOVER FORCE")?;
            }
            trial.nodes[replica].start();
            await_link(trial)?;
        }
        trial.nodes[1 - replica].kill();
        self.force(trial, replica, false)?;
        trial.nodes[1 - replica].start();
        await_link(trial).map(drop)
    }
}

fn accepts_write(trial: &Trial, node: usize) -> bool {
    let Ok(mut client) = trial.nodes[node].client() else {
        return false;
    };
    client.timeout(Duration::from_millis(500));
    client
        .line("SET probe 1")
        .is_ok_and(|reply| !reply.is_error())
}

/// Returns the replica within a millisecond of the moment at which it reports its link as up.
fn await_link(trial: &Trial) -> Result<usize, String> {
    let deadline = Instant::now() + Duration::from_secs(30);
    let is_up = |&node: &usize| trial.nodes[node].info("replication", "master_link_status") == "up";
    while Instant::now() < deadline {
        if let Some(replica) = (0..2).find(is_up) {
            return Ok(replica);
        }
        sleep(Duration::from_millis(1));
    }
    Err("gave up waiting for the replica's link".to_owned())
}
