//! Client libraries with their default settings and one address.
//!
//! For each acknowledged write, a program prints the library's name and the next of 0, 1, 2, ... Any other line is a failure.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

use almandine_tests::clients::Library;
use almandine_tests::process::{BackgroundProcess, Tool};

use super::deployment::{Deployment, Fault, durable};
use crate::fixture::{join, run, wait_for_status};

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

    fn count(&self, name: &str) -> u64 {
        assert!(self.failures.is_empty(), "{self:#?}");
        self.writes.get(name).copied().unwrap_or(0)
    }
}

/// Programs that use the endpoint of the witness.
pub(crate) struct Applications {
    /// Separated by spaces.
    names: &'static str,
    output: Arc<Mutex<Output>>,
    _running: Vec<BackgroundProcess>,
}

impl Applications {
    pub(crate) fn start(
        deployment: &Deployment,
        names: &'static str,
        programs: Vec<Tool>,
    ) -> Applications {
        let port = deployment.nodes.endpoint(deployment.witness).port();
        let output = Arc::new(Mutex::new(Output::default()));
        let start = |program: Tool| {
            let (output, program) = (output.clone(), program.args([port.to_string()]));
            program.start_with_output(move |line| output.lock().expect("no panic").record(line))
        };
        let applications = Applications {
            names,
            _running: programs.into_iter().map(start).collect(),
            output,
        };
        applications.wait_for_writes(deployment);
        applications
    }

    #[track_caller]
    pub(crate) fn wait_for_writes(&self, deployment: &Deployment) {
        let count = |name| self.output.lock().expect("no panic").count(name);
        let before = Vec::from_iter(self.names.split(' ').map(|name| (name, count(name))));
        for (name, before) in before {
            deployment.nodes.wait(name, |_| count(name) >= before + 20);
        }
    }
}

pub(crate) fn program(name: &str) -> PathBuf {
    Path::new(almandine_tests::DIR)
        .join("data/endpoint")
        .join(name)
}

#[test]
#[ignore = "needs Python, Node.js, Go and Java packages"]
fn default_clients_see_no_exception_when_the_primary_is_killed() {
    let mut group = Deployment::group(durable(&[]));
    let suite = |library: Library| {
        let program = library.program().with_environment("CLIENT_DEFAULTS=1");
        program.args([library.name(), "standalone"])
    };
    let programs = vec![
        Tool::python_with("celery, redis").args([program("applications.py")]),
        Tool::node_with("bullmq").args([program("applications.js")]),
        Tool::python_with("redis._parsers").args([program("time_series.py")]),
        Tool::node_with("redis").args([program("time_series.js")]),
        suite(Library::Jedis),
        suite(Library::GoRedis),
    ];
    let names = "redis-py celery ioredis bullmq jedis go-redis redis-py-ts node-redis-ts";
    let applications = Applications::start(&group, names, programs);
    for fault in [Fault::Kill, Fault::Switchover, Fault::Kill] {
        group.fail_over(fault, 0);
        applications.wait_for_writes(&group);
    }
}

#[test]
#[ignore = "needs Python, Node.js and Ruby packages"]
fn job_queues_in_whole_databases_notice_no_failover_move_or_scaling() {
    let mut cluster = Deployment::cluster(durable(&["--cluster-databases", "6"]), 2, 1);
    let port = cluster.nodes.port(cluster.witness);
    run(port, "database whole --wait 1 2 3 4 5").success();
    let programs = vec![
        Tool::python_with("celery, redis").args([program("applications.py"), "1".into()]),
        Tool::node_with("bullmq").args([program("applications.js"), "2".into()]),
        Tool::python_with("rq").args([program("queues.py")]),
        Tool::named("ruby").args([program("sidekiq_jobs.rb")]),
    ];
    let names = "redis-py celery ioredis bullmq rq pipeline cache sidekiq";
    let applications = Applications::start(&cluster, names, programs);
    for (fault, shard) in [(Fault::Kill, 0), (Fault::Switchover, 1), (Fault::Kill, 1)] {
        cluster.fail_over(fault, shard);
        applications.wait_for_writes(&cluster);
    }
    let spares = [(); 4].map(|()| join(&mut cluster.nodes, 0, &[]));
    wait_for_status(port, |status| {
        status["nodes"].as_array().map(Vec::len) == Some(9)
    });
    let operate = |line: &str| {
        run(port, line).success();
        applications.wait_for_writes(&cluster);
    };
    operate("scale --shards 4 --replicas 1");
    for db in 1..=5 {
        let target = cluster.nodes.id(spares[db % spares.len()]);
        operate(&format!("database move {db} --to {target}"));
    }
    operate("scale --shards 2 --yes");
}
