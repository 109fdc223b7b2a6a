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
use almandine_engine::execution::Requests;
use almandine_engine::stats::bump;
use almandine_protocol::{Batch, Limits, Parser, Reply, Version};
use almandine_resources::moment::now_ms;
use almandine_sentinel::{Port, PortClient};
use tokio::io::{AsyncReadExt, AsyncWriteExt, Interest};
use tokio::time::timeout;
use tracing::debug;

use super::inbox::{Inbox, InboxSender};
use crate::actors::stream::Stream;

/// Unsent reply bytes at which reading pauses.
const UNSENT_MAX: usize = 64 * 1024;
/// The read size, and the maximum size of an incomplete request.
const READ_SIZE: usize = 16 * 1024;
const QUERY_MAX: usize = 1 << 20;
/// Request limits. The longest arguments on this port are channel names.
const LIMITS: Limits = Limits {
    bulk: 64 * 1024,
    arguments: 1024,
    line: 64 * 1024,
    // Parse one request at a time, because AUTH changes the limits for the next one.
    batch: 1,
    is_unauthenticated: false,
};
/// How long a client may take to read the last reply.
const LINGER_TIMEOUT: Duration = Duration::from_secs(1);

/// A Sentinel client. Dropping it unregisters the client and its subscriptions.
pub(super) struct Connection {
    stream: Stream,
    port: Rc<RefCell<Port>>,
    session: PortClient,
    inbox: Arc<Inbox>,
    parser: Parser,
    /// Input that has not been executed yet.
    unread: Vec<u8>,
    /// Output that has not been sent yet.
    unsent: Vec<u8>,
}

impl Connection {
    pub(super) fn new(stream: Stream, port: Rc<RefCell<Port>>, identity: Identity) -> Self {
        let inbox = Arc::new(Inbox::default());
        let client = Client::new(identity, Some(Box::new(InboxSender(inbox.clone()))));
        let session = port.borrow().add_client(Arc::new(client));
        Connection {
            stream,
            port,
            session,
            inbox,
            parser: Parser::default(),
            unread: Vec::new(),
            unsent: Vec::new(),
        }
    }

    /// Serves the client until the connection closes.
    pub(super) async fn serve(mut self) {
        let client = self.session.client().clone();
        match self.serve_requests().await {
            // The client may have disconnected already.
            Ok(()) => drop(timeout(LINGER_TIMEOUT, self.close()).await),
            Err(error) => {
                debug!(client = client.id, %error, "Sentinel connection closed")
            }
        }
    }

    /// Sends the remaining output and drains the input. Closing with unread input could discard the last reply.
    async fn close(&mut self) -> io::Result<()> {
        self.stream.write_all(&self.unsent).await?;
        self.stream.shutdown().await?;
        let mut discarded = [0; 4096];
        while self.stream.read(&mut discarded).await? > 0 {}
        Ok(())
    }

    async fn serve_requests(&mut self) -> io::Result<()> {
        // A request may have arrived with the end of the TLS handshake.
        if !self.read()? {
            return Ok(());
        }
        loop {
            self.publish_sizes();
            let can_read = self.unsent.len() < UNSENT_MAX;
            let has_output = !self.unsent.is_empty();
            let interest = match (can_read, has_output) {
                (true, true) => Interest::READABLE | Interest::WRITABLE,
                (true, false) => Interest::READABLE,
                (false, _) => Interest::WRITABLE,
            };
            tokio::select! {
                messages = self.inbox.receive() => match messages {
                    Some(messages) => self.unsent.extend_from_slice(&messages),
                    None => return Err(ErrorKind::ConnectionAborted.into()),
                },
                ready = self.stream.ready_for(interest) => {
                    let ready = ready?;
                    if has_output && ready.is_writable() {
                        self.write()?;
                    }
                    if can_read && ready.is_readable() && !self.read()? {
                        return Ok(());
                    }
                }
            }
            let OutputLimit { hard, .. } = self.output_limit();
            if hard > 0 && self.unsent.len() as u64 > hard {
                self.traffic(|counters| counters.output_too_long());
                return Err(io::Error::other("output buffer limit exceeded"));
            }
        }
    }

