//! A standby's endpoint forwards to the active site.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use almandine_probe::Application;
use almandine_tests::cluster::Plan;
use almandine_tests::process::{Server, ServerBuilder, wait_until};
use almandine_tests::resp::{Client, Value};

use super::fixture::{Site, TIMEOUT, foreign_plan, plan};

const USER: &str = "ACL SETUSER app on >secret ~app* &* +@all";

pub(super) fn with_endpoints() -> Plan {
    plan().endpoints().args(&["--endpoint-timeout", "50000"])
}

pub(super) fn allow_outages(mut site: Site) -> Site {
    site.allow_warning("Cannot forward requests to the other site");
    site
}

pub(super) fn connect(address: SocketAddr) -> Client {
    let mut client = Client::connect(address).expect("the port is open");
    client.timeout(TIMEOUT);
    client
}

pub(super) fn show(value: &Value) -> String {
    match value {
        Value::Array(elements) => Vec::from_iter(elements.iter().map(show)).join(" "),
        Value::Integer(number) => number.to_string(),
        _ if value.is_null() => "nil".to_owned(),
        _ => value.text().unwrap_or_default(),
    }
}

pub(super) fn send(client: &mut Client, line: &str) {
    let words = Vec::from_iter(line.split(' ').map(Vec::<u8>::from));
    client.send(&words).expect(line);
}

#[track_caller]
pub(super) fn expect(client: &mut Client, start: &str) {
    let reply = show(&client.receive().expect(start));
    assert!(reply.starts_with(start), "{reply} instead of {start}");
}

#[track_caller]
pub(super) fn check(client: &mut Client, line: &str, start: &str) {
    send(client, line);
    expect(client, start);
}

/// Runs `step` so many times, while clients of the endpoints must get only true replies.
fn under_load(endpoints: [SocketAddr; 2], steps: usize, mut step: impl FnMut(usize)) {
    let application = Arc::new(Application::new(["a", "b", "c"].map(str::to_owned)));
    let clients = [0, 1, 2, 3].map(|number| {
        let (application, mut client) = (application.clone(), connect(endpoints[number % 2]));
        thread::spawn(move || application.run(&mut client, number, Duration::from_millis(2)))
    });
    for number in 0..=steps {
        let wanted = application.operations() + 200;
        assert!(wait_until(TIMEOUT, || application.is_stopped()
            || application.operations() >= wanted));
        if number < steps {
            step(number);
        }
    }
    application.stop();
    for client in clients {
        assert_eq!(client.join().expect("no panic"), Ok(()));
    }
    assert_eq!(application.verify(&mut connect(endpoints[0])), Ok(()));
}

/// Checks that a user's permissions and its open transaction survive `change`.
fn with_limited_user(standby: &Site, change: impl FnOnce()) {
    (0..standby.count()).for_each(|node| {
        standby.wait("the user", |_| {
            !standby.call(node, "ACL GETUSER app").is_null()
        })
    });
    let client = &mut connect(standby.endpoint(0));
    check(client, "AUTH app wrong", "WRONGPASS");
    check(client, "AUTH app secret", "OK");
    for line in ["GET a", "GET b", "GET c", "MSET app 5 a 1 b 1"] {
        check(client, line, "NOPERM");
    }
    check(client, "MULTI", "OK");
    check(client, "INCR app", "QUEUED");
    change();
    check(client, "EXEC", "1");
    check(client, "GET a", "NOPERM");
}

#[test]
fn clients_of_both_sites_get_true_replies_through_switches() {
    let sites = [(); 2].map(|()| allow_outages(Site::cluster(with_endpoints(), 2, 0, 0)));
    check(&mut connect(sites[0].endpoint(0)), USER, "OK");
    sites[1].follow(&sites[0].host_port(0));
    sites[0].wait_on_all("the user", |node| {
        !sites[0].call(node, "ACL GETUSER app").is_null()
    });
    with_limited_user(&sites[1], || {
        under_load(sites.each_ref().map(|site| site.endpoint(1)), 3, |turn| {
            sites[turn % 2].switch();
            sites[1 - turn % 2].wait_for_role("active");
            sites[turn % 2].wait_for_sync();
        });
    });
}

#[test]
fn a_promotion_moves_the_clients_away_from_a_frozen_site() {
    let [mut active, standby] = [(); 2].map(|()| allow_outages(Site::group(with_endpoints(), 1)));
    standby.follow(&active.host_port(0));
    let client = &mut connect(standby.endpoint(0));
    check(client, "SET key0 0", "OK");
    standby.wait_for_keys(1);
    active.freeze(0);
    send(client, "GET key0");
    standby.order(0, "CLUSTER STANDBY PROMOTE");
    expect(client, "0");
    check(client, "INCR key0", "1");
    active.kill(0);
}

