//! Deployment modes under test. To its clients, a replication group must look like a standalone server.

use std::time::Duration;

use crate::cluster::{Cluster, Formation, Plan};
use crate::process::{Running, Server, Start, StartError, wait_for};

/// Time allowed for a group to form.
const PATIENCE: Duration = Duration::from_secs(60);
/// Number of nodes in a group.
const NODES: usize = 3;

/// How Almandine is deployed for the comparison.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Place {
    Alone,
    /// The primary of a replication group, which replies once both replicas have each write.
    Group,
}

/// The server that receives commands, and its replicas if any.
pub(super) enum Standing {
    /// Almandine or a reference server.
    Alone { start: Box<Start>, server: Running },
    /// An Almandine group and the index of its primary.
    Group { nodes: Cluster, primary: usize },
}

impl Place {
    /// Starts Almandine in this mode.
    pub(super) fn start(self) -> Result<Standing, StartError> {
        match self {
            Place::Alone => Standing::alone(Start::new(Server::Almandine)),
            Place::Group => Ok(Standing::group()),
        }
    }
}

impl Standing {
    pub(super) fn alone(start: Start) -> Result<Standing, StartError> {
        let server = start.clone().run()?;
        let start = Box::new(start);
        Ok(Standing::Alone { start, server })
    }

    /// Returns the server that receives commands.
    pub(super) fn server(&self) -> &Running {
        match self {
            Standing::Alone { server, .. } => server,
            Standing::Group { nodes, primary } => nodes.node(*primary),
        }
    }

    pub(super) fn renew(&mut self) -> Result<(), StartError> {
        match self {
            Standing::Alone { start, server } => {
                if server.has_ended().is_some() {
                    *server = start.clone().run()?;
                }
            }
            Standing::Group { nodes, primary } => {
                if nodes.has_ended(*primary) {
                    // Skip the log check: the crash is already reported as a difference, with the log tail.
                    nodes.announce("");
                    *self = Standing::group();
                }
            }
        }
        Ok(())
    }

    /// Starts a group and waits until all replicas are connected.
    ///
    /// # Panics
    /// On timeout.
    fn group() -> Standing {
        let plan = Plan::new().formation(Formation::Group);
        let nodes = plan.args(&["--ack-mode", "durable"]).start(NODES);
        for number in 1..NODES {
            nodes.meet(number, 0);
        }
        let leads_all = |number: &usize| {
            let says = |name, what: &str| nodes.group_field(*number, name) == what;
            says("connected_slaves", &(NODES - 1).to_string())
                && says("group_voters", &NODES.to_string())
        };
        let primary = wait_for(PATIENCE, || (0..NODES).find(leads_all));
        let Some(primary) = primary else {
            panic!("the group is not whole\n{}", nodes.logs());
        };
        Standing::Group { nodes, primary }
    }
}
