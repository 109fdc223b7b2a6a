//! `almandine import`.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;

use almandine_tests::authority::CertificateAuthority;
use almandine_tests::contents::{LIBRARY, differences, fill, read_contents, samples};
use almandine_tests::process::{Output, Server, ServerBuilder, ServerProcess, TestNode};
use almandine_tests::resp::{Client, Value, decode};

use crate::fixture::{exit_code, run, start_cluster};

/// Makes an imitation ignore a request.
const NO_REPLY: Value = Value::Null;

/// Runs commands that are separated by semicolons, and returns the last reply.
#[track_caller]
pub(crate) fn call(server: &ServerProcess, lines: &str) -> Value {
    let requests: Vec<Vec<_>> = lines
        .split(';')
        .map(|line| line.split_whitespace().collect())
        .collect();
    let mut replies = server.client().pipeline(&requests).expect("replies");
    assert_eq!(replies.iter().find(|reply| reply.is_error()), None);
    replies.pop().expect("a reply")
}

pub(crate) fn repeat(server: &ServerProcess, count: usize, line: impl Fn(usize) -> String) {
    call(server, &(1..=count).map(line).collect::<Vec<_>>().join(";"));
}

pub(crate) fn import(from: SocketAddr, target: &ServerProcess, flags: &str) -> Output {
    let checkpoint = target.dir().join("import.json");
    run(
        target.address().port(),
        &format!(
            "import --from {from} --checkpoint {} {flags}",
            checkpoint.display()
        ),
    )
}

#[track_caller]
pub(crate) fn assert_output(output: Output, code: i32, texts: &[&str]) {
    let all = format!("{}{}", output.out, output.err);
    assert!(
        exit_code(&output) == Some(code) && texts.iter().all(|text| all.contains(text)),
        "expected {texts:?} in\n{all}"
    );
}

#[track_caller]
pub(crate) fn assert_same(source: &ServerProcess, target: &ServerProcess) {
    let [expected, found] = [source, target].map(|server| read_contents(&mut server.client()));
    assert_eq!(differences(&expected, &found), Vec::<String>::new());
}

/// Stands for an array that announces `missing` more elements than it has.
pub(crate) fn short_array(mut elements: Vec<Value>, missing: usize) -> Value {
    elements.extend(vec![NO_REPLY; missing]);
    Value::Array(elements)
}

fn encode(reply: &Value) -> Vec<u8> {
    if let Value::Array(elements) = reply
        && elements.contains(&NO_REPLY)
    {
        let sent = elements.iter().filter(|it| **it != NO_REPLY);
        let header = format!("*{}\r\n", elements.len()).into_bytes();
        return header.into_iter().chain(sent.flat_map(encode)).collect();
    }
    match reply {
        Value::Simple(text) => [b"+", &text[..], b"\r\n"].concat(),
        Value::Error(text) => [b"-", &text[..], b"\r\n"].concat(),
        Value::Integer(number) => format!(":{number}\r\n").into_bytes(),
        Value::Bulk(bytes) => [format!("${}\r\n", bytes.len()).as_bytes(), bytes, b"\r\n"].concat(),
        Value::Array(all) => format!("*{}\r\n", all.len())
            .bytes()
            .chain(all.iter().flat_map(encode))
            .collect(),
        _ => b"$-1\r\n".to_vec(),
    }
}

/// Imitates another product: forwards requests to `server`, except those to which `intercept` replies.
pub(crate) fn imitate(
    server: &ServerProcess,
    intercept: impl Fn(&[&str]) -> Option<Value> + Clone + Send + 'static,
) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let (address, upstream) = (listener.local_addr().expect("an address"), server.address());
    let serve = move |mut socket: TcpStream| -> Option<()> {
        socket.set_nodelay(true).ok()?;
        let (mut client, mut input, mut chunk) =
            (Client::connect(upstream).ok()?, Vec::new(), [0; 4096]);
        loop {
            let length = socket.read(&mut chunk).ok().filter(|length| *length > 0)?;
            input.extend_from_slice(&chunk[..length]);
            while let Some((request, length)) = decode(&input).ok()? {
                input.drain(..length);
                let args: Vec<String> =
                    request.elements()?.iter().filter_map(Value::text).collect();
                let args: Vec<&str> = args.iter().map(String::as_str).collect();
                let reply = intercept(&args).or_else(|| client.call(&args).ok())?;
                if reply != NO_REPLY {
                    socket.write_all(&encode(&reply)).ok()?;
                }
            }
        }
    };
    thread::spawn(move || {
        for socket in listener.incoming().flatten() {
            let serve = serve.clone();
            thread::spawn(move || serve(socket));
        }
    });
    address
}

