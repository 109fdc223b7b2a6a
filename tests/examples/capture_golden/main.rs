//! Captures the data directories and cluster bus frames of a release, as golden files that later versions must still
//! read. `tests/quick/golden.rs` and `tests/suites/persistence/golden.rs` read them.
//!
//! ```text
//!   cargo run -p almandine-tests --example capture_golden -- BINARY VERSION [SCENARIO...]
//! ```
//! It writes `VERSION.tar.zst` in `tests/data/golden/releases`. Without scenarios all of them are captured, so name
//! those that the release supports. The nodes use the ports 7401-7404, 17401-17404 and 18401-18404. These
//! end up in the stored topology, and no test uses them.
//!
//! `nodes.write(primary, tag, replicas)` writes sample keys with a hash tag, and waits until those replicas have them.

mod bus;
mod features;
mod nodes;

use std::path::Path;
use std::process::ExitCode;

use almandine_tests::golden::Release;

use self::bus::Recorder;
use self::nodes::{Ending, Nodes};

/// Brings nodes of the given binary into the state that is captured.
type Scenario = fn(&Path) -> Nodes;

const STOPS: &[Ending] = &[Ending::Killed, Ending::Stopped];
/// For a scenario whose log entries have another form in a Raft snapshot.
const ALL_ENDINGS: &[Ending] = &[Ending::Killed, Ending::Stopped, Ending::Compacted];

const SCENARIOS: [(&str, Scenario, &[Ending]); 19] = [
    ("standalone", standalone, STOPS),
    ("cluster", cluster, STOPS),
    ("failover", failover, STOPS),
    ("forced-failover", forced_failover, STOPS),
    ("group", group, STOPS),
    ("managed", managed, STOPS),
    ("indexed", indexed, STOPS),
    ("switched", switched, STOPS),
    ("databases", databases, STOPS),
    ("protected", protected, STOPS),
    ("regions", features::regions, ALL_ENDINGS),
    ("stale", features::stale, ALL_ENDINGS),
    ("limits", features::limits, STOPS),
    ("cluster-limits", features::cluster_limits, ALL_ENDINGS),
    ("standby", features::standby, ALL_ENDINGS),
    ("migrating", features::migrating, ALL_ENDINGS),
    ("client-addresses", features::client_addresses, ALL_ENDINGS),
    ("search-options", features::search_options, ALL_ENDINGS),
    ("search-languages", features::search_languages, ALL_ENDINGS),
];

fn main() -> ExitCode {
    let args: Vec<String> = std::env::args().skip(1).collect();
    let is_known = |name: &String| SCENARIOS.iter().any(|(known, ..)| known == name);
    let (binary, version, chosen) = match args.as_slice() {
        [binary, version, chosen @ ..] if chosen.iter().all(is_known) => (binary, version, chosen),
        _ => {
            let names = SCENARIOS.map(|(name, ..)| name).join("|");
            eprintln!("usage: capture_golden BINARY VERSION [{names}]...");
            return ExitCode::FAILURE;
        }
    };
    let binary = Path::new(binary).canonicalize().expect("the binary exists");
    assert!(
        !Release::path(version).exists(),
        "golden files are never overwritten"
    );
    let mut release = Release::new(version);
    let recorder = Recorder::start();
    for (name, scenario, endings) in SCENARIOS {
        if chosen.is_empty() || chosen.iter().any(|chosen| chosen == name) {
            for &ending in endings {
                let capture = format!("{name}-{}", ending.name());
                eprintln!("capturing {capture}");
                scenario(&binary).capture(ending, &capture, &mut release);
                bus::hold_migrations(false);
            }
        }
    }
    recorder.save(&mut release);
    release.save().expect("the archive is written");
    ExitCode::SUCCESS
}

/// A standalone node with an RDB snapshot, and an AOF with a base and an incremental file.
fn standalone(binary: &Path) -> Nodes {
    let mut nodes = Nodes::start(binary, 1, "--appendonly yes");
    nodes.write(0, "a", &[]);
    nodes.run(0, "SAVE");
    nodes.run(0, "BGREWRITEAOF");
    nodes.wait_for_text(0, "INFO persistence", "aof_rewrite_in_progress:0");
    nodes.write(0, "b", &[]);
    nodes
}

