//! A blocking client that exposes replies exactly as sent, unlike application client libraries.

use std::io::{self, BufRead, BufReader, ErrorKind, Read, Write};
use std::mem::MaybeUninit;
use std::net::{SocketAddr, TcpStream};
use std::time::{Duration, Instant};

use almandine_protocol::{Malformed, ReplyDecoder, Value, Version, write_request};
use socket2::Socket;

/// Default reply timeout; see [`Client::timeout`].
const REPLY_TIMEOUT: Duration = Duration::from_secs(20);
const READ_SIZE: usize = 64 * 1024;

/// A failure to send a request or receive a reply.
#[derive(Debug, thiserror::Error)]
pub enum ClientError {
    /// The server has closed the connection.
    #[error("the server closed the connection")]
    Closed,
    /// The timeout expired.
    #[error("timed out waiting for a reply")]
    TimedOut,
    /// The server sent invalid RESP.
    #[error("{0}")]
    Malformed(Malformed),
    /// The socket failed.
    #[error("{0}")]
    Io(io::Error),
}

impl From<io::Error> for ClientError {
    fn from(error: io::Error) -> Self {
        match error.kind() {
            ErrorKind::WouldBlock | ErrorKind::TimedOut => ClientError::TimedOut,
            ErrorKind::ConnectionReset | ErrorKind::BrokenPipe | ErrorKind::ConnectionAborted => {
                ClientError::Closed
            }
            ErrorKind::UnexpectedEof => ClientError::Closed,
            _ => ClientError::Io(error),
        }
    }
}

/// A protocol between RESP and the socket, such as TLS. It has a separate handle of the socket.
pub trait Layer: Read + Write + Send + Sync {}

impl<T: Read + Write + Send + Sync> Layer for T {}

struct Stream {
    socket: Socket,
    layer: Option<Box<dyn Layer>>,
}

impl Stream {
    fn top(&mut self) -> &mut dyn Layer {
        match &mut self.layer {
            Some(layer) => layer,
            None => &mut self.socket,
        }
    }
}

impl Read for Stream {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.top().read(buffer)
    }
}

/// One connection to a server.
pub struct Client {
    stream: BufReader<Stream>,
    decoder: ReplyDecoder,
    /// Limits the time for a complete reply. Without it, the timeouts of the socket limit each read and write.
    timeout: Option<Duration>,
}

impl Client {
    /// Uses a connected socket, and keeps its timeouts. A reply with a line longer than `line_max` is malformed.
    pub fn new(socket: Socket, layer: Option<Box<dyn Layer>>, line_max: Option<usize>) -> Client {
        let mut decoder = ReplyDecoder::default();
        decoder.line_max = line_max;
        Client {
            stream: BufReader::with_capacity(READ_SIZE, Stream { socket, layer }),
            decoder,
            timeout: None,
        }
    }

    /// Connects using RESP2.
    pub fn connect(address: SocketAddr) -> io::Result<Client> {
        let stream = TcpStream::connect_timeout(&address, REPLY_TIMEOUT)?;
        stream.set_nodelay(true)?;
        let mut client = Client::new(stream.into(), None, None);
        client.timeout(REPLY_TIMEOUT);
        Ok(client)
    }

    /// Connects, and sends `HELLO 3` if `version` is RESP3.
    pub fn connect_with(address: SocketAddr, version: Version) -> Result<Client, ClientError> {
        let mut client = Client::connect(address)?;
        if version == Version::Resp3 {
            let reply = client.call(&["HELLO", "3"])?;
            if !matches!(reply, Value::Map(_)) {
                let reason = format!("unexpected reply to HELLO 3: {reply:?}");
                return Err(ClientError::Malformed(Malformed { reason }));
            }
        }
        Ok(client)
    }

    /// Sets the timeout for subsequent operations.
    pub fn timeout(&mut self, timeout: Duration) {
        self.timeout = Some(timeout);
    }

