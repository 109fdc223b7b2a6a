//! Applies an operator's mistakes to a group or a cluster. Whenever `status` says healthy, the deployment must survive
//! the loss of a node.

use std::fs::{Permissions, set_permissions};
use std::net::SocketAddr;
use std::os::unix::fs::PermissionsExt;
use std::time::{Duration, SystemTime};

use almandine_probe::free_port;
use almandine_storage::Rng;
use almandine_tests::authority::CertificateAuthority;
use almandine_tests::cluster::{Cluster, ClusterMode, Plan, Port};
use almandine_tests::process::{LinkFault, Output, wait_with};
use almandine_tests::resp::{Client, Value, info_field};
use almandine_tests::seed;
use rcgen::ExtendedKeyUsagePurpose;

use crate::fixture::{exit_code, run};

#[derive(Debug, Clone, Copy)]
enum Slip {
    PasswordWithoutMasterauth,
    PasswordOnOneNode,
    AclRule,
    Secret,
    ExpiringCertificate,
    ServerOnlyCertificate,
    ForeignCertificate,
    Blocked(Port),
    AnnouncedAddress,
    SmallerMaxmemory,
    ReadOnlyDisk,
    FullDisk,
    PriorityZero,
    MoreRequiredReplicas,
    ClientPort(Listener),
    NoHostname,
}

/// The process behind a port that is announced to clients.
#[derive(Debug, Clone, Copy)]
enum Listener {
    None,
    OtherNode,
    SameNode,
}

const CREDENTIALS: [Slip; 7] = [
    Slip::PasswordWithoutMasterauth,
    Slip::PasswordOnOneNode,
    Slip::AclRule,
    Slip::Secret,
    Slip::ExpiringCertificate,
    Slip::ServerOnlyCertificate,
    Slip::ForeignCertificate,
];
const RESOURCES: [Slip; 8] = [
    Slip::Blocked(Port::Client),
    Slip::Blocked(Port::Bus),
    Slip::AnnouncedAddress,
    Slip::SmallerMaxmemory,
    Slip::ReadOnlyDisk,
    Slip::FullDisk,
    Slip::PriorityZero,
    Slip::MoreRequiredReplicas,
];
const CLIENT_ADDRESSES: [Slip; 4] = [
    Slip::ClientPort(Listener::None),
    Slip::ClientPort(Listener::OtherNode),
    Slip::ClientPort(Listener::SameNode),
    Slip::NoHostname,
];

impl Slip {
    /// Returns the texts of which `status` must print one, unless the slip is harmless.
    fn symptoms(self) -> &'static [&'static str] {
        match self {
            Slip::PasswordWithoutMasterauth => &["authentication failed"],
            Slip::PasswordOnOneNode | Slip::AclRule => {
                &["other passwords or ACL rules", "authentication failed"]
            }
            Slip::Secret => &["compare cluster-secret", "is cut off from the quorum"],
            Slip::ExpiringCertificate => &["certificate that expires"],
            Slip::ServerOnlyCertificate | Slip::ForeignCertificate => {
                &["cannot open a replication link"]
            }
            Slip::Blocked(Port::Client) | Slip::AnnouncedAddress => {
                &["cannot open a replication link"]
            }
            Slip::Blocked(Port::Bus) => &["gets no heartbeats"],
            Slip::SmallerMaxmemory => &["smaller maxmemory"],
            Slip::ReadOnlyDisk | Slip::FullDisk => {
                &["cannot write to the directory", "failing disk"]
            }
            Slip::PriorityZero => &["no replica that may be promoted"],
            Slip::MoreRequiredReplicas => &["would need 2 replica(s)"],
            Slip::ClientPort(Listener::None) => &["not reachable at its address for clients"],
            Slip::ClientPort(Listener::OtherNode) => &["another server has this address"],
            Slip::ClientPort(Listener::SameNode) => &[],
            Slip::NoHostname => &["has no cluster-announce-hostname"],
        }
    }
}

/// Three nodes that hold the same data.
struct Group {
    mode: ClusterMode,
    nodes: Cluster,
    authority: CertificateAuthority,
    primary: usize,
    /// The application's password, which is the one that the primary accepts.
    password: &'static str,
}

