//! Starts and controls server processes.

use std::ffi::{OsStr, OsString};
use std::fmt;
use std::fs::{self};
use std::io::{self, Write};
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use almandine_probe::{NodeProcess, free_port};

use super::directory::{Directory, fresh_dir};
use super::spawn::spawn;
use super::{build, fast_settings, wait_for, wait_until};
use crate::golden::{Files, write_tree};
use crate::resp::{Client, Protocol, Value, info_field};
use crate::sys;

/// Time allowed until a new server replies to PING.
const START_TIMEOUT: Duration = Duration::from_secs(120);
/// Time allowed for a server to exit after SIGTERM.
const STOP_TIMEOUT: Duration = Duration::from_secs(20);
/// Another process may take the free port that we found before the server binds it.
const START_ATTEMPTS: u32 = 5;

/// Environment variables that apply to every node that tests start.
const INHERITED_VARIABLES: [&str; 7] = [
    "ALMANDINE_IO_URING",
    "ALMANDINE_COMMAND_THREADS",
    "ALMANDINE_TIER_DIR",
    "ALMANDINE_TIER_SPILL_ALL",
    "ALMANDINE_VALUE_COMPRESSION",
    PLACEMENT_VARIABLE,
    "RUST_LOG",
];
/// Set to 0 to distribute connections evenly over all threads.
const PLACEMENT_VARIABLE: &str = "ALMANDINE_THREAD_BUSY_LIMIT";

/// A server program.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Server {
    /// Our node, as built from this checkout.
    Almandine,
    /// Another build of our node.
    AlmandineAt(PathBuf),
    /// Redis or a compatible server. A bare name is looked up in PATH.
    Reference(PathBuf),
}

impl Server {
    /// Classifies the binary at `path` as Almandine or a reference server by its file name.
    pub fn at(path: impl Into<PathBuf>) -> Server {
        let path = path.into();
        match path.file_name().and_then(OsStr::to_str) {
            Some("almandine") => Server::AlmandineAt(path),
            _ => Server::Reference(path),
        }
    }

    pub(super) fn program(&self) -> &Path {
        match self {
            Server::Almandine => build::almandine(),
            Server::AlmandineAt(path) | Server::Reference(path) => path,
        }
    }

    fn is_ours(&self) -> bool {
        !matches!(self, Server::Reference(_))
    }
}

/// Options for starting a server.
#[derive(Debug, Clone)]
pub struct ServerBuilder {
    server: Server,
    args: Vec<OsString>,
    cpu: Option<usize>,
    dir: Option<PathBuf>,
    file_limit: Option<u64>,
    is_service: bool,
    lacks_io_uring: bool,
    production_thread_placement: bool,
    port: Option<u16>,
    config_file: Option<PathBuf>,
    files: Files,
    environment: Vec<(String, String)>,
    input: Option<String>,
    has_test_settings: bool,
    has_own_defaults: bool,
}

impl ServerBuilder {
    /// Returns default options: a free port and a temporary directory.
    pub fn new(server: Server) -> ServerBuilder {
        ServerBuilder {
            server,
            args: Vec::new(),
            cpu: None,
            dir: None,
            file_limit: None,
            is_service: false,
            lacks_io_uring: false,
            production_thread_placement: false,
            port: None,
            config_file: None,
            files: Files::new(),
            environment: Vec::new(),
            input: None,
            has_test_settings: true,
            has_own_defaults: false,
        }
    }

    /// Replaces the server binary.
    pub fn server(mut self, server: Server) -> ServerBuilder {
        self.server = server;
        self
    }

    /// Uses a fixed port.
    pub fn port(mut self, port: u16) -> ServerBuilder {
        self.port = Some(port);
        self
    }

    /// Assigns connections to threads as in production even if the arguments set a number of threads. Otherwise such a
    /// node distributes them evenly, because a test's load is too light to bring a second thread into use.
    pub fn production_thread_placement(mut self) -> ServerBuilder {
        self.production_thread_placement = true;
        self
    }

