//! Records what clients see under faults and operator actions, and checks it for linearizability.
//!
//! A run is a sequence of rounds. In each, clients work on fresh keys while one [`Action`] is applied and healed. When every shard
//! has recovered, the keys are read a last time, the history goes to the checker, and the keys are deleted. Memory and checking
//! time therefore do not grow with the length of the run.
//!
//! ```text
//!   mod.rs         the rounds
//!   deployment.rs  the nodes, and waiting for their recovery
//!   actions/       faults and operator actions
//!   clients.rs     the client threads
//!   operation.rs   the requests, and what their replies show
//!   checker.rs     runs the Porcupine linearizability checker (tests/data/porcupine)
//!   report.rs      counts and findings
//! ```
//!
//! Six clients for each shard, two of them on the endpoints of random nodes, send about 40 requests a second each. They
//! read pairs of keys and append unique tokens to them, by plain commands, MULTI and scripts. `-UNCERTAIN`, a timeout
//! and a lost connection are recorded as indeterminate; after any other error the write must never appear. Each round
//! starts from a healthy deployment with `min-insync 2`, and after 30 rounds the test starts new nodes. The seed
//! repeats the choice of actions, but not the timing of the processes.
//!
//! The tool prints the seed, a line for each round, and counts of actions, operations, lost writes and anomalies. It
//! exits with 1 if a history is not linearizable, the checker times out, a shard does not recover within a minute, or
//! replicas end up with different data. A durable run stops at the first anomaly. The evidence stays in the directory
//! that the report names: `events.txt` (what was done and when), `histories.json` (the checker's input), an HTML
//! timeline of each history that failed, and every node's directory with its log.

mod actions;
mod checker;
mod clients;
mod deployment;
mod operation;
mod report;

use std::fs;
use std::path::PathBuf;
use std::thread;
use std::time::{Duration, Instant};

use almandine_cluster::topology::AckMode;
use almandine_storage::Rng;

pub use self::actions::Action;
use self::actions::Operator;
pub use self::checker::Checker;
use self::checker::Verdict;
use self::clients::{CLIENTS, Workload};
use self::deployment::Deployment;
use self::operation::Histories;
pub use self::report::Report;
use super::ClusterMode;
use crate::process::build;

/// Rounds after which the nodes are replaced by new ones, which bounds their number and the size of their logs.
const ROUNDS_PER_DEPLOYMENT: usize = 30;

/// The parameters of a run.
#[derive(Debug, Clone)]
pub struct Plan {
    pub mode: ClusterMode,
    /// Each shard has two replicas if this is 1, and one replica otherwise.
    pub shards: usize,
    pub ack_mode: AckMode,
    /// No round starts after this time.
    pub time: Duration,
    /// Decides the actions, their victims and the requests, but not the timing of the processes.
    pub seed: u64,
    /// The actions to choose from.
    pub actions: Vec<Action>,
}

/// Runs `plan` and passes a line for each round to `progress`. An anomaly is a history that is not linearizable. With
/// `ack-mode durable` the first one stops the run; with asynchronous replication they are expected and counted.
pub fn run(plan: &Plan, checker: &Checker, mut progress: impl FnMut(&str)) -> Report {
    let mut run = Run {
        plan,
        checker,
        rng: Rng::new(plan.seed),
        started: Instant::now(),
        remaining_actions: Vec::new(),
        report: Report::new(plan.seed),
    };
    while !run.is_over() {
        run.report.failure = run.run_deployment(&mut progress).err();
    }
    run.report
}

struct Run<'a> {
    plan: &'a Plan,
    checker: &'a Checker,
    rng: Rng,
    started: Instant,
    /// The actions not yet drawn in the current cycle.
    remaining_actions: Vec<Action>,
    report: Report,
}

