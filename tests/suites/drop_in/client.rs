//! The binary as redis-cli.

use almandine_storage::Rng;
use almandine_tests::authority::CertificateAuthority;
use almandine_tests::process::{Directory, Server, TestNode, Tool};

use crate::fixture::start_cluster;

/// The exit code, standard output and standard error.
type Outcome = (Option<i32>, String, String);

fn alias(dir: &Directory) -> Tool {
    Tool::named("env").args([super::link(dir, "redis-cli")])
}

fn run(cli: &Tool, port: u16, line: &str, input: &str) -> Outcome {
    let cli = cli.clone().args(["-p", &port.to_string()]);
    let output = cli.args(line.split_whitespace()).run(input.as_bytes());
    (
        output.status.and_then(|it| it.code()),
        output.out,
        output.err,
    )
}

#[test]
fn exit_codes_suit_health_checks_and_a_failed_select_runs_no_command() {
    let (node, dir) = (TestNode::start(), Directory::new());
    let cli = alias(&dir);
    for (line, code, out) in [
        ("-a unneeded ping", 0, "PONG\n"),
        ("--raw incr ping", 0, "1\n"),
        ("exec", 0, "ERR EXEC without MULTI\n\n"),
        ("-e exec", 1, ""),
        ("-n 99 flushdb", 1, ""),
        ("--unknown flushdb", 1, ""),
        ("--no-raw mget ping -h", 0, "1) \"1\"\n2) (nil)\n"),
        ("shutdown nosave", 0, ""),
    ] {
        let outcome = run(&cli, node.address().port(), line, "");
        assert_eq!((outcome.0, &*outcome.1), (Some(code), out), "{line}");
    }
}

#[test]
fn a_truncated_pipe_runs_exactly_its_complete_requests() {
    const REQUEST: &str = "*2\r\n$4\r\nINCR\r\n$1\r\nn\r\n";
    let (node, dir) = (TestNode::start(), Directory::new());
    let (cli, port) = (alias(&dir), node.address().port());
    let (input, mut rng) = (REQUEST.repeat(4000), Rng::new(almandine_tests::seed()));
    let mut total = 0;
    let last_bytes = input.len() - 3..=input.len();
    for length in (0..10).map(|_| rng.below(input.len())).chain(last_bytes) {
        // The last request does not need its final CRLF.
        let code = i32::from((length + 2) % REQUEST.len() > 2);
        assert_eq!(run(&cli, port, "--pipe", &input[..length]).0, Some(code));
        total += (length + 2) / REQUEST.len();
        assert_eq!(run(&cli, port, "incrby n 0", "").1, format!("{total}\n"));
    }
}

#[test]
fn a_redirect_leads_from_a_unix_socket_to_a_port() {
    let (cluster, dir) = (
        start_cluster(2, 0, &["--unixsocket", "socket"]),
        Directory::new(),
    );
    let cli = alias(&dir);
    let home = cluster.call_ok(0, "CONFIG GET dir").elements().unwrap();
    let line = format!("-c -s {}/socket incr", home[1].text().unwrap());
    // These keys are on both shards.
    for key in ["a", "b"] {
        assert_eq!(
            run(&cli, cluster.port(0), &format!("{line} {key}"), "").1,
            "1\n"
        );
    }
}

#[test]
#[ignore = "needs the redis-cli of Redis 8"]
fn sockets_urls_and_certificates_act_as_in_redis_cli() {
    let (authority, dir) = (CertificateAuthority::new(), Directory::new());
    let socket = dir.path("socket").display().to_string();
    let (node, tls) = authority.node(&[
        "--unixsocket",
        &socket,
        "--tls-auth-clients",
        "no",
        "--requirepass",
        "p",
    ]);
    // This port is held so that no other test's node gets it.
    let unused = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let (port, wrong) = (node.address().port(), unused.local_addr().unwrap().port());
    let url = format!("redis://default:p@127.0.0.1:{port}");
    let clients = [
        alias(&dir),
        Tool::next_to(&Server::newest_redis(), "redis-cli"),
    ];
    assert_eq!(
        run(&clients[0], port, "-a p -n 3 set db three", "").1,
        "OK\n"
    );
    let unterminated = "*2\r\n$4\r\nECHO\r\n$1\r\nx";
    for (line, input, expected) in [
        (format!("-s {socket} -a p -n 3 get db"), "", "three\n"),
        (
            format!("-s {socket} -a p --pipe"),
            unterminated,
            "replies: 1\n",
        ),
        (
            format!("-s {socket}.missing ping"),
            "",
            "No such file or directory\n",
        ),
        (
            format!("-p {} --tls --insecure -a p ping", tls.port()),
            "",
            "PONG\n",
        ),
        (
            format!("-a wrong --user other -n 1 -u {url}/3?timeout=5 get db"),
            "",
            "three\n",
        ),
        (format!("-n 3 -u {url}?timeout=5 get db"), "", "three\n"),
        (
            format!("-p {port} -a p -u redis://127.0.0.1/3 get db"),
            "",
            "three\n",
        ),
        (
            format!(
                "-u redis://other:wrong@127.0.0.1:{wrong}/1 -p {port} --user default -a p -n 3 get db"
            ),
            "",
            "three\n",
        ),
    ] {
        let [ours, theirs] = clients.each_ref().map(|it| run(it, wrong, &line, input));
        assert_eq!(ours, theirs, "{line}");
        assert!(
            ours.1.ends_with(expected) || ours.2.ends_with(expected),
            "{line}: {ours:?}"
        );
    }
}