#[test]
#[ignore = "needs Redis 8"]
fn copies_redis_with_and_without_dump() {
    let redis = Server::newest_redis();
    let source = ServerBuilder::new(redis).run().expect("Redis starts");
    fill(&mut source.client(), &samples());
    source
        .client()
        .call(&["FUNCTION", "LOAD", LIBRARY])
        .expect("a reply");
    repeat(&source, 1100, |n| {
        format!("XADD jobs {n} f v; HSET fields {n} v; PFADD visitors {n}")
    });
    repeat(&source, 1000, |n| format!("RPUSH long {n} a b c d e f g h"));
    call(
        &source,
        "XGROUP CREATE jobs g 0; XREADGROUP GROUP g c COUNT 700 STREAMS jobs >; XDEL jobs 9;
         XTRIM jobs MINID 4; XNACK jobs g FAIL IDS 1 20-0;
         HPEXPIREAT fields 9000000000000 FIELDS 2 1 999;
         ACL SETUSER mover on >secret ~* +@read +select +info +function|list -psync -sync",
    );
    for (rule, method) in [
        ("+dump", "and 1 key with read"),
        ("-dump -memory", "Copied 0 keys with DUMP"),
    ] {
        call(&source, &format!("ACL SETUSER mover {rule}"));
        let target = TestNode::start();
        let output = import(
            source.address(),
            &target,
            "--from-user mover --from-password secret",
        );
        assert_output(output, 0, &[method, "may be missed", "Verified"]);
        assert_same(&source, &target);
        for line in [
            "PFCOUNT visitors",
            "HPEXPIRETIME fields FIELDS 3 1 2 999",
            "XPENDING jobs g",
            "FCALL one 0",
        ] {
            assert_eq!(call(&target, line), call(&source, line), "{line}");
        }
        // The last field has the groups, with the times of their consumers.
        let [copied, original] = [target.client(), source.client()].map(|mut client| {
            let reply = client.line("XINFO STREAM jobs FULL").expect("a reply");
            reply
                .elements()
                .and_then(|mut it| it.pop())
                .expect("groups")
        });
        assert_eq!(copied, original);
    }
}

#[test]
fn reads_what_the_source_cannot_dump_and_names_what_it_cannot_copy() {
    let (source, target) = (TestNode::start(), TestNode::start());
    call(
        &source,
        "SET text v EX 9000; RPUSH list a b; SET json -; SET bloom -; ZADD timed 1 m;
         SET hll \0\0\0\0LLYH; SETIFGREATER tagged v 7; SELECT 3; SADD set m",
    );
    let garnet = imitate(&source, |args| {
        Some(match args {
            ["INFO", ..] => Value::bulk("garnet_version:2.1.4"),
            ["DUMP", "tagged"] => panic!("Garnet's payload lacks the ETag"),
            ["DUMP", "text" | "json" | "bloom"] => Value::bulk("an unknown format"),
            ["DUMP", _] => Value::NilBulk,
            ["TYPE", "json"] => Value::bulk("ReJSON-RL"),
            ["TYPE", "bloom"] => Value::bulk("MBbloom--"),
            ["JSON.GET", "json"] => Value::bulk("[ 1 ]"),
            ["ZPEXPIRETIME", ..] => Value::Array(vec![Value::Integer(9_000_000_000_000)]),
            ["FUNCTION" | "PEXPIRETIME", ..] => Value::Error(b"ERR unknown command".to_vec()),
            _ => return None,
        })
    });
    let expected = [
        "\"bloom\" in database 0: type MBbloom--",
        "\"hll\" in database 0: copied, but",
        "Verified 6 keys",
        "2 failures",
    ];
    assert_output(import(garnet, &target, "--db 3,0"), 1, &expected);
    assert_eq!(call(&target, "JSON.GET json"), Value::bulk("[1]"));
    assert!(call(&target, "TTL text").integer() > Some(8000));
    assert_eq!(
        call(&target, "ZEXPIRETIME timed MEMBERS 1 m"),
        Value::Array(vec![Value::Integer(9_000_000_000)])
    );
    for line in [
        "GET text",
        "GETWITHETAG tagged",
        "LRANGE list 0 -1",
        "SELECT 3; SMEMBERS set",
    ] {
        assert_eq!(call(&target, line), call(&source, line), "{line}");
    }
}

