//! FAILOVER: a switchover from a primary to one of its replicas.
//!
//! ```text
//!   None ──FAILOVER──▶ Waiting ────a replica caught up─────▶ InProgress ──target promoted──▶ None
//!     ▲                   │ writes are paused                    │ this node is already its replica
//!     └──── aborted ──────┴──────────────────────────────────────┘ target refuses: primary again
//! ```

use std::sync::Arc;

use super::replica::{Replica, ReplicaState};

/// The options of FAILOVER.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Plan {
    /// The replica to promote, or `None` for the first that catches up.
    pub target: Option<(String, u16)>,
    /// `None` for no timeout.
    pub deadline_ms: Option<i64>,
    /// Whether to promote the target at the deadline even if it has not caught up.
    pub is_forced: bool,
}

/// The state of FAILOVER.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum Failover {
    #[default]
    None,
    /// Writes are paused until a replica catches up.
    Waiting(Plan),
    /// The replica at this address is being promoted.
    InProgress(String, u16),
}

/// The next action of a failover that is waiting for a replica.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Step {
    Wait,
    /// Promote the replica at this address.
    Promote(String, u16),
    /// The deadline has passed.
    Abort,
}

impl Failover {
    /// Returns the state as shown by INFO.
    pub fn name(&self) -> &'static str {
        match self {
            Failover::None => "no-failover",
            Failover::Waiting(_) => "waiting-for-sync",
            Failover::InProgress(..) => "failover-in-progress",
        }
    }
}

impl Plan {
    /// Returns the next action. `offset` is the end of the stream, which is fixed while writes are paused.
    pub fn step(&self, replicas: &[Arc<Replica>], offset: u64, now_ms: i64) -> Step {
        if self.deadline_ms.is_some_and(|deadline| now_ms >= deadline) {
            return match &self.target {
                Some((host, port)) if self.is_forced => Step::Promote(host.clone(), *port),
                _ => Step::Abort,
            };
        }
        let is_eligible = |replica: &&Arc<Replica>| {
            let is_target = match &self.target {
                Some((host, port)) => replica.is_at(host, *port),
                None => true,
            };
            // `false`: an acknowledgement is enough, without an fsync.
            is_target && replica.has_reached(offset, false)
        };
        match replicas.iter().find(is_eligible) {
            Some(replica) => Step::Promote(replica.ip.clone(), replica.port),
            None => Step::Wait,
        }
    }
}

/// Returns the state of the replica at `host:port`, if any.
pub(super) fn find(replicas: &[Arc<Replica>], host: &str, port: u16) -> Option<ReplicaState> {
    let found = replicas.iter().find(|replica| replica.is_at(host, port));
    found.map(|replica| replica.state())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn replica(id: u64, acknowledged: u64) -> Arc<Replica> {
        let replica = Replica::new(id, "Host".into(), id as u16, None);
        replica.set_state(ReplicaState::Online);
        replica.acknowledge(acknowledged, None, 1);
        Arc::new(replica)
    }

    fn plan(target: Option<u16>, deadline_ms: Option<i64>, is_forced: bool) -> Plan {
        Plan {
            target: target.map(|port| ("host".to_owned(), port)),
            deadline_ms,
            is_forced,
        }
    }

    fn promote(port: u16, host: &str) -> Step {
        Step::Promote(host.to_owned(), port)
    }

    #[test]
    fn promotes_target_or_first_caught_up_replica() {
        let replicas = [replica(1, 90), replica(2, 100), replica(3, 100)];
        let any = plan(None, None, false);
        assert_eq!(any.step(&replicas, 100, 0), promote(2, "Host"));
        assert_eq!(any.step(&replicas, 101, 0), Step::Wait);
        assert_eq!(
            plan(Some(3), None, false).step(&replicas, 100, 0),
            promote(3, "Host")
        );
        assert_eq!(
            plan(Some(1), None, false).step(&replicas, 100, 0),
            Step::Wait
        );
        assert_eq!(
            plan(Some(4), None, false).step(&replicas, 100, 0),
            Step::Wait,
            "the target may reconnect"
        );
        replicas[1].set_state(ReplicaState::SendingSnapshot);
        assert_eq!(any.step(&replicas, 100, 0), promote(3, "Host"));
    }

    #[test]
    fn aborts_or_forces_at_deadline() {
        let replicas = [replica(1, 90)];
        let unforced = plan(Some(1), Some(50), false);
        assert_eq!(unforced.step(&replicas, 100, 49), Step::Wait);
        assert_eq!(unforced.step(&replicas, 100, 50), Step::Abort);
        let forced = plan(Some(1), Some(50), true);
        assert_eq!(forced.step(&replicas, 100, 49), Step::Wait);
        assert_eq!(forced.step(&[], 100, 50), promote(1, "host"));
    }
}
