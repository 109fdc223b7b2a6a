//! Members on btrfs, whose quotas and compression hide how much can still be written.

use std::fs::{self, File};
use std::path::PathBuf;

use almandine_platform::fs::is_volume_full;
use almandine_storage::formats::disk::write_incompressible;
use almandine_tests::process::{Directory, Server, ServerBuilder, ServerProcess, Tool, wait_until};

use crate::fixture::{TIMEOUT, exit_code, path, run};

fn tool(name: &'static str, args: &[&str]) {
    let tool = Tool::named(name).args(args.iter().copied());
    tool.run(b"").success();
}

/// A compressing btrfs with a quota of 40 MiB, which is unmounted on drop.
struct Volume {
    mount_point: String,
    _image: Directory,
}

impl Volume {
    fn mount(dir: &Directory) -> Volume {
        let image = Directory::new();
        let (file, mount_point) = (path(&image, "image"), path(dir, ""));
        File::create(&file).unwrap().set_len(400 << 20).unwrap();
        tool("mkfs.btrfs", &["-q", &file]);
        tool("mount", &["-o", "loop,compress=zstd", &file, &mount_point]);
        let volume = Volume {
            mount_point,
            _image: image,
        };
        tool("btrfs", &["quota", "enable", &volume.mount_point]);
        tool("btrfs", &["quota", "rescan", "-w", &volume.mount_point]);
        tool("btrfs", &["qgroup", "limit", "40M", &volume.mount_point]);
        volume
    }

    /// Writes to a file until the quota stops it, and returns its path.
    fn fill(&self) -> PathBuf {
        let filler = PathBuf::from(&self.mount_point).join("filler");
        let mut file = File::create(&filler).unwrap();
        let error = write_incompressible(&mut file, u64::MAX).unwrap_err();
        assert!(is_volume_full(&error), "{error}");
        tool("btrfs", &["filesystem", "sync", &self.mount_point]);
        filler
    }
}

impl Drop for Volume {
    fn drop(&mut self) {
        // Best-effort cleanup.
        Tool::named("umount").args([&self.mount_point]).run(b"");
    }
}

fn start_member(dir: &Directory) -> ServerProcess {
    // It has no AOF, with which it would reply MISCONF to the PING that awaits its restart.
    let args = ["--replication-group", "main"];
    let builder = ServerBuilder::new(Server::Almandine).dir(dir).args(args);
    let node = builder.run().unwrap_or_else(|error| panic!("{error}"));
    run(node.address().port(), "status --wait 60").success();
    node
}

#[test]
#[ignore = "needs root, btrfs and btrfs-progs"]
fn status_reports_an_exceeded_quota_and_no_free_space() {
    let dir = Directory::new();
    let volume = Volume::mount(&dir);
    let node = start_member(&dir);
    let filler = volume.fill();
    let status = run(node.address().port(), "status");
    assert_ne!(exit_code(&status), Some(0), "{status:?}");
    for text in ["Disk quota exceeded", "Least disk space: 0 B free"] {
        assert!(status.out.contains(text), "{status:?}");
    }
    fs::remove_file(filler).unwrap();
    run(node.address().port(), "status --wait 60").success();
}

#[test]
#[ignore = "needs root, btrfs and btrfs-progs"]
fn a_member_restarts_on_a_compressing_volume_that_has_exceeded_its_quota() {
    let dir = Directory::new();
    let volume = Volume::mount(&dir);
    let mut node = start_member(&dir);
    for request in ["SET k v", "SAVE"] {
        assert!(!node.client().line(request).unwrap().is_error());
    }
    node.kill();
    let filler = volume.fill();
    node.restart(&[]);
    let role = || node.client().line("INFO replication").unwrap().text();
    let is_primary = || role().is_some_and(|it| it.contains("role:master"));
    assert!(wait_until(TIMEOUT, is_primary), "{}", node.log());
    fs::remove_file(filler).unwrap();
    run(node.address().port(), "status --wait 60").success();
    let reads = || node.client().line("GET k").ok().and_then(|it| it.text());
    let has_key = wait_until(TIMEOUT, || reads().is_some_and(|it| it == "v"));
    assert!(has_key, "{}", node.log());
}
