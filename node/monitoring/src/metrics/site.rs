//! The metrics of a deployment that is paired with another site.

use almandine_cluster::topology::SiteRole;
use almandine_engine::report::site::SiteInfo;
use almandine_health::SiteLink;

use super::exposition::Exposition;
use super::table;

pub(super) fn write(site: &SiteInfo, out: &mut Exposition) {
    let Some(peer) = &site.peer else { return };
    table::SITE_ACTIVE.write_flag(site.role == SiteRole::Active, out);
    table::SITE_EPOCH.write(site.epoch as f64, out);
    table::SITE_SWITCHING.write_flag(peer.switch.is_running(), out);
    let is_reachable = peer.silence_ms.is_some() && peer.error.is_none();
    table::SITE_PEER_REACHABLE.write_flag(is_reachable, out);
    table::SITE_UNPAIRED_SHARDS.write(peer.unpaired_shards as f64, out);
    if let Some(slots) = peer.synced_slots {
        table::SITE_SYNCED_SLOTS.write(slots as f64, out);
    }
    // Only a primary has a link. Other nodes poll less often, so their bound on the lag is looser.
    let Some(link) = peer.link else { return };
    if let Some(lag_ms) = peer.lag_ms {
        table::SITE_LAG_SECONDS.write(lag_ms as f64 / 1000.0, out);
    }
    table::SITE_LINK.start(out);
    for state in SiteLink::ALL {
        table::SITE_LINK.write_series(&[state.name()], f64::from(state == link), out);
    }
}
