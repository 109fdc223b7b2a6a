//! Sends pub/sub messages to a node that runs commit `24e64f3` or older, which accepts them only on the cluster bus
//! link that carries heartbeats. They are rate-limited so that they do not delay heartbeats.

use std::io;
use std::time::{Duration, Instant};

use almandine_cluster::frame::{Body, Frame, VERSION};
use tokio::time::sleep;

use super::queue::Queue;
use super::records;
use crate::actors::bus::channel::PostToEarlierRelease;
use crate::actors::bus::codec::{BODY_MAX, Kind};
use crate::actors::bus::messages::{DialOnce, Payload};

/// Each message adds a delay of `PER_MESSAGE` plus `PER_BYTE` for each byte, and the sender sleeps once the sum reaches
/// [`BURST`]. That allows at most 5,000 messages or 10 MB a second.
const PER_MESSAGE: Duration = Duration::from_micros(200);
const PER_BYTE: Duration = Duration::from_nanos(100);
const BURST: Duration = Duration::from_millis(5);
/// How long the link may take to come up.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

/// Sends queued messages until the queue is idle or the link is lost. The caller then redials, which detects an
/// upgraded node.
pub(super) async fn send(queue: &Queue, target: &DialOnce) -> io::Result<()> {
    let (cluster, started) = (queue.links.cluster(), Instant::now());
    while !post(queue, target, None).await? {
        if started.elapsed() > CONNECT_TIMEOUT {
            return Err(io::ErrorKind::NotConnected.into());
        }
        sleep(BURST).await;
    }
    queue.record_progress();
    let mut pause = Duration::ZERO;
    while queue.wait().await && post(queue, target, None).await? {
        let Some((records, mut left)) = queue.pop() else {
            continue;
        };
        let view = cluster.cluster_view();
        for message in records::decode(&records, u64::MAX)?.0 {
            let frame = Frame {
                version: VERSION,
                cluster: view.topology.cluster,
                generation: view.voters.generation,
                from: view.myself,
                body: Body::Publish(message),
            }
            .to_bytes();
            // The bus drops and counts frames larger than `BODY_MAX`.
            pause += PER_MESSAGE + PER_BYTE * frame.len().min(BODY_MAX) as u32;
            if !post(queue, target, Some(Payload::new(Kind::Member, frame))).await? {
                queue.fail(left, &"the link is down");
                return Ok(());
            }
            left -= 1;
            if pause >= BURST {
                sleep(std::mem::take(&mut pause)).await;
            }
        }
    }
    Ok(())
}

/// Sends `frame`, if any. Returns whether the node is connected and still runs the earlier release.
async fn post(queue: &Queue, target: &DialOnce, frame: Option<Payload>) -> io::Result<bool> {
    let to = target.clone();
    let bus = &queue.links.bus.actor;
    let posted = bus.send(PostToEarlierRelease { to, frame }).await;
    posted.map_err(io::Error::other)
}
