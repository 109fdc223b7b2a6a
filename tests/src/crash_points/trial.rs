//! One run of an operation on new nodes: set up, operate until the crash, restart, and check.

use std::fmt;
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::{Duration, Instant};

use super::Case;
use super::host::{Host, lock};
use super::keys::{self, Key, Promise, Writer};
use super::steps::{Fault, Point, Step, Tripwire};
use crate::process::build;
use crate::sys::intercept::Scope;

/// Generous, because trials share the machine.
const TIMEOUT: Duration = Duration::from_secs(60);
const POLL: Duration = Duration::from_millis(50);
/// Another process may take a port before its node does, or while the node is down.
const ATTEMPTS: usize = 3;
/// Log lines that fail a trial even if the nodes recover.
const ALARMS: [&str; 3] = ["panicked", "The AOF lacks the writes", MISMATCH];
const MISMATCH: &str = "differs from its primary";
/// The database of half of the keys outside a cluster.
pub(super) const OTHER_DB: usize = 3;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Persistence {
    None,
    Snapshots,
    /// With `appendfsync everysec` in async mode, and `always` otherwise.
    Aof,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Mode {
    Standalone,
    Async,
    Durable,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Setting {
    pub(super) persistence: Persistence,
    pub(super) mode: Mode,
}

/// Whether the crash happened at its step.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Outcome {
    Reached,
    Missed,
}

pub(super) type Done = Result<(), String>;

impl Setting {
    pub(super) fn all() -> impl Iterator<Item = Setting> {
        let modes = |persistence| {
            [Mode::Standalone, Mode::Async, Mode::Durable].map(|mode| Setting { persistence, mode })
        };
        [Persistence::None, Persistence::Snapshots, Persistence::Aof]
            .into_iter()
            .flat_map(modes)
    }

    fn args(self) -> Vec<&'static str> {
        let mut args = vec![
            "--io-uring",
            "no",
            "--enable-debug-command",
            "yes",
            "--save",
        ];
        args.push(if self.persistence == Persistence::Snapshots {
            "3600 1"
        } else {
            ""
        });
        if self.persistence == Persistence::Aof {
            args.extend(["--appendonly", "yes"]);
        }
        if self.mode != Mode::Async {
            args.extend(["--appendfsync", "always"]);
        }
        if self.mode == Mode::Durable {
            args.extend(["--ack-mode", "durable", "--min-insync", "2"]);
        }
        args
    }

    /// Returns whether keys that were replicated and saved before the operation must survive.
    pub(super) fn keeps_saved(self, fault: Fault) -> bool {
        self.persistence != Persistence::None
            || (fault == Fault::Kill && self.mode != Mode::Standalone)
    }

    /// Returns whether every acknowledged write must survive.
    pub(super) fn keeps_acknowledged(self, fault: Fault) -> bool {
        let is_fsynced = self.persistence == Persistence::Aof && self.mode != Mode::Async;
        is_fsynced || (fault == Fault::Kill && self.mode == Mode::Durable)
    }
}

impl fmt::Display for Setting {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&format!("{:?}/{:?}", self.persistence, self.mode).to_lowercase())
    }
}

pub(super) struct Trial {
    /// Declared first, so that it stops before the nodes.
    pub(super) writer: Option<Writer>,
    pub(super) setting: Setting,
    pub(super) fault: Fault,
    pub(super) nodes: Vec<Host>,
    /// The host of `almandine backup` and `restore`.
    pub(super) tool: Host,
    pub(super) promises: Vec<(Key, Promise)>,
    /// Whether the writes that are acknowledged during the operation must survive.
    pub(super) keeps_acknowledged: bool,
    /// Whether the operation has reported success.
    pub(super) has_succeeded: bool,
    /// The nodes that the crash has stopped.
    pub(super) crashed: Vec<usize>,
    pub(super) is_cluster: bool,
    /// Whether the operation makes a replica differ on purpose.
    pub(super) expects_mismatch: bool,
    tripwire: Arc<Mutex<Tripwire>>,
}