impl Run<'_> {
    fn is_over(&self) -> bool {
        let is_violated = self.plan.ack_mode == AckMode::Durable && self.report.anomalies > 0;
        let is_past_deadline = self.report.rounds > 0 && self.started.elapsed() >= self.plan.time;
        is_violated || is_past_deadline || self.report.failure.is_some()
    }

    /// Draws without replacement, so that every action occurs about equally often, even in a short run.
    fn next_action(&mut self, deployment: &Deployment) -> Option<Action> {
        self.remaining_actions
            .retain(|action| deployment.allows(*action));
        if self.remaining_actions.is_empty() {
            let actions = self.plan.actions.iter().copied();
            self.remaining_actions = actions.filter(|it| deployment.allows(*it)).collect();
        }
        let count = self.remaining_actions.len();
        (count > 0).then(|| self.remaining_actions.swap_remove(self.rng.below(count)))
    }

    fn run_deployment(&mut self, progress: &mut impl FnMut(&str)) -> Result<(), String> {
        let mut deployment = Deployment::start(self.plan)?;
        if !self.plan.actions.iter().any(|it| deployment.allows(*it)) {
            return Err("no selected action applies to this deployment".to_owned());
        }
        for _ in 0..ROUNDS_PER_DEPLOYMENT {
            let Some(action) = self.next_action(&deployment) else {
                break;
            };
            self.report.rounds += 1;
            *self.report.actions.entry(action).or_default() += 1;
            let mut histories = Histories::new();
            let outcome = self.run_round(&mut deployment, action, &mut histories);
            let (round, seconds) = (self.report.rounds, self.started.elapsed().as_secs());
            let summary = match &outcome {
                Ok(None) => "linearizable",
                Ok(Some(text)) | Err(text) => text,
            };
            progress(&format!(
                "{seconds:>5} s  round {round}: {action}: {summary}"
            ));
            // Of the many anomalies of an async run only the first is kept.
            if outcome.is_err() || (outcome != Ok(None) && self.report.evidence.is_none()) {
                self.keep_evidence(&mut deployment, &histories, summary)?;
                outcome?;
                let evidence_dir = self.report.evidence.as_deref();
                return self.checker.check(&histories, evidence_dir).map(drop);
            }
            if self.is_over() {
                break;
            }
        }
        Ok(())
    }

    /// Returns a description of the anomalies, if there are any. `histories` holds what was recorded even after an error.
    fn run_round(
        &mut self,
        deployment: &mut Deployment,
        action: Action,
        histories: &mut Histories,
    ) -> Result<Option<String>, String> {
        let workload = Workload::new(self.report.rounds, deployment);
        deployment.note(format!("round {}: {action}", self.report.rounds));
        let outcome = thread::scope(|scope| {
            let stop = workload.stop_on_drop();
            let mut clients = Vec::new();
            for shard in 0..self.plan.shards {
                for client in 0..CLIENTS {
                    let (workload, seed) = (&workload, self.rng.bits());
                    clients.push(scope.spawn(move || workload.run_client(shard, client, seed)));
                }
            }
            let mut operator = Operator {
                deployment,
                workload: &workload,
                rng: Rng::new(self.rng.bits()),
            };
            let mut outcome = operator.apply(action);
            drop(stop);
            for client in clients {
                let result = client.join().map_err(|_| "a client panicked".to_owned());
                outcome = outcome.and(result.flatten());
            }
            outcome
        });
        let outcome = outcome.and_then(|()| workload.read_final_values());
        *histories = workload.take_histories();
        self.report.count_operations(histories);
        outcome?;
        let anomalies = self.check(histories)?;
        if anomalies.is_none() || self.report.evidence.is_some() {
            deployment.wait_until_replicas_agree()?;
            workload.delete_keys()?;
        }
        Ok(anomalies)
    }

    fn check(&mut self, histories: &Histories) -> Result<Option<String>, String> {
        let lost = self.report.count_lost_writes(histories);
        let mut illegal = Vec::new();
        for (history_name, verdict) in self.checker.check(histories, None)? {
            match verdict {
                Verdict::Linearizable => {}
                Verdict::NotLinearizable => illegal.push(history_name),
                Verdict::TimedOut => {
                    return Err(format!("the checker timed out on {history_name}"));
                }
            }
        }
        self.report.anomalies += illegal.len();
        Ok((!illegal.is_empty())
            .then(|| format!("NOT LINEARIZABLE: {illegal:?}; {lost} acknowledged writes are lost")))
    }

    /// Stops the nodes and saves what is needed to explain the round.
    fn keep_evidence(
        &mut self,
        deployment: &mut Deployment,
        histories: &Histories,
        summary: &str,
    ) -> Result<(), String> {
        let dir = self.evidence_dir();
        deployment.note(summary.to_owned());
        let saved = deployment
            .preserve(&dir)
            .and_then(|()| fs::write(dir.join("histories.json"), operation::to_json(histories)));
        saved.map_err(|error| format!("{summary}; cannot write {}: {error}", dir.display()))?;
        self.report.evidence = Some(dir);
        Ok(())
    }

    fn evidence_dir(&self) -> PathBuf {
        let (plan, process, round) = (self.plan, std::process::id(), self.report.rounds);
        let (cluster_mode, mode, seed) = (plan.mode, plan.ack_mode.name(), plan.seed);
        let name = format!("history-{cluster_mode:?}-{mode}-{seed}-{process}-round-{round}");
        build::scratch_dir().join(name.to_lowercase())
    }
}
