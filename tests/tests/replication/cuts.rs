//! Full resyncs that are interrupted by a broken link or a full disk.

use almandine_tests::cuts::{Plan, run};
use almandine_tests::process::{Server, Start, wait_until};
use almandine_tests::resp::Value;

use crate::stage::{PATIENCE, field, follow};

/// `cargo run -p almandine-tests -- cuts` runs more rounds, and with other servers.
#[test]
fn a_copy_that_breaks_off_costs_nothing() {
    let Some(peer) = Server::redis_if_installed() else {
        return;
    };
    let plan = Plan {
        peer,
        times: 6,
        seed: 1,
    };
    let report = run(&plan, |line| eprintln!("{line}")).unwrap_or_else(|error| panic!("{error}"));
    assert!(report.old > 0 && report.new > 0, "{report}");
}

#[test]
fn a_copy_that_the_disk_has_no_room_for_costs_nothing() {
    const ROOM: u64 = 1 << 20;
    let Some(peer) = Server::redis_if_installed() else {
        return;
    };
    let primary = Start::new(peer).args(["--rdbcompression", "no"]).run();
    let primary = primary.unwrap_or_else(|error| panic!("{error}"));
    let long = primary
        .client()
        .line(&format!("SETRANGE long {} x", 3 * ROOM));
    assert!(!long.expect("an answer").is_error());
    let replica = Start::new(Server::Almandine).args(["--appendonly", "yes"]);
    let replica = replica.file_limit(ROOM).run();
    let mut replica = replica.unwrap_or_else(|error| panic!("{error}"));
    replica.client().line("SET ours v").expect("OK");
    for way in ["disabled", "swapdb"] {
        let client = &mut replica.client();
        let set = client.line(&format!("CONFIG SET repl-diskless-load {way}"));
        assert_eq!(set.expect("an answer"), Value::ok());
        follow(&replica, primary.address());
        let is_said = wait_until(PATIENCE, || {
            field(client, "master_link_error").contains("the copy cannot be stored")
        });
        assert!(is_said, "{way}: {}", replica.log());
        assert_eq!(client.line("GET ours").expect("v"), Value::bulk("v"));
        replica.restart(&[]);
        let ours = replica.client().line("KEYS *").expect("an answer");
        assert_eq!(ours, Value::Array(vec![Value::bulk("ours")]), "{way}");
    }
}
