//! Checks that the stock Redis and Valkey config files (without their comments) start a node.
//!
//! The Valkey 8.0 and 8.1 files come from Debian's `valkey-server` 8.0.1 and 8.1.1 (BSD-3-Clause), and the Redis 7.2
//! file from conda-forge's `redis-server` 7.2.11 (BSD-3-Clause). Apart from paths, Valkey 7.2 matches Redis 7.2, and
//! Debian's Valkey 9.1.2 matches 9.0.

use almandine_tests::process::Directory;

use super::process::Node;

const FILES: &[(&str, &str)] = &[
    ("redis-5.0", include_str!("redis-5.0.conf")),
    ("redis-6.2", include_str!("redis-6.2.conf")),
    ("debian-7.0", include_str!("debian-7.0.conf")),
    ("redis-7.2", include_str!("redis-7.2.conf")),
    ("redis-8.2", include_str!("redis-8.2.conf")),
    ("debian-valkey-8.0", include_str!("debian-valkey-8.0.conf")),
    ("debian-valkey-8.1", include_str!("debian-valkey-8.1.conf")),
    ("valkey-9.0", include_str!("valkey-9.0.conf")),
    ("valkey-9.2", include_str!("valkey-9.2.conf")),
];

/// Rewrites every path in a config file to point into `dir`.
fn relocate_paths(file: &str, dir: &Directory) -> String {
    let path_in_dir = |name: &str| format!("{} ", dir.path(name).display());
    let lines = file.lines().map(|line| match line.split_once(' ') {
        Some(("pidfile", _)) => format!("pidfile {}", path_in_dir("server.pid")),
        Some(("logfile", name)) if name != "\"\"" => {
            format!("logfile {}", path_in_dir("server.log"))
        }
        Some(("dir", _)) => format!("dir {}", path_in_dir(".")),
        _ => line.to_owned(),
    });
    lines.map(|line| line + "\n").collect()
}

#[test]
fn starts_with_stock_config_files() {
    for (name, file) in FILES {
        let dir = Directory::new();
        let foreground = ["--daemonize", "no"];
        let mut node = Node::start(&relocate_paths(file, &dir), &[], &foreground, "");
        for (parameter, value) in [
            ("databases", "16"),
            ("maxmemory", "0"),
            ("auto-aof-rewrite-min-size", "67108864"),
            ("slowlog-log-slower-than", "10000"),
            ("hash-max-listpack-entries", "512"),
            (
                "client-output-buffer-limit",
                "normal 0 0 0 slave 268435456 67108864 60 pubsub 33554432 8388608 60",
            ),
        ] {
            assert_eq!(node.get(parameter), value, "{name}: {parameter}");
        }
        assert!(dir.path("server.pid").exists(), "{name}");
        node.signal(libc::SIGTERM);
        assert_eq!(node.exit_code(), Some(0), "{name}");
    }
}
