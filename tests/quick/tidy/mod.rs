//! Codebase rules that the compiler does not check: where dependencies may be used, forbidden APIs, file length and
//! sleeps in tests.

mod dependencies;
mod file_maps;
mod folders;
mod releases;
mod words;

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use almandine_tests::repository::root;

/// APIs that each crate's invariants forbid in its product code.
const FORBIDDEN_APIS: &[(&str, &[&str])] = &[
    (
        "protocol/src/",
        &[
            "std::net",
            "std::fs",
            "std::time",
            "std::thread",
            "std::env",
        ],
    ),
    (
        "cluster/src/",
        &[
            "TcpStream",
            "TcpListener",
            "UdpSocket",
            "std::fs",
            "std::time::Instant",
            "std::time::SystemTime",
            "std::thread",
            "std::env",
            "HashMap",
            "HashSet",
        ],
    ),
    (
        "storage/src/",
        &["std::net", "std::time::Instant", "std::time::SystemTime"],
    ),
    ("storage/search/src/", ACTOR_APIS),
    ("node/catalog/src/", ACTOR_APIS),
    ("node/engine/src/", ACTOR_APIS),
    ("node/acl/src/", ACTOR_APIS),
    ("node/audit/src/", ACTOR_APIS),
    ("node/datatypes/src/", ACTOR_APIS),
    ("node/endpoint/src/", ACTOR_APIS),
    ("node/forwarding/src/", ACTOR_APIS),
    ("node/health/src/", ACTOR_APIS),
    ("node/journal/src/", ACTOR_APIS),
    ("node/link/src/", ACTOR_APIS),
    ("node/monitoring/src/", ACTOR_APIS),
    ("node/resources/src/", ACTOR_APIS),
    ("node/sentinel/src/", ACTOR_APIS),
    ("node/tls/src/", ACTOR_APIS),
    ("node/token/src/", ACTOR_APIS),
];

/// APIs reserved for actors: sockets, threads and timers.
const ACTOR_APIS: &[&str] = &[
    "TcpStream",
    "TcpListener",
    "UdpSocket",
    "UnixStream",
    "UnixListener",
    "thread::spawn",
    "thread::Builder",
    "actix",
    "tokio",
];

/// A longer file probably has two jobs. If it has one, list it in `LONG_FILES` instead of changing its code.
const LINES_MAX: usize = 600;
const LONG_FILES: &[(&str, usize)] = &[
    ("storage/src/keyspace/entry/mod.rs", 650),
    ("storage/src/types/listpack/mod.rs", 750),
    ("tests/src/differential/tolerated/mod.rs", 700),
];

/// Where tests and benches may sleep, and why.
const ALLOWED_SLEEPS: &[(&str, &str)] = &[
    (
        "tests/examples/background_latency.rs",
        "paces the probes of a benchmark",
    ),
    (
        "tests/suites/clients/threads.rs",
        "a client pauses, so that a thread that does not poll sleeps",
    ),
    (
        "tests/src/bench/latency.rs",
        "the benchmark starts at a scheduled time",
    ),
    (
        "tests/src/scaling/mod.rs",
        "paces writers and polls, and times faults",
    ),
    (
        "tests/src/bench/slow.rs",
        "the period after a slow command is measured too",
    ),
    (
        "tests/src/failovers/history/clients.rs",
        "clients are throttled, and faults last for a random time",
    ),
    (
        "tests/src/scrapes.rs",
        "scrapes run at a fixed rate, with idle periods",
    ),
    (
        "tests/examples/sentinel_writer.rs",
        "a client that writes periodically, like its counterparts in other languages",
    ),
];

/// The folders of the packages of the workspace.
const PACKAGES: &[&str] = &[
    "bin",
    "cluster",
    "node",
    "bin/admin",
    "bin/allocator",
    "node/catalog",
    "node/engine",
    "node/acl",
    "node/audit",
    "node/token",
    "node/datatypes",
    "node/endpoint",
    "node/forwarding",
    "node/health",
    "node/journal",
    "node/link",
    "node/monitoring",
    "node/resources",
    "node/sentinel",
    "node/lua",
    "storage/platform",
    "bin/probe",
    "node/tls",
    "protocol",
    "storage",
    "storage/search",
    "tests",
    "tests/control_plane",
];

/// The page with the package diagram. Each line lists a package and its dependencies, which must all appear below it.
const ARCHITECTURE_PAGE: &str = "docs/architecture.md";
const ARROW: &str = "──▶";

