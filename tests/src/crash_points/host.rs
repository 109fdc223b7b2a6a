//! A directory and the process that runs in it. A thread sees each system call that writes to a file or a socket before
//! it takes effect, so the product needs no hooks, and the files of sled are covered too.

use std::collections::HashSet;
use std::fs::{self, File};
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use almandine_probe::free_port;

use super::disk::{Disk, Names, is_ignored};
use super::steps::{Sent, Tripwire, file_label, message_label};
use crate::process::{Directory, build, spawn};
use crate::resp::{Client, Value, info_field};
use crate::sys::intercept::{self, Call, Effect, Interceptor, Scope};

/// The most bytes of a message that are read to name it.
const MESSAGE_MAX: usize = 256 << 10;
const REPLY_TIMEOUT: Duration = Duration::from_secs(20);

pub(super) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

pub(super) struct Host {
    pub(super) port: u16,
    pub(super) bus_port: u16,
    pub(super) args: Vec<String>,
    watcher: Watcher,
    process: Option<(Child, Option<JoinHandle<()>>)>,
    /// The parent of the working directory, with the log.
    home: Directory,
}

/// The state that the intercepting thread shares with the harness.
#[derive(Clone)]
struct Watcher {
    index: usize,
    tripwire: Arc<Mutex<Tripwire>>,
    state: Arc<Mutex<State>>,
}

struct State {
    /// Names the host in labels by its part in the operation.
    role: &'static str,
    dir: PathBuf,
    disk: Disk,
    has_renamed: bool,
    /// Whether the next fsync of the directory is for `nodes.conf`.
    has_replaced_view: bool,
    /// The label of the last write to a file. Further writes before any other file operation are the same step.
    last_write: Option<String>,
    /// A connection that sends this text silently loses it and everything after it.
    lost_text: Option<&'static str>,
    losing: HashSet<u64>,
}

pub(super) fn can_intercept() -> bool {
    let mut command = Command::new("sleep");
    intercept::prepare(command.arg("60"), Scope::Files);
    spawn(command, None).is_ok_and(|mut child| {
        let is_attached = Interceptor::attach(child.id()).is_ok();
        child.kill().and_then(|()| child.wait()).is_ok() && is_attached
    })
}

impl Host {
    pub(super) fn new(
        index: usize,
        role: &'static str,
        tripwire: Arc<Mutex<Tripwire>>,
    ) -> io::Result<Host> {
        let home = Directory::new();
        let dir = home.path("data");
        fs::create_dir(&dir)?;
        // A sparse file saves each member from filling its reserve.
        File::create(dir.join("nodes.db.ballast"))?.set_len(64 << 20)?;
        let state = State {
            role,
            disk: Disk::new(dir.clone()),
            dir,
            has_renamed: false,
            has_replaced_view: false,
            last_write: None,
            lost_text: None,
            losing: HashSet::new(),
        };
        let state = Arc::new(Mutex::new(state));
        Ok(Host {
            port: free_port()?,
            bus_port: free_port()?,
            args: Vec::new(),
            watcher: Watcher {
                index,
                tripwire,
                state,
            },
            process: None,
            home,
        })
    }

    pub(super) fn path(&self, name: &str) -> PathBuf {
        self.home.path("data").join(name)
    }

    pub(super) fn address(&self) -> SocketAddr {
        SocketAddr::from((Ipv4Addr::LOCALHOST, self.port))
    }

    pub(super) fn add_args(&mut self, args: &[&str]) {
        self.args.extend(args.iter().map(|it| (*it).to_owned()));
    }

    /// Starts the binary with `args`, without waiting for it.
    pub(super) fn start(&mut self) -> Result<(), String> {
        self.kill();
        self.try_start()
            .map_err(|error| format!("cannot start a process: {error}"))
    }

    fn try_start(&mut self) -> io::Result<()> {
        let log = File::options()
            .create(true)
            .append(true)
            .open(self.home.path("log"))?;
        let mut command = Command::new(build::almandine());
        command
            .args(&self.args)
            .current_dir(self.path(""))
            .env_clear();
        command
            .stdin(Stdio::null())
            .stdout(log.try_clone()?)
            .stderr(log);
        let mut tripwire = lock(&self.watcher.tripwire);
        if !tripwire.crashed.is_empty() {
            return Ok(());
        }
        if let Some(scope) = tripwire.scope {
            intercept::prepare(&mut command, scope);
        }
        let child = spawn(command, None)?;
        tripwire.processes.insert(self.watcher.index, child.id());
        let thread = tripwire.scope.map(|_| self.watch(child.id()));
        let (_, watching) = self.process.insert((child, None));
        *watching = thread.transpose()?;
        Ok(())
    }

