//! What the tasks that change roles or members have in common: flags, a deadline, and waiting for the result.

use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};

use crate::client::{Connector, ErrorReply, Target};
use crate::deployment::{Deployment, Node, POLL_INTERVAL, State, Vote};
use crate::interrupt;
use crate::output;

/// How long a change is retried, which covers the election of a Raft leader.
const RETRY_PERIOD: Duration = Duration::from_secs(10);
/// How long a task first waits for the members to notice that a node has just stopped.
const DETECTION_TIME: Duration = Duration::from_secs(5);
/// How long rehearsals are repeated. A new replica or standby is compared within a moment, and one poll may fail.
const COMPARISON_TIME: Duration = Duration::from_secs(5);

#[derive(Debug, clap::Args)]
pub(crate) struct CommonFlags {
    /// Show the plan, and change nothing
    #[arg(long)]
    dry_run: bool,
    /// Stop waiting after this long
    #[arg(long, value_name = "SECONDS", default_value_t = 3600)]
    timeout: u32,
    /// Do nothing unless this environment variable is set. For hooks that also run before an installation
    #[arg(long, value_name = "NAME", hide = true)]
    only_if_env: Option<String>,
    #[command(flatten)]
    target: Target,
}

impl CommonFlags {
    /// Runs `task`, unless `--only-if-env` says otherwise.
    pub(crate) fn guard(&self, task: impl FnOnce() -> Result<()>) -> Result<()> {
        let Some(name) = self
            .only_if_env
            .as_ref()
            .filter(|it| std::env::var_os(it).is_none())
        else {
            return task();
        };
        output::line(format!("Nothing to do: {name} is not set."));
        Ok(())
    }

    /// Returns whether the task must end after printing its plan, and says so.
    pub(crate) fn stops_after_plan(&self) -> bool {
        if self.dry_run {
            output::line("Dry run: nothing was changed.");
        }
        self.dry_run
    }
}

/// A task in progress, with its latest view of the deployment.
pub(crate) struct Operation {
    pub(crate) deployment: Deployment,
    pub(crate) connector: Connector,
    deadline: Instant,
}

impl Operation {
    pub(crate) fn start(flags: &CommonFlags) -> Result<Operation> {
        let connector = flags.target.connector()?;
        interrupt::explain("Nothing was changed.");
        let began = Instant::now();
        let mut deployment = Deployment::survey(&connector, &connector.seed)?;
        while began.elapsed() < DETECTION_TIME
            && deployment
                .nodes
                .iter()
                .any(|node| deployment.state(node) == State::Unreachable)
        {
            thread::sleep(POLL_INTERVAL);
            deployment = deployment.refresh(&connector)?;
        }
        deployment.require_reports()?;
        Ok(Operation {
            deployment,
            connector,
            deadline: Instant::now() + Duration::from_secs(flags.timeout.into()),
        })
    }

    /// Starts a task that cannot work without the Raft quorum.
    pub(crate) fn start_with_quorum(flags: &CommonFlags) -> Result<Operation> {
        let mut operation = Operation::start(flags)?;
        operation.prepare_planned_step()?;
        Ok(operation)
    }

    /// Requires the quorum, and lets the nodes compare themselves with their primaries.
    pub(crate) fn prepare_planned_step(&mut self) -> Result<()> {
        self.require_quorum()?;
        // This reads a standalone deployment from its primary, which names the replicas as FAILOVER expects.
        self.refresh()?;
        self.rehearse_while(|deployment| {
            let mut nodes = deployment.nodes.iter();
            nodes.any(|it| deployment.is_up(it) && it.awaits_comparison())
        })
    }

    /// Says if the defects on which a promotion is about to be judged may be out of date.
    pub(crate) fn warn_of_denied_rehearsal(&self) {
        if self.deployment.nodes.iter().any(|it| it.refuses_rehearsal) {
            output::notice(
                "warning: HEALTH REHEARSE is denied, so a recent difference between the nodes may go unnoticed",
            );
        }
    }

    /// Adds the defects that the nodes have now.
    pub(crate) fn rehearse(&mut self) {
        self.deployment = self.deployment.clone().rehearsed(&self.connector);
    }

