//! The requests of clients in each database.

const INTERVAL_MS: u64 = 1000;

#[derive(Debug, Clone, Copy, Default)]
pub struct Requests {
    pub total: u64,
    pub per_second: u64,
    /// `total` when the rate was measured.
    sampled: u64,
}

/// A batch counts for the database that is selected after it.
#[derive(Debug, Clone, Default)]
pub struct DatabaseRequests {
    by_database: Vec<Requests>,
    sampled_ms: i64,
}

impl DatabaseRequests {
    #[inline]
    pub fn count(&mut self, db: usize, count: usize) {
        if db >= self.by_database.len() {
            self.by_database.resize(db + 1, Requests::default());
        }
        self.by_database[db].total += count as u64;
    }

    pub fn get(&self, db: usize) -> Requests {
        self.by_database.get(db).copied().unwrap_or_default()
    }

    pub(super) fn tick(&mut self, now_ms: i64) {
        let elapsed = now_ms.abs_diff(self.sampled_ms);
        if elapsed >= INTERVAL_MS {
            self.sampled_ms = now_ms;
            for it in &mut self.by_database {
                let count = it.total - std::mem::replace(&mut it.sampled, it.total);
                it.per_second = count * 1000 / elapsed;
            }
        }
    }
}
