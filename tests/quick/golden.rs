//! This version opens the data directories, and reads the bus messages, of every release in `data/golden/releases`.

use std::thread;

use almandine_cluster::frame::Frame;
use almandine_monitoring::console::summary;
use almandine_probe::free_port;
use almandine_tests::golden::{Expected, ExpectedNode, Release, flatten};
use almandine_tests::process::{Server, ServerBuilder, ServerProcess, StartError, retry};
use almandine_tests::resp::info_field;

/// Another process may take a free port before the node does.
const START_ATTEMPTS: usize = 5;
/// How many captures a test opens at once. All of them together have more nodes than two cores can serve with heartbeats.
const OPEN_MAX: usize = 4;

/// The data directories that the nodes of a release have left in one scenario.
struct Capture<'a> {
    release: &'a Release,
    /// Such as `group-killed`.
    dir: String,
    expected: Expected,
}

/// Returns the captures with these names, in all releases that have them.
fn captures<'a>(releases: &'a [Release], dirs: &[String]) -> Vec<Capture<'a>> {
    let mut found = Vec::new();
    for release in releases {
        for dir in dirs {
            if let Some(expected) = release.expected(dir) {
                found.push(Capture {
                    release,
                    dir: dir.clone(),
                    expected,
                });
            }
        }
    }
    assert!(!found.is_empty(), "no release has {dirs:?}");
    found
}

/// Starts all nodes at once in copies of their directories. Their ports are new, so they find each other through `cluster-seeds`.
fn start(capture: &Capture<'_>) -> Result<Vec<ServerProcess>, StartError> {
    let expected = &capture.expected;
    let ports = |_| Ok((free_port()?, free_port()?));
    let ports: Vec<(u16, u16)> = expected
        .nodes
        .iter()
        .map(ports)
        .collect::<std::io::Result<_>>()?;
    let seeds = ports
        .iter()
        .map(|(port, bus)| format!("127.0.0.1:{port}@{bus}"));
    let seeds: Vec<String> = seeds.collect();
    let start_one = |number: usize| {
        let (port, bus_port) = ports[number];
        let files = capture.release.files(&format!("{}/{number}", capture.dir));
        let mut start = ServerBuilder::new(Server::Almandine)
            .files(files)
            .port(port);
        if expected.nodes[number].id.is_some() {
            start = start.args(["--cluster-port", &bus_port.to_string()]);
            start = start.args(["--cluster-seeds"]).args(&seeds);
            // A node that starts late on a busy machine must not cause a failover.
            start = start.args(["--cluster-replica-no-failover", "yes"]);
        }
        start.args(&expected.args).run()
    };
    thread::scope(|scope| {
        let spawn = |number| scope.spawn(move || start_one(number));
        let starts: Vec<_> = (0..ports.len()).map(spawn).collect();
        let started = starts
            .into_iter()
            .map(|it| it.join().expect("the thread does not panic"));
        started.collect()
    })
}

/// Returns the reply to a command. Replicas of a cluster serve reads too.
fn call(node: &ServerProcess, command: &str) -> String {
    let mut client = node.client();
    // Only a cluster accepts this.
    let _ = client.line("READONLY");
    client
        .line(command)
        .map_or_else(|error| error.to_string(), flatten)
}

/// Returns the first difference between a node and what was captured.
fn compare(nodes: &[ServerProcess], number: usize, expected: &ExpectedNode) -> Result<(), String> {
    let node = &nodes[number];
    let same = |what: &str, found: Option<&str>, wanted: &str| match found == Some(wanted) {
        true => Ok(()),
        false => Err(format!("node {number}: {what} is {found:?}, not {wanted}")),
    };
    let info = call(node, "INFO replication");
    let field = |name: &str, wanted: &str| same(name, info_field(&info, name), wanted);
    match expected.primary {
        None => field("role", "master")?,
        Some(primary) => {
            let port = nodes[primary].address().port();
            field("master_port", &port.to_string())?;
            field("master_link_status", "up")?;
        }
    }
    match (&expected.id, info_field(&info, "group_node_id")) {
        (Some(id), Some(_)) => field("group_node_id", id)?,
        (Some(id), None) => same("the ID", Some(&call(node, "CLUSTER MYID")), id)?,
        (None, _) => {}
    }
    for (command, reply) in &expected.reads {
        same(command, Some(&call(node, command)), reply)?;
    }
    Ok(())
}

/// Returns an error until a write to the shard of a node is accepted and has reached that node.
fn write_through(
    nodes: &[ServerProcess],
    number: usize,
    expected: &ExpectedNode,
) -> Result<(), String> {
    let mut reads = expected.reads.iter();
    let key = reads.find_map(|(command, _)| command.strip_prefix("GET "));
    let key = key.expect("a string key");
    let primary = &nodes[expected.primary.unwrap_or(number)];
    let written = call(primary, &format!("SET {key} upgraded"));
    match (
        written.as_str(),
        call(&nodes[number], &format!("GET {key}")),
    ) {
        ("OK", read) if read == "upgraded" => Ok(()),
        (_, read) => Err(format!("node {number}: SET: {written}, GET: {read}")),
    }
}

