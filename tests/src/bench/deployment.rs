//! One node, or a primary with two replicas. The servers and the load generator are not pinned to CPUs.

use std::fmt;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use super::Failure;
use super::case::{fill, value};
use super::servers::ServerSpec;
use super::waves::call;
use crate::cluster::{Cluster, ClusterMode, Plan};
use crate::process::{ServerProcess, wait_until};
use crate::resp::{Client, encode_request, info_field};
use crate::scaling::pause;
use crate::sys;

const TIMEOUT: Duration = Duration::from_secs(300);
/// For this long after its voters or its primary have changed, a group waits for leases before a failover.
const SETTLE_TIME: Duration = Duration::from_secs(1);
/// A server checks this often whether its AOF is due for a rewrite.
const REWRITE_CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// The parameters that a server gets in addition to its own defaults.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Setting {
    Defaults,
    /// The closest that a peer gets to Almandine's defaults. Its replicas remain asynchronous.
    Fsync,
    /// Almandine derives async mode and no AOF from the lack of save points.
    Cache,
}

impl Setting {
    fn args(self) -> &'static [&'static str] {
        match self {
            Setting::Defaults => &[],
            Setting::Fsync => &[
                "--appendonly",
                "yes",
                "--appendfsync",
                "always",
                "--save",
                "",
            ],
            Setting::Cache => &["--save", ""],
        }
    }
}

impl fmt::Display for Setting {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Setting::Defaults => "defaults",
            Setting::Fsync => "fsync",
            Setting::Cache => "cache",
        })
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Topology {
    OneNode,
    TwoReplicas,
}

enum Servers {
    /// Almandine nodes, which choose their own primary.
    Group(Cluster),
    /// A primary, followed by the servers that have it as `replicaof`.
    Standalone(Vec<ServerProcess>),
}

pub(super) struct Deployment {
    servers: Servers,
    setting: Setting,
}

/// Returns the name of a key that [`Deployment::fill`] stores.
pub(super) fn key(number: usize) -> String {
    format!("key:{number:012}")
}

impl Deployment {
    pub(super) fn start(
        spec: &ServerSpec,
        setting: Setting,
        topology: Topology,
    ) -> Result<Deployment, Failure> {
        let builder = spec.builder.clone().own_defaults().args(setting.args());
        let servers = match topology {
            Topology::OneNode => Servers::Standalone(vec![builder.run()?]),
            Topology::TwoReplicas if spec.is_ours() => {
                let plan = Plan::new().server(spec.server.clone()).own_defaults();
                let plan = plan.mode(ClusterMode::Group).endpoints();
                let mut group = plan.args(setting.args()).start_seeded(3);
                group.allow_any_line("WARN");
                Servers::Group(group)
            }
            Topology::TwoReplicas => {
                let builder = builder.args(["--repl-diskless-sync-delay", "0"]);
                let primary = builder.clone().run()?;
                let port = primary.address().port().to_string();
                let builder = builder.args(["--replicaof", "127.0.0.1", &port]);
                Servers::Standalone(vec![primary, builder.clone().run()?, builder.run()?])
            }
        };
        let deployment = Deployment { servers, setting };
        deployment.await_replicas()?;
        deployment.await_replication()?;
        Ok(deployment)
    }

    fn servers(&self) -> Vec<&ServerProcess> {
        match &self.servers {
            Servers::Group(group) => (0..3).map(|it| group.node(it)).collect(),
            Servers::Standalone(servers) => servers.iter().collect(),
        }
    }

    fn primary_index(&self) -> usize {
        let is_primary = |it: &&ServerProcess| field(it, "role") == "master";
        self.servers().iter().position(is_primary).unwrap_or(0)
    }

    pub(super) fn primary(&self) -> &ServerProcess {
        self.servers()[self.primary_index()]
    }

    /// Returns the endpoint of a replica, which forwards each request over the bus. Only a group has one.
    pub(super) fn endpoint(&self) -> Option<SocketAddr> {
        match &self.servers {
            Servers::Group(group) => Some(group.endpoint((self.primary_index() + 1) % 3)),
            Servers::Standalone(_) => None,
        }
    }

    /// Returns the CPU time of all servers, without that of their child processes.
    pub(super) fn cpu_time(&self) -> Result<Duration, Failure> {
        let times = self.servers().into_iter().map(|it| sys::cpu_time(it.pid()));
        Ok(times.sum::<Result<Duration, _>>()?)
    }

