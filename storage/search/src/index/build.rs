//! Decides whether the build of an index fits into memory. Writes matter more, so one that does not is given up.

use std::time::{Duration, Instant};

/// The memory limit divided by this is the margin at which a build stops.
const MARGIN_DIVISOR: usize = 64;
/// How long the rebuild of an index waits for memory, which may be short only because of buffers.
const PAUSE_MAX: Duration = Duration::from_secs(3);
/// How long a failed index waits before it trusts that memory is free. Its own is being freed meanwhile.
const RETRY_DELAY: Duration = Duration::from_secs(10);

/// The memory of a node that has a limit.
#[derive(Debug, Clone, Copy)]
pub struct MemoryUse {
    pub used: usize,
    pub limit: usize,
    /// Whether eviction or the tier can free memory.
    pub can_shrink: bool,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Build {
    /// Whether the index has existed before, with about the same keys.
    pub(super) is_rebuild: bool,
    /// The size of the index when the build started, which matters after FT.ALTER.
    base: usize,
    short_since: Option<Instant>,
    stage: Stage,
}

#[derive(Debug, Clone, Copy)]
enum Stage {
    Scanning,
    /// This many vectors have yet to join a graph.
    Linking(usize),
    Complete,
    /// The index did not fit, and is empty.
    Failed(Failure),
}

/// The state of the node when a build failed.
#[derive(Debug, Clone, Copy)]
struct Failure {
    at: Instant,
    /// The estimated size of the entire index.
    needed: usize,
    limit: usize,
    keys: usize,
    /// The memory in use without the index.
    rest: usize,
}

impl Failure {
    /// Estimates the size of the index now, assuming that it has shrunk with the data.
    fn needed(&self, keys: usize, used: usize) -> usize {
        let share = |now: usize, then: usize| (now as f64 / then.max(1) as f64).min(1.0);
        (self.needed as f64 * share(keys, self.keys).min(share(used, self.rest))) as usize
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Verdict {
    Continue,
    Pause,
    /// The build has failed or starts again, so an empty index must replace this one.
    Replace,
}

impl Build {
    pub(super) fn start(base: usize) -> Build {
        Build {
            is_rebuild: false,
            base,
            short_since: None,
            stage: Stage::Scanning,
        }
    }

    pub(super) fn has_failed(&self) -> bool {
        matches!(self.stage, Stage::Failed(_))
    }

    pub(super) fn is_complete(&self) -> bool {
        matches!(self.stage, Stage::Complete)
    }

    /// Records a step of work after the scan.
    pub(super) fn record_link(&mut self, unlinked: usize) {
        self.stage = match self.stage {
            Stage::Failed(_) => self.stage,
            Stage::Scanning if unlinked > 0 => Stage::Linking(unlinked),
            Stage::Linking(left @ 1..) if unlinked > 0 => Stage::Linking(left - 1),
            _ => Stage::Complete,
        };
    }

    /// A new index stops before writes are refused. One that has fitted before may now be a little larger.
    fn allowed(&self, limit: usize) -> usize {
        let margin = limit / MARGIN_DIVISOR;
        if self.is_rebuild {
            limit.saturating_add(2 * margin)
        } else {
            limit - margin
        }
    }

    /// `size` is that of the index, which has read `scanned` of the database's `keys`.
    pub(super) fn check(
        &mut self,
        memory: Option<MemoryUse>,
        size: usize,
        scanned: usize,
        keys: usize,
    ) -> Verdict {
        let short_since = self.short_since.take();
        let stage = match (self.stage, memory) {
            (Stage::Failed(failure), Some(memory))
                if memory.limit <= failure.limit
                    && (failure.at.elapsed() < RETRY_DELAY
                        || memory
                            .used
                            .saturating_add(failure.needed(keys, memory.used))
                            > self.allowed(memory.limit)) =>
            {
                return Verdict::Continue;
            }
            (Stage::Failed(_), _) => Stage::Scanning,
            (Stage::Complete, _) | (_, None) => return Verdict::Continue,
            (
                _,
                Some(MemoryUse {
                    used,
                    limit,
                    can_shrink,
                }),
            ) => {
                let margin = limit / MARGIN_DIVISOR;
                let growth = size.saturating_sub(self.base);
                if can_shrink || growth <= margin || used <= self.allowed(limit) {
                    // Eviction and spilling need time to follow a build.
                    return if used > limit.saturating_add(limit / 8) {
                        Verdict::Pause
                    } else {
                        Verdict::Continue
                    };
                }
                let since = *self
                    .short_since
                    .insert(short_since.unwrap_or_else(Instant::now));
                if self.is_rebuild && since.elapsed() < PAUSE_MAX {
                    return Verdict::Pause;
                }
                let progress = scanned.max(1) as f64 / keys.max(1) as f64;
                let needed = ((growth as f64 / progress.min(1.0)) as usize)
                    .saturating_add(self.base + margin);
                Stage::Failed(Failure {
                    at: Instant::now(),
                    needed,
                    limit,
                    keys,
                    rest: used.saturating_sub(size),
                })
            }
        };
        *self = Build {
            is_rebuild: self.is_rebuild,
            stage,
            ..Build::start(0)
        };
        Verdict::Replace
    }
}
