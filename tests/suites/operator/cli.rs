//! `almandine cli`, and the ways to name a node that all subcommands share.

use almandine_probe::free_port;
use almandine_tests::process::{Output, TestNode, Tool, build};

use crate::fixture::{assert_refused, exit_code, run, start_cluster};
use crate::operator::terminal::Terminal;

fn almandine(line: &str, input: &str) -> Output {
    let mut words = line.split(' ');
    let tool = Tool::almandine()
        .args(words.next())
        .args(["--connect-timeout", "20"]);
    tool.args(words).run(input.as_bytes())
}

#[test]
fn prints_replies_raw_or_as_json_and_reports_errors() {
    let node = TestNode::start();
    let port = node.address().port();
    let cli = |line: &str, input| almandine(&format!("cli -h 127.0.0.1 -p {port} {line}"), input);
    assert_eq!(cli("--db 2 RPUSH k -h --json", "").success(), "2\n");
    assert_eq!(cli("--db 2 LRANGE k 0 -1", "").success(), "-h\n--json\n");
    let output = cli(
        "--json",
        "SET 'a b' \"\\xff\"\r\n\nMGET 'a b' k\nINCR 'a b'\nDBSIZE",
    );
    let expected = [
        r#""OK""#,
        r#"[{"bytes":[255]},null]"#,
        r#"{"error":"ERR value is not an integer or out of range"}"#,
        "1",
    ];
    assert_eq!(
        (Vec::from_iter(output.out.lines()), exit_code(&output)),
        (expected.into(), Some(1))
    );
    let output = cli("--raw", "SET k \"v\nFLUSHALL");
    assert!(
        output.err.contains("line 1") && output.out.is_empty(),
        "{output:?}"
    );
    for input in [
        "SELECT 99\nFLUSHALL",
        "UNSUBSCRIBE a b\nFLUSHALL",
        "MULTI\nINCR 'a b'\nEXEC",
        "QUIT\nSHUTDOWN NOSAVE",
    ] {
        assert_eq!(exit_code(&cli("--raw", input)), Some(1), "{input}");
        assert_eq!(cli("DBSIZE", "").success(), "1\n");
    }
    assert_eq!(cli("SHUTDOWN NOSAVE", "").success(), "OK\n");
}

#[test]
fn follows_redirects_except_in_a_transaction() {
    let cluster = start_cluster(3, 0, &[]);
    let cli = |input| almandine(&format!("cli -p {}", cluster.port(0)), input);
    // These keys are on three shards.
    assert_eq!(cli("INCR a\nINCR b\nINCR c").out, "1\n1\n1\n");
    let out = cli("MULTI\nINCR a\nINCR b\nINCR c\nEXEC\nGET a\nGET b\nGET c").out;
    assert!(
        out.contains("EXECABORT") && out.ends_with("\n1\n1\n1\n"),
        "{out}"
    );
}

#[test]
#[ignore = "needs tmux"]
fn the_prompt_completes_commands_and_keeps_passwords_out_of_its_history() {
    let node = TestNode::start();
    let terminal = Terminal::open("cli", node.address().port());
    terminal.wait_for(&[">"]);
    terminal.run("send-keys incrbyf Tab Space k Space 1.5 Enter");
    terminal.wait_for(&["INCRBYFLOAT k 1.5\n\"1.5\"\n127"]);
    terminal.run("send-keys auth Space s3cret Enter");
    terminal.wait_for(&["correct?\n127"]);
    terminal.run("send-keys Up Enter");
    terminal.wait_for(&["\"3\"\n127"]);
    terminal.run("set-buffer PING\nDBSIZE ; paste-buffer -p ; send-keys Enter");
    terminal.wait_for(&["PONG\n(integer) 1\n127"]);
    terminal.run("send-keys C-d");
    terminal.assert_restored();
    let history =
        std::fs::read_to_string(terminal.dir.path(".almandine_history")).expect("a history");
    assert!(
        history.contains("1.5") && !history.contains("s3cret"),
        "{history}"
    );
}

