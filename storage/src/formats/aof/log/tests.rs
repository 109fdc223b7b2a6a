//! Tests the AOF directory under power loss and disk errors. An "increment" is an incremental AOF file.

use std::io::Read;

use super::super::checksums::{Scan, Verdict};
use super::super::padding::unpadded_length;
use super::super::read::{RequestReader, Tail};
use super::append::WRITE_CHUNK;
use super::*;
use crate::Rng;
use crate::formats::disk::CrashDisk;

const DIR: &str = "/data/appendonlydir";
const NAME: &str = "appendonly.aof";

/// Models the dataset as a list of numbers, stored as lines in the base and as requests in increments.
struct Model {
    log: Log<CrashDisk>,
    numbers: Vec<u64>,
    synced: usize,
}

fn request(number: u64) -> Vec<u8> {
    let text = number.to_string();
    format!("*1\r\n${}\r\n{text}\r\n", text.len()).into_bytes()
}

/// Loads the AOF from `disk` as a node does at startup.
fn recover(disk: &CrashDisk) -> (Vec<u64>, Log<CrashDisk>) {
    let manifest = Log::find(disk, Path::new(DIR), NAME).expect("valid AOF directory");
    let mut numbers = Vec::new();
    if let Some(manifest) = &manifest {
        let path = |segment: &Segment| Path::new(DIR).join(&segment.file);
        if let Some(base) = &manifest.base {
            let mut text = String::new();
            let mut file = disk.read(&path(base)).expect("the base");
            file.read_to_string(&mut text).expect("text");
            numbers.extend(
                text.lines()
                    .map(|line| line.parse::<u64>().expect("a number")),
            );
        }
        for (i, segment) in manifest.increments.iter().enumerate() {
            let is_last = i + 1 == manifest.increments.len();
            let length = unpadded_length(disk, &path(segment)).expect("an increment");
            let open = || Ok(disk.read(&path(segment))?.take(length));
            let (scan, verdict) = Scan::of(open).expect("an increment");
            assert_ne!(verdict, Verdict::Damaged);
            if verdict == Verdict::Holes {
                assert!(is_last, "only the last file may have holes");
                disk.truncate(&path(segment), scan.verified_len())
                    .expect("truncate holes");
            }
            let mut requests = RequestReader::new(open().expect("an increment"), 0);
            let tail = loop {
                match requests
                    .next_command_or_transaction()
                    .expect("valid increment")
                {
                    Ok(commands) => {
                        let text = std::str::from_utf8(commands.bytes()).expect("digits");
                        numbers.push(text.parse().expect("a number"));
                    }
                    Err(tail) => break tail,
                }
            };
            if let Tail::Torn { valid_len, .. } = tail {
                assert!(is_last, "only the end of the last file may be torn");
                disk.truncate(&path(segment), valid_len)
                    .expect("truncate torn tail");
            }
        }
    }
    let mut log = Log::open(
        disk,
        Path::new(DIR),
        NAME,
        manifest,
        StartPosition::default(),
    )
    .expect("open AOF");
    log.prepare().expect("prepare AOF");
    (numbers, log)
}

impl Model {
    fn new(disk: &CrashDisk) -> Model {
        let (numbers, log) = recover(disk);
        let synced = numbers.len();
        Model {
            log,
            numbers,
            synced,
        }
    }

    /// Appends one batch and pads the file, as a node does before each fsync. Some of the requests span sectors.
    fn append_and_pad(&mut self, rng: &mut Rng) {
        let mut batch = Vec::new();
        for _ in 0..=rng.below(4) {
            let number = self.numbers.len() as u64;
            let width = [20, 20, 20, 20 + rng.below(1500)][rng.below(4)];
            batch.extend(format!("*1\r\n${width}\r\n{number:0width$}\r\n").bytes());
            self.numbers.push(number);
        }
        let result = self.log.append(&batch).expect("no fatal append error");
        result.expect("disk has space");
        self.log.pad(batch.len()).expect("no fatal error");
    }

    fn padding(&self, disk: &CrashDisk) -> u64 {
        disk.length(&self.log.path()).expect("an increment") - self.log.current.length
    }

