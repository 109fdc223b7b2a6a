//! MIGRATE transfers in progress. Their keys cannot be modified until the target replies.

use std::collections::{HashMap, HashSet};

/// Running migrations by ticket, a sequential ID.
#[derive(Debug, Default)]
pub struct MigratingKeys {
    running: HashMap<u64, Running>,
    last_ticket: u64,
}

#[derive(Debug)]
struct Running {
    migration: Migration,
    /// The migration's keys, in which each write looks up its keys.
    held: HashSet<Vec<u8>>,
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
        let held = migration.keys.iter().cloned().collect();
        self.running
            .insert(self.last_ticket, Running { migration, held });
        self.last_ticket
    }

    /// Returns the most recent migration and its ticket, if it is still running.
    pub fn latest(&self) -> Option<(u64, &Migration)> {
        Some((
            self.last_ticket,
            &self.running.get(&self.last_ticket)?.migration,
        ))
    }

    /// Removes a migration that has finished or failed to start.
    pub fn finish(&mut self, ticket: u64) -> Option<Migration> {
        Some(self.running.remove(&ticket)?.migration)
    }

    /// Returns whether `key` is being migrated.
    pub fn is_migrating(&self, db: usize, key: &[u8]) -> bool {
        let mut running = self.running.values();
        running.any(|it| it.migration.db == db && it.held.contains(key))
    }
}