#[test]
#[ignore = "needs tmux"]
fn the_prompt_hints_at_the_remaining_arguments_after_a_login() {
    let node = TestNode::start_with(&["--requirepass", "p"]);
    let terminal = Terminal::open("cli", node.address().port());
    terminal.wait_for(&[">"]);
    terminal.run("send-keys auth Space p Enter");
    terminal.wait_for(&["OK\n127"]);
    terminal.run("send-keys zadd");
    terminal.wait_for(&["zadd key [NX|XX] [GT|LT]"]);
    terminal.run("send-keys Space z Space 1");
    terminal.wait_for(&["zadd z 1 member [score member ...]"]);
    terminal.run("send-keys Right Space a Enter");
    terminal.wait_for(&["zadd z 1 a\n(integer) 1\n127"]);
    terminal.run("send-keys help Space @sor Tab");
    terminal.wait_for(&["help @sorted-set"]);
}

#[test]
fn help_describes_commands_and_groups() {
    let node = TestNode::start();
    let cli = |input| almandine(&format!("cli -p {}", node.address().port()), input);
    for (input, text) in [
        ("help", "@sorted-set"),
        ("help get", "GET key\n  "),
        ("HELLO 3\nHELP Mset", "MSET key value [key value ...]\n"),
        ("help config", "\nCONFIG GET parameter"),
        ("? config get", "  Group: @server\n"),
        ("help @hash", "\nHGET key field\n"),
    ] {
        let out = cli(input).success();
        assert!(out.contains(text), "{input}: {out}");
    }
    let out = cli("MULTI\nhelp get\nECHO x\nEXEC").success();
    assert!(out.ends_with("\nQUEUED\nx\n"), "{out}");
    for (input, reason) in [("help gte", "no command GTE"), ("help @x", "no such group")] {
        let output = cli(input);
        assert!(
            exit_code(&output) == Some(1) && output.err.contains(reason),
            "{output:?}"
        );
    }
}

#[test]
fn a_node_is_named_by_url_list_or_host_and_port() {
    let node = TestNode::start_with(&["--requirepass", "s3cret@"]);
    let (port, closed) = (node.address().port(), free_port().expect("a free port"));
    let url = format!("redis://:s3cret%40@127.0.0.1:{port}");
    for (flags, code) in [
        (format!("-n {url}/0"), 0),
        (format!("-n {closed},{port} -a s3cret@"), 0),
        (format!("-n {closed} -n {port} -a s3cret@"), 0),
        (format!("-h 127.0.0.1 -p {port} -a s3cret@"), 0),
        (format!("-h 127.0.0.1 -p {closed}"), 3),
        (format!("-n {port} -a wrong --wait 600"), 3),
        (format!("-n {url}/3"), 3),
        (format!("-n {url}x"), 3),
        (format!("--node-env {url}"), 3),
        (format!("-n redis://:s3cret@127.0.0.1:{closed}"), 3),
        (format!("--host= -p {port} -a s3cret@"), 3),
        ("-h".to_owned(), 0),
    ] {
        let output = almandine(&format!("status {flags}"), "");
        assert_eq!(exit_code(&output), Some(code), "{flags}: {output:?}");
        assert!(!(output.out + &output.err).contains("s3cret"), "{flags}");
    }
    let with_variable = Tool::named("env")
        .args([format!("REDIS_URL={url}")])
        .args([build::almandine()]);
    assert_eq!(
        with_variable
            .args(["cli", "--node-env", "REDIS_URL", "PING"])
            .run(b"")
            .success(),
        "PONG\n"
    );
}

#[test]
fn backup_does_not_take_a_url_for_a_directory() {
    let node = TestNode::start();
    for (destination, reason) in [
        ("ftp://bucket/monday", "s3://"),
        ("redis://:s3cret@host", "--node"),
        ("s3:/bucket", "two slashes"),
        ("-", "standard output"),
    ] {
        assert_refused(
            node.address().port(),
            &format!("backup {destination}"),
            reason,
        );
    }
}

#[test]
#[ignore = "needs tmux"]
fn scale_asks_on_a_terminal_before_it_removes_all_replicas() {
    let cluster = start_cluster(1, 2, &[]);
    let terminal = Terminal::open("scale --replicas 0", cluster.port(0));
    terminal.wait_for(&["Remove all replicas?"]);
    terminal.run("send-keys no Enter");
    terminal.wait_for(&["nothing was changed"]);
}

#[test]
fn scale_removes_all_replicas_without_asking_in_a_script() {
    let cluster = start_cluster(1, 2, &[]);
    let out = run(cluster.port(0), "scale --replicas 0 --no-wait").success();
    assert!(out.contains("No replica remains"), "{out}");
}
