//! Consumer group `entries-read` and `lag`, following Redis's rules.
//!
//! Entries are numbered in insertion order. An entry's number is known only if nothing was deleted between it and one
//! end of the stream.

use super::{Group, Id, Stream};

impl Stream {
    /// Returns the number of entries ever added up to `id`, or `None` if unknown.
    pub fn entries_added_until(&self, id: Id) -> Option<u64> {
        let body = &*self.0;
        if body.added == 0 {
            return Some(0);
        }
        if body.len == 0 && id <= body.last_id {
            return Some(body.added);
        }
        if id != Id::MIN && id < body.max_deleted_id {
            return None;
        }
        match id.cmp(&body.last_id) {
            std::cmp::Ordering::Equal => return Some(body.added),
            std::cmp::Ordering::Greater => return None,
            std::cmp::Ordering::Less => {}
        }
        let has_no_gaps = body.max_deleted_id == Id::MIN || body.max_deleted_id < body.first_id;
        let before = body.added.wrapping_sub(body.len);
        match id.cmp(&body.first_id) {
            _ if !has_no_gaps => None,
            std::cmp::Ordering::Less => Some(before),
            std::cmp::Ordering::Equal => Some(before.wrapping_add(1)),
            std::cmp::Ordering::Greater => None,
        }
    }

    /// Returns the number of entries that the group has not read, or `None` if unknown. Negative if `entries_read` was
    /// set too high.
    pub fn lag(&self, group: &Group) -> Option<i64> {
        let body = &*self.0;
        if body.len == 0 {
            return Some(0);
        }
        let has_no_gaps = body.max_deleted_id < body.first_id;
        if group.last_id < body.first_id && has_no_gaps {
            return Some(body.len as i64);
        }
        let read = match group.entries_read {
            Some(read) if !self.has_gap_from(group.last_id) => Some(read),
            _ => self.entries_added_until(group.last_id),
        };
        Some(body.added.wrapping_sub(read?) as i64)
    }

    /// Advances a group past the sorted `ids`, ignoring those it has already read.
    pub fn advance(&mut self, group: &[u8], ids: &[Id]) {
        let Some(found) = self.group(group) else {
            return;
        };
        let (mut last_id, mut read) = (found.last_id, found.entries_read);
        for id in ids.iter().filter(|id| **id > found.last_id) {
            read = self.entries_read_after(last_id, read, *id);
            last_id = *id;
        }
        if let Some(group) = self.group_mut(group) {
            (group.last_id, group.entries_read) = (last_id, read);
        }
    }

    /// Returns `entries_read` after reading `id`, given its value `read` at the previous entry `last_id`.
    fn entries_read_after(&self, last_id: Id, read: Option<u64>, id: Id) -> Option<u64> {
        let body = &*self.0;
        match read {
            Some(read) if last_id >= body.first_id && !self.has_gap_from(last_id) => {
                Some(read.wrapping_add(1))
            }
            read if body.added == 0 => read,
            _ => self.entries_added_until(id),
        }
    }

    /// Returns whether an entry at or after `id` is known to have been deleted.
    fn has_gap_from(&self, id: Id) -> bool {
        let deleted = self.0.max_deleted_id;
        self.0.len > 0 && deleted != Id::MIN && id <= deleted
    }
}