/// Two shards, one of them with a replica.
fn cluster(binary: &Path) -> Nodes {
    let mut nodes = Nodes::start(binary, 3, "--appendonly yes --cluster-enabled yes");
    nodes.run(0, "CLUSTER ADDSLOTSRANGE 8192 16383");
    nodes.meet(1);
    nodes.run(1, "CLUSTER ADDSLOTSRANGE 0 8191");
    nodes.meet(2);
    nodes.wait_for_text(0, "CLUSTER INFO", "cluster_state:ok");
    nodes.wait_for_text(1, "CLUSTER INFO", "cluster_state:ok");
    // The hash tags `a` and `b` map to slots 15495 and 3300.
    nodes.write(0, "a", &[]);
    nodes.write(1, "b", &[]);
    nodes.replicate(2, 0);
    nodes.wait_for_data(2, "a");
    nodes.run(0, "PUBLISH channel message");
    // The hash tag `d` maps to slot 11298.
    nodes.write(0, "d", &[2]);
    nodes
}

/// Uses the features that version 2 of the cluster metadata added: a cluster-wide parameter and user, a completed slot
/// migration, and a target number of shards and replicas (CLUSTER LAYOUT) whose rollout is paused.
fn managed(binary: &Path) -> Nodes {
    let mut nodes = Nodes::start(binary, 3, "--appendonly yes --cluster-enabled yes");
    nodes.run(0, "CLUSTER ADDSLOTSRANGE 0 16383");
    nodes.meet(1);
    nodes.meet(2);
    nodes.replicate(2, 1);
    nodes.write(0, "a", &[]);
    nodes.write(0, "b", &[]);
    nodes.run(1, "CLUSTER SETTINGS CONFIG SET maxmemory 1gb");
    nodes.run(
        1,
        "CLUSTER SETTINGS ACL SETUSER golden on >golden ~* +@read",
    );
    nodes.run(1, "CLUSTER MIGRATION IMPORT 0 8191");
    nodes.wait_for_move("b", 0, &[1, 2]);
    nodes.run(0, "CLUSTER LAYOUT SET SHARDS 2 REPLICAS 1 PAUSED");
    nodes.wait_for_text(0, "CLUSTER LAYOUT SHOW", "state:blocked");
    nodes.expect("CONFIG GET maxmemory = maxmemory 1073741824");
    nodes.expect("AUTH golden golden = OK");
    nodes.expect("CLUSTER LAYOUT PAUSE = OK");
    nodes
}

/// Cluster version 15: a primary and its replica with four databases, of which database 0 is whole.
fn databases(binary: &Path) -> Nodes {
    let args = "--appendonly yes --cluster-enabled yes --cluster-databases 4";
    let mut nodes = Nodes::start(binary, 2, args);
    nodes.run(0, "CLUSTER ADDSLOTSRANGE 0 16383");
    nodes.meet(1);
    nodes.replicate(1, 0);
    nodes.wait_for_text(0, "INFO cluster", "cluster_databases:4");
    let id = nodes.run(0, "CLUSTER MYID");
    nodes.run(0, &format!("CLUSTER DATABASE WHOLE 0 {id}"));
    nodes.write(0, "a", &[1]);
    nodes.write(0, "b", &[1]);
    nodes.expect("EXISTS {a} {b} = 0");
    nodes.expect("SELECT 3 = OK");
    nodes
}

/// Cluster version 19: a group whose bus a password protects. It is opened without that password, so that only the members'
/// keys can connect them.
fn protected(binary: &Path) -> Nodes {
    let args = "--appendonly yes --replication-group golden --cluster-secret= \
        --user default on nopass ~* +@all -acl --user admin on +@all >golden";
    let mut nodes = Nodes::start(binary, 2, args);
    nodes.write(0, "a", &[]);
    nodes.join_group(1);
    nodes.wait_for_data(1, "a");
    for number in 0..2 {
        nodes.wait_for_text(number, "INFO cluster", "members_with_key:2");
    }
    // The commit index on disk lags behind, so a later entry must follow the keys.
    nodes.run(0, "CLUSTER SETTINGS CONFIG SET maxmemory 1gb");
    nodes.wait_for_text(1, "INFO cluster", "settings_revision:1");
    nodes.reopen_with(args.trim_end_matches(" >golden"));
    nodes
}

