//! The binary as redis-server.

use std::fs;

use almandine_catalog::REDIS_VERSION;
use almandine_tests::process::{Directory, Server, ServerBuilder, Tool};
use almandine_tests::resp::Value;

use super::link;

#[test]
fn protected_mode_survives_a_rewrite_and_a_restart() {
    let dir = Directory::new();
    link(&dir, "redis-server");
    fs::write(dir.path("redis.conf"), "bind 127.0.0.1\n").unwrap();
    let script = r#"exec env ALMANDINEIMAGE=drop-in ./redis-server redis.conf "$@""#;
    fs::write(dir.path("start"), script).unwrap();
    // The builder passes its file as the first argument.
    let shell = ServerBuilder::new(Server::AlmandineAt("/bin/sh".into()));
    let mut node = shell
        .config_file(dir.path("start"))
        .dir(&dir)
        .run()
        .unwrap();
    for (current, next) in [("no", "yes"), ("yes", "no"), ("no", "yes")] {
        let mut client = node.client();
        let mut call = |line: &str| client.line(line).unwrap();
        let pair = call("CONFIG GET protected-mode").elements().unwrap();
        assert_eq!(pair[1], Value::bulk(current));
        assert_eq!(
            call(&format!("CONFIG SET protected-mode {next}")),
            Value::ok()
        );
        assert_eq!(call("CONFIG REWRITE"), Value::ok());
        node.restart(&[]);
    }
}

#[test]
fn the_version_line_starts_like_that_of_redis_and_names_almandine() {
    let dir = Directory::new();
    for (name, start) in [
        ("redis-server", "Redis server v="),
        ("valkey-server", "Redis server v="),
        ("redis-cli", "redis-cli "),
        ("valkey-cli", "redis-cli "),
    ] {
        let tool = Tool::named("env").args([link(&dir, name)]);
        for flag in ["-v", "--version"] {
            let line = tool.clone().args([flag]).run(b"").success();
            assert!(
                line.starts_with(&format!("{start}{REDIS_VERSION} ")),
                "{line}"
            );
            assert!(line.contains(" (Almandine "), "{line}");
        }
    }
}
