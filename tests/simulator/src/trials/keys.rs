//! The keys of a trial, and the check that a node has those it promised.

use std::fmt;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, LazyLock};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use almandine_cluster::slot::Slot;

use almandine_tests::resp::{Client, ClientError, Value};

use super::trial::OTHER_DB;

/// The pause between the writer's requests.
const PACE: Duration = Duration::from_millis(15);
const LIST_LENGTH: usize = 4;
/// The slot of the whole database. It moves along with [`moving_slot`], unless that moves key by key.
pub(super) const HOME: usize = 1;

/// Hash tags of the slots at both ends of the range and in the middle, so that every migration moves some keys.
pub(super) static TAGS: LazyLock<[String; 3]> = LazyLock::new(|| {
    [HOME + 2..50, 8000..8100, 16_350..16_384].map(|slots| {
        let mut tags = (0_u32..).map(|number| format!("{{{number}}}"));
        let found = tags.find(|tag| slots.contains(&Slot::of(tag.as_bytes()).index()));
        found.expect("every slot has a tag")
    })
});

/// The slot that the migrations move. It is among the lowest.
pub(super) fn moving_slot() -> usize {
    Slot::of(TAGS[0].as_bytes()).index()
}

/// A key that is written once, by appending its name to it. A write that is applied twice thus changes the value.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Key {
    pub(super) db: usize,
    pub(super) name: String,
}

/// What must be true of a key after the crash.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Promise {
    Present,
    Absent,
    /// It may be missing, but not wrong.
    Nothing,
}

impl Promise {
    pub(super) fn or_nothing(self, is_promised: bool) -> Promise {
        if is_promised { self } else { Promise::Nothing }
    }
}

/// Why a request or a check has failed.
#[derive(Debug)]
pub(super) enum Failure {
    /// An error reply or a lost connection, as when a node's role or slots have just changed. A retry may succeed.
    Unavailable(String),
    /// The node has the wrong data.
    Wrong(String),
}

impl Failure {
    pub(super) fn on_port(mut self, port: u16) -> Failure {
        let (Failure::Unavailable(text) | Failure::Wrong(text)) = &mut self;
        *text += &format!(", on port {port}");
        self
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (Failure::Unavailable(text) | Failure::Wrong(text)) = self;
        f.write_str(text)
    }
}

impl From<ClientError> for Failure {
    fn from(error: ClientError) -> Failure {
        Failure::Unavailable(error.to_string())
    }
}

impl From<Failure> for String {
    fn from(failure: Failure) -> String {
        failure.to_string()
    }
}

impl Key {
    pub(super) fn new(kind: &str, number: usize, db: usize) -> Key {
        let name = format!("{}{kind}:{number}", TAGS[number % TAGS.len()]);
        Key { db, name }
    }

    pub(super) fn slot(&self) -> usize {
        match self.db {
            OTHER_DB => HOME,
            _ => Slot::of(self.name.as_bytes()).index(),
        }
    }

    /// A tenth of the keys are lists, which a trial with a tier spills in parts.
    fn is_list(&self) -> bool {
        self.name.ends_with('3')
    }

    /// A tenth of the keys get an ETag.
    fn has_etag(&self) -> bool {
        self.name.ends_with('7')
    }

    /// A tenth of the keys are suggestion dictionaries, in which a repeated write raises the score.
    fn is_dictionary(&self) -> bool {
        self.name.ends_with('5')
    }

    /// A tenth of the keys are time series, in which a repeated write raises the sample.
    fn is_series(&self) -> bool {
        self.name.ends_with('9')
    }

    pub(super) fn write(&self) -> Vec<&str> {
        if self.is_list() {
            [
                &["RPUSH", &self.name],
                &[self.name.as_str(); LIST_LENGTH][..],
            ]
            .concat()
        } else if self.is_dictionary() {
            vec![
                "FT.SUGADD",
                &self.name,
                "tea",
                "2",
                "INCR",
                "PAYLOAD",
                &self.name,
            ]
        } else if self.is_series() {
            vec!["TS.INCRBY", &self.name, "1", "TIMESTAMP", "5"]
        } else if self.has_etag() {
            vec!["SETWITHETAG", &self.name, &self.name]
        } else {
            vec!["APPEND", &self.name, &self.name]
        }
    }

    fn read(&self) -> Vec<&str> {
        if self.is_list() {
            vec!["LRANGE", &self.name, "0", "-1"]
        } else if self.is_dictionary() {
            vec!["FT.SUGGET", &self.name, "", "WITHSCORES", "WITHPAYLOADS"]
        } else if self.is_series() {
            // TS.GET fails for a missing key.
            let script =
                "return redis.call('EXISTS',KEYS[1]) == 1 and redis.call('TS.GET',KEYS[1])";
            vec!["EVAL_RO", script, "1", &self.name]
        } else {
            vec!["GETWITHETAG", &self.name]
        }
    }
}

/// Runs one command for each key, in that key's database.
pub(super) fn for_each(
    client: &mut Client,
    keys: &[Key],
    command: impl Fn(&Key) -> Vec<&str>,
) -> Result<Vec<Value>, Failure> {
    let dbs: Vec<String> = keys.iter().map(|key| key.db.to_string()).collect();
    let requests = keys
        .iter()
        .zip(&dbs)
        .flat_map(|(key, db)| [vec!["SELECT", db], command(key)]);
    let replies = client.pipeline(&requests.collect::<Vec<_>>())?;
    if let Some(error) = replies.iter().find(|it| it.is_error()) {
        let text = error.text().unwrap_or_else(|| format!("{error:?}"));
        return Err(Failure::Unavailable(text));
    }
    Ok(replies.into_iter().skip(1).step_by(2).collect())
}

