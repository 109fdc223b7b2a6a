//! Starts, kills, freezes, restarts and queries the nodes of a test cluster.

mod directories;
mod plan;
mod seeded;
mod wait;

use std::net::SocketAddr;

use almandine_probe::free_port;
use almandine_storage::formats::aof::unpadded_length;
use almandine_storage::formats::disk::RealDisk;

pub use self::plan::{ClusterMode, Plan};
use super::links::{NodeProxies, Port};
use super::topology;
use crate::process::{
    Directory, LinkFault, Proxy, Server, ServerBuilder, ServerProcess, StartError,
    assert_no_warnings, specific_warning, unexpected_warnings,
};
use crate::resp::{Client, Value, info_field};
use crate::sys;

/// Another process may take a free port before the node does.
const START_ATTEMPTS: u32 = 5;
/// Warnings that are normal when peers stop or restart. A former primary "quarantines"
/// data that its successor lacks by saving it to a file.
const EXPECTED_WARNINGS: [&str; 8] = [
    "Dropping pub/sub messages for a node",
    "Cannot reach a seed",
    "Connection with master lost",
    "Connection with replica lost",
    "Quarantined writes",
    "Quarantined a snapshot",
    "The shard waits for the node that has its data",
    "No quorum of the voters is reachable",
];

/// A set of nodes, addressed by index. Like [`TestNode`](crate::process::TestNode), it checks the logs for unexpected
/// warnings on drop.
pub struct Cluster {
    plan: Plan,
    nodes: Vec<Node>,
    allowed_warnings: Vec<String>,
}

/// A node's directory and ports, which persist across restarts.
struct Node {
    builder: ServerBuilder,
    dir: Directory,
    port: u16,
    bus_port: u16,
    http_port: u16,
    endpoint_port: Option<u16>,
    /// Present if the plan enables proxies.
    proxies: Option<NodeProxies>,
    process: Option<ServerProcess>,
    is_frozen: bool,
    /// SIGKILL can end a write between two pages, so the log of such a node may warn of a torn AOF.
    was_killed: bool,
}

impl Cluster {
    /// Starts another node and returns its index. It stays unconnected unless `args` name nodes to join
    /// (`cluster-seeds`).
    ///
    /// # Panics
    /// If it fails to start.
    #[track_caller]
    pub fn add(&mut self, args: &[&str]) -> usize {
        let mut attempts = 0;
        let node = loop {
            attempts += 1;
            match self.start_in(Directory::new(), args) {
                Ok(node) => break node,
                Err(StartError::Exited { log, .. })
                    if attempts < START_ATTEMPTS && log.contains("in use") => {}
                Err(error) => panic!("node failed to start: {error}"),
            }
        };
        self.nodes.push(node);
        self.nodes.len() - 1
    }

    fn start_in(&self, dir: Directory, args: &[&str]) -> Result<Node, StartError> {
        let (port, bus_port, http_port) = (free_port()?, free_port()?, free_port()?);
        // CONFIG REWRITE needs a config file.
        let config_file = dir.path("server.conf");
        std::fs::write(&config_file, "")?;
        let proxies = self.plan.has_proxies;
        let proxies = proxies.then(|| NodeProxies::to(self.nodes.len(), port, bus_port));
        let proxies = proxies.transpose()?;
        let mut builder = ServerBuilder::new(self.plan.server.clone())
            .config_file(config_file)
            .dir(&dir)
            .port(port)
            .args(self.plan.mode.args().iter().copied())
            .args(["--cluster-port", &bus_port.to_string()])
            .args(self.plan.args.iter().map(String::as_str))
            .args(proxies.iter().flat_map(NodeProxies::args))
            .args(args.iter().copied());
        if self.plan.has_own_defaults {
            builder = builder.own_defaults();
        }
        if self.plan.has_tls_ports {
            builder = builder.args(["--tls-port", &free_port()?.to_string()]);
        }
        let endpoint_port = self.plan.has_endpoints.then(free_port).transpose()?;
        if let Some(port) = endpoint_port {
            builder = builder.args(["--endpoint-port", &port.to_string()]);
        }
        if self.plan.has_file_limits {
            // A process started with any limit has SIGXFSZ ignored. Exceeding a lower limit that is set later then
            // fails the write instead of killing the node.
            builder = builder.file_limit(u64::MAX);
        }
        Ok(Node {
            process: Some(builder.clone().run()?),
            builder,
            dir,
            port,
            bus_port,
            http_port,
            endpoint_port,
            proxies,
            is_frozen: false,
            was_killed: false,
        })
    }

    pub(crate) fn mode(&self) -> ClusterMode {
        self.plan.mode
    }