#[test]
fn copies_or_names_keys_whose_type_garnet_does_not_report() {
    for kind in [Value::bulk("string"), NO_REPLY] {
        let (source, target) = (TestNode::start(), TestNode::start());
        call(
            &source,
            "JSON.SET json $ [1]; BF.ADD opaque a; SET text v EX 9000; HSET hash f v",
        );
        let garnet = imitate(&source, move |args| {
            Some(match args {
                ["INFO", ..] => Value::bulk("garnet_version:1.1.10"),
                ["SELECT", _] => panic!("SELECT allocates a database"),
                ["TYPE", "json" | "opaque"] => kind.clone(),
                ["GET", "json" | "opaque"] | ["DUMP", _] => Value::NilBulk,
                ["PEXPIRETIME" | "HPEXPIRETIME" | "MEMORY", ..] => {
                    Value::Error(b"DENIED not on this plan".to_vec())
                }
                _ => return None,
            })
        });
        assert_output(import(garnet, &target, ""), 1, &["--db 0"]);
        assert_output(
            import(garnet, &target, "--db 0"),
            1,
            &[
                "\"opaque\"",
                "HPEXPIRETIME failed",
                "Verified 2 keys",
                "2 failures",
            ],
        );
        assert_eq!(call(&target, "JSON.GET json"), Value::bulk("[1]"));
        assert!(call(&target, "TTL text").integer() > Some(8000));
    }
}

#[test]
fn overwrites_only_with_replace() {
    let (source, target) = (TestNode::start(), TestNode::start());
    call(
        &source,
        "MSET same 1 value 1 ttl 1 type 1 new 1; HSET field f v; ARSET array 5 x",
    );
    call(
        &target,
        "MSET same 1 value 2; SET ttl 1 EX 9000; SADD type 1",
    );
    call(&target, "HSETEX field EX 9000 FIELDS 1 f v");
    for (node, code) in [
        (&source, LIBRARY),
        (&target, &LIBRARY.replace("return 1", "return 2")),
    ] {
        node.client()
            .call(&["FUNCTION", "LOAD", code])
            .expect("a reply");
    }
    let import = |flags| import(source.address(), &target, flags);
    assert_output(
        import("--dry-run --replace"),
        0,
        &["Would overwrite 5 keys"],
    );
    assert_eq!(call(&target, "DBSIZE"), Value::Integer(5));
    let conflicts = [
        "\"value\"",
        "\"ttl\"",
        "\"type\"",
        "\"field\"",
        "different code",
        "5 failures",
    ];
    assert_output(import(""), 1, &conflicts);
    assert_eq!(call(&target, "GET value"), Value::bulk("2"));
    assert_eq!(call(&target, "FCALL one 0"), Value::Integer(2));
    assert_output(
        import("--replace"),
        0,
        &["Verified 6 keys", "type and TTL of 1 more key"],
    );
    assert_same(&source, &target);
}

