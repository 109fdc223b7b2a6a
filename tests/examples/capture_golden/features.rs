//! Scenarios for single features that add a file, a log entry or a part of the Raft snapshot.

use std::path::Path;

use crate::nodes::{self, Nodes};
use crate::{bus, pair};

const CLUSTER: &str = "--appendonly yes --cluster-enabled yes";
const LIMITS: &str = "database-maxmemory \"1 100mb\" database-maxmemory-policy \"2 allkeys-lru\"";

/// Cluster version 18: one shard in three regions, with a home region and a raised limit of leases.
pub(crate) fn regions(binary: &Path) -> Nodes {
    let locations = [
        "--region east --availability-zone a",
        "--region west --availability-zone b",
        "--region north --availability-zone c",
    ];
    let mut nodes = Nodes::start_each(binary, CLUSTER, &locations);
    nodes.run(0, "CLUSTER ADDSLOTSRANGE 0 16383");
    for replica in [1, 2] {
        nodes.meet(replica);
        nodes.replicate(replica, 0);
    }
    nodes.run(0, "CONFIG SET cluster-home-region east");
    nodes.write(0, "a", &[1, 2]);
    for fact in ["version 18", "lease-limit", "home-region east"] {
        nodes.expect_stored(fact);
    }
    nodes.expect("CONFIG GET cluster-home-region = cluster-home-region east");
    nodes.expect_text("CLUSTER INFO = cluster_version:18");
    nodes
}

/// Cluster version 17: a group of four, in which node 2 saves no files, and node 3 is down and stale.
pub(crate) fn stale(binary: &Path) -> Nodes {
    let aof = "--appendonly yes";
    let mut nodes = Nodes::start_each(binary, "--replication-group golden", &[aof, aof, "", aof]);
    nodes.write(0, "a", &[]);
    for replica in 1..4 {
        nodes.join_group(replica);
        nodes.wait_for_data(replica, "a");
    }
    nodes.expect_stored("group-size 4");
    nodes.expect_stored(&format!("diskless {}", nodes.id(2)));
    nodes.wait_until_stored();
    nodes.run(0, "CONFIG SET cluster-replica-validity-factor 1");
    nodes.expect_stored(&format!("stale {}", nodes.id(3)));
    nodes.crash(3);
    nodes.write(0, "b", &[1, 2]);
    nodes.expect_data(3, "b");
    nodes.expect_text("INFO replication = group_recorded_size:4");
    nodes
}

/// A standalone node whose `dump.rdb.databases` has a limit and a policy.
pub(crate) fn limits(binary: &Path) -> Nodes {
    let mut nodes = Nodes::start(binary, 1, "--appendonly yes");
    nodes.run(0, &format!("CONFIG SET {LIMITS}"));
    nodes.write(0, "a", &[]);
    nodes.run(0, "SELECT 1; SET limited value");
    nodes.expect("SELECT 1; GET limited = value");
    expect_limits(&mut nodes);
    nodes
}

/// Two shards with a limit and a policy. Database 1 is whole, and on node 1.
pub(crate) fn cluster_limits(binary: &Path) -> Nodes {
    let args = "--appendonly yes --cluster-enabled yes --cluster-databases 4";
    let mut nodes = Nodes::start(binary, 2, args);
    nodes.run(0, "CLUSTER ADDSLOTSRANGE 8192 16383");
    nodes.meet(1);
    nodes.run(1, "CLUSTER ADDSLOTSRANGE 0 8191");
    nodes.wait_for_text(0, "INFO cluster", "cluster_databases:4");
    nodes.run(0, &format!("CLUSTER DATABASE WHOLE 1 {}", nodes.id(1)));
    nodes.expect_stored("whole-database 1");
    nodes.wait_until_stored();
    nodes.run(0, &format!("CLUSTER SETTINGS CONFIG SET {LIMITS}"));
    nodes.write(0, "a", &[]);
    nodes.write(1, "b", &[]);
    // In a sharded database, these keys would be on different shards.
    nodes.run(1, "SELECT 1; MSET a 1 b 2");
    nodes.add_line([1], "read SELECT 1; MGET a b = 1 2");
    expect_limits(&mut nodes);
    nodes
}

fn expect_limits(nodes: &mut Nodes) {
    nodes.expect("CONFIG GET database-maxmemory = database-maxmemory 1 104857600");
    nodes.expect("CONFIG GET database-maxmemory-policy = database-maxmemory-policy 2 allkeys-lru");
}

