//! The network side of MIGRATE: sends RESTORE commands to the target and reads the replies. Connections are cached,
//! because migrations usually come in series.

use std::cell::RefCell;
use std::collections::HashMap;
use std::io;
use std::rc::Rc;
use std::time::{Duration, Instant};

use almandine_engine::execution::cluster::migrate_command::MigrationResult;
use almandine_engine::node::effects::Migrate;
use almandine_protocol::Value;
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::actors::handshake::Handshakes;
use crate::actors::resp_client::RespClient;
use crate::actors::stream::Stream;

/// The idle timeout and the maximum number of cached connections.
const IDLE_TIMEOUT: Duration = Duration::from_secs(10);
const POOL_MAX: usize = 64;
/// Bytes per write. The timeout applies to each write separately.
const WRITE_SIZE: usize = 64 << 10;
/// The maximum reply length in bytes.
const REPLY_MAX: usize = 64 << 10;

/// The target's host and port, and whether it uses TLS.
type Target = (String, String, bool);

/// Idle connections, cached for later migrations.
#[derive(Clone, Default)]
pub(super) struct ConnectionPool(Rc<RefCell<HashMap<Target, (RespClient, Instant)>>>);

/// The step at which a migration failed.
enum Failure {
    Unreachable,
    Writing,
    Reading,
}

/// The target's replies.
#[derive(Default)]
struct Replies {
    /// The error replies to AUTH and SELECT.
    prelude: Vec<String>,
    /// The result of each RESTORE, with the error text on failure.
    keys: Vec<Result<(), String>>,
    seen: usize,
}

impl ConnectionPool {
    fn take(&self, target: &Target) -> Option<RespClient> {
        let cached = self.0.borrow_mut().remove(target);
        cached
            .filter(|(_, since)| since.elapsed() < IDLE_TIMEOUT)
            .map(|(client, _)| client)
    }

    fn put(&self, target: Target, client: RespClient) {
        let mut cached = self.0.borrow_mut();
        if cached.len() < POOL_MAX {
            cached.insert(target, (client, Instant::now()));
        }
    }

    /// Closes connections that have been idle for too long.
    pub(super) fn close_old(&self) {
        self.0
            .borrow_mut()
            .retain(|_, (_, since)| since.elapsed() < IDLE_TIMEOUT);
    }
}

/// Runs a migration, over TLS if `handshakes` is given. Retries once on a new connection if a cached one fails before
/// any reply.
pub(super) async fn migrate(
    pool: ConnectionPool,
    request: Migrate,
    handshakes: Option<Handshakes>,
) -> MigrationResult {
    let target = (
        request.host.clone(),
        request.port.clone(),
        handshakes.is_some(),
    );
    let time_limit = Duration::from_millis(request.timeout_ms);
    if let Some(client) = pool.take(&target) {
        let mut replies = Replies::default();
        let outcome = exchange(client, &request, time_limit, &mut replies).await;
        if outcome.is_ok() || replies.seen > 0 {
            return finish(&pool, target, outcome, replies);
        }
    }
    let mut replies = Replies::default();
    let outcome = match connect(&request, time_limit, handshakes).await {
        Ok(client) => exchange(client, &request, time_limit, &mut replies).await,
        // Redis reports a refused connection as a write error.
        Err(error) if error.kind() == io::ErrorKind::ConnectionRefused => Err(Failure::Writing),
        Err(_) => Err(Failure::Unreachable),
    };
    finish(&pool, target, outcome, replies)
}

async fn connect(
    request: &Migrate,
    time_limit: Duration,
    handshakes: Option<Handshakes>,
) -> io::Result<RespClient> {
    let port = request.port.parse::<u16>().map_err(io::Error::other)?;
    let stream = timeout(
        time_limit,
        TcpStream::connect((request.host.as_str(), port)),
    )
    .await??;
    stream.set_nodelay(true)?;
    Ok(RespClient::new(match handshakes {
        Some(handshakes) => timeout(time_limit, handshakes.dial(stream, &request.host)).await??,
        None => Stream::plain(stream),
    }))
}

async fn exchange(
    mut client: RespClient,
    request: &Migrate,
    time_limit: Duration,
    replies: &mut Replies,
) -> Result<RespClient, Failure> {
    for chunk in request.requests.chunks(WRITE_SIZE) {
        let written = timeout(time_limit, client.send(chunk)).await;
        written
            .map_err(|_| Failure::Writing)?
            .map_err(|_| Failure::Writing)?;
    }
    while replies.seen < request.setup_request_count + request.keys {
        let mut budget = REPLY_MAX;
        let Ok(Ok(reply)) = timeout(time_limit, client.receive(&mut budget)).await else {
            return Err(Failure::Reading);
        };
        replies.add(reply, request.setup_request_count);
    }
    Ok(client)
}

impl Replies {
    fn add(&mut self, reply: Value, prelude: usize) {
        let reply = match reply {
            Value::Error(error) => Err(String::from_utf8_lossy(&error).into_owned()),
            _ => Ok(()),
        };
        if self.seen < prelude {
            self.prelude.extend(reply.err());
        } else {
            self.keys.push(reply);
        }
        self.seen += 1;
    }
}

fn finish(
    pool: &ConnectionPool,
    target: Target,
    outcome: Result<RespClient, Failure>,
    replies: Replies,
) -> MigrationResult {
    let Replies { prelude, keys, .. } = replies;
    let refused = prelude
        .first()
        .or_else(|| keys.iter().find_map(|key| key.as_ref().err()));
    let refused = refused.map(|text| format!("ERR Target instance replied with error: {text}"));
    // If AUTH or SELECT failed, no key counts as migrated.
    let accepted = keys
        .iter()
        .map(|key| key.is_ok() && prelude.is_empty())
        .collect();
    let error = match outcome {
        Ok(client) => {
            if refused.is_none() && !client.has_surplus() {
                pool.put(target, client);
            }
            refused
        }
        Err(failure) => refused.or(Some(failure.text().to_owned())),
    };
    MigrationResult { accepted, error }
}

impl Failure {
    fn text(&self) -> &'static str {
        match self {
            Failure::Unreachable => "IOERR error or timeout connecting to the client",
            Failure::Writing => "IOERR error or timeout writing to target instance",
            Failure::Reading => "IOERR error or timeout reading to target instance",
        }
    }
}