    pub(super) fn fill(&self, keys: usize, value_bytes: usize) -> Result<(), Failure> {
        let value = value(value_bytes);
        fill(&mut self.primary().client(), keys, |out, number| {
            encode_request::<&[u8]>(&[b"SET", key(number).as_bytes(), &value], out);
        })?;
        self.settle()
    }

    /// Waits until the replicas are connected and, in durable mode, in the in-sync set.
    fn await_replicas(&self) -> Result<(), Failure> {
        let is_durable =
            matches!(self.servers, Servers::Group(_)) && self.setting != Setting::Cache;
        let servers = self.servers();
        wait("the replicas to connect", || {
            let is_up = |it: &&&ServerProcess| {
                field(it, "master_link_status") == "up" && field(it, "loading") == "0"
            };
            servers.iter().filter(is_up).count() == servers.len() - 1
                && (!is_durable || field(self.primary(), "insync_replicas") == "2")
        })
    }

    /// Waits until the replicas have all earlier writes.
    pub(super) fn await_replication(&self) -> Result<(), Failure> {
        let replicas = self.servers().len() as i64 - 1;
        let request = format!("WAIT {replicas} 1000");
        wait("the replicas to catch up", || {
            let mut client = self.primary().client();
            // WAIT covers only the writes on the same connection.
            call(&mut client, &["INCR", "barrier"]).is_ok()
                && client
                    .line(&request)
                    .is_ok_and(|it| it.integer() == Some(replicas))
        })
    }

    /// Finishes the background work that earlier writes have caused, so that none falls into the turn of another deployment.
    pub(super) fn settle(&self) -> Result<(), Failure> {
        self.await_replication()?;
        if self.setting != Setting::Cache {
            pause(REWRITE_CHECK_INTERVAL);
        }
        match self.setting {
            // An idle server with unsaved changes would reach a save point later.
            Setting::Defaults => self.run_in_background("BGSAVE"),
            Setting::Fsync | Setting::Cache => self.await_files(),
        }
    }

    /// Leaves every server with a snapshot as its AOF.
    pub(super) fn rewrite_aofs(&self) -> Result<(), Failure> {
        self.run_in_background("BGREWRITEAOF")
    }

    /// Starts a snapshot or a rewrite on every server, and waits for the files.
    fn run_in_background(&self, command: &str) -> Result<(), Failure> {
        for server in self.servers() {
            // A server may refuse the command while it writes another file.
            wait(command, || call(&mut server.client(), &[command]).is_ok())?;
        }
        self.await_files()
    }

    fn await_files(&self) -> Result<(), Failure> {
        const ACTIVITIES: [&str; 3] = [
            "rdb_bgsave_in_progress",
            "aof_rewrite_scheduled",
            "aof_rewrite_in_progress",
        ];
        let is_idle = |it: &&ServerProcess| ACTIVITIES.iter().all(|name| field(it, name) == "0");
        wait("snapshots and rewrites", || {
            self.servers().iter().all(is_idle)
        })
    }

    /// Kills and starts a replica, and waits until it is in sync.
    pub(super) fn restart_replica(&mut self) -> Result<(), Failure> {
        let replica = (self.primary_index() + 1) % 3;
        match &mut self.servers {
            Servers::Group(group) => {
                group.kill(replica);
                group.restart(replica)?;
            }
            Servers::Standalone(servers) => {
                // The default backlog is too small for the writes during a long restart.
                let backlog = ["CONFIG", "SET", "repl-backlog-size", "64mb"];
                call(&mut servers[0].client(), &backlog)?;
                servers[replica].restart(&[]);
            }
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

fn wait(goal: &str, condition: impl Fn() -> bool) -> Result<(), Failure> {
    let holds = wait_until(TIMEOUT, || {
        let holds = condition();
        if !holds {
            // Frequent polls would take CPU time from the servers.
            pause(Duration::from_millis(20));
        }
        holds
    });
    match holds {
        true => Ok(()),
        false => Err(format!("timed out waiting for {goal}").into()),
    }
}

fn field(server: &ServerProcess, name: &str) -> String {
    let reply = server.client().line("INFO replication persistence");
    let info = reply.ok().and_then(|it| it.text()).unwrap_or_default();
    info_field(&info, name).unwrap_or_default().to_owned()
}
