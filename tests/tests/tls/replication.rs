//! Replication over TLS, between Almandine nodes and with Redis and Valkey in both directions.

use std::net::{Ipv4Addr, SocketAddr};

use almandine_probe::free_port;
use almandine_tests::authority::{Authority, PATIENCE};
use almandine_tests::process::{Running, Server, Start, said_if_missing, wait_until};
use almandine_tests::resp::{Value, info_field};

/// Starts a server with a TLS port and `tls-replication`. Returns `None` for a peer built without TLS.
fn start(authority: &Authority, server: Server) -> Option<(Running, SocketAddr)> {
    let port = free_port().expect("a port");
    let args = authority.args("server").into_iter();
    let args = args
        .chain(["--tls-port", &port.to_string(), "--tls-replication", "yes"].map(str::to_owned));
    let start = Start::new(server.clone()).args(args);
    match start.run() {
        Ok(running) => Some((running, SocketAddr::from((Ipv4Addr::LOCALHOST, port)))),
        Err(error) if server != Server::Almandine => {
            said_if_missing(None, &format!("TLS in {server:?} ({error})"))
        }
        Err(error) => panic!("{error}"),
    }
}

fn has(server: &Running, key: &str, value: &Value) -> bool {
    server
        .client()
        .call(&["GET", key])
        .is_ok_and(|found| found == *value)
}

#[track_caller]
fn replicate(authority: &Authority, from: Server, to: Server) {
    eprintln!("{from:?} -> {to:?}");
    let (Some((primary, at)), Some((replica, _))) = (start(authority, from), start(authority, to))
    else {
        return;
    };
    let long = "x".repeat(5_000_000);
    let set = |key: &str, value: &str| {
        assert_eq!(
            primary
                .client()
                .call(&["SET", key, value])
                .expect("an answer"),
            Value::ok()
        );
    };
    set("copied", &long);
    let follow = format!("REPLICAOF 127.0.0.1 {}", at.port());
    replica.client().line(&follow).expect("an answer");
    let is_copied = wait_until(PATIENCE, || has(&replica, "copied", &Value::bulk(&long)));
    assert!(is_copied, "{}\n{}", primary.log(), replica.log());
    for number in 0..200 {
        set(&format!("streamed{number}"), &long[..number * 100]);
    }
    let last = Value::bulk(&long[..19_900]);
    let is_streamed = wait_until(PATIENCE, || has(&replica, "streamed199", &last));
    assert!(is_streamed, "{}\n{}", primary.log(), replica.log());
    // WAIT covers only writes made on the same connection.
    let mut client = primary.client();
    client.line("SET awaited 1").expect("an answer");
    let replicas = client.line("WAIT 1 20000").expect("an answer");
    assert_eq!(replicas.integer(), Some(1), "it is acknowledged");
    let info = primary
        .client()
        .line("INFO replication")
        .expect("INFO")
        .text();
    let info = info.expect("a text");
    assert_eq!(info_field(&info, "connected_slaves"), Some("1"));
}

#[test]
fn our_nodes_follow_each_other() {
    replicate(&Authority::new(), Server::Almandine, Server::Almandine);
}

#[test]
fn we_follow_others_and_they_follow_us() {
    let authority = Authority::new();
    for peer in Server::peers() {
        replicate(&authority, peer.clone(), Server::Almandine);
        replicate(&authority, Server::Almandine, peer);
    }
}

#[test]
fn keys_migrate_over_tls_where_the_cluster_speaks_it() {
    let authority = Authority::new();
    let (from, _) = authority.node(&["--tls-cluster", "yes"]);
    let (to, at) = authority.node(&[]);
    let long = "x".repeat(1_000_000);
    from.client().call(&["SET", "k", &long]).expect("an answer");
    let moved = from
        .client()
        .line(&format!("MIGRATE 127.0.0.1 {} k 0 20000", at.port()));
    assert_eq!(moved.expect("an answer"), Value::ok(), "{}", from.log());
    assert!(has(&to, "k", &Value::bulk(&long)) && !has(&from, "k", &Value::bulk(&long)));
}
