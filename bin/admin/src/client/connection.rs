//! A blocking RESP2 connection.

use std::fmt;
use std::io::{self, BufRead, BufReader, ErrorKind, Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use almandine_protocol::{ReplyDecoder, Value, write_request};
use almandine_tls::ClientTls;
use anyhow::{Context, Error, Result, anyhow, bail};

use super::{Address, Fields};

const READ_SIZE: usize = 64 * 1024;
const LINE_MAX: usize = 64 * 1024;

/// The text of an error reply.
#[derive(Debug)]
pub(crate) struct ErrorReply(pub(crate) String);

impl ErrorReply {
    /// Returns the reply that caused `error`, or `None` if the server did not reply.
    pub(crate) fn of(error: &Error) -> Option<&str> {
        error
            .downcast_ref::<ErrorReply>()
            .map(|reply| reply.0.as_str())
    }
}

impl fmt::Display for ErrorReply {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0.starts_with("NOAUTH") {
            true => write!(f, "{} Set REDISCLI_AUTH or pass --password.", self.0),
            false => f.write_str(&self.0),
        }
    }
}

impl std::error::Error for ErrorReply {}

trait Stream: Read + Write + Send {}

impl<S: Read + Write + Send> Stream for S {}

/// A connection to one node. It is unusable after any failure other than an [`ErrorReply`].
pub(crate) struct Connection {
    stream: BufReader<Box<dyn Stream>>,
    /// The socket under `stream`, for setting timeouts.
    socket: TcpStream,
    address: Address,
    /// Whether this is a TLS connection that has not sent anything yet.
    is_in_handshake: bool,
}

impl Connection {
    pub(super) fn new(
        socket: TcpStream,
        address: &Address,
        tls: Option<&ClientTls>,
    ) -> io::Result<Connection> {
        socket.set_nodelay(true)?;
        let stream: Box<dyn Stream> = match tls {
            Some(tls) => Box::new(tls.wrap(socket.try_clone()?, &address.host)?),
            None => Box::new(socket.try_clone()?),
        };
        Ok(Connection {
            stream: BufReader::with_capacity(READ_SIZE, stream),
            socket,
            address: address.clone(),
            is_in_handshake: tls.is_some(),
        })
    }

    pub(crate) fn address(&self) -> &Address {
        &self.address
    }

    /// Sets how long a read or a write may make no progress.
    pub(crate) fn set_timeout(&mut self, timeout: Duration) -> io::Result<()> {
        self.socket.set_read_timeout(Some(timeout))?;
        self.socket.set_write_timeout(Some(timeout))
    }

    /// Lets commands block for any time.
    pub(crate) fn clear_timeout(&mut self) -> io::Result<()> {
        self.socket.set_read_timeout(None)?;
        self.socket.set_write_timeout(None)
    }

    /// Waits for a reply, and returns whether the connection has ended instead.
    pub(crate) fn is_at_end(&mut self) -> bool {
        !matches!(self.stream.fill_buf(), Ok([_, ..]))
    }

    /// Runs a command. An error reply becomes an [`ErrorReply`].
    pub(crate) fn call<A: AsRef<[u8]>>(&mut self, args: &[A]) -> Result<Value> {
        self.request(args)?;
        self.result()
    }

    /// Reads the next reply. An error reply becomes an [`ErrorReply`].
    pub(crate) fn result(&mut self) -> Result<Value> {
        match self.receive()? {
            Value::Error(text) => Err(Error::new(ErrorReply(
                String::from_utf8_lossy(&text).into_owned(),
            ))
            .context(format!("{} replied", self.address))),
            reply => Ok(reply),
        }
    }

    /// Runs a command that returns a string.
    pub(crate) fn text(&mut self, args: &[&str]) -> Result<String> {
        self.call(args)?.text().with_context(|| {
            format!(
                "{} sent an unexpected reply to {}",
                self.address,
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
            .with_context(|| format!("{} has no parameter {name}", self.address))
    }

    /// Runs encoded requests, and reads the replies after every `window_bytes`. They may be error replies.
    pub(crate) fn pipeline<'a>(
        &mut self,
        requests: impl Iterator<Item = &'a [u8]>,
        window_bytes: usize,
    ) -> Result<Vec<Value>> {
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
        let stream = self.stream.get_mut();
        stream
            .write_all(requests)
            .and_then(|()| stream.flush())
            .map_err(|error| self.describe(&error))?;
        self.is_in_handshake = false;
        Ok(())
    }

    /// Reads the next reply, which may be an error reply.
    pub(crate) fn receive(&mut self) -> Result<Value> {
        let mut decoder = ReplyDecoder::default();
        decoder.line_max = Some(LINE_MAX);
        loop {
            match decoder.read(&mut self.stream) {
                Ok(Ok(None)) => {}
                Ok(Ok(Some(reply))) => return Ok(reply),
                Ok(Err(_)) => bail!(
                    "{}: the reply is not RESP; check the port and the TLS flags",
                    self.address
                ),
                Err(error) => return Err(self.describe(&error)),
            }
        }
    }

    /// Reads at least one byte of data that is not RESP, such as a snapshot. Returns how many.
    pub(crate) fn read_raw(&mut self, buffer: &mut [u8]) -> Result<usize> {
        match self.stream.read(buffer) {
            Ok(0) => Err(self.describe(&ErrorKind::UnexpectedEof.into())),
            result => result.map_err(|error| self.describe(&error)),
        }
    }

    /// Waits for data or the end of the connection. Returns `false` after the timeout, and the connection stays usable.
    pub(crate) fn is_readable(&mut self) -> bool {
        use ErrorKind::{Interrupted, TimedOut, WouldBlock};
        !matches!(self.stream.fill_buf(), Err(error) if matches!(error.kind(), WouldBlock | TimedOut | Interrupted))
    }

    fn describe(&self, error: &io::Error) -> Error {
        let address = &self.address;
        match error.kind() {
            ErrorKind::WouldBlock | ErrorKind::TimedOut if self.is_in_handshake => {
                anyhow!("{address} did not reply in time; check that this is its TLS port")
            }
            _ if error.to_string().contains("UnknownIssuer") => {
                anyhow!("{address}: {error}; give its CA with --cacert")
            }
            _ if error.to_string().contains("CertificateRequired") => {
                anyhow!("{address}: {error}; pass --cert and --key")
            }
            ErrorKind::WouldBlock | ErrorKind::TimedOut => {
                anyhow!("{address} did not reply in time")
            }
            ErrorKind::UnexpectedEof | ErrorKind::ConnectionReset | ErrorKind::BrokenPipe => {
                anyhow!("{address} closed the connection")
            }
            _ => anyhow!("{address}: {error}"),
        }
    }
}
