//! Requests just below and above each limit on work, on a node with limited address space.

use std::time::Duration;

use almandine_tests::process::{TestNode, wait_until};
use almandine_tests::resp::{Client, Value, info_field};
use almandine_tests::sys;

const ADDRESS_SPACE: u64 = 4 << 30;
/// User CPU time for one request. The unoptimised test build is several times slower than a release.
const SECONDS_MAX: f64 = 8.0;
/// Only detects a hang: on a busy host, a request takes many times its CPU time.
const REPLY_TIMEOUT: Duration = Duration::from_secs(300);

fn start() -> TestNode {
    // Each thread reserves address space.
    let node = TestNode::start_with(&["--threads", "2"]);
    sys::limit_address_space(node.pid(), ADDRESS_SPACE).expect("a lower limit");
    node
}

/// Expands the notation of `work_limits.txt`.
fn expand(template: &str, n: usize) -> String {
    let template = template
        .replace(">>N", &format!(">>{n}"))
        .replace("<<N", &format!("<<{n}"));
    let mut parts = template.split("<<");
    let mut line = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let (text, rest) = part.split_once(">>").expect("a closed repetition");
        let (count, rest) = rest.split_at(rest.bytes().take_while(u8::is_ascii_digit).count());
        let count: usize = count.parse().expect("a count");
        match text.contains("^^") {
            true => line.extend((0..count).map(|at| text.replace("^^", &at.to_string()))),
            false => line += &text.repeat(count),
        }
        line += rest;
    }
    line
}

fn call(client: &mut Client, template: &str, n: usize) -> Value {
    client.timeout(REPLY_TIMEOUT);
    client
        .call(&Vec::from_iter(expand(template, n).split(' ')))
        .expect(template)
}

fn info(node: &TestNode, name: &str) -> f64 {
    let text = node
        .client()
        .line("INFO")
        .expect("a reply")
        .text()
        .expect("text");
    info_field(&text, name)
        .and_then(|it| it.parse().ok())
        .expect(name)
}

/// Returns the reply and the CPU time that it took.
fn measure(node: &TestNode, template: &str, n: usize) -> (Value, f64) {
    let before = info(node, "used_cpu_user");
    let reply = call(&mut node.client(), template, n);
    (reply, info(node, "used_cpu_user") - before)
}

/// Like [`measure`], with a limit on the CPU time.
fn measure_within_limit(node: &TestNode, template: &str, n: usize) -> (Value, f64) {
    let (reply, seconds) = measure(node, template, n);
    assert!(seconds < SECONDS_MAX, "{template} with {n}: {seconds} s");
    (reply, seconds)
}

fn accepted(node: &TestNode, template: &str, n: usize) -> f64 {
    let (reply, seconds) = measure_within_limit(node, template, n);
    assert!(!reply.is_error(), "{template} with {n}: {reply:?}");
    seconds
}

#[track_caller]
fn assert_refused(reply: &Value, error: &str, context: &str) {
    let text = reply.is_error().then(|| reply.text()).flatten();
    assert!(
        text.as_ref().is_some_and(|it| it.contains(error)),
        "{context}: {text:?}"
    );
}

/// Quadratic growth gives a factor of 100. The margin is for caches and the granularity of the clock.
fn is_linear(tenth: f64, whole: f64) -> bool {
    whole < 30.0 * tenth + 0.4
}

#[test]
#[ignore = "needs the time of the nightly job"]
fn requests_run_below_each_limit_and_change_nothing_above_it() {
    for case in include_str!("work_limits.txt").split("\n\n").skip(1) {
        let node = start();
        for line in case.lines() {
            let [bounds, error, template] = Vec::from_iter(line.split(" | "))[..] else {
                accepted(&node, line, 0);
                continue;
            };
            let bounds = bounds.split_once(' ').expect("two numbers");
            let [below, above] = [bounds.0, bounds.1].map(|it| it.parse().expect("a number"));
            let digest = || call(&mut node.client(), "DEBUG DIGEST", 0);
            let before = digest();
            assert_refused(&measure_within_limit(&node, template, above).0, error, line);
            assert_eq!(digest(), before, "{line}");
            let [tenth, whole] = [below / 10, below].map(|n| accepted(&node, template, n));
            // The states of a counted repetition each hold all earlier ones, which is why it has a limit.
            if !template.contains("a{") {
                assert!(is_linear(tenth, whole), "{line}: {tenth} s, then {whole} s");
            }
        }
    }
}

#[test]
#[ignore = "needs the time of the nightly job"]
fn ordinary_requests_run_at_any_size_in_linear_time() {
    let requests = [
        r#"JSON.SET k $ {"items":[<<{"id":^^,"name":"item_^^"},>>N{}]}"#,
        "JSON.GET k $..id",
        "JSON.GET k $.items[*].id",
        r"JSON.GET k $.items[?@.name=~'^\w{3,30}$'&&@.id>avg($.items[*].id)].id",
        "JSON.NUMINCRBY k $.items[*].id 1",
        "TOPK.RESERVE top <<N>>1 1000 1 0.9",
        "TOPK.ADD top<< ^^>>N",
        "TDIGEST.CREATE digest COMPRESSION 100000",
        "EVAL for\ti=1,<<N>>1/5\tdo\tredis.call('TDIGEST.ADD','digest',-i)end 0",
        "SAVE",
    ];
    let seconds_with = |n| {
        let node = start();
        call(&mut node.client(), "CONFIG SET busy-reply-threshold 0", 0);
        requests.map(|template| {
            let (reply, seconds) = measure(&node, template, n);
            assert!(!reply.is_error(), "{template} with {n}: {reply:?}");
            seconds
        })
    };
    // A shared host can inflate one measurement. A slow algorithm is slow every time.
    let mut slow = Vec::from_iter(requests.iter().enumerate());
    for _ in 0..3 {
        let [tenth, whole] = [100_000, 1_000_000].map(seconds_with);
        eprintln!("{tenth:?} s, then {whole:?} s");
        slow.retain(|&(at, _)| whole[at] >= SECONDS_MAX || !is_linear(tenth[at], whole[at]));
        if slow.is_empty() {
            return;
        }
    }
    panic!("too slow: {slow:?}");
}