#[test]
fn redirects_are_followed_only_on_request() {
    let (cluster, dir) = (start_cluster(3, 0, &[]), Directory::new());
    let cli = alias(&dir);
    // These keys are on three shards.
    let replies = |line| {
        ["a", "b", "c"].map(|key| run(&cli, cluster.port(0), &format!("{line} {key}"), "").1)
    };
    assert_eq!(replies("-c incr"), ["1\n"; 3]);
    assert_eq!(replies("get").concat().matches("MOVED").count(), 2);
}

/// Returns a Lua expression for a reply of any shape.
fn reply(rng: &mut Rng, depth: u32) -> String {
    const SCALARS: [&str; 9] = [
        "-7",
        "true",
        "false",
        "''",
        "{double=1.5}",
        "{ok='fine'}",
        "{err='E bad'}",
        "{map={}}",
        "{set={a=1}}",
    ];
    match rng.below(if depth == 0 { 2 } else { 5 }) {
        0 => SCALARS[rng.below(SCALARS.len())].to_owned(),
        1 => format!("string.char({},195,169)", rng.below(128)),
        2 => format!("{{map={{k={}}}}}", reply(rng, depth - 1)),
        _ => {
            let items = (0..[0, 1, 2, 11][rng.below(4)]).map(|_| reply(rng, depth - 1));
            format!("{{{}}}", Vec::from_iter(items).join(","))
        }
    }
}

fn command(rng: &mut Rng) -> String {
    const COMMANDS: [&str; 14] = [
        "set K N",
        "get K",
        "incrby K -N",
        "del K",
        "mget K x",
        "rpush K N N",
        "lrange K 0 -1",
        "hset K N v",
        "hgetall K",
        "zadd K N.5 N",
        "zrange K 0 -1 withscores",
        "type K",
        "get",
        "info cluster",
    ];
    COMMANDS[rng.below(COMMANDS.len())]
        .replace('K', ["a", "b", "c"][rng.below(3)])
        .replace('N', &rng.below(20).to_string())
}

#[test]
#[ignore = "needs the redis-cli of Redis 8"]
fn generated_commands_print_what_redis_cli_prints() {
    let (nodes, dir) = ([TestNode::start(), TestNode::start()], Directory::new());
    let clients = [
        alias(&dir),
        Tool::next_to(&Server::newest_redis(), "redis-cli"),
    ];
    let compare = |line: &str, input: &str| {
        let [ours, theirs] =
            [0, 1].map(|it| run(&clients[it], nodes[it].address().port(), line, input));
        for (ours, theirs) in ours.1.lines().zip(theirs.1.lines()) {
            assert_eq!(ours, theirs, "{line}");
        }
        assert_eq!(ours, theirs, "{line}");
    };
    let mut rng = Rng::new(almandine_tests::seed());
    for flags in [
        "--raw",
        "--no-raw",
        "--csv",
        "-3",
        "-3 --no-raw",
        "-3 --csv",
        "-e -n 2 -r 1",
    ] {
        let lines = (0..200).map(|_| {
            let (command, reply) = (command(&mut rng), reply(&mut rng, 3));
            format!("{command}\neval \"redis.setresp(3) return {reply}\" 0\n")
        });
        compare(flags, &String::from_iter(lines));
        for _ in 0..10 {
            compare(&format!("{flags} {}", command(&mut rng)), "");
        }
    }
}

#[test]
#[ignore = "needs the redis-cli of Redis 8"]
fn flags_act_as_those_of_redis_cli() {
    let (node, dir) = (
        TestNode::start_with(&["--requirepass", "p"]),
        Directory::new(),
    );
    let clients = [
        alias(&dir),
        Tool::next_to(&Server::newest_redis(), "redis-cli"),
    ];
    let port = node.address().port();
    let both = |line: &str, input| clients.each_ref().map(|it| run(it, port, line, input));
    std::fs::write(dir.path("script"), "return {KEYS, ARGV}").unwrap();
    let eval = format!(
        "-a p --no-raw --eval {} a b , c",
        dir.path("script").display()
    );
    let url = format!("-u redis://default:p@127.0.0.1:{port}/3 get x");
    for (line, input) in [
        ("ping", ""),
        ("-e ping", ""),
        ("-a wrong ping", ""),
        ("-n 1 ping", ""),
        ("--scan", ""),
        (
            "-h 127.0.0.1 --user default --pass p --no-auth-warning -r 2 ping",
            "",
        ),
        ("-a p -n 3 -x set x", "two\nlines"),
        (&url, ""),
        (&eval, ""),
        (
            "-a p",
            "get \"a\n\n2 ping\nmulti\necho a\"b c\"\nexec\nquit\nping\n",
        ),
        (
            "-a p --pipe",
            "mset a 1 b 22\r\nrpush l 1\r\n\r\nhset h a b\r\njson.set j . 1\r\n",
        ),
        ("-a p --pipe", "*1\r\n$4\r\nEXEC\r\n"),
        ("-a p --scan --count 1", ""),
        ("-a p --scan --no-raw --pattern [ab]", ""),
    ] {
        let [ours, theirs] = both(line, input);
        assert_eq!(ours, theirs, "{line}");
    }
    // The introduction differs, and redis-cli lists the types in no fixed order.
    let [ours, theirs] = both("-a p --bigkeys", "").map(|(code, out, _)| {
        let mut lines = Vec::from_iter(
            out.lines()
                .filter(|it| !it.starts_with('#'))
                .map(str::to_owned),
        );
        lines.sort();
        (code, lines)
    });
    assert_eq!(ours, theirs);
}
