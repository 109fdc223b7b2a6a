//! The directives of Redis and Valkey start a node, both from a file and as flags.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::os::unix::fs::MetadataExt;

use almandine_tests::process::{Directory, Server, ServerBuilder, Tool};

use super::process::{Node, almandine_in};

/// Starts one node with `lines` as its file, and one with them as flags.
fn start_both(lines: &str) -> [Node; 2] {
    let flags = Vec::from_iter(lines.lines().map(|line| format!("--{line}")));
    let flags = Vec::from_iter(flags.iter().map(String::as_str));
    [
        Node::start(lines, &[], &[], ""),
        Node::start("", &[], &flags, ""),
    ]
}

#[test]
fn missing_features_cause_warnings() {
    let cases = [
        (
            "loadmodule /lib/rediscompat.so",
            "load without rediscompat.so",
        ),
        (
            "loadmodule /lib/redisgears.so v8-plugin-path /v8.so",
            "redisgears.so are unavailable",
        ),
        ("loadmodule /lib/json.so", "json.so are built in"),
        ("loadmodule /lib/bloom.so", "bloom.so are built in"),
        ("loadmodule /lib/tls.so", "TLS is built in"),
        ("search-workers 4", "'search-workers' has no effect"),
        (
            "search.reader-threads 4",
            "'search.reader-threads' has no effect",
        ),
        ("repl-rdb-channel no", "'repl-rdb-channel' has no effect"),
        ("mptcp yes", "'mptcp' has no effect"),
        ("rdma-port 6379", "'rdma-port' has no effect"),
        ("locale-collate en_US.UTF-8", "byte order"),
        ("tls-dh-params-file dh.pem", "Diffie-Hellman"),
        ("rdbcompression zstd", "written with LZF"),
        (
            "shutdown-on-sigterm safe nosave",
            "safe' is not implemented",
        ),
        ("cluster-slot-stats-enabled cpu mem", "but not memory"),
    ];
    for mut node in start_both(&cases.map(|(line, _)| line).join("\n")) {
        for (line, warning) in cases {
            assert!(node.log().contains(warning), "{line}: {}", node.log());
        }
        assert_eq!(node.get("cluster-slot-stats-enabled"), "yes");
        assert_eq!(node.get("shutdown-on-sigterm"), "nosave");
    }
}

#[test]
fn time_series_module_arguments_and_acl_category_apply() {
    let lines = "loadmodule /lib/redistimeseries.so NUM_THREADS 2 duplicate_policy LAST RETENTION_POLICY 5000\n\
                 user app on nopass ~* +@all -@timeseries";
    for mut node in start_both(lines) {
        assert_eq!(node.get("ts-retention-policy"), "5000");
        for value in 1..=2 {
            assert_eq!(node.call(&format!("TS.ADD s 1 {value}")), ":1\r\n");
        }
        assert_eq!(node.call("AUTH app x"), "+OK\r\n");
        assert!(node.call("TS.GET s").starts_with("-NOPERM"));
        assert_eq!(node.call("EXISTS s"), ":1\r\n");
    }
}

#[test]
#[ignore = "needs root"]
fn unix_socket_belongs_to_unixsocketgroup() {
    let node = Node::start("unixsocketgroup daemon\nunixsocketperm 770\n", &[], &[], "");
    let socket = node.dir.path("node.sock");
    assert_eq!(socket.metadata().unwrap().mode() & 0o777, 0o770);
    let stat = Tool::named("stat").args(["-c", "%G"]).args([socket]);
    assert_eq!(stat.run(b"").success().trim(), "daemon");
}

#[test]
fn unknown_unixsocketgroup_prevents_startup() {
    let args = [
        "--port 0",
        "--unixsocket s",
        "--unixsocketgroup no-such-group",
    ];
    let run = almandine_in(&Directory::new(), &args);
    assert!(
        run.code == 3 && run.err.contains("Unix socket"),
        "{}",
        run.err
    );
}

/// Returns the parameters of a server with their values. Hidden ones match no pattern, so this also queries every
/// word in the executable.
fn parameters(peer: &Server) -> BTreeMap<String, String> {
    let server = ServerBuilder::new(peer.clone()).run().unwrap();
    let executable = fs::read(format!("/proc/{}/exe", server.pid())).unwrap();
    let words = executable.split(|it| !matches!(it, b'a'..=b'z' | b'0'..=b'9' | b'-'));
    let words = BTreeSet::from_iter(words.filter(|it| it.len() > 5 && it.contains(&b'-')));
    let request = Vec::from_iter([&b"CONFIG"[..], b"GET", b"*"].into_iter().chain(words));
    let reply = server.client().call(&request).unwrap().elements().unwrap();
    reply
        .chunks(2)
        .map(|it| (it[0].text().unwrap(), it[1].text().unwrap_or_default()))
        .collect()
}

/// Returns the keywords that a server lists when it rejects a value of the parameter `name`.
fn keywords(peer: &Server, name: &str) -> Vec<String> {
    let Server::Reference(path) = peer else {
        panic!("not a peer")
    };
    let program = Tool::next_to(peer, path.file_name().unwrap().to_str().unwrap());
    // The second line stops the server if the first is valid.
    let error = program
        .args(["-"])
        .run(format!("{name} ?\n?\n").as_bytes())
        .err;
    let list = match error.split_once("one of the following: ") {
        Some((_, list)) => list.trim(),
        None if error.contains("'yes' or 'no'") => "yes, no",
        None => return Vec::new(),
    };
    list.split(", ").map(str::to_owned).collect()
}

#[test]
#[ignore = "needs Redis 8 and Valkey"]
fn accepts_every_parameter_and_keyword_of_the_peers() {
    const SET_BY_FIXTURE: [&str; 4] = ["port", "dir", "unixsocket", "logfile"];
    for peer in [Server::newest_redis(), Server::valkey()] {
        let mut parameters = parameters(&peer);
        parameters.retain(|name, _| !SET_BY_FIXTURE.contains(&name.as_str()));
        let mut lines = String::new();
        for (name, value) in parameters {
            let mut values = match value.starts_with(char::is_alphabetic) {
                true => keywords(&peer, &name),
                false => Vec::new(),
            };
            // Every value is parsed, and the peer's own takes effect.
            values.push(value);
            lines.extend(values.iter().map(|it| format!("{name} '{it}'\n")));
        }
        assert!(
            lines.contains("key-load-delay") && lines.contains("'swapdb'"),
            "{lines}"
        );
        for mut node in start_both(&lines) {
            assert_eq!(node.call("SET k v"), "+OK\r\n");
        }
    }
}
