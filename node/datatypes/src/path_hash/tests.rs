//! Tests of propagation, notifications and hostile input for path hashes. Tests against recorded sessions cover the
//! replies.

use almandine_engine::commands::testing::{Fixture, words};

#[test]
fn changes_are_counted_by_field_and_by_path() {
    let mut fixture = Fixture::new();
    for (line, expected) in [
        ("PHSET t p FIELDS 2 a 1 b 2", "2 | phset t"),
        ("PHSET t p FNX FIELDS 2 a 1 c 2", "0 | "),
        ("PHSET t none FXX FIELDS 1 a 1", "0 | "),
        ("PHMSET t p FIELDS 1 a 1 q FIELDS 2 a 1 a 2", "3 | phmset t"),
        ("PHDEL t p none", "0 | "),
        ("PHDEL t p a a none", "1 | phdel t"),
        ("PHDEL t none", "0 | "),
        ("PHDEL t p", "1 | phdel t"),
        ("PHMSET t pq FIELDS 1 a 1 pr FIELDS 1 a 1", "2 | phmset t"),
        ("PHPATHDEL t p", "0 | "),
        ("PHPATHDEL t p WITHSUBPATHS", "2 | phpathdel t"),
        ("PHPATHDEL t q", "1 | phpathdel t, del t"),
        ("PHPATHDEL t q", "0 | "),
    ] {
        assert_eq!(fixture.side_effects(line), expected, "{line}");
    }
    assert!(!fixture.dbs[0].contains(b"t"));
}

#[test]
fn a_refused_write_leaves_nothing() {
    let mut fixture = Fixture::new();
    for line in [
        "PHSET t p FIELDS 2 a 1",
        "PHSET t p FIELDS 9223372036854775807 a 1",
        "PHSET t p FIELDS 4611686018427387905 a 1",
        "PHSET t p FIELDS 9223372036854775808 a 1",
        "PHSET t p FIELDS 2147483648 a 1",
        "PHSET t p FIELDS 0 a 1",
        "PHMSET t p FIELDS 1 a 1 q FIELDS 1 a",
        "PHMSET t p FIELDS 1 a 1 q FIELDS -1 a 1",
        "PHMSET t p FIELDS 1 a 1 q",
    ] {
        assert!(fixture.run(line).starts_with("-ERR "), "{line}");
        assert!(!fixture.dbs[0].contains(b"t"), "{line}");
    }
}

/// A 1 MiB path works like any other, and its cursor round-trips.
#[test]
fn long_paths_are_found_and_scanned() {
    let mut fixture = Fixture::new();
    let long = vec![b'x'; 1 << 20];
    let request = |name: &str, path: &[u8], rest: &str| {
        let mut request = words(&format!("{name} t"));
        request.push(path.to_vec());
        request.extend(words(rest));
        request
    };
    for end in [1, 1 << 19, 1 << 20] {
        let set = request("PHSET", &long[..end], "FIELDS 1 f v");
        assert_eq!(fixture.request(&set), b"+OK\r\n");
    }
    let query = request("PHPREFIXES", &long, "LENGTHS");
    let lengths = "*3\r\n:1048576\r\n:524288\r\n:1\r\n";
    assert_eq!(fixture.request(&query), lengths.as_bytes());
    let first = fixture.request(&words("PHPATHSCAN t 0 COUNT 2"));
    let cursor = first
        .split(|byte| *byte == b'\n')
        .nth(2)
        .expect("reply should contain a cursor");
    let cursor = cursor.trim_ascii_end();
    assert_eq!(cursor.len(), 2 + (1 << 20));
    let second = fixture.request(&request("PHPATHSCAN", cursor, ""));
    assert!(second.starts_with(b"*2\r\n$1\r\n0\r\n*1\r\n$1048576\r\n"));
}