    /// Returns a model whose increment has padding.
    fn padded(disk: &CrashDisk, rng: &mut Rng) -> Model {
        let mut model = Model::new(disk);
        while model.padding(disk) == 0 {
            model.append_and_pad(rng);
        }
        model
    }

    fn begin_rewrite(&mut self) -> Result<Rewrite, LogError> {
        let offset = self.log.end_offset().expect("increments have offsets");
        self.log
            .begin_rewrite(StartPosition { offset, db: 0 }, BaseFormat::Rdb)
    }

    fn rewrite(&mut self, disk: &CrashDisk, finish: bool) {
        let rewrite = self.begin_rewrite().expect("start rewrite");
        self.synced = self.numbers.len();
        let file = disk.create(&rewrite.temporary).expect("a file");
        for number in &self.numbers {
            file.write_all(format!("{number}\n").as_bytes())
                .expect("written");
        }
        if finish {
            file.sync().expect("synced");
            self.log.finish_rewrite(&rewrite).expect("finish rewrite");
            self.log.remove_history().expect("removed");
        }
    }
}

#[test]
fn synced_writes_survive_repeated_power_loss() {
    for seed in 0..400 {
        let mut rng = Rng::new(seed);
        let mut disk = CrashDisk::default();
        let mut next = 0;
        for restart in 0..4 {
            let mut model = Model::new(&disk);
            for _ in 0..rng.below(60) {
                match rng.below(12) {
                    0 => {
                        model.log.sync().expect("synced");
                        model.synced = model.numbers.len();
                    }
                    1 => {
                        let finish = rng.below(2) == 0;
                        model.rewrite(&disk, finish);
                    }
                    _ => {
                        next += 1;
                        let result = model
                            .log
                            .append(&request(next))
                            .expect("no fatal append error");
                        result.expect("disk has space");
                        model.numbers.push(next);
                    }
                }
            }
            disk = disk.after_power_loss(&mut rng);
            let (found, _) = recover(&disk);
            assert!(
                found.len() >= model.synced,
                "seed {seed}, restart {restart}"
            );
            assert_eq!(
                found,
                model.numbers[..found.len()],
                "seed {seed}, restart {restart}"
            );
        }
    }
}

#[test]
fn a_power_loss_during_a_write_over_padding_leaves_a_prefix() {
    for seed in 0..60 {
        let (mut rng, mut disk) = (Rng::new(seed), CrashDisk::default());
        for _ in 0..3 {
            let mut model = Model::padded(&disk, &mut rng);
            for _ in 0..rng.below(20) {
                model.log.sync().expect("synced");
                model.synced = model.numbers.len();
                model.append_and_pad(&mut rng);
            }
            for _ in 0..5 {
                let (found, _) = recover(&disk.after_power_loss(&mut rng));
                assert!(found.len() >= model.synced, "seed {seed}");
                assert_eq!(found, model.numbers[..found.len()], "seed {seed}");
            }
            disk = disk.after_power_loss(&mut rng);
        }
    }
}

#[test]
fn only_the_file_of_a_running_node_has_padding() {
    let (mut rng, disk) = (Rng::new(1), CrashDisk::default());
    let killed = Model::padded(&disk, &mut rng);
    let restarted = Model::new(&disk);
    assert_eq!(restarted.numbers, killed.numbers);
    assert_eq!(restarted.padding(&disk), 0);

    let mut model = Model::padded(&disk, &mut rng);
    let (path, size) = (model.log.path(), model.log.size());
    let offset = model.log.end_offset().expect("increments have offsets");
    let closed = model.log.close(StartPosition { offset, db: 0 });
    closed.expect("disk has space");
    let disk = disk.after_power_loss(&mut rng);
    assert_eq!(disk.length(&path).expect("an increment"), size);
}

#[test]
fn a_volume_without_room_for_padding_still_takes_appends() {
    let (mut rng, disk) = (Rng::new(1), CrashDisk::default());
    let mut model = Model::padded(&disk, &mut rng);
    model.log.finish_file().expect("synced");
    disk.set_free_space(Some(100));
    model.log.pad(10).expect("no fatal error");
    assert_eq!(model.padding(&disk), 0);
    disk.set_free_space(None);
    model.append_and_pad(&mut rng);
    assert_eq!(recover(&disk).0, model.numbers);
}

