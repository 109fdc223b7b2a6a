//! A primary's part in keeping two sites in step: it journals the markers for the standby, and stops its stream for a
//! switch.

use almandine_cluster::site::Marker;
use almandine_cluster::topology::Site;

use super::own_writes::Writer;
use super::snapshot::has_postponed_clients;
use super::{Core, Engine};
use crate::clients::pause::{FOREVER_MS, PauseScope, Purpose};
use crate::cluster::DrainState;

/// The standby's primary cannot ask its own replicas, because it must not add to the stream.
const GETACK: &[&[u8]] = &[b"REPLCONF", b"GETACK", b"*"];

#[derive(Debug, Default)]
pub(super) struct SiteStream {
    marker: Option<Marker>,
    /// No migrated key may be deleted until `marker` is journalled.
    pub(super) is_marker_due: bool,
    is_stopped: bool,
    /// Whether the stopped stream ends with [`GETACK`].
    is_sealed: bool,
}

impl SiteStream {
    /// Applies a change of the view or of the role.
    #[cold]
    pub(super) fn refresh(&mut self, core: &Core) {
        let view = core
            .cluster
            .cluster_view()
            .filter(|_| !core.node.replication.is_replica());
        let marker = view.and_then(|view| Marker::of(&view.topology, view.myself));
        let [new, old] = [&marker, &self.marker].map(|marker| {
            marker
                .as_ref()
                .map(|marker| (marker.site_epoch, &marker.claim.slots))
        });
        if new != old {
            self.is_marker_due =
                new.is_some_and(|(_, slots)| !slots.is_empty() || core.keyspace.key_count() > 0);
        }
        self.marker = marker;
        let is_stopped = view.is_some_and(|view| {
            let holds_data = view
                .shard_id()
                .is_some_and(|shard| view.topology.holds_data(shard));
            // One of two voters may serve after a restart without knowing how far a switch has come.
            let may_have_yielded = |site: &Site| !view.is_current && site.switch.is_running();
            holds_data
                && view
                    .topology
                    .site()
                    .is_some_and(|site| site.stops_writes() || may_have_yielded(site))
        });
        if std::mem::replace(&mut self.is_stopped, is_stopped) == is_stopped {
            return;
        }
        self.is_sealed = false;
        let pause = &core.node.pause;
        match is_stopped {
            true => pause.start(
                Purpose::SiteSwitch,
                FOREVER_MS,
                PauseScope::Writers,
                core.steady_ms,
            ),
            false => pause.end(Purpose::SiteSwitch),
        }
    }

    #[cold]
    pub(super) fn journal_marker(&mut self, core: &mut Core) {
        if let Some(marker) = &self.marker
            && Writer::SiteMarker.may_write(core)
        {
            let changes = &mut core.keyspace.changes;
            let is_first = changes
                .writes
                .as_ref()
                .is_some_and(|writes| writes.bytes().is_empty());
            changes.journal_unawaited(GETACK);
            changes.journal_unawaited(&[b"PING", &marker.encode()]);
            let writes = changes.writes.as_ref().filter(|_| is_first);
            core.consistency.marker_end =
                writes.map(|writes| core.node.journal.offset() + writes.bytes().len() as u64);
            self.is_marker_due = false;
        }
    }
}

impl Engine {
    /// Journals the current marker again, for a standby that has just attached.
    pub fn repeat_site_marker(&mut self) {
        self.site.is_marker_due = self.site.marker.is_some();
        self.site.journal_marker(&mut self.core);
    }

    /// Returns whether no work is left that could write during a pause. If so, it ends the stream of a draining shard.
    pub fn settle_for_site_switch(&mut self) -> bool {
        let core = &mut self.core;
        let is_quiet = !core.has_suspended_script()
            && core.registries.migrating_keys.is_empty()
            && !has_postponed_clients(core)
            && core.keyspace.dbs.visible_len() as u64 == core.keyspace.key_count();
        let is_awaited = core
            .cluster
            .cluster_view()
            .is_some_and(|view| view.drain_state() == Some(DrainState::Unconfirmed));
        if is_quiet
            && is_awaited
            && Writer::SiteSeal.may_write(core)
            && !std::mem::replace(&mut self.site.is_sealed, true)
        {
            core.keyspace.changes.journal_unawaited(GETACK);
        }
        is_quiet
    }
}
