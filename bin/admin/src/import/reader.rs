//! Reads many keys at once, in the same way from the source and from the target.

use std::collections::{BTreeMap, BTreeSet};
use std::time::SystemTime;

use almandine_protocol::Value;
use anyhow::Result;

use super::content::{Content, Fetch, Kind, reads_expiries};
use crate::client::Wording;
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
    /// The number of elements or bytes, if it was measured.
    length: Option<u64>,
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

/// The kinds of server that are read differently.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Product {
    Almandine,
    /// DUMP omits its ETags, and its cursors are not stable.
    Garnet,
    /// A server without ETags.
    Other,
}

/// Reads from one database.
pub(super) struct Reader<S> {
    pub(super) server: S,
    pub(super) db: u32,
    pub(super) product: Product,
    /// The errors of unknown and denied commands. They are not sent again, which would flood the server's ACL log.
    refused: BTreeMap<&'static str, Value>,
    /// The commands that [`Reader::lacks_command`] has examined.
    probed: BTreeSet<&'static str>,
}

impl<S: Server> Reader<S> {
    pub(super) fn new(server: S, db: u32) -> Reader<S> {
        Reader {
            server,
            db,
            product: Product::Other,
            probed: BTreeSet::new(),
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
        let mut replies: Vec<Value> = requests
            .iter()
            .filter_map(|(_, request)| {
                self.refused
                    .get(request.command)
                    .cloned()
                    .or_else(|| received.next())
            })
            .collect();
        for ((key, request), reply) in requests.iter().zip(&mut replies) {
            let Some(error) = error_text(reply) else {
                continue;
            };
            if let Some(known) = self.refused.get(request.command) {
                reply.clone_from(known);
            } else if Wording::UnknownCommand.matches(&error)
                || Wording::DeniedCommand.matches(&error)
            {
                self.refused.insert(request.command, reply.clone());
            } else if self.lacks_command(key, request, &error)? {
                *reply = Value::Error(b"ERR unknown command".to_vec());
                self.refused.insert(request.command, reply.clone());
            }
        }
        Ok(replies)
    }

    /// Returns whether `error` is how the server rejects a command that does not exist. Services word that freely.
    fn lacks_command(&mut self, key: &[u8], request: &Request, error: &str) -> Result<bool> {
        const MISSING: &str = "NOSUCHCOMMAND";
        if !reads_expiries(request)
            || error.starts_with("NOPERM")
            || !self.probed.insert(request.command)
        {
            return Ok(false);
        }
        let mut job = Job::new(self.db, key);
        push(&mut job, MISSING, &request.args);
        // A server that limits the rate of requests rejects this one too.
        push::<&str>(&mut job, "EXISTS", &[]);
        let wording = |error: &str, command| error.to_ascii_uppercase().replace(command, "");
        Ok(match &self.server.run(&[job])?[..] {
            [missing, Value::Integer(_)] => error_text(missing).is_some_and(|missing| {
                wording(&missing, MISSING) == wording(error, request.command)
            }),
            _ => false,
        })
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
                    length: None,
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
            key.length = length.integer().map(i64::unsigned_abs);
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
                Kind::String if self.product != Product::Other => Fetch::tagged(),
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
                fetch.accept(self.product, request, reply);
            }
            for (fetch, key) in fetches.iter_mut().zip(keys) {
                fetch.check_progress(key.length);
            }
        }
    }
}

pub(super) fn error_text(reply: &Value) -> Option<String> {
    reply.is_error().then(|| reply.text())?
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
