//! Creates search indexes on the target.

use almandine_protocol::Value;
use almandine_search::{Catalog, Command};
use almandine_storage::formats::rdb::search::dictionary_commands;
use anyhow::{Context, Result};

use super::Loader;
use crate::client::{Connection, field};
use crate::deployment::Mode;

impl Loader {
    /// Runs `step` on one primary. In a cluster, definitions apply to all.
    fn on_one_primary<T: Send>(
        &mut self,
        step: impl Fn(&mut Connection) -> Result<T> + Sync,
    ) -> Result<T> {
        let results = self.on_each_primary(|connection, node, deployment| {
            let is_first = deployment
                .primaries()
                .next()
                .is_some_and(|it| it.address == node.address);
            is_first.then(|| step(connection)).transpose()
        })?;
        results
            .into_iter()
            .flatten()
            .next()
            .context("the target has no primary")
    }

    pub(crate) fn index_names(&mut self) -> Result<Vec<Vec<u8>>> {
        let names = self
            .on_one_primary(|it| it.call(&["FT._LIST"]))?
            .elements()
            .unwrap_or_default();
        Ok(names
            .iter()
            .filter_map(Value::bytes)
            .map(Vec::from)
            .collect())
    }

    /// Keeps its documents.
    pub(crate) fn drop_index(&mut self, name: &[u8]) -> Result<()> {
        self.on_one_primary(|it| it.call(&[b"FT._DROPINDEXIFX", name]))
            .map(drop)
    }

    /// FLUSHALL leaves the spelling dictionaries of a cluster.
    pub(crate) fn drop_cluster_dictionaries(&mut self) -> Result<()> {
        if self.deployment().mode != Mode::Cluster {
            return Ok(());
        }
        let mut stored = Catalog::default();
        let settings =
            self.on_one_primary(|connection| connection.call(&["CLUSTER", "SETTINGS", "LIST"]))?;
        for entry in settings.elements().unwrap_or_default() {
            if let [Some(b"dictionary"), Some(encoded)] =
                ["kind", "value"].map(|name| field(&entry, name).and_then(Value::bytes))
            {
                stored.load(encoded)?;
            }
        }
        for command in Catalog::default().commands_since(&stored) {
            self.on_one_primary(|connection| connection.call(&command))?;
        }
        Ok(())
    }

    /// Adds terms to a spelling dictionary.
    pub(crate) fn add_terms(&mut self, dictionary: &[u8], terms: &[Vec<u8>]) -> Result<()> {
        for command in dictionary_commands(dictionary, terms) {
            self.on_one_primary(|connection| connection.call(&command))?;
        }
        Ok(())
    }

    /// Creates the indexes and aliases. Those of the same name on the target remain, unless they are to be replaced.
    /// Spelling dictionaries are merged.
    pub(crate) fn add_indexes(&mut self, catalog: &Catalog, replaces: bool) -> Result<()> {
        catalog
            .definitions()
            .filter(|_| replaces)
            .try_for_each(|it| self.drop_index(it.name()))?;
        let mut commands = catalog.commands_since(&Catalog::default());
        let adds_synonyms = |command: &Command| command[0] == b"FT.SYNUPDATE";
        if !replaces && commands.iter().any(adds_synonyms) {
            // An index that remains must not gain synonyms.
            let kept = self.index_names()?;
            commands.retain(|command| !(adds_synonyms(command) && kept.contains(&command[1])));
        }
        // A dictionary that is too large for a cluster must not cost the aliases.
        commands.sort_by_key(|command| command[0] == b"FT.DICTADD");
        for mut command in commands {
            if !replaces && command[0] == b"FT.ALIASUPDATE" {
                command[0] = b"FT._ALIASADDIFNX".to_vec();
            }
            self.on_one_primary(|it| it.call(&command))?;
        }
        Ok(())
    }
}
