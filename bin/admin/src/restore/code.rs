//! The function libraries and cached scripts to restore.

use std::collections::{BTreeMap, BTreeSet};

use almandine_catalog::Args;
use almandine_storage::formats::rdb;
use anyhow::{Context, Error, Result};

use crate::loader::Loader;
use crate::output;

#[derive(Debug, Default)]
pub(super) struct Code {
    /// The libraries of each shard, by name.
    libraries: BTreeMap<usize, BTreeMap<String, Vec<u8>>>,
    pub(super) scripts: BTreeSet<Vec<u8>>,
}

impl Code {
    pub(super) fn add_library(&mut self, shard: usize, code: &[u8]) {
        let text = String::from_utf8_lossy(code);
        let header = text.lines().next().unwrap_or_default();
        let mut options = header
            .split_whitespace()
            .filter_map(|word| word.split_once('='));
        let name = options
            .find(|it| it.0.eq_ignore_ascii_case("name"))
            .map_or(header, |it| it.1.trim_matches(['"', '\'']));
        self.libraries
            .entry(shard)
            .or_default()
            .insert(name.to_owned(), code.to_vec());
    }

    /// Applies a recorded FUNCTION or SCRIPT command.
    pub(super) fn apply(&mut self, shard: usize, args: Args<'_>) -> Result<()> {
        let (libraries, last) = (
            self.libraries.entry(shard).or_default(),
            args.at(args.len() - 1),
        );
        if args.is(0, "script") {
            self.scripts
                .extend(args.is(1, "load").then(|| last.to_vec()));
        } else if args.is(1, "load") {
            self.add_library(shard, last);
        } else if args.is(1, "delete") {
            libraries.remove(&*String::from_utf8_lossy(last));
        } else if args.is(1, "flush") {
            libraries.clear();
        } else if args.is(1, "restore") {
            if args.is(3, "flush") {
                libraries.clear();
            }
            for code in rdb::restore_functions(args.at(2)).map_err(Error::msg)? {
                self.add_library(shard, &code);
            }
        }
        Ok(())
    }

    /// Returns the first shard's version of each library.
    pub(super) fn libraries(&self) -> BTreeMap<&String, &Vec<u8>> {
        self.libraries.values().rev().flatten().collect()
    }

    /// Returns the shard and the name of each library that [`Code::libraries`] leaves out.
    pub(super) fn conflicts(&self) -> Vec<(usize, &String)> {
        let chosen = self.libraries();
        let all = self
            .libraries
            .iter()
            .flat_map(|(&shard, it)| it.iter().map(move |it| (shard, it)));
        all.filter(|(_, (name, code))| chosen[name] != *code)
            .map(|(shard, (name, _))| (shard, name))
            .collect()
    }

    /// Only a node can compile the libraries. They go in one atomic command, so a bad one changes nothing.
    pub(super) fn load(&self, loader: &mut Loader, existing: Existing) -> Result<()> {
        let libraries = self.libraries();
        if existing == Existing::Keep {
            for code in libraries.values() {
                loader.add_library(code)?;
            }
        } else if existing == Existing::Delete || !libraries.is_empty() {
            let mut payload = Vec::new();
            rdb::dump_functions(libraries.values().map(|it| it.as_slice()), &mut payload);
            let policy = if existing == Existing::Delete {
                "FLUSH"
            } else {
                "REPLACE"
            };
            loader
                .broadcast(&[b"FUNCTION", b"RESTORE", &payload, policy.as_bytes()])
                .context("cannot load the function libraries")?;
        }
        // A user that may restore keys need not be allowed to load scripts.
        let load = |source: &Vec<u8>| loader.broadcast(&[b"SCRIPT", b"LOAD", source]).map(drop);
        if let Err(error) = self.scripts.iter().try_for_each(load) {
            output::line(format!(
                "warning: cannot load the cached scripts: {error:#}"
            ));
        }
        Ok(())
    }
}

/// What happens to the libraries of the target.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Existing {
    Keep,
    Overwrite,
    Delete,
}
