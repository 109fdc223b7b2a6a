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
use rustls::{ClientConfig, CommonState, Error, ServerConfig};

use crate::Names;

/// Maximum plaintext bytes per write: four full records.
const AT_ONCE: usize = 64 * 1024;
/// Extra space for record framing and a preceding key update.
const GROWTH: usize = 1024;

thread_local! {
    /// Per-thread record buffers, so that idle connections need none.
    static INCOMING: Cell<Vec<u8>> = const { Cell::new(Vec::new()) };
    static OUTGOING: Cell<Vec<u8>> = const { Cell::new(Vec::new()) };
    /// Contiguous copy of the plaintext of a vectored write.
    static GATHERED: Cell<Vec<u8>> = const { Cell::new(Vec::new()) };
}

/// One endpoint of a TLS connection.
pub struct Session {
    end: End,
    /// A partially received record.
    records: Vec<u8>,
    /// Decrypted bytes that have not been read.
    heard: Vec<u8>,
    /// Outgoing records, of which the first `sent` bytes have been sent.
    unsent: Vec<u8>,
    sent: usize,
    /// Plaintext bytes that are already encrypted but not yet reported as written.
    promised: usize,
    /// The peer sent `close_notify`.
    has_ended: bool,
    /// A fatal TLS error occurred, and an alert was queued.
    has_failed: bool,
}

enum End {
    Accepted(UnbufferedServerConnection),
    Dialled(UnbufferedClientConnection),
}

/// The state of the connection after processing records.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Received {
    /// More records may follow.
    Nothing,
    /// The peer closed its side.
    End,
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
    answers: &'a mut Vec<u8>,
    /// Receives decrypted application data.
    hear: &'a mut dyn FnMut(&[u8]),
}

/// Processes all complete records, then encrypts `output`. Returns the bytes consumed from `records` and the bytes of
/// output produced.
fn process_records<C: Endpoint>(
    end: &mut C,
    records: &mut [u8],
    sinks: Sinks<'_>,
    output: Output<'_>,
) -> (usize, Result<(Received, usize), Error>) {
    let (mut used, mut received) = (0, Received::Nothing);
    loop {
        let UnbufferedStatus { discard, state } = end.process(&mut records[used..]);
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
                            (sinks.hear)(record.payload);
                        }
                        Err(error) => return (used, Err(error)),
                    }
                }
            }
            ConnectionState::EncodeTlsData(data) => encode(data, sinks.answers),
            // Every send path flushes queued protocol records first.
            ConnectionState::TransmitTlsData(data) => data.done(),
            ConnectionState::PeerClosed => received = Received::End,
            ConnectionState::WriteTraffic(mut traffic) => {
                let made = match output {
                    Output::Nothing => Ok(0),
                    Output::Bytes(bytes, room) => traffic.encrypt(bytes, room),
                    Output::CloseNotify(room) => traffic.queue_close_notify(room),
                };
                let made = made.map_err(|error| Error::General(error.to_string()));
                return (used, made.map(|made| (received, made)));
            }
            ConnectionState::Closed => return (used, Ok((Received::End, 0))),
            ConnectionState::BlockedHandshake => return (used, Ok((received, 0))),
            _ => {
                let error = Error::General("data before the handshake is not accepted".into());
                return (used, Err(error));
            }
        }
    }
}

/// After an error, queues the next outgoing record or discards unread data. Returns false if there was neither.
fn take_answer<C: Endpoint>(end: &mut C, answers: &mut Vec<u8>) -> bool {
    match end.process(&mut []).state {
        Ok(ConnectionState::EncodeTlsData(data)) => encode(data, answers),
        Ok(ConnectionState::ReadTraffic(mut traffic)) => while traffic.next_record().is_some() {},
        _ => return false,
    }
    true
}

fn encode<Data>(mut data: EncodeTlsData<'_, Data>, answers: &mut Vec<u8>) {
    let before = answers.len();
    if let Err(EncodeError::InsufficientSize(size)) = data.encode(&mut []) {
        answers.resize(before + size.required_size, 0);
        let written = data.encode(&mut answers[before..]);
        answers.truncate(before + written.unwrap_or(0));
    }
}

