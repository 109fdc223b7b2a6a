//! `almandine import` from a stand-in with the replies of Garnet 2.2.13, and from sources whose cursors lead nowhere.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};

use almandine_tests::process::{ServerProcess, TestNode};
use almandine_tests::resp::{Client, Value};

use crate::import::servers::{
    assert_output, assert_same, call, imitate, import, repeat, short_array,
};

fn garnet(
    source: &ServerProcess,
    intercept: impl Fn(&[&str]) -> Option<Value> + Clone + Send + 'static,
) -> SocketAddr {
    imitate(source, move |args| match args {
        ["INFO"] => Some(Value::bulk(
            "garnet_version:2.2.13\r\nserver_name:garnet\r\nredis_version:7.4.3\r\n",
        )),
        ["DUMP", _] => Some(Value::NilBulk),
        [
            name @ ("FUNCTION" | "FT._LIST" | "SPEXPIRETIME" | "JSON.GET"),
            ..,
        ] => Some(Value::Error(format!("ERR unknown command '{name}'").into())),
        _ => intercept(args),
    })
}

fn page(cursor: usize, elements: &[Value]) -> Value {
    Value::Array(vec![
        Value::bulk(cursor.to_string()),
        Value::Array(elements.to_vec()),
    ])
}

#[test]
fn geo_indexes_are_named_and_converted_only_on_request() {
    let source = TestNode::start();
    let target = TestNode::start();
    call(
        &source,
        "ZADD shops 3476004292229755 palermo 3680859233106054 oslo; ZADD times 1700000000000 event; ZPEXPIRE shops 9000000 MEMBERS 1 oslo",
    );
    let from = garnet(&source, |_| None);
    for flags in ["--dry-run", ""] {
        let output = import(from, &target, flags);
        assert!(!output.out.contains("times"), "{}", output.out);
        assert_output(
            output,
            0,
            &["\"shops\" in database 0 looks like a geo index", "--geo"],
        );
    }
    assert_same(&source, &target);
    assert_output(
        import(from, &target, "--geo shop*"),
        1,
        &["different value"],
    );
    assert_output(
        import(from, &target, "--geo shop* --replace"),
        0,
        &["places of 1 key"],
    );
    call(&source, "ZADD shops 4503599627370495 pole");
    assert_output(
        import(from, &target, "--geo * --replace"),
        1,
        &["degrees: pole", "are not places", "2 failures"],
    );
    for (name, position) in [("palermo", "13.361389 38.115556"), ("oslo", "10.75 59.91")] {
        assert_eq!(
            call(
                &target,
                &format!("GEOSEARCH shops FROMLONLAT {position} BYRADIUS 1 m")
            ),
            Value::Array(vec![Value::bulk(name)])
        );
    }
    assert_eq!(
        call(&target, "ZSCORE times event"),
        Value::bulk("1700000000000")
    );
    assert_output(
        import(source.address(), &target, "--geo shops"),
        1,
        &["not Garnet"],
    );
}

#[test]
fn members_that_expire_during_a_scan_take_no_others_with_them() {
    for doomed in [100, 1190] {
        let source = TestNode::start_with(&["--hash-max-listpack-entries", "2000"]);
        let target = TestNode::start();
        repeat(&source, 1200, |n| format!("HSET h {n} v; ZADD z {n} {n}"));
        let upstream = source.address();
        let from = garnet(&source, move |args| {
            let (read, remove) = match args[0] {
                "HSCAN" => ("HGETALL h", "HDEL h"),
                "ZSCAN" => ("ZRANGE z 0 -1 WITHSCORES", "ZREM z"),
                _ => return None,
            };
            let mut client = Client::connect(upstream).unwrap();
            let alive = client.line(read).unwrap().elements().unwrap();
            let expiring = Vec::from_iter((1..=doomed).map(|n| n.to_string()));
            client
                .line(&format!("{remove} {}", expiring.join(" ")))
                .unwrap();
            let position: usize = args[2].parse().unwrap();
            Some(match alive.get(2 * position..) {
                None => page(position, &[]),
                Some(rest) if rest.len() > 1024 => page(position + 512, &rest[..1024]),
                Some(rest) => page(0, rest),
            })
        });
        assert_output(import(from, &target, ""), 0, &["Verified 2 keys"]);
        assert_same(&source, &target);
    }
}

