//! Reads many keys at once, in the same way from the source and from the target.

use std::collections::BTreeMap;
use std::time::SystemTime;

use almandine_protocol::Value;
use anyhow::Result;

use super::content::{Content, Fetch, Kind};
use crate::loader::{Job, Loader};

/// Keys are read in groups of about this size.
const GROUP_BYTES: u64 = 16 << 20;
/// The assumed size of an element, for servers that refuse MEMORY USAGE.
const ELEMENT_BYTES: u64 = 128;

pub(super) type Bytes = Vec<u8>;

/// The result for one key. A failure is the reason to report, and does not stop the import.
pub(super) type Outcome<T> = Result<T, String>;

pub(super) trait Server {
    /// Returns the replies to all requests, in order.
    fn run(&mut self, jobs: &[Job]) -> Result<Vec<Value>>;
}

impl Server for &mut Loader {
    fn run(&mut self, jobs: &[Job]) -> Result<Vec<Value>> {
        Ok(self.execute(jobs)?.into_iter().flatten().collect())
    }
}

/// A command, and its arguments after the key.
pub(super) struct Request {
    pub(super) command: &'static str,
    pub(super) args: Vec<Bytes>,
}

impl Request {
    pub(super) fn new(command: &'static str, args: &[&str]) -> Request {
        Request {
            command,
            args: args.iter().map(|arg| arg.as_bytes().to_vec()).collect(),
        }
    }
}

/// Appends a command or subcommand, the job's key and `args` to the job.
pub(super) fn push<A: AsRef<[u8]>>(job: &mut Job, command: &str, args: &[A]) {
    let key = job.key.clone();
    let head = command
        .split(' ')
        .map(str::as_bytes)
        .chain([key.as_slice()]);
    job.push(
        &head
            .chain(args.iter().map(AsRef::as_ref))
            .collect::<Vec<_>>(),
    );
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Expiry {
    pub(super) unix_ms: i64,
    /// False if it was computed from PTTL and the local clock.
    pub(super) is_exact: bool,
}

/// A key without its value.
pub(super) struct Key {
    pub(super) name: Bytes,
    pub(super) kind: Kind,
    pub(super) expiry: Option<Expiry>,
    /// An estimate in bytes.
    pub(super) size: u64,
}

/// Splits keys into groups whose values can be held in memory together.
pub(super) fn groups(keys: &[Key]) -> impl Iterator<Item = Vec<&Key>> {
    let mut size = 0_u64;
    let groups = keys.split_inclusive(move |key| {
        size = size.saturating_add(key.size);
        let is_full = size >= GROUP_BYTES;
        if is_full {
            size = 0;
        }
        is_full
    });
    groups.map(|group| group.iter().collect())
}

/// The result of [`Reader::describe`]. Keys that do not exist are in neither list.
#[derive(Default)]
pub(super) struct Described {
    pub(super) keys: Vec<Key>,
    pub(super) failures: Vec<(Bytes, String)>,
}

/// Whether a server's strings can have ETags.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Etags {
    Absent,
    InDump,
    NotInDump,
}

/// Reads from one database.
pub(super) struct Reader<S> {
    pub(super) server: S,
    pub(super) db: u32,
    pub(super) etags: Etags,
    /// The errors of unknown and denied commands. They are not sent again, which would flood the server's ACL log.
    refused: BTreeMap<&'static str, Value>,
}

impl<S: Server> Reader<S> {
    pub(super) fn new(server: S, db: u32) -> Reader<S> {
        Reader {
            server,
            db,
            etags: Etags::Absent,
            refused: BTreeMap::new(),
        }
    }

    fn call(&mut self, requests: &[(&Bytes, Request)]) -> Result<Vec<Value>> {
        let allowed = requests
            .iter()
            .filter(|(_, request)| !self.refused.contains_key(request.command));
        let jobs = allowed.map(|(key, request)| {
            let mut job = Job::new(self.db, key);
            push(&mut job, request.command, &request.args);
            job
        });
        let mut received = self.server.run(&jobs.collect::<Vec<_>>())?.into_iter();
        let replies: Vec<Value> = requests
            .iter()
            .filter_map(|(_, request)| {
                self.refused
                    .get(request.command)
                    .cloned()
                    .or_else(|| received.next())
            })
            .collect();
        for ((_, request), reply) in requests.iter().zip(&replies) {
            if error_text(reply)
                .is_some_and(|text| is_unknown_command(&text) || is_denied_command(&text))
            {
                self.refused.insert(request.command, reply.clone());
            }
        }
        Ok(replies)
    }

