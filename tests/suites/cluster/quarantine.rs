//! When a demoted primary rejoins, writes that it acknowledged but never replicated are moved from its dataset to
//! quarantine: files that an operator can inspect.

use almandine_tests::cluster::{Cluster, Plan, Topology};
use almandine_tests::process::{Directory, Server, ServerBuilder, ServerProcess, wait_until};
use almandine_tests::resp::Value;

use crate::cluster::fixture::{TIMEOUT, pair, wait_for_links};

/// Freezes the replicas and disconnects them from node 0.
fn freeze(cluster: &mut Cluster, replicas: &[usize]) {
    for replica in replicas {
        cluster.freeze(*replica);
    }
    // Otherwise writes would still reach them through the socket buffers.
    cluster.call_ok(0, "CLIENT KILL TYPE replica");
    let info = || {
        cluster
            .call(0, "INFO replication")
            .text()
            .unwrap_or_default()
    };
    let are_gone = wait_until(TIMEOUT, || info().contains("connected_slaves:0\r\n"));
    assert!(are_gone, "{}", info());
}

/// Writes that no replica receives.
const WRITES: [&str; 3] = ["SET only-here 1", "RPUSH list a b", "DEL shared"];

fn write_unreplicated(cluster: &Cluster) -> bool {
    WRITES.iter().all(|line| !cluster.call(0, line).is_error())
}

fn words(line: &str) -> Value {
    Value::Array(line.split(' ').map(Value::bulk).collect())
}

/// Returns the description of node 0's only quarantine file.
fn file(cluster: &Cluster) -> Vec<Value> {
    let files = cluster.call_ok(0, "CLUSTER QUARANTINE LIST").elements();
    let mut files = files.expect("an array");
    assert_eq!(files.len(), 1, "{files:?}");
    files.remove(0).elements().expect("a map")
}

fn field(file: &[Value], name: &str) -> Value {
    let at = file.iter().position(|word| *word == Value::bulk(name));
    file[at.expect(name) + 1].clone()
}

/// Asserts that the writes are quarantined with their offsets and are absent from the dataset.
#[track_caller]
fn assert_quarantined(cluster: &Cluster, primary: usize) {
    let file = file(cluster);
    let name = field(&file, "file").text().expect("a string reply");
    assert_eq!(field(&file, "node").text(), Some(cluster.id(0)));
    let number = |name| field(&file, name).integer().expect("a number");
    assert!(
        number("from") < number("to") && number("time") > 0,
        "{file:?}"
    );
    let path = cluster.dir(0).path("quarantine").join(&name);
    let bytes = std::fs::read(path).expect("a file");
    assert_eq!(number("bytes"), bytes.len() as i64);
    let shown = |more: &str| cluster.call_ok(0, &format!("CLUSTER QUARANTINE SHOW {name}{more}"));
    let all = shown("").elements().expect("an array");
    // The stream may start with a SELECT.
    let writes: Vec<Value> = WRITES.iter().map(|line| words(line)).collect();
    let changing = all.iter().filter(|request| **request != words("SELECT 0"));
    assert_eq!(changing.cloned().collect::<Vec<_>>(), writes);
    let last = format!(" OFFSET {} COUNT 1", all.len() - 1);
    assert_eq!(shown(&last), Value::Array(vec![words("DEL shared")]));
    assert_eq!(shown(" COUNT 0"), Value::Array(Vec::new()));
    assert_same_data(cluster, primary);
    let value = cluster.call(primary, "GET only-here");
    assert!(value.is_null(), "{value:?}");
    assert_eq!(cluster.call(primary, "GET shared"), Value::bulk("both"));
    cluster.call_ok(0, &format!("CLUSTER QUARANTINE DROP {name}"));
    let list = cluster.call_ok(0, "CLUSTER QUARANTINE LIST");
    assert_eq!(list, Value::Array(Vec::new()));
    let gone = cluster.call(0, &format!("CLUSTER QUARANTINE SHOW {name}"));
    assert!(gone.is_error(), "{gone:?}");
}

