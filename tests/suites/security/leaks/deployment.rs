//! Deployments with every port and every kind of file, started under the usual umask.

use std::fs::{self, File, Permissions};
use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command};
use std::time::Duration;

use almandine_probe::{NodeProcess, free_port};
use almandine_tests::authority::CertificateAuthority;
use almandine_tests::process::build::almandine;
use almandine_tests::process::{Directory, wait_with};
use almandine_tests::resp::{Value, decode, encode_request, info_field};
use almandine_tests::sys;

use super::super::TIMEOUT;
use super::{KEY, MARK, PASSWORD, PASSWORD_SHA256, contains};

/// The long timeout keeps a busy host from causing a failover. The slow log, the audit log and the tier all receive the marked key.
const FEATURES: &str = "--appendonly yes --logfile log --pidfile pid --audit-log audit.jsonl --audit-categories write \
    --tier-dir tier --tier-spill-all yes --slowlog-log-slower-than 0 --enable-debug-command yes \
    --cluster-node-timeout 15000 --threads 1 --appendfsync everysec --ack-mode async --two-node-policy primary-survives";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Standalone,
    WithReplica,
    Group,
    Cluster,
    /// A group, and a standby that follows it.
    StandbySite,
}

pub(super) trait Stream: Read + Write {}
impl<T: Read + Write> Stream for T {}

pub(super) struct Node {
    process: Child,
    dir: PathBuf,
    port: u16,
    bus_port: u16,
    endpoint_port: u16,
    has_password: bool,
}

impl Node {
    pub(super) fn pid(&self) -> u32 {
        self.process.id()
    }

