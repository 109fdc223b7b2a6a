//! A primary with data and clients, and one node that could take its place.

use almandine_health::Relation;
use almandine_tests::authority::CertificateAuthority;
use almandine_tests::cluster::{Cluster, ClusterMode, Plan};
use almandine_tests::process::{Output, wait_with};
use almandine_tests::resp::{Client, Value};

use super::application::Application;
use crate::fixture::{exit_code, run};

/// The parameters of both nodes. A busy host causes no failover.
pub(super) const PARAMETERS: &str = "--appendonly yes --cluster-node-timeout 15000 --isr-timeout 20000 --ack-timeout 25000 \
    --cluster-secret s --maxmemory-policy allkeys-lru --notify-keyspace-events E$ --repl-backlog-size 1mb --unixsocket socket \
    --tls-replication yes --tls-auth-clients no --standby-user ops --standby-password ops --standby-tls yes";
const USERS: &str = "--user ops on >ops ~* &* +@all --user app on >app ~* &* +@all";

/// The warnings that a successor with other parameters may cause.
const WARNINGS: &[&str] = &[
    "Cannot authenticate a peer on the bus",
    "Cannot reach a seed",
    "Cannot reach the other site",
    "Cannot replicate from the primary",
    "Error accepting a client connection",
    "expected a JWK set",
    "Search indexes cannot be built",
    "The AOF ends with an incomplete command",
    "The data of the former primary exceeds maxmemory",
    "this node joined its cluster with",
    "this node was a member of the replication group",
    "This node has a defect",
    "The switch of sites was aborted",
];

/// Where the data is that does not fit into a successor with less space.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Storage {
    Memory,
    Tier,
}

pub(super) struct Pair {
    relation: Relation,
    /// The primary is node 0 of the first. The successor is the last node of the last.
    sites: Vec<Cluster>,
    authority: CertificateAuthority,
    application: Application,
}

impl Pair {
    /// Starts the successor with the additional `args`, and waits until it has the data.
    pub(super) fn start(relation: Relation, storage: Storage, args: &[&str]) -> Pair {
        let authority = CertificateAuthority::new();
        let memory = match storage {
            Storage::Memory => "--maxmemory 64mb",
            Storage::Tier => "--maxmemory 12mb --tier-dir tier --tier-size 128mb",
        };
        // A durable primary would keep a replica that restarts this often out of the in-sync set.
        let mode = match relation {
            Relation::Replica => "async",
            Relation::Standby => "durable",
        };
        let line = format!(
            "{PARAMETERS} {USERS} {memory} --ack-mode {mode} {} --standby-tls-ca-cert-file {}",
            authority.args("server").join(" "),
            authority.path("ca.crt")
        );
        let plan = || {
            let plan = Plan::new().mode(ClusterMode::Group).tls_ports().endpoints();
            plan.args(&Vec::from_iter(line.split_whitespace()))
        };
        let mut sites = vec![plan().start(1)];
        let application = Application::start(&sites[0]);
        match relation {
            Relation::Replica => {
                let seeds = sites[0].seeds();
                sites[0].add(&[&["--cluster-seeds", &seeds], args].concat());
            }
            Relation::Standby => sites.push(plan().args(args).start(1)),
        }
        let mut pair = Pair {
            relation,
            sites,
            authority,
            application,
        };
        WARNINGS.iter().for_each(|it| pair.allow_warning(it));
        if relation == Relation::Standby {
            let name = match parameter(&mut pair.successor(), "standby-tls").as_str() {
                "yes" => "tls-port",
                _ => "port",
            };
            let port = parameter(&mut pair.primary(), name);
            let line = format!("standby follow --from 127.0.0.1:{port}");
            pair.wait("the sync", || {
                exit_code(&pair.tool_at_successor(&line)) == Some(0)
            });
        }
        pair.wait_for_health();
        pair
    }

    pub(super) fn allow_warning(&mut self, text: &str) {
        self.sites.iter_mut().for_each(|it| it.allow_warning(text));
    }

    /// Returns the site and the number of the successor.
    pub(super) fn successor_node(&mut self) -> (&mut Cluster, usize) {
        let site = self.sites.last_mut().expect("a site");
        let node = site.count() - 1;
        (site, node)
    }