    /// Rehearses, and repeats that for a few seconds while `is_pending`. The caller judges a result that stays pending.
    pub(crate) fn rehearse_while(&mut self, is_pending: fn(&Deployment) -> bool) -> Result<()> {
        let began = Instant::now();
        self.rehearse();
        while is_pending(&self.deployment) && began.elapsed() < COMPARISON_TIME {
            thread::sleep(POLL_INTERVAL);
            self.refresh()?;
            self.rehearse();
        }
        Ok(())
    }

    pub(crate) fn require_quorum(&self) -> Result<()> {
        ensure!(
            !self.deployment.lacks_quorum(),
            "the Raft quorum is lost, so no role or member can change; start the missing voters, or see `almandine status` for how to continue without them"
        );
        Ok(())
    }

    pub(crate) fn refresh(&mut self) -> Result<()> {
        self.deployment = self.deployment.refresh(&self.connector)?;
        self.deployment.require_reports()
    }

    /// Runs a command that may take until the deadline.
    pub(crate) fn call(&self, node: &Node, args: &[&str]) -> Result<()> {
        interrupt::explain(
            "The deployment continues what it has been told so far; see `almandine status`, or run the command again to finish.",
        );
        let mut connection = self.connector.connect(&node.address)?;
        connection.set_timeout(
            self.deadline
                .saturating_duration_since(Instant::now())
                .max(RETRY_PERIOD),
        )?;
        connection.call(args).map(drop)
    }

    /// Makes a spare a replica. A spare that has just joined may not know the primary yet.
    pub(crate) fn attach(&mut self, spare: &Node, primary: &Node) -> Result<()> {
        let mut connection = self.connector.connect(&spare.address)?;
        self.wait_for(&format!("{spare} to join"), |_| {
            Ok(connection
                .text(&["CLUSTER", "NODES"])?
                .contains(&primary.id))
        })?;
        self.call(spare, &["CLUSTER", "REPLICATE", &primary.id])
    }

    /// Chooses the node for a change. It prefers the leader, from which the next view is read.
    fn proposer(&self, args: &[&str]) -> Result<&Node> {
        // A node cannot forget itself.
        let nodes = self
            .deployment
            .nodes
            .iter()
            .filter(|node| node.info.is_ok() && args != ["CLUSTER", "FORGET", &node.id]);
        nodes
            .min_by_key(|node| (node.is_suspected, node.vote != Some(Vote::Leader)))
            .context("no other node is reachable")
    }

    /// Commits a change through Raft, without a retry.
    pub(crate) fn commit_once(&self, args: &[&str]) -> Result<()> {
        self.call(self.proposer(args)?, args)
    }

    /// Commits an idempotent change through Raft.
    pub(crate) fn commit(&mut self, args: &[&str]) -> Result<()> {
        self.commit_unless(args, |_| false)
    }

    /// Commits a change whose repeat would be refused. `is_applied` detects an attempt that has lost only its reply.
    pub(crate) fn commit_unless(
        &mut self,
        args: &[&str],
        is_applied: fn(&Deployment) -> bool,
    ) -> Result<()> {
        let began = Instant::now();
        loop {
            let node = self.proposer(args)?;
            match self.call(node, args) {
                Err(error)
                    if began.elapsed() < RETRY_PERIOD
                        && ErrorReply::code_of(&error) != Some("NOPERM") =>
                {
                    thread::sleep(POLL_INTERVAL)
                }
                result => return result,
            }
            self.refresh()?;
            if is_applied(&self.deployment) {
                return Ok(());
            }
        }
    }

    /// Refreshes the view until `is_done`. `goal` completes the phrase "waiting for".
    pub(crate) fn poll(
        &mut self,
        goal: &str,
        mut is_done: impl FnMut(&Deployment) -> Result<bool>,
    ) -> Result<()> {
        loop {
            self.refresh()
                .with_context(|| format!("lost contact while waiting for {goal}"))?;
            if is_done(&self.deployment)? {
                return Ok(());
            }
            ensure!(
                Instant::now() < self.deadline,
                "timed out waiting for {goal}; the change is not undone, see `almandine status`"
            );
            thread::sleep(POLL_INTERVAL);
        }
    }

    /// Like [`Operation::poll`], with a spinner.
    pub(crate) fn wait_for(
        &mut self,
        goal: &str,
        is_done: impl FnMut(&Deployment) -> Result<bool>,
    ) -> Result<()> {
        let _spinner = output::spinner(&format!("Waiting for {goal}"));
        self.poll(goal, is_done)
    }
}
