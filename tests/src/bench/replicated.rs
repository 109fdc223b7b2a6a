//! A primary with two replicas and an AOF on all three. The servers and the load generator are not pinned to CPUs.

use std::fmt;
use std::time::{Duration, Instant};

use super::Failure;
use super::load::{Load, ReplyShape, Requests, Transport, apply};
use super::servers::ServerSpec;
use crate::cluster::{Cluster, ClusterMode, Plan};
use crate::process::{ServerProcess, wait_until};
use crate::resp::{Client, encode_request, info_field};
use crate::scaling::pause;
use crate::sys;

const TIMEOUT: Duration = Duration::from_secs(300);
/// Clients and pipeline depth.
pub(super) const LOADS: [(usize, usize); 3] = [(1, 1), (50, 1), (50, 16)];
const KEYS: usize = 100_000;
/// For this long after its voters or its primary have changed, a group waits for leases before a failover.
const SETTLE_TIME: Duration = Duration::from_secs(1);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Setting {
    Async,
    /// Redis and Valkey get `WAIT 2 0` after each pipeline, which is their closest equivalent.
    Durable,
    AlwaysFsync,
}

impl Setting {
    pub(super) const ALL: [Setting; 3] = [Setting::Async, Setting::Durable, Setting::AlwaysFsync];
}

impl fmt::Display for Setting {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Setting::Async => "async",
            Setting::Durable => "durable",
            Setting::AlwaysFsync => "appendfsync always",
        })
    }
}

enum Servers {
    /// Almandine nodes, which choose their own primary.
    Group(Cluster),
    Replicated(Vec<ServerProcess>),
}

pub(super) struct Deployment {
    servers: Servers,
    setting: Setting,
}

impl Deployment {
    pub(super) fn start(spec: &ServerSpec, setting: Setting) -> Result<Deployment, Failure> {
        let fsync = if setting == Setting::AlwaysFsync {
            "always"
        } else {
            "everysec"
        };
        let files = ["--appendonly", "yes", "--appendfsync", fsync, "--save", ""];
        let servers = if spec.is_ours() {
            let ack_mode = if setting == Setting::Durable {
                "durable"
            } else {
                "async"
            };
            let plan = Plan::new()
                .server(spec.server.clone())
                .mode(ClusterMode::Group);
            let mut group = plan.args(&files).args(&["--ack-mode", ack_mode]).start(3);
            group.allow_any_line("WARN");
            (1..3).for_each(|node| group.meet(node, 0));
            Servers::Group(group)
        } else {
            // The larger backlog lets a replica that restarts under load continue without a full resync.
            let replication = [
                "--repl-diskless-sync-delay",
                "0",
                "--repl-backlog-size",
                "64mb",
            ];
            let builder = spec.builder.clone().args(files).args(replication);
            let primary = builder.clone().run()?;
            let builder = builder.args([
                "--replicaof",
                "127.0.0.1",
                &primary.address().port().to_string(),
            ]);
            Servers::Replicated(vec![primary, builder.clone().run()?, builder.run()?])
        };
        let deployment = Deployment { servers, setting };
        deployment.await_replicas().map(|()| deployment)
    }

    fn servers(&self) -> Vec<&ServerProcess> {
        match &self.servers {
            Servers::Group(group) => (0..3).map(|it| group.node(it)).collect(),
            Servers::Replicated(servers) => servers.iter().collect(),
        }
    }

    fn primary_index(&self) -> usize {
        let is_primary = |it: &&ServerProcess| field(it, "role") == "master";
        self.servers().iter().position(is_primary).unwrap_or(0)
    }

    pub(super) fn primary(&self) -> &ServerProcess {
        self.servers()[self.primary_index()]
    }

    fn sends_wait(&self) -> bool {
        self.setting == Setting::Durable && matches!(self.servers, Servers::Replicated(_))
    }

    fn wait(&self, condition: impl Fn() -> bool) -> Result<(), Failure> {
        let holds = wait_until(TIMEOUT, || {
            pause(Duration::from_millis(20));
            condition()
        });
        holds
            .then_some(())
            .ok_or("the servers have not become ready".into())
    }

