//! Keeps the history of Almandine out of the product: only modules named `migrations` may know an old spelling or an
//! earlier release.

use super::words::words;
use super::{Source, assert_none, sources};

/// The other files that may, and why.
const ALLOWED: &[(&str, &str)] = &[
    (
        "bin/admin/src/deployment/release.rs",
        "refuses the nodes that are too old for the subcommands",
    ),
    (
        "cluster/src/primitives/version.rs",
        "defines the versions of a rolling upgrade",
    ),
    (
        "node/lua/src/library/cmsgpack/mod.rs",
        "reports the version of the library that it imitates",
    ),
];

/// Words that make the word "release" next to them one of the past. Call those of other programs versions.
const BEFORE_RELEASE: &[&str] = &["earlier", "older", "old", "previous", "former", "first"];
const AFTER_RELEASES: &[&str] = &["before", "up to"];

/// Whether the line gives a serde item an alias, or a stored name that is spelled like a Rust variant. That is its former
/// name: the names in JSON are lowercase, and the abbreviations in messages have one letter.
fn has_old_spelling(line: &str) -> bool {
    let is_variant = |name: &str| matches!(name.as_bytes(), [b'A'..=b'Z', b'a'..=b'z', ..]);
    let Some((_, attribute)) = line.split_once("serde(") else {
        return false;
    };
    let is_renamed = |key| attribute.split(key).skip(1).any(is_variant);
    attribute.contains("alias =") || is_renamed("rename = \"") || is_renamed("serialize = \"")
}

/// Whether the line has the number of a release up to this one. A number of two parts could be a fraction, so it counts
/// only next to the word.
fn has_release_number(line: &str) -> bool {
    let newest: u32 = env!("CARGO_PKG_VERSION_MINOR").parse().expect("a number");
    let is_ours = |minor: &str| minor.parse().is_ok_and(|it| (1..=newest).contains(&it));
    let mut numbers = line.split(|it: char| !it.is_ascii_digit() && it != '.');
    line.contains("0.")
        && numbers.any(
            |number| match Vec::from_iter(number.trim_end_matches('.').split('.'))[..] {
                ["0", minor, _] => is_ours(minor),
                ["0", minor] => is_ours(minor) && words(line).contains(" release"),
                _ => false,
            },
        )
}

/// Whether a phrase for an earlier release starts in `line`. It may end in the `next` one.
fn has_phrase(line: &str, next: &str) -> bool {
    // Splitting all lines into words would take seconds.
    if !line.contains("elease") && !next.contains("elease") {
        return false;
    }
    let line = words(line);
    let text = format!("{}{}", line.trim_end(), words(next));
    let before = BEFORE_RELEASE.iter().map(|it| format!(" {it} release"));
    let after = AFTER_RELEASES.iter().map(|it| format!(" releases {it} "));
    let mut starts = before.chain(after).filter_map(|phrase| text.find(&phrase));
    starts.any(|at| at + 1 < line.len())
}

fn violations(source: &Source) -> Vec<String> {
    let is_migration = source.path.split(['/', '.']).any(|it| it == "migrations");
    if is_migration || source.is_test() {
        return Vec::new();
    }
    let lines = Vec::from_iter(source.text.lines().take(source.first_line_of_tests()));
    let mut found = Vec::new();
    for (index, line) in lines.iter().enumerate() {
        let next = lines.get(index + 1).unwrap_or(&"");
        if has_old_spelling(line) || has_release_number(line) || has_phrase(line, next) {
            found.push(format!("{}:{}: {}", source.path, index + 1, line.trim()));
        }
    }
    found
}

#[test]
fn only_migrations_know_earlier_releases() {
    let (mut errors, mut unused) = (Vec::new(), ALLOWED.to_vec());
    for source in sources() {
        let found = violations(&source);
        match unused.iter().position(|(path, _)| *path == source.path) {
            Some(index) if !found.is_empty() => drop(unused.remove(index)),
            _ => errors.extend(found),
        }
    }
    let unused = unused.iter();
    errors.extend(unused.map(|(path, why)| format!("{path} needs no exception any more ({why})")));
    assert_none(
        "old spellings and releases; describe today's behaviour, or move the code to a `migrations` module",
        errors,
    );
}

#[test]
fn detects_old_spellings_numbers_and_phrases() {
    let count = |path: &str, text: &str| {
        let source = Source {
            package: "node",
            path: format!("node/src/{path}"),
            text: text.to_owned(),
        };
        violations(&source).len()
    };
    for text in [
        r#"#[serde(rename = "Bring")]"#,
        r#"#[serde(rename(deserialize = "Bring"))]"#,
        r#"#[serde(default, alias = "count")]"#,
        "// As in 0.8.9.",
        "// Release 0.9 wrote zeros.",
        "// Older releases ignore it.",
        "// Omitted for an earlier\n// release.",
        "// A comment.\nstruct PostToEarlierRelease;",
    ] {
        assert_eq!(count("a.rs", text), 1, "{text}");
        for path in ["migrations.rs", "migrations/a.rs", "tests/a.rs"] {
            assert_eq!(count(path, text), 0, "{path}: {text}");
        }
        assert_eq!(count("slot_migrations.rs", text), 1, "{text}");
    }
    for text in [
        r#"#[serde(rename = "loss_survived")]"#,
        r#"#[serde(rename = "B", rename_all = "PascalCase")]"#,
        "// sled 0.34.7, version 0.0.4, 10.0.9.1 and a share of 0.5",
        "// A later release can add fields. Releases the lock.",
        "journal.release_before(offset);",
        "#[cfg(test)]\nmod tests {\n    // As in 0.8.9.\n}",
    ] {
        assert_eq!(count("a.rs", text), 0, "{text}");
    }
}