#[test]
fn resumes_from_the_last_page() {
    let (source, target) = (TestNode::start(), TestNode::start());
    repeat(&source, 40, |n| format!("SET key:{n} {n}"));
    let (scans, upstream) = (Arc::new(AtomicUsize::new(0)), source.address());
    let flaky = imitate(&source, move |args| match args {
        ["SCAN", ..] if scans.fetch_add(1, Ordering::Relaxed) == 1 => {
            Some(Value::Error(b"LOADING".to_vec()))
        }
        ["SCAN", cursor, ..] => Client::connect(upstream)
            .ok()?
            .call(&["SCAN", cursor, "COUNT", "10"])
            .ok(),
        _ => None,
    });
    assert_output(import(flaky, &target, "--replace"), 1, &["to resume"]);
    let left = 40 - call(&target, "DBSIZE").integer().expect("a number");
    assert!(left < 40);
    assert_output(
        import(source.address(), &target, ""),
        1,
        &["belongs to another import"],
    );
    assert_output(
        import(flaky, &target, "--replace"),
        0,
        &[
            "Resuming",
            &format!("Copied {left} key"),
            "Verified 40 keys",
        ],
    );
    assert_same(&source, &target);
    assert!(!target.dir().join("import.json").exists());
}

#[test]
fn rewrites_a_partly_written_key_when_it_resumes() {
    let (source, target) = (TestNode::start(), TestNode::start());
    call(
        &source,
        "RPUSH list a b; EXPIRE list 9000; ACL SETUSER default -dump",
    );
    call(&target, "ACL SETUSER default -pexpireat");
    assert_output(import(source.address(), &target, ""), 1, &["NOPERM"]);
    assert_eq!(
        call(&target, "ACL SETUSER default +pexpireat; TTL list"),
        Value::Integer(-1)
    );
    assert_output(
        import(source.address(), &target, ""),
        0,
        &["1 unfinished key"],
    );
    assert_same(&source, &target);
}

#[test]
fn copies_a_cluster_into_a_different_number_of_shards() {
    let (source, target) = (start_cluster(3, 0, &[]), start_cluster(2, 0, &[]));
    source.fill("key", 0..500);
    assert_output(
        import(source.address(1), target.node(0), ""),
        0,
        &["3 shards", "Verified 500 keys"],
    );
    target.assert_filled("key", 0..500);
    assert_output(
        import(target.address(1), target.node(0), ""),
        1,
        &["part of the target"],
    );

    let standalone = TestNode::start();
    call(&standalone, "SET a 1; SELECT 2; SET b 2");
    assert_output(
        import(standalone.address(), target.node(0), ""),
        1,
        &["database 2"],
    );
    assert_output(
        import(standalone.address(), target.node(0), "--db 0"),
        0,
        &["Copied 1 key", "500 more keys"],
    );
}

#[test]
fn the_source_has_separate_credentials() {
    let authority = CertificateAuthority::new();
    let (source, address) = authority.node(&["--requirepass", "old"]);
    let target = TestNode::start_with(&["--requirepass", "new"]);
    call(&source, "AUTH old; SET key value");
    let [ca, cert, key] = ["ca.crt", "client.crt", "client.key"].map(|name| authority.path(name));
    let flags = format!("-a new --from-cacert {ca} --from-cert {cert} --from-key {key}");
    assert_output(import(address, &target, &flags), 1, &["--from-password"]);
    import(address, &target, &format!("{flags} --from-password old")).success();
    assert_eq!(call(&target, "AUTH new; GET key"), Value::bulk("value"));
}

#[test]
fn members_that_expire_during_the_import_are_no_difference() {
    let (source, target) = (TestNode::start(), TestNode::start());
    repeat(&source, 10_000, |n| {
        format!("ZADD z 0 m{n} 1 stays;ZPEXPIRE z {n} MEMBERS 1 m{n}")
    });
    assert_output(import(source.address(), &target, ""), 0, &[]);
}

#[test]
fn replacing_a_key_does_not_lower_its_etag() {
    let (source, target) = (TestNode::start(), TestNode::start());
    call(&source, &format!("SETWITHETAG k {}", "v".repeat(2 << 20)));
    call(&target, "SETIFGREATER k old 50");
    assert_output(import(source.address(), &target, "--replace"), 0, &[]);
    assert!(call(&target, "SETWITHETAG k v").integer() > Some(51));
}