    fn await_replicas(&self) -> Result<(), Failure> {
        self.wait(|| {
            let is_up = |it: &&&ServerProcess| {
                field(it, "master_link_status") == "up" && field(it, "loading") == "0"
            };
            self.servers().iter().filter(is_up).count() == 2
                && (self.setting != Setting::Durable
                    || self.sends_wait()
                    || field(self.primary(), "insync_replicas") == "2")
        })
    }

    /// Returns SETs per second, and the CPU time per SET over all three servers in microseconds.
    pub(super) fn measure(
        &self,
        (clients, pipeline): (usize, usize),
        time: Duration,
    ) -> Result<[f64; 2], Failure> {
        let reply = ReplyShape {
            first: b'+',
            lines: pipeline + usize::from(self.sends_wait()),
        };
        let requests = Requests::encode(KEYS / pipeline, reply, true, |bytes, batch| {
            for number in batch * pipeline..(batch + 1) * pipeline {
                encode_request(
                    &["SET", &format!("key:{number:08}"), "0123456789abcdef"],
                    bytes,
                );
            }
            if self.sends_wait() {
                encode_request(&["WAIT", "2", "0"], bytes);
            }
        });
        let (servers, primary) = (self.servers(), self.primary());
        let cpu = || {
            servers
                .iter()
                .map(|it| sys::cpu_time(it.pid()))
                .sum::<Result<Duration, _>>()
        };
        let load = Load {
            clients,
            pipeline: 1,
            warm_up: Duration::ZERO,
            measured: time,
        };
        let before = cpu()?;
        let sample = apply(load, &requests, primary, Transport::Tcp)?;
        let spent = (cpu()? - before).as_secs_f64() * 1e6;
        // A rewrite must not run into the next server's turn.
        self.await_rewrites()?;
        Ok([
            sample.rate() * pipeline as f64,
            spent / (sample.requests as f64 * pipeline as f64),
        ])
    }

    fn await_rewrites(&self) -> Result<(), Failure> {
        let is_idle = |it: &&ServerProcess| {
            ["aof_rewrite_in_progress", "aof_rewrite_scheduled"]
                .iter()
                .all(|name| field(it, name) == "0")
        };
        self.wait(|| self.servers().iter().all(is_idle))
    }

    /// Leaves every server with a snapshot as its AOF.
    pub(super) fn rewrite_aofs(&self) -> Result<(), Failure> {
        self.primary().client().line("WAIT 2 15000")?;
        for server in self.servers() {
            self.await_rewrites()?;
            server.client().line("BGREWRITEAOF")?;
        }
        self.await_rewrites()
    }

    /// Kills and starts a replica, and waits until it is in sync.
    pub(super) fn restart_replica(&mut self) -> Result<(), Failure> {
        let replica = (self.primary_index() + 1) % 3;
        match &mut self.servers {
            Servers::Group(group) => {
                group.kill(replica);
                group.restart(replica)?;
            }
            Servers::Replicated(servers) => servers[replica].restart(&[]),
        }
        self.await_replicas()
    }

    /// Kills the primary, and returns the time until a replica has accepted a write. Returns `None` for a peer.
    pub(super) fn fail_over(&mut self) -> Result<Option<Duration>, Failure> {
        let primary = self.primary_index();
        let Servers::Group(group) = &mut self.servers else {
            return Ok(None);
        };
        pause(SETTLE_TIME);
        let connect = |node| group.client((primary + node) % 3);
        let mut clients: [Client; 2] = [connect(1), connect(2)];
        let started = Instant::now();
        group.signal(primary, libc::SIGKILL);
        let is_accepted = wait_until(TIMEOUT, || {
            clients
                .iter_mut()
                .zip(1..)
                .any(|(client, node)| match client.line("INCR probe") {
                    Ok(reply) => !reply.is_error(),
                    // A promoted node closes its clients.
                    Err(_) => {
                        *client = connect(node);
                        client
                            .line("INCR probe")
                            .is_ok_and(|reply| !reply.is_error())
                    }
                })
        });
        let gap = is_accepted
            .then(|| started.elapsed())
            .ok_or("no replica was promoted")?;
        group.kill(primary);
        group.restart(primary)?;
        self.await_replicas().map(|()| Some(gap))
    }
}

fn field(server: &ServerProcess, name: &str) -> String {
    let reply = server.client().line("INFO replication persistence");
    let info = reply.ok().and_then(|it| it.text()).unwrap_or_default();
    info_field(&info, name).unwrap_or_default().to_owned()
}
