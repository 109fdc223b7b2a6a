//! What the subcommands add to the blocking client: typed errors, renewed tokens and the node's reserved slots.

use std::io::{self, BufRead, ErrorKind, Read};
use std::path::Path;
use std::time::Duration;

use almandine_probe::{Client, ClientError};
use almandine_protocol::{Value, write_request};
use almandine_tls::ClientTls;
use anyhow::{Context, Error, Result};

use super::renewal::Renewal;
use super::transport::{Stage, Transport};
use super::{Address, ErrorReply, Fields, Wording};

/// A connection to one node. It is unusable after any failure other than an [`ErrorReply`].
///
/// If the node refuses it because of `maxclients`, it moves to one of the node's reserved slots.
pub(crate) struct Connection {
    client: Client,
    address: Address,
    transport: Transport,
    stage: Stage,
    /// The requests before the first reply, to be sent again in a reserved slot. `None` once that is ruled out.
    first_requests: Option<Vec<u8>>,
    pub(super) renewal: Option<Renewal>,
}

impl Connection {
    pub(super) fn open(transport: &Transport, address: &Address) -> io::Result<Connection> {
        Ok(Connection {
            client: transport.open(address)?,
            address: address.clone(),
            transport: transport.clone(),
            stage: Stage::Unused,
            first_requests: (!transport.is_other_server).then(Vec::new),
            renewal: None,
        })
    }

    /// Connects as an application would: without a login, and never in a reserved slot.
    pub(crate) fn open_ordinary(
        address: &Address,
        tls: Option<ClientTls>,
        timeout: Duration,
    ) -> io::Result<Connection> {
        Connection::open_without_login(address, None, tls, timeout)
    }

    /// Like [`Connection::open_ordinary`], but over a Unix socket.
    pub(crate) fn open_unix(
        path: &Path,
        tls: Option<ClientTls>,
        timeout: Duration,
    ) -> io::Result<Connection> {
        Connection::open_without_login(&Address::default(), Some(path), tls, timeout)
    }

    fn open_without_login(
        address: &Address,
        unix_socket: Option<&Path>,
        tls: Option<ClientTls>,
        timeout: Duration,
    ) -> io::Result<Connection> {
        let transport = Transport {
            unix_socket: unix_socket.map(Path::to_owned),
            tls,
            timeout,
            is_other_server: false,
        };
        let mut connection = Connection::open(&transport, address)?;
        connection.first_requests = None;
        Ok(connection)
    }

    pub(crate) fn address(&self) -> &Address {
        &self.address
    }

    /// Sets how long a read or a write may make no progress.
    pub(crate) fn set_timeout(&mut self, timeout: Duration) -> io::Result<()> {
        self.limit_silence(Some(timeout))
    }

    /// Lets commands block for any time.
    pub(crate) fn clear_timeout(&mut self) -> io::Result<()> {
        self.limit_silence(None)
    }

    fn limit_silence(&self, timeout: Option<Duration>) -> io::Result<()> {
        self.client.socket().set_read_timeout(timeout)?;
        self.client.socket().set_write_timeout(timeout)
    }

    /// Waits for a reply, and returns whether the connection has ended instead.
    pub(crate) fn is_at_end(&mut self) -> bool {
        !matches!(self.client.input().fill_buf(), Ok([_, ..]))
    }

    /// Runs a command. An error reply becomes an [`ErrorReply`].
    pub(crate) fn call<A: AsRef<[u8]>>(&mut self, args: &[A]) -> Result<Value> {
        self.renew_login()?;
        self.request(args)?;
        self.result()
    }

    /// Sends a newer token, if its file has one. No reply may be outstanding.
    fn renew_login(&mut self) -> Result<()> {
        if let Some(request) = self.renewal.as_mut().and_then(Renewal::poll) {
            self.request(&request)?;
            self.result()?;
        }
        Ok(())
    }

    /// For a connection whose user may be inside a transaction, or may log in as another user.
    pub(crate) fn stop_renewing(&mut self) {
        self.renewal = None;
    }

    /// Reads the next reply. An error reply becomes an [`ErrorReply`].
    pub(crate) fn result(&mut self) -> Result<Value> {
        match self.receive()? {
            Value::Error(text) => Err(Error::new(ErrorReply(
                String::from_utf8_lossy(&text).into_owned(),
            ))
            .context(format!("{} replied", self.name()))),
            reply => Ok(reply),
        }
    }

    /// Runs a command that returns a string.
    pub(crate) fn text(&mut self, args: &[&str]) -> Result<String> {
        self.call(args)?.text().with_context(|| {
            format!(
                "{} sent an unexpected reply to {}",
                self.name(),
                args.join(" ")
            )
        })
    }

    /// Runs a command that returns `name:value` lines.
    pub(crate) fn fields(&mut self, args: &[&str]) -> Result<Fields> {
        Ok(Fields::parse(&self.text(args)?))
    }

    /// Returns the value of a configuration parameter.
    pub(crate) fn parameter(&mut self, name: &str) -> Result<String> {
        let reply = self.call(&["CONFIG", "GET", name])?;
        super::field(&reply, name)
            .and_then(Value::text)
            .with_context(|| format!("{} has no parameter {name}", self.name()))
    }

