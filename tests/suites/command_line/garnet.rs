//! Garnet's flags and `garnet.conf`.

use std::fs;

use almandine_tests::process::Directory;

use super::process::{self, Node, almandine_in};

/// Returns the exit code and the output of a check in `dir`.
fn check(dir: &Directory, flags: &str) -> (i32, String) {
    let run = almandine_in(
        dir,
        &Vec::from_iter(flags.split(' ').chain(["--check-config"])),
    );
    (run.code, run.out + &run.err)
}

#[test]
fn garnet_flags_map_to_parameters() {
    let args = [
        "-m",
        "64mb",
        "--auth",
        "Password",
        "--password",
        "pw",
        "--max-databases",
        "3",
        "--aof",
        "true",
        "--recover",
        "--lua",
        "--cluster-timeout",
        "5",
        "--aof-commit-wait",
        "-q",
    ];
    let mut node = Node::start("", &[], &args, "");
    assert_eq!(node.call("AUTH pw"), "+OK\r\n");
    assert_eq!(node.get("maxmemory"), "67108864");
    assert_eq!(node.get("databases"), "3");
    assert_eq!(node.get("appendonly"), "yes");
    assert_eq!(node.get("appendfsync"), "always");
    assert_eq!(node.get("cluster-node-timeout"), "5000");
}

#[test]
fn refuses_to_start_empty_on_garnet_data() {
    for (parent, file) in [("Store/checkpoints", "info.dat.0"), ("AOF", "aof.log.0")] {
        let dir = Directory::new();
        fs::create_dir_all(dir.path(parent)).unwrap();
        dir.write(&format!("{parent}/{file}"), "data");
        let args = [
            "--port",
            "0",
            "--unixsocket",
            "socket",
            "--aof",
            "--recover",
            "--checkpointdir",
            ".",
        ];
        let run = process::almandine_in(&dir, &args);
        assert_eq!(run.code, 1);
        assert!(run.err.contains("`almandine import`"), "{}", run.err);
        assert!(!dir.path("appendonlydir").exists());
    }
}

#[test]
fn loads_its_snapshot_next_to_garnet_data() {
    let mut node = Node::start("", &[], &[], "");
    assert_eq!(node.call("SET k v"), "+OK\r\n");
    fs::create_dir_all(node.dir.path("Store/checkpoints")).unwrap();
    assert_eq!(Node::restart(node).call("DBSIZE"), ":1\r\n");
}

#[test]
fn garnet_data_in_the_log_directory_is_refused_unless_the_node_has_its_own() {
    let dir = Directory::new();
    fs::create_dir_all(dir.path("volume/Store/checkpoints")).unwrap();
    dir.write(
        "garnet.conf",
        r#"{"EnableStorageTier": true, "LogDir": "volume"}"#,
    );
    let flags = "--storage-tier --logdir volume --aof --recover";
    for flags in [flags, "--config-import-path garnet.conf"] {
        let (code, output) = check(&dir, flags);
        assert!(
            code == 1 && output.contains("holds Garnet's data"),
            "{output}"
        );
        assert_eq!(
            check(&dir, &format!("{flags} --checkpointdir volume/new")).0,
            0
        );
    }
    fs::create_dir(dir.path("appendonlydir")).unwrap();
    assert_eq!(check(&dir, flags).0, 0);
}

#[test]
fn a_flag_with_another_meaning_warns_until_the_named_one_is_added() {
    let dir = Directory::new();
    dir.write("users", "user app on");
    for (flags, remedy, value) in [
        (
            "--storage-tier --logdir volume -r",
            "--checkpointdir",
            " volume",
        ),
        ("--memory 64mb", "--maxmemory-policy allkeys-lru", ""),
        ("--aof", "--recover", ""),
        ("--password x --bind 127.0.0.1", "--auth Password", ""),
        ("--acl-file users --bind 127.0.0.1", "--auth ACL", ""),
        (
            "--lua --slowlog-log-slower-than 0",
            "--slowlog-log-slower-than -1",
            "",
        ),
        ("--network-connection-limit -1", "--maxclients", " 500"),
        ("--cluster-timeout 60", "--cluster-node-timeout auto", ""),
    ] {
        let (code, output) = check(&dir, flags);
        assert!(code == 0 && output.contains(remedy), "{output}");
        let (code, output) = check(&dir, &format!("{flags} {remedy}{value}"));
        assert!(code == 0 && !output.contains("warning"), "{output}");
    }
    assert!(!dir.path("volume").exists(), "a check creates nothing");
}

#[test]
fn a_null_device_stores_nothing_unless_there_are_files_to_keep() {
    for (flags, has_snapshots) in [
        ("--aof --aof-null-device", false),
        ("--aof --device-type Null", false),
        ("--aof --aof-null-device --checkpoint-freq 30", true),
    ] {
        let mut node = Node::start("", &[], &Vec::from_iter(flags.split(' ')), "");
        assert_eq!(node.get("appendonly"), "no", "{flags}");
        assert_eq!(node.get("save").is_empty(), !has_snapshots, "{flags}");
    }
    let dir = Directory::new();
    fs::create_dir(dir.path("appendonlydir")).unwrap();
    let (code, output) = check(&dir, "--aof --aof-null-device");
    assert!(
        code == 0 && output.contains("leaves the AOF on"),
        "{output}"
    );
}

