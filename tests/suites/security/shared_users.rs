//! A change of users or passwords on one member holds on all of them.

use std::fs;

use almandine_tests::cluster::{Cluster, ClusterMode, Plan};
use almandine_tests::resp::Value;

use super::members::{ask, is_linked, protected_group, wait_until_healthy};
use crate::fixture::{start_cluster, start_group, with_role};

const OVERRIDDEN: &str = "A cluster-wide setting overrides the edited configuration";
const FILE: &str = "users.acl";
const USERS: &str = "user former on >leaked ~* +@all\nuser app on >first ~* +@all\n";

fn accepts(nodes: &Cluster, node: usize, credentials: &str) -> bool {
    !ask(nodes, node, credentials, "PING").is_error()
}

/// Waits until all running nodes accept exactly the first logins, and not the second ones.
#[track_caller]
fn wait_for_logins(nodes: &Cluster, accepted: &[&str], refused: &[&str]) {
    nodes.wait_on_all(&format!("{accepted:?} without {refused:?}"), |node| {
        accepted.iter().all(|it| accepts(nodes, node, it))
            && !refused.iter().any(|it| accepts(nodes, node, it))
    });
}

fn write_users(nodes: &Cluster, node: usize, users: &str) {
    fs::write(nodes.dir(node).path(FILE), users).expect("write the file");
}

#[track_caller]
fn restart(nodes: &mut Cluster, node: usize) {
    nodes.kill(node);
    nodes.restart(node).expect("a restart");
    nodes.wait("the return", |it| {
        is_linked(|name| it.group_field(node, name))
    });
}

/// Starts a group whose nodes each have their own ACL file.
fn group_with_files() -> Cluster {
    let mut group = start_group(3, &["--appendonly", "yes"]);
    group.allow_warning("This node has a defect");
    for node in 0..3 {
        write_users(&group, node, USERS);
        group.add_args(node, &["--aclfile", FILE]);
        restart(&mut group, node);
        group.wait("the record", |it| {
            it.dir(node).path("nodes.conf.users").exists()
        });
    }
    group
}

#[test]
fn a_deleted_user_returns_neither_at_a_failover_nor_from_a_file() {
    let mut group = group_with_files();
    let primary = with_role(&group, "master")[0];
    assert_eq!(group.call(primary, "ACL DELUSER former"), Value::Integer(1));
    group.call_ok(primary, "ACL SAVE");
    group.kill(primary);
    group.wait("a promotion", |it| !with_role(it, "master").is_empty());
    let successor = with_role(&group, "master")[0];
    assert!(!accepts(&group, successor, "former leaked"));
    group.restart(primary).expect("a restart");
    group.call_ok(successor, "ACL LOAD");
    assert!(!accepts(&group, successor, "former leaked"));
    restart(&mut group, successor);
    wait_for_logins(&group, &["app first"], &["former leaked"]);
}

#[test]
fn a_member_closes_the_connections_of_a_user_that_was_deleted_and_created_while_it_lagged() {
    let mut group = start_group(3, &["--user", "app", "on", ">leaked", "+@all"]);
    let (primary, replica) = (
        with_role(&group, "master")[0],
        with_role(&group, "slave")[0],
    );
    let mut client = group.client(replica);
    assert_eq!(client.line("AUTH app leaked").ok(), Some(Value::ok()));
    group.freeze(replica);
    group.wait_for_reply(primary, "ACL SETUSER other", &Value::ok());
    group.call_ok(primary, "ACL DELUSER app");
    group.call_ok(primary, "ACL SETUSER app on >new +@all");
    group.thaw(replica);
    wait_for_logins(&group, &["app new"], &["app leaked"]);
    assert!(
        client.line("PING").is_err(),
        "the client is still connected"
    );
}

