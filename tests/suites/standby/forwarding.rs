//! Scripts and pub/sub messages through a standby's endpoint, and the user of its links.

use std::io::{Read, Write};
use std::sync::mpsc::{self, TryRecvError};
use std::thread;

use almandine_tests::process::{Server, ServerBuilder};
use almandine_tests::resp::Client;

use super::endpoint::{allow_outages, check, connect, expect, send, show, with_endpoints};
use super::fixture::{Site, foreign_plan};

const FENCED: &str = "NOREPLICAS Not enough good replicas to write.";
const LIMITED: &str = "ACL SETUSER limited on >secret ~* &* +@all -multi";
const INCREMENT: &str = "EVAL return(redis.call('INCR',KEYS[1])) 1";

fn call(client: &mut Client, words: &[&str]) -> String {
    let words = Vec::from_iter(words.iter().copied().map(Vec::<u8>::from));
    client.send(&words).expect("the request is sent");
    show(&client.receive().expect("a reply"))
}

/// Returns clients whose scripts run in a transaction, without the permission for one, and during a watch.
fn script_clients(standby: &Site) -> [Client; 3] {
    let mut clients = [(); 3].map(|()| connect(standby.endpoint(0)));
    standby.wait("the user", |_| {
        call(&mut clients[1], &["AUTH", "limited", "secret"]) == "OK"
    });
    check(&mut clients[2], "WATCH b", "OK");
    clients
}

fn scripts_run_once(server: Server) {
    let source = ServerBuilder::new(server).args(["--repl-diskless-sync-delay", "0"]);
    let source = source.run().expect("the source starts");
    let direct = &mut connect(source.address());
    check(direct, LIMITED, "OK");
    let body = "if redis.call('INCR','n') == 1 then return {err=ARGV[1]} end return 'again'";
    let library =
        format!("#!lua name=l\nredis.register_function('f', function(_, ARGV) {body} end)");
    assert_eq!(call(direct, &["FUNCTION", "LOAD", &library]), "l");
    let standby = Site::group(with_endpoints(), 1);
    standby.follow(&source.address().to_string());
    let fenced = |direct: &mut Client, client: &mut Client, line: &str| {
        check(direct, "CONFIG RESETSTAT", "OK");
        check(direct, "CONFIG SET min-replicas-to-write 9", "OK");
        send(client, line);
        standby.wait("the refusal", |_| {
            call(direct, &["INFO", "errorstats"]).contains("NOREPLICAS")
        });
        check(direct, "CONFIG SET min-replicas-to-write 0", "OK");
    };
    let mut clients = script_clients(&standby);
    for client in &mut clients {
        for error in [
            FENCED,
            "MOVED 1 127.0.0.1:1",
            "READONLY You can't write against it",
        ] {
            for [command, script] in [["EVAL", body], ["FCALL", "f"]] {
                assert_eq!(call(client, &[command, script, "0", error]), error);
                check(direct, "GETDEL n", "1");
            }
        }
        fenced(direct, client, &format!("{INCREMENT} n"));
        expect(client, "1");
        fenced(direct, client, "FCALL f 0");
        expect(client, "again");
        check(direct, "GETDEL n", "2");
    }
    check(direct, "CONFIG SET min-replicas-to-write 9", "OK");
    for client in &mut clients {
        check(client, "EVAL return(redis.call('EXISTS','n')) 0", "0");
    }
    check(direct, "ACL SETUSER limited -eval_ro", "OK");
    check(&mut clients[1], "EVAL return(1) 0", "1");
    check(&mut clients[1], &format!("{INCREMENT} n"), FENCED);
    check(direct, LIMITED, "OK");
    check(direct, "CONFIG SET min-replicas-to-write 0", "OK");
    for client in &mut clients {
        let script = "EVAL redis.call('PUBLISH','c','m');return{redis.pcall('INCR','n')} 0";
        fenced(direct, client, script);
        expect(client, "1");
        assert!(call(direct, &["INFO", "commandstats"]).contains("cmdstat_publish:calls=1,"));
        check(direct, "GETDEL n", "1");
    }
    let [client, _, watcher] = &mut clients;
    check(watcher, "MULTI", "OK");
    assert_eq!(call(watcher, &["EVAL", body, "0", FENCED]), "QUEUED");
    check(watcher, "EXEC", FENCED);
    // A source without free memory queues no command.
    check(direct, "CONFIG SET maxmemory 1", "OK");
    check(client, "EVAL return(redis.call('GET','n')) 0", "1");
}