/// Returns which of `keys` a node has. Fails if a value is wrong.
pub(super) fn find(client: &mut Client, keys: &[Key]) -> Result<Vec<bool>, Failure> {
    // Only a cluster needs this.
    client.line("READONLY")?;
    let values = for_each(client, keys, Key::read)?;
    let check = |(key, reply): (&Key, Value)| match reply.elements().as_deref() {
        None | Some([]) => Ok(false),
        Some(list) if key.is_list() && list == vec![Value::bulk(&key.name); LIST_LENGTH] => {
            Ok(true)
        }
        Some(entry) if key.is_dictionary() && entry == ["tea", "1", &key.name].map(Value::bulk) => {
            Ok(true)
        }
        Some([Value::Integer(5), Value::Simple(value)]) if key.is_series() && value == b"1" => {
            Ok(true)
        }
        // An operation that is retried with REPLACE raises the ETag.
        Some([Value::Integer(etag), value])
            if (*etag > 0) == key.has_etag() && value.bytes() == Some(key.name.as_bytes()) =>
        {
            Ok(true)
        }
        Some(found) => Err(Failure::Wrong(format!("{key:?} holds {found:?}"))),
    };
    keys.iter().zip(values).map(check).collect()
}

/// Checks the promises on one node. Returns which keys it has.
pub(super) fn check(
    client: &mut Client,
    promises: &[(Key, Promise)],
) -> Result<Vec<bool>, Failure> {
    let keys: Vec<Key> = promises.iter().map(|(key, _)| key.clone()).collect();
    let found = find(client, &keys)?;
    let is_broken = |((_, promise), is_found): &(&(Key, Promise), &bool)| {
        *promise
            == if **is_found {
                Promise::Absent
            } else {
                Promise::Present
            }
    };
    let broken: Vec<_> = promises.iter().zip(&found).filter(is_broken).collect();
    match broken.first() {
        Some(((key, promise), _)) => Err(Failure::Wrong(format!(
            "{} of {} keys are not as promised, such as {key:?}, which must be {promise:?}",
            broken.len(),
            keys.len()
        ))),
        None => Ok(found),
    }
}

/// Writes new keys to whichever node accepts them. It never repeats a write whose outcome is unknown.
pub(super) struct Writer {
    is_stopped: Arc<AtomicBool>,
    thread: Option<JoinHandle<Vec<(Key, bool)>>>,
}

impl Writer {
    pub(super) fn start(nodes: Vec<SocketAddr>, dbs: Vec<usize>) -> Writer {
        let is_stopped = Arc::new(AtomicBool::new(false));
        let stop = is_stopped.clone();
        let thread = thread::spawn(move || {
            let (mut written, mut node) = (Vec::new(), 0);
            while !stop.load(Ordering::Relaxed) {
                let db = dbs[written.len() / TAGS.len() % dbs.len()];
                let key = Key::new("live", written.len(), db);
                let is_acknowledged =
                    request(nodes[node % nodes.len()], db, &key.write()).is_some();
                node += usize::from(!is_acknowledged);
                written.push((key, is_acknowledged));
                thread::sleep(PACE);
            }
            written
        });
        Writer {
            is_stopped,
            thread: Some(thread),
        }
    }

    pub(super) fn is_running(&self) -> bool {
        self.thread.is_some()
    }

    /// Returns the keys that were sent, and whether each was acknowledged.
    pub(super) fn stop(&mut self) -> Vec<(Key, bool)> {
        self.is_stopped.store(true, Ordering::Relaxed);
        let written = self.thread.take().map(JoinHandle::join);
        written.map_or(Vec::new(), |it| it.expect("the writer does not panic"))
    }
}

impl Drop for Writer {
    fn drop(&mut self) {
        self.stop();
    }
}

/// How long a request waits for its reply within one region.
pub(super) const REPLY_TIME: Duration = Duration::from_millis(500);

/// Sends a request, following redirects. Returns `None` unless it succeeds.
pub(super) fn request(node: SocketAddr, db: usize, words: &[&str]) -> Option<Value> {
    request_within(REPLY_TIME, node, db, words)
}

pub(super) fn request_within(
    timeout: Duration,
    mut node: SocketAddr,
    db: usize,
    words: &[&str],
) -> Option<Value> {
    let db = db.to_string();
    let mut is_asking = false;
    for _ in 0..3 {
        let mut client = Client::connect(node).ok()?;
        client.timeout(timeout);
        let mut requests = vec![vec!["SELECT", &db]];
        requests.extend(is_asking.then(|| vec!["ASKING"]));
        requests.push(words.to_vec());
        let mut replies = client.pipeline(&requests).ok()?;
        // No node may refuse a database that the cluster has, or the write would go to database 0.
        assert!(
            !replies[0].text().is_some_and(|it| it.contains("DB index")),
            "{node} has forgotten database {db}"
        );
        match replies.pop()? {
            Value::Error(text) if text.starts_with(b"MOVED") || text.starts_with(b"ASK") => {
                is_asking = text.starts_with(b"ASK");
                node = String::from_utf8_lossy(&text)
                    .rsplit(' ')
                    .next()?
                    .parse()
                    .ok()?;
            }
            reply => return Some(reply).filter(|reply| !reply.is_error()),
        }
    }
    None
}
