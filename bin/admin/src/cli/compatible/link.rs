//! A connection with redis-cli's rules: a failed login is only reported, and redirects are followed only with `-c`.

use std::env;
use std::path::Path;
use std::time::Duration;

use almandine_protocol::Value;
use almandine_tls::{ClientFiles, ClientTls};
use anyhow::{Result, anyhow, bail, ensure};

use super::flags::Flags;
use crate::cli::Words;
use crate::cli::session::{REDIRECTS_MAX, next_reply};
use crate::cli::transaction::Transaction;
use crate::client::{Address, Connection};
use crate::output;

/// About as long as Linux tries to connect.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(120);
const PASSWORD_WARNING: &str = "Warning: Using a password with '-a' or '-u' option on the command line interface may not be safe.";

pub(super) struct Link<'a> {
    flags: &'a Flags,
    address: Address,
    /// Replaces `address` until a redirect.
    socket: Option<&'a Path>,
    tls: Option<ClientTls>,
    /// The AUTH and HELLO commands that a new connection starts with.
    login: Vec<Words>,
    db: String,
    transaction: Transaction,
    /// `None` at first and after a failure. A failed command is never repeated.
    connection: Option<Connection>,
}

impl<'a> Link<'a> {
    pub(super) fn open(flags: &'a Flags) -> Result<Self> {
        let password = flags.pass.clone();
        if password.is_some() && !flags.no_auth_warning {
            output::notice(PASSWORD_WARNING);
        }
        let inherited = || {
            env::var("VALKEYCLI_AUTH")
                .or_else(|_| env::var("REDISCLI_AUTH"))
                .ok()
        };
        let auth = password.or_else(inherited).map(|password| {
            let words = [Some("AUTH".to_owned()), flags.user.clone(), Some(password)];
            Words(words.into_iter().flatten().map(Vec::from).collect())
        });
        let hello = flags.resp3.then(|| Words(vec!["HELLO".into(), "3".into()]));
        let files = ClientFiles {
            ca: flags.cacert.as_deref(),
            identity: flags.cert.as_deref().zip(flags.key.as_deref()),
        };
        let tls = flags.tls.then(|| match flags.insecure {
            true => ClientTls::load_insecure(files, flags.sni.as_deref()),
            false => ClientTls::load(files, flags.sni.as_deref()),
        });
        let mut link = Link {
            flags,
            address: flags.address(),
            socket: flags.socket.as_deref(),
            tls: tls.transpose()?,
            login: auth.into_iter().chain(hello).collect(),
            db: flags.db.unwrap_or(0).to_string(),
            transaction: Transaction::None,
            connection: None,
        };
        link.with_connection(|_| Ok(()))?;
        Ok(link)
    }

    pub(super) fn is_queueing(&self) -> bool {
        self.transaction == Transaction::Queueing
    }

    fn node(&self) -> String {
        match self.socket {
            Some(path) => path.display().to_string(),
            None => self.address.to_string(),
        }
    }

    pub(super) fn label(&self) -> String {
        let transaction = if self.is_queueing() { "(TX)" } else { "" };
        match self.db.as_str() {
            "0" => format!("{}{transaction}", self.node()),
            db => format!("{}[{db}]{transaction}", self.node()),
        }
    }

    pub(super) fn with_connection<T>(
        &mut self,
        run: impl FnOnce(&mut Connection) -> Result<T>,
    ) -> Result<T> {
        let mut connection = self.connection.take().map_or_else(|| self.connect(), Ok)?;
        let result = run(&mut connection);
        match result {
            Ok(_) => self.connection = Some(connection),
            Err(_) => self.transaction = Transaction::None,
        }
        result
    }

    fn connect(&self) -> Result<Connection> {
        let timeout = self
            .flags
            .timeout
            .filter(|it| !it.is_zero())
            .unwrap_or(CONNECT_TIMEOUT);
        let opened = match self.socket {
            Some(path) => Connection::open_unix(path, self.tls.clone(), timeout),
            None => Connection::open_ordinary(&self.address, self.tls.clone(), timeout),
        };
        let mut connection = opened.map_err(|error| {
            let text = error.to_string();
            let reason = text.split(" (os error").next().unwrap_or_default();
            anyhow!("Could not connect to Redis at {}: {reason}", self.node())
        })?;
        connection.clear_timeout()?;
        for words in &self.login {
            connection.request(&words.0)?;
            if let Some(error) = error_text(&connection.receive()?) {
                output::notice(format_args!(
                    "{} failed: {error}",
                    words.0[0].escape_ascii()
                ));
            }
        }
        select(&mut connection, &self.db)?;
        Ok(connection)
    }

    /// Returns the reply, or `None` for a SHUTDOWN that succeeded.
    pub(super) fn call(&mut self, words: &Words) -> Result<Option<Value>> {
        // On another node, the command would run outside its transaction.
        let may_move = self.flags.cluster && self.transaction == Transaction::None;
        for _ in 0..=REDIRECTS_MAX {
            let reply = self.with_connection(|connection| {
                connection.request(&words.0)?;
                let has_stopped = words.is_any(&["shutdown"]) && connection.is_at_end();
                (!has_stopped).then(|| next_reply(connection)).transpose()
            })?;
            let Some(reply) = reply else {
                self.connection = None;
                return Ok(None);
            };
            let error = error_text(&reply).unwrap_or_default();
            match Vec::from_iter(error.split(' '))[..] {
                [code @ ("MOVED" | "ASK"), slot, address] if may_move => {
                    self.address = Address::announced(address, &self.address)?;
                    (self.socket, self.connection) = (None, None);
                    if self.flags.command.is_empty() {
                        output::line(format_args!(
                            "-> Redirected to slot [{slot}] located at {}",
                            self.address
                        ));
                    }
                    if code == "ASK" {
                        self.with_connection(|it| it.call(&["ASKING"]))?;
                    }
                }
                _ => return self.track(words, &reply).map(|()| Some(reply)),
            }
        }
        bail!("Gave up after {REDIRECTS_MAX} redirects")
    }

    fn track(&mut self, words: &Words, reply: &Value) -> Result<()> {
        if !self.transaction.track(words, reply) {
            return Ok(());
        }
        match (&words.0[0].to_ascii_lowercase()[..], &words.0[1..]) {
            (b"reset", _) => (self.login, self.db) = (Vec::new(), "0".to_owned()),
            (b"select", [db]) => self.db = db.escape_ascii().to_string(),
            (b"auth" | b"hello", [_, ..]) => {
                self.login.push(words.clone());
                let db = self.db.clone();
                self.with_connection(|it| select(it, &db))?;
            }
            _ => {}
        }
        Ok(())
    }
}

/// Fails where redis-cli would continue in database 0. After NOAUTH no command can run, and the login selects again.
fn select(connection: &mut Connection, db: &str) -> Result<()> {
    if db == "0" {
        return Ok(());
    }
    connection.request(&["SELECT", db])?;
    if let Some(error) = error_text(&next_reply(connection)?) {
        let message = format!("SELECT {db} failed: {error}");
        ensure!(error.starts_with("NOAUTH"), message);
        output::notice(message);
    }
    Ok(())
}

pub(super) fn error_text(reply: &Value) -> Option<String> {
    reply.is_error().then(|| reply.text()).flatten()
}