/// A source file of the workspace.
struct Source {
    package: &'static str,
    /// Relative to the workspace root.
    path: String,
    text: String,
}

impl Source {
    /// Returns the numbered lines, without comments.
    fn code(&self) -> impl Iterator<Item = (usize, &str)> {
        (1..)
            .zip(self.text.lines())
            .filter(|(_, line)| !line.trim_start().starts_with("//"))
    }

    /// Returns the code lines before the file's test module.
    fn product(&self) -> impl Iterator<Item = (usize, &str)> {
        let is_test = self.is_test();
        let end = match is_test {
            true => 0,
            false => self.first_line_of_tests(),
        };
        self.code().take_while(move |(number, _)| *number < end)
    }

    /// Returns the lines of test code.
    fn tests(&self) -> impl Iterator<Item = (usize, &str)> {
        let start = match self.is_test() {
            true => 1,
            false => self.first_line_of_tests(),
        };
        self.code().skip_while(move |(number, _)| *number < start)
    }

    /// Returns whether the entire file is test code.
    fn is_test(&self) -> bool {
        let is_harness = self.path.starts_with("tests/");
        let name = self.path.rsplit('/').next().unwrap_or_default();
        is_harness
            || self.path.contains("/tests/")
            || self.path.contains("/benches/")
            || ["tests.rs", "testing.rs"].contains(&name)
    }

    fn first_line_of_tests(&self) -> usize {
        let lines: Vec<&str> = self.text.lines().collect();
        let is_start = |pair: &[&str]| {
            pair[0] == "#[cfg(test)]" && pair[1].contains("mod ") && pair[1].ends_with('{')
        };
        let found = lines.windows(2).position(is_start);
        found.map_or(usize::MAX, |index| index + 1)
    }
}

fn sources() -> Vec<Source> {
    let mut sources = Vec::new();
    for package in PACKAGES {
        collect(&root().join(package), package, package, &mut sources);
    }
    assert!(sources.len() > 100, "the sources are found");
    // This file contains every pattern that it searches for.
    sources.retain(|source| source.path != "tests/quick/tidy/mod.rs");
    sources.sort_by(|a, b| a.path.cmp(&b.path));
    sources
}

fn collect(dir: &Path, name: &str, package: &'static str, sources: &mut Vec<Source>) {
    for entry in fs::read_dir(dir).expect("a directory of sources") {
        let path = entry.expect("an entry").path();
        let file = path.file_name().expect("a name").to_string_lossy();
        let name = format!("{name}/{file}");
        if path.is_dir() {
            // Nested packages are collected separately, `target` has no sources, and `vendor` is third-party code.
            if file != "target" && file != "vendor" && !PACKAGES.contains(&name.as_str()) {
                collect(&path, &name, package, sources);
            }
        } else if file.ends_with(".rs") {
            let text = fs::read_to_string(&path).expect("a source is text");
            let path = name;
            sources.push(Source {
                package,
                path,
                text,
            });
        }
    }
}

#[track_caller]
fn assert_none(what: &str, found: Vec<String>) {
    assert!(found.is_empty(), "{what}:\n{}", found.join("\n"));
}

/// Returns whether `line` refers to the crate or path `name`: as a separate word followed by `::`, `;` or `!`.
fn refers_to(line: &str, name: &str) -> bool {
    let is_word = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'_';
    line.match_indices(name).any(|(at, _)| {
        let before = line[..at].bytes().next_back();
        let after = &line[at + name.len()..];
        let starts = !before.is_some_and(|byte| is_word(byte) || b":.".contains(&byte));
        starts && (after.starts_with("::") || after.starts_with('!') || is_import(line, after))
    })
}

/// Matches `use name;` and `use name as other;`.
fn is_import(line: &str, after: &str) -> bool {
    let ends = after.starts_with(';') || after.starts_with(" as ");
    line.trim_start().starts_with("use ") && ends
}

fn is_in(path: &str, location: &str) -> bool {
    path == location || (location.ends_with('/') && path.starts_with(location))
}

#[test]
fn no_unused_dependencies() {
    let sources = sources();
    let mut unused = Vec::new();
    for name in PACKAGES {
        for dependency in manifest(&Path::new(name).join("Cargo.toml"), "[dependencies]") {
            let own = sources.iter().filter(|source| source.package == *name);
            let is_referenced = own
                .flat_map(Source::code)
                .any(|(_, line)| refers_to(line, &dependency));
            // The manifest says why.
            let aligns_features = (*name, dependency.as_str()) == ("bin/admin", "rand");
            if !is_referenced && !aligns_features {
                unused.push(format!(
                    "{name} depends on {dependency} but does not use it"
                ));
            }
        }
    }
    assert_none("unused dependencies", unused);
}

