//! Checks that the folders of a crate follow the layering in `docs/architecture.md`.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;

use super::{ARCHITECTURE_PAGE, Source, assert_none, root, sources};

/// The layer name for files directly in a listed folder. `lib.rs` and `mod.rs` only declare modules and are exempt.
const FILES: &str = "*.rs";

/// A row of the layering table.
struct Layers {
    folder: String,
    /// The layers, highest first. Folders of one layer may use each other.
    layers: Vec<Vec<String>>,
}

impl Layers {
    /// Parses a row of the form ``| `folder` | `a` → `b` ↔ `c` |``.
    fn parse_row(row: &str) -> Option<Layers> {
        let quoted =
            |text: &str| Vec::from_iter(text.split('`').skip(1).step_by(2).map(str::to_owned));
        let (folder, layers) = row.split_once(" | ").filter(|_| row.contains(" → "))?;
        Some(Layers {
            folder: quoted(folder).pop()?,
            layers: layers.split(" → ").map(quoted).collect(),
        })
    }

    /// Returns the layer of a workspace-relative file or module path.
    fn layer_of<'a>(&self, path: &'a str) -> Option<&'a str> {
        let rest = path.strip_prefix(&self.folder)?.strip_prefix('/')?;
        let first = rest.split('/').next()?;
        let name = first.trim_end_matches(".rs");
        match root().join(&self.folder).join(name).is_dir() {
            true => Some(name),
            false => (!["lib", "mod"].contains(&name)).then_some(FILES),
        }
    }

    /// Returns an error for each reference from `source` to a higher layer.
    fn violations(&self, source: &Source, aliases: &Aliases) -> Vec<String> {
        let rank = |name: &str| {
            self.layers
                .iter()
                .position(|it| it.iter().any(|known| known == name))
        };
        let Some(own) = self.layer_of(&source.path) else {
            return Vec::new();
        };
        let referenced = aliases.resolved_paths(source);
        let layers = referenced.iter().filter_map(|path| self.layer_of(path));
        // A name that the crate's root defines counts as part of the highest layer.
        let above = layers.filter(|layer| Some(rank(layer).unwrap_or(0)) < rank(own));
        let errors =
            above.map(|layer| format!("{} depends on the higher layer {layer}", source.path));
        errors.collect()
    }
}

/// The names that the roots of the crates import or re-export. A reference to one depends on the module that defines it.
#[derive(Default)]
struct Aliases {
    /// Maps `cluster/src/id` to `cluster/src/primitives/id`, for example.
    targets: BTreeMap<String, String>,
}

impl Aliases {
    fn of(sources: &[Source]) -> Aliases {
        let mut targets = BTreeMap::new();
        for source in sources {
            let folder = format!("{}/src", source.package);
            if source.path != format!("{folder}/lib.rs") {
                continue;
            }
            let code: String = source.product().map(|(_, line)| line.trim()).collect();
            let trees = code.split("use ").skip(1);
            for path in trees.flat_map(|tree| expand(tree).0) {
                let path = path
                    .trim_start_matches("self::")
                    .trim_start_matches("crate::");
                if let Some((_, name)) = path.rsplit_once("::") {
                    let target = format!("{folder}/{}", path.replace("::", "/"));
                    targets.insert(format!("{folder}/{name}"), target);
                }
            }
        }
        Aliases { targets }
    }

    /// Like [`referenced_paths`], but replaces a path that starts with an alias by the target of that alias.
    fn resolved_paths(&self, source: &Source) -> BTreeSet<String> {
        let depth = source.package.split('/').count() + 2;
        let resolve = |path: String| {
            let start = Vec::from_iter(path.split('/').take(depth)).join("/");
            self.targets.get(&start).cloned().unwrap_or(path)
        };
        referenced_paths(source).into_iter().map(resolve).collect()
    }
}

/// Returns the `crate::` and `super::` references in a file's non-test code, as workspace-relative paths.
fn referenced_paths(source: &Source) -> BTreeSet<String> {
    let module = source.path.trim_end_matches(".rs").trim_end_matches("/mod");
    let code: String = source.product().map(|(_, line)| line.trim()).collect();
    let mut paths = BTreeSet::new();
    for (at, _) in code
        .match_indices("crate::")
        .chain(code.match_indices("super::"))
    {
        if code[..at].ends_with("::") {
            continue;
        }
        for path in expand(&code[at..]).0 {
            let mut parts: Vec<&str> = module.split('/').collect();
            for part in path.split("::") {
                match part {
                    "crate" => parts.truncate(source.package.split('/').count() + 1),
                    "super" => drop(parts.pop()),
                    name => parts.push(name),
                }
            }
            paths.insert(parts.join("/"));
        }
    }
    paths
}

