//! Keeps the vocabulary standard: rejects words that have an established term in Redis, Raft or Linux.

use std::fs;

use almandine_tests::repository::manual_pages;

use super::{assert_none, root, sources};

/// Rejected phrases, and what to write instead.
const GLOSSARY: &[(&[&str], &str)] = &[
    (
        &["who", "whom", "whoever"],
        "the client, node or caller that",
    ),
    (
        &["nobody", "somebody", "anybody", "everybody"],
        "no node, a client, any caller",
    ),
    (&["anew"], "again, rewrite, reload"),
    (&["conversation", "conversations"], "transcript"),
    (&["deposed"], "demoted"),
    (&["dice"], "RNG"),
    (&["full copy", "full copies"], "full resync"),
    (&["line of history", "lines of history"], "generation"),
    (&["of its own"], "dedicated, separate"),
    (&["parcel", "parcels"], "message, frame, delivery"),
    (&["patience"], "timeout"),
    (&["processor", "processors"], "CPU, core"),
    (&["see the module"], "a comment that stands alone"),
    (&["succession", "successions"], "failover"),
    (&["vault", "vaults"], "metadata store"),
];

/// Lines that contain one of these are fixed by Redis or by a released format.
const EXEMPT: &[&str] = &[
    "#[serde(rename",
    "Possible SECURITY ATTACK",
    "Result processors profile",
    "almandine vault 1",
];

/// Splits prose, `snake_case` and `CamelCase` into lowercase words, each with a space on both sides.
pub(super) fn words(line: &str) -> String {
    let mut words = String::from(" ");
    let mut previous = ' ';
    for letter in line.chars().chain([' ']) {
        let is_boundary = !letter.is_ascii_alphabetic()
            || (letter.is_ascii_uppercase() && previous.is_ascii_lowercase());
        if is_boundary && !words.ends_with(' ') {
            words.push(' ');
        }
        if letter.is_ascii_alphabetic() {
            words.push(letter.to_ascii_lowercase());
        }
        previous = letter;
    }
    words
}

fn violations(path: &str, text: &str) -> Vec<String> {
    let rules: Vec<_> = GLOSSARY
        .iter()
        .flat_map(|(phrases, term)| {
            phrases
                .iter()
                .map(move |phrase| (format!(" {phrase} "), term))
        })
        .collect();
    let mut found = Vec::new();
    for (number, line) in (0..).zip([path].into_iter().chain(text.lines())) {
        let words = words(line);
        if let Some((phrase, term)) = rules.iter().find(|(phrase, _)| words.contains(phrase))
            && !EXEMPT.iter().any(|text| line.contains(text))
        {
            found.push(format!(
                "{path}:{number}: instead of '{}', write: {term}",
                phrase.trim()
            ));
        }
    }
    found
}

#[test]
fn sources_use_standard_terms() {
    let sources = sources()
        .into_iter()
        .filter(|source| !file!().ends_with(&source.path));
    assert_none(
        "nonstandard terms",
        sources
            .flat_map(|source| violations(&source.path, &source.text))
            .collect(),
    );
}

#[test]
fn manual_and_status_page_use_standard_terms() {
    let mut found = Vec::new();
    for page in manual_pages() {
        let name = page.strip_prefix(root()).expect("a page in the workspace");
        let text = fs::read_to_string(&page).expect("a text file");
        found.extend(violations(&name.to_string_lossy(), &text));
    }
    for dir in ["", "tests", "node/monitoring/src"] {
        for entry in fs::read_dir(root().join(dir)).expect("a directory") {
            let entry = entry.expect("a directory entry");
            let name = format!("{dir}/{}", entry.file_name().display());
            if [".md", ".html", ".js", ".css"]
                .iter()
                .any(|suffix| name.ends_with(suffix))
            {
                found.extend(violations(
                    &name,
                    &fs::read_to_string(entry.path()).expect("a text file"),
                ));
            }
        }
    }
    assert_none("nonstandard terms", found);
}

#[test]
fn terms_are_found_in_comments_identifiers_and_paths() {
    for line in [
        "/// See the module.",
        "struct VaultActor;",
        "const PATIENCE_MS: u64",
        "// Who leads?",
    ] {
        assert_eq!(violations("a.rs", line).len(), 1, "{line}");
    }
    assert_eq!(violations("vault/mod.rs", "").len(), 1);
    assert!(violations("a.rs", "ACL WHOAMI, the whole of the indices").is_empty());
}