    /// Sends a request and awaits its reply.
    pub fn call<A: AsRef<[u8]>>(&mut self, args: &[A]) -> Result<Value, ClientError> {
        self.send(args)?;
        self.receive()
    }

    /// Splits `line` at whitespace and runs it with [`Client::call`].
    pub fn line(&mut self, line: &str) -> Result<Value, ClientError> {
        self.call(&line.split_whitespace().collect::<Vec<_>>())
    }

    /// Sends a request.
    pub fn send<A: AsRef<[u8]>>(&mut self, args: &[A]) -> Result<(), ClientError> {
        let mut request = Vec::new();
        write_request(args.iter().map(AsRef::as_ref), &mut request);
        self.send_raw(&request)
    }

    /// Sends arbitrary bytes.
    pub fn send_raw(&mut self, bytes: &[u8]) -> Result<(), ClientError> {
        if self.timeout.is_some() {
            self.socket().set_write_timeout(self.timeout)?;
        }
        let stream = self.stream.get_mut().top();
        stream.write_all(bytes)?;
        Ok(stream.flush()?)
    }

    /// Sends all requests, then awaits all replies.
    pub fn pipeline<A: AsRef<[u8]>>(
        &mut self,
        requests: &[Vec<A>],
    ) -> Result<Vec<Value>, ClientError> {
        let mut bytes = Vec::new();
        for request in requests {
            write_request(request.iter().map(AsRef::as_ref), &mut bytes);
        }
        self.send_raw(&bytes)?;
        requests.iter().map(|_| self.receive()).collect()
    }

    /// Waits for the next reply or push message.
    pub fn receive(&mut self) -> Result<Value, ClientError> {
        let deadline = self.timeout.map(|it| Instant::now() + it);
        loop {
            if let Some(deadline) = deadline
                && self.stream.buffer().is_empty()
            {
                let remaining = deadline.saturating_duration_since(Instant::now());
                if remaining.is_zero() {
                    return Err(ClientError::TimedOut);
                }
                self.socket().set_read_timeout(Some(remaining))?;
            }
            let decoded = self.decoder.read(&mut self.stream)?;
            if let Some(value) = decoded.map_err(ClientError::Malformed)? {
                return Ok(value);
            }
        }
    }

    /// Returns the next reply if it is available without blocking.
    pub fn receive_now(&mut self) -> Result<Option<Value>, ClientError> {
        self.socket().set_nonblocking(true)?;
        let received = self.receive();
        self.socket().set_nonblocking(false)?;
        match received {
            Err(ClientError::TimedOut) => Ok(None),
            received => received.map(Some),
        }
    }

    /// Returns whether there is unread data or the connection is closed.
    pub fn is_readable(&mut self) -> bool {
        if !self.stream.buffer().is_empty() {
            return true;
        }
        let mut byte = [MaybeUninit::uninit()];
        if self.socket().set_nonblocking(true).is_err() {
            return true;
        }
        let peeked = self.socket().peek(&mut byte);
        let blocking = self.socket().set_nonblocking(false);
        !matches!(peeked, Err(error) if error.kind() == ErrorKind::WouldBlock) || blocking.is_err()
    }

    /// Collects replies until the server closes the connection. Fails with `TimedOut` if it stays open.
    pub fn until_closed(&mut self) -> Result<Vec<Value>, ClientError> {
        let mut values = Vec::new();
        loop {
            match self.receive() {
                Ok(value) => values.push(value),
                Err(ClientError::Closed) => return Ok(values),
                Err(other) => return Err(other),
            }
        }
    }

    /// Returns the client's address as the server sees it.
    pub fn local_address(&self) -> io::Result<SocketAddr> {
        let address = self.socket().local_addr()?.as_socket();
        address.ok_or_else(|| ErrorKind::Unsupported.into())
    }

    /// Returns the bytes after the last reply, for data that is not RESP.
    pub fn input(&mut self) -> &mut impl BufRead {
        &mut self.stream
    }

    /// Returns the socket, for its options.
    pub fn socket(&self) -> &Socket {
        &self.stream.get_ref().socket
    }
}
