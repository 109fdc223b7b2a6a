//! Keys on their way to another server (MIGRATE): nobody changes them until it has answered.

use std::collections::HashMap;

/// The migrations that are under way.
#[derive(Debug, Default)]
pub struct Migrations {
    running: HashMap<u64, Migration>,
    last: u64,
}

/// One of them.
#[derive(Debug, Clone)]
pub struct Migration {
    /// Who waits for it.
    pub client: u64,
    /// The number of the database.
    pub db: usize,
    /// The keys, in the order in which the other server answers.
    pub keys: Vec<Vec<u8>>,
    /// They stay here, too.
    pub copies: bool,
}

impl Migrations {
    /// Whether nothing is under way.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.running.is_empty()
    }

    /// Keys leave; returns the ticket of the migration.
    pub fn begin(&mut self, migration: Migration) -> u64 {
        self.last += 1;
        self.running.insert(self.last, migration);
        self.last
    }

    /// The one that began last and its ticket, if it is under way.
    pub fn latest(&self) -> Option<(u64, &Migration)> {
        Some((self.last, self.running.get(&self.last)?))
    }

    /// This one is over, or cannot begin after all.
    pub fn end(&mut self, ticket: u64) -> Option<Migration> {
        self.running.remove(&ticket)
    }

    /// Whether a key is under way.
    pub fn holds(&self, db: usize, key: &[u8]) -> bool {
        let mut running = self.running.values();
        running.any(|migration| migration.db == db && migration.keys.iter().any(|held| held == key))
    }
}
