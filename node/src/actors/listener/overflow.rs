//! Admits members and operator tools when clients have used up `maxclients`.
//!
//! A connection beyond the limit waits for its first request. If that is [`CLAIM`], it gets a reserved slot; otherwise it
//! is refused. While all waiting places are taken, new connections stay in the kernel's queue, so a client that
//! reconnects in a loop cannot get ahead of a member.

use std::cell::RefCell;
use std::io;
use std::sync::{Arc, Weak};
use std::time::Duration;

use almandine_engine::clients::{Client, Clients, Peer};
use almandine_engine::process::open_files::{RESERVED_CONNECTIONS, WAITING_CONNECTIONS};
use almandine_resources::moment::now_ms;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::timeout;

use super::Acceptor;
use super::timeouts::is_idle_for;
use crate::actors::stream::Stream;

/// The request that claims a reserved slot. Its sender waits for the reply.
pub(in crate::actors) const CLAIM: &[u8] = b"*2\r\n$6\r\nCLIENT\r\n$7\r\nRESERVE\r\n";
pub(in crate::actors) const FULL: &str = "-ERR max number of clients reached\r\n";

/// How long a connection may wait.
pub(super) const WAIT_MAX: Duration = Duration::from_secs(1);
/// How long it may wait while all places are taken.
const WAIT_MIN: Duration = Duration::from_millis(100);
/// A client that has been idle for this long loses its slot to a new claim.
const IDLE_SECONDS: u64 = 10;

/// All listening sockets share the places, because the descriptors belong to the process.
static PLACES: Semaphore = Semaphore::const_new(WAITING_CONNECTIONS);

/// Waits for a free waiting place.
pub(super) async fn take_place() -> SemaphorePermit<'static> {
    PLACES
        .acquire()
        .await
        .expect("the semaphore is never closed")
}

/// Runs `step` for as long as a connection may wait.
pub(super) async fn wait_for<T>(step: impl Future<Output = io::Result<T>>) -> Option<T> {
    let mut step = std::pin::pin!(step);
    for _ in 0..WAIT_MAX.as_millis() / WAIT_MIN.as_millis() {
        match timeout(WAIT_MIN, &mut step).await {
            Ok(outcome) => return outcome.ok(),
            Err(_) if PLACES.available_permits() == 0 => break,
            Err(_) => {}
        }
    }
    None
}

async fn reads_claim(stream: &mut Stream) -> io::Result<bool> {
    // Unread bytes would make the close a reset, which can destroy the error reply.
    let mut request = Vec::with_capacity(4096);
    while request.len() < CLAIM.len() && CLAIM.starts_with(&request) {
        if stream.read_buf(&mut request).await? == 0 {
            break;
        }
    }
    Ok(request == CLAIM)
}

/// The clients that have a reserved slot. They are counted separately, because `maxclients` may have been lowered below
/// the number of clients.
#[derive(Debug, Default)]
pub(super) struct Slots(RefCell<Vec<(u64, Weak<u64>)>>);

/// The ID of a client with a reserved slot. It holds the slot until the client is in the client list.
pub(super) type Grant = Arc<u64>;

impl Slots {
    /// Grants a slot, if one is free or its holder has long been idle.
    fn take(&self, clients: &Clients) -> Option<Grant> {
        let mut holders = self.0.borrow_mut();
        // A replication link needs no slot.
        let is_client = |id| {
            clients
                .get(id)
                .is_some_and(|it| it.profile().peer == Peer::Client)
        };
        holders.retain(|(id, grant)| grant.strong_count() > 0 || is_client(*id));
        if holders.len() >= RESERVED_CONNECTIONS {
            let is_idle = |it: &Arc<Client>| is_idle_for(it, IDLE_SECONDS, now_ms());
            let idle = holders
                .iter()
                .find_map(|(id, _)| clients.get(*id).filter(is_idle))?;
            idle.kill();
            holders.retain(|(id, _)| *id != idle.id);
        }
        let grant = Grant::new(clients.next_id());
        holders.push((*grant, Arc::downgrade(&grant)));
        Some(grant)
    }
}

impl Acceptor {
    /// Answers the first request of a connection beyond `maxclients`.
    pub(super) async fn grant_slot(&self, stream: &mut Stream) -> Option<Grant> {
        let grant = match wait_for(reads_claim(stream)).await {
            Some(true) if self.port == super::Port::Endpoint => None,
            Some(true) => self.slots.take(&self.node.clients),
            _ => None,
        };
        if grant.is_none() {
            self.node.traffic.listeners.refuse();
        }
        let reply = if grant.is_some() { "+OK\r\n" } else { FULL };
        wait_for(stream.write_all(reply.as_bytes()))
            .await
            .and(grant)
    }
}