impl Group {
    fn start(mode: ClusterMode, rng: &mut Rng) -> Group {
        let authority = CertificateAuthority::new();
        let mut pick = |choices: [&'static str; 2]| choices[rng.below(2)];
        let line = format!(
            "{} --tls-cluster yes --tls-replication {} --ack-mode {} {} --appendonly yes --cluster-node-timeout 2000 \
             --requirepass old --masterauth old --user ops on >ops ~* &* +@all",
            authority.args("server").join(" "),
            pick(["yes", "no"]),
            pick(["durable", "async"]),
            pick(["--cluster-secret s", ""]),
        );
        eprintln!("{line}");
        let mut args = Vec::from_iter(line.split_whitespace());
        if mode == ClusterMode::Cluster {
            args.extend(["--cluster-primaries", "1", "--cluster-replicas", "2"]);
        }
        let plan = Plan::new().mode(mode).args(&args);
        let mut nodes = plan.proxies().file_limits().tls_ports().start(1);
        for text in [
            "Cannot authenticate a peer on the bus",
            "Cannot replicate from the primary",
            "Error accepting a client connection",
            "Error setting up a connection",
            "Delaying a replica's return to the in-sync set",
            "This node has a defect",
            // Which write meets a read-only directory or a full disk first depends on timing.
            "Permission denied",
            "File too large",
            "This primary cannot serve; stepping down",
        ] {
            nodes.allow_warning(text);
        }
        let seeds = nodes.seeds();
        for _ in 0..2 {
            nodes.add(&["--cluster-seeds", &seeds]);
        }
        let mut group = Group {
            mode,
            nodes,
            authority,
            primary: 0,
            password: "old",
        };
        group.wait("a healthy group", |it| {
            let status = it.tool(0, "status").out;
            (status.starts_with("healthy") && status.contains("Survives the loss")).then_some(())
        });
        group.primary = group.wait("a first write", |it| it.writable("SET data kept"));
        group.wait("replication", |it| {
            (0..3)
                .all(|node| it.ask(node, "GET data") == Value::bulk("kept"))
                .then_some(())
        });
        group
    }

    #[track_caller]
    fn wait<T>(&self, goal: &str, probe: impl Fn(&Group) -> Option<T>) -> T {
        wait_with(
            goal,
            || probe(self),
            || {
                let running = self.nodes.running().into_iter();
                let statuses = String::from_iter(running.map(|it| self.tool(it, "status").out));
                format!("{statuses}\n{}", self.nodes.logs())
            },
        )
    }

    fn tool(&self, node: usize, line: &str) -> Output {
        run(
            self.nodes.node(node).address().port(),
            &format!("{line} --user ops -a ops"),
        )
    }

    #[track_caller]
    fn ask(&self, node: usize, line: &str) -> Value {
        let mut client = self.nodes.client(node);
        client.line("AUTH ops ops").expect("a reply");
        if self.mode == ClusterMode::Cluster {
            client.line("READONLY").expect("a reply");
        }
        client.line(line).expect("a reply")
    }

    #[track_caller]
    fn change(&self, node: usize, line: &str) {
        assert_eq!(self.ask(node, line), Value::ok(), "{line}");
    }

    /// Returns the node on which the application's write succeeds.
    fn writable(&self, write: &str) -> Option<usize> {
        let mut nodes = self.nodes.running().into_iter();
        nodes.find(|&node| self.send(self.nodes.node(node).address(), write) == Some(Value::ok()))
    }

    /// Sends a request as the application.
    fn send(&self, address: SocketAddr, line: &str) -> Option<Value> {
        let mut client = Client::connect(address).ok()?;
        client.call(&["AUTH", self.password]).ok()?;
        client.line(line).ok()
    }

    fn apply(&mut self, slip: Slip, rng: &mut Rng) {
        let replicas = [1, 2].map(|it| (self.primary + it) % 3);
        let (any, replica) = (rng.below(3), replicas[rng.below(2)]);
        eprintln!(
            "{slip:?}: node {any} or replica {replica}; the primary is {}",
            self.primary
        );
        match slip {
            Slip::PasswordWithoutMasterauth => {
                (0..3).for_each(|node| self.change(node, "CONFIG SET requirepass new"));
                self.password = "new";
            }
            Slip::PasswordOnOneNode => {
                self.change(any, "CLUSTER SETTINGS LOCAL CONFIG SET requirepass other");
                self.password = if any == self.primary {
                    "other"
                } else {
                    self.password
                };
            }
            Slip::AclRule => {
                let rule = ["-set", "-psync", "resetkeys"][any];
                self.change(
                    replica,
                    &format!("CLUSTER SETTINGS LOCAL ACL SETUSER default {rule}"),
                );
            }
            Slip::Secret => self.change(replica, "CONFIG SET cluster-secret other"),
            Slip::ExpiringCertificate | Slip::ServerOnlyCertificate | Slip::ForeignCertificate => {
                self.replace_certificate(any, slip)
            }
            Slip::Blocked(port) => {
                let fault = [LinkFault::Closed, LinkFault::Silent][any % 2];
                self.nodes.block_between(replicas, port, fault);
            }
            Slip::AnnouncedAddress => self.announce_free_port(replica),
            Slip::SmallerMaxmemory => {
                let setting = ["1mb", "1mb maxmemory-policy allkeys-lru", "4gb"][any];
                self.change(replica, &format!("CONFIG SET maxmemory {setting}"));
            }
            Slip::ReadOnlyDisk => self.set_mode(any, 0o555),
            Slip::FullDisk => self.nodes.limit_files(replica, 1024),
            Slip::PriorityZero => {
                let chosen = replicas.into_iter().skip(any % 2);
                chosen.for_each(|node| self.change(node, "CONFIG SET replica-priority 0"));
            }
            Slip::MoreRequiredReplicas => {
                self.change(replica, "CONFIG SET min-replicas-to-write 2")
            }
            Slip::ClientPort(listener) => {
                let port = match listener {
                    Listener::None => free_port().expect("a free port"),
                    Listener::OtherNode => self.nodes.node((any + 1) % 3).address().port(),
                    Listener::SameNode => self.nodes.node(any).address().port(),
                };
                self.change(
                    any,
                    &format!("CONFIG SET cluster-announce-client-port {port}"),
                );
            }
            Slip::NoHostname => {
                self.change(any, "CONFIG SET cluster-preferred-endpoint-type hostname")
            }
        }
    }

    fn announce_free_port(&self, replica: usize) {
        let port = free_port().expect("a free port");
        let line =
            format!("CONFIG SET cluster-announce-port {port} cluster-announce-tls-port {port}");
        self.change(replica, &line);
        // The announcement is committed after the reply.
        self.wait("new address", |it| {
            let members = it
                .ask(it.primary, "CLUSTER VOTERS")
                .elements()?
                .pop()?
                .elements()?;
            members
                .iter()
                .filter_map(Value::text)
                .find(|it| it.contains(&format!(":{port} ")))
        });
    }

    fn replace_certificate(&self, node: usize, slip: Slip) {
        let stranger = CertificateAuthority::new();
        let authority = match slip {
            Slip::ForeignCertificate => &stranger,
            _ => &self.authority,
        };
        let name = format!("{slip:?}");
        authority.issue_with(&name, |params| match slip {
            Slip::ExpiringCertificate => {
                let now = SystemTime::UNIX_EPOCH.elapsed().expect("a clock");
                params.not_after =
                    rcgen::date_time_ymd(1970, 1, 1) + now + Duration::from_secs(3600);
            }
            Slip::ServerOnlyCertificate => {
                params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth]
            }
            _ => {}
        });
        let [certificate, key] = ["crt", "key"].map(|it| authority.path(&format!("{name}.{it}")));
        let reply = self.ask(
            node,
            &format!("CONFIG SET tls-cert-file {certificate} tls-key-file {key}"),
        );
        assert_eq!(
            reply.is_error(),
            matches!(slip, Slip::ServerOnlyCertificate),
            "{:?}",
            reply.text()
        );
    }

