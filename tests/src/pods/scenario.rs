//! Restarts pods at new addresses under write load: one by one as in a rolling update, then all at once.

use std::fmt;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use super::dns::NameTable;
use super::haproxy::HaProxy;
use super::manifest::Manifest;
use super::network::Network;
use super::stateful_set::StatefulSet;
use super::writer::{Progress, Writer};
use crate::process::wait_until;

/// How long pods may need to be ready on a busy machine.
const TIMEOUT: Duration = Duration::from_secs(30);
/// Each writer uses a key in a different slot range.
const WRITERS: usize = 3;

/// Test settings.
#[derive(Debug, Clone)]
pub struct Plan {
    /// The Kubernetes manifest: `cluster`, or `group` for one primary and its replicas outside cluster mode.
    pub manifest: String,
    /// Each round is a rolling update followed by a full outage.
    pub rounds: usize,
}

/// Statistics of a successful run.
#[derive(Debug, Default)]
pub struct Report {
    /// Time from starting the pods until all were ready and accepted writes.
    pub startup: Duration,
    /// The longest time without an acknowledged write during a rolling update.
    pub longest_gap: Duration,
    /// The longest time without an acknowledged write after killing all pods.
    pub longest_outage: Duration,
    /// Writes that were acknowledged; none of them is lost.
    pub acknowledged: u64,
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Report {
            startup,
            longest_gap,
            longest_outage,
            acknowledged,
        } = self;
        write!(
            f,
            "ready in {startup:.1?}; longest write gap {longest_gap:.2?} during a rolling update, \
             {longest_outage:.2?} after killing all pods; {acknowledged} acknowledged, 0 lost"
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
pub fn run_plan(plan: &Plan, log: &(dyn Fn(&str) + Sync)) -> Result<Option<Report>, String> {
    let (Some(manifest), Some(network)) = (Manifest::read(&plan.manifest), Network::if_permitted())
    else {
        return Ok(None);
    };
    // Enter the namespace on a separate thread, so that only it and its children are affected.
    std::thread::scope(|scope| {
        let scenario = scope.spawn(|| {
            network.enter().map_err(|error| error.to_string())?;
            let names =
                NameTable::serve(Network::HUB_ADDRESS).map_err(|error| error.to_string())?;
            let mut set = StatefulSet::new(&manifest, &network, names.clone());
            let proxy = match plan.manifest.as_str() {
                "group" => HaProxy::start(&network)?,
                _ => None,
            };
            // Most writers connect to the pods directly, and one through HAProxy.
            let mut name_tables = vec![&names; WRITERS];
            name_tables.extend(proxy.as_ref().map(|proxy| &proxy.names));
            let result = run_with_writers(&mut set, &name_tables, plan, log);
            result.map_err(|reason| format!("{reason}\n{}", set.logs()))
        });
        let result = scenario.join();
        result
            .unwrap_or_else(|panic| std::panic::resume_unwind(panic))
            .map(Some)
    })
}

fn run_with_writers(
    set: &mut StatefulSet<'_>,
    name_tables: &[&NameTable],
    plan: &Plan,
    log: &(dyn Fn(&str) + Sync),
) -> Result<Report, String> {
    let password = set.password();
    let numbered = name_tables.iter().enumerate();
    let mut writers: Vec<Writer<'_>> = numbered
        .map(|(part, names)| Writer::new(names, &password, part, name_tables.len()))
        .collect();
    let progress: Vec<Progress> = name_tables.iter().map(|_| Progress::default()).collect();
    let stop = AtomicBool::new(false);
    let report = std::thread::scope(|scope| {
        for (writer, progress) in writers.iter_mut().zip(&progress) {
            let stop = &stop;
            scope.spawn(move || writer.write(stop, progress));
        }
        let _writers = StopOnDrop(&stop);
        replace_all(set, &progress, plan, log)
    });
    let mut report = report?;
    for writer in &mut writers {
        report.acknowledged += writer.check()?;
    }
    Ok(report)
}

/// Stops the writers on drop, even after a panic.
struct StopOnDrop<'a>(&'a AtomicBool);

impl Drop for StopOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::SeqCst);
    }
}

fn replace_all(
    set: &mut StatefulSet<'_>,
    progress: &[Progress],
    plan: &Plan,
    log: &(dyn Fn(&str) + Sync),
) -> Result<Report, String> {
    let mut report = Report::default();
    let all = 0..set.count();
    let started = Instant::now();
    all.clone().try_for_each(|number| set.start(number))?;
    wait_until_ready(set, all.clone())?;
    longest_gap(progress)?;
    report.startup = started.elapsed();
    log(&format!(
        "{} pods are ready after {:.1?}",
        set.count(),
        report.startup
    ));
    for _ in 0..plan.rounds {
        // Kubernetes updates pods in reverse order.
        for number in all.clone().rev() {
            set.stop(number)?;
            set.start(number)?;
            wait_until_ready(set, number..number + 1)?;
            let gap = longest_gap(progress)?;
            log(&format!(
                "pod {number} is replaced; longest time without a write {gap:.2?}"
            ));
            report.longest_gap = report.longest_gap.max(gap);
        }
        wait_until_ready(set, all.clone())?;
        set.kill_all()?;
        all.clone().try_for_each(|number| set.start(number))?;
        wait_until_ready(set, all.clone())?;
        let gap = longest_gap(progress)?;
        log(&format!(
            "all pods are replaced; longest time without a write {gap:.2?}"
        ));
        report.longest_outage = report.longest_outage.max(gap);
    }
    Ok(report)
}

fn wait_until_ready(set: &StatefulSet<'_>, numbers: std::ops::Range<usize>) -> Result<(), String> {
    for number in numbers {
        if !wait_until(TIMEOUT, || set.passes_probe(number, "readinessProbe")) {
            return Err(format!("pod {number} does not become ready"));
        }
        if !set.passes_probe(number, "livenessProbe") {
            return Err(format!(
                "pod {number} is ready but fails its liveness probe"
            ));
        }
    }
    Ok(())
}

/// Waits until every writer makes progress, then returns the longest write gap since the previous call.
fn longest_gap(progress: &[Progress]) -> Result<Duration, String> {
    let mut longest = 0;
    for writer in progress {
        let before = writer.acknowledged.load(Ordering::SeqCst);
        let has_progressed = || writer.acknowledged.load(Ordering::SeqCst) > before;
        if !wait_until(TIMEOUT, has_progressed) {
            return Err("no pod accepts writes".to_owned());
        }
        longest = longest.max(writer.gap_ms.swap(0, Ordering::SeqCst));
    }
    Ok(Duration::from_millis(longest))
}
