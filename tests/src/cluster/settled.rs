//! Waits until every node has committed a Raft entry, with diagnostics on timeout.

use std::fmt;
use std::time::{Duration, Instant};

use super::nodes::Cluster;
use crate::process::wait_until;
use crate::resp::{Client, Value};

/// Time allowed for nodes to converge after a restart.
const PATIENCE: Duration = Duration::from_secs(60);

/// Consecutive polls that must succeed, because a primary may pause briefly while the voter set changes.
const LOOKS: usize = 100;

/// A node's replies, run-length encoded.
struct Answers {
    number: usize,
    begun: Instant,
    runs: Vec<Run>,
}

struct Run {
    answer: String,
    count: u32,
    /// When the reply was first and last received, relative to the start.
    first: Duration,
    last: Duration,
}

impl Cluster {
    /// Commits an entry through each running node. A restarted node initially reports only the entries it knows to be
    /// committed; the new entry ensures that it has applied the rest of the log.
    ///
    /// # Errors
    /// On timeout, returns each node's replies and log position.
    pub fn settle(&self) -> Result<(), String> {
        let begun = Instant::now();
        let mut all: Vec<Answers> = self
            .running()
            .into_iter()
            .map(|number| Answers {
                number,
                begun,
                runs: Vec::new(),
            })
            .collect();
        let is_settled = wait_until(PATIENCE, || {
            // Poll every node even if one is stuck: its peers' replies help to explain why.
            for answers in all.iter_mut().filter(|answers| !answers.is_decided()) {
                answers.ask(self);
            }
            all.iter().all(Answers::is_decided)
        });
        match is_settled {
            true => Ok(()),
            false => Err(self.explain(&all)),
        }
    }

    /// Waits until all nodes consistently report `cluster_state:ok` and so accept writes.
    ///
    /// # Panics
    /// After a minute.
    #[track_caller]
    pub fn wait_until_ok(&self) {
        let running = self.running().into_iter();
        let mut clients: Vec<Client> = running.map(|number| self.client(number)).collect();
        let mut looks = 0;
        let are_ok = wait_until(PATIENCE, || {
            let all = clients.iter_mut().all(|client| {
                let info = client.line("CLUSTER INFO");
                let info = info.ok().and_then(|info| info.text());
                info.is_some_and(|info| info.contains("cluster_state:ok"))
            });
            looks = if all { looks + 1 } else { 0 };
            looks >= LOOKS
        });
        assert!(are_ok, "the cluster is not ok\n{}", self.logs());
    }

    fn explain(&self, all: &[Answers]) -> String {
        let mut said = format!("within {PATIENCE:?} not every node has had something decided:");
        for answers in all {
            said += &answers.to_string();
        }
        for answers in all {
            for line in ["CLUSTER MYID", "CLUSTER VOTERS"] {
                let shown = self.try_call(answers.number, line);
                let shown = shown.map_or_else(|error| error, |shown| readable(&shown));
                said += &format!("\nnode {}: {line}: {shown}", answers.number);
            }
        }
        said
    }
}

impl Answers {
    /// Returns whether the entry was committed. STILL counts as well as BUMPED: it means the shard already had the
    /// highest epoch, as is always the case with one shard.
    fn is_decided(&self) -> bool {
        let last = self.runs.last();
        last.is_some_and(|run| {
            let starts = ["BUMPED ", "STILL "];
            starts.iter().any(|start| run.answer.starts_with(start))
        })
    }

    fn ask(&mut self, cluster: &Cluster) {
        let answer = match cluster.try_call(self.number, "CLUSTER BUMPEPOCH") {
            Ok(answer) => readable(&answer),
            Err(error) => error,
        };
        let now = self.begun.elapsed();
        match self.runs.last_mut() {
            Some(run) if run.answer == answer => {
                run.count += 1;
                run.last = now;
            }
            _ => self.runs.push(Run {
                answer,
                count: 1,
                first: now,
                last: now,
            }),
        }
    }
}

impl fmt::Display for Answers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let number = self.number;
        for Run {
            answer,
            count,
            first,
            last,
        } in &self.runs
        {
            write!(
                f,
                "\nnode {number}: {count} x {answer:?}, after {first:.1?} to {last:.1?}"
            )?;
        }
        Ok(())
    }
}

/// Formats a reply as text.
fn readable(value: &Value) -> String {
    match value {
        Value::Integer(number) => number.to_string(),
        Value::Array(elements) => {
            let elements: Vec<String> = elements.iter().map(readable).collect();
            format!("[{}]", elements.join(" "))
        }
        other => other.text().unwrap_or_else(|| format!("{other:?}")),
    }
}
