//! MONITOR: the clients that see every command.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::clients::Client;

#[derive(Debug, Default)]
pub struct Monitors(BTreeMap<u64, Arc<Client>>);

impl Monitors {
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn add(&mut self, client: &Arc<Client>) {
        self.0.insert(client.id, client.clone());
    }

    pub fn clients(&self) -> impl Iterator<Item = &Arc<Client>> {
        self.0.values()
    }

    pub fn remove(&mut self, client: u64) {
        self.0.remove(&client);
    }
}
