//! A sans-I/O TLS session. The owner of the socket supplies callbacks that send and receive records.
//!
//! ```text
//!   handshake, until it returns true ──▶ read, write ──▶ close
//! ```
//!
//! A write is encrypted into as few records as possible and sent in one call. If the socket is full, the rest is
//! buffered and the write returns `WouldBlock`. The caller retries with the same bytes, which count as written only
//! once they have been sent.

#[cfg(test)]
mod tests;

use std::cell::Cell;
use std::io::{self, ErrorKind, IoSlice};
use std::mem;
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::task::{Poll, ready};

use rustls::client::{ClientConnectionData, UnbufferedClientConnection};
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::server::{ServerConnectionData, UnbufferedServerConnection};
use rustls::unbuffered::{ConnectionState, EncodeError, EncodeTlsData, UnbufferedStatus};
use rustls::{ClientConfig, CommonState, Error, HandshakeKind, ServerConfig, SupportedCipherSuite};

use crate::certificate::SubjectNames;

/// Maximum plaintext bytes per record.
const MAX_RECORD: usize = 16 * 1024;
/// Maximum plaintext bytes per write.
const MAX_WRITE: usize = 4 * MAX_RECORD;
/// Extra space for record framing and a preceding key update.
const RECORD_OVERHEAD: usize = 1024;

thread_local! {
    /// Per-thread record buffers, so that idle connections need none.
    static INCOMING: Cell<Vec<u8>> = const { Cell::new(Vec::new()) };
    static OUTGOING: Cell<Vec<u8>> = const { Cell::new(Vec::new()) };
    /// Contiguous copy of the plaintext of a vectored write.
    static COALESCED: Cell<Vec<u8>> = const { Cell::new(Vec::new()) };
}

/// One endpoint of a TLS connection.
pub struct Session {
    connection: Connection,
    /// A partially received record.
    records: Vec<u8>,
    /// Decrypted bytes that have not been read.
    plaintext: Vec<u8>,
    /// Outgoing records, of which the first `sent` bytes have been sent.
    unsent: Vec<u8>,
    sent: usize,
    /// Plaintext bytes that are already encrypted but not yet reported as written.
    pending_write: usize,
    /// The number of application data records encrypted so far.
    records_sealed: u64,
    /// The peer sent `close_notify`.
    peer_closed: bool,
    /// A fatal TLS error occurred, and an alert was queued.
    has_failed: bool,
}

enum Connection {
    Server(UnbufferedServerConnection),
    Client(UnbufferedClientConnection),
}

/// The state of the connection after processing records.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Received {
    /// More records may follow.
    Open,
    /// The peer closed its side.
    Closed,
}

/// The output to produce after processing incoming records.
enum Output<'a> {
    Nothing,
    /// Plaintext, and the buffer to encrypt it into.
    Bytes(&'a [u8], &'a mut [u8]),
    /// A `close_notify` alert, written into this buffer.
    CloseNotify(&'a mut [u8]),
}

/// Abstracts over rustls server and client connections.
trait Endpoint {
    type Data;

    fn process<'c, 'i>(&'c mut self, records: &'i mut [u8])
    -> UnbufferedStatus<'c, 'i, Self::Data>;
}

impl Endpoint for UnbufferedServerConnection {
    type Data = ServerConnectionData;

    fn process<'c, 'i>(
        &'c mut self,
        records: &'i mut [u8],
    ) -> UnbufferedStatus<'c, 'i, ServerConnectionData> {
        self.process_tls_records(records)
    }
}

impl Endpoint for UnbufferedClientConnection {
    type Data = ClientConnectionData;

    fn process<'c, 'i>(
        &'c mut self,
        records: &'i mut [u8],
    ) -> UnbufferedStatus<'c, 'i, ClientConnectionData> {
        self.process_tls_records(records)
    }
}

/// Destinations for the results of processing records.
struct Sinks<'a> {
    /// Outgoing handshake messages and alerts.
    outgoing: &'a mut Vec<u8>,
    /// Receives decrypted application data.
    on_plaintext: &'a mut dyn FnMut(&[u8]),
}

