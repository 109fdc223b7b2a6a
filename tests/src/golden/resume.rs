//! Starts nodes on the captured data directories, and compares their keys and topology with what was stored.

use std::collections::BTreeMap;
use std::path::Path;
use std::{fmt, fs, thread};

use almandine_probe::free_port;

use super::{Expected, ExpectedNode, Files, Release, flatten, run_commands, stored};
use crate::process::{Server, ServerBuilder, ServerProcess, StartError, retry};
use crate::resp::info_field;

/// Another process may take a free port before the node does.
const START_ATTEMPTS: usize = 5;
/// How many captures a test opens at once. All of them together have more nodes than two cores can serve with heartbeats.
const OPEN_MAX: usize = 4;

/// The data directories that the nodes of a release have left in one scenario.
struct Capture<'a> {
    release: &'a Release,
    /// Such as `group-killed`.
    dir: &'a str,
    expected: Expected,
}

/// One line of `nodes.conf`.
#[derive(Debug)]
struct Member {
    is_myself: bool,
    address: String,
    primary: Option<String>,
    epoch: u64,
    slots: String,
}

type Check = fn(&Capture<'_>, &[ServerProcess], usize) -> Result<(), String>;

/// Returns the scenario of a capture such as `group-killed`.
pub fn scenario_of(capture: &str) -> &str {
    let (scenario, _ending) = capture.rsplit_once('-').expect("the name of a capture");
    scenario
}

/// Resumes the captures of a scenario, from every release that has it.
///
/// # Panics
/// If no release has it, or a node differs from its description or accepts no write.
pub fn scenario(name: &str) {
    let releases = Release::all();
    let captures = captures(&releases, |dir| scenario_of(dir) == name);
    thread::scope(|scope| {
        for share in captures.chunks(captures.len().div_ceil(OPEN_MAX)) {
            scope.spawn(move || share.iter().for_each(resume));
        }
    });
}

/// Starts every standalone node that has shut down cleanly on its snapshot alone.
///
/// # Panics
/// If one lacks a key.
pub fn snapshots() {
    for mut capture in captures(&Release::all(), |dir| dir == "standalone-stopped") {
        capture.expected.args.clear();
        let nodes = start(&capture).unwrap_or_else(|error| panic!("{capture}: {error}"));
        assert_eq!(compare_replies(&capture, &nodes, 0), Ok(()), "{capture}");
    }
}

fn captures(releases: &[Release], is_wanted: impl Fn(&str) -> bool) -> Vec<Capture<'_>> {
    let mut found = Vec::new();
    for release in releases {
        for dir in release.captures().into_iter().filter(|dir| is_wanted(dir)) {
            found.push(Capture {
                release,
                dir,
                expected: release.expected(dir).expect("a description"),
            });
        }
    }
    assert!(!found.is_empty(), "no release has this scenario");
    found
}

impl Capture<'_> {
    fn files(&self, number: usize) -> Files {
        self.release.files(&format!("{}/{number}", self.dir))
    }

    /// Returns a node's line in its captured `nodes.conf`.
    fn stored_member(&self, number: usize) -> Member {
        let files = self.files(number);
        let text = String::from_utf8_lossy(&files[Path::new("nodes.conf")]);
        let myself = parse_members(&text).into_values().find(|it| it.is_myself);
        myself.expect("the file has the node's line")
    }
}

impl fmt::Display for Capture<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.release.name, self.dir)
    }
}

