//! A deployment, the keys that it has promised, and the steps that all trials share.

use std::time::{Duration, Instant};
use std::{fmt, mem, thread};

use almandine_engine::node::alarm::Alarm;

use super::Options;
use super::endpoint::Entry;
use super::host::Host;
use super::keys::{self, Key, Promise, Writer};
use super::tripwire::{self, Fault};
use crate::os;

/// In simulated time.
const TIMEOUT: Duration = Duration::from_secs(60);
/// The pause between polls doubles up to this.
const POLL_MAX: Duration = Duration::from_millis(200);
/// The database of half of the keys outside a cluster. In a cluster it is whole.
pub(super) const OTHER_DB: usize = 3;
/// A cluster's second sharded database.
pub(super) const SHARDED_DB: usize = 1;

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
        let mut args = vec!["--save"];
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
    pub(super) writer: Option<Writer>,
    pub(super) entry: Option<Entry>,
    pub(super) setting: Setting,
    /// Whether the nodes get no settings. `setting` then only describes their defaults.
    pub(super) has_own_defaults: bool,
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
    /// The databases besides 0 that have keys.
    pub(super) other_dbs: &'static [usize],
    /// Whether the operation makes a replica differ on purpose.
    pub(super) expects_mismatch: bool,
    options: Options,
}

impl Trial {
    /// `fault` is the worst that will happen, which decides the promises.
    pub(super) fn new(setting: Setting, fault: Fault, options: Options) -> Trial {
        Trial {
            writer: None,
            entry: None,
            setting,
            has_own_defaults: false,
            fault,
            nodes: Vec::new(),
            tool: Host::new("tool"),
            promises: Vec::new(),
            keeps_acknowledged: setting.keeps_acknowledged(fault),
            has_succeeded: false,
            crashed: Vec::new(),
            is_cluster: false,
            other_dbs: &[OTHER_DB],
            expects_mismatch: false,
            options,
        }
    }

    pub(super) fn has_crashed(&self) -> bool {
        !tripwire::lock().crashed.is_empty()
    }

    pub(super) fn check_log(&self) -> Done {
        let log = os::log();
        let alarms = Alarm::ALL.into_iter().filter(|alarm| {
            !(self.expects_mismatch && matches!(alarm, Alarm::Mismatch | Alarm::ReplicaMismatch))
        });
        let texts = Vec::from_iter(alarms.map(|alarm| alarm.to_string()));
        log.lines()
            .find(|line| texts.iter().any(|text| line.contains(text)))
            .map_or(Ok(()), |line| Err(line.to_owned()))
    }

    /// Stops the writer, and records what its replies have promised.
    pub(super) fn stop_writer(&mut self) {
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
    }

    /// Restarts the nodes that the crash or the operation has stopped.
    pub(super) fn restart(&mut self) {
        let crashed = mem::take(&mut tripwire::lock().crashed);
        for (index, host) in self.nodes.iter().enumerate() {
            self.crashed
                .extend(crashed.contains(&host.id).then_some(index));
            os::thaw(host.id);
            os::reconnect(host.id);
            if !host.is_started() {
                host.start();
            }
        }
        if let Some(entry) = self.entry.as_mut().filter(|it| !it.witness.is_started()) {
            entry.allows_errors = true;
            entry.witness.start();
        }
    }

