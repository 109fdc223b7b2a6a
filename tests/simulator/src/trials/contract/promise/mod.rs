//! Checks the promise of the defaults, on nodes that have no settings but their addresses and their membership.
//!
//! The seed selects a case, which is a first fault and a layout, and consecutive seeds go through
//! all cases. A random fault follows once the deployment has recovered. Meanwhile one client appends to the ledger, one
//! writes keys to all shards, and one on each node increments and reads the counter. A trial fails in these cases:
//!
//! - An acknowledged write is lost or changed, or the copies differ in the end.
//! - The history of the counter is not linearizable.
//! - The shard does not serve within seconds although `presence.rs` says that it must, or serves although it must wait.
//! - A node exits without a reason.
//!
//! No fault destroys the only copy of a write, except on a standalone node. That node may then refuse to start.

mod damage;
mod faults;
mod presence;

use std::thread::sleep;
use std::time::Duration;

use almandine_storage::Rng;

use self::faults::Fault;
use self::presence::{Presence, Service};
use super::super::keys::TAGS;
use super::super::schedule::choose;
use super::super::trial::Done;
use super::super::{Options, report, simulate};
use super::stage::{Layout, Stage};
use crate::os;
use crate::os::forks::Children;

/// How long a shard that need not serve is watched. A failover within a region takes less.
const WATCH: Duration = Duration::from_secs(3);

#[derive(Debug, Clone, Copy)]
struct Case {
    fault: Fault,
    layout: Layout,
}

impl Case {
    fn all() -> Vec<Case> {
        let layouts = [&[Layout::Standalone], Layout::LOCAL, Layout::REGIONAL].concat();
        let cases =
            |layout| (Fault::on(layout).into_iter()).map(move |fault| Case { fault, layout });
        layouts.into_iter().flat_map(cases).collect()
    }

    fn name(self) -> String {
        format!("{:?}/{:?}", self.fault, self.layout).to_lowercase()
    }
}

/// Runs the next `count` seeds whose case starts with `only`.
pub(crate) fn run(options: Options, only: &str, count: usize) {
    let cases = Case::all();
    let is_selected = |case: &Case| case.name().starts_with(only);
    if !cases.iter().any(is_selected) {
        return report::fail(&format!("--only {only}"), "it selects no case");
    }
    let mut children = Children::default();
    let seeds = (options.seed..u64::MAX).map(|it| (it, cases[it as usize % cases.len()]));
    for (seed, case) in seeds.filter(|(_, case)| is_selected(case)).take(count) {
        let options = Options { seed, ..options };
        let name = format!("promise{} --seed {seed}", options.storage_flags());
        simulate(&mut children, options, name, move || {
            let result = run_case(case, options);
            report::finish(result.map_err(|error| format!("in {}, {error}", case.name())))
        });
    }
    children.wait_until(0);
}

fn run_case(case: Case, options: Options) -> Done {
    let stage = Stage::with_own_defaults(case.layout, options);
    let mut run = Run {
        stage: stage.map_err(|error| format!("while setting up: {error}"))?,
        rng: Rng::new(!options.seed),
        events: Vec::new(),
    };
    let result = run.endure(case.fault);
    // A stale read explains more than the loss that follows it.
    let result = run.stage.check_history().and(result);
    result.map_err(|error| format!("{error}. Events: {}", run.events.join("; ")))
}

/// One trial.
struct Run {
    stage: Stage,
    rng: Rng,
    /// What has happened so far, for the report of a failure.
    events: Vec<String>,
}

impl Run {
    fn endure(&mut self, first: Fault) -> Done {
        self.stage.trial.start_writer();
        self.inject(first)?;
        if !first.is_final() {
            let second = choose(&mut self.rng, &Fault::on(self.stage.layout));
            self.inject(second)?;
        }
        self.stage.trial.settle()?;
        self.stage.expect_no_loss()?;
        self.stage.ledger.stop();
        self.stage.counter.stop();
        self.stage.trial.stop_writer();
        self.stage.trial.check_keys()
    }

    /// Records an event. It names the host as the log does.
    fn note(&mut self, node: usize, event: &str) {
        let host = self.stage.host(node).id;
        os::note(host, event);
        self.events.push(format!("host {host} {event}"));
    }

    fn pause(&mut self, choices_ms: &[usize]) {
        let limit_us = 1000 * choose(&mut self.rng, choices_ms);
        sleep(Duration::from_micros(self.rng.below(limit_us) as u64));
    }

    /// Waits until every running replica is in sync, and returns that state.
    fn await_recovery(&mut self) -> Result<Presence, String> {
        self.stage.trial.settle()?;
        // The followers learn of the last commit with the next heartbeat.
        sleep(Duration::from_millis(500));
        let shards = self.stage.trial.settled_shards()?;
        Ok(Presence::new(shards))
    }

    /// Checks that the shard serves if it must, and that it has every acknowledged write if it serves.
    fn check(&mut self, presence: &Presence) -> Done {
        let service = presence.service(&self.stage);
        let limit = match service {
            Service::Required => self.stage.recovery(),
            Service::Allowed | Service::Forbidden => WATCH,
        };
        let is_serving = self.stage.serves_within(limit);
        self.check_exits()?;
        match (service, is_serving) {
            (Service::Required, false) => Err(format!(
                "the shard does not serve within {limit:?} ({})",
                self.refusals()
            )),
            (Service::Forbidden, true) => Err("the shard serves although it must wait".to_owned()),
            (_, true) => self.stage.expect_no_loss(),
            (_, false) => Ok(()),
        }
    }

    fn check_exits(&self) -> Done {
        for node in self.stage.all() {
            let host = self.stage.host(node);
            if let Some(code) = host.exit_code() {
                let log = os::log();
                let prefix = format!(" host {}: ", host.id);
                let last = log.lines().rev().find_map(|it| it.split_once(&prefix));
                let last = last.unwrap_or_default().1;
                return Err(format!("host {} has exited with {code} ({last})", host.id));
            }
        }
        Ok(())
    }

    /// Returns each running node's reply to a write.
    fn refusals(&self) -> String {
        let nodes = self.stage.all().into_iter();
        let running = nodes.filter(|&it| self.stage.is_running(it));
        let replies = running.map(|node| {
            let host = self.stage.host(node);
            let reply = host.call(&format!("SET {}probe 1", TAGS[1]));
            format!(
                "host {}: {}",
                host.id,
                reply.err().unwrap_or("OK".to_owned())
            )
        });
        Vec::from_iter(replies).join(", ")
    }
}