fn open(capture: &Capture<'_>) {
    let name = format!("{}/{}", capture.release.name, capture.dir);
    let expected = &capture.expected;
    let is_port_taken = |started: &Result<_, StartError>| matches!(started, Err(StartError::Exited { log, .. }) if log.contains("in use"));
    let mut attempts = (0..START_ATTEMPTS).map(|_| start(capture));
    let started = attempts.find(|started| !is_port_taken(started));
    let nodes = started
        .expect("free ports")
        .unwrap_or_else(|error| panic!("{name}: {error}"));
    for check in [compare, write_through] {
        let outcome = retry(|| {
            let mut all = expected.nodes.iter().enumerate();
            all.try_for_each(|(number, node)| check(&nodes, number, node))
        });
        if let Err(difference) = outcome {
            let logs: Vec<String> = nodes.iter().map(ServerProcess::log).collect();
            panic!("{name}: {difference}\n{}", logs.join("\n"));
        }
    }
}

fn open_all(scenario: &str) {
    let releases = Release::all();
    let dirs = ["killed", "stopped"].map(|stop| format!("{scenario}-{stop}"));
    let captures = captures(&releases, &dirs);
    thread::scope(|scope| {
        for share in captures.chunks(captures.len().div_ceil(OPEN_MAX)) {
            scope.spawn(move || share.iter().for_each(open));
        }
    });
}

#[test]
fn standalone_nodes_of_every_release_start() {
    open_all("standalone");
}

#[test]
fn snapshots_of_every_release_load() {
    // A clean shutdown has saved everything.
    for mut capture in captures(&Release::all(), &["standalone-stopped".to_owned()]) {
        capture.expected.args.clear();
        let name = &capture.release.name;
        let nodes = start(&capture).unwrap_or_else(|error| panic!("{name}: {error}"));
        assert_eq!(
            compare(&nodes, 0, &capture.expected.nodes[0]),
            Ok(()),
            "{name}"
        );
    }
}

#[test]
fn clusters_of_every_release_resume() {
    open_all("cluster");
}

#[test]
fn two_nodes_of_every_release_resume_after_a_failover() {
    open_all("failover");
}

#[test]
fn two_nodes_of_every_release_resume_after_a_forced_failover() {
    open_all("forced-failover");
}

#[test]
fn groups_of_every_release_resume() {
    open_all("group");
}

#[test]
fn a_switched_site_resumes_with_its_time_series() {
    open_all("switched");
}

/// Cluster version 2 ("managed") adds atomic slot migration, CLUSTER LAYOUT and cluster-wide settings.
#[test]
fn clusters_at_version_2_resume() {
    open_all("managed");
}

#[test]
fn clusters_with_a_whole_database_resume() {
    open_all("databases");
}

#[test]
fn members_recognise_each_other_by_their_stored_keys() {
    open_all("protected");
}

#[test]
fn clusters_with_an_index_and_the_newer_types_resume() {
    open_all("indexed");
}

/// Re-encoding must give the same bytes, so that older releases can read this version's messages.
#[test]
fn bus_messages_of_every_release_decode_and_encode_unchanged() {
    for release in Release::all() {
        let mut files = release.files("bus");
        files.retain(|path, _| path.extension().is_some_and(|it| it == "msgpack"));
        assert!(!files.is_empty(), "{} has no messages", release.name);
        for (path, bytes) in files {
            let name = format!("{}/bus/{}", release.name, path.display());
            let frame = Frame::from_bytes(&bytes).unwrap_or_else(|error| panic!("{name}: {error}"));
            let file = path.file_name().expect("a name").to_string_lossy();
            assert!(file.starts_with(frame.body.name()), "{name}: {frame:?}");
            assert!(
                frame.to_bytes() == bytes,
                "{name} is encoded differently: {frame:?}"
            );
        }
    }
}

/// Unknown fields are ignored, so a renamed field would otherwise go unnoticed.
#[test]
fn console_messages_keep_their_fields() {
    let request = include_bytes!("../data/golden/console-3/request.json").trim_ascii_end();
    let reply = include_bytes!("../data/golden/console-3/reply.json").trim_ascii_end();
    let encoded = summary::Request::decode(request).and_then(|it| it.encode());
    assert_eq!(encoded.expect("a valid request"), request);
    // Version 17 has added the node's report to the summary.
    let report = include_bytes!("../data/golden/console-17/reply.json").trim_ascii_end();
    for golden in [reply, report] {
        let encoded = summary::Reply::decode(golden).and_then(|it| it.encode());
        let parse = |bytes: &[u8]| serde_json::from_slice(bytes).expect("valid JSON");
        assert_has_fields(&parse(&encoded.expect("a valid reply")), &parse(golden));
    }
}

fn assert_has_fields(value: &serde_json::Value, golden: &serde_json::Value) {
    match golden.as_object() {
        Some(fields) => {
            for (name, field) in fields {
                assert_has_fields(&value[name], field);
            }
        }
        None => assert_eq!(value, golden),
    }
}
