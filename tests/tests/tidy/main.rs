//! Codebase rules that the compiler does not check: where dependencies may be used, forbidden APIs, file length and
//! sleeps in tests.

mod folders;

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

/// A third-party crate, and the product files (or directories, ending in `/`) that may use it.
struct Dependency {
    name: &'static str,
    places: &'static [&'static str],
}

const fn dependency(name: &'static str, places: &'static [&'static str]) -> Dependency {
    Dependency { name, places }
}

/// All third-party dependencies. Adding one, or using one in a new location, requires an entry here.
const DEPENDENCIES: &[Dependency] = &[
    dependency(
        "actix",
        // The crate root starts the root actor.
        &["node/src/actors/", "node/src/lib.rs"],
    ),
    dependency(
        "actix_rt",
        &["node/src/actors/", "node/src/lib.rs", "bin/src/signals.rs"],
    ),
    dependency(
        "arc_swap",
        &[
            "node/engine/src/node/mod.rs",
            "node/engine/src/cluster/mod.rs",
            "node/engine/src/cluster/spread.rs",
            "node/tls/src/credentials.rs",
        ],
    ),
    // HTTP basic authentication and the status page's content hashes.
    dependency("base64", &["node/engine/src/monitoring/"]),
    dependency(
        "bitflags",
        &["node/catalog/src/", "node/engine/src/scripting/flags.rs"],
    ),
    dependency("bytes", &["node/src/actors/bus/"]),
    dependency("cc", &["bin/build.rs", "node/lua/build.rs"]),
    // Garnet's flags are a second spelling of the same command line.
    dependency(
        "clap",
        &[
            "bin/src/cli.rs",
            "bin/src/garnet.rs",
            "bin/src/manual.rs",
            "bin/src/dev/flags.rs",
            "bin/src/drill/flags.rs",
        ],
    ),
    dependency("clap_complete", &["bin/src/manual.rs"]),
    dependency("clap_mangen", &["bin/src/manual.rs"]),
    dependency(
        "crc",
        &[
            "storage/src/rdb/",
            "storage/src/vault/",
            "cluster/src/slot.rs",
        ],
    ),
    dependency(
        "foldhash",
        &[
            "node/engine/src/others/outgoing.rs",
            "node/engine/src/scripting/scripts.rs",
            "storage/src/table/hashing.rs",
            "storage/src/listpack/foreign.rs",
            "storage/src/vector/loading.rs",
        ],
    ),
    // Nonces for cluster bus authentication, and ACL GENPASS.
    dependency(
        "getrandom",
        &[
            "node/src/actors/bus/",
            "node/src/actors/config/",
            "node/engine/src/commands/acl/",
        ],
    ),
    dependency("hmac", &["node/src/actors/bus/"]),
    dependency(
        "sha2",
        &[
            "node/src/actors/bus/",
            "node/catalog/src/params/access.rs",
            "node/engine/src/monitoring/page.rs",
        ],
    ),
    dependency("httparse", &["node/src/actors/http/"]),
    dependency("httpdate", &["node/src/actors/http/"]),
    // A separate stack, so that a slow script can be suspended.
    dependency("corosensei", &["node/lua/src/"]),
    dependency("hdrhistogram", &["node/engine/src/stats/"]),
    // The alternative client transport, including all of its unsafe code.
    dependency("io_uring", &["node/src/actors/connection/ring/"]),
    dependency(
        "itoa",
        &[
            "protocol/src/number/",
            "storage/src/",
            "node/engine/src/commands/",
            "node/lua/src/",
        ],
    ),
    dependency(
        "libc",
        &[
            "bin/src/allocator.rs",
            "bin/src/daemon.rs",
            "bin/src/supervisor.rs",
            "node/src/actors/connection/ring/",
            "node/src/actors/listener/",
            "node/src/actors/persistence/write_behind.rs",
            "node/engine/src/commands/server/debug/",
            "node/engine/src/process/open_files.rs",
            "node/engine/src/stats/process.rs",
            "node/lua/src/",
        ],
    ),
    dependency("libmimalloc_sys", &["bin/src/allocator.rs"]),
    dependency(
        "memchr",
        &[
            "protocol/src/",
            "cluster/src/slot.rs",
            "node/engine/src/commands/array/search.rs",
            "node/engine/src/commands/vector/filter/value.rs",
            "node/lua/src/library/strings.rs",
        ],
    ),
    dependency("mlua_sys", &["node/lua/src/"]),
    // Selects dot product and bit operation kernels by CPU feature.
    dependency(
        "multiversion",
        &[
            "storage/src/vector/kernels.rs",
            "storage/src/bits.rs",
            "storage/src/bits/",
        ],
    ),
    dependency("num_bigint", &["protocol/src/number/"]),
    dependency("pkcs8", &["node/tls/src/files.rs"]),
    dependency("protobuf", &["cluster/src/raft/", "cluster/src/record.rs"]),
    dependency("raft", &["cluster/src/raft/", "cluster/src/record.rs"]),
    // Certificates for tests.
    dependency("rcgen", &[]),
    // Matches untrusted patterns in linear time.
    dependency("regex", &["node/engine/src/commands/array/"]),
    // A third-party client for tests.
    dependency("redis", &[]),
    dependency("rmp_serde", &["cluster/src/raft/state.rs"]),
    // TLS is confined to one package.
    dependency("rustls", &["node/tls/src/"]),
    dependency("serde", &["cluster/src/", "node/engine/src/monitoring/"]),
    dependency("serde_json", &["node/engine/src/monitoring/"]),
    dependency(
        "sha1_smol",
        &[
            "node/engine/src/commands/cluster/scan.rs",
            "node/engine/src/commands/server/debug/",
            "node/engine/src/commands/stream/add.rs",
            "node/engine/src/scripting/scripts.rs",
            "node/lua/src/api.rs",
        ],
    ),
    // Stores the cluster state. No sled type leaves the metadata store.
    dependency("sled", &["storage/src/vault/"]),
    dependency("slog", &["cluster/src/raft/mod.rs"]),
    dependency(
        "socket2",
        &["node/src/actors/connection/", "node/src/actors/listener/"],
    ),
    dependency("tokio", &["node/src/actors/", "bin/src/signals.rs"]),
    dependency("tokio_util", &["node/src/actors/bus/"]),
    dependency("tracing", &["node/src/", "node/engine/src/", "bin/src/"]),
    dependency("tracing_subscriber", &["bin/src/logging.rs"]),
    dependency("x509_cert", &["node/tls/src/certificate.rs"]),
    dependency(
        "xxhash_rust",
        &[
            "node/engine/src/commands/string/condition.rs",
            "node/engine/src/shard/loading/fingerprint.rs",
        ],
    ),
];

/// APIs that each crate's invariants forbid in its product code.
const ABSENCES: &[(&str, &[&str])] = &[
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
    ("node/catalog/src/", ACTORS),
    ("node/engine/src/", ACTORS),
    ("node/tls/src/", ACTORS),
];

/// APIs reserved for actors: sockets, threads and timers.
const ACTORS: &[&str] = &[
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

/// Maximum lines per file. The exceptions in `LONG_FILES` may only shrink.
const LINES_MAX: usize = 600;
/// How far an exception's limit may exceed the file's length, so that not every edit has to update it.
const SLACK: usize = 100;
const LONGER: &[(&str, usize)] = &[
    ("storage/src/entry.rs", 700),
    ("storage/src/list.rs", 750),
    ("storage/src/listpack.rs", 750),
    ("tests/src/differential/tolerated.rs", 700),
];

/// Where tests and benches may sleep, and why.
const SLEEPERS: &[(&str, &str)] = &[
    (
        "tests/tests/threads.rs",
        "a client pauses, so that a thread that does not poll sleeps",
    ),
    (
        "bin/tests/process/mod.rs",
        "waits for conditions; everybody else asks it, or `almandine_probe`, to",
    ),
    (
        "tests/src/bench/latency.rs",
        "a bench begins at a moment that it has planned",
    ),
    (
        "tests/src/bench/slow.rs",
        "what follows a slow command is measured too",
    ),
    (
        "tests/src/failovers/history/clients.rs",
        "clients are throttled, and faults last for a random time",
    ),
    (
        "tests/src/scrapes.rs",
        "scrapes come at a rate, and there is time without them",
    ),
    (
        "tests/examples/sentinel_writer.rs",
        "a program that writes now and then, as its kin in other languages",
    ),
];

/// Maximum `expect` calls per thousand lines of product code. Each states why it cannot fail.
const EXPECTS_PER_THOUSAND: usize = 4;

/// The folders of the packages of the workspace.
const PACKAGES: &[&str] = &[
    "bin",
    "cluster",
    "node",
    "node/catalog",
    "node/engine",
    "node/lua",
    "node/probe",
    "node/tls",
    "protocol",
    "storage",
    "tests",
];

/// The page with the package diagram. Each line lists a package and its dependencies, which must all appear below it.
const DRAWING: &str = "docs/architecture.md";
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

fn root() -> PathBuf {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).parent();
    root.expect("this crate lies in the workspace").to_owned()
}

fn sources() -> Vec<Source> {
    let mut sources = Vec::new();
    for package in PACKAGES {
        collect(&root().join(package), package, package, &mut sources);
    }
    assert!(sources.len() > 100, "the sources are found");
    // This file contains every pattern that it searches for.
    sources.retain(|source| source.path != "tests/tests/tidy/main.rs");
    sources.sort_by(|a, b| a.path.cmp(&b.path));
    sources
}

fn collect(dir: &Path, name: &str, package: &'static str, sources: &mut Vec<Source>) {
    for entry in fs::read_dir(dir).expect("a directory of sources") {
        let path = entry.expect("an entry").path();
        let file = path.file_name().expect("a name").to_string_lossy();
        let name = format!("{name}/{file}");
        if path.is_dir() {
            // Nested packages are collected separately, and `target` has no sources.
            if file != "target" && !PACKAGES.contains(&name.as_str()) {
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
fn none(what: &str, found: Vec<String>) {
    assert!(found.is_empty(), "{what}:\n{}", found.join("\n"));
}

/// Returns whether `line` refers to the crate or path `name`: as a separate word followed by `::`, `;` or `!`.
fn names(line: &str, name: &str) -> bool {
    let is_word = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'_';
    line.match_indices(name).any(|(at, _)| {
        let before = line[..at].bytes().next_back();
        let after = &line[at + name.len()..];
        let starts = !before.is_some_and(|byte| is_word(byte) || b":.".contains(&byte));
        starts && (after.starts_with("::") || after.starts_with('!') || is_used(line, after))
    })
}

/// Matches `use name;` and `use name as other;`.
fn is_used(line: &str, after: &str) -> bool {
    let ends = after.starts_with(';') || after.starts_with(" as ");
    line.trim_start().starts_with("use ") && ends
}

fn is_in(path: &str, place: &str) -> bool {
    path == place || (place.ends_with('/') && path.starts_with(place))
}

#[test]
fn dependencies_are_named_where_they_belong() {
    let sources = sources();
    let mut wrong = Vec::new();
    for Dependency { name, places } in DEPENDENCIES {
        let mut used = BTreeSet::new();
        for source in &sources {
            let Some((number, _)) = source.product().find(|(_, line)| names(line, name)) else {
                continue;
            };
            match places.iter().find(|place| is_in(&source.path, place)) {
                Some(place) => drop(used.insert(*place)),
                None => wrong.push(format!("{}:{number} names {name}", source.path)),
            }
        }
        let unused = places.iter().filter(|place| !used.contains(*place));
        wrong.extend(unused.map(|place| format!("{place} does not name {name} any more")));
    }
    none("dependencies out of their place", wrong);
}

#[test]
fn every_dependency_has_its_place() {
    let listed: BTreeSet<&str> = DEPENDENCIES.iter().map(|entry| entry.name).collect();
    let workspace = manifest(Path::new("Cargo.toml"), "[workspace.dependencies]");
    let known = workspace.iter().map(String::as_str);
    let known: BTreeSet<&str> = known.filter(|name| !is_ours(name)).collect();
    assert_eq!(
        known, listed,
        "the dependencies of the workspace and those listed here"
    );
}

#[test]
fn crates_name_what_they_depend_on() {
    let sources = sources();
    let mut idle = Vec::new();
    for name in PACKAGES {
        for dependency in manifest(&Path::new(name).join("Cargo.toml"), "[dependencies]") {
            let own = sources.iter().filter(|source| source.package == *name);
            let is_named = own
                .flat_map(Source::code)
                .any(|(_, line)| names(line, &dependency));
            if !is_named {
                idle.push(format!(
                    "{name} depends on {dependency} and does not name it"
                ));
            }
        }
    }
    none("idle dependencies", idle);
}

fn is_ours(dependency: &str) -> bool {
    dependency.starts_with("almandine_")
}

/// Parses the diagram in [`ARCHITECTURE_PAGE`] into packages and their dependencies, each named by its last path
/// component.
fn drawn() -> Vec<(String, BTreeSet<String>)> {
    let text = fs::read_to_string(root().join(DRAWING)).expect("a manual");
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
fn arrows_between_packages_point_downwards() {
    let drawn = drawn();
    let mut wrong = Vec::new();
    for package in PACKAGES {
        let name = package.rsplit('/').next().unwrap_or_default();
        let named: BTreeSet<String> =
            manifest(&Path::new(package).join("Cargo.toml"), "[dependencies]")
                .iter()
                .filter_map(|dependency| dependency.strip_prefix("almandine_"))
                .map(str::to_owned)
                .collect();
        let Some(place) = drawn.iter().position(|(drawn, _)| drawn == name) else {
            wrong.push(format!("{name} is not drawn"));
            continue;
        };
        let upwards = named.iter().filter(|other| {
            let below = &drawn[place + 1..];
            !below.iter().any(|(drawn, _)| drawn == *other)
        });
        wrong.extend(
            upwards.map(|other| format!("{name} names {other}, which is not drawn below it")),
        );
        if named != drawn[place].1 {
            wrong.push(format!(
                "{name} names {named:?} and is drawn with {:?}",
                drawn[place].1
            ));
        }
    }
    assert_eq!(drawn.len(), PACKAGES.len(), "packages that are drawn");
    none("arrows between packages", wrong);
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
fn crates_do_without_what_their_invariants_exclude() {
    let mut wrong = Vec::new();
    for source in sources() {
        for (place, absent) in ABSENCES
            .iter()
            .filter(|(place, _)| source.path.starts_with(place))
        {
            for (number, line) in source.product() {
                let named = absent.iter().find(|name| line.contains(**name));
                wrong.extend(named.map(|name| {
                    format!("{}:{number} names {name}; {place} must not", source.path)
                }));
            }
        }
    }
    none("invariants", wrong);
}

#[test]
fn every_crate_begins_with_a_drawing_and_tells_its_invariants() {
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
            missing.push(format!("{name} has no drawing"));
        }
        let tells = header
            .iter()
            .any(|line| line.contains("Architecture invariant:"));
        if ABSENCES
            .iter()
            .any(|(place, _)| *place == format!("{name}/src/"))
            && !tells
        {
            missing.push(format!("{name} does not tell its invariants"));
        }
    }
    none("roots of crates", missing);
}

#[test]
fn product_code_does_not_unwrap() {
    let mut wrong = Vec::new();
    let (mut lines, mut expects) = (0, 0);
    for source in sources() {
        for (number, line) in source.product() {
            lines += 1;
            expects += line.matches(".expect(").count();
            if line.contains(".unwrap()") {
                wrong.push(format!("{}:{number}", source.path));
            }
        }
    }
    none("unwrap in product code", wrong);
    assert!(
        expects * 1000 <= lines * EXPECTS_PER_THOUSAND,
        "{expects} expects in {lines} lines of product code"
    );
}

/// Rejects markers of unfinished code and of silenced lints or tests.
#[test]
fn nothing_is_silenced_or_left_undone() {
    let banned = [
        "#[allow",
        "#![allow",
        "#[ignore",
        "todo!(",
        "unimplemented!(",
        "FIXME",
        "XXX:",
        "HACK",
        "dbg!(",
    ];
    // Allowed only with an owner in parentheses.
    let undone = "TODO";
    let mut wrong = Vec::new();
    for source in sources() {
        for (number, line) in (1..).zip(source.text.lines()) {
            let word = banned.iter().find(|word| line.contains(**word));
            wrong.extend(word.map(|word| format!("{}:{number}: {word}", source.path)));
            let is_ownerless = line
                .match_indices(&undone)
                .any(|(at, _)| !line[at + undone.len()..].starts_with('('));
            if is_ownerless {
                wrong.push(format!(
                    "{}:{number}: {undone} without an owner",
                    source.path
                ));
            }
        }
    }
    none("silenced or undone", wrong);
}

/// A lint that is expected to fire has a reason, or the next reader cannot judge it.
#[test]
fn expected_lints_have_reasons() {
    let mut wrong = Vec::new();
    for source in sources() {
        for opening in ["#[expect(", "#![expect("] {
            for (at, _) in source.text.match_indices(opening) {
                let attribute = source.text[at..].split(")]").next();
                if !attribute.is_some_and(|text| text.contains("reason =")) {
                    let line = source.text[..at].lines().count();
                    wrong.push(format!("{}:{line}", source.path));
                }
            }
        }
    }
    none("expected lints without a reason", wrong);
}

#[test]
fn files_are_short() {
    let sources = sources();
    let mut wrong = Vec::new();
    for source in &sources {
        let lines = source.text.lines().count();
        let limit = LONGER.iter().find(|(path, _)| *path == source.path);
        match limit {
            Some((path, limit)) if lines > *limit => {
                wrong.push(format!(
                    "{path} has {lines} lines and may only shrink from {limit}"
                ));
            }
            Some((path, limit)) if lines <= LINES_MAX || lines + SLACK <= *limit => {
                wrong.push(format!(
                    "{path} has shrunk to {lines} lines: its limit {limit} must follow"
                ));
            }
            None if lines > LINES_MAX => wrong.push(format!("{} has {lines} lines", source.path)),
            Some(_) | None => {}
        }
    }
    for (path, _) in LONGER
        .iter()
        .filter(|(path, _)| !sources.iter().any(|source| source.path == *path))
    {
        wrong.push(format!("{path} is gone"));
    }
    none("long files", wrong);
}

#[test]
fn files_are_named_after_what_they_hold() {
    let empty = [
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
    let wrong = sources.iter().filter(|source| {
        words(source)
            .iter()
            .any(|word| empty.contains(&word.as_str()))
    });
    none(
        "names that say nothing",
        wrong.map(|source| source.path.clone()).collect(),
    );
}

/// A test that sleeps is either too slow or, on a busy machine, too fast.
#[test]
fn tests_wait_for_conditions() {
    let sources = sources();
    let sleeps = |source: &Source| source.tests().any(|(_, line)| line.contains("sleep("));
    let mut wrong: Vec<String> = sources
        .iter()
        .filter(|source| !SLEEPERS.iter().any(|(path, _)| *path == source.path))
        .filter(|source| sleeps(source))
        .map(|source| format!("{} sleeps", source.path))
        .collect();
    for (path, why) in SLEEPERS {
        if !sources
            .iter()
            .any(|source| source.path == *path && sleeps(source))
        {
            wrong.push(format!("{path} does not sleep any more ({why})"));
        }
    }
    none("sleeping tests", wrong);
}

/// Tests the matching functions that the rules above rely on.
#[test]
fn the_rules_find_their_prey() {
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
    assert!(names("use actix::Actor;", "actix") && names("    actix::spawn(x)", "actix"));
    assert!(names("use libc;", "libc") && names("bitflags::bitflags! {", "bitflags"));
    assert!(!names("use actix_rt::System;", "actix") && !names("let bytes = bytes;", "bytes"));
    assert!(!names("crate::tracing::x", "tracing") && !names("self.clap", "clap"));
}
