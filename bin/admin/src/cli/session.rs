//! A connection that follows redirects, and keeps its user, protocol and database when it moves to another node.

use almandine_protocol::{Value, write_request};
use anyhow::{Context, Result, bail, ensure};

use super::Words;
use crate::client::{Address, Connection, Connector};
use crate::output;

const REDIRECTS_MAX: usize = 16;

/// What a new connection would lose.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Transaction {
    None,
    Watching,
    Queueing,
}

pub(super) struct Session {
    connector: Connector,
    address: Address,
    /// `None` after a failure. The next command reconnects, but a failed one is never repeated.
    connection: Option<Connection>,
    /// The commands that set the connection's state, in order.
    setup: Vec<Words>,
    transaction: Transaction,
    /// Whether a transaction may have changed the state in a way that `setup` lacks.
    is_pinned: bool,
}

impl Session {
    pub(super) fn open(connector: Connector, db: Option<u32>) -> Result<Session> {
        let select = db
            .filter(|db| *db != 0)
            .map(|db| Words(vec!["SELECT".into(), db.to_string().into()]));
        let mut session = Session {
            address: connector.seed.clone(),
            connector,
            connection: None,
            setup: Vec::from_iter(select),
            transaction: Transaction::None,
            is_pinned: false,
        };
        session.with_connection(|_| Ok(()))?;
        Ok(session)
    }

    pub(super) fn is_queueing(&self) -> bool {
        self.transaction == Transaction::Queueing
    }

    pub(super) fn label(&self) -> String {
        let selected = self
            .setup
            .iter()
            .rfind(|it| it.is_any(&["select"]))
            .and_then(|it| it.0.get(1));
        let db = selected
            .filter(|db| *db != b"0")
            .map(|db| format!("[{}]", db.escape_ascii()));
        format!(
            "{}{}{}",
            self.address,
            db.unwrap_or_default(),
            if self.is_queueing() { "(TX)" } else { "" }
        )
    }

    /// Returns the commands and subcommands that the node lists for this user, in lower case.
    pub(super) fn command_names(&mut self) -> Vec<String> {
        let reply = self.call(Words(vec!["COMMAND".into(), "LIST".into()]));
        let names = reply.ok().and_then(Value::elements).unwrap_or_default();
        names
            .iter()
            .filter_map(Value::text)
            .map(|it| output::printable(&it.to_lowercase().replace('|', " ")))
            .collect()
    }

    pub(super) fn call(&mut self, words: Words) -> Result<Value> {
        let (mut request, mut is_asking) = (Vec::new(), false);
        write_request(words.0.iter().map(Vec::as_slice), &mut request);
        let is_queueing = self.is_queueing();
        for _ in 0..=REDIRECTS_MAX {
            let reply = self.with_connection(|connection| {
                if is_asking {
                    connection.call(&["ASKING"])?;
                }
                if words.is_any(&["shutdown"]) && !is_queueing {
                    // A closed connection means success only if it was open before.
                    connection.send(b"PING\r\n")?;
                    connection.receive()?;
                }
                connection.send(&request)?;
                if words.is_any(&["shutdown"]) && !is_queueing && connection.is_at_end() {
                    return Ok(Value::ok());
                }
                loop {
                    match connection.receive()? {
                        // An invalidation is not the reply, but a subscription has no other.
                        Value::Push(parts)
                            if parts.first().and_then(Value::bytes) == Some(b"invalidate") => {}
                        reply => return Ok(reply),
                    }
                }
            })?;
            let error = reply
                .is_error()
                .then(|| reply.text())
                .flatten()
                .unwrap_or_default();
            match Vec::from_iter(error.split(' '))[..] {
                // On another node, the command would run outside its transaction.
                [code @ ("MOVED" | "ASK" | "REDIRECT"), .., address]
                    if self.transaction == Transaction::None =>
                {
                    self.address = Address::announced(address, &self.address)?;
                    output::notice(format_args!("Redirected to {}", self.address));
                    (self.connection, is_asking) = (None, code == "ASK");
                }
                _ => {
                    self.track(words, &reply);
                    return Ok(reply);
                }
            }
        }
        bail!("gave up after {REDIRECTS_MAX} redirects")
    }

    /// Waits for a message of a subscription or of MONITOR.
    pub(super) fn receive(&mut self) -> Result<Value> {
        self.with_connection(Connection::receive)
    }

    fn track(&mut self, words: Words, reply: &Value) {
        match self.transaction {
            Transaction::Queueing if words.is_any(&["exec", "discard"]) => {
                self.transaction = Transaction::None
            }
            _ if reply.is_error() => {}
            _ if words.is_any(&["reset"]) => {
                (self.transaction, self.setup) = (Transaction::None, vec![words])
            }
            Transaction::Queueing => self.is_pinned |= words.is_any(&["select", "auth", "hello"]),
            _ if words.is_any(&["multi"]) => self.transaction = Transaction::Queueing,
            _ if words.is_any(&["watch"]) => self.transaction = Transaction::Watching,
            _ if words.is_any(&["unwatch"]) => self.transaction = Transaction::None,
            _ if words.is_any(&["select"]) => {
                self.setup.retain(|it| !it.is_any(&["select"]));
                self.setup.push(words);
            }
            _ if words.is_any(&["auth", "hello", "readonly", "readwrite"]) => {
                self.setup.push(words)
            }
            _ => {}
        }
    }

    fn with_connection<T>(&mut self, run: impl FnOnce(&mut Connection) -> Result<T>) -> Result<T> {
        let mut connection = match self.connection.take() {
            Some(connection) => connection,
            // After a failure, try the first node again: the one that a redirect named may be gone.
            None => self
                .connect()
                .inspect_err(|_| self.address = self.connector.seed.clone())?,
        };
        let result = run(&mut connection);
        if result.is_ok() {
            self.connection = Some(connection);
        } else if std::mem::replace(&mut self.transaction, Transaction::None) != Transaction::None {
            return result.context("the transaction has ended");
        }
        result
    }

    fn connect(&self) -> Result<Connection> {
        ensure!(
            !self.is_pinned,
            "cannot reconnect after a SELECT, AUTH or HELLO inside MULTI; start again"
        );
        let mut connection = self.connector.connect(&self.address)?;
        for words in &self.setup {
            connection.call(&words.0)?;
        }
        connection.clear_timeout()?;
        Ok(connection)
    }
}
