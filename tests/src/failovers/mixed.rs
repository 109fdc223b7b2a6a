//! A mixed background workload on a few keys of a shard. Replies are not checked; the nodes only have to survive it.

use std::net::SocketAddr;
use std::time::Duration;

use almandine_probe::WriteProgress;
use almandine_storage::Rng;

use crate::process::wait_until;
use crate::resp::Client;

/// Templates in which KEY is replaced by a key and N by a number.
const COMMANDS: &[&str] = &[
    "SET s:KEY N",
    "SET s:KEY N PX 500",
    "GET s:KEY",
    "SETRANGE s:KEY N x",
    "GETDEL s:KEY",
    "INCRBY c:KEY N",
    "BITFIELD b:KEY SET u8 N 7 GET u8 0",
    "PFADD p:KEY N",
    "HSET h:KEY N v",
    "HINCRBY i:KEY N 1",
    "HGETALL h:KEY",
    "LPUSH l:KEY N",
    "LTRIM l:KEY 0 50",
    "RPOPLPUSH l:KEY l:KEY",
    "SADD m:KEY N",
    "SPOP m:KEY",
    "SMEMBERS m:KEY",
    "ZADD z:KEY N N",
    "ZPOPMIN z:KEY",
    "ZRANGEBYSCORE z:KEY 0 N",
    "GEOADD g:KEY 13.3 38.1 N",
    "XADD x:KEY MAXLEN 50 * f N",
    "XRANGE x:KEY - + COUNT 5",
    "EXPIRE h:KEY 1",
    "PERSIST h:KEY",
    "DEL z:KEY",
    "UNLINK x:KEY",
    "TYPE s:KEY",
    "SCRIPT EXISTS N",
    "INFO replication",
];
const KEYS: usize = 50;
const NUMBERS: usize = 200;
const REPLY_TIMEOUT: Duration = Duration::from_secs(2);
/// Delay between commands.
const PAUSE: Duration = Duration::from_millis(2);

/// Sends random commands on keys with hash tag `tag` until stopped. Returns how many succeeded.
pub(super) fn run(addresses: &[SocketAddr], tag: &str, seed: u64, progress: &WriteProgress) -> u64 {
    let mut rng = Rng::new(seed);
    let mut succeeded = 0;
    let mut target = 0;
    let mut connection = None;
    while !progress.is_stopped() {
        let command = COMMANDS[rng.below(COMMANDS.len())];
        let key = format!("{{{tag}}}:{}", rng.below(KEYS));
        let number = rng.below(NUMBERS).to_string();
        let words = command.split(' ').map(|word| match word {
            "N" => number.clone(),
            word => word.replace("KEY", &key),
        });
        match try_request(
            &mut connection,
            addresses[target],
            &words.collect::<Vec<_>>(),
        ) {
            true => succeeded += 1,
            // The primary may have changed.
            false => {
                connection = None;
                target = (target + 1) % addresses.len();
            }
        }
        wait_until(PAUSE, || progress.is_stopped());
    }
    succeeded
}

fn try_request(connection: &mut Option<Client>, address: SocketAddr, request: &[String]) -> bool {
    let Some(mut client) = connection.take().or_else(|| Client::connect(address).ok()) else {
        return false;
    };
    client.timeout(REPLY_TIMEOUT);
    let is_ok = client.call(request).is_ok_and(|reply| !reply.is_error());
    *connection = Some(client);
    is_ok
}