    /// Passes a config file, which the server may rewrite. Command-line arguments take precedence.
    pub fn config_file(mut self, path: PathBuf) -> ServerBuilder {
        self.config_file = Some(path);
        self
    }

    /// Adds command line arguments.
    pub fn args<A: Into<OsString>>(mut self, args: impl IntoIterator<Item = A>) -> ServerBuilder {
        self.args.extend(args.into_iter().map(Into::into));
        self
    }

    /// Uses `dir`, which is kept after the server exits.
    pub fn dir(mut self, dir: &Directory) -> ServerBuilder {
        self.dir = Some(dir.0.clone());
        self
    }

    /// Puts files into the server's directory before its first start.
    pub fn files(mut self, files: Files) -> ServerBuilder {
        self.files = files;
        self
    }

    /// Sets environment variables.
    pub fn environment(mut self, variables: &[(&str, &str)]) -> ServerBuilder {
        let variables = variables
            .iter()
            .map(|&(name, value)| (name.into(), value.into()));
        self.environment.extend(variables);
        self
    }

    /// Passes a short text on stdin.
    pub fn input(mut self, text: &str) -> ServerBuilder {
        self.input = Some(text.to_owned());
        self
    }

    /// Passes no flag but the port and the directory, for tests of the configuration itself. Other servers allow
    /// DEBUG, save no snapshots, and take some variables from the test's environment.
    pub fn without_test_settings(mut self) -> ServerBuilder {
        self.has_test_settings = false;
        self
    }

    /// Leaves persistence and acknowledgements to the product's defaults. Other nodes get `fast_settings.rs`.
    pub fn own_defaults(mut self) -> ServerBuilder {
        self.has_own_defaults = true;
        self
    }

    /// Pins all threads of the server to `cpu`.
    pub fn cpu(mut self, cpu: Option<usize>) -> ServerBuilder {
        self.cpu = cpu;
        self
    }

    /// Limits the size of the server's files; see [`sys::limit_files`].
    pub fn file_limit(mut self, bytes: u64) -> ServerBuilder {
        self.file_limit = Some(bytes);
        self
    }

    /// Starts the server with a seccomp filter like that of the packaged systemd unit; see [`sys::confine_as_service`].
    pub fn as_service(mut self) -> ServerBuilder {
        self.is_service = true;
        self
    }

    /// Runs the server as on a host that forbids io_uring.
    pub fn without_io_uring(mut self) -> ServerBuilder {
        self.lacks_io_uring = true;
        self
    }

    /// Starts the server and waits until it replies to PING.
    pub fn run(self) -> Result<ServerProcess, StartError> {
        for attempt in 1.. {
            match self.attempt() {
                Err(StartError::Exited { log, .. })
                    if attempt < START_ATTEMPTS
                        && self.port.is_none()
                        && log.contains("in use") => {}
                done => return done,
            }
        }
        unreachable!("the last attempt returns")
    }

    fn attempt(&self) -> Result<ServerProcess, StartError> {
        let dir = match &self.dir {
            Some(dir) => dir.clone(),
            None => fresh_dir()?,
        };
        write_tree(&dir, &self.files);
        let port = self.port.map_or_else(free_port, Ok)?;
        self.attempt_in(dir, port)
    }

    fn fast_variables(&self) -> Vec<(String, &'static str)> {
        if self.has_own_defaults {
            return Vec::new();
        }
        let file = self.config_file.iter().flat_map(fs::read);
        let file = file.map(|bytes| String::from_utf8_lossy(&bytes).into_owned());
        let args = self.args.iter().map(|it| it.to_string_lossy().into_owned());
        let variables = self.environment.iter().map(|it| it.0.clone());
        let given = Vec::from_iter(file.chain(args).chain(variables).chain(self.input.clone()));
        fast_settings::variables(&given.join(" "), self.server == Server::Almandine)
    }

