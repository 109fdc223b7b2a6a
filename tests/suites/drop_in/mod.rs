//! The drop-in image, and the binary under the names of Redis's programs.

mod client;
mod nodes_conf;
mod server;

use std::path::{Path, PathBuf};

use almandine_tests::process::{Directory, Tool, build};

/// Creates a symbolic link to the binary.
pub(crate) fn link(dir: &Directory, name: &str) -> PathBuf {
    let path = dir.path(name);
    std::os::unix::fs::symlink(build::almandine().canonicalize().unwrap(), &path).unwrap();
    path
}

#[test]
#[ignore = "needs root, overlayfs, ip, redis-server and redis-cli"]
fn the_image_runs_the_compose_services_of_popular_applications() {
    let unshare = Tool::unshare(&["--net", "--pid", "--fork", "--kill-child", "--mount-proc"]);
    let dir = Directory::new();
    let script = Path::new(almandine_tests::DIR).join("data/drop_in/containers");
    let run = unshare
        .args([script, dir.path(""), build::almandine().to_owned()])
        .run(b"");
    assert!(run.succeeded(), "{}\n{}", run.out, run.err);
}
