//! The nodes of a scenario, and the description of their state that is stored with their directories.

use std::fmt::Write;
use std::fs;
use std::path::Path;

use almandine_tests::golden::{Release, read_tree};
use almandine_tests::process::{Server, ServerBuilder, ServerProcess, retry};
use almandine_tests::resp::info_field;

use crate::bus::{self, SECRET};

/// A write, a read and its reply. `#` is a placeholder for a hash tag.
const DATA: [(&str, &str, &str); 6] = [
    ("SET {#}string value", "GET {#}string", "value"),
    ("INCRBY {#}counter 42", "GET {#}counter", "42"),
    ("RPUSH {#}list x y z", "LRANGE {#}list 0 -1", "x y z"),
    ("HSET {#}hash field 1", "HGETALL {#}hash", "field 1"),
    ("ZADD {#}zset 2 y 1 x", "ZRANGE {#}zset 0 -1", "x y"),
    (
        "SET {#}expiring value PXAT 32503680000000",
        "PEXPIRETIME {#}expiring",
        "32503680000000",
    ),
];

/// Like [`DATA`], for the types that the first releases lack.
const NEWER_DATA: [(&str, &str, &str); 11] = [
    (
        "SETIFGREATER {#}tagged value 7",
        "GETWITHETAG {#}tagged",
        "7 value",
    ),
    (
        "HSETEX {#}fields PXAT 32503680000000 FIELDS 1 x 1",
        "HPEXPIRETIME {#}fields FIELDS 1 x",
        "32503680000000",
    ),
    (
        "SADDEX {#}members PXAT 32503680000000 MEMBERS 1 x",
        "SPEXPIRETIME {#}members MEMBERS 1 x",
        "32503680000000",
    ),
    (
        "ZADD {#}ranked 1 x; ZPEXPIREAT {#}ranked 32503680000000 MEMBERS 1 x",
        "ZPEXPIRETIME {#}ranked MEMBERS 1 x",
        "32503680000000",
    ),
    ("XADD {#}stream IDMP p i * x 1", "XLEN {#}stream", "1"),
    (
        "JSON.SET {#}json $ [1,true]",
        "JSON.GET {#}json",
        "[1,true]",
    ),
    ("ARSET {#}array 5 x", "ARGET {#}array 5", "x"),
    ("PHSET {#}paths p FIELDS 1 x 1", "PHGET {#}paths p x", "1"),
    ("PFADD {#}visitors x y", "PFCOUNT {#}visitors", "2"),
    ("BF.ADD {#}bloom x", "BF.EXISTS {#}bloom x", "1"),
    ("VADD {#}vectors VALUES 2 1 0 x", "VCARD {#}vectors", "1"),
];

/// How the nodes are stopped.
#[derive(Clone, Copy)]
pub(crate) enum Stop {
    /// `kill -9`, all at once.
    Kill,
    /// SHUTDOWN, replicas first.
    Shutdown,
}

pub(crate) struct Nodes {
    args: &'static str,
    nodes: Vec<Node>,
    /// Further commands, with the replies that every node must give.
    expected: Vec<String>,
    /// The number of keys that every node has besides [`DATA`].
    other_keys: usize,
}

struct Node {
    process: ServerProcess,
    /// The hash tags of the data that it holds.
    tags: Vec<&'static str>,
}

/// Returns the client port of a node.
pub(crate) fn port(number: usize) -> usize {
    7401 + number
}

/// Returns a node's address in the format of `cluster-seeds`, the list of nodes to contact when joining.
pub(crate) fn seed(number: usize) -> String {
    format!("127.0.0.1:{}@{}", port(number), bus::proxy_port(number))
}

impl Nodes {
    pub(crate) fn start(binary: &Path, count: usize, args: &'static str) -> Nodes {
        let start = |number| {
            let start = ServerBuilder::new(Server::AlmandineAt(binary.to_owned()))
                .port(u16::try_from(port(number)).expect("a port"))
                .args(["--cluster-secret", SECRET])
                .args(args.split(' '))
                .args(["--cluster-port", &bus::port(number).to_string()])
                .args(["--cluster-announce-bus-port"])
                .args([bus::proxy_port(number).to_string()]);
            Node {
                process: start.run().unwrap_or_else(|error| panic!("{error}")),
                tags: Vec::new(),
            }
        };
        let nodes = (0..count).map(start).collect();
        Nodes {
            args,
            nodes,
            expected: Vec::new(),
            other_keys: 0,
        }
    }

