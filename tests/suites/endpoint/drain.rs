//! What the clients of an entry node see when it stops.

use std::io::{Read, Write};
use std::net::{Shutdown, TcpStream};

use almandine_tests::resp::Value;

use super::deployment::{Deployment, durable};

#[test]
fn a_stopping_primary_notifies_some_clients_and_closes_the_others_between_requests() {
    let mut group = Deployment::group(durable(&["--endpoint-drain-time", "4"]));
    let stopping = group.primary(0);
    let setup = [
        "HELLO 3",
        "CLIENT MAINT_NOTIFICATIONS ON moving-endpoint-type none",
    ];
    let mut aware = group.connect_to(stopping).after(&setup);
    let mut busy = group.connect_to(stopping);
    let setup = [
        "HELLO 3",
        "CLIENT MAINT_NOTIFICATIONS ON moving-endpoint-type internal-ip",
    ];
    let mut blocked = group.connect_to(stopping).after(&setup);
    blocked.send("BLPOP jobs 0");
    group.wait_for_number(stopping, "blocked_clients", 1);
    let writer = std::thread::spawn(move || {
        let mut acknowledged = 0;
        while let Ok(reply) = busy.client.line("INCR n") {
            acknowledged += 1;
            assert_eq!(reply, Value::Integer(acknowledged));
        }
        acknowledged
    });

    group.nodes.signal(stopping, libc::SIGTERM);
    let notification = aware.receive();
    assert!(
        notification.starts_with(">[MOVING, ") && notification.ends_with(", 4, nil]"),
        "{notification}"
    );
    assert!(!group.passes_probe(stopping, "/readyz") && !group.passes_probe(stopping, "/endpoint"));
    aware.check("SET still served", "OK");
    let acknowledged = writer.join().expect("only true replies");
    blocked.check_closed();
    // A notified client whose address still leads here is served until the end.
    let mut returned = group.connect_to(stopping);
    returned.check("GET still", "served");
    aware.check_closed();
    assert!(TcpStream::connect(group.nodes.endpoint(stopping)).is_err());
    returned.check_closed();
    assert_eq!(group.nodes.wait_for_exit(stopping), Some(0));

    let mut client = group.connect();
    client.check("GET n", &acknowledged.to_string());
    client.check("RPUSH jobs a", "1");
    client.check("LLEN jobs", "1");
}

#[test]
fn a_client_that_keeps_sending_gets_the_reply_to_every_applied_write() {
    let mut group = Deployment::group(durable(&["--endpoint-drain-time", "6"]));
    let mut idle = group.connect();
    idle.check("SETRANGE padding 19999 x", "20000");
    let mut stream =
        TcpStream::connect(group.nodes.endpoint(group.witness)).expect("the port is open");
    let mut sender = stream.try_clone().expect("a second handle");
    let sending =
        std::thread::spawn(move || while sender.write_all(b"INCR n\r\nGET padding\r\n").is_ok() {});
    group
        .nodes
        .wait("a write", |_| group.connect_to(0).call("EXISTS n") == "1");
    group.nodes.signal(group.witness, libc::SIGTERM);
    // It closes at the same time as the sender's connection, whose replies are unread.
    idle.check_closed();

    let mut replies = String::new();
    stream.read_to_string(&mut replies).expect("an orderly end");
    // It fails if a further request has already drawn a reset, which ends the sender too.
    let _ = stream.shutdown(Shutdown::Both);
    sending.join().expect("no panic");
    let last = replies
        .lines()
        .rev()
        .find_map(|line| line.strip_prefix(':'));
    group.connect_to(0).check("GET n", last.expect("a reply"));
    assert_eq!(group.nodes.wait_for_exit(group.witness), Some(0));
}

#[test]
fn a_busy_client_is_not_reset_before_it_has_read_its_replies() {
    let group = Deployment::group(durable(&["--endpoint-drain-time", "6"]));
    let (mut busy, mut idle) = (group.connect(), group.connect().after(&["PING"]));
    busy.send("INCR n");
    group
        .nodes
        .wait("the write", |_| group.connect_to(0).call("GET n") == "1");
    group.nodes.signal(group.witness, libc::SIGTERM);
    idle.check_closed();
    // After a reset, the second of these would fail.
    for _ in 0..3 {
        busy.send("INCR n");
        group.connect_to(0).check("GET n", "1");
    }
    assert_eq!(busy.receive(), "1");
    busy.check_closed();
}