/// Runs the operation without a crash, and returns its steps.
pub(super) fn record(case: Case) -> Result<Vec<Step>, String> {
    attempt(case, Fault::Kill, |trial| {
        trial.operate(case, None)?;
        Ok(std::mem::take(&mut lock(&trial.tripwire).steps))
    })
}

/// Runs the operation with a crash at `point`, and checks the result.
pub(super) fn crash(case: Case, point: &Point) -> Result<Outcome, String> {
    attempt(case, point.fault, |trial| {
        let operated = trial.operate(case, Some(point.clone()));
        let mut outcome = Outcome::Reached;
        if !trial.has_crashed() {
            operated?;
            lock(&trial.tripwire).crash(0, point.fault);
            outcome = if point.step.is_some() {
                Outcome::Missed
            } else {
                outcome
            };
        }
        trial.restart()?;
        trial.settle()?;
        (case.operation.finish)(trial)?;
        trial.check().map(|()| outcome)
    })
}

fn attempt<T>(
    case: Case,
    fault: Fault,
    run: impl Fn(&mut Trial) -> Result<T, String>,
) -> Result<T, String> {
    let mut attempts = 0;
    loop {
        attempts += 1;
        let mut trial = Trial::new(case.setting, fault)?;
        let result = run(&mut trial);
        let hosts = trial.nodes.iter().chain([&trial.tool]);
        let logs: String = hosts.map(Host::log).collect();
        let alarm = logs
            .lines()
            .filter(|line| !(trial.expects_mismatch && line.contains(MISMATCH)))
            .find(|line| ALARMS.iter().any(|it| line.contains(it)));
        let error = match (result, alarm) {
            (Ok(value), None) => return Ok(value),
            (_, Some(line)) => line.to_owned(),
            (Err(_), None) if logs.contains("in use") && attempts < ATTEMPTS => continue,
            (Err(error), None) => error,
        };
        let name = format!("crash-point-{}-{}.log", std::process::id(), trial.tool.port);
        let path = build::scratch_dir().join(name);
        std::fs::write(&path, logs).map_err(|cause| format!("{error}; no logs: {cause}"))?;
        return Err(format!("{error}; the logs are in {}", path.display()));
    }
}

impl Trial {
    fn new(setting: Setting, fault: Fault) -> Result<Trial, String> {
        let tripwire = Arc::new(Mutex::new(Tripwire::default()));
        Ok(Trial {
            writer: None,
            setting,
            fault,
            nodes: Vec::new(),
            tool: Host::new(usize::MAX, "tool", tripwire.clone())
                .map_err(|error| error.to_string())?,
            promises: Vec::new(),
            keeps_acknowledged: setting.keeps_acknowledged(fault),
            has_succeeded: false,
            crashed: Vec::new(),
            is_cluster: false,
            expects_mismatch: false,
            tripwire,
        })
    }

    fn operate(&mut self, case: Case, target: Option<Point>) -> Done {
        self.intercept(Some(
            target.as_ref().map_or(Scope::FilesAndSockets, Point::scope),
        ));
        (case.operation.prepare)(self).map_err(|error| format!("while setting up: {error}"))?;
        lock(&self.tripwire).arm(target);
        let result = (case.operation.run)(self);
        self.has_succeeded |= result.is_ok();
        lock(&self.tripwire).disarm();
        result
    }

    /// Sets what is intercepted in the processes that start from now on.
    pub(super) fn intercept(&self, scope: Option<Scope>) {
        lock(&self.tripwire).scope = scope;
    }

    pub(super) fn count_store_opening(&self) {
        lock(&self.tripwire).counts_store_opening = true;
    }

    fn has_crashed(&self) -> bool {
        !lock(&self.tripwire).crashed.is_empty()
    }

