use std::collections::BTreeMap;
use std::fs;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread;
use std::time::Duration;

use super::*;
use crate::Rng;

/// A temporary directory for a store, removed on drop.
struct TempDir(PathBuf);

impl TempDir {
    fn new() -> TempDir {
        static NUMBER: AtomicU32 = AtomicU32::new(0);
        let number = NUMBER.fetch_add(1, Ordering::Relaxed);
        let name = format!("almandine-meta-store-{}-{number}", std::process::id());
        let temp = TempDir(std::env::temp_dir().join(name));
        fs::create_dir_all(&temp.0).unwrap();
        temp
    }

    fn dir(&self) -> PathBuf {
        self.0.join("cluster.db")
    }

    fn open(&self) -> Result<MetaStore, MetaStoreError> {
        MetaStore::open_with_reserved_space(&self.dir(), 1 << 16)
    }
}

impl Drop for TempDir {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.0);
    }
}

fn change(key: &str, value: &str) -> Change {
    (key.into(), Some(value.into()))
}

#[test]
fn commits_survive_reopen() {
    let temp = TempDir::new();
    let mut store = temp.open().unwrap();
    assert!(store.load().unwrap().is_empty());
    let long = "x".repeat(100_000);
    store
        .commit(&[change("a", "1"), change("b", "2"), change("long", &long)])
        .unwrap();
    store
        .commit(&[
            change("a", ""),
            ("b".into(), None),
            ("never".into(), None),
            change("long", &long[..5000]),
        ])
        .unwrap();
    let expected = BTreeMap::from([
        (b"a".to_vec(), Vec::new()),
        (b"long".to_vec(), long.as_bytes()[..5000].to_vec()),
    ]);
    assert_eq!(store.load().unwrap(), expected);
    drop(store);
    assert_eq!(temp.open().unwrap().load().unwrap(), expected);
}

/// Uses many values that grow and shrink, so that sled splits, merges and moves pages.
#[test]
fn random_changes_match_map() {
    let temp = TempDir::new();
    let mut rng = Rng::new(3);
    let mut expected = BTreeMap::new();
    for _ in 0..6 {
        let mut store = temp.open().unwrap();
        assert_eq!(store.load().unwrap(), expected);
        for _ in 0..20 {
            let changes: Vec<Change> = (0..=rng.below(8))
                .map(|_| {
                    let length = [10, 5_000, 30_000][rng.below(3)];
                    let value = vec![rng.bits() as u8; rng.below(length)];
                    let key = format!("key {}", rng.below(60));
                    (key.into(), (rng.below(4) > 0).then_some(value))
                })
                .collect();
            match rng.below(2) {
                0 => store.commit(&changes).unwrap(),
                _ => changes
                    .chunks(2)
                    .for_each(|some| store.commit_independent(some).unwrap()),
            }
            for (key, value) in changes {
                match value {
                    Some(value) => expected.insert(key, value),
                    None => expected.remove(&key),
                };
            }
        }
        assert_eq!(store.load().unwrap(), expected);
    }
    let blobs = fs::read_dir(temp.dir().join("blobs")).unwrap();
    assert_eq!(
        blobs.count(),
        0,
        "sled never fsyncs blob files, so there must be none"
    );
}

#[test]
fn lock_is_exclusive() {
    let temp = TempDir::new();
    let store = temp.open().unwrap();
    assert!(matches!(temp.open(), Err(MetaStoreError::Locked { .. })));
    let archived = archive(&temp.dir(), "1");
    assert!(matches!(archived, Err(MetaStoreError::Locked { .. })));
    drop(store);
    temp.open().unwrap();
}

#[test]
fn inherited_descriptor_does_not_keep_lock() {
    let temp = TempDir::new();
    let lock = files::lock(&temp.dir()).unwrap();
    let _inherited = lock.0.try_clone().unwrap();
    drop(lock);
    temp.open().unwrap();
}

#[test]
fn inherited_descriptor_does_not_keep_log_lock() {
    let temp = TempDir::new();
    drop(temp.open().unwrap());
    let lock = files::lock_log(&temp.dir()).unwrap();
    let _inherited = lock.0.try_clone().unwrap();
    drop(lock);
    sled::open(temp.dir()).unwrap();
}

#[test]
fn a_locked_log_keeps_sled_out() {
    let temp = TempDir::new();
    drop(temp.open().unwrap());
    let _lock = files::lock_log(&temp.dir()).unwrap();
    assert!(sled::open(temp.dir()).is_err());
}

