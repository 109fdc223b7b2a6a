//! Changing the password and the cluster secret of running nodes.

use std::fs;

use almandine_tests::cluster::Cluster;
use almandine_tests::process::{
    Directory, Server, ServerBuilder, ServerProcess, Tool, build, wait_until,
};
use almandine_tests::resp::Value;

use crate::fixture::{TIMEOUT, path, run, start_cluster, start_group};

/// Both secrets have the same value, in files in the node's directory.
const FILES: &str = "--requirepass-file secret --masterauth-file secret --cluster-secret-file secret \
    --requirepass-accepted-file accepted --cluster-secret-accepted-file accepted";

fn accepts(node: &ServerProcess, password: &str) -> bool {
    node.client()
        .call(&["AUTH", password])
        .is_ok_and(|it| !it.is_error())
}

fn rotate(mut nodes: Cluster) {
    for node in nodes.running() {
        nodes.kill(node);
    }
    for node in 0..3 {
        fs::write(nodes.dir(node).path("secret"), "old\n").expect("write the file");
        nodes.add_args(node, &Vec::from_iter(FILES.split(' ')));
        nodes.restart(node).expect("the node starts");
    }
    run(nodes.port(0), "status --wait 60 -a old").success();
    let write = |nodes: &Cluster, node, password| {
        let mut client = nodes.client(node);
        client
            .call(&["AUTH", password])
            .and_then(|_| client.line("INCR n"))
            .expect("a reply")
    };
    let primary = (0..3)
        .find(|&it| !write(&nodes, it, "old").is_error())
        .expect("a primary");
    // This stores the hash of the old password in the Raft log.
    Tool::almandine()
        .args(["cli", "-a", "old", "-n", &nodes.host_port(primary)])
        .run(b"CLUSTER SETTINGS ACL SETUSER default -keys")
        .success();
    for (step, file, text, password) in [
        (1, "accepted", "old\r\nnew", "old"),
        (2, "secret", "new", "old"),
        (3, "accepted", "", "new"),
    ] {
        // The primary is a step ahead for a while.
        for batch in [vec![primary], nodes.running()] {
            batch
                .iter()
                .for_each(|&it| fs::write(nodes.dir(it).path(file), text).expect("write the file"));
            nodes.wait("the new secrets", |nodes| {
                let reply = write(nodes, primary, password);
                assert!(!reply.is_error(), "step {step}: {:?}", reply.text());
                batch
                    .iter()
                    .all(|&it| nodes.node(it).log().matches("Loaded new secrets").count() == step)
            });
        }
    }
    assert!((0..3).all(|it| !accepts(nodes.node(it), "old")));
    let replica = (primary + 1) % 3;
    nodes.kill(replica);
    nodes.restart(replica).expect("the node starts");
    run(
        nodes.port(0),
        &format!(
            "status --wait 60 --password-file {}",
            path(nodes.dir(0), "secret")
        ),
    )
    .success();
}

const DURABLE: [&str; 4] = ["--ack-mode", "durable", "--appendonly", "yes"];

#[test]
fn a_group_changes_both_secrets_without_a_failed_write() {
    rotate(start_group(3, &DURABLE));
}

#[test]
fn a_cluster_changes_both_secrets_without_a_failed_write() {
    rotate(start_cluster(1, 2, &DURABLE));
}

#[test]
fn a_password_file_is_not_copied_or_outlived_and_cannot_remove_the_password() {
    let dir = Directory::new();
    let write = |name, text| fs::write(dir.path(name), text).expect("write the file");
    write("secret", "s3cret");
    write(
        "node.conf",
        "requirepass-file secret\nuser default on nopass ~* +@all -keys\n",
    );
    let builder =
        ServerBuilder::new(Server::at(build::almandine())).config_file(dir.path("node.conf"));
    let mut node = builder.dir(&dir).run().expect("the node starts");
    let mut client = node.client();
    for line in ["AUTH s3cret", "CONFIG REWRITE"] {
        assert_eq!(client.line(line).ok(), Some(Value::ok()));
    }
    assert!(
        !fs::read_to_string(dir.path("node.conf"))
            .expect("read the file")
            .contains("s3cret")
    );
    write("secret", "\n");
    assert!(wait_until(TIMEOUT, || node
        .log()
        .contains("keeping the current secrets")));
    assert!(accepts(&node, "s3cret") && !accepts(&node, ""));
    write("secret", "new");
    node.restart(&[]);
    assert!(accepts(&node, "new") && !accepts(&node, "s3cret"));
}