/// A primary and its replica.
fn pair(binary: &Path) -> Nodes {
    let mut nodes = Nodes::start(binary, 2, "--appendonly yes --cluster-enabled yes");
    nodes.run(0, "CLUSTER ADDSLOTSRANGE 0 16383");
    nodes.meet(1);
    nodes.replicate(1, 0);
    nodes.wait_for_text(0, "CLUSTER INFO", "cluster_state:ok");
    nodes.write(0, "a", &[1]);
    nodes
}

/// Two nodes after CLUSTER FAILOVER. The failover is the last entry of the Raft log, and the commit index on disk lags
/// behind, so after a restart a node does not yet know that the failover is committed.
fn failover(binary: &Path) -> Nodes {
    let mut nodes = pair(binary);
    nodes.run(1, "CLUSTER FAILOVER");
    nodes.wait_for_link(0, 1);
    nodes.write(1, "b", &[0]);
    nodes
}

/// Two nodes after the primary was killed, the replica was forced to take over, and the old primary has rejoined.
fn forced_failover(binary: &Path) -> Nodes {
    let mut nodes = pair(binary);
    nodes.kill(0);
    nodes.run(1, "CLUSTER FAILOVER FORCE");
    nodes.wait_for_text(1, "INFO replication", "role:master");
    nodes.restart(0);
    nodes.wait_for_link(0, 1);
    nodes.write(1, "b", &[0]);
    nodes
}

/// A replication group (a primary and two replicas, outside cluster mode) after a planned failover.
fn group(binary: &Path) -> Nodes {
    let mut nodes = Nodes::start(binary, 3, "--appendonly yes --replication-group golden");
    nodes.write(0, "a", &[]);
    for replica in [1, 2] {
        nodes.join_group(replica);
        nodes.wait_for_data(replica, "a");
    }
    nodes.wait_for_text(0, "INFO replication", "group_voters:3");
    nodes.run(0, &format!("FAILOVER TO 127.0.0.1 {}", nodes::port(1)));
    nodes.wait_for_link(0, 1);
    nodes.wait_for_link(2, 1);
    nodes.write(1, "b", &[0, 2]);
    nodes
}

/// One shard with a search index and the newer data types, both in the base of the AOF and in its incremental file.
fn indexed(binary: &Path) -> Nodes {
    let mut nodes = Nodes::start(binary, 2, "--appendonly yes --cluster-enabled yes");
    nodes.run(0, "CLUSTER ADDSLOTSRANGE 0 16383");
    nodes.meet(1);
    nodes.replicate(1, 0);
    nodes.run(0, "FT.CREATE golden SCHEMA field NUMERIC");
    nodes.write_all_types("a", &[1]);
    nodes.run(0, "BGREWRITEAOF");
    nodes.wait_for_text(0, "INFO persistence", "aof_rewrite_in_progress:0");
    nodes.write_all_types("b", &[1]);
    nodes.expect("FT.SEARCH golden @field>0 NOCONTENT DIALECT 2 = 2 {a}hash {b}hash");
    nodes
}

/// A site that has become active through a switch. It has received a time series by snapshot, and a sample by stream.
fn switched(binary: &Path) -> Nodes {
    let mut nodes = Nodes::start(binary, 2, "--appendonly yes --replication-group yes");
    nodes.add_key(1, "TS.ADD series 1 10 LABELS room hall");
    let source = nodes::port(1);
    nodes.run(0, &format!("CLUSTER STANDBY FOLLOW 127.0.0.1:{source}"));
    nodes.write(1, "a", &[0]);
    nodes.run(1, "TS.ADD series 2 20");
    nodes.run(0, "CLUSTER STANDBY SWITCH");
    nodes.write(0, "b", &[1]);
    nodes.remove_last();
    nodes.expect("TS.RANGE series - + = 1 10 2 20");
    nodes.expect("TS.QUERYINDEX room=hall = series");
    nodes
}