#[test]
fn closing_waits_until_sled_has_released_its_files() {
    let temp = TempDir::new();
    let store = temp.open().unwrap();
    // Stands in for a background thread of sled that has not finished yet.
    let background = store.store().unwrap().db.clone();
    let (closed, is_closed) = mpsc::channel();
    thread::spawn(move || {
        drop(store);
        closed.send(()).unwrap();
    });
    let early = is_closed.recv_timeout(Duration::from_millis(200));
    assert_eq!(early, Err(RecvTimeoutError::Timeout));
    drop(background);
    is_closed.recv().unwrap();
    sled::open(temp.dir()).unwrap();
}

#[test]
fn archive_preserves_data() {
    let temp = TempDir::new();
    assert_eq!(archive(&temp.dir(), "1").unwrap(), None);
    let mut store = temp.open().unwrap();
    store.commit(&[change("a", "1")]).unwrap();
    drop(store);
    let archived = archive(&temp.dir(), "1").unwrap();
    assert_eq!(archived, Some(temp.0.join("cluster.db.old-1")));
    assert!(temp.open().unwrap().load().unwrap().is_empty());
    let again = archive(&temp.dir(), "1");
    assert!(
        matches!(again, Err(MetaStoreError::Disk { .. })),
        "{again:?}"
    );
    let old = MetaStore::open(&archived.unwrap()).unwrap().load().unwrap();
    assert_eq!(old[&b"a"[..]], b"1");
}

#[test]
fn open_removes_partial_files() {
    let temp = TempDir::new();
    let temporary = temp.0.join("cluster.db.tmp");
    fs::create_dir_all(&temporary).unwrap();
    fs::write(temporary.join("conf"), "half").unwrap();
    temp.open().unwrap().commit(&[change("a", "1")]).unwrap();
    assert!(!temporary.exists());
    let snapshot = temp.dir().join("snap.00000000000000FF.generating");
    fs::write(&snapshot, "half").unwrap();
    assert_eq!(temp.open().unwrap().load().unwrap().len(), 1);
    assert!(!snapshot.exists());
}

#[test]
fn recovers_from_interrupted_replacement() {
    for (renamed, has_partial) in [(true, true), (true, false), (false, true)] {
        let temp = TempDir::new();
        temp.open().unwrap().commit(&[change("a", "1")]).unwrap();
        let sibling = |suffix: &str| temp.0.join(format!("cluster.db.{suffix}"));
        match renamed {
            true => fs::rename(temp.dir(), sibling("last")).unwrap(),
            false => fs::create_dir(sibling("last")).unwrap(),
        }
        if has_partial {
            for suffix in ["tmp", "copy"] {
                fs::create_dir(sibling(suffix)).unwrap();
                fs::write(sibling(suffix).join("db"), "half").unwrap();
            }
        }
        let store = temp.open().unwrap();
        assert_eq!(store.load().unwrap()[&b"a"[..]], b"1");
        for suffix in ["last", "tmp", "copy"] {
            assert!(!sibling(suffix).exists(), "{suffix}");
        }
    }
}

#[test]
fn compaction_bounds_log_size() {
    let temp = TempDir::new();
    let mut store = temp.open().unwrap();
    for number in 0..400u32 {
        let key = format!("key {}", number % 5);
        let changes = [
            (key.into(), Some(vec![number as u8; 20_000])),
            change("number", &number.to_string()),
        ];
        store.commit(&changes).unwrap();
    }
    let length = fs::metadata(temp.dir().join("db")).unwrap().len();
    assert!(length < 3 << 20, "{length}");
    for store in [store.load(), {
        drop(store);
        temp.open().unwrap().load()
    }] {
        let values = store.unwrap();
        assert_eq!(values[&b"number"[..]], b"399");
        assert_eq!(values[&b"key 3"[..]], vec![142; 20_000]);
        assert_eq!(values.len(), 6);
    }
}

/// Writes directly to sled, bypassing the metadata store.
fn tamper(temp: &TempDir, write: impl Fn(&sled::Db)) {
    temp.open().unwrap().commit(&[change("a", "1")]).unwrap();
    let db = sled::open(temp.dir()).unwrap();
    write(&db);
    db.flush().unwrap();
}

