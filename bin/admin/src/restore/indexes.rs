//! The search indexes to restore.

use std::collections::BTreeMap;

use almandine_catalog::Args;
use almandine_cluster::topology::{SettingKind, SettingValue, Settings, SettingsUpdate};
use almandine_search::{Catalog, Entry, Source};
use anyhow::{Context, Result, ensure};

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

    fn merged(&self) -> Result<Catalog> {
        let mut all = Catalog::default();
        self.0
            .values()
            .try_for_each(|catalog| all.load(&catalog.encode()))?;
        Ok(all)
    }

    /// Fails if even an empty cluster would refuse the definitions for their size.
    pub(super) fn check_cluster_limits(&self) -> Result<()> {
        const REMEDY: &str = "too large for a cluster; restore into a node or a group, and shrink or drop some there";
        let all = self.merged()?;
        let mut update = SettingsUpdate::default();
        update.extend_settings();
        for entry in all.entries_changed_since(&Catalog::default()) {
            let key = match entry {
                Entry::Index(name) => SettingKind::Index.key(name),
                Entry::Dictionary(name) => SettingKind::Dictionary.key(name),
            };
            let encoded = all.encode_entry(entry).unwrap_or_default();
            ensure!(
                encoded.len() <= Entry::CLUSTER_BYTES_MAX,
                "the words of the search {key} are {REMEDY}"
            );
            update
                .entries
                .insert(key, Some(SettingValue::Defined(encoded)));
        }
        ensure!(
            Settings::default().check_size(&update).is_ok(),
            "the search indexes and dictionaries are {REMEDY}"
        );
        Ok(())
    }

    /// Creates the first shard's version of each index.
    pub(super) fn create(&self, loader: &mut Loader, existing: Existing) -> Result<()> {
        let all = self.merged()?;
        // FLUSHALL leaves a cluster's indexes.
        match (existing == Existing::Delete).then(|| loader.index_names()) {
            // The user may have no access to search.
            Some(Err(error)) if ErrorReply::of(&error).is_some() => {}
            Some(names) => names?.iter().try_for_each(|name| loader.drop_index(name))?,
            None => {}
        }
        if existing == Existing::Delete
            && let Err(error) = loader.drop_cluster_dictionaries()
        {
            output::notice(format!(
                "warning: any spelling dictionaries of the target remain: {error:#}"
            ));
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
