//! The advice after a common mistake on the command line of a node.

use almandine_tests::process::Directory;

use super::process::almandine_in;

#[test]
fn a_mistaken_command_line_names_the_right_form() {
    let dir = Directory::new();
    dir.write("a.conf", "");
    for (line, advice) in [
        ("-p 7000", "write --port 7000"),
        ("-p7000", "write --port 7000"),
        ("7000", "write --port 7000"),
        ("-port 7000", "two dashes: --port"),
        ("port 7000", "two dashes: --port"),
        ("maxmemory=1gb", "two dashes: --maxmemory"),
        ("--config a.conf", "is the first argument"),
        ("--config-file=a.conf", "is the first argument"),
        ("-c a.conf", "is the first argument"),
        ("--port 7000 a.conf", "is the first argument"),
        ("--host 127.0.0.1", "--bind"),
        ("-a s3cret", "--requirepass"),
        ("-s /run/a.sock", "--unixsocket"),
        ("-l log", "--logfile"),
        ("--maxmemory 1 gb", "without a space"),
        ("--replicaof 127.0.0.1:7000", "with a space"),
        ("--port 7000 status", "almandine status ..."),
        ("-n 7000 status", "follows a subcommand"),
        ("PING", "almandine cli PING"),
        ("redis-server --port 7000", "remove 'redis-server'"),
        ("--config-export x", "unexpected argument"),
    ] {
        let run = almandine_in(&dir, &Vec::from_iter(line.split(' ')));
        assert!(
            run.code != 0 && run.err.contains(advice),
            "{line}: {}",
            run.err
        );
        for unwanted in ["s3cret", "--config-export-", "'-- "] {
            assert!(!run.err.contains(unwanted), "{line}: {}", run.err);
        }
    }
}

#[test]
fn a_value_in_the_wrong_unit_causes_a_warning() {
    let dir = Directory::new();
    for (flag, warning) in [
        ("--maxmemory 512", Some("'maxmemory' is only 512 bytes")),
        ("--repl-backlog-size 64", Some("is only 64 bytes")),
        (
            "--cluster-node-timeout 5",
            Some("for 5 seconds, write 5000"),
        ),
        ("--maxmemory 512mb", None),
        ("--maxmemory 0", None),
    ] {
        let run = almandine_in(&dir, &["--check-config", flag]);
        let text = run.out + &run.err;
        assert_eq!(run.code, 0, "{flag}: {text}");
        assert_eq!(
            text.contains(warning.unwrap_or("is only")),
            warning.is_some(),
            "{flag}: {text}"
        );
    }
}