#[test]
#[ignore = "needs Redis 7"]
fn scripts_run_once_on_redis_7() {
    scripts_run_once(Server::redis());
}

#[test]
#[ignore = "needs Redis 8"]
fn scripts_run_once_on_redis_8() {
    scripts_run_once(Server::newest_redis());
}

#[test]
#[ignore = "needs Valkey"]
fn scripts_run_once_on_valkey() {
    scripts_run_once(Server::valkey());
}

#[test]
#[ignore = "needs Redis 8"]
fn a_reply_of_any_depth_is_forwarded() {
    let source =
        ServerBuilder::new(Server::newest_redis()).args(["--repl-diskless-sync-delay", "0"]);
    let source = source.run().expect("Redis starts");
    let standby = Site::group(with_endpoints(), 1);
    standby.follow(&source.address().to_string());
    let mut socket = std::net::TcpStream::connect(standby.endpoint(0)).expect("the port is open");
    let requests = b"EVAL 'local t = 7 for _ = 1, 500 do t = {t} end return t' 0\nQUIT\n";
    socket.write_all(requests).expect("the requests are sent");
    let mut replies = String::new();
    socket.read_to_string(&mut replies).expect("the replies");
    assert_eq!(replies, "*1\r\n".repeat(500) + ":7\r\n+OK\r\n");
}

/// Switches while a client sends each of `publishes` in turn, followed by a number.
fn publish_through_switch(standby: &Site, publishes: &[&str]) {
    let last = standby.count() - 1;
    let mut subscribers = [0, last].map(|node| connect(standby.endpoint(node)));
    for subscriber in &mut subscribers {
        check(subscriber, "SUBSCRIBE news", "subscribe");
    }
    let mut publisher = connect(standby.endpoint(0));
    let count = thread::scope(|scope| {
        let (running, stopped) = mpsc::channel::<()>();
        let publishing = scope.spawn(move || {
            let mut count = 0;
            // More would not fit into the new primary's buffer.
            while count < 10_000 && stopped.try_recv() == Err(TryRecvError::Empty) {
                let line = format!("{} {count}", publishes[count % publishes.len()]);
                let reply = publisher.line(&line).expect("a reply");
                assert!(!reply.is_error(), "{reply:?}");
                count += 1;
            }
            count
        });
        standby.switch();
        standby.wait_for_role("detached");
        drop(running);
        publishing.join().expect("no panic")
    });
    for subscriber in &mut subscribers {
        let mut seen = vec![false; count];
        for _ in 0..count {
            let message = show(&subscriber.receive().expect("a message"));
            let number: usize = message["message news ".len()..].parse().expect("a number");
            assert!(
                !std::mem::replace(&mut seen[number], true),
                "{message} twice"
            );
        }
        check(subscriber, "PING", "pong");
    }
}

#[test]
#[ignore = "needs Redis 8"]
fn a_subscriber_gets_every_message_once_or_is_disconnected() {
    let source =
        ServerBuilder::new(Server::newest_redis()).args(["--repl-diskless-sync-delay", "0"]);
    let source = source.run().expect("Redis starts");
    let standby = Site::group(with_endpoints(), 2);
    standby.follow(&source.address().to_string());
    let [subscriber, writer] = &mut [0, 1].map(|node| connect(standby.endpoint(node)));
    let ids = [&mut *subscriber, &mut *writer].map(|client| call(client, &["CLIENT", "ID"]));
    check(subscriber, "SUBSCRIBE news", "subscribe");
    check(writer, "SET n 1", "OK");
    for id in ids {
        check(
            &mut connect(source.address()),
            &format!("CLIENT KILL ID {id}"),
            "1",
        );
    }
    assert!(subscriber.line("PING").is_err());
    check(writer, "WAIT 0 0", "UNCERTAIN");
    publish_through_switch(&standby, &["PUBLISH news"]);
}

