//! Applications built on Redis run unmodified: queues, locks, rate limiters and caches.

use std::ffi::OsString;
use std::path::Path;

use almandine_tests::clients::{Fault, Library, Mode, Plan, Servers, run_plan};
use almandine_tests::process::{TestNode, Tool};

/// Runs a file of `data/programs` against a node.
#[track_caller]
fn run_program(tool: Tool, file: &str) {
    let node = TestNode::start();
    let program = Path::new(almandine_tests::DIR).join("data/programs");
    let port = node.address().port().to_string();
    let run = tool
        .args([program.join(file).into_os_string(), OsString::from(port)])
        .run(b"");
    let succeeded = run.succeeded();
    assert!(succeeded && run.out.ends_with("all went well\n"), "{run:?}");
}

#[test]
#[ignore = "needs Node.js packages"]
fn bullmq_processes_jobs() {
    run_program(Tool::node_with("bullmq"), "bullmq.js");
}

#[test]
#[ignore = "needs Node.js packages"]
fn limiters_locks_and_socket_io_work() {
    run_program(Tool::node_with("redlock"), "limits_and_locks.js");
}

#[test]
#[ignore = "needs Python packages"]
fn json_and_probabilistic_apis_of_redis_py_work() {
    // The program needs redis-py 5, which has added that module. Debian 12 has version 4.
    run_program(Tool::python_with("redis._parsers"), "modules.py");
}

#[test]
#[ignore = "needs Node.js packages"]
fn json_and_probabilistic_apis_of_node_redis_work() {
    run_program(Tool::node_with("redis"), "modules.js");
}

#[test]
#[ignore = "needs Python packages"]
fn celery_joins_a_chord() {
    run_program(Tool::python_with("celery, redis"), "celery_chord.py");
}

#[test]
#[ignore = "needs Python packages"]
fn rq_and_django_work() {
    run_program(Tool::python_with("rq, django"), "rq_jobs.py");
}

#[test]
#[ignore = "needs Node.js packages"]
fn locks_of_laravel_have_one_owner() {
    run_program(Tool::node_with("ioredis"), "laravel_locks.js");
}

#[test]
#[ignore = "needs Node.js packages"]
fn pending_entries_of_killed_consumer_are_processed_once() {
    run_program(Tool::node_with("ioredis"), "consumer_group.js");
}

/// Runs the Go and Java libraries together, with the settings that the manual recommends.
#[track_caller]
fn run_libraries(mode: Mode, faults: &[Fault]) {
    let mut args = mode.durable_args();
    // A busy host must not cause further failovers.
    args.extend(["--cluster-node-timeout", "5000"].map(str::to_owned));
    let plan = Plan {
        mode,
        servers: Servers::Ours(args),
        libraries: Library::GO_AND_JAVA.to_vec(),
        faults: faults.to_vec(),
        times: 1,
    };
    let report = run_plan(&plan, |line| eprintln!("{line}"));
    let report = report.unwrap_or_else(|error| panic!("{error}"));
    assert_eq!(report.lost, 0, "{report}");
}

#[test]
#[ignore = "needs the Go and Java clients"]
fn go_and_java_clients_survive_a_restart() {
    run_libraries(Mode::Standalone, &[Fault::Killed]);
}

#[test]
#[ignore = "needs the Go and Java clients"]
fn go_and_java_clients_survive_failovers_through_sentinel() {
    run_libraries(Mode::Group, &[Fault::Switched, Fault::Killed]);
}

#[test]
#[ignore = "needs the Go and Java clients"]
fn go_and_java_clients_survive_a_migration_and_failovers_in_a_cluster() {
    run_libraries(
        Mode::Cluster,
        &[Fault::Migrated, Fault::Switched, Fault::Killed],
    );
}
