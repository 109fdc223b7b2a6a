//! Client libraries with their default settings and one address.
//!
//! For each acknowledged write, a program prints the library's name and the next of 0, 1, 2, ... Any other line is a failure.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::{Arc, Mutex};

use almandine_tests::clients::Library;
use almandine_tests::process::Tool;

use super::deployment::{Deployment, Fault, durable};

const NAMES: [&str; 8] = [
    "redis-py",
    "celery",
    "ioredis",
    "bullmq",
    "jedis",
    "go-redis",
    "redis-py-ts",
    "node-redis-ts",
];

#[derive(Debug, Default)]
struct Output {
    writes: BTreeMap<String, u64>,
    failures: Vec<String>,
}

impl Output {
    fn record(&mut self, line: &str) {
        let (name, rest) = line.split_once(' ').unwrap_or_default();
        let writes = self.writes.entry(name.to_owned()).or_default();
        match rest.parse() == Ok(*writes) {
            true => *writes += 1,
            false => self.failures.push(line.to_owned()),
        }
    }

    fn counts(&self) -> [u64; NAMES.len()] {
        assert!(self.failures.is_empty(), "{self:#?}");
        NAMES.map(|name| self.writes.get(name).copied().unwrap_or(0))
    }
}

#[test]
#[ignore = "needs Python, Node.js, Go and Java packages"]
fn default_clients_see_no_exception_when_the_primary_is_killed() {
    let mut group = Deployment::group(durable(&[]));
    let port = group.nodes.endpoint(group.witness).port().to_string();
    let folder = Path::new(almandine_tests::DIR).join("data/endpoint");
    let suite = |library: Library| {
        let program = library.program().with_environment("CLIENT_DEFAULTS=1");
        program.args([library.name(), "standalone"])
    };
    let programs = [
        Tool::python_with("celery, redis").args([folder.join("applications.py")]),
        Tool::node_with("bullmq").args([folder.join("applications.js")]),
        Tool::python_with("redis._parsers").args([folder.join("time_series.py")]),
        Tool::node_with("redis").args([folder.join("time_series.js")]),
        suite(Library::Jedis),
        suite(Library::GoRedis),
    ];
    let output = Arc::new(Mutex::new(Output::default()));
    let _running = programs.map(|program| {
        let output = output.clone();
        let program = program.args([&port]);
        program.start_with_output(move |line| output.lock().expect("no panic").record(line))
    });
    let counts = || output.lock().expect("no panic").counts();
    let wait_for_writes = |group: &Deployment| {
        let before = counts();
        group.nodes.wait("writes of every library", |_| {
            counts()
                .iter()
                .zip(before)
                .all(|(now, before)| *now >= before + 20)
        });
    };
    wait_for_writes(&group);
    for fault in [Fault::Kill, Fault::Switchover, Fault::Kill] {
        group.fail_over(fault, 0);
        wait_for_writes(&group);
    }
}