/// Expands a leading use tree such as `a::{b, c::{d, e}}`. Returns its paths and the remaining text.
fn expand(text: &str) -> (Vec<String>, &str) {
    let end = text.find(|c: char| !c.is_alphanumeric() && !"_:".contains(c));
    let (prefix, mut rest) = text.split_at(end.unwrap_or(text.len()));
    if !prefix.ends_with("::") || !rest.starts_with('{') {
        return (vec![prefix.to_owned()], rest);
    }
    let mut paths = Vec::new();
    while let Some(item) = rest.strip_prefix(['{', ',']) {
        let (inner, after) = expand(item.trim_start());
        let inner = inner.iter().filter(|path| !path.is_empty());
        paths.extend(inner.map(|path| format!("{prefix}{path}")));
        rest = after.trim_start_matches(|c| !",}".contains(c));
    }
    (paths, rest.strip_prefix('}').unwrap_or(rest))
}

fn listed() -> Vec<Layers> {
    let text = fs::read_to_string(root().join(ARCHITECTURE_PAGE)).expect("the architecture page");
    text.lines().filter_map(Layers::parse_row).collect()
}

#[test]
fn modules_depend_only_on_lower_layers() {
    let (sources, listed) = (sources(), listed());
    let aliases = Aliases::of(&sources);
    let product = || sources.iter().filter(|source| !source.is_test());
    let mut errors = Vec::new();
    for layers in &listed {
        let actual = product().filter_map(|source| layers.layer_of(&source.path));
        let actual: BTreeSet<&str> = actual.collect();
        let names = layers.layers.iter().flatten().map(String::as_str);
        assert_eq!(actual, names.collect(), "the folders of {}", layers.folder);
        errors.extend(product().flat_map(|source| layers.violations(source, &aliases)));
    }
    let needs_row = |source: &&Source| {
        source.package.starts_with("node") || source.path.starts_with("cluster/src/")
    };
    for source in product().filter(needs_row) {
        let is_in_folder = source.path.split('/').count() > source.package.split('/').count() + 2;
        if is_in_folder
            && !listed
                .iter()
                .any(|layers| source.path.starts_with(&layers.folder))
        {
            errors.push(format!("the folder of {} is not listed", source.path));
        }
    }
    assert_none("module layering violations", errors);
}

#[test]
fn detects_violations_in_any_import_style() {
    let layers =
        Layers::parse_row("| `node/engine/src` | `shard` → `stats` → `clients` |").expect("a row");
    let count = |text: &str| {
        let source = Source {
            package: "node/engine",
            path: "node/engine/src/stats/meter.rs".to_owned(),
            text: text.to_owned(),
        };
        layers.violations(&source, &Aliases::default()).len()
    };
    assert_eq!(
        count("use crate::clients::User;\nuse super::Stats;\n// crate::shard"),
        0
    );
    assert_eq!(count("use crate::shard::Shard;"), 1);
    assert_eq!(
        count("use crate::{\n    clients::{self, User as U},\n    shard,\n};"),
        1
    );
    assert_eq!(count("fn f(_: &super::super::shard::Shard) {}"), 1);
}

#[test]
fn a_reexport_counts_as_the_folder_that_defines_it() {
    let source = |path: &str, text: &str| Source {
        package: "cluster",
        path: format!("cluster/src/{path}"),
        text: text.to_owned(),
    };
    let crate_root = "pub use self::bus::{duplicates, frame};\nuse primitives::encoding;";
    let aliases = Aliases::of(&[source("lib.rs", crate_root)]);
    let layers =
        Layers::parse_row("| `cluster/src` | `bus` → `topology` → `primitives` |").expect("a row");
    let violations = |text: &str| layers.violations(&source("topology/mod.rs", text), &aliases);
    assert_eq!(violations("use crate::encoding::bytes;"), [""; 0]);
    assert_eq!(
        violations("use crate::frame::Body;"),
        ["cluster/src/topology/mod.rs depends on the higher layer bus"]
    );
}

/// A value can be in the tier or compressed, so the table joins these folders to `keyspace`. They need nothing else of it.
#[test]
fn types_and_formats_know_no_database() {
    const LOWER: [&str; 2] = ["storage/src/types/", "storage/src/formats/"];
    const ALLOWED: [&str; 2] = ["tier", "compression"];
    let sources = sources();
    let aliases = Aliases::of(&sources);
    let is_lower = |source: &&Source| LOWER.iter().any(|it| source.path.starts_with(it));
    let mut errors = Vec::new();
    for source in sources.iter().filter(is_lower) {
        for path in aliases.resolved_paths(source) {
            if let Some(rest) = path.strip_prefix("storage/src/keyspace/")
                && !ALLOWED.iter().any(|it| rest.starts_with(it))
            {
                errors.push(format!("{} depends on {path}", source.path));
            }
        }
    }
    assert_none("module layering violations", errors);
}

#[test]
fn only_the_table_of_restrictions_permits_appends_to_the_journal() {
    let grants = |source: &Source| {
        let mut lines = source.product();
        !source.is_test() && lines.any(|(_, line)| line.contains("Permit::grant"))
    };
    let found = Vec::from_iter(sources().into_iter().filter(grants).map(|it| it.path));
    assert_eq!(found, ["node/engine/src/execution/checks/own_writes.rs"]);
}