    /// Polls until `condition` holds. Fails at once after the crash, or if a node exits by itself.
    pub(super) fn wait(
        &mut self,
        what: &str,
        mut condition: impl FnMut(&mut Trial) -> bool,
    ) -> Done {
        let deadline = Instant::now() + TIMEOUT;
        let mut pause = Duration::from_millis(25);
        while !condition(self) {
            let exited = self
                .nodes
                .iter_mut()
                .find_map(|it| Some((it.port, it.exit_code()?)));
            if let Some((port, status)) = exited {
                return Err(format!("the node on port {port} has exited ({status})"));
            }
            if self.has_crashed() || Instant::now() > deadline {
                return Err(format!("gave up waiting for {what}"));
            }
            thread::sleep(pause);
            pause = POLL_MAX.min(2 * pause);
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
    pub(super) fn add(&mut self, role: &'static str, args: &[&str]) -> usize {
        let mut host = if self.has_own_defaults {
            Host::with_own_defaults(role)
        } else {
            let mut host = Host::for_node(role);
            host.add_args(&self.setting.args());
            host
        };
        if self.options.compress {
            host.add_args(&["--value-compression", "always"]);
        }
        if self.options.tier {
            host.add_args(&[
                "--tier-dir",
                "tier",
                "--tier-size",
                "64mb",
                "--tier-spill-all",
                "yes",
                "--list-max-listpack-size",
                "1",
            ]);
        }
        if args.contains(&"--cluster-enabled") || args.contains(&"--replication-group") {
            host.add_endpoint();
        }
        host.add_args(args);
        if args.contains(&"--cluster-enabled") {
            (self.is_cluster, self.other_dbs) = (true, &[]);
        }
        self.nodes.push(host);
        self.nodes.len() - 1
    }

    /// Makes the first `count` nodes the seeds of all nodes.
    pub(super) fn set_seeds(&mut self, count: usize) {
        let seed = |it: &Host| it.address().to_string();
        let seeds: Vec<String> = self.nodes[..count].iter().map(seed).collect();
        self.nodes
            .iter_mut()
            .for_each(|it| it.add_args(&["--cluster-seeds", &seeds.join(",")]));
    }

    pub(super) fn start_shard(&mut self) -> Done {
        self.form_shard()?;
        self.store_saved_keys()
    }

    /// Starts a standalone node or a group of three, whose primary is node 0.
    pub(super) fn form_shard(&mut self) -> Done {
        if self.setting.mode == Mode::Standalone {
            self.add("primary", &[]);
        } else {
            for role in ["primary", "replica", "other replica"] {
                self.add(role, &["--replication-group", "crashes"]);
            }
            self.set_seeds(3);
        }
        self.nodes.iter().for_each(Host::start);
        self.settle()?;
        if !self.is_primary(0) {
            self.switch_over(0)?;
        }
        Ok(())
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
        let db = |number: usize| match self.other_dbs.len() {
            others if others > 0 && number >= count / 2 => self.other_dbs[number % others],
            _ => 0,
        };
        (0..count)
            .map(|number| Key::new(kind, number, db(number)))
            .collect()
    }

    /// Returns the databases that writers use. The first has keys on every shard.
    pub(super) fn dbs(&self) -> Vec<usize> {
        let first = self.is_cluster.then_some(0);
        Vec::from_iter(first.into_iter().chain(self.other_dbs.iter().copied()))
    }

    pub(super) fn promise(&mut self, keys: Vec<Key>, promise: Promise) {
        self.promises
            .extend(keys.into_iter().map(|key| (key, promise)));
    }

    pub(super) fn store(&mut self, keys: &[Key]) -> Done {
        self.on_owners(keys, Key::write)
    }

    pub(super) fn on_owners(&mut self, keys: &[Key], command: impl Fn(&Key) -> Vec<&str>) -> Done {
        let shards = self.settled_shards()?;
        shards.iter().try_for_each(|shard| {
            let own: Vec<Key> = keys.iter().filter(|it| shard.owns(it)).cloned().collect();
            keys::for_each(&mut self.nodes[shard.nodes[0]].client()?, &own, &command)?;
            Ok(())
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
        self.nodes[node].sync_aof();
        Ok(())
    }

    /// Keeps writing new keys until the restart.
    pub(super) fn start_writer(&mut self) {
        let nodes = self.nodes.iter().map(Host::address).collect();
        self.writer = Some(Writer::start(nodes, self.dbs()));
    }
}
