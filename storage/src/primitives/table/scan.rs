//! Cursor-based scans that tolerate resizing.

use super::{CELLS, Record, Sharing, Table};

impl<R: Record> Table<R> {
    /// Visits one bucket and returns the next cursor, or 0 at the end. A record that exists throughout the scan is
    /// visited at least once, regardless of other inserts and removals.
    pub fn scan(&self, cursor: u64, visit: &mut dyn FnMut(&R)) -> u64 {
        let index = self.index(cursor);
        self.visit_bucket(index, |record, _| visit(record));
        self.next_cursor(cursor, index)
    }

    /// Like [`Table::scan`], but also passes each record's mark.
    pub fn scan_marks(&self, cursor: u64, visit: &mut dyn FnMut(&R, bool)) -> u64 {
        let index = self.index(cursor);
        self.visit_bucket(index, visit);
        self.next_cursor(cursor, index)
    }

    /// Increments the cursor's bucket bits in reverse bit order, as Redis's `dictScan` does.
    fn next_cursor(&self, cursor: u64, index: usize) -> u64 {
        let mask = self.mask_of(index);
        let next = (cursor | !mask).reverse_bits().wrapping_add(1);
        next.reverse_bits()
    }

    /// Like [`Table::scan`], with mutable access. Keys must not change.
    pub fn scan_mut(&mut self, cursor: u64, visit: &mut dyn FnMut(&mut R)) -> u64 {
        let index = self.index(cursor);
        let mut bucket = Some(self.bucket(index));
        while let Some(mut this) = bucket {
            // SAFETY: the table is borrowed exclusively.
            let this = unsafe { this.as_mut() };
            for cell in 0..CELLS {
                if this.tag(cell) != 0 {
                    // SAFETY: a cell with a nonzero tag holds a record.
                    let record: &mut R = unsafe { &mut this.cells[cell].record };
                    self.sharing.unshare(record);
                    visit(record);
                }
            }
            bucket = this.child();
        }
        self.next_cursor(cursor, index)
    }

    /// Visits the records of one bucket with their marks.
    pub(crate) fn visit_bucket(&self, index: usize, mut visit: impl FnMut(&R, bool)) {
        let mut bucket = Some(self.bucket(index));
        while let Some(this) = bucket {
            // SAFETY: the table is borrowed.
            let this = unsafe { this.as_ref() };
            let mut from = 0;
            while let Some(cell) = this.next_occupied(from) {
                // SAFETY: a cell with a nonzero tag holds a record.
                visit(unsafe { &this.cells[cell].record }, this.is_marked(cell));
                from = cell + 1;
            }
            bucket = this.child();
        }
    }
}
