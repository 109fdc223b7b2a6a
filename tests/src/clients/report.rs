//! The results of a run of client libraries.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use super::programs::Writes;
use super::{Fault, Library};

/// Write gaps and loss counts.
#[derive(Debug, Default)]
pub struct Report {
    /// Write gaps by fault and library.
    gaps: BTreeMap<(Fault, Library), Vec<Duration>>,
    /// Writes that were acknowledged.
    pub acknowledged: u64,
    /// Acknowledged writes that were lost.
    pub lost: u64,
    /// Errors that the programs saw.
    pub errors: u64,
}

impl Report {
    pub(super) fn add(&mut self, library: Library, fault: Fault, gap: Duration) {
        self.gaps.entry((fault, library)).or_default().push(gap);
    }

    pub(super) fn add_writes(&mut self, writes: Writes) {
        self.acknowledged += writes.acknowledged;
        self.lost += writes.lost;
        self.errors += writes.errors;
    }
}

impl fmt::Display for Report {
    /// A table: median and longest gap in milliseconds.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(
            f,
            "| primary | program | faults | median ms | longest ms |\n|---|---|---|---|---|"
        )?;
        for ((fault, library), gaps) in &self.gaps {
            let mut sorted = gaps.clone();
            sorted.sort_unstable();
            let median = sorted[sorted.len() / 2].as_millis();
            let longest = sorted[sorted.len() - 1].as_millis();
            let (fault, name, count) = (fault.name(), library.name(), sorted.len());
            writeln!(f, "| {fault} | {name} | {count} | {median} | {longest} |")?;
        }
        let Report {
            acknowledged,
            lost,
            errors,
            ..
        } = self;
        write!(
            f,
            "{acknowledged} writes acknowledged, {lost} of them lost; {errors} errors seen by programs"
        )
    }
}