    /// Runs a command, retrying while it returns an error.
    pub(crate) fn run(&self, number: usize, line: &str) -> String {
        let node = &self.nodes[number].process;
        let outcome = retry(|| {
            let reply = node.client().line(line).expect("a reply");
            let text = reply.text().unwrap_or_default();
            if reply.is_error() {
                Err(text)
            } else {
                Ok(text)
            }
        });
        outcome.unwrap_or_else(|error| panic!("{line}: {error}\n{}", node.log()))
    }

    pub(crate) fn wait_for_text(&self, number: usize, line: &str, text: &str) {
        let node = &self.nodes[number].process;
        node.wait(&format!("{text} in {line}"), |_| {
            self.run(number, line).contains(text)
        });
    }

    pub(crate) fn wait_for_link(&self, replica: usize, primary: usize) {
        let port = format!("master_port:{}", port(primary));
        self.wait_for_text(replica, "INFO replication", &port);
        self.wait_for_text(replica, "INFO replication", "master_link_status:up");
    }

    /// Adds a node to the cluster of node 0.
    pub(crate) fn meet(&self, number: usize) {
        let (port, bus_port) = (port(0), bus::proxy_port(0));
        self.run(number, &format!("CLUSTER MEET 127.0.0.1 {port} {bus_port}"));
        self.wait_for_text(number, "CLUSTER NODES", &self.id(0));
    }

    pub(crate) fn replicate(&self, replica: usize, primary: usize) {
        self.run(replica, &format!("CLUSTER REPLICATE {}", self.id(primary)));
        self.wait_for_link(replica, primary);
    }

    /// Writes [`DATA`] under a hash tag, and waits until the replicas have it.
    pub(crate) fn write(&mut self, primary: usize, tag: &'static str, replicas: &[usize]) {
        for (write, ..) in DATA {
            self.run(primary, &write.replace('#', tag));
        }
        self.wait_for_data(primary, tag);
        for replica in replicas {
            self.wait_for_data(*replica, tag);
        }
    }

    /// Waits until a node has the data of a hash tag, and records that.
    pub(crate) fn wait_for_data(&mut self, number: usize, tag: &'static str) {
        let node = &mut self.nodes[number];
        node.tags.push(tag);
        let keys = i64::try_from(node.tags.len() * DATA.len() + self.other_keys).ok();
        let count = || node.process.client().line("DBSIZE").ok()?.integer();
        node.process.wait("the keys", |_| count() == keys);
    }

    /// Waits until the data of a hash tag has moved to other nodes.
    pub(crate) fn wait_for_move(&mut self, tag: &'static str, from: usize, to: &[usize]) {
        self.nodes[from].tags.retain(|it| *it != tag);
        to.iter()
            .for_each(|&number| self.wait_for_data(number, tag));
    }

    /// Records a `COMMAND = REPLY` that holds on every node.
    pub(crate) fn expect(&mut self, line: &str) {
        self.expected.push(line.to_owned());
    }

    /// Writes [`NEWER_DATA`] and then [`DATA`] under a hash tag, on the primary of the only shard.
    pub(crate) fn write_all_types(&mut self, tag: &'static str, replicas: &[usize]) {
        for (writes, read, reply) in NEWER_DATA {
            for write in writes.split("; ") {
                self.run(0, &write.replace('#', tag));
            }
            self.expect(&format!("{} = {reply}", read.replace('#', tag)));
        }
        self.other_keys += NEWER_DATA.len();
        self.write(0, tag, replicas);
    }

    /// Runs a write that creates one key on all nodes.
    pub(crate) fn add_key(&mut self, primary: usize, line: &str) {
        self.run(primary, line);
        self.other_keys += 1;
    }

    /// Records other arguments than the nodes were started with.
    pub(crate) fn reopen_with(&mut self, args: &'static str) {
        self.args = args;
    }