    fn watch(&self, pid: u32) -> io::Result<JoinHandle<()>> {
        let interceptor = Interceptor::attach(pid)?;
        let (watcher, memory) = (self.watcher.clone(), format!("/proc/{pid}/mem"));
        Ok(thread::spawn(move || {
            let mut file = None;
            interceptor.serve(|call| {
                // Opened late, so that it refers to the address space after exec.
                file = file.take().or_else(|| File::open(&memory).ok());
                // Errors mean that the process is gone, or that the call will fail anyway.
                let handled = file
                    .as_ref()
                    .and_then(|file| watcher.handle(call, file).ok());
                handled.unwrap_or(Effect::Execute)
            });
        }))
    }

    pub(super) fn kill(&mut self) {
        lock(&self.watcher.tripwire)
            .processes
            .remove(&self.watcher.index);
        if let Some((mut child, thread)) = self.process.take() {
            // It may have exited already.
            let _ = child.kill();
            let _ = child.wait();
            if let Some(thread) = thread {
                thread.join().expect("the interceptor does not panic");
            }
        }
    }

    pub(super) fn signal(&self, signal: i32) {
        if let Some(process) = lock(&self.watcher.tripwire)
            .processes
            .get(&self.watcher.index)
        {
            // A crash may have stopped it.
            let _ = crate::sys::signal(*process, signal);
        }
    }

    pub(super) fn is_started(&self) -> bool {
        self.process.is_some()
    }

    pub(super) fn exit_status(&mut self) -> Option<ExitStatus> {
        // Holding the lock keeps a crash from signalling a process ID that has been released.
        let mut tripwire = lock(&self.watcher.tripwire);
        let status = self.process.as_mut()?.0.try_wait().ok().flatten()?;
        tripwire.processes.remove(&self.watcher.index);
        Some(status)
    }

    pub(super) fn lose_power(&mut self, names: Names) -> Result<(), String> {
        self.kill();
        let lost = lock(&self.watcher.state).disk.lose_power(names);
        lost.map_err(|error| format!("cannot reset a directory: {error}"))
    }

    /// Makes the files that the harness has put in the directory durable.
    pub(super) fn sync_all(&self) -> io::Result<()> {
        lock(&self.watcher.state).disk.sync_all()
    }

    pub(super) fn sync_aof(&self) -> io::Result<()> {
        let disk = &mut lock(&self.watcher.state).disk;
        for entry in fs::read_dir(self.path("appendonlydir"))? {
            let path = entry?.path();
            if path.to_string_lossy().ends_with(".incr.aof") {
                disk.sync(&path)?;
            }
        }
        Ok(())
    }

    /// Makes connections lose what they send from `text` on; `None` ends that for new connections.
    pub(super) fn lose_from(&self, text: Option<&'static str>) {
        let mut state = lock(&self.watcher.state);
        state.lost_text = text;
        state.losing.clear();
    }

    pub(super) fn losing_connections(&self) -> usize {
        lock(&self.watcher.state).losing.len()
    }

    pub(super) fn log(&self) -> String {
        let log = fs::read(self.home.path("log")).unwrap_or_default();
        let role = lock(&self.watcher.state).role;
        format!(
            "--- {role} (port {}):\n{}",
            self.port,
            String::from_utf8_lossy(&log)
        )
    }

    pub(super) fn client(&self) -> Result<Client, String> {
        let mut client = Client::connect(self.address()).map_err(|error| error.to_string())?;
        client.timeout(REPLY_TIMEOUT);
        Ok(client)
    }

    /// Runs a command. An error reply is an error.
    pub(super) fn call(&self, line: &str) -> Result<Value, String> {
        match self.client()?.line(line) {
            Ok(reply) if !reply.is_error() => Ok(reply),
            Ok(error) => Err(format!(
                "{line} on port {}: {}",
                self.port,
                error.text().unwrap_or_default()
            )),
            Err(error) => Err(format!("{line} on port {}: {error}", self.port)),
        }
    }

    /// Returns the text of a reply, or an empty string after any failure.
    pub(super) fn text(&self, line: &str) -> String {
        self.call(line)
            .ok()
            .and_then(|it| it.text())
            .unwrap_or_default()
    }

