//! Measures hot keys on a node that lacks or denies DIAGNOSE. A node has a single HOTKEYS session, which may belong to
//! another client.

use almandine_protocol::Value;
use anyhow::Result;

use crate::client::{Connection, field};
use crate::output;

/// The duration stops the tracking even if this process is killed.
const START: [&str; 8] = [
    "HOTKEYS", "START", "METRICS", "2", "CPU", "NET", "DURATION", "2",
];

#[derive(Debug, Clone)]
pub(super) struct HotKey {
    pub(super) name: String,
    /// The share of one core.
    pub(super) cpu: Option<f64>,
    pub(super) calls_per_second: Option<f64>,
    pub(super) bytes_per_second: Option<f64>,
}

/// A reply to HOTKEYS GET.
struct Session(Value);

impl Session {
    fn read(connection: &mut Connection) -> Result<Option<Session>> {
        let reply = connection.call(&["HOTKEYS", "GET"])?;
        Ok(reply
            .elements()
            .and_then(|mut sessions| sessions.pop())
            .map(Session))
    }

    fn number(&self, name: &str) -> i64 {
        field(&self.0, name).and_then(Value::integer).unwrap_or(0)
    }

    fn started_ms(&self) -> i64 {
        self.number("collection-start-time-unix-ms")
    }

    fn is_active(&self) -> bool {
        self.number("tracking-active") == 1
    }

    fn keys(&self) -> Vec<HotKey> {
        let seconds = self.number("collection-duration-ms").max(1) as f64 / 1e3;
        let [cpu, net] = ["by-cpu-time-us", "by-net-bytes"].map(|name| {
            field(&self.0, name)
                .cloned()
                .and_then(Value::elements)
                .unwrap_or_default()
        });
        let rate = |ranking: &[Value], key: &Value| {
            let [_, count] = ranking.as_chunks().0.iter().find(|[name, _]| name == key)?;
            Some(count.integer()? as f64 / seconds)
        };
        let only_by_net = net.iter().step_by(2).filter(|key| !cpu.contains(key));
        cpu.iter()
            .step_by(2)
            .chain(only_by_net)
            .map(|key| HotKey {
                name: output::word(key.bytes().unwrap_or_default()),
                cpu: rate(&cpu, key).map(|micros| micros / 1e6),
                calls_per_second: None,
                bytes_per_second: rate(&net, key),
            })
            .collect()
    }
}

/// Runs short sessions on one node, one after another.
#[derive(Debug, Clone, Default)]
pub(super) struct Tracker {
    /// Identifies the session that this tracker started.
    started_ms: Option<i64>,
    pub(super) keys: Vec<HotKey>,
    /// Whether the node holds another client's session, running or stopped.
    pub(super) is_foreign: bool,
}

impl Tracker {
    pub(super) fn has_session(&self) -> bool {
        self.started_ms.is_some()
    }

    /// Reads the results, and starts or removes this tracker's session according to `is_wanted`.
    pub(super) fn poll(&mut self, connection: &mut Connection, is_wanted: bool) -> Result<()> {
        match Session::read(connection)? {
            // START would also discard the results of a stopped session.
            Some(session) if Some(session.started_ms()) != self.started_ms => {
                let keys = if session.is_active() {
                    session.keys()
                } else {
                    Vec::new()
                };
                *self = Tracker {
                    started_ms: None,
                    keys,
                    is_foreign: true,
                };
                return Ok(());
            }
            Some(_) if !is_wanted => {
                connection.call(&["HOTKEYS", "STOP"])?;
                connection.call(&["HOTKEYS", "RESET"])?;
                *self = Tracker::default();
            }
            Some(session) => {
                self.keys = session.keys();
                if session.is_active() {
                    return Ok(());
                }
            }
            None => *self = Tracker::default(),
        }
        if is_wanted {
            connection.call(&START)?;
            self.started_ms = Session::read(connection)?.map(|session| session.started_ms());
        }
        Ok(())
    }
}
