//! The network side of MIGRATE: sends RESTORE commands to the target and reads the replies. Connections are cached,
//! because migrations usually come in series.

use std::cell::RefCell;
use std::collections::HashMap;
use std::io;
use std::rc::Rc;
use std::time::{Duration, Instant};

use almandine_engine::node::orders::Migrate;
use almandine_engine::shard::migrations::Moved;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::actors::handshake::Handshakes;
use crate::actors::stream::Stream;

/// The idle timeout and the maximum number of cached connections.
const KEPT: Duration = Duration::from_secs(10);
const KEPT_MAX: usize = 64;
/// Bytes per write. The timeout applies to each write separately.
const STEP: usize = 64 << 10;
/// The maximum reply length in bytes.
const LINE_MAX: usize = 64 << 10;

/// The target's host and port, and whether it uses TLS.
type Target = (String, String, bool);

/// Idle connections, cached for later migrations.
#[derive(Clone, Default)]
pub(super) struct Idle(Rc<RefCell<HashMap<Target, (Stream, Instant)>>>);

/// The step at which a migration failed.
enum Failure {
    Unreachable,
    Writing,
    Reading,
}

/// The target's replies.
#[derive(Default)]
struct Answers {
    /// The error replies to AUTH and SELECT.
    prelude: Vec<String>,
    /// The result of each RESTORE, with the error text on failure.
    keys: Vec<Result<(), String>>,
    seen: usize,
}

impl Idle {
    fn take(&self, target: &Target) -> Option<Stream> {
        let kept = self.0.borrow_mut().remove(target);
        kept.filter(|(_, since)| since.elapsed() < KEPT)
            .map(|(stream, _)| stream)
    }

    fn keep(&self, target: Target, stream: Stream) {
        let mut kept = self.0.borrow_mut();
        if kept.len() < KEPT_MAX {
            kept.insert(target, (stream, Instant::now()));
        }
    }

    /// Closes connections that have been idle for too long.
    pub(super) fn close_old(&self) {
        self.0
            .borrow_mut()
            .retain(|_, (_, since)| since.elapsed() < KEPT);
    }
}

/// Runs a migration, over TLS if `handshakes` is given. Retries once on a new connection if a cached one fails before
/// any reply.
pub(super) async fn migrate(idle: Idle, order: Migrate, handshakes: Option<Handshakes>) -> Moved {
    let target = (order.host.clone(), order.port.clone(), handshakes.is_some());
    let patience = Duration::from_millis(order.timeout_ms);
    if let Some(stream) = idle.take(&target) {
        let mut answers = Answers::default();
        let outcome = talk(stream, &order, patience, &mut answers).await;
        if outcome.is_ok() || answers.seen > 0 {
            return conclude(&idle, target, outcome, answers);
        }
    }
    let mut answers = Answers::default();
    let outcome = match connect(&order, patience, handshakes).await {
        Ok(stream) => talk(stream, &order, patience, &mut answers).await,
        // Redis reports a refused connection as a write error.
        Err(error) if error.kind() == io::ErrorKind::ConnectionRefused => Err(Failure::Writing),
        Err(_) => Err(Failure::Unreachable),
    };
    conclude(&idle, target, outcome, answers)
}

async fn connect(
    order: &Migrate,
    patience: Duration,
    handshakes: Option<Handshakes>,
) -> io::Result<Stream> {
    let port = order.port.parse::<u16>().map_err(io::Error::other)?;
    let stream = timeout(patience, TcpStream::connect((order.host.as_str(), port))).await??;
    stream.set_nodelay(true)?;
    match handshakes {
        Some(handshakes) => timeout(patience, handshakes.dial(stream, &order.host)).await?,
        None => Ok(Stream::plain(stream)),
    }
}

async fn talk(
    mut stream: Stream,
    order: &Migrate,
    patience: Duration,
    answers: &mut Answers,
) -> Result<Stream, Failure> {
    for piece in order.requests.chunks(STEP) {
        let written = timeout(patience, stream.write_all(piece)).await;
        written
            .map_err(|_| Failure::Writing)?
            .map_err(|_| Failure::Writing)?;
    }
    let mut unread = Vec::new();
    while answers.seen < order.prelude + order.keys {
        let Some(end) = unread.iter().position(|byte| *byte == b'\n') else {
            let read = timeout(patience, stream.read_buf(&mut unread)).await;
            match read {
                Ok(Ok(count)) if count > 0 && unread.len() < LINE_MAX => continue,
                _ => return Err(Failure::Reading),
            }
        };
        let line: Vec<u8> = unread.drain(..=end).collect();
        answers.add(&line, order.prelude);
    }
    Ok(stream)
}

impl Answers {
    fn add(&mut self, line: &[u8], prelude: usize) {
        let line = line.trim_ascii_end();
        let answer = match line.strip_prefix(b"-") {
            Some(error) => Err(String::from_utf8_lossy(error).into_owned()),
            None => Ok(()),
        };
        if self.seen < prelude {
            self.prelude.extend(answer.err());
        } else {
            self.keys.push(answer);
        }
        self.seen += 1;
    }
}

fn conclude(
    idle: &Idle,
    target: Target,
    outcome: Result<Stream, Failure>,
    answers: Answers,
) -> Moved {
    let Answers { prelude, keys, .. } = answers;
    let refused = prelude
        .first()
        .or_else(|| keys.iter().find_map(|key| key.as_ref().err()));
    let refused = refused.map(|text| format!("ERR Target instance replied with error: {text}"));
    // If AUTH or SELECT failed, no key counts as migrated.
    let taken = keys
        .iter()
        .map(|key| key.is_ok() && prelude.is_empty())
        .collect();
    let error = match outcome {
        Ok(stream) => {
            if refused.is_none() {
                idle.keep(target, stream);
            }
            refused
        }
        Err(failure) => refused.or(Some(failure.text().to_owned())),
    };
    Moved { taken, error }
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