    /// Returns the number of nodes, including stopped ones.
    pub fn count(&self) -> usize {
        self.nodes.len()
    }

    /// Returns the indexes of the nodes that are running and not frozen.
    pub fn running(&self) -> Vec<usize> {
        let numbered = self.nodes.iter().enumerate();
        let running = numbered.filter(|(_, node)| node.process.is_some() && !node.is_frozen);
        running.map(|(number, _)| number).collect()
    }

    /// Returns a node's process.
    ///
    /// # Panics
    /// If the node is not running.
    #[track_caller]
    pub fn node(&self, number: usize) -> &ServerProcess {
        let running = self.nodes[number].process.as_ref();
        running.unwrap_or_else(|| panic!("node {number} is not running"))
    }

    /// Returns a node's client port, even if it is stopped.
    pub fn port(&self, number: usize) -> u16 {
        self.nodes[number].port
    }

    /// Returns the client address that a node announces.
    pub fn address(&self, number: usize) -> SocketAddr {
        let node = &self.nodes[number];
        let port = node.proxies.as_ref().map_or(node.port, NodeProxies::port);
        SocketAddr::from(([127, 0, 0, 1], port))
    }

    /// Returns a node's cluster bus address.
    pub fn bus(&self, number: usize) -> SocketAddr {
        SocketAddr::from(([127, 0, 0, 1], self.nodes[number].bus_port))
    }

    /// # Panics
    /// Without [`Plan::endpoints`].
    pub fn endpoint(&self, number: usize) -> SocketAddr {
        let port = self.nodes[number]
            .endpoint_port
            .expect("the plan has endpoints");
        SocketAddr::from(([127, 0, 0, 1], port))
    }

    pub fn dir(&self, number: usize) -> &Directory {
        &self.nodes[number].dir
    }

    /// Returns `127.0.0.1:port`, for redis-cli.
    pub fn host_port(&self, number: usize) -> String {
        format!("127.0.0.1:{}", self.port(number))
    }

    /// Kills a node with SIGKILL.
    pub fn kill(&mut self, number: usize) {
        // Dropping the handle kills the process; the directory remains.
        if self.nodes[number].process.take().is_some() {
            self.nodes[number].was_killed = true;
        }
        self.nodes[number].is_frozen = false;
    }

    /// Sends a signal.
    ///
    /// # Panics
    /// If the node does not run.
    #[track_caller]
    pub fn signal(&self, number: usize, signal: i32) {
        sys::signal(self.node(number).pid(), signal).expect("node is running");
    }

    /// Waits for a node to exit. Returns its exit code, or `None` if a signal killed it.
    ///
    /// # Panics
    /// On timeout.
    #[track_caller]
    pub fn wait_for_exit(&mut self, number: usize) -> Option<i32> {
        let running = self.nodes[number].process.as_mut();
        let status = running.and_then(ServerProcess::wait_for_exit);
        let Some(status) = status else {
            panic!("node {number} did not exit\n{}", self.logs());
        };
        self.nodes[number].process = None;
        status.code()
    }

    /// Suspends a node with SIGSTOP until [`Cluster::thaw`].
    #[track_caller]
    pub fn freeze(&mut self, number: usize) {
        self.node(number).freeze();
        self.nodes[number].is_frozen = true;
    }

    /// Resumes a frozen node.
    #[track_caller]
    pub fn thaw(&mut self, number: usize) {
        self.node(number).thaw();
        self.nodes[number].is_frozen = false;
    }

    /// Partitions a node from its peers. Clients can still reach every node.
    pub fn isolate(&self, number: usize, fault: LinkFault) {
        let proxies = self.nodes.iter().map(|node| node.proxies.as_ref());
        let (mine, peers): (Vec<_>, Vec<_>) = proxies
            .enumerate()
            .filter_map(|(other, proxies)| Some((other, proxies?)))
            .partition(|(other, _)| *other == number);
        let sources: Vec<_> = peers.iter().map(|(_, proxies)| proxies.source()).collect();
        for (_, proxies) in mine {
            proxies.break_from(&sources, fault);
            for (_, other) in &peers {
                other.break_from(&[proxies.source()], fault);
            }
        }
    }

    /// Blocks peers from a node's client port. The cluster bus still works.
    pub fn block_client_port(&self, number: usize, fault: LinkFault) {
        let sources: Vec<_> = self
            .nodes
            .iter()
            .flat_map(|it| &it.proxies)
            .map(NodeProxies::source)
            .collect();
        if let Some(proxies) = &self.nodes[number].proxies {
            proxies.block_client_port_from(&sources, fault);
        }
    }

