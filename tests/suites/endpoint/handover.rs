//! What the clients of an entry node see when it stops.

use std::net::TcpStream;

use almandine_tests::resp::Value;

use super::deployment::{Deployment, durable};

#[test]
fn a_stopping_primary_notifies_some_clients_and_closes_the_others_between_requests() {
    let mut group = Deployment::group(durable(&["--endpoint-drain-time", "4"]));
    let stopping = group.primary(0);
    let setup = [
        "HELLO 3",
        "CLIENT MAINT_NOTIFICATIONS ON moving-endpoint-type internal-ip",
    ];
    let mut aware = group.connect_to(stopping).after(&setup);
    let [mut busy, mut blocked] = [(); 2].map(|()| group.connect_to(stopping));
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
    assert!(TcpStream::connect(group.nodes.endpoint(stopping)).is_err());
    aware.check_closed();
    assert_eq!(group.nodes.wait_for_exit(stopping), Some(0));

    let mut client = group.connect();
    client.check("GET n", &acknowledged.to_string());
    client.check("RPUSH jobs a", "1");
    client.check("LLEN jobs", "1");
}
