//! Takes a release through installation, restarts and scaling under write load.

use std::fmt;
use std::net::Ipv4Addr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use super::dns::NameTable;
use super::haproxy::HaProxy;
use super::kubelet::{Kubelet, secret};
use super::manifest::{Chart, Manifest, list, text};
use super::network::Network;
use super::services::Services;
use super::stateful_set::StatefulSet;
use super::writer::{Progress, Writer};
use crate::process::wait_until;

/// How long one step may take on a busy machine, in addition to the waits for DNS.
const TIMEOUT: Duration = Duration::from_secs(90);
/// How long a preStop hook is watched while it must not return.
const HOLD_TIME: Duration = Duration::from_secs(1);
/// Each writer uses a key in a different slot range.
const WRITERS: usize = 3;

/// Test settings.
#[derive(Debug, Clone)]
pub struct Plan {
    /// The values to install, in the syntax of `helm --set`. With TLS there are no writers.
    pub values: String,
    /// How long the DNS server caches a result. CoreDNS is usually configured with 30 s.
    pub dns_ttl: Duration,
    /// What happens after the installation.
    pub steps: Vec<Step>,
}

/// An event in the life of a release.
#[derive(Debug, Clone, Copy)]
pub enum Step {
    /// Replaces the pods one by one.
    RollingUpdate,
    /// Kills the first pod, and checks that the preStop hook of the last one waits for its return.
    StopWhileDegraded,
    /// Kills the first pod of three, and restarts the others. Only the primary may then be ready, until that pod returns.
    RestartWhileDegraded,
    /// Kills all pods, and starts them at new addresses.
    Outage,
    /// Runs `helm upgrade` with the installed values and these, which may change only the size.
    Scale(&'static str),
    /// Runs `helm rollback` to the installed values.
    Rollback,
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

/// Runs the scenario.
///
/// # Errors
/// Returns the failure together with the pod logs.
///
/// # Panics
/// If a privilege or program is missing.
pub fn run_plan(plan: &Plan, log: &(dyn Fn(&str) + Sync)) -> Result<Report, String> {
    let (chart, network) = (Chart::find(), Network::create());
    // Enter the namespace on a separate thread, so that only it and its children are affected.
    let result = std::thread::scope(|scope| {
        scope
            .spawn(|| run_in_hub(&chart, &network, plan, log))
            .join()
    });
    result.unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}

fn run_in_hub(
    chart: &Chart,
    network: &Network,
    plan: &Plan,
    log: &dyn Fn(&str),
) -> Result<Report, String> {
    network.enter().map_err(|error| error.to_string())?;
    let names =
        NameTable::serve(Network::HUB_ADDRESS, plan.dns_ttl).map_err(|error| error.to_string())?;
    let manifest = chart.render(&plan.values);
    let services = Services::start(network, &names, &manifest)?;
    let proxy = HaProxy::start(network, &manifest)?;
    let mut entries = Vec::new();
    if !plan.values.contains("tls.existingSecret") {
        entries.extend(
            [services.address("almandine"); WRITERS]
                .into_iter()
                .flatten(),
        );
        entries.extend(services.address("almandine-endpoint"));
        entries.extend(proxy.as_ref().map(|proxy| proxy.host.address));
    }
    let kubelet = Kubelet::new(network, TIMEOUT + 2 * plan.dns_ttl);
    let set = StatefulSet::new(&kubelet, &names, &services);
    let mut release = Release {
        chart,
        plan,
        kubelet: &kubelet,
        manifest,
        set,
    };
    let result = with_writers(&entries, |progress| release.run(progress, log));
    let report = result.map_err(|reason| format!("{reason}\n{}", release.set.logs()))?;
    release.set.assert_no_warnings();
    Ok(report)
}

/// Runs `scenario` with one writer for each address, and then verifies their writes.
fn with_writers(
    entries: &[Ipv4Addr],
    scenario: impl FnOnce(&[Progress]) -> Result<Report, String>,
) -> Result<Report, String> {
    let password = secret("password");
    let numbered = entries.iter().enumerate();
    let mut writers: Vec<Writer<'_>> = numbered
        .map(|(part, entry)| Writer::new(*entry, &password, part, entries.len()))
        .collect();
    let progress: Vec<Progress> = entries.iter().map(|_| Progress::default()).collect();
    let stop = AtomicBool::new(false);
    let mut report = std::thread::scope(|scope| {
        for (writer, progress) in writers.iter_mut().zip(&progress) {
            let stop = &stop;
            scope.spawn(move || writer.write(stop, progress));
        }
        let _writers = StopOnDrop(&stop);
        scenario(&progress)
    })?;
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

/// Does the work of Helm and of the StatefulSet controller.
struct Release<'a> {
    chart: &'a Chart,
    plan: &'a Plan,
    kubelet: &'a Kubelet<'a>,
    manifest: Manifest,
    set: StatefulSet<'a>,
}

impl Release<'_> {
    fn run(&mut self, progress: &[Progress], log: &dyn Fn(&str)) -> Result<Report, String> {
        let started = Instant::now();
        self.deploy("install")?;
        longest_gap(progress)?;
        let mut report = Report {
            startup: started.elapsed(),
            ..Report::default()
        };
        for &step in &self.plan.steps {
            let started = Instant::now();
            self.take(step, progress)
                .map_err(|reason| format!("{step:?}: {reason}"))?;
            self.set.wait_until_ready(self.set.ordinals())?;
            let (gap, time) = (longest_gap(progress)?, started.elapsed());
            log(&format!(
                "{step:?} took {time:.1?}; longest write gap {gap:.2?}"
            ));
            match step {
                Step::RollingUpdate => report.longest_gap = report.longest_gap.max(gap),
                Step::Outage => report.longest_outage = report.longest_outage.max(gap),
                Step::StopWhileDegraded
                | Step::RestartWhileDegraded
                | Step::Scale(_)
                | Step::Rollback => {}
            }
        }
        Ok(report)
    }

    fn take(&mut self, step: Step, progress: &[Progress]) -> Result<(), String> {
        let all = self.set.ordinals();
        match step {
            Step::RollingUpdate => all.rev().try_for_each(|ordinal| {
                self.set.delete(ordinal..ordinal + 1)?;
                self.set.start(&self.manifest, ordinal)?;
                self.set.wait_until_ready(ordinal..ordinal + 1)
            }),
            Step::StopWhileDegraded => {
                self.set.stop(0..1, libc::SIGKILL)?;
                let mut hook = self
                    .set
                    .pre_stop(all.end - 1)?
                    .ok_or("there is no preStop hook")?;
                if hook.wait(HOLD_TIME).is_some() {
                    return Err("preStop returned while a pod was down".to_owned());
                }
                self.set.start(&self.manifest, 0)?;
                hook.succeed(self.kubelet.timeout).map(drop)
            }
            Step::RestartWhileDegraded => {
                self.set.stop(all.clone(), libc::SIGKILL)?;
                (1..all.end).try_for_each(|ordinal| self.set.start(&self.manifest, ordinal))?;
                // The first call may still see a write from before the restart.
                longest_gap(progress)?;
                longest_gap(progress)?;
                match self.set.count_ready(1..all.end) {
                    1 => self.set.start(&self.manifest, 0),
                    count => Err(format!("{count} pods are ready")),
                }
            }
            Step::Outage => {
                self.set.stop(all, libc::SIGKILL)?;
                self.set.apply(&self.manifest)
            }
            Step::Scale(values) => {
                self.resize("upgrade", &format!("{},{values}", self.plan.values))
            }
            Step::Rollback => self.resize("rollback", &self.plan.values),
        }
    }

    fn run_hooks(&self, event: &str) -> Result<(), String> {
        let back_off = || self.set.wait_until_ready(self.set.ordinals());
        self.kubelet.run_hooks(&self.manifest, event, back_off)
    }

    fn deploy(&mut self, operation: &str) -> Result<(), String> {
        self.run_hooks(&format!("pre-{operation}"))?;
        self.set.apply(&self.manifest)?;
        self.run_hooks(&format!("post-{operation}"))?;
        self.set.wait_until_ready(self.set.ordinals())
    }

    /// Deploys `values`, and checks that the members and their roles match them.
    fn resize(&mut self, operation: &str, values: &str) -> Result<(), String> {
        self.manifest = self.chart.render(values);
        self.deploy(operation)?;
        let pods = self.set.ordinals().len();
        let layout = self
            .manifest
            .named("ConfigMap", "almandine-layout")
            .ok_or("there is no layout")?;
        let [shards, replicas] = ["/data/shards", "/data/replicas"]
            .map(|it| text(layout, it).parse::<usize>().expect("a number"));
        let status = self.set.status()?;
        let nodes = list(&status, "/nodes");
        let count = |role: &str| nodes.iter().filter(|node| node["role"] == role).count();
        match (nodes.len(), count("primary"), count("replica")) == (pods, shards, shards * replicas)
        {
            true => Ok(()),
            false => Err(format!("the members do not match the values: {status}")),
        }
    }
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
