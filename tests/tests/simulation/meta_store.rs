//! The metadata store (Raft log and cluster state) under simulated power loss, `kill -9` and a full disk.
//! `almandine-tests crash-images` and `meta-store-kills` run more rounds.

use std::fs;
use std::path::Path;

use almandine_storage::formats::meta_store::{MetaStore, MetaStoreError};
use almandine_tests::crash_images::{DiskKind, KillsPlan, Plan, Report, kill_repeatedly, run};
use almandine_tests::process::Directory;
use almandine_tests::seed;
use almandine_tests::sys;

const IMAGES: usize = 500;
const KILLS: usize = 40;

fn harness_binary() -> &'static Path {
    Path::new(env!("CARGO_BIN_EXE_almandine-tests"))
}

/// Checks the images (disk contents) that simulated power losses leave.
fn images(seed: u64, disk: DiskKind) -> Report {
    let plan = Plan {
        count: IMAGES,
        seed,
        disk,
        keep: None,
    };
    let report = run(&plan, harness_binary(), |_| {});
    report.unwrap_or_else(|error| panic!("seed {seed}: {error}"))
}

#[test]
#[ignore = "needs strace"]
fn acknowledged_commits_survive_power_loss() {
    let seed = seed();
    let report = images(seed, DiskKind::Reliable);
    assert!(report.failures.is_empty(), "seed {seed}: {report}");
    assert_eq!(report.images, IMAGES);
    // The power losses must have dropped unsynced writes, and some must have preceded the first commit.
    assert!(report.dropped > 1000, "{report}");
    assert!(report.empty > 0, "{report}");
}

/// Shows that the test above can fail.
#[test]
#[ignore = "needs strace"]
fn checker_detects_missing_fsync() {
    let report = images(1, DiskKind::IgnoresFdatasync);
    assert!(report.failures.len() > IMAGES / 10, "{report}");
}

#[test]
fn recovers_after_kill() {
    let plan = KillsPlan {
        times: KILLS,
        seed: seed(),
    };
    let report = kill_repeatedly(&plan, harness_binary());
    let report = report.unwrap_or_else(|error| panic!("seed {}: {error}", plan.seed));
    assert_eq!(report.kills, KILLS);
    assert!(report.acknowledged > 100, "{report}");
}

fn value(number: u64) -> Vec<u8> {
    vec![number as u8; 3000]
}

/// Commits until an error occurs. Returns the number of acknowledged commits and the error.
fn fill(store: &mut MetaStore, from: u64) -> (u64, MetaStoreError) {
    for number in from.. {
        let changes = [
            (number.to_be_bytes().to_vec(), Some(value(number))),
            (b"last".to_vec(), Some(number.to_be_bytes().to_vec())),
        ];
        if let Err(error) = store.commit(&changes) {
            return (number, error);
        }
    }
    unreachable!("the disk must fill up")
}

#[track_caller]
fn check_contents(store: &MetaStore, acknowledged: u64) -> u64 {
    let values = store.load().expect("the metadata store is intact");
    let count = values.len() as u64 - 1;
    assert!(
        count == acknowledged || count == acknowledged + 1,
        "{count} of {acknowledged}"
    );
    for number in 0..count {
        assert_eq!(values[&number.to_be_bytes()[..]], value(number));
    }
    count
}

/// The ballast is a file that reserves disk space and is deleted when the disk is full.
#[test]
#[ignore = "needs root"]
fn full_disk_releases_ballast_and_loses_no_commit() {
    let dir = Directory::new();
    let _volume = sys::Tmpfs::mount(&dir.path(""), 12 << 20);
    let path = dir.path("cluster.db");
    let open = || MetaStore::open_with_reserved_space(&path, 4 << 20);
    let mut store = open().expect("enough free space");
    assert!(store.has_reserved_space());
    let (acknowledged, error) = fill(&mut store, 0);
    assert!(matches!(error, MetaStoreError::Full { .. }), "{error}");
    assert!(
        !store.has_reserved_space(),
        "the ballast must be released first"
    );
    let after = store.commit(&[(b"x".to_vec(), None)]);
    assert!(
        matches!(after, Err(MetaStoreError::Poisoned { .. })),
        "{after:?}"
    );
    drop(store);
    match open() {
        Err(MetaStoreError::Full { .. }) => {}
        Err(error) => panic!("{error}"),
        // If there is just enough space to open the store, it must be intact.
        Ok(store) => assert!(check_contents(&store, acknowledged) >= acknowledged),
    }
    let copy = Directory::new();
    copy_all(&path, &copy.path("cluster.db"));
    let mut store = MetaStore::open_with_reserved_space(&copy.path("cluster.db"), 0)
        .expect("enough free space");
    let count = check_contents(&store, acknowledged);
    store
        .commit(&[(count.to_be_bytes().to_vec(), Some(value(count)))])
        .expect("commits succeed again");
}

fn copy_all(from: &Path, to: &Path) {
    fs::create_dir(to).expect("a new directory");
    for entry in fs::read_dir(from).expect("a directory") {
        let path = entry.expect("an entry").path();
        let to = to.join(path.file_name().expect("a name"));
        match path.is_dir() {
            true => copy_all(&path, &to),
            false => drop(fs::copy(&path, &to).expect("it can be copied")),
        }
    }
}
