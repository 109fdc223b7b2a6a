//! A group or cluster with a witness, in which every node has an endpoint.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use almandine_cluster::slot::{SLOTS, Slot};
use almandine_probe::{Application, Deployment as _, free_port};
use almandine_tests::cluster::{Cluster, ClusterMode, Plan};
use almandine_tests::process::{probe_passes, wait_for};
use almandine_tests::resp::{Value, info_field};

use super::TIMEOUT;
use super::connection::Connection;

/// For tests that freeze or isolate a node.
pub(crate) const FAST_DETECTION: [&str; 2] = ["--cluster-node-timeout", "1000"];

/// A way to replace a primary.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Fault {
    Switchover,
    Kill,
    /// SIGSTOP until another node is primary.
    Freeze,
}

/// Returns a plan for durable nodes, on which a busy host causes neither failovers nor timeouts. `args` override that.
pub(crate) fn durable(args: &[&str]) -> Plan {
    Plan::new()
        .args(&["--ack-mode", "durable", "--appendonly", "yes"])
        .args(&[
            "--cluster-node-timeout",
            "5000",
            "--endpoint-timeout",
            "20000",
        ])
        .args(args)
}

pub(crate) fn free_address() -> SocketAddr {
    SocketAddr::from((Ipv4Addr::LOCALHOST, free_port().expect("a free port")))
}

/// Data node `n` belongs to shard `n % shards`. The witness is the last node.
pub(crate) struct Deployment {
    pub(crate) nodes: Cluster,
    pub(crate) shards: usize,
    pub(crate) witness: usize,
    pub(crate) http: Vec<SocketAddr>,
    mode: ClusterMode,
}

impl almandine_probe::Deployment for Deployment {
    fn query(&self, node: usize, command: &str) -> Option<Value> {
        self.nodes.try_call(node, command).ok()
    }
}

impl Deployment {
    /// Starts a primary, a replica and a witness.
    pub(crate) fn group(plan: Plan) -> Deployment {
        Deployment::group_with_replicas(plan, 1)
    }

    pub(crate) fn group_with_replicas(plan: Plan, replicas: usize) -> Deployment {
        let group = Deployment::start(plan, ClusterMode::Group, 1, replicas);
        group.wait_until_healthy();
        group
    }

    /// Starts shards with equal ranges of slots.
    pub(crate) fn cluster(plan: Plan, shards: usize, replicas: usize) -> Deployment {
        let cluster = Deployment::start(plan, ClusterMode::Cluster, shards, replicas);
        let nodes = &cluster.nodes;
        for shard in 0..shards {
            let [first, end] = [shard, shard + 1].map(|shard| shard * SLOTS / shards);
            nodes.call_ok(shard, &format!("CLUSTER ADDSLOTSRANGE {first} {}", end - 1));
            for replica in cluster.members(shard).skip(1) {
                nodes.call_ok(replica, &format!("CLUSTER REPLICATE {}", nodes.id(shard)));
            }
        }
        cluster.wait_until_healthy();
        cluster
    }

    fn start(plan: Plan, mode: ClusterMode, shards: usize, replicas: usize) -> Deployment {
        let witness = shards * (1 + replicas);
        let http = Vec::from_iter((0..=witness).map(|_| free_address()));
        let mut nodes = plan.mode(mode).endpoints().start(0);
        nodes.allow_warning("The AOF ends with an incomplete command");
        for (node, address) in http.iter().enumerate() {
            let http_port = address.port().to_string();
            let is_witness = if node == witness { "yes" } else { "no" };
            nodes.add(&["--http-port", &http_port, "--witness", is_witness]);
        }
        (1..=witness).for_each(|node| nodes.meet(node, 0));
        nodes.wait("all nodes to join", |nodes| {
            (0..=witness).all(|node| nodes.members(node).len() == nodes.count())
        });
        Deployment {
            nodes,
            shards,
            witness,
            http,
            mode,
        }
    }

    /// Connects to the endpoint of `node`.
    #[track_caller]
    pub(crate) fn connect_to(&self, node: usize) -> Connection {
        Connection::open(self.nodes.endpoint(node))
    }

    /// Connects to the endpoint of the witness.
    #[track_caller]
    pub(crate) fn connect(&self) -> Connection {
        self.connect_to(self.witness)
    }

    /// Connects to the own port of `node`.
    #[track_caller]
    pub(crate) fn direct(&self, node: usize) -> Connection {
        Connection::open(self.nodes.node(node).address())
    }

    fn members(&self, shard: usize) -> impl Iterator<Item = usize> + use<> {
        (shard..self.witness).step_by(self.shards)
    }

    #[track_caller]
    fn member_with_role(&self, shard: usize, role: &str) -> usize {
        let running = self.nodes.running();
        let has_role =
            |node: &usize| running.contains(node) && self.nodes.group_field(*node, "role") == role;
        wait_for(TIMEOUT, || self.members(shard).find(has_role)).expect("a node has the role")
    }

    #[track_caller]
    pub(crate) fn primary(&self, shard: usize) -> usize {
        self.member_with_role(shard, "master")
    }

    #[track_caller]
    pub(crate) fn replica(&self, shard: usize) -> usize {
        self.member_with_role(shard, "slave")
    }