    fn attempt_in(&self, dir: PathBuf, port: u16) -> Result<ServerProcess, StartError> {
        let log_path = dir.join("log");
        let inherited = if self.has_test_settings {
            &INHERITED_VARIABLES[..]
        } else {
            &[]
        };
        let mut command = NodeProcess::command(self.server.program(), inherited);
        NodeProcess::log_to(&mut command, &log_path)?;
        command
            .args(&self.config_file)
            .arg("--port")
            .arg(port.to_string())
            .arg("--dir")
            .arg(&dir)
            .envs(self.fast_variables())
            .envs(self.environment.iter().cloned())
            .current_dir(&dir)
            .stdin(Stdio::null());
        if let Some(text) = &self.input {
            let (reader, mut writer) = io::pipe()?;
            writer.write_all(text.as_bytes())?;
            command.stdin(reader);
        }
        if self.has_test_settings {
            command.args(["--enable-debug-command", "yes"]);
        }
        if self.has_test_settings && !self.has_own_defaults {
            command.args(["--save", ""]);
        }
        // A test that sets the number of threads needs them in use, whatever the environment says.
        let sets_threads = self.args.iter().any(|it| {
            ["--threads", "--command-threads", "--shards"]
                .iter()
                .any(|flag| it == flag)
        });
        if sets_threads && self.has_test_settings && !self.production_thread_placement {
            command.env(PLACEMENT_VARIABLE, "0");
        }
        if !self.server.is_ours() {
            command.args(["--daemonize", "no", "--bind", "127.0.0.1"]);
        }
        command.args(&self.args);
        if let Some(bytes) = self.file_limit {
            sys::limit_files(&mut command, bytes);
        }
        if self.is_service {
            command.env("INVOCATION_ID", "a-test");
            sys::confine_as_service(&mut command);
        }
        if self.lacks_io_uring {
            sys::deny_io_uring(&mut command);
        }
        let child = spawn(command, self.cpu).map_err(|error| StartError::Program {
            program: self.server.program().to_owned(),
            error,
        })?;
        let mut process = ServerProcess {
            builder: self.clone(),
            server: self.server.clone(),
            address: SocketAddr::from((Ipv4Addr::LOCALHOST, port)),
            child: NodeProcess(child),
            dir,
            keeps_dir: self.dir.is_some(),
            log_path,
        };
        process.wait_until_ready()?;
        Ok(process)
    }
}

/// Why a server could not be started.
#[derive(Debug)]
pub enum StartError {
    /// Setting up the directory or the port failed.
    Io(io::Error),
    /// The program cannot be run.
    Program { program: PathBuf, error: io::Error },
    /// The process exited during startup.
    Exited { status: ExitStatus, log: String },
    /// The process is running but does not reply.
    Unresponsive { log: String },
}

impl fmt::Display for StartError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            StartError::Io(error) => error.fmt(f),
            StartError::Program { program, error } => {
                write!(f, "cannot run {}: {error}", program.display())
            }
            StartError::Exited { status, log } => {
                write!(f, "exited during startup ({status}):\n{log}")
            }
            StartError::Unresponsive { log } => write!(f, "does not reply to PING:\n{log}"),
        }
    }
}

impl std::error::Error for StartError {}

impl From<io::Error> for StartError {
    fn from(error: io::Error) -> Self {
        StartError::Io(error)
    }
}

/// A server's product name and version, displayed like `redis-8.2`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Identity {
    /// `redis`, `valkey` or `almandine`.
    pub family: String,
    /// Major and minor version.
    pub version: (u32, u32),
    /// The modules that a reference server has loaded.
    pub modules: Vec<String>,
}

impl fmt::Display for Identity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}.{}", self.family, self.version.0, self.version.1)
    }
}

