//! Reads another node's messages no faster than the command thread delivers them, and acknowledges them.

use std::cell::Cell;
use std::convert::Infallible;
use std::io;
use std::time::Duration;

use almandine_cluster::view::Direction;

use super::messages::Published;
use super::{Links, records};
use crate::actors::bus::channel::{Channel, Incoming, Reader, Writer};

/// The interval between acknowledgements, which double as keepalives.
const ACK_INTERVAL: Duration = Duration::from_millis(500);
/// Lower bound for the message size limit, because the sender may use the default `proto-max-bulk-len` even if this
/// node's is lower.
const LENGTH_LIMIT_FLOOR: u64 = 512 << 20;
/// The buffer shrinks to this after a large message.
const BUFFER_MAX: usize = 1 << 20;

pub(super) async fn run(incoming: Incoming, links: &Links) -> io::Result<Infallible> {
    let Channel { reader, writer, .. } = incoming.open()?;
    let delivered = Cell::new(0);
    tokio::select! {
        result = deliver(reader, links, &delivered) => result,
        result = acknowledge(writer, &delivered) => result,
    }
}

async fn deliver(
    mut reader: Reader,
    links: &Links,
    delivered: &Cell<u64>,
) -> io::Result<Infallible> {
    let mut unread = Vec::new();
    loop {
        unread.extend_from_slice(&reader.read().await?);
        let length_max = LENGTH_LIMIT_FLOOR.max(links.node.params().proto_max_bulk_len);
        let (messages, used) = records::decode(&unread, length_max)?;
        if messages.is_empty() {
            continue;
        }
        unread.drain(..used);
        unread.shrink_to(BUFFER_MAX);
        let count = messages.len() as u64;
        links.count_traffic(Direction::From, count);
        if let Some(command_thread) = links.command_thread.get() {
            command_thread
                .send(Published(messages))
                .await
                .map_err(io::Error::other)?;
        }
        delivered.set(delivered.get() + count);
    }
}

async fn acknowledge(mut writer: Writer, delivered: &Cell<u64>) -> io::Result<Infallible> {
    loop {
        tokio::time::sleep(ACK_INTERVAL).await;
        writer.write(delivered.get().to_be_bytes().to_vec()).await?;
    }
}
