//! The servers compared in a benchmark run.

use std::str::FromStr;
use std::time::Duration;

use super::Failure;
use super::load::{Transport, UNIX_SOCKET};
use crate::process::{Server, ServerBuilder, ServerProcess, wait_until};
use crate::sys;

/// Time allowed for a single-node cluster to become ready.
const TIMEOUT: Duration = Duration::from_secs(30);

/// A server to benchmark, parsed from `name=program argument...`.
#[derive(Debug, Clone)]
pub struct ServerSpec {
    /// The name shown in tables.
    pub name: String,
    pub(super) builder: ServerBuilder,
    /// The program, without the arguments.
    pub(super) server: Server,
}

impl ServerSpec {
    /// Returns Almandine and the Redis and Valkey servers installed on this host.
    pub fn installed() -> Vec<ServerSpec> {
        let ours = ServerSpec::new("almandine", Server::Almandine);
        let peers = Server::installed_peers().map(|(name, server)| ServerSpec::new(name, server));
        std::iter::once(ours).chain(peers).collect()
    }

    fn new(name: &str, server: Server) -> ServerSpec {
        ServerSpec {
            name: name.to_owned(),
            builder: ServerBuilder::new(server.clone()).production_thread_placement(),
            server,
        }
    }

    /// Makes the server also listen on `transport`.
    pub fn with_transport(mut self, transport: Transport) -> ServerSpec {
        if transport == Transport::Unix {
            self.builder = self.builder.args(["--unixsocket", UNIX_SOCKET]);
        }
        self
    }

    /// Returns whether this is a build of Almandine.
    pub fn is_ours(&self) -> bool {
        self.name.starts_with("almandine")
    }
}

impl FromStr for ServerSpec {
    type Err = String;

    fn from_str(text: &str) -> Result<ServerSpec, String> {
        let (name, command) = text
            .split_once('=')
            .ok_or("expected name=program argument...")?;
        let mut words = command.split_whitespace();
        let server = match words.next() {
            None => return Err("missing program after name=".to_owned()),
            Some("almandine") => Server::Almandine,
            Some(program) => Server::at(program),
        };
        let spec = ServerSpec::new(name, server);
        Ok(ServerSpec {
            builder: spec.builder.args(words),
            ..spec
        })
    }
}

/// The CPUs for the servers and the load generator. `None` disables pinning.
#[derive(Debug, Clone, Copy)]
pub struct Pinning {
    /// The CPU for the servers.
    pub server: Option<usize>,
    /// The CPU for the load generator.
    pub client: Option<usize>,
}

/// Servers that run side by side.
pub struct ServerSet {
    pub(super) instances: Vec<Instance>,
}

/// A running server.
pub(super) struct Instance {
    pub(super) name: String,
    pub(super) is_ours: bool,
    pub(super) server: ServerProcess,
}

impl ServerSet {
    /// Starts all servers and pins the calling thread.
    pub fn start(specs: &[ServerSpec], pinning: Pinning) -> Result<ServerSet, Failure> {
        let mut instances = Vec::new();
        for spec in specs {
            let server = spec.builder.clone().cpu(pinning.server).run();
            let server = server.map_err(|error| format!("{}: {error}", spec.name))?;
            assign_all_slots(&server).map_err(|error| format!("{}: {error}", spec.name))?;
            instances.push(Instance {
                name: spec.name.clone(),
                is_ours: spec.is_ours(),
                server,
            });
        }
        if let Some(cpu) = pinning.client {
            sys::set_affinity(cpu)?;
        }
        Ok(ServerSet { instances })
    }
}

/// Assigns all slots to a cluster-mode node, so that it can be compared with a standalone one.
fn assign_all_slots(server: &ServerProcess) -> Result<(), Failure> {
    let mut client = server.client();
    let mut query = |line: &str| -> Result<String, Failure> {
        let reply = client.line(line)?;
        let text = reply.text().unwrap_or_default();
        match reply.is_error() {
            true => Err(format!("{line}: {text}").into()),
            false => Ok(text),
        }
    };
    if !query("INFO cluster")?.contains("cluster_enabled:1") {
        return Ok(());
    }
    query("CLUSTER ADDSLOTSRANGE 0 16383")?;
    let is_ok = wait_until(TIMEOUT, || {
        query("CLUSTER INFO").is_ok_and(|info| info.contains("cluster_state:ok"))
    });
    match is_ok {
        true => Ok(()),
        false => Err("timed out waiting for the single-node cluster".into()),
    }
}