    /// Restarts the nodes that the crash or the operation has stopped.
    fn restart(&mut self) -> Done {
        let written = self.writer.as_mut().map(Writer::stop).unwrap_or_default();
        for (key, is_acknowledged) in written {
            let promise = Promise::Present.or_nothing(is_acknowledged && self.keeps_acknowledged);
            if key.db != 0 {
                self.promises.push((
                    Key {
                        db: 0,
                        ..key.clone()
                    },
                    Promise::Absent,
                ));
            }
            self.promises.push((key, promise));
        }
        self.crashed = lock(&self.tripwire).crashed.clone();
        for (index, host) in self
            .nodes
            .iter_mut()
            .enumerate()
            .chain([(usize::MAX, &mut self.tool)])
        {
            match self.fault {
                Fault::PowerLoss(names) => host.lose_power(names)?,
                Fault::Kill if self.crashed.contains(&index) => host.kill(),
                Fault::Kill => host.signal(libc::SIGCONT),
            }
        }
        lock(&self.tripwire).crashed.clear();
        self.intercept(None);
        self.nodes
            .iter_mut()
            .filter(|it| !it.is_started())
            .try_for_each(Host::start)
    }

    /// Polls until `condition` holds. Fails at once after the crash, or if a node exits by itself.
    pub(super) fn wait(
        &mut self,
        what: &str,
        mut condition: impl FnMut(&mut Trial) -> bool,
    ) -> Done {
        let deadline = Instant::now() + TIMEOUT;
        while !condition(self) {
            let exited = self
                .nodes
                .iter_mut()
                .find_map(|it| Some((it.port, it.exit_status()?)));
            if let Some((port, status)) = exited {
                return Err(format!("the node on port {port} has exited ({status})"));
            }
            if self.has_crashed() || Instant::now() > deadline {
                return Err(format!("gave up waiting for {what}"));
            }
            thread::sleep(POLL);
        }
        Ok(())
    }

    /// Runs a command on a node until it succeeds, and returns the last error otherwise.
    pub(super) fn insist(&mut self, node: usize, line: &str) -> Done {
        let mut last = String::new();
        let done = self.wait(line, |it| {
            it.nodes[node]
                .call(line)
                .map_err(|error| last = error)
                .is_ok()
        });
        done.map_err(|error| format!("{error}: {last}"))
    }

    /// Adds a node with the setting's arguments, without starting it.
    pub(super) fn add(&mut self, role: &'static str, args: &[&str]) -> Result<usize, String> {
        let index = self.nodes.len();
        let mut host =
            Host::new(index, role, self.tripwire.clone()).map_err(|error| error.to_string())?;
        host.add_args(&["--port", &host.port.to_string()]);
        host.add_args(&self.setting.args());
        if let Ok(spills_all) = std::env::var("ALMANDINE_TIER_SPILL_ALL") {
            // Scratch space is outside the model of the disk.
            host.add_args(&["--tier-dir", "../tier", "--tier-spill-all", &spills_all]);
            host.add_args(&["--list-max-listpack-size", "1"]);
        }
        if self.setting.mode != Mode::Standalone {
            // The secret keeps the nodes of other trials out.
            let secret = format!("{}-{}", std::process::id(), self.tool.port);
            host.add_args(&[
                "--cluster-port",
                &host.bus_port.to_string(),
                "--cluster-secret",
                &secret,
            ]);
        }
        host.add_args(args);
        self.is_cluster |= args.contains(&"--cluster-enabled");
        self.nodes.push(host);
        Ok(index)
    }

    /// Makes the first `count` nodes the seeds of all nodes.
    pub(super) fn set_seeds(&mut self, count: usize) {
        let seed = |it: &Host| format!("127.0.0.1:{}@{}", it.port, it.bus_port);
        let seeds: Vec<String> = self.nodes[..count].iter().map(seed).collect();
        self.nodes
            .iter_mut()
            .for_each(|it| it.add_args(&["--cluster-seeds", &seeds.join(",")]));
    }

