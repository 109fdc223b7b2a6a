//! Switches, promotions and the old site's return.

use almandine_tests::resp::Value;

use super::fixture::{Site, Writer, plan};

fn switch_back_and_forth(mut active: Site, mut standby: Site) {
    standby.follow(&active.host_port(0));
    let resyncs = [active.full_resyncs(), standby.full_resyncs()];
    let writer = Writer::start(&[active.addresses(), standby.addresses()]);
    for turn in 0..4 {
        [&active, &standby][turn / 2].switch();
        std::mem::swap(&mut active, &mut standby);
        active.await_role("active");
        standby.await_sync();
        writer.await_progress();
    }
    let count = writer.stop();
    for site in [&active, &standby] {
        site.await_keys(count);
        assert_eq!(site.quarantined(), "");
    }
    assert_eq!([active.full_resyncs(), standby.full_resyncs()], resyncs);
}

#[test]
fn durable_groups_switch_without_a_loss_or_a_full_resync() {
    let [a, b] = [3, 2].map(|nodes| Site::group(plan().args(&["--ack-mode", "durable"]), nodes));
    switch_back_and_forth(a, b);
}

#[test]
fn clusters_without_an_aof_switch_without_a_loss_or_a_full_resync() {
    let [a, b] =
        [0, 1].map(|replicas| Site::cluster(plan().args(&["--appendonly", "no"]), 2, replicas, 0));
    switch_back_and_forth(a, b);
}

#[test]
fn a_lost_site_returns_as_the_standby_and_can_be_promoted_again() {
    let [mut active, mut standby] = [(); 2].map(|()| Site::group(plan(), 3));
    standby.follow(&active.host_port(0));
    for turn in 0..2 {
        standby.kill_all();
        active.write(&format!("SET abandoned{turn} 1"));
        active.kill_all();
        standby.restart_all();
        standby.order(0, "CLUSTER STANDBY PROMOTE");
        standby.write(&format!("SET key{turn} {turn}"));
        std::mem::swap(&mut active, &mut standby);
        standby.restart_all();
        standby.await_sync();
        standby.await_all("the new write", |node| {
            standby.call(node, &format!("EXISTS key{turn}")) == Value::Integer(1)
        });
        standby.await_all("the rewind", |node| {
            standby.call(node, "DBSIZE") == Value::Integer(turn + 1)
        });
        assert!(standby.quarantined().contains(&format!("abandoned{turn}")));
        assert_eq!(
            [active.full_resyncs(), standby.full_resyncs()],
            [["0"; 3]; 2]
        );
    }
}

#[test]
fn only_an_empty_deployment_follows_and_only_a_synced_one_is_promoted() {
    let [mut source, standby] = [(); 2].map(|()| Site::group(plan(), 1));
    let refusal = |line: &str| standby.call(0, line).text().expect("text");
    let follow = format!("CLUSTER STANDBY FOLLOW {}", source.host_port(0));
    source.kill(0);
    standby.write("SET own 1");
    assert!(refusal(&follow).contains("Only an empty"));
    standby.write("DEL own");
    assert!(refusal("CLUSTER STANDBY FOLLOW nowhere").contains("host:port"));
    standby.order(0, &follow);
    assert!(refusal("SET own 1").starts_with("READONLY"));
    assert!(refusal("GET own").starts_with("LOADING"));
    for line in ["CLUSTER STANDBY PROMOTE", "CLUSTER STANDBY SWITCH"] {
        assert!(refusal(line).contains("no complete copy of 16384"));
    }
    standby.order(0, "CLUSTER STANDBY DETACH");
    standby.write("SET own 1");
}

#[test]
fn a_source_takes_another_standby_only_after_a_detach() {
    let [source, mut first, second] = [(); 3].map(|()| Site::group(plan(), 1));
    first.allow_warning("WRONGNODE");
    first.follow(&source.host_port(0));
    assert!(first.call(0, "REPLICAOF NO ONE").is_error());
    second.order(
        0,
        &format!("CLUSTER STANDBY FOLLOW {}", source.host_port(0)),
    );
    second.await_all("the refusal", |node| {
        second
            .field(node, "site_peer_error")
            .contains("already paired")
    });
    source.order(0, "CLUSTER STANDBY DETACH");
    second.await_sync();
    first.await_all("the end of the link", |node| {
        first.field(node, "master_link_status") == "down"
    });
}