    pub(crate) fn remove_last(&mut self) {
        self.nodes.pop();
    }

    pub(crate) fn kill(&mut self, number: usize) {
        self.nodes[number].process.kill();
    }

    pub(crate) fn restart(&mut self, number: usize) {
        self.nodes[number].process.restart(&[]);
    }

    fn field(&self, number: usize, name: &str) -> Option<String> {
        info_field(&self.run(number, "INFO replication"), name).map(str::to_owned)
    }

    fn id(&self, number: usize) -> String {
        match self.args.contains("--cluster-enabled") {
            true => self.run(number, "CLUSTER MYID"),
            false => self.field(number, "group_node_id").unwrap_or("-".into()),
        }
    }

    /// Returns the number of the primary that a node replicates from.
    fn primary_of(&self, number: usize) -> Option<usize> {
        let primary: usize = self.field(number, "master_port")?.parse().ok()?;
        Some(primary - port(0))
    }

    /// Stops the nodes, and stores their directories and `expected.txt` under `name` in the release.
    pub(crate) fn capture(mut self, stop: Stop, name: &str, release: &mut Release) {
        let expected = self.describe();
        let mut order: Vec<usize> = (0..self.nodes.len()).collect();
        order.sort_by_cached_key(|number| self.primary_of(*number).is_none());
        if self.nodes.len() > 1 {
            order
                .iter()
                .for_each(|number| self.wait_for_nodes_conf(*number));
        }
        match stop {
            Stop::Kill => {
                self.nodes.iter().for_each(|node| node.process.freeze());
                self.nodes.iter_mut().for_each(|node| node.process.kill());
            }
            Stop::Shutdown => {
                for number in order {
                    let node = &mut self.nodes[number].process;
                    node.client()
                        .send(&["SHUTDOWN", "SAVE"])
                        .expect("the write to the socket succeeds");
                    let status = node.wait_for_exit();
                    assert!(status.is_some_and(|it| it.success()), "{}", node.log());
                }
            }
        }
        for (number, node) in self.nodes.iter().enumerate() {
            let dir = Path::new(name).join(number.to_string());
            for (path, bytes) in read_tree(node.process.dir()) {
                if has_data(&path) {
                    release.add(&dir.join(path), bytes);
                }
            }
        }
        release.add(&Path::new(name).join("expected.txt"), expected.into_bytes());
    }

    /// Waits until `nodes.conf`, which is written with a delay, shows the current epoch.
    fn wait_for_nodes_conf(&self, number: usize) {
        let epoch = self.field(number, "group_epoch").unwrap_or_else(|| {
            let info = self.run(number, "CLUSTER INFO");
            let epoch = info_field(&info, "cluster_current_epoch");
            epoch.expect("an epoch").to_owned()
        });
        let (file, line) = (
            self.nodes[number].process.dir().join("nodes.conf"),
            format!("currentEpoch {epoch} "),
        );
        let is_written = || fs::read_to_string(&file).is_ok_and(|text| text.contains(&line));
        self.nodes[number]
            .process
            .wait("the epoch in nodes.conf", |_| is_written());
    }

    fn describe(&self) -> String {
        let mut text = format!("args {}\n", self.args);
        for (number, node) in self.nodes.iter().enumerate() {
            let primary = self
                .primary_of(number)
                .map_or("-".into(), |it| it.to_string());
            let keys = node.tags.len() * DATA.len() + self.other_keys;
            let _ = writeln!(
                text,
                "node {} {primary}\nread DBSIZE = {keys}",
                self.id(number)
            );
            for line in &self.expected {
                let _ = writeln!(text, "read {line}");
            }
            for tag in &node.tags {
                for (_, read, reply) in DATA {
                    let _ = writeln!(text, "read {} = {reply}", read.replace('#', tag));
                }
            }
        }
        text
    }
}

/// Returns whether a file is captured. The log and lock files are not, nor is the ballast, which only reserves disk space.
fn has_data(path: &Path) -> bool {
    let extension = path.extension().unwrap_or_default();
    !path.ends_with("log") && extension != "lock" && extension != "ballast"
}
