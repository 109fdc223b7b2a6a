//! A `sentinel.conf` is translated into the command line of a replication group.

use std::process::Command;

use almandine_probe::free_port;
use almandine_tests::process::{Directory, Server, ServerBuilder, wait};
use almandine_tests::resp::Client;

use super::process::almandine;

/// Returns the arguments of each command in `message`, as a shell expands them.
fn commands(message: &str) -> Vec<Vec<String>> {
    let expand = |flags| {
        let script =
            format!("CLUSTER_SECRET=c PASSWORD=p SENTINEL_PASSWORD=s; printf '%s\\n' {flags}");
        let output = Command::new("sh").args(["-c", &script]).output().unwrap();
        String::from_utf8(output.stdout)
            .unwrap()
            .lines()
            .map(str::to_owned)
            .collect()
    };
    message
        .split("\n\n")
        .filter_map(|it| it.strip_prefix("  almandine "))
        .map(expand)
        .collect()
}

#[test]
fn prints_a_command_for_each_monitored_primary_without_passwords() {
    let dir = Directory::new();
    let file = dir.write(
        "sentinel.conf",
        "dir /nonexistent\nbind * -::*\nrequirepass s3cret\nSENTINEL MONITOR a 127.0.0.1 7001 2\n\
         sentinel auth-pass a s3cret\nsentinel down-after-milliseconds a 5000\nsentinel known-replica a ::1 7002\n\
         sentinel monitor b 127.0.0.1 7003 2\nsentinel notification-script b /notify\nsentinel myid 1\n",
    );
    for args in [
        &[file.as_str()][..],
        &[&file, "--sentinel"],
        &["check", &file],
    ] {
        let run = almandine(args);
        let text = run.out + &run.err;
        assert!(run.code == 1 && !text.contains("s3cret"), "{text}");
        assert!(
            text.contains("Not translated: dir, sentinel notification-script\n"),
            "{text}"
        );
    }
    let commands = commands(&almandine(&[&file]).err);
    assert_eq!(
        Vec::from_iter(commands.iter().map(|it| it.join(" "))),
        [
            "--replication-group a --cluster-seeds 127.0.0.1:7001 [::1]:7002 --sentinel-port 26379 --port 7001 \
             --cluster-secret c --requirepass p --masterauth p --sentinel-password s --cluster-node-timeout 5000 \
             --bind * -::*",
            "--replication-group b --cluster-seeds 127.0.0.1:7003 --sentinel-port 26379 --port 7003 \
             --cluster-secret c --sentinel-password s --bind * -::*"
        ]
    );
}

#[test]
fn printed_command_serves_sentinel_clients() {
    let dir = Directory::new();
    let (port, sentinel) = (free_port().unwrap(), free_port().unwrap());
    let text =
        format!("port {sentinel}\nbind 127.0.0.1\nsentinel monitor shop 127.0.0.1 {port} 2\n");
    let args = commands(&almandine(&[&dir.write("sentinel.conf", &text)]).err).remove(0);
    let _node = ServerBuilder::new(Server::Almandine)
        .port(port)
        .args(args)
        .run()
        .unwrap();
    let primary_port = || {
        let mut client = Client::connect(([127, 0, 0, 1], sentinel).into()).ok()?;
        client
            .line("SENTINEL GET-MASTER-ADDR-BY-NAME shop")
            .ok()?
            .elements()?
            .get(1)?
            .text()
    };
    wait("the group has a primary", || {
        primary_port() == Some(port.to_string())
    });
}
