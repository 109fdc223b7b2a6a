//! The search indexes to restore.

use std::collections::BTreeMap;

use almandine_catalog::Args;
use almandine_search::{Catalog, Source};
use anyhow::{Context, Result};

use super::code::Existing;
use crate::client::ErrorReply;
use crate::loader::Loader;
use crate::output;

/// The definitions of each shard.
#[derive(Debug, Default)]
pub(super) struct Indexes(BTreeMap<usize, Catalog>);

impl Indexes {
    pub(super) fn of(&mut self, shard: usize) -> &mut Catalog {
        self.0.entry(shard).or_default()
    }

    /// Applies a recorded command.
    pub(super) fn apply(&mut self, shard: usize, args: Args<'_>) -> Result<()> {
        Ok(self
            .of(shard)
            .apply(&Vec::from_iter(args.from(0).map(Vec::from)), Source::Replay)?)
    }

    /// Creates the first shard's version of each index.
    pub(super) fn create(&self, loader: &mut Loader, existing: Existing) -> Result<()> {
        let mut all = Catalog::default();
        self.0.values().try_for_each(|it| all.load(&it.encode()))?;
        // FLUSHALL leaves a cluster's indexes.
        match (existing == Existing::Delete).then(|| loader.index_names()) {
            // The target has an earlier release, or the user has no access to search.
            Some(Err(error)) if ErrorReply::of(&error).is_some() => {}
            Some(names) => names?.iter().try_for_each(|name| loader.drop_index(name))?,
            None => {}
        }
        if existing == Existing::Keep && !all.is_empty() {
            for name in loader
                .index_names()?
                .iter()
                .filter(|it| all.find(it).is_some())
            {
                output::line(format!(
                    "Keeping the target's search index {}.",
                    output::word(name)
                ));
            }
        }
        loader
            .add_indexes(&all, existing == Existing::Overwrite)
            .context("cannot create the search indexes")
    }
}
