//! Checks that modules in the `node` packages follow the layering in `docs/architecture.md`.

use std::collections::BTreeSet;
use std::fs;

use crate::{DRAWING, Source, none, root, sources};

/// The layer name for files directly in a listed folder. `lib.rs` and `mod.rs` only declare modules and are exempt.
const FILES: &str = "*.rs";

/// A row of the layering table.
struct Layers {
    folder: String,
    /// Layer names, highest first.
    names: Vec<String>,
}

impl Layers {
    /// Parses a row of the form ``| `folder` | `a` → `b` |``.
    fn of_row(row: &str) -> Option<Layers> {
        let mut quoted = row.split('`').skip(1).step_by(2).map(str::to_owned);
        let folder = quoted.next().filter(|_| row.contains(" → "))?;
        let names = quoted.collect();
        Some(Layers { folder, names })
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
    fn upwards(&self, source: &Source) -> Vec<String> {
        let place = |name: &str| self.names.iter().position(|known| known == name);
        let Some(own) = self.layer_of(&source.path) else {
            return Vec::new();
        };
        let named = named_paths(source);
        let layers = named.iter().filter_map(|path| self.layer_of(path));
        let above = layers.filter(|layer| place(layer) < place(own));
        let told =
            above.map(|layer| format!("{} names {layer}, which stands above it", source.path));
        told.collect()
    }
}

/// Returns the `crate::` and `super::` references in a file's non-test code, as workspace-relative paths.
fn named_paths(source: &Source) -> BTreeSet<String> {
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
    let text = fs::read_to_string(root().join(DRAWING)).expect("a manual");
    text.lines().filter_map(Layers::of_row).collect()
}

#[test]
fn arrows_between_folders_point_downwards() {
    let (sources, listed) = (sources(), listed());
    let product = || sources.iter().filter(|source| !source.is_test());
    let mut wrong = Vec::new();
    for layers in &listed {
        let there = product().filter_map(|source| layers.layer_of(&source.path));
        let there: BTreeSet<&str> = there.collect();
        let names = layers.names.iter().map(String::as_str);
        assert_eq!(there, names.collect(), "the folders of {}", layers.folder);
        wrong.extend(product().flat_map(|source| layers.upwards(source)));
    }
    for source in product().filter(|source| source.package.starts_with("node")) {
        let is_in_folder = source.path.split('/').count() > source.package.split('/').count() + 2;
        if is_in_folder
            && !listed
                .iter()
                .any(|layers| source.path.starts_with(&layers.folder))
        {
            wrong.push(format!("the folder of {} is not listed", source.path));
        }
    }
    none("arrows between folders", wrong);
}

#[test]
fn an_arrow_upwards_is_found_however_it_is_written() {
    let layers =
        Layers::of_row("| `node/engine/src` | `shard` → `stats` → `acl` |").expect("a row");
    let count = |text: &str| {
        let source = Source {
            package: "node/engine",
            path: "node/engine/src/stats/meter.rs".to_owned(),
            text: text.to_owned(),
        };
        layers.upwards(&source).len()
    };
    assert_eq!(
        count("use crate::acl::User;\nuse super::Stats;\n// crate::shard"),
        0
    );
    assert_eq!(count("use crate::shard::Shard;"), 1);
    assert_eq!(
        count("use crate::{\n    acl::{self, User as U},\n    shard,\n};"),
        1
    );
    assert_eq!(count("fn f(_: &super::super::shard::Shard) {}"), 1);
}
