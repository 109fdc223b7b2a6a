//! The archive and the Debian package that `deploy/package` builds.

use std::path::{Path, PathBuf};

use almandine_tests::process::{Directory, Tool, build, report_if_missing};

/// They keep the mounts and processes of the test away from the host.
const NAMESPACES: [&str; 4] = ["--pid", "--fork", "--kill-child", "--mount-proc"];

fn script(path: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join(path)
}

#[test]
fn package_installs_upgrades_and_purges() {
    let has_tools = ["dpkg", "adduser", "jq", "ip", "redis-cli"]
        .iter()
        .all(|name| Tool::if_installed(name).is_some());
    let unshare = Tool::find("unshare").map(|tool| tool.args(NAMESPACES));
    let unshare = unshare.filter(|tool| tool.clone().args(["true"]).run(b"").succeeded());
    let unshare = report_if_missing(unshare, "permission to create namespaces");
    let Some(unshare) = unshare.filter(|_| has_tools) else {
        return;
    };
    let dir = Directory::new();
    let args = [
        script("data/packages/lifecycle"),
        dir.path(""),
        build::almandine().to_owned(),
    ];
    let run = unshare.args(args).run(b"");
    assert!(run.succeeded(), "{}\n{}", run.out, run.err);
}

#[test]
fn smoke_test_passes_only_for_a_working_binary() {
    let Some(bash) = Tool::if_installed("redis-cli").and(Tool::if_installed("bash")) else {
        return;
    };
    let smoke_test = bash.args([script("../deploy/smoke-test")]);
    smoke_test
        .clone()
        .args([build::almandine()])
        .run(b"")
        .success();
    let run = smoke_test.args(["false"]).run(b"");
    assert!(
        !run.succeeded() && run.err.contains("did not start"),
        "{run:?}"
    );
}