#[test]
fn a_standby_that_has_lost_its_copy_neither_takes_over_nor_empties_the_source() {
    let mut source = Site::group(plan(), 1);
    let mut standby = Site::group(plan().args(&["--appendonly", "no"]), 1);
    source.allow_warning("history is unrelated");
    standby.allow_warning("Cannot replicate from the primary");
    source.write("SET key0 0");
    standby.follow(&source.host_port(0));
    source.kill_all();
    standby.kill_all();
    standby.restart_all();
    standby.await_all("the loss", |node| {
        standby.field(node, "site_synced_slots") == "0"
    });
    assert!(standby.call(0, "CLUSTER STANDBY PROMOTE").is_error());
    standby.order(0, "CLUSTER STANDBY PROMOTE FORCE");
    source.restart_all();
    source.await_all("the refusal", |node| {
        source.field(node, "site_link") == "refused"
    });
    source.await_keys(1);
}

#[test]
fn a_promotion_quarantines_the_keys_of_an_unfinished_import() {
    let [mut source, mut standby] = [(); 2].map(|()| Site::cluster(plan(), 2, 0, 0));
    standby.allow_warning("Quarantined");
    standby.follow(&source.host_port(0));
    // The slot of `b` is 3300, and that of `key0` 13252.
    source.order(
        1,
        &format!("CLUSTER SETSLOT 3300 IMPORTING {}", source.id(0)),
    );
    let mut client = source.client(1);
    for line in ["ASKING", "SET {b}imported 1", "SET key0 0"] {
        assert_eq!(client.line(line).expect("a reply"), Value::ok());
    }
    standby.await_keys(1);
    source.kill_all();
    standby.order(0, "CLUSTER STANDBY PROMOTE");
    standby.await_that("the quarantine", || {
        standby.quarantined().contains("{b}imported")
    });
}

#[test]
fn a_quarantine_omits_the_deletions_of_a_migration_that_the_standby_has_missed() {
    let [mut source, mut standby] = [(); 2].map(|()| Site::cluster(plan(), 2, 0, 0));
    source.allow_warning("Quarantined");
    source.order(0, "MSET {b}moved 1 {b}unlinked 1");
    source.order(0, "SET {c}moved 1");
    standby.follow(&source.host_port(0));
    standby.kill_all();
    source.order(0, "UNLINK {b}unlinked");
    // The slot of `c` moves key by key.
    for (node, line) in [
        (
            1,
            format!("CLUSTER SETSLOT 7365 IMPORTING {}", source.id(0)),
        ),
        (
            0,
            format!("CLUSTER SETSLOT 7365 MIGRATING {}", source.id(1)),
        ),
        (
            0,
            format!("MIGRATE 127.0.0.1 {} {{c}}moved 0 60000", source.port(1)),
        ),
        (1, format!("CLUSTER SETSLOT 7365 NODE {}", source.id(1))),
    ] {
        source.order(node, &line);
    }
    source.order(
        0,
        &format!(
            "CLUSTER MIGRATESLOTS SLOTSRANGE 3300 3300 NODE {}",
            source.id(1)
        ),
    );
    source.await_that("the migration", || {
        source.call(1, "EXISTS {b}moved") == Value::Integer(1)
    });
    source.await_that("the trim", || {
        source.files_in(0, "appendonlydir").matches("ALT1").count() == 2
    });
    source.kill_all();
    standby.restart_all();
    standby.order(0, "CLUSTER STANDBY PROMOTE");
    source.restart_all();
    source.await_role("standby");
    source.await_sync();
    let saved = source.files_in(0, "quarantine");
    assert!(
        saved.contains("{b}unlinked") && !saved.contains("moved"),
        "{saved}"
    );
}
