//! A simulated host with the arguments of its process, and a client for it.

use std::fs::File;
use std::io::Write;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;

use almandine_cluster::version::ClusterVersion;
use almandine_tests::resp::{Client, Value, info_field};

use super::tripwire;
use crate::os::{self, HostId, Process};
use crate::programs;

const REPLY_TIMEOUT: Duration = Duration::from_secs(20);
const ENDPOINT_OFFSET: u16 = 1000;
/// A host that moves gets a port this much higher, which no other host has.
const MOVE_OFFSET: u16 = 200;
/// The settings from which most trials start, so that each names the protection that it tests. A later flag wins.
const BASELINE: [[&str; 2]; 6] = [
    ["--ack-mode", "async"],
    ["--min-insync", "1"],
    ["--appendonly", "no"],
    ["--appendfsync", "everysec"],
    ["--cluster-return-timeout", "60000"],
    ["--two-node-policy", "primary-survives"],
];

pub(super) struct Host {
    pub(super) id: HostId,
    pub(super) port: u16,
    pub(super) args: Vec<String>,
    /// The cluster version of the release that the next process runs.
    pub(super) release: ClusterVersion,
}

impl Host {
    pub(super) fn new(role: &'static str) -> Host {
        let id = os::add_host();
        tripwire::lock().add_host(id, role);
        Host {
            id,
            port: 7000 + id as u16,
            args: Vec::new(),
            release: ClusterVersion::SUPPORTED,
        }
    }

    /// Returns a host with the arguments of a standalone node, and the settings of [`BASELINE`].
    pub(super) fn for_node(role: &'static str) -> Host {
        let mut host = Host::with_own_defaults(role);
        host.add_args(BASELINE.as_flattened());
        host
    }

    /// Returns a host with the arguments of a standalone node that has the product's defaults.
    pub(super) fn with_own_defaults(role: &'static str) -> Host {
        let mut host = Host::new(role);
        host.add_args(&[
            "--port",
            &host.port.to_string(),
            "--bind",
            "127.0.0.1",
            "--enable-debug-command",
            "yes",
        ]);
        // Neither of these is simulated.
        host.add_args(&["--io-uring", "no", "--busy-poll-us", "0"]);
        host.insert_empty_disk();
        host
    }

    /// Gives a stopped host a disk without any data.
    pub(super) fn insert_empty_disk(&self) {
        os::replace_disk(self.id);
        // A sparse file saves each member from filling its reserve. One that starts with zeros would be replaced.
        File::create(self.path("nodes.db.ballast"))
            .and_then(|mut file| file.write_all(&[1]).and_then(|()| file.set_len(64 << 20)))
            .expect("a new disk");
        os::write_back(self.id, "");
    }

    pub(super) fn path(&self, name: &str) -> PathBuf {
        os::directory(self.id).join(name)
    }

    pub(super) fn address(&self) -> SocketAddr {
        SocketAddr::from((Ipv4Addr::LOCALHOST, self.port))
    }

    pub(super) fn endpoint(&self) -> SocketAddr {
        SocketAddr::from((Ipv4Addr::LOCALHOST, self.port + ENDPOINT_OFFSET))
    }

    pub(super) fn add_endpoint(&mut self) {
        self.add_args(&[
            "--endpoint-port",
            &(self.port + ENDPOINT_OFFSET).to_string(),
        ]);
    }

    pub(super) fn add_args(&mut self, args: &[&str]) {
        self.args.extend(args.iter().copied().map(str::to_owned));
    }

    /// Replaces the value of a flag that the host has.
    pub(super) fn set_arg(&mut self, flag: &str, value: &str) {
        let position = self.args.iter().rposition(|it| it == flag);
        self.args[position.expect("the flag is set") + 1] = value.to_owned();
    }

    /// Gives a stopped member new ports.
    pub(super) fn change_address(&mut self) {
        self.port += MOVE_OFFSET;
        self.set_arg("--port", &self.port.to_string());
        self.set_arg("--endpoint-port", &self.endpoint().port().to_string());
    }

    /// Starts the process without waiting for it, unless a crash has ended the operation.
    pub(super) fn start(&self) {
        assert!(!matches!(os::process(self.id), Process::Running { .. }));
        if tripwire::lock().crashed.is_empty() {
            let (args, release) = (self.args.clone(), self.release);
            os::start(self.id, move || programs::run(&args, release));
        }
    }

    /// Starts a standalone node, and waits until it has loaded its files.
    pub(super) fn start_and_connect(&self) -> Result<Client, String> {
        self.start();
        while self.exit_code().is_none() && self.call("DBSIZE").is_err() {
            std::thread::sleep(Duration::from_millis(10));
        }
        self.client()
    }

    pub(super) fn kill(&self) {
        os::kill(self.id);
    }

    pub(super) fn is_started(&self) -> bool {
        os::process(self.id) != Process::None
    }

    pub(super) fn exit_code(&self) -> Option<i32> {
        match os::process(self.id) {
            Process::Exited { code } => Some(code),
            _ => None,
        }
    }

    pub(super) fn sync_aof(&self) {
        os::write_back(self.id, ".incr.aof");
    }

    pub(super) fn client(&self) -> Result<Client, String> {
        let mut client = Client::connect(self.address()).map_err(|error| error.to_string())?;
        client.timeout(REPLY_TIMEOUT);
        Ok(client)
    }

    /// The client waits for longer than any `endpoint-timeout`.
    pub(super) fn endpoint_client(&self) -> Result<Client, String> {
        let mut client = Client::connect(self.endpoint()).map_err(|error| error.to_string())?;
        client.timeout(3 * REPLY_TIMEOUT);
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
