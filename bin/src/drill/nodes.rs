//! Node child processes. They exit with their parent, even if it is killed.

use std::ffi::OsString;
use std::fs::{self, File};
use std::io::{self, Read};
use std::net::SocketAddr;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{self, Child, Command, Stdio};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::Duration;

use almandine_probe::{Client, Value, free_port, wait_for};

use super::{NAME, NODE};

/// Time allowed for a new node to reply to PING.
const START_MAX: Duration = Duration::from_secs(30);
/// Another process may take a free port before the node does.
const START_ATTEMPTS: usize = 5;
/// Appears in the last log line of a node that failed to bind.
const PORT_TAKEN: &str = "in use";

/// The running child processes.
#[derive(Debug, Clone, Default)]
pub(crate) struct Processes(Arc<Mutex<Vec<Child>>>);

impl Processes {
    fn lock(&self) -> MutexGuard<'_, Vec<Child>> {
        // Each mutation is a single call, so a poisoned list is still consistent.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Kills all children. No new child can be spawned while the returned guard is held.
    pub(crate) fn end(&self) -> MutexGuard<'_, Vec<Child>> {
        let mut children = self.lock();
        children.drain(..).for_each(kill);
        children
    }

    /// Spawns a child and returns its PID.
    pub(crate) fn start(&self, command: &mut Command) -> io::Result<u32> {
        let mut children = self.lock();
        let child = command.spawn()?;
        let id = child.id();
        children.push(child);
        Ok(id)
    }

    fn kill(&self, id: u32) {
        let mut children = self.lock();
        if let Some(index) = children.iter().position(|child| child.id() == id) {
            kill(children.swap_remove(index));
        }
    }

    /// Returns whether any child has exited unexpectedly.
    pub(crate) fn has_any_ended(&self) -> bool {
        let mut children = self.lock();
        let mut children = children.iter_mut();
        children.any(|child| matches!(child.try_wait(), Ok(Some(_))))
    }

    fn has_ended(&self, id: u32) -> bool {
        let mut children = self.lock();
        let child = children.iter_mut().find(|child| child.id() == id);
        child.is_none_or(|child| matches!(child.try_wait(), Ok(Some(_))))
    }
}

/// Sends SIGKILL and reaps the child.
fn kill(mut child: Child) {
    // The child may have exited already.
    let _ = child.kill();
    let _ = child.wait();
}

/// Makes this child node exit when its parent does, which it detects as EOF on stdin.
pub(crate) fn end_with_drill() {
    thread::spawn(|| {
        // The parent never writes, so this blocks until EOF.
        let _ = io::stdin().read(&mut [0]);
        process::exit(1);
    });
}

/// Builds the command for a local child node with its files in `dir`. The caller adds the cluster or group flags.
pub(crate) fn node_command(dir: &Path, port: u16, bus_port: u16) -> io::Result<Command> {
    let output = File::options()
        .create(true)
        .append(true)
        .open(dir.join("output"))?;
    let mut command = Command::new(std::env::current_exe()?);
    // Ignore configuration from the environment. A separate process group makes Ctrl-C reach only the parent, which
    // stops the nodes.
    let foreign = std::env::vars_os().map(|(name, _)| name);
    let is_foreign = |name: &OsString| {
        let name = name.to_string_lossy();
        name.starts_with("ALMANDINE_") || name == "RUST_LOG"
    };
    foreign.filter(is_foreign).for_each(|name| {
        command.env_remove(name);
    });
    command
        .args([NAME, NODE, "--dir"])
        .arg(dir)
        .args(["--port", &port.to_string()])
        .args(["--cluster-port", &bus_port.to_string()])
        .args(["--bind", "127.0.0.1"])
        .args(["--logfile", "log", "--save", "", "--appendonly", "yes"])
        .args(["--enable-debug-command", "local"])
        .stdin(Stdio::piped())
        .stdout(output.try_clone()?)
        .stderr(output)
        .process_group(0);
    Ok(command)
}

/// Distinguishes data nodes from witnesses.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum NodeRole {
    Data,
    Witness,
}

/// A node. Its directory and ports are reused across restarts.
#[derive(Debug)]
struct Node {
    name: String,
    duty: NodeRole,
    dir: PathBuf,
    port: u16,
    bus_port: u16,
    process: Option<u32>,
}

/// The nodes of a scenario, addressed by index.
#[derive(Debug)]
pub(super) struct Nodes {
    dir: PathBuf,
    processes: Processes,
    nodes: Vec<Node>,
}

