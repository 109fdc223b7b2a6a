//! Creates search indexes on the target.

use almandine_protocol::Value;
use almandine_search::Catalog;
use anyhow::{Context, Result};

use super::Loader;
use crate::client::Connection;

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

    /// Creates the indexes and aliases. Those of the same name on the target remain, unless they are to be replaced.
    pub(crate) fn add_indexes(&mut self, catalog: &Catalog, replaces: bool) -> Result<()> {
        catalog
            .definitions()
            .filter(|_| replaces)
            .try_for_each(|it| self.drop_index(it.name()))?;
        for mut command in catalog.commands_since(&Catalog::default()) {
            if !replaces && command[0] == b"FT.ALIASUPDATE" {
                command[0] = b"FT._ALIASADDIFNX".to_vec();
            }
            self.on_one_primary(|it| it.call(&command))?;
        }
        Ok(())
    }
}