/// Processes all complete records, then encrypts `output`. Returns the bytes consumed from `records` and the bytes of
/// output produced.
fn process_records<C: Endpoint>(
    connection: &mut C,
    records: &mut [u8],
    sinks: Sinks<'_>,
    output: Output<'_>,
) -> (usize, Result<(Received, usize), Error>) {
    let (mut used, mut received) = (0, Received::Open);
    loop {
        let UnbufferedStatus { discard, state } = connection.process(&mut records[used..]);
        used += discard;
        let state = match state {
            Ok(state) => state,
            Err(error) => return (used, Err(error)),
        };
        match state {
            ConnectionState::ReadTraffic(mut traffic) => {
                while let Some(record) = traffic.next_record() {
                    match record {
                        Ok(record) => {
                            used += record.discard;
                            (sinks.on_plaintext)(record.payload);
                        }
                        Err(error) => return (used, Err(error)),
                    }
                }
            }
            ConnectionState::EncodeTlsData(data) => encode(data, sinks.outgoing),
            // Every send path flushes queued protocol records first.
            ConnectionState::TransmitTlsData(data) => data.done(),
            ConnectionState::PeerClosed => received = Received::Closed,
            ConnectionState::WriteTraffic(mut traffic) => {
                let produced = match output {
                    Output::Nothing => Ok(0),
                    Output::Bytes(bytes, buffer) => traffic.encrypt(bytes, buffer),
                    Output::CloseNotify(buffer) => traffic.queue_close_notify(buffer),
                };
                let produced = produced.map_err(|error| Error::General(error.to_string()));
                return (used, produced.map(|produced| (received, produced)));
            }
            ConnectionState::Closed => return (used, Ok((Received::Closed, 0))),
            ConnectionState::BlockedHandshake => return (used, Ok((received, 0))),
            _ => {
                let error = Error::General("TLS early data is not supported".into());
                return (used, Err(error));
            }
        }
    }
}

/// After an error, queues the next outgoing record or discards unread data. Returns false if there was neither.
fn drain_after_error<C: Endpoint>(connection: &mut C, outgoing: &mut Vec<u8>) -> bool {
    match connection.process(&mut []).state {
        Ok(ConnectionState::EncodeTlsData(data)) => encode(data, outgoing),
        Ok(ConnectionState::ReadTraffic(mut traffic)) => while traffic.next_record().is_some() {},
        _ => return false,
    }
    true
}

fn encode<Data>(mut data: EncodeTlsData<'_, Data>, outgoing: &mut Vec<u8>) {
    let before = outgoing.len();
    if let Err(EncodeError::InsufficientSize(size)) = data.encode(&mut []) {
        outgoing.resize(before + size.required_size, 0);
        let written = data.encode(&mut outgoing[before..]);
        outgoing.truncate(before + written.unwrap_or(0));
    }
}

impl Session {
    pub(crate) fn accept(config: Arc<ServerConfig>) -> Result<Self, Error> {
        UnbufferedServerConnection::new(config)
            .map(|connection| Session::new(Connection::Server(connection)))
    }

    /// Creates a client session. Sends no SNI if `host` is not a valid server name.
    pub(crate) fn dial(config: Arc<ClientConfig>, host: &str) -> Result<Self, Error> {
        let name = ServerName::try_from(host.to_owned());
        let name = name.unwrap_or(ServerName::from(Ipv4Addr::UNSPECIFIED));
        UnbufferedClientConnection::new(config, name)
            .map(|connection| Session::new(Connection::Client(connection)))
    }

    fn new(connection: Connection) -> Self {
        Session {
            connection,
            records: Vec::new(),
            plaintext: Vec::new(),
            unsent: Vec::new(),
            sent: 0,
            pending_write: 0,
            records_sealed: 0,
            peer_closed: false,
            has_failed: false,
        }
    }

    fn state(&self) -> &CommonState {
        match &self.connection {
            Connection::Server(connection) => connection,
            Connection::Client(connection) => connection,
        }
    }

