//! Hash table load statistics for DEBUG HTSTATS.

use super::table::{Record, Table};

/// The load of a table.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TableStats {
    /// Number of buckets, excluding chained ones.
    pub buckets: usize,
    pub records: usize,
    /// Entry `i` counts the bucket chains that hold `i` records. Empty if not computed.
    pub histogram: Vec<usize>,
}

impl TableStats {
    /// Combines the statistics of two tables.
    #[must_use]
    pub fn merge(mut self, other: TableStats) -> TableStats {
        self.buckets += other.buckets;
        self.records += other.records;
        let count = self.histogram.len().max(other.histogram.len());
        self.histogram.resize(count, 0);
        for (all, more) in self.histogram.iter_mut().zip(other.histogram) {
            *all += more;
        }
        self
    }
}

impl<R: Record> Table<R> {
    /// Returns the table's size and, if `full`, a histogram from a scan of all buckets.
    pub fn stats(&self, full: bool) -> TableStats {
        let histogram = match full {
            true => self.histogram(),
            false => Vec::new(),
        };
        TableStats {
            buckets: self.buckets(),
            records: self.len(),
            histogram,
        }
    }

    fn histogram(&self) -> Vec<usize> {
        let (mut counts, mut cursor) = (Vec::new(), 0);
        loop {
            let mut load = 0;
            cursor = self.scan(cursor, &mut |_| load += 1);
            if load >= counts.len() {
                counts.resize(load + 1, 0);
            }
            counts[load] += 1;
            if cursor == 0 {
                return counts;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::{Member, Table};

    #[test]
    fn counts_each_bucket_and_record_once() {
        let mut table: Table<Member> = Table::new(7);
        for n in 0..1000 {
            table.insert(Member::new(format!("member {n}").as_bytes()));
            let stats = table.stats(true);
            let (buckets, records) = (table.buckets(), table.len());
            assert_eq!(
                (stats.buckets, stats.histogram.iter().sum()),
                (buckets, buckets)
            );
            let load = stats.histogram.iter().enumerate();
            assert_eq!(load.map(|(i, count)| i * count).sum::<usize>(), records);
        }
        assert!(table.stats(false).histogram.is_empty());
    }
}