#[test]
fn a_reply_that_is_shorter_than_announced_neither_hangs_nor_takes_the_next_one() {
    let (source, target) = (TestNode::start(), TestNode::start());
    repeat(&source, 1200, |n| {
        format!("HSET h {n} v; HSET i {n} w; ZADD z {n} {n}; ZADD y {n} {n}")
    });
    let upstream = source.address();
    // Garnet has counted two members that expire before it writes them.
    let from = garnet(&source, move |args| {
        matches!(args[0], "HGETALL" | "ZRANGE").then(|| {
            let reply = Client::connect(upstream).unwrap().call(args).unwrap();
            short_array(reply.elements().unwrap(), 4)
        })
    });
    assert_output(import(from, &target, ""), 0, &["Verified 4 keys"]);
    assert_same(&source, &target);
}

#[test]
fn each_key_is_read_once_per_pass_although_reads_move_it_to_the_end_of_the_log() {
    let source = TestNode::start();
    let target = TestNode::start();
    repeat(&source, 30, |n| format!("SET {n} v"));
    let log = Arc::new(Mutex::new(Vec::from_iter(
        (1..=30).map(|n| Value::bulk(n.to_string())),
    )));
    let shared = log.clone();
    let from = garnet(&source, move |args| {
        let mut log = shared.lock().unwrap();
        match args {
            ["GETWITHETAG", key] => {
                log.push(Value::bulk(key));
                None
            }
            ["SCAN", cursor, ..] => {
                let start = cursor.parse::<usize>().unwrap().max(log.len() - 30);
                Some(page((start + 10) % log.len(), &log[start..start + 10]))
            }
            _ => None,
        }
    });
    assert_output(import(from, &target, ""), 0, &["Verified 30 keys"]);
    assert_eq!(log.lock().unwrap().len(), 3 * 30);
}

#[test]
fn a_read_that_would_never_end_fails_with_the_cause() {
    let source = TestNode::start();
    call(&source, "HSET h f v; RPUSH l a; ACL SETUSER default -dump");
    for (command, period, cause) in [
        ("SCAN", 1, "repeats a cursor"),
        ("SCAN", 7, "repeats a cursor"),
        ("SCAN", usize::MAX, "pages for 2 keys"),
        ("HSCAN", usize::MAX, "no new elements"),
        ("LRANGE", 1, "grows as fast"),
    ] {
        let calls = Arc::new(AtomicUsize::new(0));
        let from = imitate(&source, move |args| {
            (args[0] == command).then(|| match command {
                "LRANGE" => Value::Array(vec![Value::bulk("a"); 512]),
                _ => page(1 + calls.fetch_add(1, Ordering::Relaxed) % period, &[]),
            })
        });
        assert_output(
            import(from, &TestNode::start(), ""),
            1,
            &[command, "does not end", cause],
        );
    }
}

#[test]
fn the_manual_s_rules_suffice_for_an_empty_and_a_filled_garnet() {
    const RULES: &str = "~* +@read +select +info +cluster|slots";
    assert!(include_str!("../../../docs/guides/garnet.md").contains(&format!("`{RULES}`")));
    let source = TestNode::start();
    let target = TestNode::start();
    call(&source, &format!("ACL SETUSER mover on >pw {RULES}"));
    let from = garnet(&source, |args| {
        assert_ne!(args[0], "SELECT", "it allocates a database");
        None
    });
    let login = "--from-user mover --from-password pw";
    assert_output(import(from, &target, login), 0, &["Verified 0 keys"]);
    call(
        &source,
        "SETWITHETAG k v; SADD s m; ZADD z 1 m; HSET h f v; RPUSH l a",
    );
    assert_output(import(from, &target, login), 0, &["Verified 5 keys"]);
}

#[test]
fn a_missing_command_is_recognised_in_any_wording() {
    let source = TestNode::start();
    call(&source, "SADD s m; SADD t m; ZADD z 1 m");
    for wording in ["ERR Command is not available", "SORRY we have no"] {
        let from = imitate(&source, move |args| {
            let known = "INFO SCAN TYPE EXISTS PTTL SCARD ZCARD SSCAN ZSCAN"
                .split(' ')
                .any(|name| name == args[0]);
            (!known).then(|| Value::Error(format!("{wording} {}", args.join(" ")).into()))
        });
        let target = TestNode::start();
        assert_output(import(from, &target, ""), 0, &["Verified 3 keys"]);
        assert_same(&source, &target);
    }
}