    pub(super) fn log(&self) -> String {
        let read = |name| fs::read_to_string(self.dir.join(name)).unwrap_or_default();
        read("log") + &read("output")
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

pub(super) struct Deployment {
    pub(super) nodes: Vec<Node>,
    kind: Kind,
    has_password: bool,
    authority: Option<CertificateAuthority>,
    root: Directory,
}

fn any_port() -> u16 {
    free_port().expect("a free port")
}

/// Returns the files below `dir`, except in the directories that `enters` rejects.
pub(super) fn files_in(dir: &Path, enters: fn(&Path) -> bool) -> Vec<PathBuf> {
    let mut files = Vec::new();
    for entry in fs::read_dir(dir).into_iter().flatten().flatten() {
        let path = entry.path();
        if path.is_file() {
            files.push(path);
        } else if enters(&path) {
            files.extend(files_in(&path, enters));
        }
    }
    files
}

fn has_mark(path: &Path) -> bool {
    let mut files = files_in(path, |_| true);
    files.push(path.to_owned());
    let mut contents = files.iter().filter_map(|it| fs::read(it).ok());
    contents.any(|it| contains(&it, MARK))
}

fn receive(stream: &mut dyn Stream) -> io::Result<Value> {
    let (mut received, mut byte) = (Vec::new(), [0]);
    loop {
        stream.read_exact(&mut byte)?;
        received.extend(byte);
        if byte == *b"\n"
            && let Some((value, _)) = decode(&received).expect("valid RESP")
        {
            return Ok(value);
        }
    }
}

fn request(stream: &mut dyn Stream, line: &str) -> io::Result<Value> {
    let mut bytes = Vec::new();
    encode_request(&Vec::from_iter(line.split(' ')), &mut bytes);
    stream.write_all(&bytes)?;
    receive(stream)
}

impl Deployment {
    pub(super) fn new(kind: Kind) -> Deployment {
        Deployment {
            nodes: Vec::new(),
            kind,
            has_password: false,
            authority: None,
            root: Directory::new(),
        }
    }

    pub(super) fn with_password(mut self) -> Deployment {
        self.has_password = true;
        self
    }

    pub(super) fn with_only_tls(mut self) -> Deployment {
        self.authority = Some(CertificateAuthority::new());
        self
    }

    pub(super) fn uses_tls(&self) -> bool {
        self.authority.is_some()
    }

    pub(super) fn has_bus(&self) -> bool {
        !matches!(self.kind, Kind::Standalone | Kind::WithReplica)
    }

    /// The directory of all nodes, backups and temporary files.
    pub(super) fn root(&self) -> PathBuf {
        self.root.path("")
    }

    pub(super) fn start(&mut self) {
        self.add("");
        let Node { port, bus_port, .. } = self.nodes[0];
        if self.has_bus() {
            self.add(&format!("--cluster-seeds 127.0.0.1:{port}@{bus_port}"));
        } else if self.kind == Kind::WithReplica {
            self.add(&format!("--replicaof 127.0.0.1 {port}"));
        }
        if self.kind == Kind::StandbySite {
            self.add("");
        }
    }

    fn add(&mut self, flags: &str) {
        let name = self.nodes.len().to_string();
        let node = self.spawn(&name, self.has_password, flags);
        self.nodes.push(node);
    }

    fn command(&self) -> Command {
        let mut command = NodeProcess::command("sh", &[]);
        command.args(["-c", r#"umask 022; exec "$0" "$@""#]);
        command.arg(almandine()).env("TMPDIR", self.root());
        sys::kill_with_parent(&mut command, None);
        command
    }

    /// Starts a node of this kind in a directory and with a configuration file that all users can read.
    pub(super) fn spawn(&self, name: &str, has_password: bool, flags: &str) -> Node {
        let [port, bus_port, endpoint_port] = [(); 3].map(|()| any_port());
        let mut line = format!("server.conf {FEATURES} --http-port {} {flags}", any_port());
        let mut prefix = "";
        if let Some(authority) = &self.authority {
            prefix = "tls-";
            let [ca, certificate, key] =
                ["ca.crt", "server.crt", "server.key"].map(|it| authority.path(it));
            line += " --port 0";
            for link in ["tls", "standby-tls"] {
                line += &format!(
                    " --{link}-ca-cert-file {ca} --{link}-cert-file {certificate} --{link}-key-file {key}"
                );
            }
        }
        line += &format!(" --{prefix}port {port}");
        if has_password {
            for parameter in ["requirepass", "masterauth", "standby-password"] {
                line += &format!(" --{parameter} {PASSWORD}");
            }
        }
        if self.has_bus() {
            line += &format!(" --cluster-port {bus_port} --endpoint-{prefix}port {endpoint_port}");
        }
        if self.kind == Kind::Cluster {
            line += " --cluster-enabled yes --cluster-primaries 1 --cluster-replicas 1";
        } else if self.has_bus() {
            line += &format!(" --replication-group shop --sentinel-port {}", any_port());
        }
        let dir = self.root.path(name);
        fs::create_dir(&dir).expect("create the directory");
        let config = dir.join("server.conf");
        fs::write(&config, "").expect("write the configuration");
        for (path, mode) in [(&dir, 0o755), (&config, 0o644)] {
            fs::set_permissions(path, Permissions::from_mode(mode)).expect("set the mode");
        }
        let output = File::create(dir.join("output")).expect("create the file");
        let mut command = self.command();
        command.args(line.split_whitespace()).current_dir(&dir);
        command.stderr(output.try_clone().expect("a descriptor"));
        Node {
            process: command.stdout(output).spawn().expect("start the node"),
            dir,
            port,
            bus_port,
            endpoint_port,
            has_password,
        }
    }

    /// Connects to a port. With TLS, it presents a client's certificate, which replaces no password.
    pub(super) fn connect(
        &self,
        address: SocketAddr,
        uses_tls: bool,
        timeout: Duration,
    ) -> io::Result<Box<dyn Stream>> {
        let socket = TcpStream::connect(address)?;
        socket.set_read_timeout(Some(timeout))?;
        socket.set_nodelay(true)?;
        Ok(match self.authority.as_ref().filter(|_| uses_tls) {
            Some(authority) => Box::new(authority.secure(socket, "client")),
            None => Box::new(socket),
        })
    }

    fn log_in(&self, node: &Node, port: u16) -> io::Result<Box<dyn Stream>> {
        let mut stream = self.connect(([127, 0, 0, 1], port).into(), self.uses_tls(), TIMEOUT)?;
        if node.has_password {
            request(&mut *stream, &format!("AUTH {PASSWORD}"))?;
        }
        Ok(stream)
    }

    fn call_at(&self, node: &Node, port: u16, line: &str) -> Option<Value> {
        let mut stream = self.log_in(node, port).ok()?;
        request(&mut *stream, line).ok().filter(|it| !it.is_error())
    }

    /// Returns the reply's text, or nothing after an error.
    pub(super) fn text(&self, node: &Node, line: &str) -> String {
        let reply = self.call_at(node, node.port, line);
        reply.and_then(|it| it.text()).unwrap_or_default()
    }

    pub(super) fn field(&self, node: &Node, name: &str) -> String {
        let info = self.text(node, "INFO replication stats persistence");
        info_field(&info, name).unwrap_or_default().to_owned()
    }

    #[track_caller]
    fn wait_for<T>(&self, goal: &str, find: impl FnMut() -> Option<T>) -> T {
        wait_with(goal, find, || self.nodes.iter().map(Node::log).collect())
    }

    #[track_caller]
    fn wait(&self, goal: &str, mut is_done: impl FnMut() -> bool) {
        self.wait_for(goal, || is_done().then_some(()));
    }

    /// Repeats a request until the node accepts it.
    #[track_caller]
    fn order(&self, node: &Node, line: &str) -> Value {
        self.wait_for(line, || self.call_at(node, node.port, line))
    }

    #[track_caller]
    fn wait_for_mark(&self, path: &Path) {
        self.wait(&format!("the mark in {}", path.display()), || {
            has_mark(path)
        });
    }

    /// Stores the mark, and has it copied to every node and every kind of file.
    pub(super) fn exercise(&self) {
        let (primary, replica) = self.roles();
        let set = format!("MSET {KEY} {MARK} {KEY}{MARK} 1");
        self.order(primary, &set);
        if let Some(standby) = self.nodes.get(2) {
            let follow = format!("CLUSTER STANDBY FOLLOW 127.0.0.1:{}", primary.port);
            self.order(standby, &follow);
        }
        for node in &self.nodes {
            self.wait("the key", || {
                self.order(node, "DBSIZE") == Value::Integer(2)
            });
        }
        if let Some(replica) = replica {
            self.publish(primary, replica);
            self.resync(primary, replica);
        }
        for node in &self.nodes {
            if self.has_bus() {
                self.wait_for("the endpoint", || {
                    self.call_at(node, node.endpoint_port, &set)
                });
            }
            self.write_files(node);
        }
        self.back_up(primary);
        // The console shows only the newest slow commands.
        self.order(primary, &set);
        self.order(primary, "CONFIG SET slowlog-log-slower-than -1");
    }

    fn roles(&self) -> (&Node, Option<&Node>) {
        let [first, second, ..] = &self.nodes[..] else {
            return (&self.nodes[0], None);
        };
        self.wait_for("the replica", || {
            let mut orders = [(first, second), (second, first)].into_iter();
            let found = orders.find(|it| self.field(it.1, "master_link_status") == "up");
            found.map(|(primary, replica)| (primary, Some(replica)))
        })
    }

    fn publish(&self, primary: &Node, replica: &Node) {
        let mut subscriber = self.log_in(replica, replica.port).expect("a connection");
        request(&mut *subscriber, "SUBSCRIBE news").expect("a subscription");
        self.order(primary, &format!("PUBLISH news {MARK}"));
        let message = receive(&mut *subscriber).expect("a message").elements();
        assert_eq!(message.expect("an array")[2].text().as_deref(), Some(MARK));
    }

    /// Gives the replica a history that its primary lacks, so that it quarantines its data and needs a full resync.
    fn resync(&self, primary: &Node, replica: &Node) {
        let before = self.field(primary, "sync_full");
        self.order(replica, "DEBUG CHANGE-REPL-ID");
        self.order(replica, "CLIENT KILL TYPE master");
        self.wait_for_mark(&replica.dir.join("quarantine"));
        self.wait("the full resync", || {
            self.field(primary, "sync_full") != before
                && self.field(replica, "master_link_status") == "up"
        });
    }

    fn write_files(&self, node: &Node) {
        self.order(node, "SAVE");
        self.wait_for_mark(&node.dir.join("dump.rdb"));
        let before = self.field(node, "aof_rewrites");
        self.order(node, "BGREWRITEAOF");
        self.wait("the rewrite", || {
            self.field(node, "aof_rewrites") != before
                && self.field(node, "aof_rewrite_in_progress") == "0"
        });
        self.wait_for_mark(&node.dir.join("appendonlydir"));
        self.order(node, "CONFIG REWRITE");
        let config = fs::read(node.dir.join("server.conf")).expect("read the configuration");
        assert!(contains(&config, "appendonly yes"));
        if node.has_password {
            let users = self.order(node, "ACL LIST").elements().expect("an array");
            let mut lines = users.iter().filter_map(Value::text);
            assert!(lines.any(|it| it.contains(PASSWORD_SHA256)));
        }
    }

    fn back_up(&self, primary: &Node) {
        let destination = self.root.path("backup");
        let mut command = self.command();
        command.arg("backup").arg(&destination);
        command.args(["--node", &format!("127.0.0.1:{}", primary.port)]);
        if self.has_password {
            command.env("REDISCLI_AUTH", PASSWORD);
        }
        if let Some(authority) = &self.authority {
            for (flag, file) in [
                ("--cacert", "ca.crt"),
                ("--cert", "client.crt"),
                ("--key", "client.key"),
            ] {
                command.args([flag, &authority.path(file)]);
            }
        }
        let output = command.output().expect("run the backup");
        assert!(output.status.success(), "{output:?}");
        self.wait_for_mark(&destination);
        self.order(primary, "BACKUP START");
        self.order(primary, "BACKUP SEAL");
        self.wait_for_mark(&primary.dir.join("backupdir"));
    }
}
