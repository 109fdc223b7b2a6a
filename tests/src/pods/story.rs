//! Restarts pods at new addresses under write load: one by one as in a rolling update, then all at once.

use std::fmt;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use super::gate::Gate;
use super::manifest::Manifest;
use super::names::Names;
use super::network::Network;
use super::set::Set;
use super::writer::{Progress, Writer};
use crate::process::wait_until;

/// How long pods may need to be ready on a busy machine.
const PATIENCE: Duration = Duration::from_secs(30);
/// Each writer uses a key in a different slot range.
const WRITERS: usize = 3;

/// Test settings.
#[derive(Debug, Clone)]
pub struct Plan {
    /// The manifest: `group` or `cluster`.
    pub manifest: String,
    /// Each round is a rolling update followed by a full outage.
    pub rounds: usize,
}

/// Statistics of a successful run.
#[derive(Debug, Default)]
pub struct Report {
    /// From the start of the pods until all were ready and clients wrote.
    pub assembled: Duration,
    /// The longest time without an acknowledged write during a rolling update.
    pub longest_gap: Duration,
    /// The longest time without an acknowledged write after killing all pods.
    pub longest_gap_of_all: Duration,
    /// Writes that were acknowledged; none of them is lost.
    pub acknowledged: u64,
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Report {
            assembled,
            longest_gap,
            longest_gap_of_all,
            acknowledged,
        } = self;
        write!(
            f,
            "assembled in {assembled:.1?}; longest time without a write {longest_gap:.2?} at a rolling update, \
             {longest_gap_of_all:.2?} when all were killed; {acknowledged} acknowledged, 0 lost"
        )
    }
}

/// Runs the scenario. Prints a notice and returns `None` if a privilege or program is missing.
///
/// # Errors
/// Returns the failure together with the pod logs.
///
/// # Panics
/// If a prerequisite is missing and `CI` is set.
pub fn play(plan: &Plan, say: &(dyn Fn(&str) + Sync)) -> Result<Option<Report>, String> {
    let (Some(manifest), Some(network)) = (Manifest::read(&plan.manifest), Network::if_permitted())
    else {
        return Ok(None);
    };
    // Enter the namespace on a separate thread, so that only it and its children are affected.
    std::thread::scope(|scope| {
        let story = scope.spawn(|| {
            network.enter().map_err(|error| error.to_string())?;
            let names = Names::serve(Network::CENTRE).map_err(|error| error.to_string())?;
            let mut set = Set::new(&manifest, &network, names.clone());
            let gate = match plan.manifest.as_str() {
                "group" => Gate::start(&network)?,
                _ => None,
            };
            // Most writers connect to the pods directly, and one through HAProxy.
            let mut ways = vec![&names; WRITERS];
            ways.extend(gate.as_ref().map(|gate| &gate.names));
            let told = tell(&mut set, &ways, plan, say);
            told.map_err(|reason| format!("{reason}\n{}", set.logs()))
        });
        let told = story.join();
        told.unwrap_or_else(|panic| std::panic::resume_unwind(panic))
            .map(Some)
    })
}

fn tell(
    set: &mut Set<'_>,
    ways: &[&Names],
    plan: &Plan,
    say: &(dyn Fn(&str) + Sync),
) -> Result<Report, String> {
    let password = set.password();
    let numbered = ways.iter().enumerate();
    let mut writers: Vec<Writer<'_>> = numbered
        .map(|(part, names)| Writer::new(names, &password, part, ways.len()))
        .collect();
    let progress: Vec<Progress> = ways.iter().map(|_| Progress::default()).collect();
    let is_over = AtomicBool::new(false);
    let report = std::thread::scope(|scope| {
        for (writer, progress) in writers.iter_mut().zip(&progress) {
            let is_over = &is_over;
            scope.spawn(move || writer.write(is_over, progress));
        }
        let _writers = Writing(&is_over);
        replace_all(set, &progress, plan, say)
    });
    let mut report = report?;
    for writer in &mut writers {
        report.acknowledged += writer.check()?;
    }
    Ok(report)
}

/// Stops the writers on drop, even after a panic.
struct Writing<'a>(&'a AtomicBool);

impl Drop for Writing<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::SeqCst);
    }
}

fn replace_all(
    set: &mut Set<'_>,
    progress: &[Progress],
    plan: &Plan,
    say: &(dyn Fn(&str) + Sync),
) -> Result<Report, String> {
    let mut report = Report::default();
    let all = 0..set.count();
    let began = Instant::now();
    all.clone().try_for_each(|number| set.start(number))?;
    wait_until_ready(set, all.clone())?;
    longest_gap(progress)?;
    report.assembled = began.elapsed();
    say(&format!(
        "{} pods are ready after {:.1?}",
        set.count(),
        report.assembled
    ));
    for _ in 0..plan.rounds {
        // Kubernetes updates pods in reverse order.
        for number in all.clone().rev() {
            set.stop(number)?;
            set.start(number)?;
            wait_until_ready(set, number..number + 1)?;
            let gap = longest_gap(progress)?;
            say(&format!(
                "pod {number} is replaced; longest time without a write {gap:.2?}"
            ));
            report.longest_gap = report.longest_gap.max(gap);
        }
        wait_until_ready(set, all.clone())?;
        set.kill_all()?;
        all.clone().try_for_each(|number| set.start(number))?;
        wait_until_ready(set, all.clone())?;
        let gap = longest_gap(progress)?;
        say(&format!(
            "all pods are replaced; longest time without a write {gap:.2?}"
        ));
        report.longest_gap_of_all = report.longest_gap_of_all.max(gap);
    }
    Ok(report)
}

fn wait_until_ready(set: &Set<'_>, numbers: std::ops::Range<usize>) -> Result<(), String> {
    for number in numbers {
        if !wait_until(PATIENCE, || set.passes(number, "readinessProbe")) {
            return Err(format!("pod {number} does not become ready"));
        }
        if !set.passes(number, "livenessProbe") {
            return Err(format!("pod {number} is ready and would be killed"));
        }
    }
    Ok(())
}

/// Waits until every writer makes progress, then returns the longest write gap since the previous call.
fn longest_gap(progress: &[Progress]) -> Result<Duration, String> {
    let mut longest = 0;
    for writer in progress {
        let before = writer.acknowledged.load(Ordering::SeqCst);
        let goes_on = || writer.acknowledged.load(Ordering::SeqCst) > before;
        if !wait_until(PATIENCE, goes_on) {
            return Err("nobody takes writes any more".to_owned());
        }
        longest = longest.max(writer.gap_ms.swap(0, Ordering::SeqCst));
    }
    Ok(Duration::from_millis(longest))
}
