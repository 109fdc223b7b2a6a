//! Tests of key extraction with the table's key specs.

use almandine_catalog::keys::{InvalidKeyArgs, for_each};
use almandine_catalog::{Args, Flags, KeyFlags, KeySpec};
use almandine_protocol::Span;

use crate::commands::{Command, Run, table};

const ACCESS: KeyFlags = KeyFlags::RO_ACCESS;

/// The keys of `line` as `name:flags name:flags`, or `unclear` if they cannot be extracted.
fn keys_as(command: &Command, line: &str) -> String {
    let mut buffer = String::new();
    let mut spans = Vec::new();
    for word in line.split(' ') {
        let start = buffer.len() as u32;
        buffer.push_str(word.trim_matches('"'));
        let end = buffer.len() as u32;
        spans.push(Span { start, end });
    }
    let args = Args::new(buffer.as_bytes(), &spans);
    let mut found = Vec::new();
    let result = for_each(command, args, |key| {
        let name = String::from_utf8_lossy(args.at(key.at)).into_owned();
        let flags: Vec<_> = key.flags.iter_names().map(|(name, _)| name).collect();
        found.push(format!("{name}:{}", flags.join("+")));
    });
    match result {
        Ok(()) => found.join(" "),
        Err(InvalidKeyArgs) => {
            assert!(
                found.is_empty(),
                "keys were reported although extraction failed"
            );
            "unclear".into()
        }
    }
}

fn keys(line: &str) -> String {
    let name = line.split(' ').next().unwrap_or_default();
    let id = table::index()
        .find(name.as_bytes())
        .expect("command should be in the table");
    let sub = line.split(' ').nth(1).unwrap_or_default();
    let id = table::index()
        .find_subcommand(id, sub.as_bytes())
        .unwrap_or(id);
    keys_as(table::entry(id), line)
}

fn fake_command(name: &'static str, keys: &'static [KeySpec], flags: Flags) -> Command {
    Command {
        name,
        arity: -2,
        flags,
        keys,
        run: Run::Keyspace(|_| Ok(())),
        ..Command::DEFAULTS
    }
}

#[test]
fn ranges_follow_key_spec() {
    assert_eq!(keys("GET k"), "k:RO+ACCESS");
    assert_eq!(keys("MGET a b c"), "a:RO+ACCESS b:RO+ACCESS c:RO+ACCESS");
    assert_eq!(keys("MSET a 1 b 2"), "a:OW+UPDATE b:OW+UPDATE");
    let take = "RW+ACCESS+DELETE";
    assert_eq!(keys("BLPOP a b 0"), format!("a:{take} b:{take}"));
    assert_eq!(keys("COPY a b"), "a:RO+ACCESS b:OW+UPDATE");
    assert_eq!(keys("OBJECT freq k"), "k:RO");
    assert_eq!(keys("PING x"), "");
    assert_eq!(keys("SPUBLISH ch message"), "");
}

#[test]
fn numkeys_must_be_valid() {
    assert_eq!(
        keys("ZUNIONSTORE d 2 a b WEIGHTS 1 2"),
        "d:OW+UPDATE a:RO+ACCESS b:RO+ACCESS"
    );
    assert_eq!(keys("PFMERGE d"), "d:RW+ACCESS+INSERT");
    for line in [
        "ZUNION 0 a",
        "ZUNION 3 a b",
        "ZUNION -1 a b",
        "ZUNION x a b",
        "ZUNION 9223372036854775807 a b",
        "ZUNIONSTORE d 3 a",
    ] {
        assert_eq!(keys(line), "unclear", "{line}");
    }
}

#[test]
fn set_and_sort_keys_depend_on_options() {
    assert_eq!(keys("SET k v"), "k:OW+UPDATE");
    assert_eq!(keys("SET k get"), "k:OW+UPDATE");
    assert_eq!(keys("SET k v EX 5 gEt"), "k:RW+ACCESS+UPDATE");
    assert_eq!(keys("SORT k BY store GET store"), "k:RO+ACCESS");
    assert_eq!(
        keys("SORT k LIMIT store x STORE c STORE d"),
        "k:RO+ACCESS d:OW+UPDATE"
    );
    assert_eq!(keys("SORT k STORE"), "k:RO+ACCESS");
    assert_eq!(keys("SORT_RO k BY store x"), "k:RO+ACCESS");
}

#[test]
fn migrate_uses_key_or_keys_option() {
    let take = "RW+ACCESS+DELETE";
    assert_eq!(keys("MIGRATE h 1 k 0 10"), format!("k:{take}"));
    assert_eq!(
        keys("MIGRATE h 1 \"\" 0 10 AUTH keys KEYS a b"),
        format!("a:{take} b:{take}")
    );
    assert_eq!(
        keys("MIGRATE h 1 \"\" 0 10 AUTH2 keys keys KEYS a"),
        format!("a:{take}")
    );
    assert_eq!(keys("MIGRATE h 1 x 0 10 KEYS a"), "unclear");
    assert_eq!(keys("MIGRATE h 1 \"\" 0 10 KEYS"), "unclear");
}

#[test]
fn georadius_and_bitfield_keys_depend_on_options() {
    assert_eq!(
        keys("GEORADIUS k 1 1 1 m STORE d STOREDIST e"),
        "k:RO+ACCESS e:OW+UPDATE"
    );
    assert_eq!(keys("BITFIELD k GET u8 0 OVERFLOW WRAP"), "k:RO+ACCESS");
    assert_eq!(
        keys("BITFIELD k GET u8 0 INCRBY u8 0 1"),
        "k:RW+ACCESS+UPDATE"
    );
}

#[test]
fn finds_xread_and_eval_keys() {
    assert_eq!(
        keys("XREAD COUNT 1 streams a b 0 0"),
        "a:RO+ACCESS b:RO+ACCESS"
    );
    assert_eq!(
        keys("XREADGROUP GROUP g streams CLAIM 1 STREAMS a >"),
        "a:RO+ACCESS"
    );
    assert_eq!(keys("XREAD COUNT 1 STREAMS a"), "unclear");
    assert_eq!(keys("XREAD NONSENSE STREAMS a 0"), "unclear");
    assert_eq!(keys("XREAD COUNT 1"), "unclear");

    const SCRIPT: &[KeySpec] = &[KeySpec::counted(2, ACCESS)];
    let eval = fake_command("eval", SCRIPT, Flags::NO_MANDATORY_KEYS);
    assert_eq!(keys_as(&eval, "EVAL s 0 x"), "");
    assert_eq!(keys_as(&eval, "EVAL s 1 x y"), "x:RO+ACCESS");
    assert_eq!(keys_as(&eval, "EVAL s 3 x"), "");
}
