//! The sparse encoding: run-length encoded registers.
//!
//! ```text
//! 00llllll           ZERO:  l + 1 registers of 0
//! 01llllll llllllll  XZERO: the same, up to 16384
//! 1vvvvvll           VAL:   l + 1 registers of v + 1
//! ```
//! The encoding is not unique, so updates split and join runs exactly as Redis does to produce identical bytes. A
//! truncated XZERO reads its second byte as 0, like the terminator of a Redis string.

use super::estimate::Histogram;
use super::{Corrupt, HEADER, REGISTERS};

/// All registers are 0.
pub(super) const EMPTY: &[u8] = &[0x7f, 0xff];

/// Limits of the opcodes.
const ZEROS_MAX: usize = 64;
const VALUE_MAX: u8 = 32;
const VALUES_MAX: usize = 4;
/// Number of runs checked for joining after an update.
const JOIN_SCAN: usize = 5;

/// A run of equal registers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Run {
    /// ZERO: up to 64 zero registers, in one byte.
    Zeros(usize),
    /// XZERO: any number of zero registers, in two bytes.
    ManyZeros(usize),
    /// VAL: up to 4 registers with one value, in one byte.
    Values(u8, usize),
}

impl Run {
    /// Decodes the run at `at`, which must be in bounds.
    #[inline]
    fn read(bytes: &[u8], at: usize) -> Run {
        let first = bytes[at];
        match first >> 6 {
            0 => Run::Zeros(usize::from(first) + 1),
            1 => {
                let second = bytes.get(at + 1).copied().unwrap_or_default();
                Run::ManyZeros(usize::from(u16::from_be_bytes([first & 0x3f, second])) + 1)
            }
            _ => Run::Values((first >> 2 & 0x1f) + 1, usize::from(first & 3) + 1),
        }
    }

    #[inline]
    fn len(self) -> usize {
        match self {
            Run::Zeros(length) | Run::ManyZeros(length) | Run::Values(_, length) => length,
        }
    }

    #[inline]
    fn value(self) -> u8 {
        match self {
            Run::Zeros(_) | Run::ManyZeros(_) => 0,
            Run::Values(value, _) => value,
        }
    }

    /// Returns the encoded size in bytes.
    #[inline]
    fn size(self) -> usize {
        match self {
            Run::Zeros(_) | Run::Values(..) => 1,
            Run::ManyZeros(_) => 2,
        }
    }
}

/// The runs that replace a split run: at most 2 + 1 + 2 bytes.
#[derive(Default)]
struct Split {
    bytes: [u8; 5],
    len: usize,
}

impl Split {
    fn push(&mut self, value: u8, length: usize) {
        let short = (length.wrapping_sub(1) & 0x3f) as u8;
        let (bytes, size) = match (value, length) {
            (_, 0) => return,
            (0, ..=ZEROS_MAX) => ([short, 0], 1),
            (0, _) => ((0x4000 | (length - 1) as u16).to_be_bytes(), 2),
            _ => ([0x80 | (value - 1) << 2 | short, 0], 1),
        };
        self.bytes[self.len..self.len + size].copy_from_slice(&bytes[..size]);
        self.len += size;
    }
}

/// A run's byte offset and first register.
#[derive(Clone, Copy)]
struct Cursor {
    at: usize,
    register: usize,
}

const START: Cursor = Cursor {
    at: HEADER,
    register: 0,
};

/// The result of updating a register.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    /// The register was already at least as high.
    Unchanged,
    Changed,
    /// The update needs the dense encoding: the value or the resulting size is too large.
    TooLarge,
}

pub(super) fn runs(bytes: &[u8]) -> impl Iterator<Item = Run> {
    let mut at = HEADER;
    std::iter::from_fn(move || {
        let run = (at < bytes.len()).then(|| Run::read(bytes, at))?;
        at += run.size();
        Some(run)
    })
}

/// Visits each run with its first register.
fn for_each_run(bytes: &[u8], mut visit: impl FnMut(Run, usize)) -> Result<(), Corrupt> {
    let mut register = 0;
    for run in runs(bytes) {
        if register + run.len() > REGISTERS {
            return Err(Corrupt);
        }
        visit(run, register);
        register += run.len();
    }
    match register {
        REGISTERS => Ok(()),
        _ => Err(Corrupt),
    }
}

