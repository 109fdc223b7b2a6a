//! Bounds the work of a command by the size of the data that it names.
//!
//! Work is counted in *steps*, never timed, so a busy host refuses nothing that an idle one accepts. A step is about
//! the cost of scanning or allocating one byte.

use std::fmt;

/// The steps that every command may take.
pub const BASE: usize = 1 << 28;
/// Further steps per byte of data.
pub const FACTOR: usize = 16;
/// An element counts as this many bytes in addition to its length.
pub const ELEMENT: usize = 32;

/// The work that one command has done and may do.
#[derive(Debug, Clone)]
pub struct Budget {
    spent: usize,
    limit: usize,
}

/// A command has exceeded its [`Budget`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Exhausted;

impl fmt::Display for Exhausted {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let exponent = BASE.ilog2();
        write!(
            f,
            "work limit exceeded: a command may take 2^{exponent} steps plus {FACTOR} times the size of its data"
        )
    }
}

impl Default for Budget {
    fn default() -> Self {
        Budget::new(BASE)
    }
}

impl Budget {
    pub const UNLIMITED: Budget = Budget::new(usize::MAX);

    pub const fn new(limit: usize) -> Self {
        Budget { spent: 0, limit }
    }

    /// Raises the limit for `size` bytes of data.
    #[inline]
    pub fn earn(&mut self, size: usize) {
        self.limit = self.limit.saturating_add(size.saturating_mul(FACTOR));
    }

    /// Counts `steps`, even if they exceed the limit.
    #[inline]
    pub fn spend(&mut self, steps: usize) -> Result<(), Exhausted> {
        self.spent = self.spent.saturating_add(steps);
        self.check()
    }

    #[inline]
    pub fn check(&self) -> Result<(), Exhausted> {
        (self.spent <= self.limit).then_some(()).ok_or(Exhausted)
    }

    pub fn spent(&self) -> usize {
        self.spent
    }
}