    /// Returns the peer's certificate, if it presented one.
    pub(crate) fn certificate(&self) -> Option<&CertificateDer<'static>> {
        self.state().peer_certificates()?.first()
    }

    /// Returns about how many more records can be sent before the key is exhausted and writes fail. Returns `None` for
    /// TLS 1.3, which renews its keys.
    pub fn records_left(&self) -> Option<u64> {
        let SupportedCipherSuite::Tls12(suite) = self.state().negotiated_cipher_suite()? else {
            return None;
        };
        let limit = suite.common.confidentiality_limit;
        Some(limit.saturating_sub(self.records_sealed))
    }

    /// Returns the names in the peer's certificate.
    pub fn peer_names(&self) -> SubjectNames {
        self.certificate().map(SubjectNames::of).unwrap_or_default()
    }

    /// Decrypts `records`, then encrypts `output`. `take` returns how many plaintext bytes it consumed; the rest are
    /// buffered.
    fn process_records(
        &mut self,
        records: &mut [u8],
        take: &mut dyn FnMut(&[u8]) -> usize,
        output: Output<'_>,
    ) -> (usize, Result<usize, Error>) {
        if self.has_failed {
            return (0, Err(Error::General("the connection has failed".into())));
        }
        let plaintext = &mut self.plaintext;
        let mut on_plaintext = |bytes: &[u8]| {
            let taken = match plaintext.is_empty() {
                true => take(bytes),
                false => 0,
            };
            plaintext.extend_from_slice(&bytes[taken..]);
        };
        let sinks = Sinks {
            outgoing: &mut self.unsent,
            on_plaintext: &mut on_plaintext,
        };
        let (used, result) = match &mut self.connection {
            Connection::Server(connection) => process_records(connection, records, sinks, output),
            Connection::Client(connection) => process_records(connection, records, sinks, output),
        };
        if result.is_err() {
            self.queue_alert();
        }
        self.peer_closed |= matches!(result, Ok((Received::Closed, _)));
        (used, result.map(|(_, produced)| produced))
    }

    /// Marks the session as failed and queues the alert for the peer.
    fn queue_alert(&mut self) {
        self.has_failed = true;
        while self.state().wants_write() {
            let progressed = match &mut self.connection {
                Connection::Server(connection) => drain_after_error(connection, &mut self.unsent),
                Connection::Client(connection) => drain_after_error(connection, &mut self.unsent),
            };
            if !progressed {
                return;
            }
        }
    }

    /// Returns whether this is a server that has yet to accept a `ClientHello`, for which it computes a key and a signature.
    pub fn awaits_hello(&self) -> bool {
        let state = self.state();
        let is_retry = state.handshake_kind() == Some(HandshakeKind::FullWithHelloRetryRequest)
            && state.negotiated_key_exchange_group().is_none();
        matches!(self.connection, Connection::Server(_))
            && (state.protocol_version().is_none() || is_retry)
    }

    /// Advances the handshake and returns whether it is complete. The caller must send [`Session::take_outgoing`]
    /// before receiving more, and also after an error.
    ///
    /// # Errors
    /// Fails if the handshake fails.
    pub fn handshake(&mut self, received: &[u8]) -> Result<bool, Error> {
        self.receive(received)?;
        Ok(!self.state().is_handshaking())
    }

    /// Removes and returns the records queued for the peer.
    pub fn take_outgoing(&mut self) -> Vec<u8> {
        mem::take(&mut self.unsent)
    }

    /// Processes records that were received outside [`Session::read`].
    ///
    /// # Errors
    /// Fails if a record is invalid.
    pub fn receive(&mut self, received: &[u8]) -> Result<(), Error> {
        let mut records = mem::take(&mut self.records);
        records.extend_from_slice(received);
        let (used, result) = self.process_records(&mut records, &mut |_| 0, Output::Nothing);
        records.drain(..used);
        self.records = records;
        result.map(|_| ())
    }

    /// Removes and returns the buffered plaintext.
    pub fn take_plaintext(&mut self) -> Vec<u8> {
        mem::take(&mut self.plaintext)
    }

    /// Reads plaintext. `receive` appends incoming records, and `take` returns how many plaintext bytes it consumed.
    /// Returns the total consumed, or 0 at EOF.
    ///
    /// # Errors
    /// Fails if `receive` fails or a record is invalid.
    pub fn read(
        &mut self,
        mut take: impl FnMut(&[u8]) -> usize,
        mut receive: impl FnMut(&mut Vec<u8>) -> Poll<io::Result<usize>>,
    ) -> Poll<io::Result<usize>> {
        if !self.plaintext.is_empty() {
            let taken = take(&self.plaintext);
            match taken == self.plaintext.len() {
                true => self.plaintext = Vec::new(),
                false => drop(self.plaintext.drain(..taken)),
            }
            return Poll::Ready(Ok(taken));
        }
        let mut incoming = INCOMING.take();
        let result = self.read_with_buffer(&mut incoming, &mut take, &mut receive);
        if incoming.capacity() <= 8 * MAX_WRITE {
            incoming.clear();
            INCOMING.set(incoming);
        }
        result
    }

    fn read_with_buffer(
        &mut self,
        incoming: &mut Vec<u8>,
        take: &mut dyn FnMut(&[u8]) -> usize,
        receive: &mut dyn FnMut(&mut Vec<u8>) -> Poll<io::Result<usize>>,
    ) -> Poll<io::Result<usize>> {
        while !self.peer_closed {
            incoming.clear();
            incoming.extend_from_slice(&self.records);
            if ready!(receive(incoming))? == 0 {
                break;
            }
            let mut taken = 0;
            let mut count = |bytes: &[u8]| {
                let consumed = take(bytes);
                taken += consumed;
                consumed
            };
            let (used, result) = self.process_records(incoming, &mut count, Output::Nothing);
            if used < incoming.len() {
                self.records.clear();
                self.records.extend_from_slice(&incoming[used..]);
            } else if self.records.capacity() > 0 {
                self.records = Vec::new();
            }
            result.map_err(|error| io::Error::new(ErrorKind::InvalidData, error))?;
            if taken > 0 {
                return Poll::Ready(Ok(taken));
            }
        }
        Poll::Ready(Ok(0))
    }

    /// Encrypts and sends a prefix of `bytes`, and returns its length. `send` returns how many bytes the socket
    /// accepted.
    ///
    /// # Errors
    /// After `WouldBlock`, the next call must start with the same bytes. Any other error is fatal.
    pub fn write(
        &mut self,
        bytes: &[u8],
        mut send: impl FnMut(&[u8]) -> io::Result<usize>,
    ) -> io::Result<usize> {
        self.flush(&mut send)?;
        if self.pending_write > 0 {
            let count = self.pending_write.min(bytes.len());
            self.pending_write -= count;
            return Ok(count);
        }
        let bytes = &bytes[..bytes.len().min(MAX_WRITE)];
        if bytes.is_empty() {
            return Ok(0);
        }
        let mut buffer = OUTGOING.take();
        buffer.resize(MAX_WRITE + RECORD_OVERHEAD, 0);
        let result = self.seal_and_send(bytes, &mut buffer, &mut send);
        OUTGOING.set(buffer);
        result
    }

    /// Vectored form of [`Session::write`]. Coalesces the parts so that they share records.
    ///
    /// # Errors
    /// See [`Session::write`].
    pub fn write_parts(
        &mut self,
        parts: &[IoSlice<'_>],
        send: impl FnMut(&[u8]) -> io::Result<usize>,
    ) -> io::Result<usize> {
        if let [bytes] = parts {
            return self.write(bytes, send);
        }
        let mut coalesced = COALESCED.take();
        coalesced.clear();
        for part in parts {
            let available = MAX_WRITE - coalesced.len();
            coalesced.extend_from_slice(&part[..part.len().min(available)]);
        }
        let result = self.write(&coalesced, send);
        COALESCED.set(coalesced);
        result
    }

    fn seal_and_send(
        &mut self,
        bytes: &[u8],
        buffer: &mut [u8],
        send: &mut dyn FnMut(&[u8]) -> io::Result<usize>,
    ) -> io::Result<usize> {
        let produced = self.seal(|buffer| Output::Bytes(bytes, buffer), buffer)?;
        self.records_sealed += bytes.len().div_ceil(MAX_RECORD) as u64;
        let mut sent = 0;
        // Queued protocol records must be sent first.
        if self.unsent.is_empty() {
            sent = match send(&buffer[..produced]) {
                Err(error) if error.kind() == ErrorKind::WouldBlock => 0,
                result => result?,
            };
            if sent == produced {
                return Ok(bytes.len());
            }
        }
        self.unsent.extend_from_slice(&buffer[sent..produced]);
        self.pending_write = bytes.len();
        self.flush(send)?;
        Ok(mem::take(&mut self.pending_write))
    }

    fn seal<'a>(
        &mut self,
        output: impl FnOnce(&'a mut [u8]) -> Output<'a>,
        buffer: &'a mut [u8],
    ) -> io::Result<usize> {
        let mut records = mem::take(&mut self.records);
        let (used, result) = self.process_records(&mut records, &mut |_| 0, output(buffer));
        records.drain(..used);
        self.records = records;
        result.map_err(|error| io::Error::new(ErrorKind::BrokenPipe, error))
    }

    /// Returns whether protocol records need a [`Session::flush`]. False while a write is pending, because its retry
    /// sends them.
    #[inline]
    pub fn needs_flush(&self) -> bool {
        !self.unsent.is_empty() && self.pending_write == 0
    }

    /// Sends the queued records.
    ///
    /// # Errors
    /// Returns the error from `send`. `WouldBlock` means that some remain.
    pub fn flush(&mut self, mut send: impl FnMut(&[u8]) -> io::Result<usize>) -> io::Result<()> {
        while self.sent < self.unsent.len() {
            match send(&self.unsent[self.sent..])? {
                0 => return Err(ErrorKind::WriteZero.into()),
                count => self.sent += count,
            }
        }
        if self.sent > 0 {
            (self.unsent, self.sent) = (Vec::new(), 0);
        }
        Ok(())
    }

    /// Sends `close_notify` if that is possible without blocking.
    pub fn close(&mut self, mut send: impl FnMut(&[u8]) -> io::Result<usize>) {
        let skip_notify = self.has_failed || self.state().is_handshaking();
        if self.flush(&mut send).is_err() || skip_notify {
            return;
        }
        let mut buffer = [0; 256];
        if let Ok(produced) = self.seal(Output::CloseNotify, &mut buffer) {
            // Best effort: the peer sees the connection close anyway.
            let _ = self
                .flush(&mut send)
                .and_then(|()| send(&buffer[..produced]));
        }
    }
}
