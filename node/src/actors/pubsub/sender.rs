//! Sends the messages of one queue, and notices when the node is dead or stalled.

use std::cell::Cell;
use std::io;
use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

use tokio::time::{sleep, timeout};

use super::queue::Queue;
use crate::actors::bus::channel::{Reader, Service, Writer};

/// The maximum frame size in bytes.
const FRAME_MAX: usize = 256 << 10;
/// How long a node that takes no data may hold up publishers, unless `cluster-node-timeout` is longer.
const STALL_TIMEOUT: Duration = Duration::from_secs(5);
/// Pause after a failed connection.
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// Message counts for the current connection.
#[derive(Default)]
struct Counts {
    sent: Cell<u64>,
    acknowledged: Cell<u64>,
}

/// Runs until the queue has been empty for a while.
pub(super) async fn run(queue: Rc<Queue>) {
    while queue.wait().await {
        let counts = Counts::default();
        if let Err(error) = connect_and_send(&queue, &counts).await {
            queue.fail(
                counts.sent.get().saturating_sub(counts.acknowledged.get()),
                &error,
            );
            sleep(RETRY_DELAY).await;
        }
    }
}

fn stall_timeout(queue: &Queue) -> Duration {
    STALL_TIMEOUT.max(Duration::from_millis(
        queue.links.node.params().cluster_node_timeout.max_ms(),
    ))
}

async fn connect_and_send(queue: &Queue, counts: &Counts) -> io::Result<()> {
    let target = queue.target().ok_or(io::ErrorKind::AddrNotAvailable)?;
    let channel = queue.links.bus.dial(Service::PubSub, target).await?;
    tokio::select! {
        result = read_acknowledgements(channel.reader, queue, counts) => result,
        result = send(channel.writer, queue, counts) => result,
    }
}

async fn read_acknowledgements(
    mut reader: Reader,
    queue: &Queue,
    counts: &Counts,
) -> io::Result<()> {
    loop {
        let body = timeout(stall_timeout(queue), reader.read()).await??;
        let count = (*body).try_into().map_err(|_| io::ErrorKind::InvalidData)?;
        counts.acknowledged.set(u64::from_be_bytes(count));
    }
}

async fn send(mut writer: Writer, queue: &Queue, counts: &Counts) -> io::Result<()> {
    while queue.wait().await || counts.acknowledged < counts.sent {
        let mut frame = Vec::new();
        while let Some((records, count)) = queue.pop() {
            counts.sent.set(counts.sent.get() + count);
            for part in records.chunks(FRAME_MAX) {
                if frame.len() + part.len() > FRAME_MAX {
                    write(&mut writer, std::mem::take(&mut frame), queue).await?;
                }
                frame.extend_from_slice(part);
            }
        }
        write(&mut writer, frame, queue).await?;
    }
    Ok(())
}

/// Writes a frame. If the node stalls, the connection is kept, but publishers stop waiting for it.
async fn write(writer: &mut Writer, frame: Vec<u8>, queue: &Queue) -> io::Result<()> {
    let mut writing = pin!(writer.write(frame));
    loop {
        match timeout(stall_timeout(queue), &mut writing).await {
            Ok(written) => break written?,
            // The queues of all peers together have reached the size at which publishers wait, so drop this one's
            // messages.
            Err(_) if queue.links.cluster().publish_queue.is_full() => {
                queue.fail(0, &"it has stopped reading")
            }
            Err(_) => {}
        }
    }
    queue.record_progress();
    // The connections to other nodes share this thread.
    tokio::task::yield_now().await;
    Ok(())
}
