//! The binary as redis-server.

use std::fs;

use almandine_catalog::REDIS_VERSION;
use almandine_tests::process::{Directory, Server, ServerBuilder, Tool, build};
use almandine_tests::resp::{Value, info_field};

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

#[test]
fn info_has_a_valkey_version_under_the_names_of_valkey_or_by_parameter() {
    for (name, setting, expected) in [
        ("almandine", "", None),
        ("redis-server", "", None),
        ("valkey-server", "", Some("9.1.0")),
        ("valkey-sentinel", "", Some("9.1.0")),
        ("valkey-server", "valkey-version no", None),
        ("almandine", "valkey-version 9.0.2", Some("9.0.2")),
    ] {
        let dir = Directory::new();
        let file = dir.path("server.conf");
        fs::write(&file, setting).unwrap();
        let builder = ServerBuilder::new(Server::AlmandineAt(link(&dir, name)));
        let node = builder.config_file(file.clone()).run().unwrap();
        let mut client = node.client();
        let info = client.line("INFO server").unwrap().text().unwrap();
        assert_eq!(info_field(&info, "valkey_version"), expected, "{name}");
        // Valkey and earlier releases refuse a file with this parameter, so a rewrite must not add it.
        assert_eq!(client.line("CONFIG REWRITE").unwrap(), Value::ok());
        let has_parameter = fs::read_to_string(file).unwrap().contains("valkey-version");
        assert_eq!(has_parameter, !setting.is_empty(), "{name}");
    }
}

#[test]
fn flags_take_the_forms_that_redis_accepts() {
    let node = ServerBuilder::new(Server::Almandine)
        .args([
            "--SAVE",
            "''",
            "--MaxMemory 100MB",
            "--masterauth",
            "--Se cret",
        ])
        .args(["--APPENDONLY", "--hz", "20"])
        .run()
        .unwrap();
    let mut client = node.client();
    for (name, value) in [
        ("save", ""),
        ("maxmemory", "104857600"),
        ("masterauth", "--Se cret"),
        ("appendonly", "yes"),
        ("hz", "20"),
    ] {
        let pair = client.line(&format!("CONFIG GET {name}")).unwrap();
        assert_eq!(pair.elements().unwrap()[1], Value::bulk(value), "{name}");
    }
}

#[test]
fn a_flag_is_not_taken_for_a_missing_password() {
    let check = Tool::named("env").args([build::almandine()]);
    let run = check
        .args(["--check-config", "--requirepass", "--APPENDONLY"])
        .run(b"");
    assert!(!run.succeeded(), "{}", run.out);
    assert!(run.err.contains("--requirepass"), "{}", run.err);
}
