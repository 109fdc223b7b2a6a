//! Serves one client of the Sentinel port. Requests run one at a time, and reading pauses while the client does not
//! read its replies.

use std::cell::RefCell;
use std::io::{self, ErrorKind};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use almandine_catalog::params::OutputLimit;
use almandine_engine::clients::{Client, Identity};
use almandine_engine::process::moment::now_ms;
use almandine_engine::sentinel::{Port, PortClient};
use almandine_engine::shard::Requests;
use almandine_engine::stats::bump;
use almandine_protocol::{Batch, Limits, Parser, Reply, Version};
use tokio::io::{AsyncReadExt, AsyncWriteExt, Interest};

use tokio::time::timeout;
use tracing::debug;

use super::mail::{Mail, Slot};
use crate::actors::stream::Stream;

/// Unsent reply bytes at which reading pauses.
const UNREAD: usize = 64 * 1024;
/// The read size, and the maximum size of an incomplete request.
const READ: usize = 16 * 1024;
const UNFINISHED: usize = 1 << 20;
/// Request limits. The longest arguments on this port are channel names.
const BOUNDS: Limits = Limits {
    bulk: 64 * 1024,
    arguments: 1024,
    line: 64 * 1024,
    // AUTH changes the limits for the next request.
    batch: 1,
    is_unauthenticated: false,
};
/// How long a client may take to read the last reply.
const FAREWELL: Duration = Duration::from_secs(1);

/// A Sentinel client. Dropping it unregisters the client and its subscriptions.
pub(super) struct Connection {
    stream: Stream,
    port: Rc<RefCell<Port>>,
    visitor: PortClient,
    mail: Arc<Mail>,
    parser: Parser,
    /// Input that has not been executed yet.
    unread: Vec<u8>,
    /// Output that has not been sent yet.
    unsent: Vec<u8>,
}

impl Connection {
    pub(super) fn new(stream: Stream, port: Rc<RefCell<Port>>, identity: Identity) -> Self {
        let mail = Arc::new(Mail::default());
        let client = Client::new(identity, Some(Box::new(Slot(mail.clone()))));
        let visitor = port.borrow().admit(Arc::new(client));
        Connection {
            stream,
            port,
            visitor,
            mail,
            parser: Parser::default(),
            unread: Vec::new(),
            unsent: Vec::new(),
        }
    }

    /// Serves the client until the connection closes.
    pub(super) async fn serve(mut self) {
        let client = self.visitor.client().clone();
        match self.converse().await {
            // The client may have disconnected already.
            Ok(()) => drop(timeout(FAREWELL, self.part()).await),
            Err(error) => {
                debug!(client = client.id, %error, "a connection to the Sentinel port has ended")
            }
        }
    }

    /// Sends the remaining output and drains the input. Closing with unread input could discard the last reply.
    async fn part(&mut self) -> io::Result<()> {
        self.stream.write_all(&self.unsent).await?;
        self.stream.shutdown().await?;
        let mut unwanted = [0; 4096];
        while self.stream.read(&mut unwanted).await? > 0 {}
        Ok(())
    }

    async fn converse(&mut self) -> io::Result<()> {
        // A request may have arrived with the end of the TLS handshake.
        if !self.read()? {
            return Ok(());
        }
        loop {
            self.show();
            let has_room = self.unsent.len() < UNREAD;
            let has_output = !self.unsent.is_empty();
            let interest = match (has_room, has_output) {
                (true, true) => Interest::READABLE | Interest::WRITABLE,
                (true, false) => Interest::READABLE,
                (false, _) => Interest::WRITABLE,
            };
            tokio::select! {
                letters = self.mail.receive() => match letters {
                    Some(letters) => self.unsent.extend_from_slice(&letters),
                    None => return Err(ErrorKind::ConnectionAborted.into()),
                },
                ready = self.stream.ready_for(interest) => {
                    let ready = ready?;
                    if has_output && ready.is_writable() {
                        self.write()?;
                    }
                    if has_room && ready.is_readable() && !self.read()? {
                        return Ok(());
                    }
                }
            }
            let OutputLimit { hard, .. } = self.output_limit();
            if hard > 0 && self.unsent.len() as u64 > hard {
                self.traffic(|cell| cell.output_too_long());
                return Err(io::Error::other("it does not read what it is sent"));
            }
        }
    }