/// Checks that a message for a keyspace channel arrives once, like the events of each of three shards.
fn publish_to_keyspace_channel(site: &Site, nodes: &Site) -> Client {
    let [mut subscriber, mut client] = [0, 1].map(|node| connect(site.endpoint(node)));
    check(&mut subscriber, "PSUBSCRIBE __keyspace@0__:*", "psubscribe");
    let mut direct = [0, 1, 2].map(|node| connect(nodes.address(node)));
    for node in &mut direct {
        check(node, "CONFIG SET notify-keyspace-events K$", "OK");
        check(node, "SUBSCRIBE __keyspace@0__:a", "subscribe");
    }
    let start = "pmessage __keyspace@0__:* __keyspace@0__";
    for _ in 0..2 {
        call(&mut client, &["PUBLISH", "__keyspace@0__:a", "own"]);
        direct.iter_mut().for_each(|node| expect(node, "message"));
        expect(&mut subscriber, &format!("{start}:a own"));
    }
    for key in ["a", "b", "c"] {
        check(&mut client, &format!("SET {key} 1"), "OK");
        expect(&mut subscriber, &format!("{start}:{key} set"));
    }
    subscriber
}

#[test]
fn a_message_for_a_keyspace_channel_arrives_once_from_a_cluster() {
    let site = Site::cluster(with_endpoints(), 3, 0, 0);
    publish_to_keyspace_channel(&site, &site);
}

#[test]
#[ignore = "needs Redis 8"]
fn scripts_and_messages_survive_the_redirects_and_the_switch_of_a_redis_cluster() {
    let source = foreign_plan(Server::newest_redis()).args(&["--cluster-node-timeout", "15000"]);
    let source = Site::cluster(source, 3, 0, 0);
    let standby = Site::cluster(with_endpoints(), 3, 0, 0);
    (0..source.count()).for_each(|node| source.order(node, LIMITED));
    standby.follow(&source.host_port(0));
    let events = &mut publish_to_keyspace_channel(&standby, &source);
    // The key `d` has this slot.
    source.order(
        0,
        &format!("CLUSTER SETSLOT 11298 IMPORTING {}", source.id(2)),
    );
    source.order(
        2,
        &format!("CLUSTER SETSLOT 11298 MIGRATING {}", source.id(0)),
    );
    let mut clients = script_clients(&standby);
    for (count, client) in (1..).zip(&mut clients) {
        check(client, &format!("{INCREMENT} d"), &format!("{count}"));
    }
    for node in 0..3 {
        source.order(
            node,
            &format!("CLUSTER SETSLOT 11298 NODE {}", source.id(0)),
        );
    }
    for (count, client) in (4..).zip(clients.iter_mut().rev()) {
        check(client, &format!("{INCREMENT} d"), &format!("{count}"));
    }
    (0..6).for_each(|_| expect(events, "pmessage __keyspace@0__:* __keyspace@0__:d incrby"));
    // The keys are on different shards.
    for (line, reply) in [
        ("EVAL return(7) 1 {a}", "7"),
        ("MULTI", "OK"),
        (
            "EVALSHA bc70ae583496ef68242126e5f723b4224435af02 1 {b}",
            "QUEUED",
        ),
        ("EXEC", "7"),
    ] {
        check(&mut clients[0], line, reply);
    }
    let script =
        "EVAL redis.call('PUBLISH','news',ARGV[1]);redis.call('LPUSH',KEYS[1],1) 1 {a}list";
    publish_through_switch(&standby, &["PUBLISH news", script]);
    standby.wait("the disconnect", |_| events.line("PING").is_err());
}

#[test]
fn forwarding_stops_when_the_links_user_loses_its_access() {
    const USER: &str =
        "ACL SETUSER link on >secret +cluster|sitelink +psync +replconf +acl|setuser";
    let active = allow_outages(Site::group(with_endpoints(), 1));
    let login = ["--standby-user", "link", "--standby-password", "secret"];
    let mut standby = allow_outages(Site::group(with_endpoints().args(&login), 1));
    standby.allow_warning("Cannot replicate from the primary");
    active.order(0, USER);
    standby.follow(&active.host_port(0));
    let [direct, client] = &mut [active.address(0), standby.endpoint(0)].map(connect);
    for change in ["SETUSER link off", "SETUSER link -psync", "DELUSER link"] {
        active.order(0, USER);
        check(client, "SET n 1", "OK");
        active.order(0, &format!("ACL {change}"));
        active.wait(change, |_| {
            call(direct, &["INFO", "clients"]).contains("forwarded_clients:0")
        });
    }
}
