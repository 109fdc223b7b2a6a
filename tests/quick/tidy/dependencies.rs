//! Where third-party crates and the APIs of one operating system may be used.

use std::collections::BTreeSet;

use super::{assert_none, is_in, refers_to, sources};

/// A third-party crate, and the non-test files (or directories, ending in `/`) that may use it.
struct Dependency {
    name: &'static str,
    allowed_in: &'static [&'static str],
}

const fn dependency(name: &'static str, allowed_in: &'static [&'static str]) -> Dependency {
    Dependency { name, allowed_in }
}

/// The crates whose types and calls must not spread.
const DEPENDENCIES: &[Dependency] = &[
    // The crate root starts the root actor.
    dependency("actix", &["node/src/actors/", "node/src/lib.rs"]),
    dependency("actix_rt", &["node/src/actors/"]),
    dependency(
        "libc",
        &[
            "storage/platform/src/",
            "node/src/actors/connection/io_uring/",
        ],
    ),
    dependency("protobuf", &["cluster/src/raft/"]),
    dependency("raft", &["cluster/src/raft/"]),
    dependency("sled", &["storage/src/formats/meta_store/"]),
];

#[test]
fn dependencies_are_used_only_where_allowed() {
    let sources = sources();
    let products = Vec::from_iter(sources.iter().map(|it| (it, Vec::from_iter(it.product()))));
    let mut errors = Vec::new();
    for Dependency { name, allowed_in } in DEPENDENCIES {
        let mut used = BTreeSet::new();
        for (source, lines) in &products {
            if !source.text.contains(name) {
                continue;
            }
            let Some((number, _)) = lines.iter().find(|(_, line)| refers_to(line, name)) else {
                continue;
            };
            match allowed_in
                .iter()
                .find(|location| is_in(&source.path, location))
            {
                Some(location) => drop(used.insert(*location)),
                None => errors.push(format!("{}:{number} uses {name}", source.path)),
            }
        }
        let unused = allowed_in
            .iter()
            .filter(|location| !used.contains(*location));
        errors.extend(unused.map(|location| format!("{location} no longer uses {name}")));
    }
    assert_none("misplaced dependencies", errors);
}

#[test]
fn only_the_platform_crate_and_io_uring_know_the_system() {
    const ALLOWED: [&str; 6] = [
        "node/src/actors/tier/mod.rs",
        "node/src/actors/tier/io_uring.rs",
        "storage/platform/",
        "node/src/actors/connection/io_uring/",
        "node/src/actors/connection/mod.rs",
        "node/src/actors/connection/socket.rs",
    ];
    const MARKS: [&str; 7] = [
        "std::os::",
        "target_os",
        "target_env",
        "(unix)",
        "(windows)",
        "\"/proc",
        "\"/dev/",
    ];
    let mut found = Vec::new();
    for source in sources()
        .iter()
        .filter(|source| !ALLOWED.iter().any(|it| is_in(&source.path, it)))
    {
        let lines = source
            .product()
            .filter(|(_, line)| MARKS.iter().any(|it| line.contains(it)));
        found.extend(lines.map(|(number, _)| format!("{}:{number}", source.path)));
    }
    assert_none("code for one operating system", found);
}