    fn set_mode(&self, node: usize, mode: u32) {
        set_permissions(self.nodes.dir(node).path("."), Permissions::from_mode(mode))
            .expect("chmod");
    }

    fn survives(&mut self, victim: usize) {
        eprintln!("healthy; killing node {victim}");
        self.nodes.kill(victim);
        let primary = self.wait("write after the kill", |it| it.writable("SET later 1"));
        assert_eq!(self.ask(primary, "GET data"), Value::bulk("kept"));
        if self.mode == ClusterMode::Cluster {
            let replica = 3 - victim - primary;
            self.wait("redirect that works", |it| {
                let redirect = it.ask(replica, "SET later 2").text()?;
                let address = redirect.rsplit(' ').next()?.parse().ok()?;
                it.send(address, "SET later 2")
                    .filter(|reply| *reply == Value::ok())
            });
        }
    }

    /// Checks that `failover` refuses each replica that reports a defect which makes it unfit.
    fn refuses_unfit_targets(&self) {
        for replica in (0..3).filter(|&it| it != self.primary) {
            let info = self.ask(replica, "INFO health").text().expect("text");
            let kinds = ["directory", "limits", "users", "address"];
            if info_field(&info, "defect0")
                .is_some_and(|it| kinds.iter().any(|kind| it.contains(kind)))
            {
                let id = match self.mode {
                    ClusterMode::Cluster => self.ask(replica, "CLUSTER MYID").text(),
                    ClusterMode::Group => {
                        let info = self.ask(replica, "INFO").text().expect("text");
                        info_field(&info, "group_node_id").map(str::to_owned)
                    }
                };
                let output = self.tool(
                    self.primary,
                    &format!("failover --to {}", id.expect("an ID")),
                );
                assert_eq!(exit_code(&output), Some(1), "{output:?}");
            }
        }
    }
}

