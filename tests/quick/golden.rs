//! This version opens the data directories of every release in `data/golden/releases`, and reads the bus messages of the
//! releases that it accepts as peers. The slower scenarios are in `suites/persistence/golden.rs`.

use std::path::Path;

use almandine_cluster::frame::Frame;
use almandine_monitoring::console::summary;
use almandine_tests::golden::{Release, is_accepted_peer, resume};

#[test]
fn every_captured_scenario_has_a_test() {
    let tests = [
        include_str!("golden.rs"),
        include_str!("../suites/persistence/golden.rs"),
    ];
    for release in Release::all() {
        for capture in release.captures() {
            let call = format!("resume::scenario({:?})", resume::scenario_of(capture));
            assert!(
                tests.iter().any(|it| it.contains(&call)),
                "no test opens {}/{capture}",
                release.name
            );
        }
    }
}

#[test]
fn standalone_nodes_of_every_release_start() {
    resume::scenario("standalone");
}

#[test]
fn snapshots_of_every_release_load() {
    resume::snapshots();
}

#[test]
fn clusters_of_every_release_resume() {
    resume::scenario("cluster");
}

#[test]
fn two_nodes_of_every_release_resume_after_a_failover() {
    resume::scenario("failover");
}

#[test]
fn two_nodes_of_every_release_resume_after_a_forced_failover() {
    resume::scenario("forced-failover");
}

#[test]
fn groups_of_every_release_resume() {
    resume::scenario("group");
}

#[test]
fn a_switched_site_resumes_with_its_time_series() {
    resume::scenario("switched");
}

/// Cluster version 2 ("managed") adds atomic slot migration, CLUSTER LAYOUT and cluster-wide settings.
#[test]
fn clusters_at_version_2_resume() {
    resume::scenario("managed");
}

#[test]
fn clusters_with_a_whole_database_resume() {
    resume::scenario("databases");
}

#[test]
fn members_recognise_each_other_by_their_stored_keys() {
    resume::scenario("protected");
}

#[test]
fn clusters_with_an_index_and_the_newer_types_resume() {
    resume::scenario("indexed");
}

/// Re-encoding must give the same bytes, so that the previous release can read this version's messages.
#[test]
fn bus_messages_of_accepted_peers_decode_and_encode_unchanged() {
    let mut releases = Release::all();
    releases.retain(|release| {
        let files = release.files("bus");
        let stream = files.get(Path::new("dialler.stream"));
        stream.is_some_and(|it| is_accepted_peer(it))
    });
    assert!(releases.iter().any(|it| it.name == "0.10.0-b28a47c"));
    for release in releases {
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
    let request = include_bytes!("../data/golden/console-metrics/request.json").trim_ascii_end();
    let reply = include_bytes!("../data/golden/console-metrics/reply.json").trim_ascii_end();
    let encoded = summary::Request::decode(request).and_then(|it| it.encode());
    assert_eq!(encoded.expect("a valid request"), request);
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
