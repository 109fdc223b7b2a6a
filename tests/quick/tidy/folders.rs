//! Checks that the folders of a crate follow the layering in `docs/architecture.md`.

use std::collections::BTreeSet;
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
    fn violations(&self, source: &Source) -> Vec<String> {
        let rank = |name: &str| {
            self.layers
                .iter()
                .position(|it| it.iter().any(|known| known == name))
        };
        let Some(own) = self.layer_of(&source.path) else {
            return Vec::new();
        };
        let referenced = referenced_paths(source);
        let layers = referenced.iter().filter_map(|path| self.layer_of(path));
        // A name that the crate's root re-exports counts as part of the highest layer.
        let above = layers.filter(|layer| Some(rank(layer).unwrap_or(0)) < rank(own));
        let errors =
            above.map(|layer| format!("{} depends on the higher layer {layer}", source.path));
        errors.collect()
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
    let product = || sources.iter().filter(|source| !source.is_test());
    let mut errors = Vec::new();
    for layers in &listed {
        let actual = product().filter_map(|source| layers.layer_of(&source.path));
        let actual: BTreeSet<&str> = actual.collect();
        let names = layers.layers.iter().flatten().map(String::as_str);
        assert_eq!(actual, names.collect(), "the folders of {}", layers.folder);
        errors.extend(product().flat_map(|source| layers.violations(source)));
    }
    for source in product().filter(|source| source.package.starts_with("node")) {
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
        layers.violations(&source).len()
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
fn only_the_table_of_restrictions_permits_appends_to_the_journal() {
    let grants = |source: &Source| {
        let mut lines = source.product();
        !source.is_test() && lines.any(|(_, line)| line.contains("Permit::grant"))
    };
    let found = Vec::from_iter(sources().into_iter().filter(grants).map(|it| it.path));
    assert_eq!(found, ["node/engine/src/execution/own_writes.rs"]);
}
