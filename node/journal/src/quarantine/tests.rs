//! Tests of the quarantine: files that preserve the end of a node's replication stream if its primary lacks it.

use std::io::ErrorKind;
use std::slice::from_ref;

use super::*;
use crate::journal::Checkpoint;

/// A quarantine in a temporary directory, removed on drop.
struct Fixture {
    parent: PathBuf,
    quarantine: Quarantine,
}

impl Fixture {
    fn new(name: &str) -> Fixture {
        let name = format!("almandine-quarantine-{name}-{}", std::process::id());
        let parent = std::env::temp_dir().join(name);
        fs::create_dir_all(&parent).expect("create directory");
        let quarantine = Quarantine::new(parent.join("quarantine"));
        Fixture { parent, quarantine }
    }

    /// Quarantines `stream`, which starts at offset `from`, reading `step` bytes at a time. `;` stands for CRLF.
    fn save(&self, stream: &str, from: u64, time_ms: u64, step: usize) -> Outcome {
        let stream = stream.replace(';', "\r\n").into_bytes();
        let divergent_range = divergent_range(from, from + stream.len() as u64);
        let checkpoint = Checkpoint {
            offset: from,
            db: Some(0),
        };
        let saved = self.quarantine.save(
            divergent_range,
            Some(checkpoint),
            time_ms,
            &mut AffectedKeys::new(|_| Vec::new()),
            |at, into| {
                let rest = &stream[(at - from) as usize..];
                into.extend_from_slice(&rest[..rest.len().min(step)]);
                Ok(())
            },
        );
        saved.expect("save suffix")
    }

    fn names(&self) -> Vec<String> {
        let entries = fs::read_dir(self.parent.join("quarantine"));
        let entries = entries
            .into_iter()
            .flatten()
            .map(|entry| entry.expect("read directory entry"));
        entries
            .map(|entry| entry.file_name().into_string().expect("file name is UTF-8"))
            .collect()
    }
}

impl Drop for Fixture {
    fn drop(&mut self) {
        // Best effort: a leftover in the temp directory is harmless.
        let _ = fs::remove_dir_all(&self.parent);
    }
}

fn divergent_range(from: u64, to: u64) -> DivergentRange {
    DivergentRange {
        node: "0a".repeat(20),
        replid: Id::new(3),
        from,
        to,
    }
}

const STREAM: &str =
    "*1;$4;PING;*3;$3;SET;$1;a;$2;\r\0;*3;$8;REPLCONF;$6;GETACK;$1;*;*2;$3;DEL;$1;b;";

#[test]
fn saves_writes_verbatim_and_pages_through_them() {
    for step in [1, 7, 1000] {
        let fixture = Fixture::new("kept");
        let Outcome::Saved(saved, 2) = fixture.save(STREAM, 100, 5000, step) else {
            panic!("expected two saved requests");
        };
        let file = fs::read(fixture.quarantine.path(&saved)).expect("read file");
        assert_eq!(
            String::from_utf8_lossy(&file),
            "*3\r\n$3\r\nSET\r\n$1\r\na\r\n$2\r\n\r\0\r\n*2\r\n$3\r\nDEL\r\n$1\r\nb\r\n"
        );
        assert_eq!(saved.bytes, file.len() as u64);
        assert_eq!(
            fixture.quarantine.list().expect("list files"),
            from_ref(&saved)
        );
        let shown = |skipped, count| {
            let requests = fixture.quarantine.requests(&saved, skipped, count);
            let requests = requests.expect("read requests").into_iter();
            let joined = requests.map(|words: Vec<Vec<u8>>| words.join(&b' '));
            joined.collect::<Vec<_>>()
        };
        assert_eq!(shown(0, 10), [b"SET a \r\0".to_vec(), b"DEL b".to_vec()]);
        assert_eq!(shown(1, 10), [b"DEL b".to_vec()]);
        assert_eq!(shown(0, 1), [b"SET a \r\0".to_vec()]);
        assert_eq!(shown(2, 10), Vec::<Vec<u8>>::new());
        assert_eq!(shown(0, 0), Vec::<Vec<u8>>::new());
    }
}

