//! Fault injection and operator commands for the simulated cluster. `freeze` and `thaw` model SIGSTOP and SIGCONT.

use super::super::*;
use super::plan::node;
use super::world::{ABORT_CLIENT, FAILOVER_CLIENT, SimEvent, World};

impl World {
    /// Starts a host from its persisted state.
    pub(super) fn start(&mut self, number: usize) {
        let settings = self.settings();
        let true_ms = self.now;
        let host = &mut self.hosts[number];
        host.incarnation += 1;
        host.is_alive = true;
        host.is_current = false;
        host.leader = None;
        host.claims_since = None;
        host.paused = None;
        host.reachable_since.clear();
        host.verdicts.clear();
        host.authority = Authority::Denied(Reason::NotPrimary);
        host.failover = Failover::new(host.node, host.incarnation, settings, host.now(true_ms));
        let (data, start) = (host.data, host.incarnation);
        if !self.hosts[number].is_loading {
            self.deliver(number, Event::DataChanged(data));
        }
        self.publish_log(number);
        let at = true_ms + self.rng.below(25);
        self.schedule(
            at,
            SimEvent::Tick {
                host: number,
                incarnation: start,
            },
        );
        for other in 0..self.hosts.len() {
            if other != number && self.hosts[other].is_alive {
                self.link(number, other, true);
                self.link(other, number, true);
            }
        }
    }

    /// kill -9: links break at once.
    pub(super) fn kill(&mut self, number: usize) {
        let host = &mut self.hosts[number];
        host.is_alive = false;
        host.frozen_at = None;
        host.backlog.clear();
        host.has_failover_request = false;
        host.paused = None;
        for other in 0..self.hosts.len() {
            if other != number && self.hosts[other].is_alive {
                self.link(other, number, false);
            }
        }
    }

    /// Kills a host and notifies its connected peers that the process has exited.
    pub(super) fn kill_and_notify(&mut self, number: usize) {
        let was_alive = self.hosts[number].is_alive;
        self.kill(number);
        let node = self.hosts[number].node;
        for other in 0..self.hosts.len() {
            if was_alive && self.is_connected(number, other) {
                self.deliver(other, Event::ProcessExited { node });
            }
        }
    }

    pub(super) fn freeze(&mut self, number: usize) {
        if self.hosts[number].is_running() {
            self.hosts[number].frozen_at = Some(self.now);
        }
    }

    pub(super) fn thaw(&mut self, number: usize) {
        let true_ms = self.now;
        let host = &mut self.hosts[number];
        let Some(at) = host.frozen_at.take() else {
            return;
        };
        let is_valid = host.authority.is_valid(host.now(true_ms).ms);
        if is_valid && true_ms > at + LEASE_MS + 20 && self.voter_sets.can_lose_one() {
            self.record_violation(format!(
                "host {number} still serves after being frozen past its lease"
            ));
        }
        for event in std::mem::take(&mut self.hosts[number].backlog) {
            self.deliver(number, event);
        }
    }

    /// Notifies host `number` that its link to `other` is up or down.
    pub(super) fn link(&mut self, number: usize, other: usize, is_up: bool) {
        let node = self.hosts[other].node;
        let event = match is_up {
            true => Event::LinkUp { node },
            false => Event::LinkLost { node },
        };
        let at = self.now + self.rng.below(10);
        self.schedule(at, SimEvent::Deliver { to: number, event });
    }

    /// Drops all messages in one direction.
    pub(super) fn block(&mut self, from: usize, to: usize) {
        self.blocked_links.insert((from, to));
    }

    pub(super) fn heal(&mut self) {
        self.blocked_links.clear();
        for number in 0..self.hosts.len() {
            match self.hosts[number].is_alive {
                true => self.thaw(number),
                false => self.start(number),
            }
        }
    }

    /// CLUSTER FAILOVER.
    pub(super) fn request_failover(&mut self, number: usize) {
        let host = &mut self.hosts[number];
        if host.is_running() && !host.has_failover_request {
            host.has_failover_request = true;
            host.outcome = None;
            self.deliver(
                number,
                Event::RequestSwitchover {
                    client: FAILOVER_CLIENT,
                },
            );
        }
    }

    /// CLUSTER FAILOVER ABORT.
    pub(super) fn abort(&mut self, number: usize) {
        self.hosts[number].aborted = None;
        self.deliver(
            number,
            Event::Abort {
                client: ABORT_CLIENT,
            },
        );
    }

    /// Starts the planned failover that precedes a shutdown, without stopping the host.
    pub(super) fn prepare_shutdown(&mut self, number: usize, timeout_ms: u64) {
        self.hosts[number].shutdown_outcome = None;
        self.deliver(number, Event::PrepareShutdown { timeout_ms });
    }

    /// Sets the voters on all hosts.
    pub(super) fn set_voters(&mut self, numbers: &[usize]) {
        self.voter_sets = VoterSets::settled(numbers.iter().map(|&number| node(number)));
        for number in 0..self.hosts.len() {
            self.hosts[number].voter_sets = self.voter_sets.clone();
            self.publish_log(number);
        }
    }

    /// Drops all messages between two hosts, in both directions.
    pub(super) fn partition(&mut self, one: usize, other: usize) {
        self.block(one, other);
        self.block(other, one);
    }

    /// Runs until the condition holds and returns the elapsed milliseconds.
    #[track_caller]
    pub(super) fn run_until(&mut self, timeout_ms: u64, condition: impl Fn(&World) -> bool) -> u64 {
        let from = self.now;
        while !condition(self) {
            assert!(
                self.now < from + timeout_ms,
                "timed out waiting for the condition"
            );
            self.run(self.now + 2);
            assert_eq!(self.violation, None);
        }
        self.now - from
    }

    /// Restarts the host without its data.
    pub(super) fn lose_data(&mut self, number: usize) {
        self.kill(number);
        let data = &mut self.hosts[number].data;
        data.is_complete = false;
        data.position = Position::default();
        self.start(number);
    }
}
