//! Filters, sketches and suggestion dictionaries stay identical on replicas and in files.

use almandine_tests::contents::{
    differences, fill, filters_and_sketches, read_contents, suggestion_dictionaries,
};
use almandine_tests::process::{TestNode, wait_until};
use almandine_tests::resp::{Client, Value};

use crate::replication::fixture::{TIMEOUT, assert_same, field, replicate_from};

#[track_caller]
fn call(client: &mut Client, line: &str) -> Value {
    let reply = client.line(line).expect("a reply");
    assert!(!reply.is_error(), "{line}: {reply:?}");
    reply
}

/// Changes a value of each type, and creates filters with the node's defaults.
fn write(client: &mut Client, round: usize) {
    let items: String = (0..45)
        .map(|n| format!(" {}", n * 37 % 31 + round * 20))
        .collect();
    for command in [
        "BF.MADD MBbloom--:small",
        "CF.INSERTNX MBbloomCF:small ITEMS",
        "CMS.INCRBY CMSk-TYPE:small item",
        "TOPK.ADD TopK-TYPE:small",
        "TDIGEST.ADD TDIS-TYPE:small",
        &format!("BF.MADD bloom{round}"),
        &format!("CF.INSERT cuckoo{round} ITEMS"),
    ] {
        call(client, &format!("{command}{items}"));
    }
    call(client, "CF.DEL MBbloomCF:small 20");
    call(client, "TDIGEST.MERGE merged 1 TDIS-TYPE:small");
    call(client, "COPY TopK-TYPE:small copy REPLACE");
    call(client, "COPY suggestions:small suggestions:copy REPLACE");
    call(
        client,
        "FT.SUGADD suggestions:small tea 0.1 INCR PAYLOAD green",
    );
    call(client, "FT.SUGDEL suggestions:copy tea");
}

fn start(args: &[&str]) -> TestNode {
    let mut node = TestNode::start_with(args);
    node.allow_lost_links();
    node
}

#[test]
fn copies_stay_identical_despite_other_defaults_reads_and_saves() {
    for preamble in ["yes", "no"] {
        let mut primary = start(&["--appendonly", "yes", "--aof-use-rdb-preamble", preamble]);
        let replica = start(&["--bf-initial-size", "7", "--cf-max-expansions", "1"]);
        primary.allow_torn_aof();
        let mut client = primary.client();
        fill(&mut client, &filters_and_sketches());
        fill(&mut client, &suggestion_dictionaries());
        write(&mut client, 0);
        call(&mut client, "BGREWRITEAOF");
        assert!(wait_until(TIMEOUT, || field(
            &mut client,
            "aof_rewrite_in_progress"
        ) == "0"));
        call(
            &mut client,
            "CONFIG SET bf-error-rate 0.001 cf-bucket-size 4",
        );
        replicate_from(&replica, primary.address());
        assert_same(&primary, &replica);
        for round in 1..4 {
            call(&mut client, "TDIGEST.QUANTILE TDIS-TYPE:small 0.5");
            write(&mut client, round);
            call(&mut replica.client(), "DUMP TDIS-TYPE:small");
        }
        assert_same(&primary, &replica);
        let expected = read_contents(&mut client);
        primary.restart(&[]);
        assert!(wait_until(TIMEOUT, || field(
            &mut primary.client(),
            "loading"
        ) == "0"));
        assert_eq!(
            differences(&expected, &read_contents(&mut primary.client())),
            [""; 0]
        );
    }
}

#[test]
fn allocations_beyond_maxmemory_are_refused_and_not_replicated() {
    let (primary, replica) = (start(&["--maxmemory", "64mb"]), start(&[]));
    replicate_from(&replica, primary.address());
    assert_same(&primary, &replica);
    let mut client = primary.client();
    let items: String = (0..300).map(|n| format!(" {n}")).collect();
    for line in [
        "BF.RESERVE k 0.01 100000000",
        "CF.RESERVE k 100000000",
        "CMS.INITBYDIM k 10000000 5",
        "TOPK.RESERVE k 5 10000000 2 0.9",
        &format!("BF.INSERT grows CAPACITY 200 ERROR 1e-30 EXPANSION 32768 ITEMS{items}"),
    ] {
        assert_out_of_memory(client.line(line).expect("a reply"), line);
    }
    assert_eq!(call(&mut client, "BF.CARD grows"), Value::Integer(200));
    assert_same(&primary, &replica);
}

/// Checks that the reply, or its last element, is the OOM error.
fn assert_out_of_memory(reply: Value, line: &str) {
    let error = Value::Error(b"OOM not enough free memory for a value of this size".to_vec());
    let last = reply.clone().elements().and_then(|mut all| all.pop());
    assert_eq!(last.unwrap_or(reply), error, "{line}");
}

#[test]
fn value_that_can_never_fit_evicts_nothing() {
    let node = start(&["--maxmemory", "100mb", "--maxmemory-policy", "allkeys-lru"]);
    let mut client = node.client();
    // A second layer of 50 MiB would fit alone, but not together with the first.
    call(
        &mut client,
        "CF.RESERVE grows 52428800 BUCKETSIZE 25 EXPANSION 1",
    );
    let line = format!("CF.INSERT grows ITEMS{}", " same".repeat(60));
    assert_out_of_memory(client.line(&line).expect("a reply"), &line);
    assert_eq!(call(&mut client, "DEL grows"), Value::Integer(1));
    call(&mut client, "SET kept 1");
    for line in [
        "BF.RESERVE z .001 60000000",
        "CMS.INITBYDIM z 28000000 1",
        "TOPK.RESERVE z 1000000 11000000 1 0.9",
    ] {
        assert_out_of_memory(client.line(line).expect("a reply"), line);
    }
    assert_eq!(call(&mut client, "EXISTS kept"), Value::Integer(1));
}
