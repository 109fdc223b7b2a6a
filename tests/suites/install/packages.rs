//! The archive and the Debian package that `deploy/package` builds.

use std::path::{Path, PathBuf};

use almandine_tests::process::{Directory, Tool, build};

/// They keep the mounts and processes of the test away from the host.
const NAMESPACES: [&str; 4] = ["--pid", "--fork", "--kill-child", "--mount-proc"];

fn script(path: &str) -> PathBuf {
    Path::new(almandine_tests::DIR).join(path)
}

#[test]
#[ignore = "needs root, dpkg, jq, ip and redis-cli"]
fn package_installs_upgrades_and_purges() {
    let unshare = Tool::unshare(&NAMESPACES);
    for name in ["dpkg", "adduser", "jq", "ip", "redis-cli"] {
        Tool::named(name);
    }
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
#[ignore = "needs redis-cli"]
fn smoke_test_passes_only_for_a_working_binary() {
    Tool::named("redis-cli");
    let bash = Tool::named("bash");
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
