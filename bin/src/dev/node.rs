//! Observes one node of `almandine dev`.

use std::net::{Ipv4Addr, SocketAddr};
use std::thread;
use std::time::{Duration, Instant};

use almandine_platform::process::KILL_COMMAND;
use almandine_probe::{Client, Value};

use crate::drill::Processes;
use crate::print_line;

const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// How long a node may be silent before it is reported as not responding.
const REPLY_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum State {
    Primary,
    /// Connected to the primary on this port.
    Replica(i64),
    /// A replica whose link is down.
    Disconnected,
    Witness,
    Unresponsive,
    Exited,
}

pub(super) struct DevNode {
    pub(super) address: SocketAddr,
    pub(super) pid: u32,
    pub(super) state: State,
    is_witness: bool,
    client: Option<Client>,
    last_reply: Instant,
}

impl DevNode {
    pub(super) fn new(port: u16, pid: u32, is_witness: bool) -> Self {
        DevNode {
            is_witness,
            address: (Ipv4Addr::LOCALHOST, port).into(),
            pid,
            state: State::Unresponsive,
            client: None,
            last_reply: Instant::now(),
        }
    }

    /// Updates `state`.
    pub(super) fn poll(&mut self, processes: &Processes) {
        let reply = self.call("ROLE");
        if processes.has_exited(self.pid) {
            self.state = State::Exited;
        } else if let Some(role) = reply.and_then(Value::elements) {
            self.state = match &role[..] {
                _ if self.is_witness => State::Witness,
                [name, ..] if *name == Value::bulk("master") => State::Primary,
                [_, _, Value::Integer(port), link, ..] if *link == Value::bulk("connected") => {
                    State::Replica(*port)
                }
                _ => State::Disconnected,
            };
        } else if self.last_reply.elapsed() >= REPLY_TIMEOUT {
            self.state = State::Unresponsive;
        }
    }

    /// Returns whether the reply to an INFO-like `command` has the line `expected`.
    pub(super) fn reports(&mut self, command: &str, expected: &str) -> bool {
        let text = self.call(command).and_then(|reply| reply.text());
        text.is_some_and(|text| text.lines().any(|line| line == expected))
    }

    /// Prints every change of state until the node exits. Returns whether it was ever seen running.
    pub(super) fn watch(mut self, processes: &Processes, started_at: Instant) -> bool {
        let mut has_run = false;
        let mut last_primary = None;
        while self.state != State::Exited {
            let before = self.state;
            has_run |= before != State::Unresponsive;
            if let State::Replica(port) = before {
                last_primary = Some(port);
            }
            thread::sleep(POLL_INTERVAL);
            self.poll(processes);
            if self.state == before {
                continue;
            }
            let event = match self.state {
                State::Primary => match last_primary.take() {
                    Some(port) => format!(
                        "is now primary (in place of port {port}); to fail over, {KILL_COMMAND} {}",
                        self.pid
                    ),
                    // It reports its former role until it learns of a promotion.
                    None => "responds, and stays primary unless it has been replaced".to_owned(),
                },
                State::Replica(port) => format!("replicates from port {port}"),
                State::Disconnected => "is waiting for a primary".to_owned(),
                State::Witness => "serves the URL".to_owned(),
                State::Unresponsive => "is not responding".to_owned(),
                State::Exited => "has exited".to_owned(),
            };
            let seconds = started_at.elapsed().as_secs_f64();
            print_line(&format!("{seconds:7.1} s  {} {event}", self.address));
        }
        has_run
    }

    fn call(&mut self, command: &str) -> Option<Value> {
        let mut client = self
            .client
            .take()
            .or_else(|| Client::connect(self.address).ok())?;
        client.timeout(REPLY_TIMEOUT);
        let reply = client.line(command).ok()?;
        self.client = Some(client);
        self.last_reply = Instant::now();
        Some(reply)
    }
}