#[test]
fn users_change_in_every_shard_while_a_member_is_down() {
    let mut cluster = start_cluster(2, 1, &["--user", "former", "on", ">leaked", "+@all"]);
    let absent = with_role(&cluster, "slave")[0];
    cluster.kill(absent);
    let node = cluster.running()[0];
    cluster.call_ok(node, "CLUSTER SETTINGS LOCAL ACL SETROLE pinger +ping");
    cluster.call_ok(node, "ACL SETUSER app on >first role=pinger");
    cluster.call_ok(node, "ACL SETUSER former off");
    cluster.restart(absent).expect("a restart");
    wait_for_logins(&cluster, &["app first"], &["former leaked"]);
}

#[test]
fn acl_load_passes_on_the_edits_of_the_file_and_nothing_else() {
    let group = group_with_files();
    group.call_ok(0, "ACL SETUSER app resetpass >second");
    group.call_ok(0, "ACL SETUSER unsaved on >p +ping");
    wait_for_logins(&group, &["unsaved p"], &[]);
    write_users(
        &group,
        1,
        "user app on >first ~* +@all\nuser added on >p +ping\n",
    );
    group.call_ok(1, "ACL LOAD");
    let accepted = ["app second", "unsaved p", "added p"];
    wait_for_logins(&group, &accepted, &["former leaked", "app first"]);
    write_users(&group, 1, "user app on >third ~* +@all\n");
    group.call_ok(1, "ACL LOAD");
    wait_for_logins(&group, &["app third"], &["app second", "added p"]);
}

#[test]
fn a_restart_passes_on_an_edit_of_a_cluster_wide_user_unless_a_command_may_be_newer() {
    let mut group = group_with_files();
    write_users(
        &group,
        0,
        "user app on >second ~* +@all\nuser added on >p +ping\n",
    );
    group.call_ok(0, "ACL LOAD");
    write_users(&group, 0, "user app on >third ~* +@all\n");
    restart(&mut group, 0);
    wait_for_logins(&group, &["app third"], &["app second", "added p"]);

    group.allow_warning(OVERRIDDEN);
    write_users(&group, 1, "user app on >second ~* +@all\n");
    restart(&mut group, 1);
    group.wait("the warning", |it| it.node(1).log().contains(OVERRIDDEN));
    wait_for_logins(&group, &["app third"], &["app second"]);
}

#[test]
fn a_new_password_in_the_flags_replaces_that_of_a_cluster_wide_default_user() {
    let mut group = protected_group();
    assert_eq!(
        ask(&group, 0, "old", "ACL SETUSER default -keys"),
        Value::ok()
    );
    group.kill(1);
    group
        .restart_with(1, &["--requirepass", "new"])
        .expect("a restart");
    wait_for_logins(&group, &["new"], &["old"]);
    assert!(ask(&group, 1, "new", "KEYS *").is_error());
    wait_until_healthy(&group, "new");
}

#[test]
fn neither_a_rewritten_configuration_nor_an_old_flag_restores_a_password() {
    let mut group = protected_group();
    for (password, line) in [
        ("old", "CONFIG SET requirepass new"),
        ("new", "ACL SETUSER app on >first +ping"),
        ("new", "CONFIG REWRITE"),
    ] {
        assert_eq!(ask(&group, 0, password, line), Value::ok(), "{line}");
    }
    group.allow_warning(OVERRIDDEN);
    let temporary = [
        "ACL SETUSER app >temporary",
        "CONFIG REWRITE",
        "ACL SETUSER app <temporary",
    ];
    for (round, lines) in [&[][..], &temporary].into_iter().enumerate() {
        for line in lines {
            assert_eq!(ask(&group, 0, "new", line), Value::ok(), "{line}");
        }
        group.restart(0).expect("a restart");
        group.wait("the warning", |it| {
            it.node(0).log().matches(OVERRIDDEN).count() > round
        });
        wait_for_logins(&group, &["new", "app first"], &["old", "app temporary"]);
    }
}

#[test]
fn a_file_that_is_rolled_back_restores_no_password() {
    let mut group = group_with_files();
    group.allow_warning(OVERRIDDEN);
    group.call_ok(0, "ACL SETUSER app resetpass >second");
    group.call_ok(0, "ACL SETUSER former off");
    group.call_ok(0, "ACL SAVE");
    write_users(&group, 0, USERS);
    restart(&mut group, 0);
    group.wait("the warning", |it| it.node(0).log().contains(OVERRIDDEN));
    wait_for_logins(&group, &["app second"], &["app first", "former leaked"]);
}

