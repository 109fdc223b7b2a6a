//! The metrics of a deployment that is paired with another site.

use almandine_cluster::health::SiteLink;
use almandine_cluster::topology::SiteRole;
use almandine_engine::report::site::SiteInfo;

use super::exposition::{Exposition, Kind};

pub(super) fn write(site: &SiteInfo, out: &mut Exposition) {
    let Some(peer) = &site.peer else { return };
    let flag = |is_set: bool| f64::from(u8::from(is_set));
    for (name, help, value) in [
        (
            "almandine_site_active",
            "1 at the active site, 0 at the standby.",
            Some(flag(site.role == SiteRole::Active)),
        ),
        (
            "almandine_site_epoch",
            "Rises with every switch and promotion.",
            Some(site.epoch as f64),
        ),
        (
            "almandine_site_switching",
            "Whether the sites are switching roles.",
            Some(flag(peer.switch.is_running())),
        ),
        (
            "almandine_site_peer_reachable",
            "Whether this node's last poll of the other site succeeded.",
            Some(flag(peer.silence_ms.is_some() && peer.error.is_none())),
        ),
        (
            "almandine_site_unpaired_shards",
            "Shards of the active site that have no counterpart at the standby.",
            Some(peer.unpaired_shards as f64),
        ),
        (
            "almandine_site_synced_slots",
            "Slots of which this standby has a complete copy.",
            peer.synced_slots.map(|slots| slots as f64),
        ),
        // Other nodes poll less often, so their bound is looser.
        (
            "almandine_site_lag_seconds",
            "Upper bound on the standby's lag in this primary's shard.",
            peer.link.and(peer.lag_ms).map(|ms| ms as f64 / 1000.0),
        ),
    ] {
        if let Some(value) = value {
            out.single(name, Kind::Gauge, help, value);
        }
    }
    if let Some(link) = peer.link {
        let name = "almandine_site_link";
        let help = "The state of this primary's link to the other site.";
        out.family(name, Kind::Gauge, help);
        for state in SiteLink::ALL {
            out.series(name, &[("state", state.name())], flag(state == link));
        }
    }
}
