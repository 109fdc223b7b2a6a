//! Checks that the files and folders that module comments name exist.

use std::path::Path;

use super::{Source, assert_none, root, sources};

const EXTENSIONS: &[&str] = &["c", "css", "html", "js", "md", "py", "rs", "sh", "toml"];

/// The starts of words that look like paths in the repository, but are not.
const EXEMPT: &[&str] = &[
    // Folders in a node's directory.
    "appendonlydir/",
    "cluster.db",
    // The name of a simulated trial.
    "crash/witness/",
    "Node.js",
];

/// Returns the relative paths in a line: file names, words that end in `/`, and quoted words that contain `/`.
fn paths_in(line: &str) -> Vec<&str> {
    let is_path = |word: &&str| {
        let extension = Path::new(word).extension().and_then(|it| it.to_str());
        let is_file = extension.is_some_and(|it| EXTENSIONS.contains(&it));
        let is_quoted_path = word.contains('/') && line.contains(&format!("`{word}`"));
        is_file || is_quoted_path || word.ends_with('/')
    };
    line.split(|c: char| !c.is_alphanumeric() && !"_-./".contains(c))
        .map(|word| word.trim_end_matches('.'))
        .filter(|word| !word.starts_with('/'))
        .filter(|word| !EXEMPT.iter().any(|it| word.starts_with(it)))
        .filter(is_path)
        .collect()
}

/// Whether `path` exists in the folder of `source`, in a folder above it, or in one below it.
fn exists(path: &str, source: &Source, sources: &[Source]) -> bool {
    let folder = Path::new(&source.path).parent().expect("a folder");
    let is_in = |folder: &Path| {
        let path = root().join(folder).join(path);
        // A module may be named without its extension.
        path.exists() || (path.extension().is_none() && path.with_extension("rs").exists())
    };
    let parents = sources.iter().filter_map(|it| Path::new(&it.path).parent());
    let below = parents.filter(|it| it.starts_with(folder));
    folder.ancestors().chain(below).any(is_in)
}

/// Returns an error for each path in the module comment of `source` that does not exist.
fn stale_paths(source: &Source, sources: &[Source]) -> Vec<String> {
    let mut errors = Vec::new();
    for (number, line) in (1..).zip(source.text.lines()) {
        let Some(comment) = line.trim_start().strip_prefix("//!") else {
            continue;
        };
        for path in paths_in(comment) {
            if !exists(path, source, sources) {
                errors.push(format!("{}:{number} names {path}", source.path));
            }
        }
    }
    errors
}

#[test]
fn module_comments_name_files_that_exist() {
    let sources = sources();
    let errors = sources.iter().flat_map(|it| stale_paths(it, &sources));
    assert_none(
        "missing files; name a file in another folder by its path from a common parent",
        errors.collect(),
    );
}

#[test]
fn detects_a_missing_file_or_folder() {
    let sources = sources();
    let count = |text: &str| {
        let source = Source {
            package: "cluster",
            path: "cluster/src/failover/mod.rs".to_owned(),
            text: format!("//! {text}"),
        };
        stale_paths(&source, &sources).len()
    };
    assert_eq!(count("grants.rs, detector/ and `gossip.rs`."), 0);
    assert_eq!(count("`raft/log`, docs/formats.md, /readyz, I/O, *.rs"), 0);
    assert_eq!(count("See missing.rs."), 1);
    assert_eq!(count("missing/ `raft/missing` detector.rs"), 3);
    // This file is in a folder next to that of the comment.
    assert_eq!(count("frame.rs"), 1);
}