#[test]
fn a_member_rewrites_a_password_that_it_knows_by_its_hash_so_that_another_can_replace_it() {
    let group = start_group(2, &[]);
    group.call_ok(0, "CONFIG SET requirepass first");
    wait_for_logins(&group, &["first"], &[]);
    assert_eq!(ask(&group, 1, "first", "CONFIG REWRITE"), Value::ok());
    let text = fs::read_to_string(group.dir(1).path("server.conf")).expect("read the file");
    assert!(
        text.contains("requirepass-sha256") && !text.contains("user default"),
        "{text}"
    );
}

#[test]
fn the_steps_of_a_rotation_work_on_any_member() {
    let group = protected_group();
    let set = |node, password, values: &str| {
        let reply = ask(&group, node, password, &format!("CONFIG SET {values}"));
        assert_eq!(reply, Value::ok(), "{values}");
    };
    set(0, "old", "requirepass-accepted new");
    wait_for_logins(&group, &["old", "new"], &[]);
    set(
        1,
        "old",
        "requirepass new requirepass-accepted old masterauth new",
    );
    let list = |node| ask(&group, node, "new", "ACL LIST");
    group.wait("the order of the passwords", |_| list(0) == list(1));
    set(0, "new", "requirepass-accepted ''");
    wait_for_logins(&group, &["new"], &["old"]);
    set(1, "new", "requirepass third");
    wait_for_logins(&group, &["third"], &["old", "new"]);
    wait_until_healthy(&group, "third");
}

#[test]
fn a_tool_can_set_the_same_password_on_each_node_but_no_other() {
    let mut group = start_group(3, &[]);
    group.allow_warning("Cannot replicate from the primary");
    group.call_ok(0, "CONFIG SET requirepass first");
    wait_for_logins(&group, &["first"], &[]);
    group.call_ok(1, "CONFIG SET masterauth first requirepass first");
    for line in [
        "CONFIG SET requirepass other",
        "CONFIG SET hz 20",
        "CONFIG SET hz requirepass",
    ] {
        let reply = group.call(2, line).text().unwrap_or_default();
        assert!(reply.starts_with("NOAUTH"), "{line}: {reply}");
    }
    let info = ask(&group, 2, "first", "INFO stats")
        .text()
        .unwrap_or_default();
    assert!(!info.contains("acl_access_denied_auth:0"), "{info}");
}

#[test]
fn without_a_quorum_a_change_is_refused_with_the_command_for_one_node() {
    let mut pair = start_group(2, &["--user", "former", "on", ">leaked", "+@all"]);
    let primary = with_role(&pair, "master")[0];
    pair.kill(1 - primary);
    let refusal = pair.call(primary, "CONFIG SET requirepass new masterauth new");
    assert!(
        refusal
            .text()
            .is_some_and(|it| it.contains("CLUSTER SETTINGS LOCAL")),
        "{refusal:?}"
    );
    let values = pair.call_ok(primary, "CONFIG GET masterauth").elements();
    assert_eq!(values.expect("a pair")[1], Value::bulk(""));
    pair.call_ok(primary, "CLUSTER SETTINGS LOCAL ACL DELUSER former");
    assert!(!accepts(&pair, primary, "former leaked"));
}

#[test]
fn a_password_from_a_file_is_not_changed_by_a_command() {
    let mut group = Plan::new().mode(ClusterMode::Group).start(1);
    group.kill(0);
    fs::write(group.dir(0).path("password"), "old").expect("write the file");
    group
        .restart_with(0, &["--requirepass-file", "password"])
        .expect("a restart");
    for line in ["CONFIG SET requirepass new", "ACL SETUSER default >new"] {
        let reply = ask(&group, 0, "old", line).text().unwrap_or_default();
        assert!(reply.contains("requirepass-file"), "{line}: {reply}");
    }
}