#[test]
fn skips_duplicate_and_keepalive_only_ranges() {
    let fixture = Fixture::new("once");
    let first = fixture.save(STREAM, 100, 5000, 1000);
    let Outcome::Saved(saved, _) = first else {
        panic!("{first:?}");
    };
    assert_eq!(
        fixture.save(STREAM, 100, 6000, 1000),
        Outcome::AlreadySaved(saved.clone())
    );
    assert_eq!(
        fixture.save("*1;$4;ping;", 100, 6000, 1000),
        Outcome::NoWrites
    );
    assert_eq!(fixture.names(), [saved.name()]);
}

#[test]
fn starts_in_the_database_of_the_stream() {
    let (select, write) = ("*2;$6;SELECT;$1;3;", "*2;$3;DEL;$1;b;");
    let lookalike = format!("*3;$3;SET;$1;a;$21;{}", select.replace('3', "5"));
    for (db, before, after, expected) in [
        (
            Some(0),
            format!("{select}{lookalike}"),
            write.to_owned(),
            Some(select),
        ),
        (Some(3), lookalike.clone(), write.to_owned(), Some(select)),
        (Some(0), String::new(), write.to_owned(), Some("")),
        (None, String::new(), format!("{select}{write}"), Some("")),
        (None, lookalike.clone(), write.to_owned(), None),
    ] {
        let fixture = Fixture::new("database");
        let bytes = |text: &str| text.replace(';', "\r\n").into_bytes();
        let stream = bytes(&format!("{before}{after}"));
        let range = divergent_range(bytes(&before).len() as u64, stream.len() as u64);
        let checkpoint = Some(Checkpoint { offset: 0, db });
        let saved = fixture.quarantine.save(
            range,
            checkpoint,
            1,
            &mut AffectedKeys::new(|_| Vec::new()),
            |at, into| {
                into.push(stream[at as usize]);
                Ok(())
            },
        );
        match (saved, expected) {
            (Ok(Outcome::Saved(saved, 1)), Some(prefix)) => {
                let file = fs::read(fixture.quarantine.path(&saved)).expect("read file");
                assert_eq!(file, bytes(&format!("{prefix}{after}")), "{before}");
            }
            (Err(error), None) => assert_eq!(error.kind(), ErrorKind::NotFound),
            other => panic!("{before}: {other:?}"),
        }
    }
}

#[test]
fn read_error_leaves_no_file() {
    let fixture = Fixture::new("broken");
    let lost = |_: u64, _: &mut Vec<u8>| Err(ErrorKind::NotFound.into());
    let error = fixture.quarantine.save(
        divergent_range(1, 9),
        None,
        1,
        &mut AffectedKeys::new(|_| Vec::new()),
        lost,
    );
    assert_eq!(error.expect_err("lost").kind(), ErrorKind::NotFound);
    assert_eq!(fixture.names(), Vec::<String>::new());
}

#[test]
fn saves_unparseable_bytes_verbatim() {
    for step in [1, 1000] {
        for (stream, parsed) in [("*1;$4;PING;*2;$3;", ""), ("*1;$1;a;*2;?;*1;$1;b;", "a")] {
            let fixture = Fixture::new("foreign");
            let Outcome::Saved(saved, requests) = fixture.save(stream, 1, 1, step) else {
                panic!("expected a saved file");
            };
            assert_eq!(requests, 1 + parsed.len() as u64);
            let file = fs::read(fixture.quarantine.path(&saved)).expect("read file");
            let expected = stream.replace("*1;$4;PING;", "").replace(';', "\r\n");
            assert_eq!(String::from_utf8_lossy(&file), expected);
            assert_eq!(saved.bytes, file.len() as u64);
        }
    }
}

#[test]
fn shrink_removes_oldest_and_keeps_newest() {
    let fixture = Fixture::new("bound");
    let files: Vec<QuarantineFile> = [30, 10, 20]
        .into_iter()
        .map(|time| match fixture.save(STREAM, time, time, 1000) {
            Outcome::Saved(saved, _) => saved,
            other => panic!("{other:?}"),
        })
        .collect();
    let [newest, oldest, middle] = &files[..] else {
        panic!("expected three files");
    };
    let size = newest.bytes;
    let shrink = |max_bytes| {
        fixture
            .quarantine
            .shrink(FileFormat::Commands, max_bytes)
            .expect("shrink quarantine")
    };
    assert_eq!(shrink(3 * size), []);
    assert_eq!(shrink(3 * size - 1), from_ref(oldest));
    assert_eq!(shrink(0), from_ref(middle));
    assert_eq!(shrink(0), []);
    assert_eq!(
        fixture.quarantine.list().expect("list files"),
        from_ref(newest)
    );
    fixture.quarantine.remove(newest).expect("remove file");
    assert_eq!(fixture.names(), Vec::<String>::new());
}

