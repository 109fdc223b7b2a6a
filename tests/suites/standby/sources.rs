//! Sources that are set up in less usual ways, and what following them must not do to them.

use std::io::{self, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::{fs, thread};

use almandine_tests::process::{Directory, Proxy, Server, ServerBuilder, ServerProcess};
use almandine_tests::resp::{Client, Value};

use super::fixture::{Site, foreign_plan, plan};
use crate::fixture::{assert_refused, run, wait_for_status};
use crate::import::servers::{call, imitate};

fn redis(args: &[&str]) -> ServerProcess {
    let builder =
        ServerBuilder::new(Server::newest_redis()).args(["--repl-diskless-sync-delay", "0"]);
    builder.args(args).run().expect("Redis starts")
}

fn standby(args: &[&str]) -> Site {
    let mut site = Site::group(plan().endpoints().args(args), 1);
    site.allow_warning("Cannot replicate from the primary");
    site.allow_warning("This node has a defect");
    site
}

#[test]
#[ignore = "needs Redis 8"]
fn failover_at_the_source_never_chooses_the_standby() {
    let (primary, standby) = (redis(&[]), standby(&[]));
    call(&primary, "SET key0 0");
    standby.follow(&primary.address().to_string());
    let replica = redis(&[
        "--replicaof",
        "127.0.0.1",
        &primary.address().port().to_string(),
    ]);
    let role = |server: &ServerProcess| call(server, "ROLE").elements().unwrap()[0].text();
    standby.wait("both acknowledgements", |_| {
        call(&primary, "SET key1 1;WAIT 2 3000") == Value::Integer(2)
    });
    call(&primary, "FAILOVER");
    standby.wait("the failover", |_| {
        role(&replica).as_deref() == Some("master")
    });
}

#[test]
#[ignore = "needs Redis 8"]
fn a_script_that_a_client_has_sent_to_the_source_survives_the_switch() {
    let (source, standby) = (redis(&[]), standby(&[]));
    standby.follow(&source.address().to_string());
    let script = "return redis.call('INCR', KEYS[1])";
    let mut client = Client::connect(standby.endpoint(0)).unwrap();
    assert_eq!(
        client.call(&["EVAL", script, "1", "other"]).unwrap(),
        Value::Integer(1)
    );
    let digest = source
        .client()
        .call(&["SCRIPT", "LOAD", script])
        .unwrap()
        .text()
        .unwrap();
    let mut transfer = || {
        for line in ["MULTI", "DECR from", &format!("EVALSHA {digest} 1 to")] {
            client.line(line).unwrap();
        }
        client.line("EXEC").unwrap().elements().unwrap()
    };
    assert_eq!(transfer(), [-1, 1].map(Value::Integer));
    standby.switch();
    assert_eq!(transfer(), [-2, 2].map(Value::Integer));
}

#[test]
#[ignore = "needs Redis 8"]
fn an_aborted_switch_says_that_the_source_may_still_be_fenced() {
    let (source, standby) = (redis(&[]), standby(&[]));
    let proxy = Proxy::to(source.address());
    proxy.hold_new_connections(|bytes, _| bytes.windows(15).any(|name| name == b"min_slaves_good"));
    let mut standby = standby;
    standby.allow_warning("Cannot restore min-replicas-to-write");
    standby.follow(&proxy.address().to_string());
    assert_refused(
        standby.port(0),
        "standby switch --force",
        "If its min-replicas-to-write is 1000000",
    );
}

#[test]
#[ignore = "needs Redis 8"]
fn a_source_with_a_new_replication_id_is_not_said_to_lack_data() {
    let (source, standby) = (redis(&[]), standby(&[]));
    call(&source, "SET key0 0");
    standby.follow(&source.address().to_string());
    call(
        &source,
        "DEBUG CHANGE-REPL-ID;CLIENT KILL TYPE replica;SET key1 1",
    );
    wait_for_status(standby.port(0), |it| {
        it.to_string().contains("may be older or newer")
    });
    standby.follow(&source.address().to_string());
    standby.wait_for_keys(2);
}

/// Forwards connections. While `is_rewound` is set, INFO has a replication offset of 0.
fn rewinding_proxy(server: SocketAddr, is_rewound: Arc<AtomicBool>) -> SocketAddr {
    const FIELD: &[u8] = b"master_repl_offset:";
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    let serve = move |mut client: TcpStream| -> io::Result<()> {
        let (mut server, mut chunk) = (TcpStream::connect(server)?, [0; 1 << 16]);
        let mut requests = (client.try_clone()?, server.try_clone()?);
        thread::spawn(move || io::copy(&mut requests.0, &mut requests.1));
        while let Ok(length @ 1..) = server.read(&mut chunk) {
            let at = chunk[..length]
                .windows(FIELD.len())
                .position(|it| it == FIELD);
            if let Some(at) = at.filter(|_| is_rewound.load(Relaxed)) {
                let digits = chunk[at + FIELD.len()..].iter_mut();
                (digits.take_while(|it| it.is_ascii_digit())).for_each(|it| *it = b'0');
            }
            client.write_all(&chunk[..length])?;
        }
        client.shutdown(Shutdown::Both)
    };
    thread::spawn(move || {
        for client in listener.incoming().flatten() {
            let serve = serve.clone();
            thread::spawn(move || serve(client));
        }
    });
    address
}

#[test]
#[ignore = "needs Redis 8"]
fn a_source_that_resumes_an_older_state_under_its_id_is_followed_only_with_a_new_one() {
    let (source, standby) = (redis(&[]), standby(&[]));
    call(&source, "SET key0 0");
    let is_rewound = Arc::new(AtomicBool::new(false));
    let address = rewinding_proxy(source.address(), is_rewound.clone());
    standby.follow(&address.to_string());
    call(&source, "SET key1 1");
    standby.wait_for_keys(2);
    is_rewound.store(true, Relaxed);
    call(&source, "CLIENT KILL TYPE replica");
    standby.wait("the refusal", |_| {
        standby.field(0, "site_link") == "refused"
    });
    is_rewound.store(false, Relaxed);
    call(&source, "SET key2 2");
    let line = format!("standby follow --from {address} --yes");
    assert_refused(standby.port(0), &line, "DEBUG CHANGE-REPL-ID");
    standby.wait_for_keys(2);
    call(&source, "DEBUG CHANGE-REPL-ID");
    standby.follow(&address.to_string());
    standby.wait_for_keys(3);
    assert!(standby.files_in(0, "quarantine").contains("key1"));
}

#[test]
#[ignore = "needs Redis 8"]
fn following_a_source_without_psync_fails_and_leaves_the_deployment_writable() {
    let (source, standby) = (
        redis(&["--rename-command", "PSYNC", "hidden"]),
        standby(&[]),
    );
    let line = format!("standby follow --from {}", source.address());
    assert_refused(standby.port(0), &line, "almandine import");
    assert_eq!(standby.call(0, "SET key v"), Value::ok());
}

#[test]
#[ignore = "needs Redis 8"]
fn a_source_that_checks_permissions_before_subcommands_is_recognized() {
    let (source, standby) = (redis(&[]), standby(&[]));
    // The reply of Redis 6.2.
    let address = imitate(&source, |args| {
        let error =
            "NOPERM this user has no permissions to run the 'cluster' command or its subcommand";
        args.starts_with(&["CLUSTER", "SITELINK"])
            .then(|| Value::Error(error.into()))
    });
    standby.order(0, &format!("CLUSTER STANDBY FOLLOW {address}"));
    standby.wait("the kind", |_| {
        standby.field(0, "site_peer_kind") == "server"
    });
}

#[test]
#[ignore = "needs Redis 8"]
fn sentinels_without_a_default_user_are_followed() {
    let (source, standby, dir) = (
        redis(&[]),
        standby(&["--standby-sentinel-password", "pw"]),
        Directory::new(),
    );
    let port = source.address().port();
    let text = format!("sentinel monitor main 127.0.0.1 {port} 1\nuser admin on >pw ~* +@all\n");
    fs::write(dir.path("sentinel.conf"), text).unwrap();
    let builder = ServerBuilder::new(Server::newest_redis()).config_file(dir.path("sentinel.conf"));
    let sentinel = builder
        .dir(&dir)
        .args(["--sentinel"])
        .run()
        .expect("Sentinel starts");
    call(&sentinel, "AUTH admin pw;ACL SETUSER default off >other");
    standby.order(
        0,
        &format!(
            "CLUSTER STANDBY FOLLOW SENTINEL main {}",
            sentinel.address()
        ),
    );
    standby.wait("the advice", |_| {
        standby
            .field(0, "site_peer_error")
            .contains("standby-sentinel-user")
    });
    standby.order(0, "CONFIG SET standby-sentinel-user admin");
    standby.wait_for_sync();
}

#[test]
#[ignore = "needs Redis 7"]
fn a_cluster_that_announces_names_is_followed_and_adopted() {
    let named = foreign_plan(Server::redis()).args(&["--cluster-announce-ip", "localhost"]);
    let (mut source, standby) = (
        Site::cluster(named, 2, 0, 0),
        Site::cluster(plan(), 2, 0, 0),
    );
    (0..20).for_each(|number| _ = source.write(&format!("SET key{number} {number}")));
    standby.follow(&source.host_port(0));
    assert_eq!(
        standby.field(0, "site_peer").split(':').next(),
        Some("localhost")
    );
    standby.wait_for_keys(20);
    run(standby.port(0), "standby detach --yes").success();
    for node in 0..2 {
        source.order(node, "SAVE");
        source.order(node, "CLUSTER SAVECONFIG");
    }
    source.kill_all();
    source.allow_warning("'repl-diskless-sync-delay' has no effect");
    (0..2).for_each(|node| source.restart_as(node, Server::Almandine).unwrap());
    source.wait_for_keys(20);
}
