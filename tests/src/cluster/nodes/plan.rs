//! How the nodes of a test are started.

use super::{Cluster, EXPECTED_WARNINGS};
use crate::process::Server;

/// Environment variable that selects another server binary, to validate a test against `redis-server`.
const SERVER_VARIABLE: &str = "CLUSTER_SERVER";

/// The kind of deployment that the nodes form.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum ClusterMode {
    /// Shards with slots.
    #[default]
    Cluster,
    /// A replication group: one primary and its replicas with automatic failover, outside cluster mode.
    Group,
}

impl ClusterMode {
    pub(super) fn args(self) -> &'static [&'static str] {
        match self {
            ClusterMode::Cluster => &["--cluster-enabled", "yes"],
            ClusterMode::Group => &["--replication-group"],
        }
    }
}

/// How nodes are started.
#[derive(Debug, Clone)]
pub struct Plan {
    pub(super) mode: ClusterMode,
    pub(super) server: Server,
    pub(super) args: Vec<String>,
    pub(super) has_proxies: bool,
    pub(super) has_file_limits: bool,
    pub(super) has_tls_ports: bool,
    pub(super) has_endpoints: bool,
    pub(super) has_own_defaults: bool,
}

impl Default for Plan {
    fn default() -> Self {
        let server = std::env::var_os(SERVER_VARIABLE);
        Plan {
            mode: ClusterMode::default(),
            server: server.map_or(Server::Almandine, Server::at),
            args: Vec::new(),
            has_proxies: false,
            has_file_limits: false,
            has_tls_ports: false,
            has_endpoints: false,
            has_own_defaults: false,
        }
    }
}

impl Plan {
    /// Returns a plan with default parameters.
    pub fn new() -> Plan {
        Plan::default()
    }

    /// Selects a cluster or a replication group.
    pub fn mode(mut self, mode: ClusterMode) -> Plan {
        self.mode = mode;
        self
    }

    /// Uses another server binary and clears the arguments.
    pub fn server(mut self, server: Server) -> Plan {
        self.server = server;
        self.args.clear();
        self
    }

    /// Adds command line arguments.
    pub fn args(mut self, args: &[&str]) -> Plan {
        self.args.extend(args.iter().map(|arg| (*arg).to_owned()));
        self
    }

    /// Puts proxies between the nodes, as [`Cluster::isolate`] requires.
    pub fn proxies(mut self) -> Plan {
        self.has_proxies = true;
        self
    }

    /// Enables [`Cluster::limit_files`].
    pub fn file_limits(mut self) -> Plan {
        self.has_file_limits = true;
        self
    }

    /// Gives each node a TLS port. Pass the certificates with `args`.
    pub fn tls_ports(mut self) -> Plan {
        self.has_tls_ports = true;
        self
    }

    /// Gives each node an `endpoint-port`.
    pub fn endpoints(mut self) -> Plan {
        self.has_endpoints = true;
        self
    }

    /// Leaves persistence and acknowledgements to the product's defaults.
    pub fn own_defaults(mut self) -> Plan {
        self.has_own_defaults = true;
        self
    }

    /// Starts `count` unconnected nodes.
    ///
    /// # Panics
    /// If a node fails to start.
    pub fn start(self, count: usize) -> Cluster {
        let mut cluster = Cluster {
            plan: self,
            nodes: Vec::new(),
            allowed_warnings: EXPECTED_WARNINGS.map(str::to_owned).to_vec(),
        };
        for _ in 0..count {
            cluster.add(&[]);
        }
        cluster
    }
}