#[test]
fn full_disk_rejects_append_and_keeps_data() {
    let disk = CrashDisk::default();
    let mut model = Model::new(&disk);
    let result = model
        .log
        .append(&request(1))
        .expect("no fatal append error");
    result.expect("disk has space");
    disk.set_free_space(Some(3));
    let refused = model
        .log
        .append(&request(2))
        .expect("no fatal append error");
    let full = refused.expect_err("full");
    assert_eq!(full.error.kind(), io::ErrorKind::StorageFull);
    assert_eq!(full.appended, 0);
    disk.set_free_space(None);
    let result = model
        .log
        .append(&request(3))
        .expect("no fatal append error");
    result.expect("disk has space");
    assert_eq!(recover(&disk).0, [1, 3]);
}

#[test]
fn partial_append_can_be_resumed() {
    let disk = CrashDisk::default();
    let mut model = Model::new(&disk);
    let numbers: Vec<u64> = (1..200_000).collect();
    let bytes = numbers.iter().copied().flat_map(request);
    let bytes: Vec<u8> = bytes.collect();
    assert!(bytes.len() > 2 * WRITE_CHUNK);
    disk.set_free_space(Some(bytes.len() as u64 / 2));
    let refused = model.log.append(&bytes).expect("no fatal append error");
    let full = refused.expect_err("full");
    assert_eq!(full.appended, bytes.len() / 2 / WRITE_CHUNK * WRITE_CHUNK);
    assert_eq!(model.log.size(), full.appended as u64);
    disk.set_free_space(None);
    let result = model
        .log
        .append(&bytes[full.appended..])
        .expect("no fatal append error");
    result.expect("disk has space");
    assert_eq!(recover(&disk).0, numbers);
}

#[test]
fn rewrite_on_full_disk_changes_nothing() {
    let disk = CrashDisk::default();
    let mut model = Model::new(&disk);
    let append = |number, log: &mut Log<CrashDisk>| {
        let result = log.append(&request(number)).expect("no fatal append error");
        result.expect("disk has space");
        log.sync().expect("synced");
    };
    append(1, &mut model.log);
    disk.set_free_space(Some(0));
    let refused = model.begin_rewrite();
    assert!(!refused.expect_err("no space for the manifest").is_fatal());
    disk.set_free_space(None);
    append(2, &mut model.log);
    assert_eq!(recover(&disk).0, [1, 2]);

    let rewrite = model.begin_rewrite().expect("start rewrite");
    let file = disk.create(&rewrite.temporary).expect("a file");
    file.write_all(b"1\n2\n").expect("written");
    file.sync().expect("synced");
    disk.set_free_space(Some(0));
    let refused = model.log.finish_rewrite(&rewrite);
    assert!(!refused.expect_err("no space for the manifest").is_fatal());
    assert!(!disk.exists(&rewrite.temporary));
    assert!(!disk.exists(&Path::new(DIR).join("appendonly.aof.1.base.rdb")));
    disk.set_free_space(None);
    append(3, &mut model.log);
    assert_eq!(recover(&disk).0, [1, 2, 3]);
    model.numbers = vec![1, 2, 3];
    model.rewrite(&disk, true);
    assert_eq!(recover(&disk).0, [1, 2, 3]);

    disk.set_sync_fails(true);
    let failed = model.begin_rewrite();
    assert!(failed.expect_err("fsync fails").is_fatal());
}

#[test]
fn reports_fsync_failure() {
    let disk = CrashDisk::default();
    let mut model = Model::new(&disk);
    let result = model
        .log
        .append(&request(1))
        .expect("no fatal append error");
    result.expect("disk has space");
    disk.set_sync_fails(true);
    let error = model.log.sync().expect_err("fsync fails");
    assert!(error.to_string().starts_with("cannot sync"), "{error}");
}