impl Session {
    pub(crate) fn accept(config: Arc<ServerConfig>) -> Result<Self, Error> {
        UnbufferedServerConnection::new(config).map(|end| Session::at(End::Accepted(end)))
    }

    /// Creates a client session. Sends no SNI if `host` is not a valid server name.
    pub(crate) fn dial(config: Arc<ClientConfig>, host: &str) -> Result<Self, Error> {
        let name = ServerName::try_from(host.to_owned());
        let name = name.unwrap_or(ServerName::from(Ipv4Addr::UNSPECIFIED));
        UnbufferedClientConnection::new(config, name).map(|end| Session::at(End::Dialled(end)))
    }

    fn at(end: End) -> Self {
        Session {
            end,
            records: Vec::new(),
            heard: Vec::new(),
            unsent: Vec::new(),
            sent: 0,
            promised: 0,
            has_ended: false,
            has_failed: false,
        }
    }

    fn state(&self) -> &CommonState {
        match &self.end {
            End::Accepted(end) => end,
            End::Dialled(end) => end,
        }
    }

    /// Returns the peer's certificate, if it presented one.
    pub(crate) fn certificate(&self) -> Option<&CertificateDer<'static>> {
        self.state().peer_certificates()?.first()
    }

    /// Returns the names in the peer's certificate.
    pub fn names(&self) -> Names {
        self.certificate().map(Names::of).unwrap_or_default()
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
        let heard = &mut self.heard;
        let mut hear = |bytes: &[u8]| {
            let taken = match heard.is_empty() {
                true => take(bytes),
                false => 0,
            };
            heard.extend_from_slice(&bytes[taken..]);
        };
        let sinks = Sinks {
            answers: &mut self.unsent,
            hear: &mut hear,
        };
        let (used, outcome) = match &mut self.end {
            End::Accepted(end) => process_records(end, records, sinks, output),
            End::Dialled(end) => process_records(end, records, sinks, output),
        };
        if outcome.is_err() {
            self.queue_alert();
        }
        self.has_ended |= matches!(outcome, Ok((Received::End, _)));
        (used, outcome.map(|(_, made)| made))
    }

    /// Marks the session as failed and queues the alert for the peer.
    fn queue_alert(&mut self) {
        self.has_failed = true;
        while self.state().wants_write() {
            let is_told = match &mut self.end {
                End::Accepted(end) => take_answer(end, &mut self.unsent),
                End::Dialled(end) => take_answer(end, &mut self.unsent),
            };
            if !is_told {
                return;
            }
        }
    }

    /// Advances the handshake and returns whether it is complete. The caller must send [`Session::take_outgoing`]
    /// before receiving more, and also after an error.
    ///
    /// # Errors
    /// Fails if the handshake fails.
    pub fn greet(&mut self, received: &[u8]) -> Result<bool, Error> {
        self.receive(received)?;
        Ok(!self.state().is_handshaking())
    }

    /// Removes and returns the records queued for the peer.
    pub fn answers(&mut self) -> Vec<u8> {
        mem::take(&mut self.unsent)
    }

    /// Processes records that were received outside [`Session::read`].
    ///
    /// # Errors
    /// Fails if a record is invalid.
    pub fn receive(&mut self, received: &[u8]) -> Result<(), Error> {
        let mut records = mem::take(&mut self.records);
        records.extend_from_slice(received);
        let (used, outcome) = self.process_records(&mut records, &mut |_| 0, Output::Nothing);
        records.drain(..used);
        self.records = records;
        outcome.map(|_| ())
    }

    /// Removes and returns the buffered plaintext.
    pub fn heard(&mut self) -> Vec<u8> {
        mem::take(&mut self.heard)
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
        if !self.heard.is_empty() {
            let taken = take(&self.heard);
            match taken == self.heard.len() {
                true => self.heard = Vec::new(),
                false => drop(self.heard.drain(..taken)),
            }
            return Poll::Ready(Ok(taken));
        }
        let mut incoming = INCOMING.take();
        let outcome = self.read_by(&mut incoming, &mut take, &mut receive);
        if incoming.capacity() <= 8 * AT_ONCE {
            incoming.clear();
            INCOMING.set(incoming);
        }
        outcome
    }

    fn read_by(
        &mut self,
        incoming: &mut Vec<u8>,
        take: &mut dyn FnMut(&[u8]) -> usize,
        receive: &mut dyn FnMut(&mut Vec<u8>) -> Poll<io::Result<usize>>,
    ) -> Poll<io::Result<usize>> {
        while !self.has_ended {
            incoming.clear();
            incoming.extend_from_slice(&self.records);
            if ready!(receive(incoming))? == 0 {
                break;
            }
            let mut taken = 0;
            let mut count = |bytes: &[u8]| {
                let some = take(bytes);
                taken += some;
                some
            };
            let (used, outcome) = self.process_records(incoming, &mut count, Output::Nothing);
            if used < incoming.len() {
                self.records.clear();
                self.records.extend_from_slice(&incoming[used..]);
            } else if self.records.capacity() > 0 {
                self.records = Vec::new();
            }
            outcome.map_err(|error| io::Error::new(ErrorKind::InvalidData, error))?;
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
        if self.promised > 0 {
            let count = self.promised.min(bytes.len());
            self.promised -= count;
            return Ok(count);
        }
        let bytes = &bytes[..bytes.len().min(AT_ONCE)];
        if bytes.is_empty() {
            return Ok(0);
        }
        let mut room = OUTGOING.take();
        room.resize(AT_ONCE + GROWTH, 0);
        let outcome = self.seal_and_send(bytes, &mut room, &mut send);
        OUTGOING.set(room);
        outcome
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
        let mut gathered = GATHERED.take();
        gathered.clear();
        for part in parts {
            let room = AT_ONCE - gathered.len();
            gathered.extend_from_slice(&part[..part.len().min(room)]);
        }
        let outcome = self.write(&gathered, send);
        GATHERED.set(gathered);
        outcome
    }

    fn seal_and_send(
        &mut self,
        bytes: &[u8],
        room: &mut [u8],
        send: &mut dyn FnMut(&[u8]) -> io::Result<usize>,
    ) -> io::Result<usize> {
        let made = self.seal(|room| Output::Bytes(bytes, room), room)?;
        let mut sent = 0;
        // Queued protocol records must be sent first.
        if self.unsent.is_empty() {
            sent = match send(&room[..made]) {
                Err(error) if error.kind() == ErrorKind::WouldBlock => 0,
                outcome => outcome?,
            };
            if sent == made {
                return Ok(bytes.len());
            }
        }
        self.unsent.extend_from_slice(&room[sent..made]);
        self.promised = bytes.len();
        self.flush(send)?;
        Ok(mem::take(&mut self.promised))
    }

    fn seal<'a>(
        &mut self,
        output: impl FnOnce(&'a mut [u8]) -> Output<'a>,
        room: &'a mut [u8],
    ) -> io::Result<usize> {
        let mut records = mem::take(&mut self.records);
        let (used, outcome) = self.process_records(&mut records, &mut |_| 0, output(room));
        records.drain(..used);
        self.records = records;
        outcome.map_err(|error| io::Error::new(ErrorKind::BrokenPipe, error))
    }

    /// Returns whether protocol records need a [`Session::flush`]. False while a write is pending, because its retry
    /// sends them.
    #[inline]
    pub fn has_answers(&self) -> bool {
        !self.unsent.is_empty() && self.promised == 0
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
        let is_over = self.has_failed || self.state().is_handshaking();
        if self.flush(&mut send).is_err() || is_over {
            return;
        }
        let mut room = [0; 256];
        if let Ok(made) = self.seal(Output::CloseNotify, &mut room) {
            // Best effort: the peer sees the connection close anyway.
            let _ = self.flush(&mut send).and_then(|()| send(&room[..made]));
        }
    }
}