#[test]
fn the_tuning_flags_of_garnet_1_are_accepted() {
    let flags = "--obj-heap-memory 1g --obj-log-memory 32m --obj-index 16m --fast-commit";
    let (code, output) = check(&Directory::new(), flags);
    assert_eq!(
        (code, output.matches("has no effect").count()),
        (0, 4),
        "{output}"
    );
}

#[test]
fn the_command_lines_of_garnet_s_guides_start() {
    let dir = Directory::new();
    let flags = format!(
        "--checkpointdir {} -i 64m -p 4k --bind 127.0.0.1,127.0.0.2 --checkpoint-freq 30 --tls false --aof-commit-freq -1",
        dir.path("a/b").display()
    );
    let mut node = Node::start("", &[], &Vec::from_iter(flags.split(' ')), "");
    assert!(node.get("dir").ends_with("a/b"));
    assert_eq!(node.get("bind"), "127.0.0.1 127.0.0.2");
    assert_eq!(node.get("save"), "30 1");
}

#[test]
fn garnet_conf_has_garnet_s_meanings_and_flags_override_it() {
    let file = r#"// exported
        { "LogMemorySize": "256m", "IndexMemorySize": "16m", "LogDir": null, "ClusterTimeout": 60, "SlowLogThreshold": 0,
          "AuthenticationMode": "Password", "Password": "pw", "MaxDatabases": 3, "EnableAOF": true, /* unused */
          "EnableDebugCommand": "No", "ProtectedMode": "True", "LuaAllowedFunctions": [], "runtimeLogger": {}, }"#;
    let mut node = Node::start(file, &[], &["--max-databases", "4"], "");
    assert_eq!(node.call("AUTH pw"), "+OK\r\n");
    for (name, value) in [
        ("maxmemory", "268435456"),
        ("maxmemory-policy", "allkeys-lru"),
        ("slowlog-log-slower-than", "-1"),
        ("databases", "4"),
        ("appendonly", "yes"),
        ("cluster-node-timeout", "2000"),
        ("bind", "127.0.0.1 -::1"),
    ] {
        assert_eq!(node.get(name), value, "{name}");
    }
    assert!(node.call("CONFIG REWRITE").starts_with("-ERR"));
    assert_eq!(
        fs::read_to_string(node.dir.path("node.conf")).unwrap(),
        file
    );
}

#[test]
fn garnet_conf_is_refused_if_it_is_invalid_or_asks_for_missing_protection() {
    let dir = Directory::new();
    for (file, reason) in [
        (r#"{"EnableTLS": true}"#, "EnableTLS in conf"),
        (r#"{"AuthenticationMode": "Aad"}"#, "'aad'"),
        (r#"{"AuthenticationMode": "Password"}"#, "needs --password"),
        (r#"{"UseAzureStorage": true}"#, "local volume"),
        (r#"{"LuaAllowedFunctions": ["type"]}"#, "sandbox"),
        (r#"{"Port": "x"}"#, "Port in conf"),
        ("{\n\"Port\"", "line 2"),
        ("port 1", "RedisConf"),
    ] {
        dir.write("conf", file);
        let (code, output) = check(&dir, "--config-import-path conf");
        assert!(code == 1 && output.contains(reason), "{output}");
    }
}

#[test]
fn only_auth_acl_gives_all_keys_to_a_user_without_key_rules() {
    let dir = Directory::new();
    for mode in ["ACL", "NoAuth"] {
        let file = dir.write(
            "users",
            "user app on +@all\nuser some on ~a +@all\nuser none on resetkeys +@all\n",
        );
        let mut node = Node::start("", &[], &["--auth", mode, "--acl-file", &file], "");
        for step in [
            "ACL SETUSER later on +@all",
            "ACL SETUSER none +get",
            "ACL SAVE",
            "ACL LOAD",
        ] {
            assert_eq!(node.call(step), "+OK\r\n");
            let allowed = [
                "app GET k",
                "app PUBLISH c m",
                "later GET k",
                "some GET k",
                "none GET k",
            ]
            .map(|line| node.call(&format!("ACL DRYRUN {line}")) == "+OK\r\n");
            assert_eq!(
                allowed,
                [true, true, true, false, false].map(|implied| implied && mode == "ACL"),
                "{mode}: {step}"
            );
        }
    }
}

#[test]
fn garnet_s_settings_do_not_undo_protection_from_the_environment() {
    let file = r#"{"ProtectedMode": "False", "LogMemorySize": "1g"}"#;
    let environment = [
        ("ALMANDINE_REQUIREPASS", "pw"),
        ("ALMANDINE_CLUSTER_SECRET", "secret"),
    ];
    let mut node = Node::start(file, &environment, &["--cluster-password", ""], "");
    assert_eq!(node.call("AUTH pw"), "+OK\r\n");
    assert_eq!(node.get("protected-mode"), "yes");
    assert_ne!(node.get("cluster-secret"), "");
    assert_eq!(check(&node.dir, "--no-obj node.conf").0, 2);
}
