//! Waits until every node has committed a Raft entry, with diagnostics on timeout.

use std::fmt;
use std::time::{Duration, Instant};

use super::nodes::Cluster;
use crate::process::wait_until;
use crate::resp::{Client, Value};

/// Time allowed for nodes to converge after a restart.
const TIMEOUT: Duration = Duration::from_secs(60);

/// Consecutive polls that must succeed, because a primary may pause briefly while the voter set changes.
const STABLE_POLLS: usize = 100;

/// A node's replies, run-length encoded.
struct ReplyLog {
    number: usize,
    started: Instant,
    runs: Vec<Run>,
}

struct Run {
    reply: String,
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
    pub fn commit_barrier(&self) -> Result<(), String> {
        let started = Instant::now();
        let mut all: Vec<ReplyLog> = self
            .running()
            .into_iter()
            .map(|number| ReplyLog {
                number,
                started,
                runs: Vec::new(),
            })
            .collect();
        let is_settled = wait_until(TIMEOUT, || {
            // Poll every node even if one is stuck: its peers' replies help to explain why.
            for replies in all.iter_mut().filter(|replies| !replies.is_committed()) {
                replies.poll(self);
            }
            all.iter().all(ReplyLog::is_committed)
        });
        match is_settled {
            true => Ok(()),
            false => Err(self.describe_timeout(&all)),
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
        let mut ok_polls = 0;
        let are_ok = wait_until(TIMEOUT, || {
            let all = clients.iter_mut().all(|client| {
                let info = client.line("CLUSTER INFO");
                let info = info.ok().and_then(|info| info.text());
                info.is_some_and(|info| info.contains("cluster_state:ok"))
            });
            ok_polls = if all { ok_polls + 1 } else { 0 };
            ok_polls >= STABLE_POLLS
        });
        assert!(are_ok, "the cluster is not ok\n{}", self.logs());
    }

    fn describe_timeout(&self, all: &[ReplyLog]) -> String {
        let mut message = format!("not every node committed an entry within {TIMEOUT:?}:");
        for replies in all {
            message += &replies.to_string();
        }
        for replies in all {
            for line in ["CLUSTER MYID", "CLUSTER VOTERS"] {
                let reply = self.try_call(replies.number, line);
                let reply = reply.map_or_else(|error| error, |reply| readable(&reply));
                message += &format!("\nnode {}: {line}: {reply}", replies.number);
            }
        }
        message
    }
}

impl ReplyLog {
    /// Returns whether CLUSTER BUMPEPOCH, which goes through the Raft log, was committed. Its reply is then BUMPED, or
    /// STILL if the shard already had the highest epoch.
    fn is_committed(&self) -> bool {
        let last = self.runs.last();
        last.is_some_and(|run| {
            let starts = ["BUMPED ", "STILL "];
            starts.iter().any(|start| run.reply.starts_with(start))
        })
    }

    fn poll(&mut self, cluster: &Cluster) {
        let reply = match cluster.try_call(self.number, "CLUSTER BUMPEPOCH") {
            Ok(reply) => readable(&reply),
            Err(error) => error,
        };
        let now = self.started.elapsed();
        match self.runs.last_mut() {
            Some(run) if run.reply == reply => {
                run.count += 1;
                run.last = now;
            }
            _ => self.runs.push(Run {
                reply,
                count: 1,
                first: now,
                last: now,
            }),
        }
    }
}

impl fmt::Display for ReplyLog {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let number = self.number;
        for Run {
            reply,
            count,
            first,
            last,
        } in &self.runs
        {
            write!(
                f,
                "\nnode {number}: {count} x {reply:?}, after {first:.1?} to {last:.1?}"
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
