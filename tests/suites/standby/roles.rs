//! Switches, promotions and the old site's return.

use almandine_tests::resp::Value;

use super::fixture::{Site, Writer, plan};
use crate::fixture::{run, wait_for_status};

fn switch_back_and_forth(mut active: Site, mut standby: Site) {
    standby.follow(&active.host_port(0));
    let resyncs = [active.full_resyncs(), standby.full_resyncs()];
    let writer = Writer::start(&[active.addresses(), standby.addresses()]);
    for turn in 0..4 {
        [&active, &standby][turn / 2].switch();
        std::mem::swap(&mut active, &mut standby);
        active.wait_for_role("active");
        standby.wait_for_sync();
        writer.wait_for_progress();
    }
    let count = writer.stop();
    for site in [&active, &standby] {
        site.wait_for_keys(count);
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
        standby.wait_for_sync();
        standby.wait_on_all("the new write", |node| {
            standby.call(node, &format!("EXISTS key{turn}")) == Value::Integer(1)
        });
        standby.wait_on_all("the rewind", |node| {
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
    second.wait_on_all("the refusal", |node| {
        second
            .field(node, "site_peer_error")
            .contains("already paired")
    });
    source.order(0, "CLUSTER STANDBY DETACH");
    second.wait_for_sync();
    first.wait_on_all("the end of the link", |node| {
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
    standby.wait_on_all("the loss", |node| {
        standby.field(node, "site_synced_slots") == "0"
    });
    assert!(standby.call(0, "CLUSTER STANDBY PROMOTE").is_error());
    standby.order(0, "CLUSTER STANDBY PROMOTE FORCE");
    source.restart_all();
    source.wait_on_all("the refusal", |node| {
        source.field(node, "site_link") == "refused"
    });
    source.wait_for_keys(1);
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
    standby.wait_for_keys(1);
    source.kill_all();
    standby.order(0, "CLUSTER STANDBY PROMOTE");
    standby.wait("the quarantine", |_| {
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
    source.wait("the migration", |_| {
        source.call(1, "EXISTS {b}moved") == Value::Integer(1)
    });
    source.wait("the trim", |_| {
        source.files_in(0, "appendonlydir").matches("ALT1").count() == 2
    });
    source.kill_all();
    standby.restart_all();
    standby.order(0, "CLUSTER STANDBY PROMOTE");
    source.restart_all();
    source.wait_for_role("standby");
    source.wait_for_sync();
    let saved = source.files_in(0, "quarantine");
    assert!(
        saved.contains("{b}unlinked") && !saved.contains("moved"),
        "{saved}"
    );
}

#[test]
fn a_marker_precedes_the_deletion_of_migrated_keys_even_during_a_pause() {
    let [source, standby] = [(); 2].map(|()| Site::cluster(plan(), 2, 0, 0));
    source.order(0, "SET {b}moved 1");
    standby.follow(&source.host_port(0));
    let aof = || source.files_in(0, "appendonlydir");
    source.order(0, "SET {b}last 1");
    source.order(0, "CLIENT PAUSE 600000 WRITE");
    source.order(1, "CLUSTER MIGRATION IMPORT 3300 3300");
    source.wait("the migration", |_| {
        source.call(1, "EXISTS {b}moved") == Value::Integer(1)
    });
    // This would make the old copies visible, so the node deletes them at once.
    let import = format!("CLUSTER SETSLOT 3300 IMPORTING {}", source.id(1));
    source.wait("the import", |_| source.call(0, &import) == Value::ok());
    source.wait("the deletion", |_| aof().contains("uNLINK"));
    let aof = aof();
    let (_, after_last_write) = aof.split_once("{b}last").expect("the last write");
    let (before_deletion, _) = after_last_write.split_once("uNLINK").expect("the deletion");
    assert!(before_deletion.contains("ALS1"), "{before_deletion}");
    source.order(0, "CLIENT UNPAUSE");
}

#[test]
fn a_source_that_returns_with_older_files_does_not_roll_the_standby_back() {
    let [mut source, mut standby] = [(); 2].map(|()| Site::group(plan(), 1));
    standby.allow_warning("the source has lost writes");
    source.write("SET key0 0");
    standby.follow(&source.host_port(0));
    let size = source.aof_size(0).expect("an AOF");
    source.write("SET key1 1");
    standby.wait_for_keys(2);
    // A standby that has restarted takes all its data as settled, so the test need not wait for that.
    source.kill_all();
    standby.kill_all();
    let lost = source.aof_size(0).expect("an AOF") - size;
    assert_eq!(source.truncate_aof(0, lost).expect("a shorter AOF"), lost);
    standby.restart_all();
    source.restart_all();
    standby.wait("the refusal", |_| {
        standby.field(0, "site_link") == "refused"
    });
    standby.wait_for_keys(2);
    standby.follow(&source.host_port(0));
    assert_eq!(standby.call(0, "DBSIZE"), Value::Integer(1));
    assert!(standby.quarantined().contains("key1"));
}

#[test]
fn a_later_promotion_of_the_active_site_beats_an_earlier_one_of_the_standby() {
    let [mut first, mut second] = [(); 2].map(|()| Site::group(plan(), 1));
    first.write("SET key0 0");
    second.follow(&first.host_port(0));
    first.kill_all();
    second.order(0, "CLUSTER STANDBY PROMOTE");
    second.write("SET abandoned 1");
    second.kill_all();
    first.restart_all();
    let printed = run(first.port(0), "standby promote --yes").out;
    assert!(printed.contains("Promoted"), "{printed}");
    first.write("SET key1 1");
    second.restart_all();
    second.wait_for_role("standby");
    second.wait_for_sync();
    second.wait_for_keys(2);
    assert!(second.quarantined().contains("abandoned"));
}

#[test]
fn the_old_site_yields_although_the_password_of_the_link_has_changed() {
    let login = ["--standby-user", "link", "--standby-password", "old"];
    let [mut old, mut new] = [(); 2].map(|()| Site::group(plan().args(&login), 1));
    for site in [&mut old, &mut new] {
        site.allow_warning("Cannot replicate from the primary");
        site.allow_warning("This node has a defect");
        site.order(0, "CLUSTER SETTINGS ACL SETUSER link on >old +@all");
    }
    new.follow(&old.host_port(0));
    old.kill_all();
    new.order(0, "CLUSTER STANDBY PROMOTE");
    new.order(0, "CLUSTER SETTINGS ACL SETUSER link >new <old");
    new.order(0, "CONFIG SET standby-password new");
    wait_for_status(new.port(0), |it| {
        it.to_string().contains("may still accept writes")
    });
    assert_eq!(
        new.call(0, "CLUSTER SITEEPOCH stranger 1"),
        Value::Integer(0)
    );
    old.restart_all();
    old.wait_for_role("standby");
    old.order(0, "CONFIG SET standby-password new");
    old.wait_for_sync();
}

#[test]
fn a_switch_that_cuts_scale_short_makes_it_fail() {
    let [old, mut new] = [(); 2].map(|()| Site::cluster(plan(), 1, 0, 1));
    old.write("SET key0 0");
    new.follow(&old.host_port(0));
    old.wait_on_all("the pairs", |node| {
        old.field(node, "site_unpaired_shards") == "0"
    });
    // The frozen counterpart holds the switch up, during which the planner moves no slots.
    let port = old.port(0);
    new.freeze(0);
    old.order(0, "CLUSTER STANDBY SWITCH");
    let scale = std::thread::spawn(move || run(port, "scale --shards 2 --replicas 0"));
    old.wait("the layout", |_| {
        scale.is_finished()
            || old
                .call(0, "CLUSTER LAYOUT SHOW")
                .text()
                .is_some_and(|it| it.contains("shards:2"))
    });
    new.thaw(0);
    let output = scale.join().expect("the command ends");
    assert!(
        !output.succeeded() && output.err.contains("repeat the command at the active site"),
        "{output:?}"
    );
}
