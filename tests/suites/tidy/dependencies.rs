//! Where third-party crates and the APIs of one operating system may be used.

use std::collections::BTreeSet;
use std::path::Path;

use super::{assert_none, is_in, is_ours, manifest, refers_to, sources};

/// A third-party crate, and the non-test files (or directories, ending in `/`) that may use it.
struct Dependency {
    name: &'static str,
    allowed_in: &'static [&'static str],
}

const fn dependency(name: &'static str, allowed_in: &'static [&'static str]) -> Dependency {
    Dependency { name, allowed_in }
}

/// All third-party dependencies. Adding one, or using one in a new location, requires an entry here.
const DEPENDENCIES: &[Dependency] = &[
    dependency(
        "actix",
        // The crate root starts the root actor.
        &["node/src/actors/", "node/src/lib.rs"],
    ),
    dependency("actix_rt", &["node/src/actors/"]),
    dependency("anyhow", &["bin/admin/src/"]),
    dependency(
        "arc_swap",
        &[
            "node/engine/src/node/",
            "node/engine/src/cluster/mod.rs",
            "node/resources/src/published.rs",
            "node/journal/src/replication/mod.rs",
            "node/tls/src/credentials.rs",
            "node/token/src/lib.rs",
        ],
    ),
    // HTTP basic authentication and the status page's content hashes.
    dependency("base64", &["node/monitoring/src/"]),
    dependency(
        "bitflags",
        &[
            "node/forwarding/src/policy.rs",
            "node/catalog/src/",
            "node/engine/src/scripting/flags.rs",
        ],
    ),
    dependency(
        "bytes",
        &[
            "node/endpoint/src/",
            "node/forwarding/src/wire.rs",
            "node/src/actors/connection/outbox.rs",
            "node/src/actors/endpoint/router/mod.rs",
            "node/src/actors/owner/",
            "bin/admin/src/store/",
            "node/src/actors/bus/",
        ],
    ),
    dependency("blake3", &["node/src/actors/bus/codec.rs"]),
    dependency("cc", &["bin/allocator/build.rs", "node/lua/build.rs"]),
    // `garnet/` defines Garnet-compatible aliases for the command-line flags.
    dependency(
        "clap",
        &[
            "bin/src/cli.rs",
            "bin/src/garnet/",
            "bin/src/mistakes.rs",
            "bin/src/service.rs",
            "bin/src/subcommands.rs",
            "bin/src/check/",
            "bin/admin/src/",
            "bin/src/manual.rs",
            "bin/src/dev/flags.rs",
            "bin/src/drill/flags.rs",
        ],
    ),
    dependency("clap_complete", &["bin/src/manual.rs"]),
    dependency("clap_mangen", &["bin/src/manual.rs"]),
    dependency("comfy_table", &["bin/admin/src/output.rs"]),
    dependency("indicatif", &["bin/admin/src/"]),
    dependency(
        "parking_lot",
        &[
            "node/audit/src/",
            "node/token/src/",
            "node/journal/src/",
            "node/engine/src/",
            "node/src/actors/",
        ],
    ),
    dependency(
        "percent_encoding",
        &["bin/admin/src/client/", "bin/admin/src/store/google.rs"],
    ),
    dependency("rustyline", &["bin/admin/src/cli/prompt.rs"]),
    dependency("ratatui", &["bin/admin/src/top/"]),
    dependency("signal_hook", &["storage/platform/src/"]),
    dependency("object_store", &["bin/admin/src/store/"]),
    dependency("futures_util", &["bin/admin/src/store/"]),
    dependency(
        "chrono",
        &["bin/admin/src/time.rs", "storage/search/src/expression/"],
    ),
    dependency("humantime", &["bin/admin/src/backup/", "node/audit/src/"]),
    dependency("jsonwebtoken", &["node/token/src/"]),
    dependency("reqwest", &["node/src/actors/token/"]),
    dependency("crc_fast", &["storage/src/formats/rdb/"]),
    dependency(
        "crc",
        &["storage/src/formats/meta_store/", "cluster/src/slot.rs"],
    ),
    dependency(
        "foldhash",
        &[
            "node/endpoint/src/scripts.rs",
            "node/forwarding/src/",
            "storage/search/src/index/prefixes.rs",
            "storage/search/src/index/dictionary.rs",
            "storage/search/src/index/vectors/digests.rs",
            "storage/src/primitives/regex.rs",
            "storage/src/keyspace/db/label_index.rs",
            "storage/src/keyspace/tier/",
            "node/engine/src/registries/outgoing.rs",
            "node/engine/src/scripting/scripts.rs",
            "storage/src/primitives/table/hashing.rs",
            "storage/src/keyspace/db/waiters.rs",
            "storage/src/types/listpack/import.rs",
            "storage/src/types/vector/loader.rs",
        ],
    ),
    // Nonces for cluster bus authentication, and ACL GENPASS.
    dependency(
        "getrandom",
        &[
            "node/src/actors/bus/",
            "node/src/actors/config/",
            "node/engine/src/commands/acl/",
            "node/engine/src/commands/client/member.rs",
            "node/monitoring/src/console/diagnosis/viewer.rs",
        ],
    ),
    dependency("hmac", &["node/src/actors/bus/", "node/acl/src/member.rs"]),
    dependency(
        "sha2",
        &[
            "node/src/actors/endpoint/router/mod.rs",
            "bin/admin/src/",
            "node/src/actors/bus/",
            "node/catalog/src/params/password.rs",
            "node/acl/src/member.rs",
            "node/monitoring/src/page.rs",
        ],
    ),
    dependency("httparse", &["node/src/actors/http/"]),
    dependency("httpdate", &["node/src/actors/http/"]),
    // A separate stack, so that a slow script can be suspended.
    dependency("corosensei", &["node/lua/src/"]),
    dependency("hdrhistogram", &["node/engine/src/stats/"]),
    // The alternative client transport, including all of its unsafe code.
    dependency(
        "io_uring",
        &[
            "node/src/actors/tier/io_uring.rs",
            "node/src/actors/connection/io_uring/",
        ],
    ),
    dependency(
        "itoa",
        &[
            "protocol/src/number/",
            "storage/src/",
            "node/datatypes/src/",
            "node/engine/src/commands/",
            "node/lua/src/",
        ],
    ),
    dependency(
        "libc",
        &[
            "storage/platform/src/",
            "node/src/actors/connection/io_uring/",
        ],
    ),
    dependency("lz4_flex", &["storage/src/formats/rdb/"]),
    dependency("libmimalloc_sys", &["bin/allocator/src/lib.rs"]),
    dependency(
        "memchr",
        &[
            "protocol/src/",
            "cluster/src/slot.rs",
            "node/datatypes/src/array/search.rs",
            "node/datatypes/src/label_query/filter.rs",
            "node/datatypes/src/vector/filter/value.rs",
            "node/lua/src/library/strings.rs",
            "storage/search/src/",
        ],
    ),
    dependency("mlua_sys", &["node/lua/src/"]),
    // Selects dot product and bit operation kernels by CPU feature.
    dependency(
        "multiversion",
        &[
            "storage/src/types/vector/kernels.rs",
            "storage/src/primitives/bits/mod.rs",
            "storage/src/primitives/bits/",
        ],
    ),
    dependency("num_bigint", &["protocol/src/number/"]),
    dependency("pkcs8", &["node/tls/src/files.rs"]),
    dependency("protobuf", &["cluster/src/raft/", "cluster/src/record.rs"]),
    dependency("raft", &["cluster/src/raft/", "cluster/src/record.rs"]),
    dependency("rand", &[]),
    dependency("rayon_core", &["node/src/actors/shard/parallelism.rs"]),
    // Certificates for tests.
    dependency("rcgen", &[]),
    // Matches untrusted patterns in linear time.
    dependency("regex_automata", &["storage/src/primitives/regex.rs"]),
    dependency("jsonc_parser", &["bin/src/garnet/file.rs"]),
    dependency(
        "zmij",
        &[
            "storage/src/types/json/number.rs",
            "storage/src/types/time_series/text.rs",
        ],
    ),
    // A third-party client for tests.
    dependency("redis", &[]),
    dependency(
        "rmp_serde",
        &[
            "node/forwarding/src/wire.rs",
            "bin/admin/src/import/scan.rs",
            "cluster/src/health/successor.rs",
            "cluster/src/raft/state.rs",
            "cluster/src/site/",
            "node/engine/src/cluster/label_query.rs",
            "node/engine/src/cluster/search.rs",
            "storage/search/src/pipeline/rows.rs",
        ],
    ),
    dependency(
        "serde_bytes",
        &[
            "node/forwarding/src/",
            "node/engine/src/cluster/label_query.rs",
            "node/engine/src/cluster/search.rs",
            "storage/search/src/",
        ],
    ),
    // Returns the answers of other nodes to a query, which is a future.
    dependency(
        "futures_channel",
        &["node/engine/src/", "node/src/actors/bus/"],
    ),
    dependency("hashbrown", &["storage/search/src/index/dictionary.rs"]),
    dependency("roaring", &["storage/search/src/"]),
    dependency("rust_stemmers", &["storage/search/src/text/mod.rs"]),
    dependency("frostem", &["storage/search/src/text/mod.rs"]),
    dependency("opencc_characters", &["storage/search/src/text/chinese.rs"]),
    dependency("rphonetic", &["storage/search/src/text/mod.rs"]),
    dependency("jieba_rs", &["storage/search/src/text/chinese.rs"]),
    dependency("geo", &["storage/search/src/shape.rs"]),
    dependency("wkt", &["storage/search/src/shape.rs"]),
    // TLS is confined to one package.
    dependency("rustls", &["node/tls/src/"]),
    dependency("rustls_native_certs", &["node/tls/src/client.rs"]),
    dependency(
        "serde",
        &[
            "node/audit/src/",
            "node/token/src/",
            "node/forwarding/src/",
            "node/src/actors/owner/transport.rs",
            "bin/admin/src/",
            "cluster/src/",
            "node/engine/src/cluster/label_query.rs",
            "node/engine/src/cluster/search.rs",
            "storage/search/src/",
            "node/monitoring/src/",
        ],
    ),
    dependency(
        "serde_json",
        &[
            "bin/admin/src/",
            "node/monitoring/src/",
            "node/engine/src/node/incidents.rs",
            "node/audit/src/",
            "node/token/src/",
        ],
    ),
    dependency(
        "sha1_smol",
        &[
            "node/engine/src/commands/cluster/scan.rs",
            "node/engine/src/commands/server/debug/",
            "node/datatypes/src/stream/add.rs",
            "node/forwarding/src/script.rs",
            "node/lua/src/api.rs",
        ],
    ),
    // Stores the cluster state. No sled type leaves the metadata store.
    dependency("sled", &["storage/src/formats/meta_store/"]),
    dependency("slog", &["cluster/src/raft/mod.rs"]),
    dependency(
        "socket2",
        &[
            "bin/admin/src/client/",
            "node/src/actors/replication/upstream/connection.rs",
            "storage/platform/src/",
            "node/src/actors/connection/io_uring/",
            "node/src/actors/listener/",
        ],
    ),
    dependency(
        "tokio",
        &[
            "bin/admin/src/store/",
            "node/src/actors/",
            "bin/src/signals.rs",
            "storage/platform/src/",
        ],
    ),
    dependency(
        "tokio_util",
        &["node/src/actors/bus/", "node/src/actors/owner/"],
    ),
    dependency(
        "tracing",
        &[
            "node/journal/src/",
            "node/resources/src/progress.rs",
            "node/src/",
            "node/engine/src/",
            "node/datatypes/src/stream/add.rs",
            "node/sentinel/src/",
            "bin/src/",
            "bin/allocator/",
        ],
    ),
    dependency("tracing_subscriber", &["bin/src/logging/"]),
    dependency("dunce", &["storage/platform/src/"]),
    dependency("windows_service", &["storage/platform/src/"]),
    dependency("windows_sys", &["storage/platform/src/"]),
    dependency("x509_cert", &["node/tls/src/certificate/mod.rs"]),
    dependency(
        "xxhash_rust",
        &[
            "node/engine/src/execution/forwarded/rules.rs",
            "node/datatypes/src/string/condition.rs",
            "node/engine/src/execution/loader/fingerprint.rs",
            "storage/src/keyspace/digest/mod.rs",
            "storage/src/keyspace/tier/cold.rs",
            "storage/search/src/",
        ],
    ),
    dependency(
        "zstd",
        &[
            "node/src/actors/replication/compression.rs",
            "storage/src/formats/rdb/",
        ],
    ),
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
fn every_dependency_is_listed() {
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
