//! What an operator is told after a common mistake.

use std::fs;

use almandine_tests::cluster::{ClusterMode, Plan};
use almandine_tests::process::{Directory, Tool};
use almandine_tests::resp::info_field;

use crate::fixture::{call, join, path, port, start_node, wait_for_status};

#[test]
fn check_shows_the_right_form() {
    let dir = Directory::new();
    for (name, text, advice) in [
        (
            "a.conf",
            "bind 127.0.0.1 # local",
            "comments on separate lines",
        ),
        ("a.conf", "maxmemory 512Mi", "such as 1536mb"),
        (
            "a.conf",
            "maxmemory 1gb # cache",
            "comments on separate lines",
        ),
        ("a.acl", "user a on @read", "rule 2, a category"),
        ("a.acl", "user a on s3cret", "starts with '>'"),
        ("a.acl", "user a on # app", "comments on separate lines"),
        ("a.acl", "user a on >s3cret\u{a0}~*", "no-break space"),
    ] {
        fs::write(dir.path(name), text).expect("write the file");
        let output = format!(
            "{:?}",
            Tool::almandine()
                .args(["check", &path(&dir, name)])
                .run(b"")
        );
        assert!(
            output.contains(advice) && !output.contains("s3cret"),
            "{text}: {output}"
        );
    }
}

#[test]
fn status_names_what_a_new_deployment_waits_for() {
    let has =
        |text: String| move |it: &serde_json::Value| it["summary"].to_string().contains(&text);
    let cluster = Plan::new().args(&["--cluster-primaries", "2"]).start(1);
    wait_for_status(cluster.port(0), has("waiting for 3 more nodes".to_owned()));
    let mut group = Plan::new().mode(ClusterMode::Group).start(1);
    group.kill(0);
    for text in ["Cannot reach a seed", "little or no room"] {
        group.allow_warning(text);
    }
    let node = join(&mut group, 0, &["--maxmemory", "1mb"]);
    wait_for_status(
        group.port(node),
        has(format!("these seeds: {}", group.host_port(0))),
    );
    assert!(group.node(node).log().contains("little or no room"));
}

#[test]
fn the_binary_info_status_and_the_changelog_agree_on_the_version() {
    const VERSION: &str = env!("CARGO_PKG_VERSION");
    let node = start_node(&[]);
    let info = call(&node, &["INFO"]).text().unwrap_or_default();
    let commit = info_field(&info, "redis_git_sha1").unwrap_or_default();
    assert_eq!(
        Tool::almandine().args(["--version"]).run(b"").success(),
        format!("almandine {VERSION} ({commit})\n")
    );
    wait_for_status(port(&node), |it| it["nodes"][0]["version"] == VERSION);
    assert!(
        std::fs::read_to_string("../CHANGELOG.md")
            .is_ok_and(|it| it.contains(&format!("\n## {VERSION}\n")))
    );
}