#[test]
fn reports_missing_file() {
    let disk = CrashDisk::default();
    drop(Model::new(&disk));
    let file = Path::new(DIR).join("appendonly.aof.1.incr.aof");
    disk.remove(&file).expect("remove file");
    let error = Log::find(&disk, Path::new(DIR), NAME).expect_err("missing");
    let text = format!(
        "{} is listed in the AOF manifest but does not exist",
        file.display()
    );
    assert_eq!(error.to_string(), text);
}

#[test]
fn rewrite_leaves_one_base_and_one_increment() {
    let disk = CrashDisk::default();
    let mut model = Model::new(&disk);
    for number in 1..=5 {
        let result = model
            .log
            .append(&request(number))
            .expect("no fatal append error");
        result.expect("disk has space");
        model.numbers.push(number);
    }
    model.rewrite(&disk, true);
    assert_eq!(
        model.log.manifest().to_text(),
        "file appendonly.aof.1.base.rdb seq 1 type b\n\
         file appendonly.aof.2.incr.aof seq 2 type i startoffset 55 checksums crc32c\n\
         #behind\n"
    );
    assert_eq!(model.log.size(), 10);
    assert!(!disk.exists(&Path::new(DIR).join("appendonly.aof.1.incr.aof")));
    assert_eq!(recover(&disk).0, [1, 2, 3, 4, 5]);
}

#[test]
fn fresh_aof_stays_unlisted_until_it_has_a_base() {
    let (disk, dir) = (CrashDisk::default(), Path::new(DIR));
    let (_, mut old) = recover(&disk);
    old.append(&request(1)).expect("open").expect("space");
    old.sync().expect("synced");
    let start = StartPosition { offset: 90, db: 0 };
    let fresh = Log::start_fresh(&disk, dir, NAME, start, BaseFormat::Rdb);
    let (mut log, _) = fresh.expect("a new AOF");
    let id_span = crate::formats::aof::IdSpan {
        id: "a".into(),
        end: None,
    };
    log.set_id_spans(vec![id_span]).expect("recorded");
    log.remove_history().expect("nothing to remove");
    log.append(&request(2)).expect("open").expect("space");
    assert_eq!(recover(&disk).0, [1]);
}

#[test]
fn opening_makes_the_loaded_writes_durable() {
    for seed in 0..50 {
        let disk = CrashDisk::default();
        let (_, mut killed) = recover(&disk);
        killed.append(&request(1)).expect("open").expect("space");
        assert_eq!(recover(&disk).0, [1]);
        let disk = disk.after_power_loss(&mut Rng::new(seed));
        assert_eq!(recover(&disk).0, [1], "seed {seed}");
    }
}

#[test]
fn a_closed_aof_continues_in_its_last_file() {
    let (disk, dir) = (CrashDisk::default(), Path::new(DIR));
    let (_, mut log) = recover(&disk);
    log.append(&request(1)).expect("open").expect("space");
    let end = StartPosition { offset: 11, db: 3 };
    log.close(end).expect("closed");
    let mut manifest = Log::find(&disk, dir, NAME)
        .expect("valid")
        .expect("a manifest");
    assert_eq!(Log::take_end_marker(&disk, dir, &mut manifest), Some(11));
    let mut log = Log::open(&disk, dir, NAME, Some(manifest), end).expect("open AOF");
    disk.set_free_space(Some(0));
    assert!(!log.prepare().expect_err("no space").is_fatal());
    disk.set_free_space(None);
    log.prepare().expect("prepare AOF");
    log.append(&request(2)).expect("open").expect("space");
    let (numbers, log) = recover(&disk);
    assert_eq!((numbers, log.end_offset()), (vec![1, 2], Some(22)));
    assert_eq!(log.manifest().increments.len(), 1);
}

#[test]
fn after_a_failed_fsync_only_writing_again_makes_the_aof_durable() {
    let disk = CrashDisk::default();
    let (_, mut log) = recover(&disk);
    log.append(&request(1)).expect("open").expect("space");
    let attempt = log.syncer();
    assert!(log.retry_sync(&attempt));
    log.sync().expect_err("a second fsync would skip the pages");
    log.prepare().expect("prepare AOF");
    assert!(!log.retry_sync(&attempt), "the bytes count as durable");
    assert_eq!(recover(&disk.after_power_loss(&mut Rng::new(1))).0, [1]);
}
