//! A client that keeps changing a few keys with commands that are hard to replay. Only the digests check its keys.

use std::net::SocketAddr;
use std::sync::mpsc::{self, RecvTimeoutError, Sender};
use std::thread;
use std::time::Duration;

use almandine_storage::Rng;

use super::keys::{TAGS, request};

const PACE: Duration = Duration::from_millis(40);
/// `@` starts a key, `#` is a small number and `BIG` is a value that exceeds a small backlog.
const COMMANDS: &[&str] = &[
    "SET @text # PX #00",
    "SET @big BIG",
    "INCRBYFLOAT @text 0.#",
    "SADD @set # 1# 2#",
    "SPOP @set",
    "HSETEX @hash PX #00 FIELDS 1 # #",
    "HINCRBY @hash # 1",
    "ZINCRBY @zset # #",
    "ZPOPMIN @zset",
    "XADD @stream MAXLEN 5 * field #",
    "LPUSH @list # #",
    "LMOVE @list @other LEFT RIGHT",
    "PEXPIRE @list #00",
    "COPY @set @copy REPLACE",
    "JSON.SET @json $ [#]",
    "EVAL redis.pcall('TS.CREATE',KEYS[1]);redis.pcall('TS.CREATE',KEYS[2]);\
     redis.pcall('TS.CREATERULE',KEYS[1],KEYS[2],'AGGREGATION','avg',#00) 2 @series @means",
    "TS.ADD @series * # ON_DUPLICATE SUM",
    "TS.INCRBY @series 0.#",
    "UNLINK @big @other",
    "EVAL redis.call('SET',KEYS[1],redis.call('TIME')[2]);redis.call('SPOP',KEYS[2]) 2 @text @set",
];

/// Starts the client. It stops when the returned value is dropped.
pub(super) fn start(nodes: Vec<SocketAddr>, mut rng: Rng) -> Sender<()> {
    let (handle, stop) = mpsc::channel();
    thread::spawn(move || {
        let mut node = 0;
        while stop.recv_timeout(PACE) == Err(RecvTimeoutError::Timeout) {
            let line = COMMANDS[rng.below(COMMANDS.len())]
                .replace('@', &TAGS[rng.below(TAGS.len())])
                .replace('#', &(1 + rng.below(9)).to_string());
            let big = "v".repeat(20_000);
            let words = Vec::from_iter(
                line.split(' ')
                    .map(|word| if word == "BIG" { &big } else { word }),
            );
            node += usize::from(request(nodes[node % nodes.len()], 0, &words).is_none());
        }
    });
    handle
}
