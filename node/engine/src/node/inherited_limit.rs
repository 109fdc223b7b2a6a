//! The memory limit that a promoted node keeps in place of a `maxmemory` that its data exceeds.
//!
//! A replica holds its primary's data whatever its own limit, so its promotion is no reason to evict any of it.

use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};

use almandine_catalog::params::Params;
use tracing::{info, warn};

use super::Node;
use super::effects::Effect;
use super::role::RoleMessage;

/// Interval between reviews of the prospective limit. Each visits all clients, and may write a file.
const PROSPECT_MS: u64 = 1000;

#[derive(Debug, Default)]
pub(super) struct InheritedLimit {
    /// 0 if `maxmemory` applies.
    bytes: AtomicU64,
    /// The limit that this replica would inherit, or 0. It is stored too, since the node can crash right after a promotion.
    prospective: AtomicU64,
    /// By [`Node::uptime_ms`].
    next_prospect_at: AtomicU64,
    /// Whether the node has followed a primary since it last was one. A restarted primary has not.
    has_followed: AtomicBool,
}

impl Node {
    /// Returns the inherited limit, or 0 if there is none.
    #[inline]
    pub fn inherited_limit(&self) -> u64 {
        self.inherited.bytes.load(Relaxed)
    }

    /// Returns the limit that the node needs if it restarts as a primary, or 0 if that is `maxmemory`.
    pub fn limit_after_restart(&self) -> u64 {
        let prospective = self.inherited.prospective.load(Relaxed);
        self.inherited_limit().max(prospective)
    }

    /// Returns the usage at which the node evicts keys or refuses writes, or 0 if there is no limit.
    #[inline]
    pub fn memory_limit(&self, params: &Params) -> u64 {
        params.maxmemory.max(self.inherited_limit())
    }

    /// Sets the inherited limit; 0 returns to `maxmemory`.
    pub fn set_inherited_limit(&self, bytes: u64) {
        if self.inherited.bytes.swap(bytes, Relaxed) != bytes {
            self.effects.emit(Effect::SaveInheritedLimit);
        }
    }

    /// Call this when an operator has set `maxmemory`. The stored limit holds only for the former value.
    pub(super) fn return_to_maxmemory(&self) {
        if self.limit_after_restart() > 0 {
            self.inherited.prospective.store(0, Relaxed);
            self.inherited.bytes.store(0, Relaxed);
            self.effects.emit(Effect::SaveInheritedLimit);
        }
    }

    /// Call this before the node takes a role that the cluster has committed.
    pub(crate) fn inherit_limit(&self, role: &RoleMessage) {
        match role {
            RoleMessage::FollowPrimary { .. } => {
                self.inherited.has_followed.store(true, Relaxed);
                self.set_inherited_limit(0);
            }
            RoleMessage::BecomePrimary if self.inherited.has_followed.swap(false, Relaxed) => {
                if let Some(limit) = self.limit_to_inherit() {
                    self.set_inherited_limit(limit);
                    warn!(
                        maxmemory = self.params().maxmemory,
                        limit,
                        "The data of the former primary exceeds maxmemory; keeping a higher limit until maxmemory is set or the data fits"
                    );
                }
            }
            RoleMessage::BecomePrimary | RoleMessage::Unassigned => {}
        }
    }

    fn limit_to_inherit(&self) -> Option<u64> {
        if !self.outgrows_maxmemory() {
            return None;
        }
        let rehearsal = self.rehearsals.latest();
        self.capabilities()
            .limit_to_inherit(rehearsal.primary.as_ref())
    }

    fn outgrows_maxmemory(&self) -> bool {
        let maxmemory = self.params().maxmemory;
        maxmemory > 0 && self.needed_memory() > maxmemory
    }

    /// Returns to `maxmemory` once the data fits, and keeps a replica's prospective limit above its usage.
    pub(crate) fn review_inherited_limit(&self) {
        if self.inherited_limit() > 0 && !self.outgrows_maxmemory() {
            self.set_inherited_limit(0);
            info!("The data fits into maxmemory again");
        }
        let now = self.uptime_ms();
        if now >= self.inherited.next_prospect_at.load(Relaxed) {
            (self.inherited.next_prospect_at).store(now + PROSPECT_MS, Relaxed);
            self.review_prospective_limit();
        }
    }

    fn review_prospective_limit(&self) {
        let before = self.inherited.prospective.load(Relaxed);
        let prospective =
            if !self.inherited.has_followed.load(Relaxed) || !self.outgrows_maxmemory() {
                0
            } else if self.needed_memory() > before {
                self.limit_to_inherit().unwrap_or(0)
            } else {
                before
            };
        if prospective != before {
            self.inherited.prospective.store(prospective, Relaxed);
            self.effects.emit(Effect::SaveInheritedLimit);
        }
    }
}