    /// Returns a hash tag, with its braces, whose slot belongs to `shard` until it is migrated.
    pub(crate) fn tag(&self, shard: usize) -> String {
        let slots = shard * SLOTS / self.shards..(shard + 1) * SLOTS / self.shards;
        let mut tags = (0..SLOTS).map(|number| format!("{{{number}}}"));
        tags.find(|tag| slots.contains(&slot(tag))).expect("a tag")
    }

    /// Returns a numeric field of INFO on the own port of `node`.
    #[track_caller]
    pub(crate) fn number(&self, node: usize, field: &str) -> u64 {
        let info = self.direct(node).call("INFO clients memory stats");
        info_field(&info, field)
            .and_then(|text| text.parse().ok())
            .expect(field)
    }

    #[track_caller]
    pub(crate) fn wait_for_number(&self, node: usize, field: &str, expected: u64) {
        let description = format!("{field}:{expected} on node {node}");
        self.nodes
            .wait(&description, |_| self.number(node, field) == expected);
    }

    pub(crate) fn passes_probe(&self, node: usize, path: &str) -> bool {
        probe_passes(self.http[node], path, TIMEOUT)
    }

    /// Waits until any one node may fail.
    #[track_caller]
    pub(crate) fn wait_until_healthy(&self) {
        let voters = if self.nodes.count() < 5 { 3 } else { 5 };
        for node in 0..self.nodes.count() {
            self.nodes.wait("the voters and readiness", |_| {
                self.raft_status(node)
                    .is_some_and(|raft| raft.voters == voters && raft.leader.is_some())
                    && self.passes_probe(node, "/readyz")
            });
        }
        for shard in 0..self.shards {
            self.nodes.wait("the replicas", |_| self.is_in_sync(shard));
        }
    }

    fn is_in_sync(&self, shard: usize) -> bool {
        let primary = self.primary(shard);
        let field = |name| self.nodes.group_field(primary, name);
        let replicas = (self.members(shard).count() - 1).to_string();
        field("connected_slaves") == replicas
            && (field("ack_mode") != "durable" || field("insync_replicas") == replicas)
            && self
                .members(shard)
                .all(|node| node == primary || self.is_replicating(node))
    }

    /// Waits until the fault has made another node the primary of `shard`. Returns the former one.
    #[track_caller]
    pub(crate) fn inject(&mut self, fault: Fault, shard: usize) -> usize {
        let former = self.primary(shard);
        self.replace(fault, former);
        former
    }

    /// Like [`Deployment::inject`], for a primary that the caller has looked up.
    #[track_caller]
    pub(crate) fn replace(&mut self, fault: Fault, primary: usize) {
        let shard = primary % self.shards;
        match fault {
            Fault::Switchover => {
                let command = match self.mode {
                    ClusterMode::Cluster => "CLUSTER FAILOVER",
                    ClusterMode::Group => "REPLICAOF NO ONE",
                };
                self.nodes.call_ok(self.replica(shard), command);
            }
            Fault::Kill => self.nodes.kill(primary),
            Fault::Freeze => self.nodes.freeze(primary),
        }
        self.nodes
            .wait("a new primary", |_| self.primary(shard) != primary);
    }

    /// Waits until the witness of a group knows the current primary. Before that, a command without a receipt is in flight
    /// during the failover, and may get UNCERTAIN.
    #[track_caller]
    pub(crate) fn wait_for_witness(&self) {
        let epoch = |node| self.nodes.group_field(node, "group_epoch").parse::<u64>();
        let current = epoch(self.primary(0)).expect("an epoch");
        self.nodes
            .wait("the witness", |_| epoch(self.witness) == Ok(current));
    }

    /// Brings the victim of a fault back as a replica.
    #[track_caller]
    pub(crate) fn repair(&mut self, fault: Fault, victim: usize) {
        match fault {
            Fault::Switchover => {}
            Fault::Kill => self.nodes.restart(victim).expect("the node restarts"),
            Fault::Freeze => self.nodes.thaw(victim),
        }
        self.wait_until_healthy();
    }

    /// Runs `step` so many times, while clients of the witness must get only true replies.
    pub(crate) fn under_load(
        &mut self,
        steps: usize,
        mut step: impl FnMut(&mut Deployment, usize),
    ) {
        let application = Arc::new(Application::new(["a", "b", "c", "d"].map(str::to_owned)));
        let clients = Vec::from_iter((0..4).map(|number| {
            let (application, mut connection) = (application.clone(), self.connect());
            thread::spawn(move || {
                application.run(&mut connection.client, number, Duration::from_millis(2))
            })
        }));
        for number in 0..=steps {
            let wanted = application.operations() + 100;
            self.nodes.wait("replies", |_| {
                application.is_stopped() || application.operations() >= wanted
            });
            if number < steps {
                step(self, number);
            }
        }
        application.stop();
        for client in clients {
            assert_eq!(client.join().expect("no panic"), Ok(()));
        }
        assert_eq!(application.verify(&mut self.connect().client), Ok(()));
    }

    /// Injects a fault and repairs it.
    #[track_caller]
    pub(crate) fn fail_over(&mut self, fault: Fault, shard: usize) {
        eprintln!("{fault:?} in shard {shard}");
        let former = self.inject(fault, shard);
        self.repair(fault, former);
    }
}

impl Drop for Deployment {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("{}", self.nodes.logs());
        }
    }
}

pub(crate) fn slot(key: &str) -> usize {
    Slot::of(key.as_bytes()).index()
}
