//! `almandine standby`, and the other subcommands at a paired site.

use almandine_tests::process::{Directory, Tool};

use super::fixture::{Site, plan};
use crate::fixture::{assert_refused, path, run, wait_for_status, wait_until_healthy};

/// Repeats a subcommand until it prints `text`, because a busy host can interrupt the contact between the sites.
#[track_caller]
fn wait_for_output(site: &Site, line: &str, text: &str) -> String {
    let mut printed = String::new();
    site.wait(line, |_| {
        let output = run(site.port(site.running()[0]), line);
        printed = output.out + &output.err;
        eprintln!("$ {line}\n{printed}");
        printed.contains(text)
    });
    printed
}

#[track_caller]
fn follow(standby: &Site, source: &Site) {
    let line = format!("standby follow --from {}", source.host_port(0));
    wait_for_output(standby, &line, "This site follows");
}

#[test]
fn group_is_followed_switched_and_promoted() {
    let [mut east, west] = [(); 2].map(|()| Site::group(plan(), 1));
    east.write("SET key0 0");
    let reversed = format!("standby follow --from {}", west.host_port(0));
    assert_refused(east.port(0), &reversed, "only an empty deployment");
    follow(&west, &east);
    for role in ["active", "standby"] {
        wait_for_output(&west, "standby switch", "Switched in");
        west.wait_for_role(role);
    }
    wait_for_output(&west, "standby promote --dry-run", "still answers");
    wait_for_status(west.port(0), |it| {
        it["site"]["shards"][0]["lag_seconds"].is_number()
    });

    east.kill_all();
    wait_for_output(&west, "status", "the active site is unreachable");
    wait_for_output(&west, "recover", "almandine standby promote");
    let unconfirmed = wait_for_output(&west, "standby promote", "pass --yes");
    assert!(unconfirmed.contains("MAY BE LOST"), "{unconfirmed}");
    assert_eq!(west.field(0, "site_role"), "standby");
    run(west.port(0), "standby promote --yes").success();
    west.write("SET key1 1");
    west.wait_for_keys(2);
    run(west.port(0), "standby detach --yes").success();
    west.wait_for_role("detached");
}

#[test]
fn subcommands_know_the_role_of_a_cluster() {
    let [east, west] = [(); 2].map(|()| Site::cluster(plan(), 2, 0, 0));
    east.write("SET key0 0");
    follow(&west, &east);
    for (site, role) in [(&east, "active"), (&west, "standby")] {
        let status = wait_until_healthy(site.port(0), 2);
        assert_eq!(status["site"]["role"], role);
        assert_eq!(status["site"]["shards"][1]["link"], "up");
    }
    wait_for_output(&west, "verify", "no difference on 2 replicas");
    wait_for_output(&east, "verify", "at the standby");
    let history = wait_for_output(&west, "history", "became a standby");
    assert_eq!(history.matches("became a standby").count(), 1);
    wait_for_output(&east, "scale --shards 3 --dry-run", "0 spare nodes");
    wait_for_output(&west, "scale --shards 3", "as many shards as its source");
    let primary = Tool::almandine()
        .args([
            "cli",
            "--node",
            &west.host_port(0),
            "--connect-timeout",
            "20",
        ])
        .args(["--primary", "CLUSTER", "MYID"])
        .run(b"");
    assert_eq!(primary.success().trim(), west.id(0));

    let dir = Directory::new();
    let backup = path(&dir, "backup");
    run(west.port(0), &format!("backup {backup}")).success();
    assert_refused(
        west.port(0),
        &format!("restore {backup}"),
        "read-only standby",
    );
}

#[test]
fn source_that_cannot_be_followed_leaves_the_deployment_writable() {
    let site = Site::group(plan(), 1);
    let own = site.host_port(0);
    let with_password = format!("standby follow --from redis://:secret@{own}");
    assert_refused(site.port(0), &with_password, "standby-password");
    wait_for_output(
        &site,
        &format!("standby follow --from {own}"),
        "is not a standby",
    );
    site.write("SET key value");
}
