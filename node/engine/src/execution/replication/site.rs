//! A primary's part in keeping two sites in step: it journals the markers for the standby, and stops its stream for a
//! switch. S2, P3 and the like are steps of the safety argument in `docs/site-safety.md`.

use almandine_cluster::site::Marker;

use crate::clients::pause::{FOREVER_MS, PauseScope, Purpose};
use crate::cluster::{ClusterView, DrainState};
use crate::execution::checks::own_writes::Writer;
use crate::execution::snapshot::has_postponed_clients;
use crate::execution::{Core, Engine};

/// The standby's primary cannot ask its own replicas, because it must not add to the stream.
const GETACK: &[&[u8]] = &[b"REPLCONF", b"GETACK", b"*"];

/// Whether the shard may add writes to its stream.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
enum Flow {
    #[default]
    Open,
    /// Writers are paused, but work that began earlier may still write.
    Stopped,
    /// That work has ended too, and the stream ends with [`GETACK`].
    Sealed,
}

#[derive(Debug, Default)]
pub(in crate::execution) struct SiteStream {
    /// `None` unless this node is a primary of an active site.
    marker: Option<Marker>,
    /// P3: no migrated key may be deleted until `marker` is journalled.
    pub(in crate::execution) is_marker_due: bool,
    flow: Flow,
}

/// Whether the primary with this view must not accept writes.
fn must_stop(view: &ClusterView) -> bool {
    let shard = view.shard_id();
    let holds_data = shard.is_some_and(|shard| view.topology.holds_data(shard));
    let Some(site) = view.topology.site().filter(|_| holds_data) else {
        return false;
    };
    // S6: one of two voters may serve after a restart without knowing how far a switch has come.
    let may_have_yielded = !view.is_current && site.switch.is_running();
    // S2: this holds from `Draining` on, also on a node that has just been promoted or restarted.
    site.stops_writes() || may_have_yielded
}

/// Whether two markers tell a standby the same. A new version alone does not.
fn announce_the_same(old: &Marker, new: &Marker) -> bool {
    old.site_epoch == new.site_epoch && old.claim.slots == new.claim.slots
}

impl SiteStream {
    /// Applies a change of the view or of the role.
    #[cold]
    pub(in crate::execution) fn refresh(&mut self, core: &Core) {
        let is_replica = core.node.replication.is_replica();
        let view = core.cluster.cluster_view().filter(|_| !is_replica);
        let marker = view.and_then(|view| Marker::of(&view.topology, view.myself));
        self.replace_marker(marker, core);

        let is_stopped = self.flow != Flow::Open;
        let stops = view.is_some_and(|view| must_stop(view));
        let pause = &core.node.pause;
        if stops && !is_stopped {
            // S5: the pause has no timeout, because only the log can tell whether this site is still the active one.
            pause.start(
                Purpose::SiteSwitch,
                FOREVER_MS,
                PauseScope::Writers,
                core.steady_ms,
            );
            self.flow = Flow::Stopped;
        } else if !stops && is_stopped {
            pause.end(Purpose::SiteSwitch);
            self.flow = Flow::Open;
        }
    }

    fn replace_marker(&mut self, marker: Option<Marker>, core: &Core) {
        match (&self.marker, &marker) {
            (Some(old), Some(new)) if announce_the_same(old, new) => {}
            // A shard without slots or keys has nothing to claim and nothing to delete.
            (_, Some(new)) => {
                self.is_marker_due = !new.claim.slots.is_empty() || core.keyspace.key_count() > 0;
            }
            (_, None) => self.is_marker_due = false,
        }
        self.marker = marker;
    }

    #[cold]
    pub(in crate::execution) fn journal_marker(&mut self, core: &mut Core) {
        let Some(marker) = &self.marker else { return };
        if Writer::SiteMarker.may_write(core) {
            append_marker(core, marker);
            self.is_marker_due = false;
        }
    }
}

fn append_marker(core: &mut Core, marker: &Marker) {
    let changes = &mut core.keyspace.changes;
    let is_first = changes
        .writes
        .as_ref()
        .is_some_and(|writes| writes.bytes().is_empty());
    // P2: the standby claims the marker's slots only once its replicas have acknowledged the keys before it.
    changes.journal_unawaited(GETACK);
    changes.journal_unawaited(&[b"PING", &marker.encode()]);
    let writes = changes.writes.as_ref().filter(|_| is_first);
    core.consistency.marker_end =
        writes.map(|writes| core.node.journal.offset() + writes.bytes().len() as u64);
}

impl Engine {
    /// Journals the current marker again, for a standby that has just attached.
    pub fn repeat_site_marker(&mut self) {
        self.site.is_marker_due = self.site.marker.is_some();
        self.site.journal_marker(&mut self.core);
    }

    /// S2: returns whether no work is left that could write during a pause.
    pub fn is_quiet_for_site_switch(&self) -> bool {
        let core = &self.core;
        // Hidden keys belong to slots that have left, and deleting them adds to the stream.
        let has_hidden_keys = core.keyspace.dbs.visible_len() as u64 != core.keyspace.key_count();
        !core.has_suspended_script()
            && core.registries.migrating_keys.is_empty()
            && !has_postponed_clients(core)
            && !has_hidden_keys
    }

    /// Ends the stream of a draining shard, once it is quiet.
    pub fn seal_for_site_switch(&mut self) {
        let view = self.core.cluster.cluster_view();
        let is_awaited = view.and_then(|it| it.drain_state()) == Some(DrainState::Unconfirmed);
        if !is_awaited || !Writer::SiteSeal.may_write(&self.core) {
            return;
        }
        assert_ne!(
            self.site.flow,
            Flow::Open,
            "a draining primary has paused its writers"
        );
        if self.site.flow == Flow::Stopped && self.is_quiet_for_site_switch() {
            // S3: the standby reports the end of the stream only once its replicas have acknowledged it, which this asks
            // them to do. A second request would move that end.
            self.core.keyspace.changes.journal_unawaited(GETACK);
            self.site.flow = Flow::Sealed;
        }
    }
}
