//! Runs the command transcripts through the endpoint of a group, and in the whole databases of a cluster.
//! `transcripts/endpoint.txt` lists the exceptions of both, and `whole.txt` the further ones of the cluster.

use std::collections::BTreeSet;

use almandine_tests::cluster::Plan;
use almandine_tests::resp::Protocol;
use almandine_tests::transcript::{Section, Transcript};
use almandine_tests::transcript::{directory, selected_files};

use super::deployment::{Deployment, durable};
use crate::fixture::run;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Kind {
    /// A section with such a request does not run.
    Skip,
    /// The request runs, but may get another reply.
    Differs,
}

/// A line of `endpoint.txt`.
#[derive(Debug)]
struct Exception {
    kind: Kind,
    /// Whether the reply differs only if the replica is quick enough, so that a run need not use the exception.
    depends_on_timing: bool,
    /// A path such as `server/info.conv`, or `*`.
    file: String,
    /// The first words of a request in lowercase, each followed by a space.
    words: String,
}

impl Exception {
    fn parse(line: &str) -> Exception {
        let (kind, file, words) = match line.splitn(3, ' ').collect::<Vec<_>>()[..] {
            ["skip", file, words] => (Kind::Skip, file, words),
            ["differs" | "varies", file, words] => (Kind::Differs, file, words),
            _ => panic!("invalid exception: {line}"),
        };
        Exception {
            kind,
            depends_on_timing: line.starts_with("varies "),
            file: file.to_owned(),
            words: words.to_lowercase() + " ",
        }
    }
}

struct Exceptions {
    all: Vec<Exception>,
    /// Those of the earlier files count as used from the start.
    used: BTreeSet<usize>,
}

impl Exceptions {
    fn read(files: &[&str]) -> Exceptions {
        let (mut all, mut used) = (Vec::new(), BTreeSet::new());
        for file in files {
            used.extend(0..all.len());
            let text = std::fs::read_to_string(directory().join(file)).expect("the exceptions");
            let is_exception = |line: &&str| !line.is_empty() && !line.starts_with('#');
            all.extend(text.lines().filter(is_exception).map(Exception::parse));
        }
        Exceptions { all, used }
    }

    fn covers(&mut self, kind: Kind, transcript: &Transcript, request: &str) -> bool {
        let request = request.to_lowercase() + " ";
        let found = self.all.iter().position(|exception| {
            exception.kind == kind
                && request.starts_with(&exception.words)
                && (exception.file == "*" || transcript.path.ends_with(&exception.file))
        });
        self.used.extend(found);
        found.is_some()
    }

    fn skips(&mut self, transcript: &Transcript, section: &Section) -> bool {
        section
            .requests()
            .any(|request| self.covers(Kind::Skip, transcript, &request))
    }

    fn unused(&self) -> Vec<&Exception> {
        let unused = (0..self.all.len()).filter(|index| !self.used.contains(index));
        let unused = unused.map(|index| &self.all[index]);
        unused.filter(|it| !it.depends_on_timing).collect()
    }
}

/// Some transcripts lock and unlock the default user. A node that has yet to apply the latter refuses new bus connections.
const PASSWORD_REMOVED: &str = "Cannot authenticate a peer on the bus";

/// The transcripts expect the default parameters. Their largest values can hold a node up for a long time.
fn plan() -> Plan {
    durable(&["--ack-mode", "async", "--appendonly", "no"])
        .args(&["--cluster-node-timeout", "60000"])
        .args(&["--endpoint-timeout", "50000"])
}

/// Database 0 is on the first shard, which also runs the commands without keys, and the others are on the other two.
fn start_cluster() -> Deployment {
    let mut cluster = Deployment::cluster(plan().args(&["--cluster-databases", "16"]), 3, 0);
    cluster.nodes.allow_warning(PASSWORD_REMOVED);
    let numbers = Vec::from_iter((0..16).map(|db| db.to_string())).join(" ");
    for numbers in [format!("0 --on {}", cluster.nodes.id(0)), numbers] {
        run(
            cluster.nodes.port(0),
            &format!("database whole --wait {numbers}"),
        )
        .success();
    }
    (0..=cluster.witness).for_each(|node| _ = cluster.nodes.call_ok(node, "DEBUG PAUSE-CRON 1"));
    cluster
}

fn start_group() -> Deployment {
    let mut group = Deployment::group(plan());
    group.nodes.allow_warning(PASSWORD_REMOVED);
    // On a slow host, the largest values hold the replicas up.
    group
        .nodes
        .allow_warning("Delaying a replica's return to the in-sync set");
    // The requests of a peer's rehearsal would appear in the primary's slow log, statistics and client list.
    for node in [group.replica(0), group.witness] {
        group.nodes.call_ok(node, "DEBUG PAUSE-CRON 1");
    }
    group
}

fn run_all(protocol: Protocol, start: fn() -> Deployment, exceptions: &[&str]) {
    let mut group = start();
    let entry = match group.shards {
        1 => group.replica(0),
        _ => group.witness,
    };
    let identity = group.nodes.node(0).identity();
    let mut exceptions = Exceptions::read(exceptions);
    let (mut passed, mut requests, mut differing, mut skipped, mut failed) = (0, 0, 0, 0, 0);
    for file in selected_files() {
        let transcript = Transcript::read(&file).expect("a valid transcript");
        let sections = transcript.sections_for(protocol);
        for section in sections.filter(|section| section.skip_reason(&identity).is_none()) {
            if exceptions.skips(&transcript, section) {
                skipped += 1;
                continue;
            }
            let failure = match section.check(protocol, group.nodes.endpoint(entry)) {
                Ok(mut mismatches) => {
                    differing += mismatches
                        .extract_if(.., |found| {
                            exceptions.covers(Kind::Differs, &transcript, &found.request)
                        })
                        .count();
                    mismatches.iter().map(ToString::to_string).collect()
                }
                Err(error) => error.to_string(),
            };
            if failure.is_empty() {
                passed += 1;
                requests += section.requests().count();
            } else {
                failed += 1;
                eprintln!(
                    "{} ({protocol:?}: {})\n{failure}",
                    file.display(),
                    section.title
                );
                // The section may have left settings behind that would fail later ones.
                group = start();
            }
        }
    }
    eprintln!(
        "{protocol:?}: {passed} sections passed, with {requests} requests and {differing} excepted replies; {skipped} skipped"
    );
    assert_eq!(failed, 0, "sections have failed");
    // Some sections exist only in RESP3.
    if protocol == Protocol::Resp3 && std::env::var_os("TRANSCRIPTS").is_none() {
        let unused = exceptions.unused();
        assert!(unused.is_empty(), "needless exceptions: {unused:?}");
    }
}

#[test]
#[ignore = "needs the time of the nightly job"]
fn the_endpoint_of_a_replica_matches_in_resp2() {
    run_all(Protocol::Resp2, start_group, &["endpoint.txt"]);
}

#[test]
#[ignore = "needs the time of the nightly job"]
fn the_endpoint_of_a_replica_matches_in_resp3() {
    run_all(Protocol::Resp3, start_group, &["endpoint.txt"]);
}

#[test]
#[ignore = "needs the time of the nightly job"]
fn the_whole_databases_of_a_cluster_match() {
    run_all(
        Protocol::Resp3,
        start_cluster,
        &["endpoint.txt", "whole.txt"],
    );
}