#[track_caller]
fn assert_same_data(cluster: &Cluster, primary: usize) {
    let is_same = wait_until(TIMEOUT, || {
        let digest = |number| cluster.call(number, "DEBUG DIGEST");
        digest(0) == digest(primary)
    });
    assert!(is_same, "the data differ\n{}", cluster.logs());
}

/// Waits until node 0 has rejoined as a replica of `primary`.
#[track_caller]
fn wait_for_return(cluster: &Cluster, primary: usize) {
    let id = cluster.id(primary);
    let (node, line) = (cluster.id(0), "node 0 is a replica");
    cluster.wait_for_topology(line, |topology| {
        topology.nodes[&node].primary.as_ref() == Some(&id)
    });
    wait_for_links(cluster, &[0]);
}

/// Waits until every node reports `count` voters.
#[track_caller]
fn wait_for_voters(cluster: &Cluster, count: usize) {
    let voters = |number| {
        let shown = cluster.call(number, "CLUSTER VOTERS").elements();
        let mut words = shown.unwrap_or_default().into_iter();
        words.find(|word| *word == Value::bulk("voters"));
        words
            .next()
            .and_then(Value::elements)
            .map(|voters| voters.len())
    };
    cluster.wait_on_all("the voters", |number| voters(number) == Some(count));
}

/// Writes a key on node 0 and waits for `replicas` acknowledgements. WAIT covers only writes made on the same
/// connection.
#[track_caller]
fn write_replicated(cluster: &Cluster, replicas: i64) {
    let mut client = cluster.client(0);
    let mut call = |line: &str| client.line(line).expect("a reply");
    assert_eq!(call("SET shared both"), Value::ok());
    let wait = format!("WAIT {replicas} 20000");
    assert_eq!(call(&wait), Value::Integer(replicas));
}

fn set_up(args: &[&str]) -> Cluster {
    let cluster = pair(args);
    wait_for_voters(&cluster, 2);
    write_replicated(&cluster, 1);
    cluster
}

#[test]
fn quarantines_writes_after_forced_failover() {
    let mut cluster = set_up(&["--appendonly", "yes"]);
    freeze(&mut cluster, &[1]);
    assert!(write_unreplicated(&cluster), "two nodes need no lease");
    cluster.kill(0);
    cluster.thaw(1);
    cluster.call_ok(1, "CLUSTER FAILOVER FORCE");
    cluster.restart(0).expect("the server starts");
    wait_for_return(&cluster, 1);
    assert_quarantined(&cluster, 1);
}

#[test]
fn quarantines_writes_of_frozen_primary_without_aof() {
    let mut cluster = set_up(&[]);
    freeze(&mut cluster, &[1]);
    assert!(write_unreplicated(&cluster), "two nodes need no lease");
    cluster.freeze(0);
    cluster.thaw(1);
    cluster.call_ok(1, "CLUSTER FAILOVER FORCE");
    cluster.thaw(0);
    wait_for_return(&cluster, 1);
    assert_quarantined(&cluster, 1);
}

#[test]
fn a_snapshot_is_quarantined_when_the_backlog_no_longer_has_the_writes() {
    let mut cluster = set_up(&["--repl-backlog-size", "1000"]);
    cluster.allow_warning("is only 1000 bytes");
    freeze(&mut cluster, &[1]);
    assert!(write_unreplicated(&cluster), "two nodes need no lease");
    let long = "x".repeat(2000);
    cluster.call_ok(0, &format!("SET only-here {long}"));
    cluster.freeze(0);
    cluster.thaw(1);
    cluster.call_ok(1, "CLUSTER FAILOVER FORCE");
    cluster.thaw(0);
    wait_for_return(&cluster, 1);
    assert_same_data(&cluster, 1);
    let reader = open_snapshot(&cluster);
    let value = reader.client().line("GET only-here").expect("a reply");
    assert_eq!(value, Value::bulk(long.as_str()));
}