fn resume(capture: &Capture<'_>) {
    assert_stored_facts(capture);
    let is_port_taken = |started: &Result<_, StartError>| matches!(started, Err(StartError::Exited { log, .. }) if log.contains("in use"));
    let mut attempts = (0..START_ATTEMPTS).map(|_| start(capture));
    let started = attempts.find(|started| !is_port_taken(started));
    let nodes = started
        .expect("free ports")
        .unwrap_or_else(|error| panic!("{capture}: {error}"));
    let checks: [Check; 5] = [
        compare_role,
        compare_replies,
        compare_topology,
        promote,
        write_through,
    ];
    for check in checks {
        for number in 0..nodes.len() {
            if let Err(difference) = retry(|| check(capture, &nodes, number)) {
                let logs: Vec<String> = nodes.iter().map(ServerProcess::log).collect();
                panic!(
                    "{capture}: node {number}: {difference}\n{}",
                    logs.join("\n")
                );
            }
        }
    }
}

fn assert_stored_facts(capture: &Capture<'_>) {
    let nodes = capture.expected.nodes.iter().enumerate();
    for (number, node) in nodes.filter(|(_, node)| !node.stored.is_empty()) {
        let dir = format!("{}/{number}/nodes.db", capture.dir);
        let facts = stored::facts(&capture.release.files(&dir));
        let facts = facts.unwrap_or_else(|error| panic!("{capture}: node {number}: {error}"));
        for fact in &node.stored {
            assert!(
                facts.contains(fact),
                "{capture}: node {number} lacks `{fact}` among {facts:?}"
            );
        }
    }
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
        let files = capture.files(number);
        let mut start = ServerBuilder::new(Server::Almandine)
            .files(files)
            .port(port);
        if expected.nodes[number].id.is_some() {
            start = start.args(["--cluster-port", &bus_port.to_string()]);
            start = start.args(["--cluster-seeds"]).args(&seeds);
            // A node that starts late on a busy machine must not cause a failover.
            start = start.args(["--cluster-replica-no-failover", "yes"]);
        }
        let own_args = &expected.nodes[number].args;
        start.args(&expected.args).args(own_args).run()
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

/// Returns the reply to the last of the commands. Replicas of a cluster serve reads too.
fn call(node: &ServerProcess, commands: &str) -> String {
    let mut client = node.client();
    // Only a cluster accepts this.
    let _ = client.line("READONLY");
    run_commands(&mut client, commands).map_or_else(|error| error.to_string(), flatten)
}

fn same<T: PartialEq + fmt::Debug>(what: &str, found: T, wanted: T) -> Result<(), String> {
    match found == wanted {
        true => Ok(()),
        false => Err(format!("{what} is {found:?}, not {wanted:?}")),
    }
}

fn compare_role(
    capture: &Capture<'_>,
    nodes: &[ServerProcess],
    number: usize,
) -> Result<(), String> {
    let (node, expected) = (&nodes[number], &capture.expected.nodes[number]);
    let info = call(node, "INFO replication");
    let field = |name: &str, wanted: &str| same(name, info_field(&info, name), Some(wanted));
    match expected.primary {
        // The primary of a standby site replicates from the other site.
        None if capture.expected.promotion.is_some() => field("site_role", "standby")?,
        None => field("role", "master")?,
        Some(primary) => {
            let port = nodes[primary].address().port();
            field("master_port", &port.to_string())?;
            field("master_link_status", "up")?;
        }
    }
    match (&expected.id, info_field(&info, "group_node_id")) {
        (Some(id), Some(_)) => field("group_node_id", id),
        (Some(id), None) => same("the ID", &call(node, "CLUSTER MYID"), id),
        (None, _) => Ok(()),
    }
}

fn compare_replies(
    capture: &Capture<'_>,
    nodes: &[ServerProcess],
    number: usize,
) -> Result<(), String> {
    let (node, expected) = (&nodes[number], &capture.expected.nodes[number]);
    for (command, reply) in &expected.reads {
        same(command, &call(node, command), reply)?;
    }
    for (command, text) in &expected.shows {
        let reply = call(node, command);
        if !reply.contains(text) {
            return Err(format!("{command} lacks {text:?}: {reply}"));
        }
    }
    Ok(())
}

/// Compares a node's view of all members. It reads `nodes.conf`, because a group has no CLUSTER NODES.
fn compare_topology(
    capture: &Capture<'_>,
    nodes: &[ServerProcess],
    number: usize,
) -> Result<(), String> {
    let (node, expected) = (&nodes[number], &capture.expected.nodes);
    if expected[number].id.is_none() {
        return Ok(());
    }
    same("SAVECONFIG", &*call(node, "CLUSTER SAVECONFIG"), "OK")?;
    let text = fs::read_to_string(node.dir().join("nodes.conf"));
    let members = parse_members(&text.map_err(|error| error.to_string())?);
    same("the number of members", members.len(), expected.len())?;
    for (peer, described) in expected.iter().enumerate() {
        let member = described.id.as_ref().and_then(|id| members.get(id));
        let member = member.ok_or(format!("node {peer} is not among {members:?}"))?;
        // The new port also shows that this is not the captured file.
        let port = format!(":{}@", nodes[peer].address().port());
        let compared = match member.address.contains(&port) {
            true => compare_member(capture, peer, member),
            false => Err(format!("the address is {}", member.address)),
        };
        compared.map_err(|difference| format!("for node {peer}, {difference}"))?;
    }
    Ok(())
}

fn compare_member(capture: &Capture<'_>, number: usize, member: &Member) -> Result<(), String> {
    let nodes = &capture.expected.nodes;
    let primary = nodes[number].primary.and_then(|it| nodes[it].id.as_ref());
    same("the primary", member.primary.as_ref(), primary)?;
    if primary.is_some() {
        return same("the slots", &*member.slots, "");
    }
    if let Some(slots) = &nodes[number].slots {
        // The migration has raised an epoch.
        return same("the slots", &member.slots, slots);
    }
    // A node writes its file with a delay. The capture has waited only for the epoch, and only with several nodes.
    let stored = capture.stored_member(number);
    let is_only_shard = nodes.iter().filter(|it| it.primary.is_none()).count() == 1;
    let slots = if is_only_shard {
        "0-16383"
    } else {
        &stored.slots
    };
    same("the slots", &*member.slots, slots)?;
    if nodes.len() == 1 && member.epoch > stored.epoch {
        return Ok(());
    }
    same("the epoch", member.epoch, stored.epoch)
}

/// Returns the members by their IDs.
fn parse_members(nodes_conf: &str) -> BTreeMap<String, Member> {
    let parse = |line: &str| {
        let words = Vec::from_iter(line.split(' '));
        let [id, address, flags, primary, _, _, epoch, _, ref slots @ ..] = words[..] else {
            return None;
        };
        let member = Member {
            is_myself: flags.contains("myself"),
            address: address.to_owned(),
            primary: (primary != "-").then(|| primary.to_owned()),
            epoch: epoch.parse().ok()?,
            slots: slots.join(" "),
        };
        Some((id.to_owned(), member))
    };
    nodes_conf.lines().filter_map(parse).collect()
}

fn promote(capture: &Capture<'_>, nodes: &[ServerProcess], number: usize) -> Result<(), String> {
    match &capture.expected.promotion {
        Some(command) if number == 0 => same(command, &*call(&nodes[0], command), "OK"),
        _ => Ok(()),
    }
}

/// Returns an error until a write to the shard of a node is accepted and has reached that node.
fn write_through(
    capture: &Capture<'_>,
    nodes: &[ServerProcess],
    number: usize,
) -> Result<(), String> {
    let ExpectedNode { reads, primary, .. } = &capture.expected.nodes[number];
    let key = reads.iter().find_map(|(it, _)| it.strip_prefix("GET "));
    let key = key.expect("a string key");
    let primary = &nodes[primary.unwrap_or(number)];
    same("SET", &*call(primary, &format!("SET {key} upgraded")), "OK")?;
    same(
        "GET",
        &*call(&nodes[number], &format!("GET {key}")),
        "upgraded",
    )
}
