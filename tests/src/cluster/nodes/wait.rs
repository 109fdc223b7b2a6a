//! Waits that fail with the logs of all nodes.

use super::Cluster;
use crate::process::wait_with;
use crate::resp::{Value, info_field};

impl Cluster {
    /// Waits for a condition.
    ///
    /// # Panics
    /// On timeout, with the logs of all nodes.
    #[track_caller]
    pub fn wait(&self, goal: &str, mut is_done: impl FnMut(&Cluster) -> bool) {
        wait_with(goal, || is_done(self).then_some(()), || self.logs());
    }

    /// Waits until a condition holds for every running node.
    #[track_caller]
    pub fn wait_on_all(&self, goal: &str, mut is_done: impl FnMut(usize) -> bool) {
        self.wait(goal, |it| it.running().into_iter().all(&mut is_done));
    }

    /// Waits until a node gives this reply.
    #[track_caller]
    pub fn wait_for_reply(&self, number: usize, line: &str, reply: &Value) {
        let goal = format!("{reply:?} for {line} on node {number}");
        self.wait(&goal, |it| it.try_call(number, line).as_ref() == Ok(reply));
    }

    /// Waits until a field of a node's INFO has this value. A missing field counts as empty.
    #[track_caller]
    pub fn wait_for_field(&self, number: usize, name: &str, value: &str) {
        self.wait(&format!("{name}:{value} on node {number}"), |it| {
            let info = it.call(number, "INFO").text().unwrap_or_default();
            info_field(&info, name).unwrap_or_default() == value
        });
    }
}