    fn last(&self) -> (&Cluster, usize) {
        let site = self.sites.last().expect("a site");
        (site, site.count() - 1)
    }

    /// Connects as an administrator.
    pub(super) fn primary(&self) -> Client {
        administrator(self.sites[0].client(0))
    }

    pub(super) fn successor(&self) -> Client {
        let (site, node) = self.last();
        administrator(site.client(node))
    }

    pub(super) fn kill_primary(&mut self) {
        self.sites[0].kill(0);
    }

    pub(super) fn tool_at_primary(&self, line: &str) -> Output {
        run(self.sites[0].port(0), &format!("{line} --user ops -a ops"))
    }

    pub(super) fn tool_at_successor(&self, line: &str) -> Output {
        let (site, node) = self.last();
        run(site.port(node), &format!("{line} --user ops -a ops"))
    }

    #[track_caller]
    pub(super) fn wait(&self, goal: &str, mut is_reached: impl FnMut() -> bool) {
        let diagnostics = || {
            let statuses = [
                self.tool_at_primary("status"),
                self.tool_at_successor("status"),
            ];
            let statuses = statuses.map(|it| it.out + &it.err).join("\n");
            let logs = String::from_iter(self.sites.iter().map(Cluster::logs));
            format!("{statuses}\n{logs}")
        };
        wait_with(goal, || is_reached().then_some(()), diagnostics);
    }

    #[track_caller]
    pub(super) fn wait_for_health(&self) {
        self.wait("health", || {
            let status = self.tool_at_primary("status");
            exit_code(&status) == Some(0)
                && match self.relation {
                    Relation::Replica => status.out.contains("2 of 2 nodes"),
                    Relation::Standby => exit_code(&self.tool_at_successor("status")) == Some(0),
                }
        });
    }

    fn planned_step(&self) -> &'static str {
        match self.relation {
            Relation::Replica => "failover",
            Relation::Standby => "standby switch",
        }
    }

    /// Checks that `status` at each site prints `symptom`, and that the planned step then refuses.
    #[track_caller]
    pub(super) fn assert_named_and_refused(&self, symptom: &str) {
        let names = |status: Output| exit_code(&status) > Some(0) && status.out.contains(symptom);
        self.wait(symptom, || names(self.tool_at_primary("status")));
        if self.relation == Relation::Standby {
            self.wait(symptom, || names(self.tool_at_successor("status")));
        }
        self.assert_refused(symptom);
    }

    #[track_caller]
    pub(super) fn assert_seen_at_primary_and_refused(&self, symptom: &str) {
        self.wait(symptom, || {
            self.tool_at_primary("status").out.contains(symptom)
        });
        self.assert_refused(symptom);
    }

    #[track_caller]
    fn assert_refused(&self, reason: &str) {
        let step = self.tool_at_primary(self.planned_step());
        assert_eq!(exit_code(&step), Some(1), "{reason}: {step:?}");
    }

    /// Takes the planned step, with `flags`.
    #[track_caller]
    pub(super) fn hand_over(&self, flags: &str) {
        // A busy host can make one attempt time out.
        self.wait("the planned step", || {
            let role = self.successor().line("ROLE").ok().and_then(Value::elements);
            if role.is_some_and(|it| it[0] == Value::bulk("master")) {
                return true;
            }
            let step = self.tool_at_primary(&format!("{} {flags}", self.planned_step()));
            eprintln!("{}{}", step.out, step.err);
            false
        });
    }

    /// Checks that the application gets the same replies after the planned step.
    #[track_caller]
    pub(super) fn assert_unnoticed_switchover(&mut self) {
        let before = self.application.run(&self.sites[0], 0, &self.authority);
        self.hand_over("");
        let site = self.sites.last().expect("a site");
        let after = self
            .application
            .run(site, site.count() - 1, &self.authority);
        for (before, after) in before.iter().zip(&after) {
            assert_eq!(before, after);
        }
    }
}

fn administrator(mut client: Client) -> Client {
    assert_eq!(client.line("AUTH ops ops").expect("a reply"), Value::ok());
    client
}

pub(super) fn parameter(client: &mut Client, name: &str) -> String {
    let reply = client.call(&["CONFIG", "GET", name]).expect("a reply");
    let value = reply.elements().and_then(|it| it.get(1)?.text());
    value.unwrap_or_else(|| panic!("no parameter {name}"))
}
