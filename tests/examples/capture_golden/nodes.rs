//! The nodes of a scenario, and the description of their state that is stored with their directories.

use std::fmt::Write;
use std::fs;
use std::path::Path;
use std::time::Duration;

use almandine_tests::golden::stored::{self, PADDING_USER};
use almandine_tests::golden::{Release, read_tree, run_commands};
use almandine_tests::process::{Server, ServerBuilder, ServerProcess, retry, wait_until};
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

/// The size of one change of [`PADDING_USER`]. Settings are limited to 512 KiB, and a change names two values.
const PADDING_BYTES: usize = 200 << 10;
/// Enough changes to exceed the 1 MiB at which a node compacts its Raft log.
const PADDING_CHANGES: usize = 4;

/// How a capture ends.
#[derive(Clone, Copy)]
pub(crate) enum Ending {
    /// `kill -9`, all at once.
    Killed,
    /// SHUTDOWN, replicas first.
    Stopped,
    /// Like `Killed`, after a compaction of the Raft log.
    Compacted,
}

impl Ending {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Ending::Killed => "killed",
            Ending::Stopped => "stopped",
            Ending::Compacted => "compacted",
        }
    }
}

pub(crate) struct Nodes {
    args: &'static str,
    nodes: Vec<Node>,
    /// The command that makes the deployment writable, if it needs one.
    promotion: Option<&'static str>,
    /// The facts that the metadata store of every running node must record.
    stored: Vec<String>,
    /// The number of keys that every node has besides [`DATA`].
    other_keys: usize,
}

struct Node {
    process: ServerProcess,
    /// Its arguments in addition to those of all nodes.
    args: &'static str,
    /// The hash tags of the data that it holds after a restart.
    tags: Vec<&'static str>,
    /// Its further lines in `expected.txt`.
    lines: Vec<String>,
    /// Its `node` line, if it is down at the end of the scenario.
    last_heading: Option<String>,
}

/// Returns the client port of a node.
pub(crate) fn port(number: usize) -> usize {
    7401 + number
}

/// Returns a node's address in the format of `cluster-seeds`, the list of nodes to contact when joining.
fn seed(number: usize) -> String {
    format!("127.0.0.1:{}@{}", port(number), bus::proxy_port(number))
}

impl Nodes {
    pub(crate) fn start(binary: &Path, count: usize, args: &'static str) -> Nodes {
        Nodes::start_each(binary, args, &vec![""; count])
    }

