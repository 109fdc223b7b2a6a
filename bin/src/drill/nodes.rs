//! Node child processes. They exit with their parent, even if it is killed.

use std::fs::{self};
use std::io::{self, Read};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{self, Command, Stdio};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::Duration;

use almandine_platform::process::start_in_new_group;
use almandine_probe::{Client, NodeProcess, Value, free_port, wait_for};

use super::CHILD_NODE;

/// Time allowed for a new node to reply to PING.
const START_TIMEOUT: Duration = Duration::from_secs(30);
/// Another process may take a free port before the node does.
const START_ATTEMPTS: usize = 5;
/// Appears in the last log line of a node that failed to bind.
const PORT_TAKEN: &str = "Failed listening";

/// The running child processes.
#[derive(Debug, Clone, Default)]
pub(crate) struct Processes(Arc<Mutex<Vec<NodeProcess>>>);

impl Processes {
    fn lock(&self) -> MutexGuard<'_, Vec<NodeProcess>> {
        // Each mutation is a single call, so a poisoned list is still consistent.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Kills all children. No new child can be spawned while the returned guard is held.
    pub(crate) fn kill_all(&self) -> MutexGuard<'_, Vec<NodeProcess>> {
        let mut children = self.lock();
        children.clear();
        children
    }

    /// Spawns a child and returns its PID.
    pub(crate) fn start(&self, command: &mut Command) -> io::Result<u32> {
        let mut children = self.lock();
        let child = command.spawn()?;
        let pid = child.id();
        children.push(NodeProcess(child));
        Ok(pid)
    }

    fn kill(&self, pid: u32) {
        self.lock().retain(|child| child.0.id() != pid);
    }

    pub(crate) fn has_exited(&self, pid: u32) -> bool {
        let mut children = self.lock();
        let child = children.iter_mut().find(|child| child.0.id() == pid);
        child.is_none_or(|child| child.exit_status().is_some())
    }
}

/// Makes this child node exit when its parent does, which it detects as EOF on stdin.
pub(crate) fn exit_with_parent() {
    thread::spawn(|| {
        // The parent never writes, so this blocks until EOF.
        let _ = io::stdin().read(&mut [0]);
        process::exit(1);
    });
}

/// Builds the command for a local child node with its files in `dir`. The caller adds the cluster or group flags.
pub(crate) fn node_command(
    dir: &Path,
    port: u16,
    bus_port: u16,
    endpoint_port: u16,
) -> io::Result<Command> {
    let mut command = NodeProcess::command(std::env::current_exe()?, &[]);
    NodeProcess::log_to(&mut command, &dir.join("output"))?;
    // A separate process group makes Ctrl-C reach only the parent, which stops the nodes.
    command
        .args(CHILD_NODE)
        .arg("--dir")
        .arg(dir)
        .args(["--port", &port.to_string()])
        .args(["--cluster-port", &bus_port.to_string()])
        .args(["--endpoint-port", &endpoint_port.to_string()])
        .args(["--bind", "127.0.0.1"])
        .args(["--logfile", "log"])
        .args(["--enable-debug-command", "local"])
        .stdin(Stdio::piped());
    start_in_new_group(&mut command);
    Ok(command)
}

/// Returns the last message of a node that [`node_command`] started in `dir`.
pub(crate) fn last_log_line(dir: &Path) -> String {
    let logs = ["output", "log"].map(|name| fs::read_to_string(dir.join(name)).unwrap_or_default());
    let lines = logs.iter().flat_map(|text| text.lines());
    lines.last().unwrap_or("no output").to_owned()
}

/// Distinguishes data nodes from witnesses, which only vote.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum NodeRole {
    Data,
    Witness,
}

/// A node. Its directory and ports are reused across restarts.
#[derive(Debug)]
struct Node {
    name: String,
    role: NodeRole,
    region: Option<&'static str>,
    dir: PathBuf,
    port: u16,
    bus_port: u16,
    endpoint_port: u16,
    process: Option<u32>,
}

/// The nodes of a scenario, addressed by index.
#[derive(Debug)]
pub(super) struct Nodes {
    dir: PathBuf,
    processes: Processes,
    args: &'static [&'static str],
    nodes: Vec<Node>,
}

