//! Starts and follows atomic migrations and layout changes.

use std::ops::RangeInclusive;

use almandine_cluster::slot::SLOTS;

use crate::cluster::{Cluster, Topology};
use crate::resp::{Value, info_field};

/// The fields of a migration in a RESP2 reply to CLUSTER MIGRATION STATUS or GETSLOTMIGRATIONS, in order.
#[derive(Debug, Clone)]
pub struct Job(Vec<(String, Value)>);

impl Job {
    /// Parses a list of jobs.
    ///
    /// # Panics
    /// If the reply has another shape.
    pub fn list(reply: Value) -> Vec<Job> {
        assert!(!reply.is_error(), "{reply:?}");
        let parse = |job: Value| {
            let fields = job.elements().expect("a job is an array");
            Job(fields
                .chunks(2)
                .map(|pair| (pair[0].text().expect("a field has a name"), pair[1].clone()))
                .collect())
        };
        reply
            .elements()
            .expect("the reply is an array")
            .into_iter()
            .map(parse)
            .collect()
    }

    /// Returns the names of the fields, separated by spaces.
    pub fn names(&self) -> String {
        self.0
            .iter()
            .map(|(name, _)| name.as_str())
            .collect::<Vec<_>>()
            .join(" ")
    }

    pub fn text(&self, name: &str) -> String {
        self.field(name, Value::text)
    }

    pub fn integer(&self, name: &str) -> i64 {
        self.field(name, Value::integer)
    }

    fn field<T>(&self, name: &str, convert: fn(&Value) -> Option<T>) -> T {
        let value = self
            .0
            .iter()
            .find(|(known, _)| known == name)
            .and_then(|(_, value)| convert(value));
        value.unwrap_or_else(|| panic!("{name} is missing or has the wrong type in {self:?}"))
    }

    /// Whether a job from CLUSTER MIGRATION STATUS is in a final state.
    pub fn has_ended(&self) -> bool {
        self.integer("end_time") >= 0
    }
}

impl Cluster {
    /// Starts a migration to `target` and returns its ID.
    #[track_caller]
    pub fn import(&self, target: usize, slots: RangeInclusive<usize>) -> String {
        let line = format!("CLUSTER MIGRATION IMPORT {} {}", slots.start(), slots.end());
        self.call_ok(target, &line)
            .text()
            .expect("the reply is an ID")
    }

    /// Returns a migration as node `number` reports it.
    ///
    /// # Errors
    /// Fails if the node is down or does not know the migration yet.
    pub fn job(&self, number: usize, id: &str) -> Result<Job, String> {
        match self.try_call(number, &format!("CLUSTER MIGRATION STATUS ID {id}"))? {
            error if error.is_error() => Err(format!("node {number}: {error:?}")),
            reply => Job::list(reply)
                .pop()
                .ok_or_else(|| format!("node {number} does not know migration {id}")),
        }
    }

    /// Waits until every running node reports the same final state for a migration.
    #[track_caller]
    pub fn wait_for_job(&self, id: &str) -> Job {
        self.retry(|| {
            let mut jobs: Vec<Job> = Vec::new();
            for number in self.running() {
                let job = self.job(number, id)?;
                if !job.has_ended() || jobs.iter().any(|it| it.text("state") != job.text("state")) {
                    return Err(format!("node {number} reports {job:?}, after {jobs:?}"));
                }
                jobs.push(job);
            }
            jobs.into_iter()
                .next()
                .ok_or_else(|| "no node is running".to_owned())
        })
    }

    /// Waits for the end of a migration.
    ///
    /// # Panics
    /// Unless it has succeeded.
    #[track_caller]
    pub fn wait_for_success(&self, id: &str) -> Job {
        let job = self.wait_for_job(id);
        assert!(job.text("state") == "completed", "{job:?}\n{}", self.logs());
        job
    }

    /// Moves `slots` to `target`.
    #[track_caller]
    pub fn migrate(&self, target: usize, slots: RangeInclusive<usize>) -> Job {
        self.wait_for_success(&self.import(target, slots))
    }

    /// Runs a subcommand of CLUSTER LAYOUT on the first running node, and returns the text of the reply.
    #[track_caller]
    pub fn layout(&self, subcommand: &str) -> String {
        let reply = self.call_ok(self.running()[0], &format!("CLUSTER LAYOUT {subcommand}"));
        reply.text().expect("the reply is a string")
    }

    /// Waits until CLUSTER LAYOUT SHOW contains `text`, and returns the reply. The timeout restarts whenever fewer
    /// slots than before are left to move.
    #[track_caller]
    pub fn wait_for_layout(&self, text: &str) -> String {
        let mut fewest = usize::MAX;
        loop {
            let shown = self.retry(|| {
                let shown = self.layout("SHOW");
                let left = info_field(&shown, "slots_to_move").and_then(|it| it.parse().ok());
                match left {
                    Some(left) if (1..fewest).contains(&left) => fewest = left,
                    _ if shown.contains(text) => {}
                    _ => return Err(format!("{text:?} is missing in {shown:?}")),
                }
                Ok(shown)
            });
            if shown.contains(text) {
                return shown;
            }
        }
    }

    /// Waits until the cluster has the numbers of shards and replicas that CLUSTER LAYOUT SET has declared.
    ///
    /// # Panics
    /// Unless the cluster then has this shape and evenly divided slots.
    #[track_caller]
    pub fn wait_for_shape(&self, shards: usize, replicas: usize) -> Topology {
        self.wait_for_layout("state:converged");
        let topology = self.wait_until_healthy();
        let sizes: Vec<usize> = self.shards_in(&topology).iter().map(Vec::len).collect();
        let shares = [0, SLOTS / shards, SLOTS.div_ceil(shards)];
        let is_even = topology
            .nodes
            .values()
            .all(|it| shares.contains(&it.slot_count()));
        assert!(
            is_even && sizes == vec![1 + replicas; shards],
            "{topology:?}\n{}",
            self.logs()
        );
        topology
    }
}
