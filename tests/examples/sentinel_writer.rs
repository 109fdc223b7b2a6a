//! Adds numbers to a set using the `redis` crate's Sentinel client, and prints each acknowledged number.
//!
//! Arguments: the key, then the Sentinel ports on the loopback interface.

use std::io::{self, Write, stdout};
use std::sync::mpsc;
use std::thread;
use std::time::Duration;

use redis::sentinel::{SentinelClient, SentinelServerType};
use redis::{Commands, Connection, RedisResult};

const PAUSE: Duration = Duration::from_millis(5);
/// Needed because a frozen host never closes its connections.
const TIMEOUT: Duration = Duration::from_secs(1);

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let mut args = std::env::args().skip(1);
    let key = args.next().ok_or("the key is missing")?;
    let sentinels = args.map(|port| format!("redis://127.0.0.1:{port}/"));
    let mut sentinels: Vec<String> = sentinels.collect();
    let mut connection = None;
    for number in 0_u64.. {
        while let Err(error) = write(&sentinels, &mut connection, &key, number) {
            connection = None;
            // The library tries Sentinels in order and blocks on the first that accepts the connection.
            sentinels.rotate_left(1);
            writeln!(stdout(), "! {error}")?;
            thread::sleep(PAUSE);
        }
        writeln!(stdout(), "{number}")?;
        thread::sleep(PAUSE);
    }
    Ok(())
}

fn write(
    sentinels: &[String],
    connection: &mut Option<Connection>,
    key: &str,
    number: u64,
) -> RedisResult<()> {
    let connection = match connection {
        Some(connection) => connection,
        None => connection.insert(connect(sentinels.to_vec())?),
    };
    connection.sadd(key, number)
}

/// Connects to the primary. Uses a separate thread because the library has no timeout for Sentinel queries.
fn connect(sentinels: Vec<String>) -> RedisResult<Connection> {
    let (done, outcome) = mpsc::channel();
    thread::spawn(move || {
        let kind = SentinelServerType::Master;
        let client = SentinelClient::build(sentinels, "mymaster", None, kind);
        // The caller may have timed out.
        let _ = done.send(client.and_then(|mut client| client.get_connection()));
    });
    let timed_out = |_| io::Error::from(io::ErrorKind::TimedOut);
    let connection = outcome.recv_timeout(TIMEOUT).map_err(timed_out)??;
    connection.set_read_timeout(Some(TIMEOUT))?;
    Ok(connection)
}