    /// Starts one node for each entry of `own_args`.
    pub(crate) fn start_each(
        binary: &Path,
        args: &'static str,
        own_args: &[&'static str],
    ) -> Nodes {
        let start = |number: usize| {
            let start = ServerBuilder::new(Server::AlmandineAt(binary.to_owned()))
                .port(u16::try_from(port(number)).expect("a port"))
                .args(["--cluster-secret", SECRET])
                .args(args.split(' '))
                .args(own_args[number].split_whitespace())
                .args(["--cluster-port", &bus::port(number).to_string()])
                .args(["--cluster-announce-bus-port"])
                .args([bus::proxy_port(number).to_string()]);
            Node {
                process: start.run().unwrap_or_else(|error| panic!("{error}")),
                args: own_args[number],
                tags: Vec::new(),
                lines: Vec::new(),
                last_heading: None,
            }
        };
        let nodes = (0..own_args.len()).map(start).collect();
        Nodes {
            args,
            nodes,
            promotion: None,
            stored: Vec::new(),
            other_keys: 0,
        }
    }

    /// Runs commands that `; ` separates, retrying while the last returns an error.
    pub(crate) fn run(&self, number: usize, line: &str) -> String {
        let node = &self.nodes[number].process;
        let outcome = retry(|| {
            let reply = run_commands(&mut node.client(), line).expect("a reply");
            let text = reply.text().unwrap_or_default();
            if reply.is_error() {
                Err(text)
            } else {
                Ok(text)
            }
        });
        outcome.unwrap_or_else(|error| panic!("{line:.200}: {error}\n{}", node.log()))
    }

    pub(crate) fn wait_for_text(&self, number: usize, line: &str, text: &str) {
        let node = &self.nodes[number].process;
        node.wait(&format!("{text} in {line}"), |_| {
            self.run(number, line).contains(text)
        });
    }

    pub(crate) fn wait_for_aof(&self, number: usize, text: &str) {
        let node = &self.nodes[number].process;
        node.wait(&format!("{text} in the AOF"), |_| {
            let files = read_tree(&node.dir().join("appendonlydir"));
            let mut contents = files.values().map(|it| String::from_utf8_lossy(it));
            contents.any(|it| it.contains(text))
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

    /// Adds a node to the group of node 0, and waits until it replicates from that node.
    pub(crate) fn join_group(&self, number: usize) {
        self.run(number, &format!("CONFIG SET cluster-seeds {}", seed(0)));
        self.wait_for_link(number, 0);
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

    /// Records that a node receives the data of a hash tag only after a restart.
    pub(crate) fn expect_data(&mut self, number: usize, tag: &'static str) {
        self.nodes[number].tags.push(tag);
    }

    /// Records that the data of a hash tag moves after a restart.
    pub(crate) fn expect_move(&mut self, tag: &'static str, from: usize, to: &[usize]) {
        self.nodes[from].tags.retain(|it| *it != tag);
        to.iter().for_each(|&number| self.expect_data(number, tag));
    }

    /// Records a `COMMAND = REPLY` that holds on every node.
    pub(crate) fn expect(&mut self, exchange: &str) {
        self.add_line(0..self.nodes.len(), &format!("read {exchange}"));
    }

    /// Records a `COMMAND = TEXT` whose text is in the reply of every node.
    pub(crate) fn expect_text(&mut self, exchange: &str) {
        self.add_line(0..self.nodes.len(), &format!("shows {exchange}"));
    }

    /// Adds a line of `expected.txt` for these nodes.
    pub(crate) fn add_line(&mut self, numbers: impl IntoIterator<Item = usize>, line: &str) {
        for number in numbers {
            self.nodes[number].lines.push(line.to_owned());
        }
    }

    /// Records a [fact](stored) that the capture must wait for.
    pub(crate) fn expect_stored(&mut self, fact: &str) {
        self.stored.push(fact.to_owned());
    }

    pub(crate) fn expect_promotion(&mut self, command: &'static str) {
        self.promotion = Some(command);
    }

    /// Writes [`NEWER_DATA`] and then [`DATA`] under a hash tag, on the primary of the only shard.
    pub(crate) fn write_all_types(&mut self, tag: &'static str, replicas: &[usize]) {
        for (writes, read, reply) in NEWER_DATA {
            self.run(0, &writes.replace('#', tag));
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

    /// Kills a node that stays down, and is captured as it is.
    pub(crate) fn crash(&mut self, number: usize) {
        self.nodes[number].last_heading = Some(self.heading(number));
        self.kill(number);
    }

    fn running(&self) -> Vec<usize> {
        let is_running = |number: &usize| self.nodes[*number].last_heading.is_none();
        (0..self.nodes.len()).filter(is_running).collect()
    }

    pub(crate) fn restart(&mut self, number: usize) {
        self.nodes[number].process.restart(&[]);
    }

    fn field(&self, number: usize, name: &str) -> Option<String> {
        info_field(&self.run(number, "INFO replication"), name).map(str::to_owned)
    }

    pub(crate) fn id(&self, number: usize) -> String {
        match self.args.contains("--cluster-enabled") {
            true => self.run(number, "CLUSTER MYID"),
            false => self.field(number, "group_node_id").unwrap_or("-".into()),
        }
    }

    /// Returns the number of the primary that a node replicates from, unless that is at another site.
    fn primary_of(&self, number: usize) -> Option<usize> {
        let primary: usize = self.field(number, "master_port")?.parse().ok()?;
        Some(primary - port(0)).filter(|it| *it < self.nodes.len())
    }

    /// Makes every node compact its Raft log.
    fn compact(&mut self) {
        for change in 0..PADDING_CHANGES {
            let pattern = change.to_string().repeat(PADDING_BYTES);
            self.run(
                0,
                &format!("CLUSTER SETTINGS ACL SETUSER {PADDING_USER} reset ~{pattern}"),
            );
        }
        self.run(0, &format!("CLUSTER SETTINGS ACL DELUSER {PADDING_USER}"));
        self.expect_stored("compacted");
    }

    /// Waits until the running nodes have stored the expected facts as committed.
    pub(crate) fn wait_until_stored(&self) {
        for number in self.running() {
            let node = &self.nodes[number].process;
            let is_stored = || {
                let facts = stored::facts(&read_tree(&node.dir().join("nodes.db")));
                facts.is_ok_and(|facts| self.stored.iter().all(|it| facts.contains(it)))
            };
            node.wait(&format!("{:?} in the store", self.stored), |_| {
                if wait_until(Duration::from_secs(1), is_stored) {
                    return true;
                }
                // The commit index on disk lags behind, except after a change of the settings.
                self.run(0, "CLUSTER SETTINGS CONFIG SET maxmemory 1gb");
                false
            });
        }
    }

    /// Stops the nodes, and stores their directories and `expected.txt` under `name` in the release.
    pub(crate) fn capture(mut self, ending: Ending, name: &str, release: &mut Release) {
        if !self.stored.is_empty() {
            self.wait_until_stored();
        }
        if let Ending::Compacted = ending {
            self.compact();
            self.wait_until_stored();
        }
        let expected = self.describe();
        let mut order = self.running();
        order.sort_by_cached_key(|number| self.primary_of(*number).is_none());
        if self.nodes.len() > 1 {
            order
                .iter()
                .for_each(|number| self.wait_for_nodes_conf(*number));
        }
        match ending {
            Ending::Killed | Ending::Compacted => {
                order.iter().for_each(|&it| self.nodes[it].process.freeze());
                order.iter().for_each(|&it| self.kill(it));
            }
            Ending::Stopped => {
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

    /// Returns the line that starts the description of a node.
    fn heading(&self, number: usize) -> String {
        let primary = self.primary_of(number);
        let primary = primary.map_or("-".into(), |it| it.to_string());
        format!("node {} {primary}", self.id(number))
    }

    fn describe(&self) -> String {
        let mut text = format!("args {}\n", self.args);
        if let Some(command) = self.promotion {
            let _ = writeln!(text, "promote {command}");
        }
        for (number, node) in self.nodes.iter().enumerate() {
            if let Some(heading) = &node.last_heading {
                let _ = writeln!(text, "{heading}");
            } else {
                let _ = writeln!(text, "{}", self.heading(number));
                for fact in &self.stored {
                    let _ = writeln!(text, "stored {fact}");
                }
            }
            if !node.args.is_empty() {
                let _ = writeln!(text, "args {}", node.args);
            }
            let keys = node.tags.len() * DATA.len() + self.other_keys;
            let _ = writeln!(text, "read DBSIZE = {keys}");
            for line in &node.lines {
                let _ = writeln!(text, "{line}");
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
