//! Out-of-band output: push messages and replies to blocked commands.

use std::sync::Arc;

use crate::cluster::publish_queue::Publish;
use foldhash::HashMap;

use super::Monitors;
use crate::clients::{AfterDelivery, Client, Payload};

/// Ordered out-of-band output for other clients and for the current one.
#[derive(Debug, Default)]
pub struct Outgoing {
    deliveries: Vec<Delivery>,
    /// For each client, the index of the delivery to which further messages are appended.
    open: HashMap<u64, usize>,
    /// Bytes allocated for the messages in `deliveries`.
    memory: usize,
    /// The client whose batch is running.
    current_client: Option<u64>,
    /// Messages for the current client, sent after the reply to the request that caused them.
    current_messages: Vec<u8>,
    /// Clients in MONITOR mode.
    pub(crate) monitors: Monitors,
    /// Messages for the subscribers of other nodes.
    broadcasts: Vec<Publish>,
}

/// Bytes to send to one client.
#[derive(Debug)]
pub struct Delivery {
    pub client: Arc<Client>,
    /// Encoded in the client's RESP version.
    pub bytes: Payload,
    /// What the connection does after sending the bytes.
    pub next: AfterDelivery,
    /// Whether the bytes can reveal data. With `ack-mode durable`, a primary holds such bytes until the preceding
    /// writes are acknowledged by its replicas.
    pub reveals_data: bool,
}

impl Outgoing {
    /// Sets the client whose batch is running.
    pub(crate) fn set_current_client(&mut self, client: Option<u64>) {
        debug_assert!(
            self.current_messages.is_empty(),
            "the previous client has undelivered messages"
        );
        self.current_client = client;
    }

    /// Returns the client whose batch is running.
    #[inline]
    pub fn current_client(&self) -> Option<u64> {
        self.current_client
    }

    /// Returns the message buffer of the current client.
    #[inline]
    pub fn current_messages(&mut self) -> &mut Vec<u8> {
        &mut self.current_messages
    }

    /// Queues a message for `client`.
    pub fn push(&mut self, client: &Arc<Client>, bytes: &[u8]) {
        if self.current_client == Some(client.id) {
            self.current_messages.extend_from_slice(bytes);
            return;
        }
        if let Some(&index) = self.open.get(&client.id)
            && let Payload::Owned(open) = &mut self.deliveries[index].bytes
        {
            let before = open.capacity();
            open.extend_from_slice(bytes);
            self.memory += open.capacity() - before;
            return;
        }
        self.start_delivery(client, Payload::Owned(bytes.to_vec()));
    }

    /// Queues a message whose payload may be shared with other clients.
    pub(crate) fn share(&mut self, client: &Arc<Client>, message: &Payload) {
        match message {
            Payload::Shared(_) if self.current_client != Some(client.id) => {
                self.start_delivery(client, message.clone())
            }
            _ => self.push(client, message),
        }
    }

    fn start_delivery(&mut self, client: &Arc<Client>, bytes: Payload) {
        self.memory += size_of::<Delivery>() + bytes.owned_memory();
        self.open.insert(client.id, self.deliveries.len());
        self.deliveries.push(Delivery {
            client: client.clone(),
            bytes,
            next: AfterDelivery::Nothing,
            reveals_data: true,
        });
    }

    /// Queues the reply to a blocked command.
    pub fn unblock(&mut self, client: &Arc<Client>, bytes: Vec<u8>, reveals_data: bool) {
        self.open.remove(&client.id);
        self.deliveries.push(Delivery {
            client: client.clone(),
            bytes: Payload::Owned(bytes),
            next: AfterDelivery::Resume,
            reveals_data,
        });
    }

    /// Queues the reply to a blocked command and closes the connection after it.
    pub fn unblock_and_close(&mut self, client: &Arc<Client>, bytes: Vec<u8>) {
        self.open.remove(&client.id);
        self.deliveries.push(Delivery {
            client: client.clone(),
            bytes: Payload::Owned(bytes),
            next: AfterDelivery::Close,
            reveals_data: false,
        });
    }

    /// Takes all queued deliveries.
    #[inline]
    pub fn take(&mut self) -> Vec<Delivery> {
        self.memory = 0;
        self.open.clear();
        std::mem::take(&mut self.deliveries)
    }

    /// Returns the bytes allocated for messages that have not been handed to their connections yet.
    pub fn memory(&self) -> usize {
        self.memory
    }

    /// Takes the replies to blocked commands and leaves the messages.
    pub(crate) fn take_replies(&mut self) -> Vec<Delivery> {
        let is_reply = |delivery: &mut Delivery| delivery.next != AfterDelivery::Nothing;
        self.open.clear();
        self.deliveries.extract_if(.., is_reply).collect()
    }

    /// Queues a message for the subscribers of other nodes.
    pub(crate) fn broadcast(&mut self, publish: Publish) {
        self.broadcasts.push(publish);
    }

    /// Takes the queued messages for other nodes.
    #[inline]
    pub(crate) fn take_broadcasts(&mut self) -> Vec<Publish> {
        std::mem::take(&mut self.broadcasts)
    }

    #[inline]
    pub fn is_empty(&self) -> bool {
        self.deliveries.is_empty()
    }
}