    /// Runs a command that takes only a key, for each of the keys.
    pub(super) fn each<'a>(
        &mut self,
        command: &'static str,
        keys: impl IntoIterator<Item = &'a Bytes>,
    ) -> Result<Vec<Value>> {
        self.call(
            &keys
                .into_iter()
                .map(|key| (key, Request::new(command, &[])))
                .collect::<Vec<_>>(),
        )
    }

    pub(super) fn describe(&mut self, names: &[Bytes]) -> Result<Described> {
        let kinds = self.each("TYPE", names)?;
        let mut expiries = self.each("PEXPIRETIME", names)?;
        let (is_exact, mut base_ms) = (!expiries.iter().all(Value::is_error), 0);
        if !is_exact {
            expiries = self.each("PTTL", names)?;
            base_ms = i64::try_from(SystemTime::UNIX_EPOCH.elapsed()?.as_millis())?;
        }
        let mut described = Described::default();
        for ((name, kind), expiry) in names.iter().cloned().zip(kinds).zip(expiries) {
            match (
                error_text(&kind).or(error_text(&expiry)),
                kind.text(),
                expiry.integer(),
            ) {
                (None, _, Some(-2)) => {}
                (None, Some(kind), Some(ms)) => described.keys.push(Key {
                    name,
                    kind: Kind::named(&kind),
                    expiry: (ms >= 0).then(|| Expiry {
                        unix_ms: ms.saturating_add(base_ms),
                        is_exact,
                    }),
                    size: 0,
                }),
                (error, ..) => described.failures.push((
                    name,
                    error.unwrap_or("its type or TTL is invalid".to_owned()),
                )),
            }
        }
        Ok(described)
    }

    /// Like [`Reader::describe`], and also estimates the sizes.
    pub(super) fn measure(&mut self, names: &[Bytes]) -> Result<Described> {
        let mut described = self.describe(names)?;
        let keys = &mut described.keys;
        let usages = self.each("MEMORY USAGE", keys.iter().map(|key| &key.name))?;
        let lengths: Vec<_> = keys
            .iter()
            .map(|key| (&key.name, Request::new(key.kind.length_command(), &[])))
            .collect();
        let lengths = self.call(&lengths)?;
        for ((key, usage), length) in keys.iter_mut().zip(usages).zip(lengths) {
            let [usage, length] =
                [usage, length].map(|reply| reply.integer().unwrap_or(0).unsigned_abs());
            key.size = usage.max(length.saturating_mul(if key.kind == Kind::String {
                1
            } else {
                ELEMENT_BYTES
            }));
        }
        Ok(described)
    }

    /// Reads values with ordinary commands. Each round trip fetches one part of every unfinished key. A key that no
    /// longer exists gives `None`.
    pub(super) fn contents(&mut self, keys: &[&Key]) -> Result<Vec<Outcome<Option<Content>>>> {
        let mut fetches: Vec<Fetch> = keys
            .iter()
            .map(|key| match &key.kind {
                Kind::String if self.etags != Etags::Absent => Fetch::tagged(),
                kind => Fetch::new(kind),
            })
            .collect();
        loop {
            let (unfinished, requests): (Vec<_>, Vec<_>) = fetches
                .iter_mut()
                .zip(keys)
                .filter_map(|(fetch, key)| {
                    fetch
                        .next
                        .take()
                        .map(|request| (fetch, (&key.name, request)))
                })
                .unzip();
            if requests.is_empty() {
                return Ok(fetches.into_iter().map(Fetch::finish).collect());
            }
            for ((fetch, reply), (_, request)) in unfinished
                .into_iter()
                .zip(self.call(&requests)?)
                .zip(&requests)
            {
                fetch.accept(request, reply);
            }
        }
    }
}

pub(super) fn error_text(reply: &Value) -> Option<String> {
    reply.is_error().then(|| reply.text())?
}

pub(super) fn is_unknown_command(error: &str) -> bool {
    error
        .to_ascii_lowercase()
        .starts_with("err unknown command")
}

fn is_denied_command(error: &str) -> bool {
    error.starts_with("NOPERM")
        && error.contains("permissions to run the")
        && !error.contains("to access")
}

pub(super) fn string(reply: Value) -> Option<Bytes> {
    match reply {
        Value::Bulk(bytes) | Value::Simple(bytes) => Some(bytes),
        _ => None,
    }
}

pub(super) fn strings(reply: Value) -> Option<Vec<Bytes>> {
    reply.elements()?.into_iter().map(string).collect()
}

/// Parses a reply of the SCAN family into the next cursor, if there is one, and the elements.
pub(super) fn scan_page(reply: Value) -> Option<(Option<String>, Vec<Bytes>)> {
    let [cursor, elements] = <[Value; 2]>::try_from(reply.elements()?).ok()?;
    Some((
        Some(cursor.text()?).filter(|cursor| cursor != "0"),
        strings(elements)?,
    ))
}
