//! Crashes every long operation at each of its steps, and checks that the keys which the configuration promises survive.
//!
//! An operation runs once while its steps are recorded: the disk operations of all nodes and the messages between them.
//! It then runs again for each step, on new nodes, with a crash just before that step.
//!
//! ```text
//!   operations.rs, reshapes.rs   the operations; a new one is one more row
//!   trial.rs                     one run: set up, operate, crash, restart, check
//!   shards.rs                    waits for the nodes to settle, and checks each shard
//!   host.rs                      a directory and its process, whose system calls are intercepted
//!   steps.rs                     names the steps and stops at the chosen one
//!   disk.rs                      what a power loss leaves of a directory
//!   keys.rs                      the dataset, the writer and the promises
//! ```

mod disk;
mod healing;
mod host;
mod keys;
mod operations;
mod reshapes;
mod search;
mod shards;
mod steps;
mod trial;

use std::fmt;
use std::sync::Mutex;
use std::thread;

use almandine_storage::Rng;

use self::disk::Names;
use self::operations::{OPERATIONS, Operation};
use self::steps::{Fault, Point, Step};
use self::trial::{Outcome, Setting};

/// Test settings.
#[derive(Debug, Clone)]
pub struct Plan {
    /// Runs only the cases whose name, such as `rewrite-aof/aof/durable`, contains one of these. Empty means all.
    pub only: Vec<String>,
    /// Runs only the points whose description contains this.
    pub points: String,
    pub sample: Sample,
    pub seed: u64,
    /// Trials that run at the same time.
    pub jobs: usize,
}

/// How many of the crash points run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Sample {
    All,
    /// None: they are only printed.
    Listed,
    /// This many random points in one random setting of each operation.
    PerOperation(usize),
}

/// Test results.
#[derive(Debug, Default)]
pub struct Report {
    pub operations: Vec<Tally>,
    pub failures: Vec<String>,
}

/// The crash points of one operation, in all its settings.
#[derive(Debug, Default)]
pub struct Tally {
    pub name: &'static str,
    pub points: usize,
    /// Points whose step did not recur, because timing differs between runs. They crash after the last step instead.
    pub missed: usize,
}

/// An operation in one setting.
#[derive(Clone, Copy)]
struct Case {
    operation: &'static Operation,
    setting: Setting,
}

impl fmt::Display for Case {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.operation.name, self.setting)
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.failures
            .iter()
            .try_for_each(|it| writeln!(f, "{it}"))?;
        for Tally {
            name,
            points,
            missed,
        } in &self.operations
        {
            writeln!(f, "{name:<18}{points:>6} points, {missed} not reached")?;
        }
        let points: usize = self.operations.iter().map(|it| it.points).sum();
        write!(f, "{points} crash points, {} failed", self.failures.len())
    }
}

/// Returns whether this system lets a process intercept the system calls of its children.
pub fn is_supported() -> bool {
    host::can_intercept()
}

/// Runs the plan. `progress` gets a line for each case and each failure.
pub fn run(plan: &Plan, progress: impl Fn(&str) + Sync) -> Report {
    let mut rng = Rng::new(plan.seed);
    let mut report = Report::default();
    let cases = choose_cases(plan, &mut rng);
    let recorded = in_parallel(plan.jobs, &cases, |&case| trial::record(case));
    let mut trials = Vec::new();
    for (&case, recorded) in cases.iter().zip(recorded) {
        let steps = match recorded {
            Ok(steps) => steps,
            Err(error) => {
                let failure = format!("{case}, without a crash: {error}");
                progress(&failure);
                report.failures.push(failure);
                continue;
            }
        };
        let mut points = points_of(&steps);
        points.retain(|it| it.to_string().contains(&plan.points));
        if let Sample::PerOperation(count) = plan.sample {
            while points.len() > count {
                points.swap_remove(rng.below(points.len()));
            }
        }
        progress(&format!(
            "{case}: {} steps, {} points",
            steps.len(),
            points.len()
        ));
        if plan.sample == Sample::Listed {
            points
                .drain(..)
                .for_each(|point| progress(&format!("  {point}")));
        }
        trials.extend(points.into_iter().map(|point| (case, point)));
    }
    let outcomes = in_parallel(plan.jobs, &trials, |(case, point)| {
        let outcome =
            trial::crash(*case, point).map_err(|error| format!("{case}, {point}: {error}"));
        outcome.inspect_err(|failure| progress(failure))
    });
    for ((case, _), outcome) in trials.iter().zip(outcomes) {
        report.add(case.operation.name, outcome);
    }
    report
}

impl Report {
    fn add(&mut self, name: &'static str, outcome: Result<Outcome, String>) {
        if self.operations.last().is_none_or(|it| it.name != name) {
            self.operations.push(Tally {
                name,
                ..Tally::default()
            });
        }
        let tally = self.operations.last_mut().expect("a tally was just added");
        tally.points += 1;
        match outcome {
            Ok(outcome) => tally.missed += usize::from(outcome == Outcome::Missed),
            Err(failure) => self.failures.push(failure),
        }
    }
}

fn choose_cases(plan: &Plan, rng: &mut Rng) -> Vec<Case> {
    let is_wanted = |case: &Case| {
        let name = case.to_string();
        plan.only.is_empty() || plan.only.iter().any(|part| name.contains(part))
    };
    let mut chosen = Vec::new();
    for operation in OPERATIONS {
        let settings = Setting::all().filter(|&it| (operation.applies)(it));
        let cases = settings.map(|setting| Case { operation, setting });
        let cases: Vec<Case> = cases.filter(is_wanted).collect();
        if !matches!(plan.sample, Sample::PerOperation(_)) || cases.is_empty() {
            chosen.extend(cases);
        } else {
            chosen.push(cases[rng.below(cases.len())]);
        }
    }
    chosen
}

fn points_of(steps: &[Step]) -> Vec<Point> {
    let mut points = Vec::new();
    for step in steps {
        let at = |fault| Point {
            step: Some(step.id.clone()),
            fault,
        };
        points.extend(step.faults(steps).into_iter().map(at));
    }
    let faults = [
        Fault::Kill,
        Fault::PowerLoss(Names::Lost),
        Fault::PowerLoss(Names::Kept),
    ];
    points.extend(faults.map(|fault| Point { step: None, fault }));
    points
}

/// Maps `items` on `jobs` threads, keeping their order.
fn in_parallel<T: Sync, R: Send>(
    jobs: usize,
    items: &[T],
    work: impl Fn(&T) -> R + Sync,
) -> Vec<R> {
    let (queue, results) = (Mutex::new(items.iter().enumerate()), Mutex::new(Vec::new()));
    let next = || queue.lock().expect("taking an item does not panic").next();
    thread::scope(|scope| {
        for _ in 0..jobs.max(1) {
            scope.spawn(|| {
                while let Some((index, item)) = next() {
                    let result = work(item);
                    results
                        .lock()
                        .expect("pushing does not panic")
                        .push((index, result));
                }
            });
        }
    });
    let mut results = results.into_inner().expect("pushing does not panic");
    results.sort_by_key(|(index, _)| *index);
    results.into_iter().map(|(_, result)| result).collect()
}
