//! Requests whose replies are far larger than the stored data end near the limits of their client.

use almandine_tests::process::{ServerProcess, TestNode};
use almandine_tests::resp::{Client, ClientError, Value};

use super::{figure, ok, peak_resident, send};
use crate::fixture::TIMEOUT;

const MIB: u64 = 1 << 20;
/// The settings that limit a reply, and the counter of the clients that each has closed.
const LIMITS: [([&str; 2], &str); 2] = [
    (
        ["--client-output-buffer-limit", "normal 2mb 0 0"],
        "client_output_buffer_limit_disconnections",
    ),
    (["--maxmemory-clients", "1mb"], "evicted_clients"),
];

/// Starts a node that has one value of 200 kB in each type.
fn start_with_values(limit: [&str; 2]) -> TestNode {
    let mut node = TestNode::start_with(&[limit, ["--maxmemory", "8mb"], ["--save", ""]].concat());
    node.allow_warning("Slow script");
    let value = "x".repeat(200_000);
    for line in [
        "SET string $",
        "HSET hash f $",
        "SADD set $",
        "ZADD zset 1 $",
        "ARSET array 0 $",
        "XADD stream 1 f $",
        "JSON.SET json . [\"$\"]",
        "VADD vectors VALUES 1 1 $",
    ] {
        ok(&node, &line.replace('$', &value));
    }
    node
}

/// Runs requests that are separated by semicolons, and returns the last reply or `None` if the client is closed. In a
/// request, `word*500` stands for 500 such words.
fn run(client: &mut Client, lines: &str) -> Option<Value> {
    client.timeout(TIMEOUT);
    let mut last = None;
    for line in lines.split("; ") {
        let expand = |word| match str::strip_suffix(word, "*500") {
            Some(word) => vec![word; 500],
            None => vec![word],
        };
        match client.call(&Vec::from_iter(line.split(' ').flat_map(expand))) {
            Err(ClientError::Closed) => return None,
            reply => last = Some(reply.expect("a reply")),
        }
    }
    last
}

#[track_caller]
fn assert_refused(node: &ServerProcess, lines: &str) {
    let reply = run(&mut node.client(), lines).and_then(|reply| reply.text());
    let is_refused = reply.is_some_and(|text| text.contains("reply limit exceeded"));
    assert!(is_refused, "{lines:.80}");
}

#[test]
fn a_reply_stops_growing_at_the_limit_of_its_client() {
    let requests = [
        "MGET string*500",
        "HMGET hash f*500",
        &format!("HGETEX hash FIELDS 20{}", " f".repeat(20)),
        "ARMGET array 0*500",
        "XREAD STREAMS stream*500 0*500",
        "JSON.MGET json*500 .",
        &format!("JSON.GET json $[0{}]", ",0".repeat(500)),
        "SRANDMEMBER set -500",
        "HRANDFIELD hash -500 WITHVALUES",
        "ZRANDMEMBER zset -500",
        "VRANDMEMBER vectors -500",
        "DEL list; RPUSH list ring*500; SORT list BY nosort GET st*",
        &format!("MULTI; {}EXEC", "HGET hash f; ".repeat(500)),
        &format!("MULTI; {}EXEC", "GET string; ".repeat(500)),
        "EVAL local\tt={1}for\ti=1,60\tdo\tt={t,t}end\treturn\tt 0",
    ]
    .map(str::to_owned);
    for (limit, counter) in LIMITS {
        let node = start_with_values(limit);
        let before = peak_resident(&node);
        for (count, lines) in (1..).zip(&requests) {
            assert!(run(&mut node.client(), lines).is_none(), "{lines:.80}");
            node.wait("the counter", |_| figure(&node, counter) == count);
            let growth = peak_resident(&node) - before;
            assert!(growth < 48 * MIB, "{lines:.80}: {growth} bytes");
        }
        assert_refused(&node, "HGETEX hash FIELDS 500 f*500");
        assert!(peak_resident(&node) - before < 48 * MIB);
        let fitting = run(&mut node.client(), "MGET string string string string");
        let value = ok(&node, "GET string");
        assert_eq!(fitting, Some(Value::Array(vec![value; 4])));
    }
}

#[test]
fn writes_finish_although_their_replies_are_lost() {
    const SLOW: &str = "EVAL for\ti=1,2e6\tdo\tend 0";
    let (limit, counter) = LIMITS[0];
    let node = start_with_values(limit);
    ok(&node, "CONFIG SET busy-reply-threshold 1");
    let large = "MGET string*500";
    let requests = [
        format!("MULTI; {large}; INCR n; EXEC"),
        format!("MULTI; {large}; {SLOW}; INCR n; EXEC"),
        format!("MULTI; {SLOW}; {large}; INCR n; EXEC"),
    ];
    for (count, lines) in (1..).zip(&requests) {
        assert!(run(&mut node.client(), lines).is_none(), "{lines}");
        assert_eq!(ok(&node, "GET n").text(), Some(count.to_string()));
        assert_eq!(figure(&node, counter), count);
    }
    let getex = format!("HGETEX hash EX 1000 FIELDS 20{}", " f".repeat(20));
    assert!(run(&mut node.client(), &getex).is_none());
    assert_ne!(
        ok(&node, "HTTL hash FIELDS 1 f"),
        Value::Array(vec![Value::Integer(-1)])
    );
}