/// Parses the diagram in [`ARCHITECTURE_PAGE`] into packages and their dependencies, each named by its last path
/// component.
fn diagram() -> Vec<(String, BTreeSet<String>)> {
    let text = fs::read_to_string(root().join(ARCHITECTURE_PAGE)).expect("the architecture page");
    let arrows = text.lines().filter_map(|line| line.split_once(ARROW));
    let words = |text: &str| {
        text.split_whitespace()
            .map(str::to_owned)
            .collect::<Vec<_>>()
    };
    arrows
        .filter_map(|(from, to)| match words(from).as_slice() {
            [from] => Some((from.clone(), words(to).into_iter().collect())),
            _ => None,
        })
        .collect()
}

/// The diagram must match the manifests, and a package may depend only on packages below it.
#[test]
fn packages_depend_only_on_lower_layers() {
    let diagram = diagram();
    let mut errors = Vec::new();
    for package in PACKAGES {
        let name = package.rsplit('/').next().unwrap_or_default();
        let named: BTreeSet<String> =
            manifest(&Path::new(package).join("Cargo.toml"), "[dependencies]")
                .iter()
                .filter_map(|dependency| dependency.strip_prefix("almandine_"))
                .map(str::to_owned)
                .collect();
        let Some(row) = diagram.iter().position(|(diagram, _)| diagram == name) else {
            errors.push(format!("{name} is missing from the diagram"));
            continue;
        };
        let upwards = named.iter().filter(|other| {
            let below = &diagram[row + 1..];
            !below.iter().any(|(diagram, _)| diagram == *other)
        });
        errors.extend(upwards.map(|other| {
            format!("{name} depends on {other}, which is not below it in the diagram")
        }));
        if named != diagram[row].1 {
            errors.push(format!(
                "{name} depends on {named:?}, but the diagram shows {:?}",
                diagram[row].1
            ));
        }
    }
    assert_eq!(diagram.len(), PACKAGES.len(), "packages in the diagram");
    assert_none("package layering violations", errors);
}

/// Returns the crate names in a manifest section, with `-` replaced by `_`.
fn manifest(path: &Path, section: &str) -> Vec<String> {
    let text = fs::read_to_string(root().join(path)).expect("a manifest");
    let lines = text.lines().skip_while(|line| *line != section).skip(1);
    lines
        .take_while(|line| !line.starts_with('['))
        .filter_map(|line| line.split(['.', ' ', '=']).next())
        .filter(|name| !name.is_empty() && !name.starts_with('#'))
        .map(|name| name.replace('-', "_"))
        .collect()
}

#[test]
fn crates_avoid_forbidden_apis() {
    let mut errors = Vec::new();
    for source in sources() {
        for (location, forbidden) in FORBIDDEN_APIS
            .iter()
            .filter(|(location, _)| source.path.starts_with(location))
        {
            for (number, line) in source.product() {
                let named = forbidden.iter().find(|name| line.contains(**name));
                errors.extend(named.map(|name| {
                    format!(
                        "{}:{number} uses {name}, which is forbidden in {location}",
                        source.path
                    )
                }));
            }
        }
    }
    assert_none("invariants", errors);
}

#[test]
fn crate_docs_have_diagram_and_invariants() {
    let mut missing = Vec::new();
    for name in PACKAGES {
        let lib = root().join(name).join("src/lib.rs");
        let path = if lib.exists() {
            lib
        } else {
            root().join(name).join("src/main.rs")
        };
        let text = fs::read_to_string(path).expect("every crate has a root");
        let header: Vec<&str> = text
            .lines()
            .take_while(|line| line.starts_with("//!"))
            .collect();
        if !header.contains(&"//! ```text") {
            missing.push(format!("{name} has no diagram"));
        }
        let has_invariants = header
            .iter()
            .any(|line| line.contains("Architecture invariant:"));
        if FORBIDDEN_APIS
            .iter()
            .any(|(location, _)| *location == format!("{name}/src/"))
            && !has_invariants
        {
            missing.push(format!("{name} does not state its invariants"));
        }
    }
    assert_none("incomplete crate docs", missing);
}

