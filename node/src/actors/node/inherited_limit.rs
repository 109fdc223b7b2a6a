//! Keeps a member's inherited memory limit across restarts.

use actix::{Context, Handler};
use tracing::warn;

use super::NodeActor;
use super::messages::SaveInheritedLimit;
use crate::actors::config::saved_limit::SavedLimit;

impl NodeActor {
    /// Call this once the data is loaded, because the node drops a limit that its data does not need.
    pub(super) fn restore_inherited_limit(&self) {
        if self.node.cluster.is_none() {
            return;
        }
        let at_stop = self.clean_stop.as_ref().map(|it| it.limit);
        if let Some(limit) = SavedLimit::read(&self.node.params()).or(at_stop) {
            limit.restore(&self.node);
            // The record of the stop is about to be removed. This also removes a limit that a new `maxmemory` has voided.
            self.save_inherited_limit();
        }
    }

    fn save_inherited_limit(&self) {
        if let Err(error) = SavedLimit::of(&self.node).store(&self.node.params()) {
            warn!(%error, "Cannot record the inherited memory limit; a crash would bring back maxmemory");
        }
    }
}

impl Handler<SaveInheritedLimit> for NodeActor {
    type Result = ();

    fn handle(&mut self, _: SaveInheritedLimit, _: &mut Context<Self>) {
        self.save_inherited_limit();
    }
}