#[test]
fn a_blocked_client_is_closed_instead_of_getting_a_part_of_its_reply() {
    let node = start_with_values(LIMITS[0].0);
    let mut client = node.client();
    let request = ["XREAD", "BLOCK", "0", "STREAMS"].into_iter();
    let request = request.chain(["later"; 500]).chain(["0"; 500]);
    client.send(&Vec::from_iter(request)).expect("a connection");
    node.wait("the blocked client", |_| {
        figure(&node, "blocked_clients") == 1
    });
    ok(&node, "RENAME stream later");
    assert_eq!(client.until_closed().ok(), Some(Vec::new()));
}

#[test]
fn clients_that_are_exempt_or_expect_no_reply_stay_connected() {
    let node = start_with_values(LIMITS[1].0);
    let large = format!("MGET{}", " string".repeat(15));
    for lines in [
        format!("CLIENT NO-EVICT ON; {large}"),
        format!("MULTI; CLIENT NO-EVICT ON; {large}; EXEC"),
    ] {
        let reply = run(&mut node.client(), &lines);
        assert!(matches!(reply, Some(Value::Array(_))), "{lines}");
    }
    let mut client = node.client();
    let requests = format!("CLIENT REPLY SKIP\r\n{large}\r\n");
    client.send_raw(requests.as_bytes()).expect("a connection");
    assert_eq!(run(&mut client, "DEL string"), Some(Value::Integer(1)));
}

#[test]
fn results_that_are_not_sent_may_be_as_large_as_maxmemory() {
    let node = start_with_values(LIMITS[0].0);
    let script = |first: &str, copies: usize| {
        let keys = " string".repeat(copies);
        format!("EVAL {first}return#redis.call('MGET',unpack(ARGV)) 0{keys}")
    };
    assert_eq!(ok(&node, &script("", 20)), Value::Integer(20));
    assert_refused(&node, &script("", 50));
    let write = "redis.call('DEL','set')";
    assert_refused(&node, &script(write, 50));
    assert_refused(&node, "RPUSH list ring*500; SORT list BY st* ALPHA");
}

#[test]
fn queries_of_time_series_decode_only_what_can_be_delivered() {
    let node = start_with_values(LIMITS[0].0);
    ok(&node, "TS.CREATE s LABELS l v");
    let thousand = |first| String::from_iter((first..first + 1000).map(|it| format!(" s {it} 1")));
    send(
        &node,
        (0..200).map(|it| format!("TS.MADD{}", thousand(1000 * it))),
    );
    send(&node, (0..30).map(|it| format!("COPY s s{it}")));
    let before = peak_resident(&node);
    for line in [
        "TS.MRANGE - + FILTER l=v",
        "TS.MREVRANGE - + FILTER l=v GROUPBY l REDUCE sum",
        "TS.RANGE s - +",
        "TS.REVRANGE s - + AGGREGATION min,max,avg,sum 1 EMPTY",
        "TS.NRANGE 4 s s s s - +",
        "TS.READ s -",
        "TS.READ s - BLOCK 1 300000",
    ] {
        assert_refused(&node, line);
        let growth = peak_resident(&node) - before;
        assert!(growth < 48 * MIB, "{line}: {growth} bytes");
    }
    for line in [
        "TS.MRANGE - + COUNT 1000 FILTER l=v",
        "TS.MRANGE - + AGGREGATION sum 1000 FILTER l=v GROUPBY l REDUCE sum",
        "TS.RANGE s - + COUNT 100000",
    ] {
        ok(&node, line);
    }
}

#[test]
fn json_paths_hold_no_more_than_maxmemory() {
    let zeros = |count| vec!["0"; count].join(",");
    let million = format!("$[{0}][{0}]", zeros(1000));
    let strings = |count| vec!["$[0]"; count].join(",");
    for (limit, _) in LIMITS {
        let node = start_with_values(limit);
        ok(&node, "JSON.SET nested . [[1]]");
        let before = peak_resident(&node);
        for line in [
            format!("JSON.GET nested {million}"),
            format!("JSON.NUMINCRBY nested {million} 1"),
            format!("JSON.GET json concat({})", strings(250)),
            format!("JSON.GET json $.append({})", strings(250)),
            format!("JSON.GET json $.append($[{}])", zeros(250)),
        ] {
            let reply = run(&mut node.client(), &line).and_then(|it| it.text());
            let is_refused = reply.as_ref().is_some_and(|it| it.contains("maxmemory"));
            assert!(is_refused, "{line:.80}: {reply:.80?}");
            let growth = peak_resident(&node) - before;
            assert!(growth < 48 * MIB, "{line:.80}: {growth} bytes");
        }
        assert_eq!(ok(&node, "JSON.GET nested"), Value::bulk("[[1]]"));
        ok(&node, &format!("JSON.GET nested $[{0}][{0}]", zeros(300)));
        ok(&node, &format!("JSON.GET json concat({})", strings(4)));
    }
}

#[test]
fn lcs_takes_a_bit_for_each_pair_of_bytes() {
    let node = start_with_values(LIMITS[0].0);
    let text = "ab".repeat(2500);
    ok(&node, &format!("MSET a {text}a b b{text}"));
    let before = peak_resident(&node);
    assert_eq!(ok(&node, "LCS a b LEN"), Value::Integer(5000));
    assert!(peak_resident(&node) - before < 16 * MIB);
}