    /// Blocks two nodes from each other's client ports, or from each other's bus ports.
    pub fn block_between(&self, pair: [usize; 2], port: Port, fault: LinkFault) {
        if let [Some(a), Some(b)] = pair.map(|it| self.nodes[it].proxies.as_ref()) {
            a.at(port).break_from(&[b.source()], fault);
            b.at(port).break_from(&[a.source()], fault);
        }
    }

    /// Returns the proxy in front of a node's bus port, if the plan has [`Plan::proxies`].
    pub(crate) fn bus_proxy(&self, number: usize) -> Option<&Proxy> {
        self.nodes[number].proxies.as_ref().map(NodeProxies::bus)
    }

    /// Undoes [`Cluster::isolate`].
    pub fn heal(&self) {
        for proxies in self.nodes.iter().filter_map(|node| node.proxies.as_ref()) {
            proxies.heal();
        }
    }

    /// Limits the size of a node's files to simulate a full disk.
    ///
    /// # Panics
    /// If the node is not running.
    #[track_caller]
    pub fn limit_files(&self, number: usize, bytes: u64) {
        let pid = self.node(number).pid();
        sys::change_file_limit(pid, bytes).expect("set the file size limit");
    }

    /// Returns the size of a node's largest AOF file.
    ///
    /// # Errors
    /// Fails if the node has no AOF.
    pub fn aof_size(&self, number: usize) -> std::io::Result<u64> {
        let mut size = 0;
        for file in std::fs::read_dir(self.nodes[number].dir.path("appendonlydir"))? {
            // A temporary file may have been renamed meanwhile.
            size = size.max(unpadded_length(&RealDisk, &file?.path()).unwrap_or(0));
        }
        Ok(size)
    }

    /// Returns whether a node has exited without being killed.
    pub fn has_exited(&mut self, number: usize) -> bool {
        let running = self.nodes[number].process.as_mut();
        running.is_some_and(|running| running.exit_status().is_some())
    }

    /// Deletes a stopped node's dataset but keeps its identity and cluster metadata.
    ///
    /// # Errors
    /// Fails if a file cannot be removed.
    pub fn delete_dataset(&mut self, number: usize) -> Result<(), String> {
        let dir = &self.nodes[number].dir;
        let removed = [
            std::fs::remove_dir_all(dir.path("appendonlydir")),
            std::fs::remove_dir_all(dir.path("quarantine")),
            std::fs::remove_file(dir.path("dump.rdb")),
        ];
        let mut failed = removed.into_iter().filter_map(Result::err);
        match failed.find(|error| error.kind() != std::io::ErrorKind::NotFound) {
            Some(error) => Err(format!("node {number} cannot be wiped: {error}")),
            None => Ok(()),
        }
    }

    /// Restarts a node with the same directory, ports and arguments.
    ///
    /// # Errors
    /// Fails if the node does not start.
    pub fn restart(&mut self, number: usize) -> Result<(), String> {
        self.kill(number);
        // A node that is killed right after its first start may not have written the file yet.
        if !self.nodes[number].dir.path("nodes.conf").exists() {
            self.allow_warning("cluster-config-file is missing");
        }
        let node = &mut self.nodes[number];
        let restarted = node.builder.clone().run();
        node.process = Some(restarted.map_err(|error| format!("node {number}: {error}"))?);
        Ok(())
    }

    /// Restarts a node with another server binary.
    ///
    /// # Errors
    /// Fails if the node does not start.
    pub fn restart_as(&mut self, number: usize, server: Server) -> Result<(), String> {
        let node = &mut self.nodes[number];
        node.builder = node.builder.clone().server(server);
        self.restart(number)
    }

    /// Restarts a node with additional arguments, which override earlier ones.
    ///
    /// # Errors
    /// Fails if the node does not start.
    pub fn restart_with(&mut self, number: usize, args: &[&str]) -> Result<(), String> {
        self.add_args(number, args);
        self.restart(number)
    }

    /// Adds arguments for every later start of a node.
    pub fn add_args(&mut self, number: usize, args: &[&str]) {
        let node = &mut self.nodes[number];
        node.builder = node.builder.clone().args(args.iter().copied());
    }

    /// Connects to a node.
    #[track_caller]
    pub fn client(&self, number: usize) -> Client {
        self.node(number).client()
    }

    /// Runs the command in `line` on a node and returns the reply.
    ///
    /// # Panics
    /// If the node does not reply.
    #[track_caller]
    pub fn call(&self, number: usize, line: &str) -> Value {
        self.try_call(number, line)
            .unwrap_or_else(|error| panic!("{error}\n{}", self.logs()))
    }

