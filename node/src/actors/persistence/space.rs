//! Budgets the free space of the AOF's volume. A rewrite keeps the old files until the new base is complete, so an AOF
//! that has grown into the space for that base can never shrink again.

use std::io;
use std::path::Path;

use almandine_catalog::params::Params;

/// Bytes left alone for manifests, logs and the metadata store.
const MARGIN: u64 = 2 << 20;
/// The least gain for which a rewrite starts early.
const GAIN_MIN: u64 = 4 << 20;
/// The least growth of the AOF between two checks of the free space.
const CHECK_BYTES_MIN: u64 = 256 << 10;

/// The sizes that decide whether a rewrite fits, in bytes.
#[derive(Debug, Clone, Copy)]
pub(super) struct Usage {
    pub(super) free: u64,
    /// All files of the AOF.
    pub(super) aof: u64,
    /// The AOF after its last rewrite, or its base file if that was before the last start.
    pub(super) aof_at_start: u64,
    /// The dataset in memory and in the tier.
    pub(super) dataset: u64,
}

impl Usage {
    /// Returns the size to assume for a base that has filled the volume with `error`.
    pub(super) fn failed_base_size(self, error: &io::Error) -> u64 {
        let written = if error.kind() == io::ErrorKind::QuotaExceeded {
            // Under a quota, btrfs reports the free space of the whole file system, which may be far more.
            self.free.min(self.dataset.max(self.aof))
        } else {
            self.free
        };
        written + written / 10
    }
}

#[derive(Debug, Default)]
pub(super) struct Space {
    /// The size of the last base, or without an AOF of the last snapshot, and that of the dataset that it was written from.
    sample: Option<(u64, u64)>,
    /// The size of the last base or snapshot, if its dataset was too small for a sample.
    floor: u64,
    /// The size of the dataset when the running rewrite or save started.
    written_dataset: u64,
    /// The size of the AOF at which the free space is checked again.
    next_check: u64,
    reservation: Option<Reservation>,
}

/// Space set aside for a base that is being written or is about to be.
#[derive(Debug, Clone, Copy)]
struct Reservation {
    base: u64,
    /// The size of the AOF when the space was set aside.
    aof: u64,
    /// The bytes that may be appended until the base is complete.
    spare: u64,
}

impl Space {
    /// Returns a high estimate of the next base or snapshot: data that is newer than the sample may not compress.
    pub(super) fn snapshot_size(&self, dataset: u64) -> u64 {
        let (base, sampled) = self.sample.unwrap_or_default();
        let grown = dataset.checked_sub(sampled).map_or(0, |it| base + it);
        scale(dataset, base, sampled).max(grown).max(self.floor)
    }

    /// Returns the likely size of the next base. Without a sample, it is assumed to be no larger than the dataset or
    /// the AOF.
    fn base_size(&self, usage: Usage) -> u64 {
        let size = match self.sample {
            Some((base, sampled)) => scale(usage.dataset, base, sampled),
            None => usage.dataset.min(usage.aof),
        };
        size.max(self.floor)
    }

    /// Returns whether free space may be running out, and a rewrite would gain some and may still fit.
    pub(super) fn needs_rewrite(&self, usage: Usage) -> bool {
        let (base, high) = (self.base_size(usage), self.snapshot_size(usage.dataset));
        // Without a sample only a rewrite can tell. An UNCOMPRESSED series takes far more in a base than in memory.
        let (least, most, may_fit) = match self.sample {
            Some(_) => (base, high, usage.free > base),
            None => (
                base.min(usage.aof_at_start),
                high.max(usage.aof),
                usage.free > base / 4,
            ),
        };
        may_fit && usage.free < most + most / 2 + 2 * MARGIN && has_gain(usage.aof, least)
    }

    /// Returns whether the next base fits only in place of the present AOF.
    pub(super) fn needs_discard(&self, usage: Usage) -> bool {
        let base = self.base_size(usage);
        usage.free <= base && has_gain(usage.aof, with_margin(base))
    }

    pub(super) fn is_check_due(&self, aof: u64) -> bool {
        aof >= self.next_check
    }

    /// Sets space aside if a rewrite is running or due, and releases it otherwise.
    pub(super) fn check(&mut self, usage: Usage, is_rewrite_pending: bool) {
        self.next_check = usage.aof + (usage.free / 16).max(CHECK_BYTES_MIN);
        let base = self.base_size(usage);
        let reservation = (usage.free > base).then_some(Reservation {
            base,
            aof: usage.aof,
            spare: usage
                .free
                .saturating_sub(with_margin(base))
                .max(usage.free.saturating_sub(base) / 2),
        });
        self.reservation = self
            .reservation
            .or(reservation)
            .filter(|_| is_rewrite_pending);
    }

    /// Returns the size to which the AOF may grow once `base_written` bytes of the new base exist. Spreading the spare
    /// bytes over the rewrite slows writers down to its pace instead of stopping them.
    pub(super) fn limit(&self, base_written: u64) -> u64 {
        self.reservation
            .map_or(u64::MAX, |Reservation { base, aof, spare }| {
                aof + spare / 4 + scale(spare / 4 * 3, base_written.min(base), base)
            })
    }

    pub(super) fn start_snapshot(&mut self, dataset: u64) {
        self.written_dataset = dataset;
    }

