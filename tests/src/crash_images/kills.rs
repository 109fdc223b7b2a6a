//! Repeatedly kills a committing process with `kill -9`. It must reopen its metadata store and find every acknowledged
//! commit.

use std::fmt;
use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Command, Stdio};

use almandine_storage::Rng;

use super::TempDir;
use super::writer::WRITER;

/// Test settings.
#[derive(Debug, Clone)]
pub struct KillsPlan {
    /// How often the process is killed.
    pub times: usize,
    /// Seed for the commits and the kill times.
    pub seed: u64,
}

/// Statistics of a successful run.
#[derive(Debug, Default)]
pub struct KillsReport {
    /// How often the process was killed.
    pub kills: usize,
    /// The last commit that was acknowledged.
    pub acknowledged: u64,
}

impl fmt::Display for KillsReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let KillsReport {
            kills,
            acknowledged,
        } = self;
        write!(
            f,
            "{kills} kills, {acknowledged} acknowledged commits, none lost"
        )
    }
}

/// Runs `plan`, using this crate's binary `program` as the writer.
///
/// # Errors
/// Fails if the store does not open or has lost an acknowledged commit.
pub fn kill_repeatedly(plan: &KillsPlan, program: &Path) -> Result<KillsReport, String> {
    let temp =
        TempDir::new().map_err(|error| format!("cannot create a temporary directory: {error}"))?;
    let mut rng = Rng::new(plan.seed);
    let mut report = KillsReport::default();
    let mut started = 0;
    for _ in 0..plan.times {
        let mut child = Command::new(program)
            .arg(WRITER)
            .arg(temp.0.join("cluster.db"))
            .args(["--seed", &plan.seed.to_string()])
            .args(["--commits", &u64::MAX.to_string()])
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .spawn()
            .map_err(|error| format!("{}: {error}", program.display()))?;
        let output = child.stdout.take().ok_or("no standard output")?;
        let mut lines = BufReader::new(output).lines();
        // Kill the process after this many lines of output. If that is 0, it is still opening the store.
        let mut left = rng.below(120);
        while left > 0 {
            let Some(Ok(line)) = lines.next() else {
                return Err(format!("the writer exited after commit {started}"));
            };
            check(&line, &mut started, &mut report)?;
            left -= 1;
        }
        let killed = child.kill().and_then(|()| child.wait());
        killed.map_err(|error| format!("kill: {error}"))?;
        for line in lines.map_while(Result::ok) {
            check(&line, &mut started, &mut report)?;
        }
        report.kills += 1;
    }
    Ok(report)
}

fn check(line: &str, started: &mut u64, report: &mut KillsReport) -> Result<(), String> {
    let (word, number) = line.split_once(' ').ok_or(line)?;
    let number: u64 = number.parse().map_err(|_| line)?;
    match word {
        "opened" if number < report.acknowledged || number > *started => Err(format!(
            "recovered commit {number}, but {} was acknowledged and {started} started",
            report.acknowledged
        )),
        "opened" => {
            *started = number;
            report.acknowledged = number;
            Ok(())
        }
        "begin" => {
            *started = number;
            Ok(())
        }
        "done" => {
            report.acknowledged = number;
            Ok(())
        }
        _ => Err(format!("unexpected writer output: {line}")),
    }
}
