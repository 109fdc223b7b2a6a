//! Compares the free space of a node's volume with what its next rewrite, snapshot or full resync needs.

use serde::{Deserialize, Serialize};

use super::text::bytes;

/// The space for manifests, logs and the metadata store.
const MARGIN: u64 = 2 << 20;
/// However small the data is, a volume is reported below a twentieth of its size, or below this if that is less.
const RESERVE_MAX: u64 = 256 << 20;

/// What a node has measured, in bytes.
#[derive(Debug, Clone, Copy, Default)]
pub struct DiskUsage {
    pub free: u64,
    pub total: u64,
    /// The expected size of a snapshot, or 0 if the node writes none.
    pub snapshot: u64,
    /// How much of a snapshot is being written or received.
    pub unfinished: u64,
    /// The size of the AOF, if the node rewrites it by itself.
    pub rewritable: u64,
}

/// The account of the volume of `dir`, in bytes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct DiskVitals {
    pub free: u64,
    pub total: u64,
    /// The free space that the next rewrite, snapshot or full resync needs, or that a running one still needs.
    pub needed: u64,
    /// The space to add so that this fits with a reserve for growth. The node is reported unless it is 0.
    pub shortfall: u64,
}

impl DiskVitals {
    pub fn of(usage: DiskUsage) -> DiskVitals {
        let DiskUsage { free, total, .. } = usage;
        let snapshot = usage.snapshot.min(u64::MAX / 4);
        let unfinished = usage.unfinished.min(snapshot);
        let needed = snapshot - unfinished + snapshot / 10 + MARGIN;
        let wanted = (snapshot + snapshot / 2 + 2 * MARGIN).max((total / 20).min(RESERVE_MAX));
        // An AOF grows into the reserve and is then rewritten, which is no reason to warn.
        let after_rewrite = free
            .saturating_add(unfinished)
            .saturating_add(usage.rewritable.saturating_sub(snapshot));
        DiskVitals {
            free,
            total,
            needed,
            shortfall: (wanted.saturating_sub(after_rewrite)).max(needed.saturating_sub(free)),
        }
    }

    pub(super) fn fits(self) -> bool {
        self.free >= self.needed
    }

    /// Returns a line that continues from the name of the node.
    pub fn describe(self) -> String {
        format!(
            "has {} of free disk space and needs {} for its next rewrite or resync; add at least {} to keep a reserve",
            bytes(self.free),
            bytes(self.needed),
            bytes(self.shortfall)
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MB: u64 = 1 << 20;

    /// A volume of 300 MB with an AOF. Sizes are in MB.
    fn account(snapshot: u64, aof: u64, unfinished: u64) -> DiskVitals {
        DiskVitals::of(DiskUsage {
            free: (300 - aof - unfinished) * MB,
            total: 300 * MB,
            snapshot: snapshot * MB,
            unfinished: unfinished * MB,
            rewritable: aof * MB,
        })
    }

    #[test]
    fn growing_data_is_reported_while_a_rewrite_still_fits() {
        let first = (0..300).find(|&size| account(size, size, 0).shortfall > 0);
        let last = (0..300).rfind(|&size| account(size, size, 0).fits());
        assert_eq!((first, last), (Some(119), Some(141)));
    }

    #[test]
    fn the_cycle_of_an_aof_on_a_volume_of_the_documented_size_is_not_reported() {
        for (aof, unfinished) in [(100, 0), (150, 0), (160, 50), (180, 100)] {
            assert_eq!(account(100, aof, unfinished).shortfall, 0, "{aof}");
        }
    }

    #[test]
    fn a_volume_that_other_files_fill_is_reported_and_adding_the_shortfall_ends_that() {
        let mut usage = DiskUsage {
            free: 8 * MB,
            total: 200 * MB,
            ..DiskUsage::default()
        };
        let account = DiskVitals::of(usage);
        assert!(account.fits() && account.shortfall > 0);
        usage.free += account.shortfall;
        assert_eq!(DiskVitals::of(usage).shortfall, 0);
    }
}
