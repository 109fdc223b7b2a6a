//! Changes that lookups make in passing, and that have yet to be journalled or notified.

use std::mem;

use super::ExpiredFields;

#[derive(Debug, Default)]
pub struct KeyEvents {
    expired: Vec<Vec<u8>>,
    expired_fields: Vec<ExpiredFields>,
    created: Vec<Vec<u8>>,
}

impl KeyEvents {
    pub(super) fn record_expired(&mut self, key: &[u8]) {
        self.expired.push(key.to_vec());
    }

    pub(super) fn record_expired_fields(&mut self, fields: ExpiredFields) {
        self.expired_fields.push(fields);
    }

    pub(super) fn record_created(&mut self, key: &[u8]) {
        self.created.push(key.to_vec());
    }

    #[inline]
    pub fn are_pending(&self) -> bool {
        !self.expired.is_empty() || !self.expired_fields.is_empty() || !self.created.is_empty()
    }

    /// Returns the keys that have expired since the last call, in removal order.
    pub fn drain_expired(&mut self) -> Vec<Vec<u8>> {
        mem::take(&mut self.expired)
    }

    /// Returns the fields that have expired since the last call.
    pub fn drain_expired_fields(&mut self) -> Vec<ExpiredFields> {
        mem::take(&mut self.expired_fields)
    }

    /// Returns the keys created since the last call, if enabled by [`crate::Databases::set_tracks_created`].
    pub fn drain_created(&mut self) -> Vec<Vec<u8>> {
        mem::take(&mut self.created)
    }
}
