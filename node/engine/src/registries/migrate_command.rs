//! MIGRATE transfers in progress. Their keys cannot be modified until the target replies.

use std::collections::HashMap;

/// Running migrations by ticket, a sequential ID.
#[derive(Debug, Default)]
pub struct MigratingKeys {
    running: HashMap<u64, Migration>,
    last_ticket: u64,
}

#[derive(Debug, Clone)]
pub struct Migration {
    /// The client that ran MIGRATE.
    pub client: u64,
    pub db: usize,
    /// The keys, in the order of the target's replies.
    pub keys: Vec<Vec<u8>>,
    /// COPY: keep the local keys.
    pub keeps_local_keys: bool,
}

impl MigratingKeys {
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.running.is_empty()
    }

    /// Registers a migration and returns its ticket.
    pub fn start(&mut self, migration: Migration) -> u64 {
        self.last_ticket += 1;
        self.running.insert(self.last_ticket, migration);
        self.last_ticket
    }

    /// Returns the most recent migration and its ticket, if it is still running.
    pub fn latest(&self) -> Option<(u64, &Migration)> {
        Some((self.last_ticket, self.running.get(&self.last_ticket)?))
    }

    /// Removes a migration that has finished or failed to start.
    pub fn finish(&mut self, ticket: u64) -> Option<Migration> {
        self.running.remove(&ticket)
    }

    /// Returns whether `key` is being migrated.
    pub fn is_migrating(&self, db: usize, key: &[u8]) -> bool {
        let mut running = self.running.values();
        running.any(|migration| migration.db == db && migration.keys.iter().any(|held| held == key))
    }
}