/// Rejects comments that mark unfinished code, and tests that are ignored without a reason.
#[test]
fn nothing_is_silenced_or_left_undone() {
    // Clippy finds only the outer form of the attribute.
    let banned = ["#![allow", "FIXME", "XXX:", "HACK"];
    // Allowed only with an owner in parentheses.
    let todo = "TODO";
    let mut errors = Vec::new();
    for source in sources() {
        for (number, line) in (1..).zip(source.text.lines()) {
            let word = banned.iter().find(|word| line.contains(**word));
            errors.extend(word.map(|word| format!("{}:{number}: {word}", source.path)));
            let is_ignore = line.contains("#[ignore")
                || (line.contains("#[cfg_attr") && line.contains(" ignore"));
            if is_ignore && !line.contains("ignore = \"needs ") {
                errors.push(format!("{}:{number} must say what it needs", source.path));
            }
            let is_ownerless = line
                .match_indices(&todo)
                .any(|(at, _)| !line[at + todo.len()..].starts_with('('));
            if is_ownerless {
                errors.push(format!("{}:{number}: {todo} without an owner", source.path));
            }
        }
    }
    assert_none("silenced or unfinished code", errors);
}

#[test]
fn files_are_short() {
    let lengths = sources()
        .into_iter()
        .map(|it| (it.path, it.text.lines().count()));
    let long = Vec::from_iter(lengths.filter(|(_, lines)| *lines > LINES_MAX));
    assert_eq!(long.len(), LONG_FILES.len(), "{long:?}");
    for ((path, lines), (listed, limit)) in long.iter().zip(LONG_FILES) {
        assert!(path == listed && lines <= limit, "{path} has {lines} lines");
    }
}

#[test]
fn files_are_named_after_what_they_hold() {
    let vague = [
        "utils",
        "util",
        "helpers",
        "helper",
        "common",
        "misc",
        "manager",
        "v2",
        "optimized",
    ];
    let sources = sources();
    let words = |source: &Source| -> Vec<String> {
        let words = source.path.split(['/', '.', '_']);
        words.map(str::to_owned).collect()
    };
    let errors = sources.iter().filter(|source| {
        words(source)
            .iter()
            .any(|word| vague.contains(&word.as_str()))
    });
    assert_none(
        "uninformative file names",
        errors.map(|source| source.path.clone()).collect(),
    );
}

/// A test that sleeps is either too slow or, on a busy machine, too fast.
#[test]
fn tests_wait_for_conditions() {
    let sources = sources();
    let sleeps = |source: &Source| source.tests().any(|(_, line)| line.contains("sleep("));
    let mut errors: Vec<String> = sources
        .iter()
        // The simulator's sleeps take no real time.
        .filter(|source| !source.path.starts_with("tests/simulator/"))
        .filter(|source| !ALLOWED_SLEEPS.iter().any(|(path, _)| *path == source.path))
        .filter(|source| sleeps(source))
        .map(|source| format!("{} sleeps", source.path))
        .collect();
    for (path, why) in ALLOWED_SLEEPS {
        if !sources
            .iter()
            .any(|source| source.path == *path && sleeps(source))
        {
            errors.push(format!("{path} does not sleep any more ({why})"));
        }
    }
    assert_none("sleeping tests", errors);
}

/// Tests the matching functions that the rules above rely on.
#[test]
fn matchers_detect_violations() {
    let source = |path: &str, text: &str| Source {
        package: "node",
        path: path.to_owned(),
        text: text.to_owned(),
    };
    let file = source(
        "node/src/x.rs",
        "use actix::Actor;\n// a.unwrap()\nfn f() { g().unwrap() }\n#[cfg(test)]\nmod tests {\n    x.unwrap();\n}\n",
    );
    assert_eq!(file.product().count(), 2);
    assert_eq!(file.tests().count(), 4);
    assert_eq!(
        source("node/src/commands/testing.rs", "fn f() {}")
            .product()
            .count(),
        0
    );
    assert!(refers_to("use actix::Actor;", "actix") && refers_to("    actix::spawn(x)", "actix"));
    assert!(refers_to("use libc;", "libc") && refers_to("bitflags::bitflags! {", "bitflags"));
    assert!(
        !refers_to("use actix_rt::System;", "actix") && !refers_to("let bytes = bytes;", "bytes")
    );
    assert!(!refers_to("crate::tracing::x", "tracing") && !refers_to("self.clap", "clap"));
}