    /// Reads and runs requests. Returns `false` if the connection should close once its output is sent.
    fn read(&mut self) -> io::Result<bool> {
        let start = self.unread.len();
        self.unread.reserve(READ);
        let count = match self.stream.try_read(&mut self.unread) {
            Ok(0) => return Ok(false),
            Ok(count) => count,
            Err(error) if error.kind() == ErrorKind::WouldBlock => return Ok(true),
            Err(error) => return Err(error),
        };
        debug_assert_eq!(self.unread.len(), start + count);
        let client = self.visitor.client();
        client.active_ms.store(now_ms(), Ordering::Relaxed);
        bump(&client.bytes_in, count as u64);
        self.traffic(|cell| cell.read(count as u64));
        let goes_on = self.run();
        if self.unread.len() > UNFINISHED {
            self.traffic(|cell| cell.query_too_long());
            return Err(io::Error::other("its request is too long"));
        }
        if self.unread.is_empty() {
            self.unread = Vec::new();
        }
        Ok(goes_on)
    }

    /// Runs all complete requests. Returns `false` if the connection should close.
    fn run(&mut self) -> bool {
        let (mut batch, mut used, mut goes_on) = (Batch::default(), 0, true);
        while goes_on {
            let bounds = match self.visitor.is_authenticated() {
                true => BOUNDS,
                false => BOUNDS.unauthenticated(),
            };
            let rest = &self.unread[used..];
            let parsed = self.parser.parse(rest, &bounds, &mut batch);
            if !batch.requests.is_empty() {
                let requests = Requests {
                    buffer: rest,
                    batch: &batch,
                };
                goes_on = self
                    .port
                    .borrow_mut()
                    .run(requests, &mut self.visitor, &mut self.unsent);
            }
            match parsed {
                Ok(0) => break,
                Ok(count) => used += count,
                Err(error) => {
                    Reply::new(&mut self.unsent, Version::Resp2).error(&error.text());
                    self.traffic(|cell| cell.protocol_error());
                    goes_on = false;
                }
            }
        }
        self.unread.drain(..used);
        deliver(&self.port);
        goes_on
    }

    fn write(&mut self) -> io::Result<()> {
        match self.stream.try_write(&self.unsent) {
            Ok(count) => {
                self.unsent.drain(..count);
                bump(&self.visitor.client().bytes_out, count as u64);
                self.traffic(|cell| cell.wrote(count as u64));
                Ok(())
            }
            Err(error) if error.kind() == ErrorKind::WouldBlock => Ok(()),
            Err(error) => Err(error),
        }
    }

    /// Publishes the buffer sizes for CLIENT LIST and the output limits.
    fn show(&self) {
        let client = self.visitor.client();
        let show = |size: &std::sync::atomic::AtomicU64, bytes: usize| {
            size.store(bytes as u64, Ordering::Relaxed);
        };
        show(&client.query_buffer, self.unread.len());
        show(&client.output_buffer, self.unsent.len());
        show(&client.buffer_memory, self.unread.len() + self.unsent.len());
    }

    fn output_limit(&self) -> OutputLimit {
        let is_subscribed = self.visitor.client().profile().is_subscribed();
        self.port
            .borrow()
            .node()
            .params()
            .output_limit(is_subscribed)
    }

    fn traffic(&self, count: impl FnOnce(&almandine_engine::stats::traffic::Cell)) {
        count(self.port.borrow().node().traffic.of(0));
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        self.port.borrow_mut().forget(&self.visitor);
    }
}

/// Delivers the port's pending messages to their clients.
pub(super) fn deliver(port: &Rc<RefCell<Port>>) {
    let parcels = port.borrow_mut().take_parcels();
    for parcel in parcels {
        parcel.client.deliver(parcel.bytes, parcel.next, None);
    }
}