/// A running server. It is killed, and its directory removed, when this is dropped.
pub struct ServerProcess {
    builder: ServerBuilder,
    server: Server,
    address: SocketAddr,
    child: NodeProcess,
    dir: PathBuf,
    keeps_dir: bool,
    log_path: PathBuf,
}

impl ServerProcess {
    /// Returns the client address.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    pub fn dir(&self) -> &Path {
        &self.dir
    }

    pub fn pid(&self) -> u32 {
        self.child.0.id()
    }

    /// Returns the server's stdout and stderr.
    pub fn log(&self) -> String {
        let log = fs::read(&self.log_path).unwrap_or_default();
        String::from_utf8_lossy(&log).into_owned()
    }

    /// Opens a RESP2 connection.
    ///
    /// # Panics
    /// If the connection fails.
    pub fn client(&self) -> Client {
        self.client_with(Protocol::Resp2)
    }

    /// Opens a connection that uses `protocol`.
    ///
    /// # Panics
    /// If the connection fails.
    pub fn client_with(&self, protocol: Protocol) -> Client {
        Client::connect_with(self.address, protocol)
            .unwrap_or_else(|error| panic!("no connection to {:?}: {error}", self.server))
    }

    /// Returns the process's RSS in bytes.
    pub fn resident_bytes(&self) -> u64 {
        resident_bytes(self.pid()).expect("a running process has VmRSS")
    }

    /// How many files and sockets the process has open.
    pub fn open_files(&self) -> usize {
        let files = fs::read_dir(format!("/proc/{}/fd", self.pid()));
        files.expect("a running process has files").count()
    }

    /// Returns the voluntary context switches of all threads.
    pub fn context_switches(&self) -> u64 {
        let threads = fs::read_dir(format!("/proc/{}/task", self.pid()));
        let context_switches = |thread: fs::DirEntry| {
            let status = fs::read_to_string(thread.path().join("status")).ok()?;
            let mut lines = status.lines();
            let count = lines.find_map(|line| line.strip_prefix("voluntary_ctxt_switches:"))?;
            count.trim().parse::<u64>().ok()
        };
        let threads = threads.expect("a running process has threads");
        threads.flatten().filter_map(context_switches).sum()
    }

    /// Returns the server's family and version.
    pub fn identity(&self) -> Identity {
        self.identity_via(&mut self.client())
    }

    /// Like [`ServerProcess::identity`], over an existing connection such as an authenticated one.
    pub fn identity_via(&self, client: &mut Client) -> Identity {
        if self.server.is_ours() {
            let version = (0, 0);
            let family = "almandine".to_owned();
            return Identity {
                family,
                version,
                modules: Vec::new(),
            };
        }
        let info = client.call(&["INFO", "server", "modules"]);
        let info = info.ok().and_then(|info| info.text()).unwrap_or_default();
        let field = |name: &str| info_field(&info, name).map(str::to_owned);
        let (family, version) = match (field("valkey_version"), field("redis_version")) {
            (Some(version), _) => ("valkey", version),
            (None, Some(version)) => ("redis", version),
            (None, None) => ("unknown", String::new()),
        };
        let mut numbers = version.split('.').map(|part| part.parse().unwrap_or(0));
        let modules = info
            .lines()
            .filter_map(|line| line.strip_prefix("module:name=")?.split(',').next());
        Identity {
            modules: modules.map(str::to_owned).collect(),
            family: family.to_owned(),
            version: (numbers.next().unwrap_or(0), numbers.next().unwrap_or(0)),
        }
    }

    /// Returns the exit status, or `None` if the process is still running.
    pub fn exit_status(&mut self) -> Option<ExitStatus> {
        self.child.exit_status()
    }

    /// Waits for the process to exit. Returns `None` on timeout.
    pub fn wait_for_exit(&mut self) -> Option<ExitStatus> {
        wait_for(STOP_TIMEOUT, || self.exit_status())
    }

    /// Kills the process with SIGKILL and reaps it.
    pub fn kill(&mut self) {
        self.child.kill();
    }

    /// Suspends the process until [`ServerProcess::thaw`], and waits until all its threads have stopped.
    ///
    /// # Panics
    /// If it does not stop.
    pub fn freeze(&self) {
        self.signal(libc::SIGSTOP);
        let tasks = format!("/proc/{}/task", self.pid());
        let is_stopped = || {
            let mut tasks = fs::read_dir(&tasks).expect("a running process has threads");
            // The state follows the parenthesized name. A thread that has exited counts as stopped.
            tasks.all(|task| {
                let stat = task.and_then(|task| fs::read_to_string(task.path().join("stat")));
                stat.map_or(true, |stat| stat.contains(") T "))
            })
        };
        assert!(
            wait_until(STOP_TIMEOUT, is_stopped),
            "the process did not stop"
        );
    }

    /// Sends a signal to the process.
    pub fn signal(&self, signal: i32) {
        sys::signal(self.pid(), signal).expect("send a signal");
    }

    /// Resumes a frozen process.
    pub fn thaw(&self) {
        self.signal(libc::SIGCONT);
    }

    /// Kills and restarts the process with the same directory, address and arguments, plus `extra_args`.
    ///
    /// # Panics
    /// If it does not start.
    pub fn restart(&mut self, extra_args: &[&str]) {
        self.kill();
        let builder = self.builder.clone().args(extra_args);
        let dir = std::mem::take(&mut self.dir);
        let restarted = builder.attempt_in(dir, self.address.port());
        *self = restarted.unwrap_or_else(|error| panic!("server failed to restart: {error}"));
    }

    fn wait_until_ready(&mut self) -> Result<(), StartError> {
        let state = wait_for(START_TIMEOUT, || match self.exit_status() {
            Some(status) => Some(Err(status)),
            None => self.responds_to_ping().then_some(Ok(())),
        });
        let log = || self.log();
        match state {
            Some(Ok(())) => Ok(()),
            Some(Err(status)) => Err(StartError::Exited { status, log: log() }),
            None => Err(StartError::Unresponsive { log: log() }),
        }
    }

    fn responds_to_ping(&self) -> bool {
        let Ok(mut client) = Client::connect(self.address) else {
            return false;
        };
        client.timeout(Duration::from_secs(1));
        match client.call(&["PING"]) {
            Ok(Value::Simple(_)) => true,
            // Such a server may log elsewhere, and its user may not be allowed to run PING.
            Ok(Value::Error(text)) if !self.builder.has_test_settings => {
                !text.starts_with(b"LOADING")
            }
            // NOAUTH takes precedence over LOADING, so only the log shows whether loading has finished.
            Ok(Value::Error(text)) if text.starts_with(b"NOAUTH") => {
                self.log().contains("Ready to accept connections")
            }
            _ => false,
        }
    }
}

impl Drop for ServerProcess {
    fn drop(&mut self) {
        self.kill();
        // Best effort: `cargo clean` removes any leftovers. `dir` is empty if `restart` moved it to the new process.
        if !self.keeps_dir && !self.dir.as_os_str().is_empty() {
            let _ = fs::remove_dir_all(&self.dir);
        }
    }
}

/// Returns a process's RSS in bytes, or `None` if it has exited.
pub fn resident_bytes(pid: u32) -> Option<u64> {
    let status = fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
    let line = status
        .lines()
        .find_map(|line| line.strip_prefix("VmRSS:"))?;
    let kilobytes: u64 = line.split_whitespace().next()?.parse().ok()?;
    Some(kilobytes * 1024)
}

pub(super) fn find_in_path(name: &str) -> Option<PathBuf> {
    let path = std::env::var_os("PATH")?;
    std::env::split_paths(&path)
        .map(|dir| dir.join(name))
        .find(|candidate| candidate.is_file())
}