impl Drop for Group {
    fn drop(&mut self) {
        (0..3).for_each(|node| self.set_mode(node, 0o700));
    }
}

/// Applies each slip to a new group, sometimes with a second one.
fn check(mode: ClusterMode, slips: &[Slip]) {
    let mut rng = Rng::new(seed());
    for &slip in slips {
        let mut group = Group::start(mode, &mut rng);
        let all = [&CREDENTIALS[..], &RESOURCES].concat();
        let second = all.get(rng.below(3 * all.len())).copied();
        // A new address is committed only while the nodes are connected.
        let mut applied = Vec::from_iter(second.into_iter().chain([slip]));
        applied.sort_by_key(|it| !matches!(it, Slip::AnnouncedAddress));
        applied.iter().for_each(|&it| group.apply(it, &mut rng));
        // On a busy host, a first report may name only a check that has timed out.
        let is_healthy = group.wait("verdict", |it| {
            let status = it.tool(it.primary, "status");
            let is_named = applied
                .iter()
                .flat_map(|it| it.symptoms())
                .any(|it| status.out.contains(it));
            let is_healthy = exit_code(&status) == Some(0);
            (is_healthy || is_named).then_some(is_healthy)
        });
        let misleads_clients = matches!(
            slip,
            Slip::ClientPort(Listener::None | Listener::OtherNode) | Slip::NoHostname
        );
        assert!(!(is_healthy && misleads_clients), "{slip:?}");
        match is_healthy {
            true => group.survives((group.primary + [0, 0, 1, 2][rng.below(4)]) % 3),
            false => group.refuses_unfit_targets(),
        }
        assert!(
            !group.nodes.logs().contains("panicked"),
            "{}",
            group.nodes.logs()
        );
    }
}

#[test]
fn a_slip_with_credentials_is_named_or_harmless() {
    check(ClusterMode::Group, &CREDENTIALS);
}

#[test]
fn a_slip_with_the_network_a_disk_or_a_limit_is_named_or_harmless() {
    check(ClusterMode::Group, &RESOURCES);
}

#[test]
fn a_slip_with_credentials_in_a_cluster_is_named_or_harmless() {
    check(ClusterMode::Cluster, &CREDENTIALS);
}

#[test]
fn a_slip_with_the_network_a_disk_or_a_limit_in_a_cluster_is_named_or_harmless() {
    check(ClusterMode::Cluster, &RESOURCES);
}

#[test]
fn a_slip_with_an_address_for_clients_is_named_or_harmless() {
    check(ClusterMode::Cluster, &CLIENT_ADDRESSES);
}

#[test]
fn status_is_not_healthy_right_after_an_acl_rule_has_changed_on_one_node() {
    let group = Group::start(ClusterMode::Group, &mut Rng::new(seed()));
    let status = || group.tool(group.primary, "status").out;
    for node in [1, 0, 2].map(|it| (group.primary + it) % 3) {
        group.change(node, "CLUSTER SETTINGS LOCAL ACL SETUSER default -set");
        let first = status();
        assert!(first.starts_with("degraded"), "{first}");
        group.wait("report of the rule", |_| {
            status().find("other passwords or ACL rules")
        });
        group.change(node, "CLUSTER SETTINGS LOCAL ACL SETUSER default +@all");
        group.wait("repair", |_| status().starts_with("healthy").then_some(()));
    }
}