    /// Like `call`, but returns I/O failures as `Err`. Error replies are `Ok`.
    pub fn try_call(&self, number: usize, line: &str) -> Result<Value, String> {
        let describe = |error: &dyn std::fmt::Display| format!("node {number}: {line}: {error}");
        let running = self.nodes[number].process.as_ref();
        let running = running.ok_or_else(|| describe(&"not running"))?;
        let client = Client::connect(running.address());
        let reply = client.map_err(|error| describe(&error))?.line(line);
        reply.map_err(|error| describe(&error))
    }

    /// Runs a command that must succeed.
    ///
    /// # Panics
    /// On an error reply.
    #[track_caller]
    pub fn call_ok(&self, number: usize, line: &str) -> Value {
        let reply = self.call(number, line);
        assert!(
            !reply.is_error(),
            "node {number}: {line}: {reply:?}\n{}",
            self.logs()
        );
        reply
    }

    /// Returns a node's ID.
    #[track_caller]
    pub fn id(&self, number: usize) -> String {
        match self.plan.mode {
            ClusterMode::Cluster => {
                let id = self.call_ok(number, "CLUSTER MYID").text();
                id.expect("node ID is a string")
            }
            ClusterMode::Group => self.group_field(number, "group_node_id"),
        }
    }

    /// Returns a node's slot migration markers, such as `[3300->-id]`.
    ///
    /// # Panics
    /// If CLUSTER NODES fails or cannot be parsed.
    #[track_caller]
    pub fn open_slots(&self, number: usize) -> Vec<String> {
        let nodes = self.call_ok(number, "CLUSTER NODES");
        let report = topology::parse(&nodes);
        report.unwrap_or_else(|error| panic!("{error}")).open_slots
    }

    /// Returns the client port and the bus port that a node announces.
    fn announced_ports(&self, number: usize) -> (u16, u16) {
        let node = &self.nodes[number];
        let bus_port = node
            .proxies
            .as_ref()
            .map_or(node.bus_port, NodeProxies::bus_port);
        (self.address(number).port(), bus_port)
    }

    /// Returns a `cluster-seeds` value that lists all nodes.
    pub fn seeds(&self) -> String {
        let ports = (0..self.count()).map(|number| self.announced_ports(number));
        let seeds = ports.map(|(port, bus_port)| format!("127.0.0.1:{port}@{bus_port}"));
        seeds.collect::<Vec<_>>().join(",")
    }

    /// Introduces node `number` to node `other`.
    #[track_caller]
    pub fn meet(&self, number: usize, other: usize) {
        let (port, bus_port) = self.announced_ports(other);
        let line = match self.plan.mode {
            ClusterMode::Cluster => format!("CLUSTER MEET 127.0.0.1 {port} {bus_port}"),
            ClusterMode::Group => {
                format!("CONFIG SET cluster-seeds 127.0.0.1:{port}@{bus_port}")
            }
        };
        self.call_ok(number, &line);
    }

    /// Returns a field of a node's INFO replication, or an empty string if it is unavailable.
    pub fn group_field(&self, number: usize, name: &str) -> String {
        let info = self.try_call(number, "INFO replication").ok();
        let info = info.and_then(|info| info.text()).unwrap_or_default();
        info_field(&info, name).unwrap_or_default().to_owned()
    }

    /// Permits ERROR and WARN lines that contain `text`.
    pub fn allow_warning(&mut self, text: &str) {
        self.allowed_warnings.push(specific_warning(text));
    }

    /// Permits every line that contains `text`, which may be a log level. Only for tools that overload or crash nodes.
    pub(crate) fn allow_any_line(&mut self, text: &str) {
        self.allowed_warnings.push(text.to_owned());
    }

    /// Returns the logs of all nodes, for failure messages.
    pub fn logs(&self) -> String {
        let log = |(number, node): (usize, &Node)| {
            let contents = std::fs::read(node.dir.path("log")).unwrap_or_default();
            let state = if node.process.is_some() {
                "runs"
            } else {
                "dead"
            };
            format!(
                "--- node {number} (port {}, {state}):\n{}",
                node.port,
                String::from_utf8_lossy(&contents)
            )
        };
        self.nodes.iter().enumerate().map(log).collect()
    }

    fn unexpected_warnings(&self) -> Vec<String> {
        let of_node = |(number, node): (usize, &Node)| {
            let contents = std::fs::read(node.dir.path("log")).unwrap_or_default();
            let mut allowed = self.allowed_warnings.clone();
            if node.was_killed {
                allowed.push("The AOF ends with an incomplete command".to_owned());
            }
            let found = unexpected_warnings(&String::from_utf8_lossy(&contents), &allowed);
            let named = move |line: String| format!("node {number}: {line}");
            found.into_iter().map(named).collect::<Vec<_>>()
        };
        self.nodes.iter().enumerate().flat_map(of_node).collect()
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        assert_no_warnings(&self.unexpected_warnings(), "the node logs");
    }
}