    pub(super) fn info(&self, section: &str, field: &str) -> String {
        let info = self.text(&format!("INFO {section}"));
        info_field(&info, field).unwrap_or_default().to_owned()
    }
}

impl Drop for Host {
    fn drop(&mut self) {
        self.kill();
    }
}

impl Watcher {
    fn handle(&self, call: &Call, memory: &File) -> io::Result<Effect> {
        let mut state = lock(&self.state);
        let (label, effect, synced) = match *call {
            Call::Write { fd, data, ref link } => {
                let target = fs::read_link(link)?;
                if target.to_string_lossy().starts_with("socket:") {
                    let (bytes, length) = data.read(memory, MESSAGE_MAX)?;
                    let (label, effect) = state.send(fd, &bytes, length);
                    (label, effect, None)
                } else {
                    let label = state.file_step("write", &target);
                    let is_new = label.is_some() && state.last_write != label;
                    state.last_write = label.clone().or(state.last_write.take());
                    (label.filter(|_| is_new), Effect::Execute, None)
                }
            }
            // The model stands in for the disk, so the real fsync is skipped.
            Call::Sync { ref link } => {
                let path = fs::read_link(link)?;
                let synced = state.name_of(&path).map(|_| link);
                (state.file_step("fsync", &path), Effect::Return(0), synced)
            }
            Call::Truncate { ref link } => (
                state.file_step("truncate", &fs::read_link(link)?),
                Effect::Execute,
                None,
            ),
            Call::Path { verb, name } => {
                let mut bytes = [0; 512];
                let count = memory.read_at(&mut bytes, name)?;
                let name = bytes[..count]
                    .split(|it| *it == 0)
                    .next()
                    .unwrap_or_default();
                let path = state.dir.join(&*String::from_utf8_lossy(name));
                // Paths relative to another directory are those of sled's files, when a whole store is removed.
                let label = state
                    .file_step(verb, &path)
                    .filter(|_| verb != "remove" || path.exists());
                state.has_renamed |= verb == "rename" && label.is_some();
                (label, Effect::Execute, None)
            }
        };
        // The lock is held until the fsync is recorded, so that it happens before a power loss or not at all.
        let mut tripwire = lock(&self.tripwire);
        if let Some(label) = label {
            tripwire.step(self.index, label, state.has_renamed);
        }
        if tripwire.crashed.contains(&self.index) {
            return Ok(Effect::Fail);
        }
        if let Some(link) = synced {
            state.has_renamed = false;
            state.disk.sync(link)?;
        }
        Ok(effect)
    }
}

impl State {
    fn send(&mut self, fd: u64, bytes: &[u8], length: usize) -> (Option<String>, Effect) {
        let has = |text: &str| memchr::memmem::find(bytes, text.as_bytes()).is_some();
        if self.lost_text.is_some_and(has) || self.losing.contains(&fd) {
            self.losing.insert(fd);
            return (None, Effect::Return(length as i64));
        }
        let label = message_label(bytes).map(|sent| match sent {
            Sent::Bus(name) => format!("member: send {name}"),
            Sent::Data(name) => format!("{}: send {name}", self.role),
        });
        (label, Effect::Execute)
    }

    /// Returns the path of a file within the directory, unless it is outside the model.
    fn name_of(&self, path: &Path) -> Option<String> {
        let name = path.strip_prefix(&self.dir).ok()?.to_string_lossy();
        (!is_ignored(&name)).then(|| name.into_owned())
    }

    /// Returns the label of an operation on a file, if it counts as a step.
    fn file_step(&mut self, verb: &str, path: &Path) -> Option<String> {
        let name = self.name_of(path)?;
        if verb != "write" {
            self.last_write = None;
        }
        // The metadata store has separate tests for the inside of a commit, and `nodes.conf` is only a view of it.
        let is_detail =
            name.contains("nodes.db") && matches!(verb, "write" | "truncate" | "create" | "remove");
        let is_view = name.contains("nodes.conf") || (name.is_empty() && self.has_replaced_view);
        self.has_replaced_view =
            name.contains("nodes.conf") || (self.has_replaced_view && !name.is_empty());
        if is_detail || is_view {
            return None;
        }
        let name = if name.is_empty() {
            ".".to_owned()
        } else {
            file_label(&name)
        };
        Some(format!("{}: {verb} {name}", self.role))
    }
}