#[test]
#[ignore = "needs Redis 8"]
fn clients_keep_their_connections_while_a_redis_cluster_moves_in() {
    let source = foreign_plan(Server::newest_redis()).args(&["--cluster-node-timeout", "15000"]);
    let source = Site::cluster(source, 3, 0, 0);
    let standby = Site::cluster(with_endpoints(), 3, 0, 0);
    (0..source.count()).for_each(|node| source.order(node, USER));
    standby.follow(&source.host_port(0));
    let client = &mut connect(standby.endpoint(0));
    (0..50).for_each(|key| check(client, &format!("SET {key} 1"), "OK"));
    let (mut cursor, mut keys) = (None, BTreeSet::new());
    while cursor.as_deref() != Some("0") {
        let page = show(
            &client
                .line(&format!("SCAN {}", cursor.as_deref().unwrap_or("0")))
                .expect("a page"),
        );
        let mut words = page.split_whitespace().map(str::to_owned);
        cursor = words.next();
        assert_ne!(cursor.as_deref(), Some("ERR"), "{page}");
        keys.extend(words);
    }
    assert_eq!(keys.len(), 50);
    check(client, "MONITOR", "ERR 'monitor' is not available");
    check(client, "MULTI", "OK");
    check(client, "INCR 0", "QUEUED");
    check(client, "PUBLISH news 1", "QUEUED");
    check(client, "EXEC", "2 0");
    send(client, "BLPOP jobs 0");
    with_limited_user(&standby, || {
        under_load([0, 1].map(|node| standby.endpoint(node)), 1, |_| {
            standby.switch()
        });
    });
    check(&mut connect(standby.endpoint(1)), "RPUSH jobs first", "1");
    expect(client, "jobs first");
}

#[test]
#[ignore = "needs Redis 8"]
fn a_write_that_redis_refuses_is_repeated_but_one_in_doubt_is_not() {
    let source =
        ServerBuilder::new(Server::newest_redis()).args(["--repl-diskless-sync-delay", "0"]);
    let source = source.run().expect("Redis starts");
    let standby = Site::group(with_endpoints(), 1);
    standby.follow(&source.address().to_string());
    let [direct, client] = &mut [source.address(), standby.endpoint(0)].map(connect);
    let wait_for_info = |direct: &mut Client, part: &str| {
        standby.wait(part, |_| {
            show(&direct.line("INFO all").expect("INFO")).contains(part)
        });
    };
    check(client, "SELECT 2", "OK");
    for (requests, replies) in [
        ("INCR n\nGET n\nINCR n\n", &["1", "1", "2"][..]),
        ("MULTI\nINCR n\nEXEC\n", &["OK", "QUEUED", "3"]),
        ("EVAL \"return redis.call('INCR','n')\" 0\n", &["4"]),
    ] {
        check(direct, "CONFIG RESETSTAT", "OK");
        check(direct, "CONFIG SET min-replicas-to-write 9", "OK");
        client.send_raw(requests.as_bytes()).expect(requests);
        wait_for_info(direct, "errorstat_NOREPLICAS");
        check(direct, "CONFIG SET min-replicas-to-write 0", "OK");
        replies.iter().for_each(|reply| expect(client, reply));
    }
    let id = show(&client.line("CLIENT ID").expect("an ID"));
    check(direct, "CLIENT PAUSE 600000 WRITE", "OK");
    send(client, "INCR n");
    wait_for_info(direct, "\nblocked_clients:1");
    check(direct, &format!("CLIENT KILL ID {id}"), "1");
    check(direct, "CLIENT UNPAUSE", "OK");
    expect(client, "UNCERTAIN");
    check(client, "GET n", "4");
}

#[test]
#[ignore = "needs Redis 8"]
fn redis_runs_no_write_that_the_client_has_not_asked_for() {
    let source =
        ServerBuilder::new(Server::newest_redis()).args(["--repl-diskless-sync-delay", "0"]);
    let source = source.run().expect("Redis starts");
    let standby = Site::group(with_endpoints(), 1);
    standby.follow(&source.address().to_string());
    let [direct, client] = &mut [source.address(), standby.endpoint(0)].map(connect);
    check(client, "MULTI", "OK");
    check(client, "INCR n", "QUEUED");
    check(client, "EXEC XX n", "EXECABORT");

    check(direct, "CONFIG SET min-replicas-to-write 9", "OK");
    check(client, "MULTI", "OK");
    check(client, "PUBLISH news 1", "QUEUED");
    check(client, "EVAL redis.call('INCR','n') 0", "QUEUED");
    send(client, "EXEC");
    let info = |direct: &mut Client| show(&direct.line("INFO all").expect("INFO"));
    standby.wait("the refusal", |_| {
        info(direct).contains("errorstat_NOREPLICAS")
    });
    check(direct, "CONFIG SET min-replicas-to-write 0", "OK");
    expect(client, "0 nil");
    assert!(info(direct).contains("cmdstat_publish:calls=1,"));
    check(direct, "GETDEL n", "1");

    let http = b"POST / HTTP/1.1\r\nHost: x\r\n\r\nINCR n\r\n";
    client.send_raw(http).expect("the request is sent");
    assert!(client.receive().is_err());
    check(direct, "GET n", "nil");
}
