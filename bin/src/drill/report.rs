//! Drill output: timestamped steps and a summary table.

use std::fmt::Display;
use std::io::{self, Write};
use std::path::Path;
use std::time::{Duration, Instant};

use almandine_probe::Verification;

/// Prints progress and collects failover results.
#[derive(Debug)]
pub(super) struct Report {
    started_at: Instant,
    rows: Vec<Failover>,
}

/// The result of a completed failover.
#[derive(Debug)]
pub(super) struct Failover {
    pub(super) scenario: &'static str,
    /// Old and new primary, such as `A -> B`.
    pub(super) change: String,
    /// Time from the kill until a write sent after it was first acknowledged.
    pub(super) gap: Duration,
    /// Time from restarting the killed node until it is a connected replica.
    pub(super) rejoin_time: Duration,
    /// Verification results, one per writer.
    pub(super) verifications: Vec<Verification>,
}

impl Failover {
    fn sum(&self, field: impl Fn(&Verification) -> u64) -> u64 {
        self.verifications.iter().map(field).sum()
    }

    /// Formats the write counts.
    pub(super) fn counts(&self) -> String {
        format!(
            "{} acknowledged writes, {} lost, {} duplicated",
            self.sum(|verification| verification.acknowledged),
            self.sum(|verification| verification.lost),
            self.sum(|verification| verification.duplicates),
        )
    }

    fn cells(&self) -> [String; 7] {
        let number = |field: fn(&Verification) -> u64| self.sum(field).to_string();
        [
            self.scenario.to_owned(),
            self.change.clone(),
            format!("{:.3} s", self.gap.as_secs_f64()),
            format!("{:.3} s", self.rejoin_time.as_secs_f64()),
            number(|verification| verification.acknowledged),
            number(|verification| verification.lost),
            number(|verification| verification.duplicates),
        ]
    }
}

const HEADER: [&str; 7] = [
    "scenario",
    "primary",
    "write gap",
    "in sync after",
    "acknowledged",
    "lost",
    "duplicates",
];

impl Report {
    pub(super) fn new() -> Self {
        Report {
            started_at: Instant::now(),
            rows: Vec::new(),
        }
    }

    /// Prints a step with the elapsed time.
    pub(super) fn step(&self, text: &str) {
        let time = self.started_at.elapsed().as_secs_f64();
        print_line(format_args!("{time:>9.3} s  {text}"));
    }

    pub(super) fn heading(&self, text: &str) {
        print_line(format_args!("\n{text}"));
    }

    pub(super) fn row(&mut self, row: Failover) {
        self.rows.push(row);
    }

    /// Prints the table of completed failovers.
    pub(super) fn table(&self) {
        if self.rows.is_empty() {
            return;
        }
        self.print_table(HEADER, 2, self.rows.iter().map(Failover::cells));
    }

    /// Prints a table whose first `labels` columns are aligned to the left.
    pub(super) fn print_table<const N: usize>(
        &self,
        header: [&str; N],
        labels: usize,
        rows: impl Iterator<Item = [String; N]>,
    ) {
        let lines = Vec::from_iter([header.map(str::to_owned)].into_iter().chain(rows));
        print_line("");
        for line in &lines {
            let cells = line.iter().enumerate().map(|(column, cell)| {
                let width = lines.iter().map(|it| it[column].len()).max().unwrap_or(0);
                match column < labels {
                    true => format!("{cell:width$}"),
                    false => format!("{cell:>width$}"),
                }
            });
            print_line(Vec::from_iter(cells).join("  "));
        }
    }

    /// Prints PASSED if no acknowledged write was lost or duplicated.
    ///
    /// # Errors
    /// Returns the first violation found.
    pub(super) fn verdict(&self) -> Result<(), String> {
        let results = self.rows.iter().flat_map(|row| &row.verifications);
        match results
            .filter_map(|results| results.violation.as_ref())
            .next()
        {
            None => {
                let acknowledged: u64 = self
                    .rows
                    .iter()
                    .map(|row| row.sum(|results| results.acknowledged))
                    .sum();
                print_line(format_args!(
                    "\nPASSED: {} failovers, {acknowledged} acknowledged writes, none lost, none duplicated",
                    self.rows.len()
                ));
                Ok(())
            }
            Some(violation) => Err(violation.clone()),
        }
    }

    /// Prints the location of the retained logs and data.
    pub(super) fn print_kept_dir(&self, dir: &Path) {
        print_line(format_args!("logs and data are kept in {}", dir.display()));
    }

    /// Prints FAILED and the reason.
    pub(super) fn print_failure(&self, reason: &str) {
        print_line(format_args!("\nFAILED: {reason}"));
    }
}

fn print_line(line: impl Display) {
    // If stdout is closed, the exit code still reports the result.
    let _ = writeln!(io::stdout(), "{line}");
}