impl Nodes {
    /// Creates an empty set whose node directories will be under `dir`.
    pub(super) fn new(dir: &Path, processes: &Processes) -> Self {
        Nodes {
            dir: dir.to_owned(),
            processes: processes.clone(),
            nodes: Vec::new(),
        }
    }

    /// Adds and starts a node.
    pub(super) fn add(&mut self, name: &str, duty: NodeRole) -> Result<(), String> {
        let number = self.nodes.len();
        let dir = self.dir.join(name);
        fs::create_dir_all(&dir).map_err(|error| format!("{}: {error}", dir.display()))?;
        let port = || free_port().map_err(|error| format!("no port is free: {error}"));
        self.nodes.push(Node {
            name: name.to_owned(),
            duty,
            dir,
            port: port()?,
            bus_port: port()?,
            process: None,
        });
        for _ in 1..START_ATTEMPTS {
            match self.start(number) {
                Err(reason) if reason.contains(PORT_TAKEN) => {
                    self.nodes[number].port = port()?;
                    self.nodes[number].bus_port = port()?;
                }
                started => return started,
            }
        }
        self.start(number)
    }

    /// Starts a stopped node and waits until it replies to PING.
    pub(super) fn start(&mut self, number: usize) -> Result<(), String> {
        let id = self.spawn(number).map_err(|error| {
            let name = &self.nodes[number].name;
            format!("{name} cannot be started: {error}")
        })?;
        self.nodes[number].process = Some(id);
        let started = wait_for(START_MAX, || match self.processes.has_ended(id) {
            true => Some(false),
            false => self.answers(number).then_some(true),
        });
        let name = &self.nodes[number].name;
        match started {
            Some(true) => Ok(()),
            Some(false) => Err(format!(
                "{name} has ended at once: {}",
                self.last_line(number)
            )),
            None => Err(format!(
                "{name} does not answer: {}",
                self.last_line(number)
            )),
        }
    }

    fn spawn(&self, number: usize) -> io::Result<u32> {
        let node = &self.nodes[number];
        let mut command = node_command(&node.dir, node.port, node.bus_port)?;
        command.args(["--cluster-enabled", "yes"]);
        if node.duty == NodeRole::Witness {
            command.args(["--witness", "yes"]);
        }
        self.processes.start(&mut command)
    }

    fn answers(&self, number: usize) -> bool {
        matches!(self.ask(number, &["PING"]), Ok(Value::Simple(_)))
    }

    fn last_line(&self, number: usize) -> String {
        let dir = &self.nodes[number].dir;
        let said =
            ["output", "log"].map(|name| fs::read_to_string(dir.join(name)).unwrap_or_default());
        let lines = said.iter().flat_map(|text| text.lines());
        lines.last().unwrap_or("it has said nothing").to_owned()
    }

    /// Kills a node with SIGKILL.
    pub(super) fn kill(&mut self, number: usize) {
        if let Some(id) = self.nodes[number].process.take() {
            self.processes.kill(id);
        }
    }

    pub(super) fn name(&self, number: usize) -> &str {
        &self.nodes[number].name
    }

    /// Returns a node's client address.
    pub(super) fn address(&self, number: usize) -> SocketAddr {
        SocketAddr::from(([127, 0, 0, 1], self.nodes[number].port))
    }

    /// Returns a node's cluster bus port.
    pub(super) fn bus_port(&self, number: usize) -> u16 {
        self.nodes[number].bus_port
    }

    /// Returns the indexes of all nodes except witnesses.
    pub(super) fn with_data(&self) -> impl Iterator<Item = usize> + use<'_> {
        let numbered = self.nodes.iter().enumerate();
        let with_data = numbered.filter(|(_, node)| node.duty == NodeRole::Data);
        with_data.map(|(number, _)| number)
    }

    pub(super) fn count(&self) -> usize {
        self.nodes.len()
    }

    /// Opens a new connection to a node.
    pub(super) fn client(&self, number: usize) -> Result<Client, String> {
        let client = Client::connect(self.address(number));
        client.map_err(|error| format!("{}: {error}", self.name(number)))
    }

    /// Runs a command on a node, converting an error reply to `Err`.
    pub(super) fn ask(&self, number: usize, words: &[&str]) -> Result<Value, String> {
        let name = self.name(number);
        let failed = |reason: &str| format!("{name}: {}: {reason}", words.join(" "));
        let answer = self.client(number)?.call(words);
        match answer.map_err(|error| failed(&error.to_string()))? {
            Value::Error(reason) => Err(failed(&String::from_utf8_lossy(&reason))),
            answer => Ok(answer),
        }
    }
}