    /// Runs encoded requests, and reads the replies after every `window_bytes`. They may be error replies.
    pub(crate) fn pipeline<'a>(
        &mut self,
        requests: impl Iterator<Item = &'a [u8]>,
        window_bytes: usize,
    ) -> Result<Vec<Value>> {
        self.renew_login()?;
        let (mut window, mut replies) = (Vec::new(), Vec::new());
        let mut requests = requests.enumerate().peekable();
        while let Some((index, request)) = requests.next() {
            if window.len() + request.len() < window_bytes && requests.peek().is_some() {
                window.extend_from_slice(request);
                continue;
            }
            self.send(&window)?;
            self.send(request)?;
            window.clear();
            while replies.len() <= index {
                replies.push(self.receive()?);
            }
        }
        Ok(replies)
    }

    /// Sends a command without waiting for a reply.
    pub(crate) fn request<A: AsRef<[u8]>>(&mut self, args: &[A]) -> Result<()> {
        let mut request = Vec::new();
        write_request(args.iter().map(AsRef::as_ref), &mut request);
        self.send(&request)
    }

    /// Sends encoded requests.
    pub(crate) fn send(&mut self, requests: &[u8]) -> Result<()> {
        if let Some(first) = &mut self.first_requests {
            first.extend_from_slice(requests);
        }
        let Err(error) = self.client.send_raw(requests) else {
            if self.stage == Stage::Unused {
                self.stage = Stage::Unanswered;
            }
            return Ok(());
        };
        // A full node may have sent its refusal and closed the connection before the write.
        let is_closed = matches!(error, ClientError::Closed);
        let described = self.describe(error);
        match self.first_requests.take() {
            Some(first) if is_closed && self.decode().is_ok_and(|it| is_refusal(&it)) => {
                self.move_to_reserved_slot(&first)
            }
            _ => Err(described),
        }
    }

    /// Reads the next reply, which may be an error reply.
    pub(crate) fn receive(&mut self) -> Result<Value> {
        let reply = self.decode()?;
        match self.first_requests.take() {
            // A script can return the same error, and must not run twice.
            Some(first) if is_refusal(&reply) && self.has_closed()? => {
                self.move_to_reserved_slot(&first)?;
                self.decode()
            }
            _ => Ok(reply),
        }
    }

    /// Reads a reply that is an array of strings, whatever length it announces, and skips the next reply. That one must
    /// be no string.
    pub(crate) fn receive_until_next_reply(&mut self) -> Result<Value> {
        let is_array = self
            .client
            .input()
            .fill_buf()
            .is_ok_and(|it| it.starts_with(b"*"));
        if !is_array {
            let reply = self.receive()?;
            return self.receive().map(|_| reply);
        }
        let skipped = self.client.input().skip_until(b'\n');
        skipped.map_err(|error| self.describe(error))?;
        let mut elements = Vec::new();
        while let element @ Value::Bulk(_) = self.receive()? {
            elements.push(element);
        }
        Ok(Value::Array(elements))
    }

    /// Waits up to the connect timeout for the node to close the connection.
    fn has_closed(&mut self) -> io::Result<bool> {
        let timeout = self.client.socket().read_timeout()?;
        // macOS rejects options on a socket that has been reset, where a read returns at once anyway.
        let _ = self
            .client
            .socket()
            .set_read_timeout(Some(self.transport.timeout));
        let has_closed = self.is_readable() && self.is_at_end();
        let _ = self.client.socket().set_read_timeout(timeout);
        Ok(has_closed)
    }

    fn move_to_reserved_slot(&mut self, requests: &[u8]) -> Result<()> {
        let mut reserved = Connection::open(&self.transport, &self.address)
            .with_context(|| format!("cannot connect to {}", self.address))?;
        reserved.first_requests = None;
        // Redis lacks the command, but may have a free slot by now.
        if let Err(error) = reserved.call(&["CLIENT", "RESERVE"])
            && ErrorReply::of(&error).is_none_or(|reply| Wording::TooManyClients.matches(reply))
        {
            return Err(error);
        }
        reserved.limit_silence(self.client.socket().write_timeout()?)?;
        *self = reserved;
        self.send(requests)
    }

    fn decode(&mut self) -> Result<Value> {
        if self.stage != Stage::Established {
            match self.client.input().fill_buf() {
                Ok(start) => self.transport.check_protocol(&self.address, start)?,
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => return Err(self.describe(error)),
            }
        }
        let reply = self.client.receive().map_err(|it| self.describe(it))?;
        self.stage = Stage::Established;
        Ok(reply)
    }

    /// Reads at least one byte of data that is not RESP, such as a snapshot. Returns how many.
    pub(crate) fn read_raw(&mut self, buffer: &mut [u8]) -> Result<usize> {
        match self.client.input().read(buffer) {
            Ok(0) => Err(self.describe(ClientError::Closed)),
            result => result.map_err(|error| self.describe(error)),
        }
    }

    /// Waits for data or the end of the connection. Returns `false` after the timeout, and the connection stays usable.
    pub(crate) fn is_readable(&mut self) -> bool {
        use ErrorKind::{Interrupted, TimedOut, WouldBlock};
        !matches!(self.client.input().fill_buf(), Err(error) if matches!(error.kind(), WouldBlock | TimedOut | Interrupted))
    }

    fn name(&self) -> String {
        self.transport.name(&self.address)
    }

    fn describe(&self, error: impl Into<ClientError>) -> Error {
        self.transport
            .describe(&self.address, &error.into(), self.stage)
    }
}

fn is_refusal(reply: &Value) -> bool {
    matches!(reply, Value::Error(text) if Wording::TooManyClients.matches(&String::from_utf8_lossy(text)))
}