/// Starts a standalone node from the only file in node 0's quarantine.
fn open_snapshot(cluster: &Cluster) -> ServerProcess {
    let name = field(&file(cluster), "file")
        .text()
        .expect("a string reply");
    let shown = cluster.call(0, &format!("CLUSTER QUARANTINE SHOW {name}"));
    assert!(shown.is_error(), "a snapshot has no commands: {shown:?}");
    let dir = Directory::new();
    let path = cluster.dir(0).path("quarantine").join(name);
    std::fs::copy(path, dir.path("dump.rdb")).expect("a copy");
    let reader = ServerBuilder::new(Server::Almandine).dir(&dir).run();
    reader.expect("the snapshot loads")
}

#[test]
fn the_only_copy_is_quarantined_when_an_operator_promotes_an_empty_replica() {
    let mut cluster = set_up(&["--appendonly", "yes"]);
    // Append more Raft entries, so that the commit index on the replica's disk covers the entry that made it a replica.
    cluster.call_ok(0, "CLUSTER DELSLOTS 0");
    cluster.call_ok(0, "CLUSTER ADDSLOTS 0");
    cluster.kill(0);
    cluster.kill(1);
    cluster.delete_dataset(1).expect("the files are removed");
    cluster.restart(1).expect("the server starts");
    let refused = cluster.call(1, "CLUSTER FAILOVER FORCE");
    assert!(refused.is_error(), "{refused:?}");
    cluster.call_ok(1, "CLUSTER FAILOVER TAKEOVER");
    cluster.restart(0).expect("the server starts");
    wait_for_return(&cluster, 1);
    assert_same_data(&cluster, 1);
    let value = open_snapshot(&cluster).client().line("GET shared");
    assert_eq!(value.expect("a reply"), Value::bulk("both"));
}

#[test]
fn quarantines_writes_after_automatic_failover() {
    let mut cluster = Plan::new().args(&["--appendonly", "yes"]).start(3);
    cluster.call_ok(0, "CLUSTER ADDSLOTSRANGE 0 16383");
    let primary = cluster.id(0);
    for replica in [1, 2] {
        cluster.meet(replica, 0);
    }
    cluster.wait_for_topology("three nodes", |topology| topology.nodes.len() == 3);
    for replica in [1, 2] {
        cluster.call_ok(replica, &format!("CLUSTER REPLICATE {primary}"));
    }
    let are_replicas = |topology: &Topology| topology.replicas().count() == 2;
    // On a busy host the primary's lease may expire before it writes. Retry in that case.
    for attempt in 1.. {
        cluster.wait_for_topology("two replicas", are_replicas);
        wait_for_links(&cluster, &[1, 2]);
        wait_for_voters(&cluster, 3);
        cluster.wait_until_ok();
        write_replicated(&cluster, 2);
        freeze(&mut cluster, &[1, 2]);
        if write_unreplicated(&cluster) {
            break;
        }
        assert!(attempt < 10, "no write was accepted\n{}", cluster.logs());
        cluster.thaw(1);
        cluster.thaw(2);
    }
    cluster.kill(0);
    cluster.thaw(1);
    cluster.thaw(2);
    let mut promoted = None;
    let is_replaced = wait_until(TIMEOUT, || {
        let role = |number| cluster.call(number, "ROLE").elements().unwrap_or_default();
        let mut replicas = [1, 2].into_iter();
        promoted = replicas.find(|number| role(*number).first() == Some(&Value::bulk("master")));
        promoted.is_some()
    });
    assert!(is_replaced, "no replica was promoted\n{}", cluster.logs());
    cluster.restart(0).expect("the server starts");
    let promoted = promoted.expect("a promoted replica");
    wait_for_return(&cluster, promoted);
    assert_quarantined(&cluster, promoted);
}