impl Nodes {
    /// Creates an empty set whose node directories will be under `dir`.
    pub(super) fn new(dir: &Path, processes: &Processes, args: &'static [&'static str]) -> Self {
        Nodes {
            args,
            dir: dir.to_owned(),
            processes: processes.clone(),
            nodes: Vec::new(),
        }
    }

    /// Adds and starts a node.
    pub(super) fn add(
        &mut self,
        name: &str,
        role: NodeRole,
        region: Option<&'static str>,
    ) -> Result<(), String> {
        let index = self.nodes.len();
        let dir = self.dir.join(name);
        fs::create_dir_all(&dir).map_err(|error| format!("{}: {error}", dir.display()))?;
        let port = || free_port().map_err(|error| format!("cannot find a free port: {error}"));
        self.nodes.push(Node {
            name: name.to_owned(),
            role,
            region,
            dir,
            port: port()?,
            bus_port: port()?,
            endpoint_port: port()?,
            process: None,
        });
        for _ in 1..START_ATTEMPTS {
            match self.start(index) {
                Err(reason) if reason.contains(PORT_TAKEN) => {
                    self.nodes[index].port = port()?;
                    self.nodes[index].bus_port = port()?;
                    self.nodes[index].endpoint_port = port()?;
                }
                started => return started,
            }
        }
        self.start(index)
    }

    /// Starts a stopped node and waits until it replies to PING.
    pub(super) fn start(&mut self, index: usize) -> Result<(), String> {
        let pid = self.spawn(index).map_err(|error| {
            let name = &self.nodes[index].name;
            format!("cannot start {name}: {error}")
        })?;
        self.nodes[index].process = Some(pid);
        let started = wait_for(START_TIMEOUT, || match self.processes.has_exited(pid) {
            true => Some(false),
            false => self.responds_to_ping(index).then_some(true),
        });
        let name = &self.nodes[index].name;
        match started {
            Some(true) => Ok(()),
            Some(false) => Err(format!(
                "{name} exited during startup: {}",
                last_log_line(&self.nodes[index].dir)
            )),
            None => Err(format!(
                "{name} is not responding: {}",
                last_log_line(&self.nodes[index].dir)
            )),
        }
    }

    fn spawn(&self, index: usize) -> io::Result<u32> {
        let node = &self.nodes[index];
        let mut command = node_command(&node.dir, node.port, node.bus_port, node.endpoint_port)?;
        command.args(["--cluster-enabled", "yes"]).args(self.args);
        if let Some(region) = node.region {
            command.args(["--region", region]);
        }
        if node.role == NodeRole::Witness {
            command.args(["--witness", "yes"]);
        }
        self.processes.start(&mut command)
    }

    fn responds_to_ping(&self, index: usize) -> bool {
        matches!(self.call(index, &["PING"]), Ok(Value::Simple(_)))
    }

    /// Kills a node with SIGKILL.
    pub(super) fn kill(&mut self, index: usize) {
        if let Some(pid) = self.nodes[index].process.take() {
            self.processes.kill(pid);
        }
    }

    pub(super) fn name(&self, index: usize) -> &str {
        &self.nodes[index].name
    }

    pub(super) fn region(&self, index: usize) -> Option<&'static str> {
        self.nodes[index].region
    }

    /// Returns a node's client address.
    pub(super) fn address(&self, index: usize) -> SocketAddr {
        SocketAddr::from(([127, 0, 0, 1], self.nodes[index].port))
    }

    pub(super) fn endpoint(&self, index: usize) -> SocketAddr {
        SocketAddr::from(([127, 0, 0, 1], self.nodes[index].endpoint_port))
    }

    /// Returns `None` after a kill.
    pub(super) fn pid(&self, index: usize) -> Option<u32> {
        self.nodes[index].process
    }

    /// Returns a node's cluster bus port.
    pub(super) fn bus_port(&self, index: usize) -> u16 {
        self.nodes[index].bus_port
    }

    /// Returns the indexes of all nodes except witnesses.
    pub(super) fn data_nodes(&self) -> impl Iterator<Item = usize> + use<'_> {
        let indexed = self.nodes.iter().enumerate();
        let data_nodes = indexed.filter(|(_, node)| node.role == NodeRole::Data);
        data_nodes.map(|(index, _)| index)
    }

    pub(super) fn count(&self) -> usize {
        self.nodes.len()
    }

    /// Opens a new connection to a node.
    pub(super) fn client(&self, index: usize) -> Result<Client, String> {
        let client = Client::connect(self.address(index));
        client.map_err(|error| format!("{}: {error}", self.name(index)))
    }

    /// Runs a command on a node, converting an error reply to `Err`.
    pub(super) fn call(&self, index: usize, args: &[&str]) -> Result<Value, String> {
        let name = self.name(index);
        let failed = |reason: &str| format!("{name}: {}: {reason}", args.join(" "));
        let reply = self.client(index)?.call(args);
        match reply.map_err(|error| failed(&error.to_string()))? {
            Value::Error(reason) => Err(failed(&String::from_utf8_lossy(&reason))),
            reply => Ok(reply),
        }
    }
}
