//! Deployment modes under test. To its clients, a replication group must look like a standalone server.

use std::time::Duration;

use crate::cluster::{Cluster, ClusterMode, Plan};
use crate::process::{Server, ServerBuilder, ServerProcess, StartError, wait_for};

/// Time allowed for a group to form.
const TIMEOUT: Duration = Duration::from_secs(60);
/// Number of nodes in a group.
const NODES: usize = 3;

/// How Almandine is deployed for the comparison.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mode {
    Standalone,
    /// A standalone node that compresses every value after each command.
    Compressed,
    /// The primary of a replication group, which replies once both replicas have each write. It executes
    /// commands on several threads.
    Group,
}

/// The server that receives commands, and its replicas if any.
pub(super) enum Deployment {
    /// Almandine or a reference server.
    Standalone {
        builder: Box<ServerBuilder>,
        server: Box<ServerProcess>,
    },
    /// An Almandine group and the index of its primary.
    Group { nodes: Box<Cluster>, primary: usize },
}

impl Mode {
    /// Starts Almandine in this mode.
    pub(super) fn start(self) -> Result<Deployment, StartError> {
        match self {
            Mode::Standalone => Deployment::standalone(ServerBuilder::new(Server::Almandine)),
            Mode::Compressed => Deployment::standalone(
                ServerBuilder::new(Server::Almandine).args(["--value-compression", "always"]),
            ),
            Mode::Group => Ok(Deployment::group()),
        }
    }
}

impl Deployment {
    pub(super) fn standalone(builder: ServerBuilder) -> Result<Deployment, StartError> {
        let server = Box::new(builder.clone().run()?);
        let builder = Box::new(builder);
        Ok(Deployment::Standalone { builder, server })
    }

    /// Returns the server that receives commands.
    pub(super) fn server(&self) -> &ServerProcess {
        match self {
            Deployment::Standalone { server, .. } => server,
            Deployment::Group { nodes, primary } => nodes.node(*primary),
        }
    }

    pub(super) fn restart_if_exited(&mut self) -> Result<(), StartError> {
        match self {
            Deployment::Standalone { builder, server } => {
                if server.exit_status().is_some() {
                    **server = builder.clone().run()?;
                }
            }
            Deployment::Group { nodes, primary } => {
                if nodes.has_exited(*primary) {
                    // Skip the log check: the crash is already reported as a difference, with the log tail.
                    nodes.allow_any_line("");
                    *self = Deployment::group();
                }
            }
        }
        Ok(())
    }

    /// Starts a group and waits until all replicas are connected.
    ///
    /// # Panics
    /// On timeout.
    fn group() -> Deployment {
        let plan = Plan::new().mode(ClusterMode::Group);
        let mut nodes = plan
            .args(&["--ack-mode", "durable", "--shards", "3"])
            .start(NODES);
        // The comparison sets this parameter only on the primary, which the replicas log if a run lasts for 30 s.
        nodes.allow_warning("has notify-keyspace-events '' where its primary has");
        for number in 1..NODES {
            nodes.meet(number, 0);
        }
        let is_ready_primary = |number: &usize| {
            let reports = |name, expected: &str| nodes.group_field(*number, name) == expected;
            reports("connected_slaves", &(NODES - 1).to_string())
                && reports("group_voters", &NODES.to_string())
        };
        let primary = wait_for(TIMEOUT, || (0..NODES).find(is_ready_primary));
        let Some(primary) = primary else {
            panic!("timed out waiting for the group to form\n{}", nodes.logs());
        };
        Deployment::Group {
            nodes: Box::new(nodes),
            primary,
        }
    }
}