/// Cluster version 13: a standby site of two nodes with a complete copy. The active site is not captured.
pub(crate) fn standby(binary: &Path) -> Nodes {
    let mut nodes = Nodes::start(binary, 3, "--appendonly yes --replication-group yes");
    nodes.write(2, "a", &[]);
    let source = nodes::port(2);
    nodes.run(0, &format!("CLUSTER STANDBY FOLLOW 127.0.0.1:{source}"));
    nodes.wait_for_data(0, "a");
    // Of two empty nodes, either could become the primary.
    nodes.join_group(1);
    nodes.wait_for_data(1, "a");
    nodes.write(2, "b", &[0, 1]);
    nodes.wait_for_text(0, "INFO replication", "site_synced_slots:16384");
    nodes.remove_last();
    nodes.expect_stored("standby");
    nodes.expect_text("INFO replication = site_role:standby");
    nodes.expect_promotion("CLUSTER STANDBY PROMOTE");
    nodes
}

/// A slot migration from node 0 to node 1 and its replica, which have hidden copies of the keys.
pub(crate) fn migrating(binary: &Path) -> Nodes {
    let mut nodes = Nodes::start(binary, 3, CLUSTER);
    nodes.run(0, "CLUSTER ADDSLOTSRANGE 0 16383");
    nodes.meet(1);
    nodes.meet(2);
    nodes.replicate(2, 1);
    nodes.write(0, "a", &[]);
    nodes.write(0, "b", &[]);
    bus::hold_migrations(true);
    nodes.run(1, "CLUSTER MIGRATION IMPORT 0 8191");
    for target in [1, 2] {
        nodes.wait_for_aof(target, "{b}zset");
    }
    nodes.expect_stored("migrating 0-8191");
    nodes.expect_move("b", 0, &[1, 2]);
    nodes.add_line([0], "slots 8192-16383");
    nodes.add_line([1], "slots 0-8191");
    nodes
}

/// Cluster version 6: the replica has an address for clients. It withdraws that after a restart.
pub(crate) fn client_addresses(binary: &Path) -> Nodes {
    let mut nodes = pair(binary);
    let address = "cluster-announce-client-ipv4 127.0.0.1 cluster-announce-client-ipv6 ::1";
    // No node of this scenario listens there.
    let port = nodes::port(2);
    nodes.run(
        1,
        &format!("CONFIG SET {address} cluster-announce-client-port {port}"),
    );
    nodes.expect_stored(&format!("client-port {} {port}", nodes.id(1)));
    nodes.expect_stored("version 6");
    nodes
}

/// Cluster version 9: further options of an index, synonyms, and dictionaries that take the settings above 512 KiB.
pub(crate) fn search_options(binary: &Path) -> Nodes {
    let mut nodes = pair(binary);
    let schema = "SCORE_FIELD r LANGUAGE_FIELD l SCHEMA t TEXT PHONETIC dm:en z GEOSHAPE";
    nodes.run(0, &format!("FT.CREATE golden {schema}"));
    nodes.run(0, "FT.ALIASADD alias golden");
    nodes.run(0, "FT.SYNUPDATE golden seats sofa couch");
    nodes.run(0, "FT.DICTADD small lamp limp");
    let word = |number: usize| format!("{}{number}", "w".repeat(1000));
    let words = Vec::from_iter((0..600).map(word));
    nodes.run(0, &format!("FT.DICTADD large {}", words.join(" ")));
    nodes.add_key(0, "HSET document t smith,sofa r 0.5");
    nodes.write(0, "b", &[1]);
    nodes.expect_stored("version 9");
    nodes.expect("FT.SEARCH golden couch NOCONTENT = 1 document");
    nodes.expect("FT.SEARCH alias smyth NOCONTENT = 1 document");
    nodes.expect("FT.DICTDUMP small = lamp limp");
    nodes.expect_text(&format!("FT.DICTDUMP large = {}", word(599)));
    nodes
}

/// Cluster version 16: an index in Hindi, and one with SVS-VAMANA.
pub(crate) fn search_languages(binary: &Path) -> Nodes {
    let mut nodes = pair(binary);
    nodes.run(0, "FT.CREATE words LANGUAGE hindi SCHEMA t TEXT");
    let vector = "VECTOR SVS-VAMANA 6 TYPE INT8 DIM 1 DISTANCE_METRIC L2";
    nodes.run(0, &format!("FT.CREATE vectors SCHEMA v {vector}"));
    nodes.add_key(0, "HSET document t किताबें v a");
    nodes.write(0, "b", &[1]);
    nodes.expect_stored("version 16");
    nodes.expect("FT.SEARCH words किताब LANGUAGE hindi NOCONTENT = 1 document");
    nodes.expect(
        "FT.SEARCH vectors \"*=>[KNN 1 @v $v]\" NOCONTENT PARAMS 2 v b DIALECT 2 = 1 document",
    );
    nodes
}