    /// Reads and runs requests. Returns `false` if the connection should close once its output is sent.
    fn read(&mut self) -> io::Result<bool> {
        let start = self.unread.len();
        self.unread.reserve(READ_SIZE);
        let count = match self.stream.try_read(&mut self.unread) {
            Ok(0) => return Ok(false),
            Ok(count) => count,
            Err(error) if error.kind() == ErrorKind::WouldBlock => return Ok(true),
            Err(error) => return Err(error),
        };
        debug_assert_eq!(self.unread.len(), start + count);
        let client = self.session.client();
        client.active_ms.store(now_ms(), Ordering::Relaxed);
        bump(&client.bytes_in, count as u64);
        self.traffic(|counters| counters.read(count as u64));
        let keep_open = self.run();
        if self.unread.len() > QUERY_MAX {
            self.traffic(|counters| counters.query_too_long());
            return Err(io::Error::other("query buffer limit exceeded"));
        }
        if self.unread.is_empty() {
            self.unread = Vec::new();
        }
        Ok(keep_open)
    }

    /// Runs all complete requests. Returns `false` if the connection should close.
    fn run(&mut self) -> bool {
        let (mut batch, mut used, mut keep_open) = (Batch::default(), 0, true);
        while keep_open {
            let limits = match self.session.is_authenticated() {
                true => LIMITS,
                false => LIMITS.unauthenticated(),
            };
            let rest = &self.unread[used..];
            let parsed = self.parser.parse(rest, &limits, &mut batch);
            if !batch.requests.is_empty() {
                let requests = Requests {
                    buffer: rest,
                    batch: &batch,
                };
                keep_open =
                    self.port
                        .borrow_mut()
                        .run(requests, &mut self.session, &mut self.unsent);
            }
            match parsed {
                Ok(0) => break,
                Ok(count) => used += count,
                Err(error) => {
                    Reply::new(&mut self.unsent, Version::Resp2).error(&error.text());
                    self.traffic(|counters| counters.protocol_error());
                    keep_open = false;
                }
            }
        }
        self.unread.drain(..used);
        deliver(&self.port);
        keep_open
    }

    fn write(&mut self) -> io::Result<()> {
        match self.stream.try_write(&self.unsent) {
            Ok(count) => {
                self.unsent.drain(..count);
                bump(&self.session.client().bytes_out, count as u64);
                self.traffic(|counters| counters.wrote(count as u64));
                Ok(())
            }
            Err(error) if error.kind() == ErrorKind::WouldBlock => Ok(()),
            Err(error) => Err(error),
        }
    }

    /// Publishes the buffer sizes for CLIENT LIST and the output limits.
    fn publish_sizes(&self) {
        let client = self.session.client();
        let store = |size: &std::sync::atomic::AtomicU64, bytes: usize| {
            size.store(bytes as u64, Ordering::Relaxed);
        };
        store(&client.query_buffer, self.unread.len());
        store(&client.output_buffer, self.unsent.len());
        store(&client.buffer_memory, self.unread.len() + self.unsent.len());
    }

    fn output_limit(&self) -> OutputLimit {
        let is_subscribed = self.session.client().profile().is_subscribed();
        self.port
            .borrow()
            .node()
            .params()
            .output_limit(is_subscribed)
    }

    fn traffic(&self, count: impl FnOnce(&almandine_engine::stats::traffic::ThreadCounters)) {
        count(self.port.borrow().node().traffic.for_worker(0));
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        self.port.borrow_mut().remove_client(&self.session);
    }
}

/// Delivers the port's pending messages to their clients.
pub(super) fn deliver(port: &Rc<RefCell<Port>>) {
    let deliveries = port.borrow_mut().take_deliveries();
    for delivery in deliveries {
        // `None`: there is no write that must be durable before the message is sent.
        delivery.client.deliver(delivery.bytes, delivery.next, None);
    }
}
