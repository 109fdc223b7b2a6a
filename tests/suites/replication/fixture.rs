//! Shared test support: reading INFO fields, waiting for replication and comparing datasets.

use std::net::SocketAddr;
use std::time::Duration;

use almandine_tests::contents::{Content, Contents, differences, read_contents};
use almandine_tests::process::{Proxy, ServerProcess, TestNode, wait_for, wait_until};
use almandine_tests::resp::{Client, info_field};

/// Generous enough for a busy host.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(60);

/// A field of INFO; empty if there is none.
pub(crate) fn field(client: &mut Client, name: &str) -> String {
    let info = client.call(&["INFO", "everything"]);
    let info = info.ok().and_then(|info| info.text()).unwrap_or_default();
    info_field(&info, name).unwrap_or_default().to_owned()
}

/// Returns a numeric INFO field.
#[track_caller]
pub(crate) fn info_number(client: &mut Client, name: &str) -> i64 {
    let text = field(client, name);
    text.parse()
        .unwrap_or_else(|_| panic!("{name} is {text:?}"))
}

/// Returns the numbers of full and partial resyncs that a primary has served.
pub(crate) fn full_and_partial_syncs(server: &ServerProcess) -> (i64, i64) {
    let mut client = server.client();
    (
        info_number(&mut client, "sync_full"),
        info_number(&mut client, "sync_partial_ok"),
    )
}

/// Sends REPLICAOF with `address` to `replica`.
#[track_caller]
pub(crate) fn replicate_from(replica: &ServerProcess, address: SocketAddr) {
    let (ip, port) = (address.ip().to_string(), address.port().to_string());
    let reply = replica.client().call(&["REPLICAOF", &ip, &port]);
    assert!(!reply.expect("a reply").is_error());
}

/// Links `replica` to `primary` through a proxy, and allows both to log lost links.
#[track_caller]
pub(crate) fn replicate_through_proxy(primary: &mut TestNode, replica: &mut TestNode) -> Proxy {
    primary.allow_lost_links();
    replica.allow_lost_links();
    let proxy = Proxy::to(primary.address());
    replicate_from(replica, proxy.address());
    proxy
}

/// Waits until the link of `replica` is up.
#[track_caller]
pub(crate) fn wait_for_link(replica: &ServerProcess) {
    replica.wait("the link", |it| {
        field(&mut it.client(), "master_link_status") == "up"
    });
}

/// Waits until `replica` has everything that `primary` has, which must not be written to meanwhile.
#[track_caller]
pub(crate) fn wait_for_offset(primary: &ServerProcess, replica: &ServerProcess) {
    wait_for_link(replica);
    let (mut primary_client, mut replica_client) = (primary.client(), replica.client());
    let has_all = wait_until(TIMEOUT, || {
        let offset = field(&mut primary_client, "master_repl_offset");
        !offset.is_empty() && offset == field(&mut replica_client, "slave_repl_offset")
    });
    assert!(
        has_all,
        "the primary is at {}, the replica at {}",
        field(&mut primary_client, "master_repl_offset"),
        field(&mut replica_client, "slave_repl_offset")
    );
}

/// Returns a server's dataset without stream consumers that have no pending entries. Only Almandine replicates
/// consumers created by an empty read.
fn comparable_contents(server: &ServerProcess) -> Contents {
    let mut all = read_contents(&mut server.client());
    for entry in all.values_mut() {
        if let Content::Stream(stream) = &mut entry.content {
            for group in stream.groups.values_mut() {
                group.consumers.retain(|_, pending| !pending.is_empty());
            }
        }
    }
    all
}

/// Waits until `replica` has caught up, then compares the datasets. Retries because keys may expire during the
/// comparison.
#[track_caller]
pub(crate) fn assert_same(primary: &ServerProcess, replica: &ServerProcess) {
    let mut found = Vec::new();
    let same = wait_for(TIMEOUT, || {
        wait_for_offset(primary, replica);
        found = differences(&comparable_contents(primary), &comparable_contents(replica));
        found.is_empty().then_some(())
    });
    assert!(
        same.is_some(),
        "{} differences\n{}",
        found.len(),
        found.join("\n")
    );
}