/// Counts the registers with each value.
pub(super) fn histogram(bytes: &[u8]) -> Result<Histogram, Corrupt> {
    let mut histogram = [0; _];
    for_each_run(bytes, |run, _| {
        histogram[usize::from(run.value())] += run.len() as u32;
    })?;
    Ok(histogram)
}

/// Merges `bytes` into `to`, keeping the maximum of each register.
pub(super) fn merge(bytes: &[u8], to: &mut [u8; REGISTERS]) -> Result<(), Corrupt> {
    for_each_run(bytes, |run, first| {
        if run.value() > 0 {
            for register in &mut to[first..first + run.len()] {
                *register = run.value().max(*register);
            }
        }
    })
}

/// Raises one register to `value`, which is not 0.
pub(super) fn set(
    bytes: &mut Vec<u8>,
    register: usize,
    value: u8,
    max: usize,
) -> Result<Outcome, Corrupt> {
    let (mut before, mut here) = (START, START);
    loop {
        let next = next(bytes, here)?;
        if register < next.register {
            return Ok(raise(bytes, before, here, register, value, max));
        }
        (before, here) = (here, next);
    }
}

/// Raises each register to its value in `to`. Returns `false`, after a partial update, if the dense encoding is needed.
pub(super) fn raise_all(
    bytes: &mut Vec<u8>,
    to: &[u8; REGISTERS],
    max: usize,
) -> Result<bool, Corrupt> {
    // The runs before `here`. An update may join the previous run with its successors, so the search resumes there.
    let (mut passed, mut here) = (Vec::new(), START);
    for (register, value) in to.iter().enumerate().filter(|(_, value)| **value > 0) {
        loop {
            let next = next(bytes, here)?;
            if register < next.register {
                break;
            }
            passed.push(here);
            here = next;
        }
        let before = passed.last().copied().unwrap_or(here);
        match raise(bytes, before, here, register, *value, max) {
            Outcome::Unchanged => {}
            Outcome::Changed => here = passed.pop().unwrap_or(here),
            Outcome::TooLarge => return Ok(false),
        }
    }
    Ok(true)
}

/// Returns the run after `here`.
#[inline]
fn next(bytes: &[u8], here: Cursor) -> Result<Cursor, Corrupt> {
    if here.at >= bytes.len() {
        return Err(Corrupt);
    }
    let run = Run::read(bytes, here.at);
    Ok(Cursor {
        at: here.at + run.size(),
        register: here.register + run.len(),
    })
}

/// Raises a register in the run at `here`. `before` is the previous run, or `here` for the first.
fn raise(
    bytes: &mut Vec<u8>,
    before: Cursor,
    here: Cursor,
    register: usize,
    value: u8,
    max: usize,
) -> Outcome {
    let old = Run::read(bytes, here.at);
    if old.value() >= value {
        return Outcome::Unchanged;
    }
    if value > VALUE_MAX {
        return Outcome::TooLarge;
    }
    let lower = register - here.register;
    let mut new = Split::default();
    new.push(old.value(), lower);
    new.push(value, 1);
    new.push(old.value(), old.len() - lower - 1);
    let len = bytes.len() + new.len - old.size();
    if new.len > old.size() && len > max {
        return Outcome::TooLarge;
    }
    let end = (here.at + old.size()).min(bytes.len());
    bytes.splice(here.at..end, new.bytes[..new.len].iter().copied());
    // Only has an effect if the old run was truncated.
    bytes.truncate(len);
    join(bytes, before.at);
    Outcome::Changed
}

/// Joins adjacent runs of the same value, starting at `at`, where they fit in one opcode.
fn join(bytes: &mut Vec<u8>, mut at: usize) {
    for _ in 0..JOIN_SCAN {
        if at >= bytes.len() {
            return;
        }
        let run = Run::read(bytes, at);
        if let Run::Values(value, length) = run
            && at + 1 < bytes.len()
            && let Run::Values(next, more) = Run::read(bytes, at + 1)
            && value == next
            && length + more <= VALUES_MAX
        {
            bytes.remove(at);
            bytes[at] += length as u8;
        } else {
            at += run.size();
        }
    }
}