    /// Starts a standalone node or a group of three, whose primary is node 0, and stores the saved keys.
    pub(super) fn start_shard(&mut self) -> Done {
        if self.setting.mode == Mode::Standalone {
            self.add("primary", &[])?;
        } else {
            for role in ["primary", "replica", "other replica"] {
                self.add(role, &["--replication-group", "crashes"])?;
            }
            self.set_seeds(3);
        }
        self.nodes.iter_mut().try_for_each(Host::start)?;
        self.settle()?;
        if !self.is_primary(0) {
            self.switch_over(0)?;
        }
        self.store_saved_keys()
    }

    pub(super) fn is_primary(&self, node: usize) -> bool {
        self.nodes[node].info("replication", "role") == "master"
    }

    /// Makes `target` the primary of a group.
    pub(super) fn switch_over(&mut self, target: usize) -> Done {
        let line = format!("FAILOVER TO 127.0.0.1 {}", self.nodes[target].port);
        self.wait("a switchover to start", |it| {
            it.is_primary(target)
                || (0..it.nodes.len())
                    .any(|node| it.is_primary(node) && it.nodes[node].call(&line).is_ok())
        })?;
        self.wait("the switchover", |it| it.is_primary(target))?;
        self.settle()
    }

    /// Writes keys, deletes some, and makes that as durable as the setting allows.
    pub(super) fn store_saved_keys(&mut self) -> Done {
        let is_promised = self.setting.keeps_saved(self.fault);
        let (saved, deleted) = (self.keys("saved", 60), self.keys("deleted", 6));
        self.store(&[saved.clone(), deleted.clone()].concat())?;
        self.on_owners(&deleted, |key| vec!["DEL", &key.name])?;
        self.promise(saved, Promise::Present.or_nothing(is_promised));
        self.promise(deleted, Promise::Absent);
        self.save(self.setting.persistence)
    }

    pub(super) fn keys(&self, kind: &str, count: usize) -> Vec<Key> {
        let db = |number: usize| if number < count / 2 { 0 } else { self.db() };
        (0..count)
            .map(|number| Key::new(kind, number, db(number)))
            .collect()
    }

    fn db(&self) -> usize {
        if self.is_cluster { 0 } else { OTHER_DB }
    }

    pub(super) fn promise(&mut self, keys: Vec<Key>, promise: Promise) {
        self.promises
            .extend(keys.into_iter().map(|key| (key, promise)));
    }

    pub(super) fn store(&mut self, keys: &[Key]) -> Done {
        self.on_owners(keys, Key::write)
    }

    fn on_owners(&mut self, keys: &[Key], command: impl Fn(&Key) -> Vec<&str>) -> Done {
        let shards = self.settled_shards()?;
        shards.iter().try_for_each(|shard| {
            let own: Vec<Key> = keys.iter().filter(|it| shard.owns(it)).cloned().collect();
            keys::for_each(&mut self.nodes[shard.nodes[0]].client()?, &own, &command).map(drop)
        })
    }

    /// Waits for the replicas, and then makes every node's dataset durable.
    pub(super) fn save(&mut self, persistence: Persistence) -> Done {
        self.settle()?;
        for node in 0..self.nodes.len() {
            match persistence {
                _ if !self.nodes[node].is_started() => {}
                Persistence::None => {}
                Persistence::Snapshots => self.insist(node, "SAVE")?,
                Persistence::Aof if self.setting.mode == Mode::Async => self.fsync_aof(node)?,
                Persistence::Aof => {}
            }
        }
        Ok(())
    }

    /// Stands in for the fsync that `everysec` would do within a second.
    pub(super) fn fsync_aof(&mut self, node: usize) -> Done {
        let size = |it: &Trial| it.nodes[node].info("persistence", "aof_buffer_length");
        self.wait("the AOF to be written", |it| size(it) == "0")?;
        self.nodes[node]
            .sync_aof()
            .map_err(|error| error.to_string())
    }

    /// Keeps writing new keys until the restart.
    pub(super) fn start_writer(&mut self) {
        let nodes = self.nodes.iter().map(Host::address).collect();
        self.writer = Some(Writer::start(nodes, self.db()));
    }
}
