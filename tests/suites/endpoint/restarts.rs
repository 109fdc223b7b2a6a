//! Client libraries with their default settings count behind HAProxy, while all entry nodes restart in turn.
//!
//! For each increment, a program prints the name of its key and the reply, or `!` and the error. It repeats nothing itself.

use std::collections::BTreeMap;
use std::fs;
use std::net::TcpStream;
use std::path::Path;
use std::sync::{Arc, Mutex};

use almandine_tests::clients::{go_program, java_program};
use almandine_tests::process::{BackgroundProcess, Directory, Tool};

use super::deployment::{Deployment, durable, free_address};

const KEYS: [&str; 6] = [
    "ioredis",
    "node-redis",
    "redis-py",
    "redis-py-url",
    "go-redis",
    "lettuce",
];

#[derive(Debug, Default)]
struct Tally {
    acknowledged: u64,
    errors: BTreeMap<String, u64>,
    /// The first reply that shows an increment without a reply, or a repeated one.
    surplus: Option<String>,
}

impl Tally {
    fn record(&mut self, outcome: &str) {
        match outcome.strip_prefix("! ") {
            Some(error) => *self.errors.entry(error.to_owned()).or_default() += 1,
            None => {
                self.acknowledged += 1;
                if outcome.parse() != Ok(self.acknowledged) {
                    let surplus = format!("increment {} returned {outcome}", self.acknowledged);
                    self.surplus.get_or_insert(surplus);
                }
            }
        }
    }
}

/// Starts HAProxy with the manual's settings for the endpoint.
fn start_haproxy(group: &Deployment, port: u16, dir: &Directory) -> BackgroundProcess {
    let manual = fs::read_to_string("../docs/guides/connect.md").expect("read the manual");
    let section = manual
        .split("listen endpoint\n")
        .nth(1)
        .expect("the section");
    let settings = section
        .lines()
        .take_while(|line| !line.starts_with("  server "));
    let settings = Vec::from_iter(settings.filter(|line| !line.contains("bind")));
    let mut text = format!(
        "global\n maxconn 100\nlisten endpoint\n bind 127.0.0.1:{port}\n{}\n",
        settings.join("\n")
    );
    for (node, http) in group.http.iter().enumerate() {
        let endpoint = group.nodes.endpoint(node);
        text += &format!(" server n{node} {endpoint} port {}\n", http.port());
    }
    fs::write(dir.path("haproxy.cfg"), text).expect("write the file");
    let haproxy = Tool::named("haproxy")
        .args(["-db", "-f"])
        .args([dir.path("haproxy.cfg")]);
    haproxy.start_with_log(&dir.path("log"))
}

/// `RESTART_ROUNDS` sets how often each node restarts.
#[test]
#[ignore = "needs HAProxy, and Python, Node.js, Go and Java packages"]
fn counters_equal_their_acknowledged_increments_through_rolling_restarts() {
    let rounds = std::env::var("RESTART_ROUNDS").map_or(1, |it| it.parse().expect("a number"));
    let mut group = Deployment::group(durable(&[]));
    let (dir, address) = (Directory::new(), free_address());
    let _haproxy = start_haproxy(&group, address.port(), &dir);
    group
        .nodes
        .wait("HAProxy", |_| TcpStream::connect(address).is_ok());
    let folder = Path::new(almandine_tests::DIR).join("data/endpoint");
    let packages =
        std::env::var("REDIS_PY_8").expect("REDIS_PY_8 names the directory of redis-py 8");
    let python = Tool::python_with("sys").with_environment(&format!("PYTHONPATH={packages}"));
    let programs = [
        python.args([folder.join("counters.py")]),
        Tool::node_with("ioredis").args([folder.join("counters.js")]),
        go_program().args(["count"]),
        java_program("Counter"),
    ];
    let tallies = Arc::new(Mutex::new(BTreeMap::<String, Tally>::new()));
    let _running = programs.map(|program| {
        let tallies = tallies.clone();
        program
            .args([address.port().to_string()])
            .start_with_output(move |line| {
                let (key, outcome) = line.split_once(' ').unwrap_or_default();
                let mut tallies = tallies.lock().expect("no panic");
                tallies.entry(key.to_owned()).or_default().record(outcome);
            })
    });
    let counts = || {
        let tallies = tallies.lock().expect("no panic");
        assert!(
            tallies.values().all(|it| it.surplus.is_none()),
            "{tallies:#?}"
        );
        KEYS.map(|key| tallies.get(key).map_or(0, |it| it.acknowledged))
    };
    let wait_for_increments = |group: &Deployment| {
        let before = counts();
        group.nodes.wait("increments of every library", |_| {
            (counts().iter().zip(before)).all(|(now, before)| *now >= before + 20)
        });
    };
    wait_for_increments(&group);
    for node in (0..rounds).flat_map(|_| 0..3) {
        group.nodes.signal(node, libc::SIGTERM);
        assert_eq!(group.nodes.wait_for_exit(node), Some(0));
        group.nodes.restart(node).expect("the node restarts");
        group.wait_until_healthy();
        wait_for_increments(&group);
    }
    eprintln!("{tallies:#?}");
}
