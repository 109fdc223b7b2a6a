//! Continuously reads from every node of a shard, to detect two nodes serving it at once.

use std::net::SocketAddr;
use std::time::Duration;

use almandine_probe::WriteProgress;

use crate::process::wait_until;
use crate::resp::Client;

/// Delay between requests.
const PAUSE: Duration = Duration::from_millis(4);
/// Longer than any node stays frozen.
const REPLY_TIMEOUT: Duration = Duration::from_secs(10);

/// Reads `key` from `address` until stopped and records each success. Only a primary should serve the read.
pub(super) fn read(address: SocketAddr, shard: usize, key: &str, progress: &WriteProgress) {
    let mut client = None;
    while !progress.is_stopped() {
        let sent = progress.now();
        if serves_read(&mut client, address, key) {
            progress.record_served(shard, address, sent);
        }
        wait_until(PAUSE, || progress.is_stopped());
    }
}

fn serves_read(connection: &mut Option<Client>, address: SocketAddr, key: &str) -> bool {
    let Some(mut client) = connection.take().or_else(|| Client::connect(address).ok()) else {
        return false;
    };
    client.timeout(REPLY_TIMEOUT);
    let Ok(reply) = client.call(&["GET", key]) else {
        return false;
    };
    *connection = Some(client);
    !reply.is_error()
}
