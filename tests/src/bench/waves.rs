//! A load generator that decodes and checks every reply, for workloads whose replies vary or determine the next request.
//!
//! In a *wave*, every connection sends a batch before any reply is read. The server therefore stays busy although
//! decoding is slow, and it is idle when its CPU time is read.

use super::Failure;
use crate::resp::{Client, Value, encode_request};

/// Pipelined commands for one connection.
#[derive(Default)]
pub(super) struct Batch {
    bytes: Vec<u8>,
    commands: usize,
}

impl Batch {
    pub(super) fn of<A: AsRef<[u8]>>(args: &[A]) -> Batch {
        let mut batch = Batch::default();
        batch.push(args);
        batch
    }

    pub(super) fn push<A: AsRef<[u8]>>(&mut self, args: &[A]) {
        encode_request(args, &mut self.bytes);
        self.commands += 1;
    }

    /// Returns the encoded size in bytes.
    pub(super) fn size(&self) -> usize {
        self.bytes.len()
    }
}

/// Sends one batch on each connection, and returns the replies of each.
pub(super) fn wave(clients: &mut [Client], batches: &[Batch]) -> Result<Vec<Vec<Value>>, Failure> {
    for (client, batch) in clients.iter_mut().zip(batches) {
        client.send_raw(&batch.bytes)?;
    }
    let sent = clients.iter_mut().zip(batches);
    sent.map(|(client, batch)| (0..batch.commands).map(|_| receive(client)).collect())
        .collect()
}

/// Runs one command. Fails if its reply contains an error.
pub(super) fn call<A: AsRef<[u8]>>(client: &mut Client, args: &[A]) -> Result<Value, Failure> {
    client.send(args)?;
    receive(client)
}

/// Returns the next reply. Fails if it contains an error.
pub(super) fn receive(client: &mut Client) -> Result<Value, Failure> {
    let reply = client.receive()?;
    match find_error(&reply) {
        Some(text) => Err(String::from_utf8_lossy(text).into()),
        None => Ok(reply),
    }
}

fn find_error(reply: &Value) -> Option<&[u8]> {
    match reply {
        Value::Error(text) => Some(text),
        Value::Array(elements) => elements.iter().find_map(find_error),
        _ => None,
    }
}