/// At this size, quadratic growth takes minutes.
const LONG_LIST: usize = 100_000;

#[test]
fn long_lists_of_streams_prefixes_and_rules_take_linear_time() {
    let node = start();
    let mut listener = node.client();
    let prefixes = "CLIENT TRACKING ON BCAST<< PREFIX p^^:>>N";
    assert!(!call(&mut listener, prefixes, LONG_LIST).is_error());
    for template in [
        prefixes,
        "CONFIG SET notify-keyspace-events Kn$",
        "XREAD BLOCK 1 STREAMS<< s^^>>N<< $>>N",
        "ACL SETUSER user<< ~k^^:* &c^^:*>>N",
        "ACL SETUSER logins on<< >p^^ token:c=^^>>N",
        "ACL SETUSER logins<< <p^^>>N",
        "ACL SETUSER commands<< +select|^^ +graph.^^>>N",
    ] {
        accepted(&node, template, LONG_LIST);
    }
    let mut subscriber = node.client();
    assert!(!call(&mut subscriber, "SUBSCRIBE unrelated", 0).is_error());
    accepted(&node, "MSET<< p^^: v>>N", LONG_LIST);
}

#[test]
fn publish_skips_the_patterns_that_cannot_match() {
    let node = start();
    let mut subscriber = node.client();
    let patterns = "PSUBSCRIBE<< user.^^.* user.*.^^ *:^^>>N";
    assert!(!call(&mut subscriber, patterns, 20_000).is_error());
    accepted(&node, "CONFIG SET busy-reply-threshold 0", 0);
    let script = "EVAL for\ti=1,50000\tdo\tredis.call('PUBLISH','user.'..i,1)end 0";
    accepted(&node, script, 0);
    let receivers = call(&mut node.client(), "PUBLISH user.777.login 1", 0);
    assert_eq!(receivers, Value::Integer(1));
    let receivers = call(&mut node.client(), "PUBLISH user.777.login.5 1", 0);
    assert_eq!(receivers, Value::Integer(2));
}

#[test]
fn fields_of_a_query_are_not_compared_with_all_infields() {
    let node = start();
    accepted(&node, "FT.CREATE index SCHEMA<< f^^ TEXT>>20", 0);
    let search =
        "FT.SEARCH index <<@f0|f1|f2|f3|f4|f5|f6|f7|f8|f9:word\t>>800 INFIELDS 60000<< g^^>>N";
    accepted(&node, search, 60_000);
}

#[test]
fn reader_of_many_streams_is_retried_once_for_a_write_to_all_of_them() {
    const STREAMS: usize = 20_000;
    let node = start();
    let mut reader = node.client();
    let read = expand("XREAD BLOCK 0 STREAMS<< s^^>>N<< 1>>N", STREAMS);
    reader.timeout(REPLY_TIMEOUT);
    reader
        .send(&Vec::from_iter(read.split(' ')))
        .expect("XREAD is sent");
    let is_blocked = || info(&node, "blocked_clients") == 1.0;
    assert!(wait_until(REPLY_TIMEOUT, is_blocked));
    accepted(&node, "CONFIG SET busy-reply-threshold 0", 0);
    let script = "EVAL for\ti=0,<<N>>1-1\tdo\tredis.call('XADD','s'..i,1,'f','v')end 0";
    accepted(&node, script, STREAMS);
    assert!(is_blocked());
    accepted(&node, "XADD s777 2 f v", 0);
    let streams = reader.receive().expect("a reply").elements();
    assert_eq!(streams.map(|it| it.len()), Some(1));
}

#[test]
fn all_descendants_of_a_deep_document_fit_in_little_more_than_the_reply() {
    let node = start();
    accepted(
        &node,
        r#"JSON.SET k $ <<{"a":>>126"<<x>>4194304"<<}>>126"#,
        0,
    );
    sys::limit_address_space(node.pid(), 3 << 30).expect("a lower limit");
    accepted(&node, "JSON.GET k $..*", 0);
}

#[test]
fn lcs_is_limited_by_the_size_of_its_table() {
    let node = start();
    accepted(&node, "CONFIG SET proto-max-bulk-len 16mb", 0);
    accepted(&node, "MSET below <<x>>2047 above <<x>>2048", 0);
    accepted(&node, "LCS below below", 0);
    assert_refused(
        &measure_within_limit(&node, "LCS above above", 0).0,
        "proto-max-bulk-len",
        "LCS",
    );
}

#[test]
fn a_vector_search_that_cannot_pause_has_the_work_limit() {
    let node = start();
    let mut client = node.client();
    for n in 0..500 {
        call(
            &mut client,
            r#"VADD k VALUES 2 1 <<N>>1 <<N>>1 SETATTR {"a":1}"#,
            n,
        );
    }
    let search =
        "EVAL return\tredis.call('VSIM','k','ELE',1,'TRUTH','FILTER',ARGV[1]) 0 <<.a+>>N.a<0";
    accepted(&node, "CONFIG SET busy-reply-threshold 0", 0);
    accepted(&node, search, 30_000);
    assert_refused(
        &measure_within_limit(&node, search, 36_000).0,
        "work limit",
        "VSIM",
    );
}