#[test]
fn reports_corruption_with_key() {
    let a = b"\0\x01a\0\0\0\0";
    type Tampering<'a> = (&'a dyn Fn(&sled::Db), &'a str);
    let tamperings: [Tampering<'_>; 5] = [
        (&|db| drop(db.insert(a, b"short")), "length mismatch"),
        (
            &|db| drop(db.insert(a, b"\x01\0\0\0\x01\0\0\0\x001")),
            "\"a\"",
        ),
        (&|db| drop(db.insert(b"\0\x01a\0\0\0\x02", b"?")), "missing"),
        (&|db| drop(db.insert(b"foreign", b"?")), "malformed key"),
        (&|db| drop(db.clear()), "format"),
    ];
    for (write, expected) in tamperings {
        let temp = TempDir::new();
        tamper(&temp, write);
        let error = temp.open().expect_err(expected);
        assert!(matches!(error, MetaStoreError::Corrupt { .. }), "{error}");
        assert!(error.to_string().contains(expected), "{error}");
    }
}

/// After bit flips in sled's files, the store either fails to open or holds the state of some commit.
#[test]
fn bit_rot_yields_error_or_earlier_state() {
    let mut rng = Rng::new(11);
    let template = TempDir::new();
    let mut store = template.open().unwrap();
    let mut states = vec![BTreeMap::new()];
    for number in 0..20 {
        let (key, value) = (format!("k{}", number % 7), format!("{number}"));
        let mut next = states[number].clone();
        next.insert(key.clone().into_bytes(), value.clone().into_bytes());
        states.push(next);
        store.commit(&[change(&key, &value)]).unwrap();
    }
    drop(store);
    let mut refused = 0;
    for _ in 0..60 {
        let temp = TempDir::new();
        fs::create_dir_all(temp.dir().join("blobs")).unwrap();
        let mut files = Vec::new();
        for entry in fs::read_dir(template.dir()).unwrap() {
            let path = entry.unwrap().path();
            if path.is_file() {
                let copy = temp.dir().join(path.file_name().unwrap());
                fs::copy(&path, &copy).unwrap();
                files.push(copy);
            }
        }
        files.sort();
        let file = &files[rng.below(files.len())];
        let mut bytes = fs::read(file).unwrap();
        let used = bytes.len() - bytes.iter().rev().take_while(|byte| **byte == 0).count();
        for _ in 0..=rng.below(3) {
            bytes[rng.below(used)] ^= 1 << rng.below(8);
        }
        fs::write(file, &bytes).unwrap();
        match temp.open() {
            Ok(store) => assert!(states.contains(&store.load().unwrap())),
            Err(MetaStoreError::Locked { path }) => panic!("{}", path.display()),
            Err(_) => {
                refused += 1;
                assert_eq!(
                    fs::read(file).unwrap(),
                    bytes,
                    "corrupt files must be left untouched"
                );
            }
        }
    }
    assert!(refused > 0);
}

#[test]
fn export_replaces_file() {
    let temp = TempDir::new();
    let path = temp.0.join("nodes.conf");
    crate::formats::disk::replace_file(&path, &[b"one\n"]).unwrap();
    crate::formats::disk::replace_file(&path, &[b"two\n"]).unwrap();
    assert_eq!(fs::read_to_string(&path).unwrap(), "two\n");
    assert_eq!(fs::read_dir(&temp.0).unwrap().count(), 1);
}

fn compressed_size(bytes: &[u8]) -> usize {
    zstd::bulk::compress(bytes, 3).unwrap().len()
}

#[test]
fn reserved_space_can_be_neither_compressed_nor_deduplicated() {
    let reserves = [TempDir::new(), TempDir::new()].map(|temp| {
        MetaStore::open_with_reserved_space(&temp.dir(), 200_001).unwrap();
        fs::read(temp.0.join("cluster.db.ballast")).unwrap()
    });
    let both = reserves.concat();
    assert_eq!(both.len(), 400_002);
    assert!(compressed_size(&both) >= both.len());
}

#[test]
fn reserved_space_of_zeros_is_replaced_once() {
    let temp = TempDir::new();
    let path = temp.0.join("cluster.db.ballast");
    fs::write(&path, vec![0; 1 << 16]).unwrap();
    temp.open().unwrap();
    let replaced = fs::read(&path).unwrap();
    assert!(compressed_size(&replaced) >= 1 << 16);
    assert!(!temp.0.join("cluster.db.new.ballast").exists());
    temp.open().unwrap();
    assert!(fs::read(&path).unwrap() == replaced);
}