#[test]
fn finds_only_canonical_names() {
    let fixture = Fixture::new("names");
    let Outcome::Saved(saved, _) = fixture.save(STREAM, 7, 8, 1000) else {
        panic!("expected a saved file");
    };
    let name = saved.name();
    let find = |name: &str| fixture.quarantine.find(name.as_bytes()).expect("find file");
    assert_eq!(find(&name), Some(saved));
    let outside = fixture.parent.join("outside.resp");
    fs::write(outside, "*1\r\n$4\r\nPING\r\n").expect("write file");
    fs::write(fixture.parent.join("quarantine/notes"), "mine").expect("write file");
    for other in [
        "../outside.resp",
        "notes",
        "",
        ".",
        &format!("../quarantine/{name}"),
        &format!("./{name}"),
        &name.replace("-7-", "-07-"),
        &name.replace("-7-", "-+7-"),
        &name.to_uppercase(),
    ] {
        assert_eq!(find(other), None, "{other}");
    }
    assert_eq!(fixture.quarantine.list().expect("list files").len(), 1);
}

#[test]
fn small_snapshots_do_not_displace_a_large_one() {
    let fixture = Fixture::new("large");
    let quarantine = &fixture.quarantine;
    for (time, (bytes, remaining)) in (0..).zip([
        (5000, vec![5000]),
        (600, vec![5000, 600]),
        (700, vec![5000, 700]),
        (4000, vec![4000]),
    ]) {
        let mut file = quarantine.create().expect("create file");
        file.write(&vec![0; bytes]).expect("write file");
        let range = DivergentRange {
            node: "0".repeat(40),
            replid: Id::new(time),
            from: 0,
            to: 1,
        };
        quarantine
            .commit(file, range, FileFormat::Snapshot, time)
            .expect("commit file");
        quarantine
            .shrink(FileFormat::Snapshot, 1000)
            .expect("shrink quarantine");
        let files = quarantine.list().expect("list files");
        assert_eq!(
            Vec::from_iter(files.iter().map(|file| file.bytes)),
            remaining
        );
    }
}

#[test]
fn a_flush_is_saved_only_among_other_writes() {
    let fixture = Fixture::new("flush");
    let flush = "*2;$6;SELECT;$1;0;*2;$8;FLUSHALL;$5;ASYNC;";
    assert!(matches!(fixture.save(flush, 0, 1, 1000), Outcome::NoWrites));
    assert!(fixture.names().is_empty());
    let outcome = fixture.save(&format!("{flush}{STREAM}"), 0, 2, 1000);
    assert!(matches!(outcome, Outcome::Saved(_, 3)));
}

fn encode(lines: &str) -> String {
    let words = |line: &str| {
        let bulks = line
            .split(' ')
            .map(|word| format!("${};{word};", word.len()));
        format!("*{};{}", line.split(' ').count(), bulks.collect::<String>())
    };
    lines.split(',').map(words).collect()
}

#[test]
fn leaves_out_expiries_evictions_and_migrations_and_lets_stream_entries_get_new_ids() {
    let fixture = Fixture::new("removals");
    let removals = "dEL a,hDEL h f,uNLINK b c,DEL moved,PING ALT1";
    assert_eq!(
        fixture.save(&encode(removals), 100, 1, 9),
        Outcome::NoWrites
    );
    let stream = encode(&format!("{removals},DEL d,XADD s MAXLEN = 5 7-0 f v"));
    let Outcome::Saved(saved, 2) = fixture.save(&stream, 100, 1, 9) else {
        panic!("expected two saved requests");
    };
    let file = fs::read_to_string(fixture.quarantine.path(&saved)).expect("read file");
    assert_eq!(
        file.replace("\r\n", ";"),
        encode("DEL d,ECHO 7-0,XADD s MAXLEN = 5 * f v")
    );
}
