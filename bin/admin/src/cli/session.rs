//! A connection that follows redirects, and keeps its user, protocol and database when it moves to another node.

use almandine_protocol::{Value, write_request};
use anyhow::{Context, Result, bail, ensure};

use super::manual::Manual;
use super::transaction::Transaction;
use super::{STREAMING, Words, primary};
use crate::client::{Address, Connection, Connector};
use crate::output;

pub(super) const REDIRECTS_MAX: usize = 16;
/// A script can return READONLY after it has written, and a flush must hit only the node that it was meant for.
const NEVER_REPEATED: &[&str] = &["eval", "evalsha", "fcall", "exec", "flushall", "flushdb"];

/// Which node a session uses.
#[derive(PartialEq, Eq)]
pub(super) enum Routing {
    /// The given node. Only a write that it refuses goes to the primary of its group.
    Seed,
    /// The primary or, while there is none, the first given node that replies.
    PreferPrimary,
    Primary,
    /// This node, without redirects.
    Only(Address),
}

pub(super) struct Session {
    connector: Connector,
    routing: Routing,
    /// Whether the next connection starts with a choice of the node.
    is_unrouted: bool,
    /// With [`Routing::Seed`], the connection to the primary for refused writes.
    detour: Option<Connection>,
    /// Whether the node is in a replication group, once a refused write has raised the question.
    is_in_group: Option<bool>,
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
    pub(super) fn open(connector: Connector, db: Option<u32>, routing: Routing) -> Result<Session> {
        let select = db
            .filter(|db| *db != 0)
            .map(|db| Words(vec!["SELECT".into(), db.to_string().into()]));
        let mut session = Session {
            address: connector.seed.clone(),
            connector,
            routing,
            is_unrouted: true,
            detour: None,
            is_in_group: None,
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

    pub(super) fn manual(&mut self) -> Result<Manual> {
        const REQUEST: [&str; 2] = ["COMMAND", "DOCS"];
        let docs = match self.is_queueing() {
            true => self.login(&self.address)?.call(&REQUEST)?,
            false => self.call(Words(REQUEST.map(Vec::from).into()))?,
        };
        ensure!(
            !docs.is_error(),
            "help needs COMMAND DOCS: {}",
            docs.text().unwrap_or_default()
        );
        Ok(Manual::new(docs))
    }

    pub(super) fn call(&mut self, words: Words) -> Result<Value> {
        let (mut request, mut is_asking) = (Vec::new(), false);
        write_request(words.0.iter().map(Vec::as_slice), &mut request);
        let is_queueing = self.is_queueing();
        // On another node, the command would run outside its transaction.
        let may_move =
            self.transaction == Transaction::None && !matches!(self.routing, Routing::Only(_));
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
                next_reply(connection)
            })?;
            let error = reply
                .is_error()
                .then(|| reply.text())
                .flatten()
                .unwrap_or_default();
            match Vec::from_iter(error.split(' '))[..] {
                [code @ ("MOVED" | "ASK" | "REDIRECT"), .., address] if may_move => {
                    self.address = Address::announced(address, &self.address)?;
                    output::notice(format_args!("Redirected to {}", self.address));
                    (self.connection, is_asking) = (None, code == "ASK");
                }
                ["READONLY", ..]
                    if may_move && !words.is_any(STREAMING) && !words.is_any(NEVER_REPEATED) =>
                {
                    return Ok(self.repeat_on_primary(&request)?.unwrap_or(reply));
                }
                _ => {
                    self.track(words, &reply);
                    return Ok(reply);
                }
            }
        }
        bail!("gave up after {REDIRECTS_MAX} redirects")
    }

    /// Runs a refused write on the primary. Returns `None` if there is no such node to send it to.
    fn repeat_on_primary(&mut self, request: &[u8]) -> Result<Option<Value>> {
        let detour = self.detour.take();
        let mut connection = match detour.map_or_else(|| self.open_detour(), |it| Ok(Some(it))) {
            Ok(Some(connection)) => connection,
            Ok(None) => return Ok(None),
            Err(error) => {
                output::notice(format_args!("Cannot use a primary instead: {error:#}"));
                return Ok(None);
            }
        };
        connection.send(request)?;
        let reply = next_reply(&mut connection)?;
        if self.routing != Routing::Seed {
            self.address = connection.address().clone();
            self.connection = Some(connection);
        } else if !reply.is_error() {
            // After an error the primary may have changed, so the next write finds it again.
            self.detour = Some(connection);
        }
        Ok(Some(reply))
    }

    fn open_detour(&mut self) -> Result<Option<Connection>> {
        // Without failover, a replica and its primary may be different deployments, as during a migration.
        if self.routing == Routing::Seed && !self.is_in_group()? {
            return Ok(None);
        }
        let primary = self.find_primary(Some(&self.address))?;
        if primary == self.address {
            return Ok(None);
        }
        let connection = self.connect(&primary)?;
        output::notice(format_args!(
            "{} is read-only; writing to the primary, {primary}",
            self.address
        ));
        Ok(Some(connection))
    }

    fn is_in_group(&mut self) -> Result<bool> {
        if self.is_in_group.is_none() {
            let info = self
                .login(&self.address)?
                .fields(&["INFO", "replication"])?;
            self.is_in_group = Some(info.get("replication_group").is_some());
        }
        Ok(self.is_in_group == Some(true))
    }

    fn find_primary(&self, refuser: Option<&Address>) -> Result<Address> {
        primary::find(
            &self.connector,
            &|it| self.login(it),
            &self.routing,
            refuser,
        )
    }

    /// Connects as the current user, for a query that must not block.
    fn login(&self, address: &Address) -> Result<Connection> {
        let mut connection = self.connector.connect(address)?;
        connection.stop_renewing();
        for words in self.setup.iter().filter(|it| it.is_any(&["auth", "hello"])) {
            connection.call(&words.0)?;
        }
        Ok(connection)
    }

    /// Waits for a message of a subscription or of MONITOR.
    pub(super) fn receive(&mut self) -> Result<Value> {
        self.with_connection(Connection::receive)
    }

    fn track(&mut self, words: Words, reply: &Value) {
        if words.is_any(&["auth", "hello", "reset", "select"]) {
            self.detour = None;
        }
        if !self.transaction.track(&words, reply) {
            let is_queued = self.is_queueing() && !reply.is_error();
            self.is_pinned |= is_queued && words.is_any(&["select", "auth", "hello"]);
        } else if words.is_any(&["reset"]) {
            self.setup = vec![words];
        } else if words.is_any(&["select"]) {
            self.setup.retain(|it| !it.is_any(&["select"]));
            self.setup.push(words);
        } else if words.is_any(&["auth", "hello", "readonly", "readwrite"]) {
            self.setup.push(words);
        }
    }

    fn with_connection<T>(&mut self, run: impl FnOnce(&mut Connection) -> Result<T>) -> Result<T> {
        let mut connection = match self.connection.take() {
            Some(connection) => connection,
            None => {
                if self.is_unrouted {
                    self.address = self.route()?;
                }
                // After a failure, choose the node again: the one that a redirect named may be gone.
                let connection = self.connect(&self.address);
                self.is_unrouted = connection.is_err();
                connection?
            }
        };
        let result = run(&mut connection);
        self.is_unrouted =
            result.is_err() && matches!(self.routing, Routing::Primary | Routing::PreferPrimary);
        if result.is_ok() {
            self.connection = Some(connection);
        } else if std::mem::replace(&mut self.transaction, Transaction::None) != Transaction::None {
            return result.context("the transaction has ended");
        }
        result
    }

    fn route(&self) -> Result<Address> {
        let seed = &self.connector.seed;
        match &self.routing {
            Routing::Seed => Ok(seed.clone()),
            Routing::Only(address) => Ok(address.clone()),
            Routing::Primary => self.find_primary(None),
            Routing::PreferPrimary => self.find_primary(None).or_else(|error| {
                // If the seed fails too, its error is the more precise one.
                self.connector.connect(seed)?;
                output::notice(format_args!("Using {seed}, because {error:#}"));
                Ok(seed.clone())
            }),
        }
    }

    fn connect(&self, address: &Address) -> Result<Connection> {
        ensure!(
            !self.is_pinned,
            "cannot reconnect after a SELECT, AUTH or HELLO inside MULTI; start again"
        );
        let mut connection = self.connector.connect(address)?;
        for words in &self.setup {
            connection.call(&words.0)?;
        }
        connection.clear_timeout()?;
        Ok(connection)
    }
}

pub(super) fn next_reply(connection: &mut Connection) -> Result<Value> {
    loop {
        match connection.receive()? {
            // An invalidation is not the reply, but a subscription has no other.
            Value::Push(parts) if parts.first().and_then(Value::bytes) == Some(b"invalidate") => {}
            reply => return Ok(reply),
        }
    }
}
