//! MONITOR: the clients that see every command.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::clients::Client;

/// See the module.
#[derive(Debug, Default)]
pub struct Monitors(BTreeMap<u64, Arc<Client>>);

impl Monitors {
    /// Whether nobody sees anything.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// `client` sees every command from now on.
    pub fn add(&mut self, client: &Arc<Client>) {
        self.0.insert(client.id, client.clone());
    }

    /// Who sees them.
    pub fn clients(&self) -> impl Iterator<Item = &Arc<Client>> {
        self.0.values()
    }

    /// It sees no more.
    pub fn remove(&mut self, client: u64) {
        self.0.remove(&client);
    }
}