    /// Records that a base took `base` bytes, or at least that many if the volume filled up.
    pub(super) fn calibrate(&mut self, base: u64) {
        // The memory of a small dataset is mostly noise from buffers.
        if self.written_dataset >= GAIN_MIN {
            (self.sample, self.floor) = (Some((base, self.written_dataset)), 0);
        } else {
            self.floor = base;
        }
    }

    /// Starts again from a dataset that has been loaded. `sizes` are those of its RDB file and of the dataset, if known.
    pub(super) fn record_loaded(&mut self, sizes: Option<(u64, u64)>, params: &Params) {
        (self.sample, self.floor) = (None, 0);
        let writes_rdb = !params.appendonly || params.aof_use_rdb_preamble;
        if let Some((file, dataset)) = sizes.filter(|_| writes_rdb) {
            self.start_snapshot(dataset);
            self.calibrate(file);
        }
    }

    /// Lets the sample cover only the data that is left after deletions. What replaces the rest may compress worse.
    pub(super) fn record_dataset(&mut self, dataset: u64) {
        if let Some((base, sampled)) = self.sample.filter(|&(_, it)| dataset < it / 2) {
            self.sample = (dataset >= GAIN_MIN).then(|| (scale(dataset, base, sampled), dataset));
        }
        if dataset < self.written_dataset / 2 {
            self.floor = 0;
        }
    }

    /// Releases the reserved space, because the rewrite has ended or the files were replaced.
    pub(super) fn reset(&mut self) {
        (self.reservation, self.next_check) = (None, 0);
    }
}

fn with_margin(base: u64) -> u64 {
    base + base / 10 + MARGIN
}

fn has_gain(aof: u64, base: u64) -> bool {
    aof >= base + (base / 10).max(GAIN_MIN)
}

/// Returns `value * numerator / denominator`.
fn scale(value: u64, numerator: u64, denominator: u64) -> u64 {
    let scaled = u128::from(value) * u128::from(numerator) / u128::from(denominator.max(1));
    // Callers add such sizes up.
    u64::try_from(scaled).unwrap_or(u64::MAX).min(u64::MAX / 4)
}

/// Returns the bytes that may still be written to the volume of `dir`, capped like the results of [`scale`].
pub(super) fn free_space(dir: &Path) -> Option<u64> {
    almandine_platform::fs::free_space(dir).map(|bytes| scale(bytes, 1, 1))
}

#[cfg(test)]
mod tests {
    use super::*;

    const MB: u64 = 1 << 20;

    /// A dataset of 80 MB on a volume of 240 MB.
    fn usage(aof_mb: u64) -> Usage {
        Usage {
            free: (240 - aof_mb) * MB,
            aof: aof_mb * MB,
            aof_at_start: 80 * MB,
            dataset: 80 * MB,
        }
    }

    #[test]
    fn rewrite_starts_while_its_base_still_fits() {
        let mut space = Space::default();
        space.start_snapshot(80 * MB);
        space.calibrate(80 * MB);
        let due = (80..240).filter(|&aof| space.needs_rewrite(usage(aof)));
        assert_eq!(due.collect::<Vec<_>>(), Vec::from_iter(117..160));
        assert!(!space.needs_discard(usage(159)) && space.needs_discard(usage(160)));
    }

    #[test]
    fn data_that_is_newer_than_the_sample_counts_in_full() {
        let mut space = Space::default();
        assert_eq!(space.snapshot_size(80 * MB), 80 * MB);
        space.record_loaded(Some((8 * MB, 80 * MB)), &Params::default());
        let sizes = [40, 80, 100].map(|it| space.snapshot_size(it * MB) / MB);
        assert_eq!(sizes, [4, 8, 28]);
        space.record_dataset(10 * MB);
        assert_eq!(space.snapshot_size(80 * MB), 71 * MB);
        space.record_dataset(0);
        assert_eq!(space.snapshot_size(80 * MB), 80 * MB);
    }

    #[test]
    fn a_large_base_of_a_small_dataset_counts_until_the_data_is_deleted() {
        let mut space = Space::default();
        space.start_snapshot(2 * MB);
        space.calibrate(100 * MB);
        space.record_dataset(2 * MB);
        assert_eq!(space.snapshot_size(2 * MB), 100 * MB);
        space.record_dataset(0);
        assert_eq!(space.snapshot_size(0), 0);
    }

    #[test]
    fn free_space_beyond_a_quota_does_not_inflate_the_next_base() {
        let quota = io::Error::from(io::ErrorKind::QuotaExceeded);
        assert_eq!(usage(200).failed_base_size(&quota), 44 * MB);
        let hidden = Usage {
            free: 1 << 40,
            ..usage(200)
        };
        assert_eq!(hidden.failed_base_size(&quota), 220 * MB);
    }

    #[test]
    fn appends_leave_space_for_the_base() {
        let mut space = Space::default();
        space.check(usage(120), true);
        assert!(space.limit(0) > 120 * MB && space.limit(0) < space.limit(40 * MB));
        assert!(space.limit(u64::MAX) + 80 * MB < 240 * MB);
        space.check(usage(120), false);
        assert_eq!(space.limit(0), u64::MAX);
    }
}
