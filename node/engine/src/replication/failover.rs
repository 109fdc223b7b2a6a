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
    /// Unix time in milliseconds, or `None` for no timeout.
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
    HandOver(String, u16),
    /// The deadline has passed.
    GiveUp,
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
                Some((host, port)) if self.is_forced => Step::HandOver(host.clone(), *port),
                _ => Step::GiveUp,
            };
        }
        let may_lead = |replica: &&Arc<Replica>| {
            let is_meant = match &self.target {
                Some((host, port)) => replica.is_at(host, *port),
                None => true,
            };
            is_meant && replica.has(offset, false)
        };
        match replicas.iter().find(may_lead) {
            Some(replica) => Step::HandOver(replica.ip.clone(), replica.port),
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
        replica.enter(ReplicaState::Online);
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

    fn to(port: u16, host: &str) -> Step {
        Step::HandOver(host.to_owned(), port)
    }

    #[test]
    fn the_first_replica_that_has_everything_takes_over_unless_one_is_named() {
        let replicas = [replica(1, 90), replica(2, 100), replica(3, 100)];
        let any = plan(None, None, false);
        assert_eq!(any.step(&replicas, 100, 0), to(2, "Host"));
        assert_eq!(any.step(&replicas, 101, 0), Step::Wait);
        assert_eq!(
            plan(Some(3), None, false).step(&replicas, 100, 0),
            to(3, "Host")
        );
        assert_eq!(
            plan(Some(1), None, false).step(&replicas, 100, 0),
            Step::Wait
        );
        assert_eq!(
            plan(Some(4), None, false).step(&replicas, 100, 0),
            Step::Wait,
            "it may come back"
        );
        replicas[1].enter(ReplicaState::Copying);
        assert_eq!(any.step(&replicas, 100, 0), to(3, "Host"));
    }

    #[test]
    fn at_the_deadline_it_is_given_up_or_forced() {
        let replicas = [replica(1, 90)];
        let patient = plan(Some(1), Some(50), false);
        assert_eq!(patient.step(&replicas, 100, 49), Step::Wait);
        assert_eq!(patient.step(&replicas, 100, 50), Step::GiveUp);
        let forced = plan(Some(1), Some(50), true);
        assert_eq!(forced.step(&replicas, 100, 49), Step::Wait);
        assert_eq!(forced.step(&[], 100, 50), to(1, "host"));
    }
}
