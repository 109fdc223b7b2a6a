//! Values as ordinary commands read and write them, in parts.

use std::collections::BTreeMap;
use std::ops::Bound;

use almandine_protocol::Value;
use almandine_storage::Json;

use super::reader::{
    Bytes, Expiry, Outcome, Product, Request, error_text, push, scan_page, string, strings,
};
use super::stream::Stream;
use super::time_series::Series;
use crate::client::Wording;
use crate::loader::Job;

/// The number of elements in one request or reply.
pub(super) const PART: usize = 512;
/// A write request ends with the element that makes it this large.
const PART_BYTES: usize = 256 << 10;
/// How many replies in a row may add nothing to a small value.
const IDLE_REPLIES_MAX: u64 = 1000;
/// How many elements a small value may gain while it is read.
const GROWTH_MAX: u64 = 100_000;
/// How far a server's clock may be ahead of the local one.
const CLOCK_TOLERANCE_MS: i64 = 1000;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Kind {
    String,
    List,
    Table(Table),
    Stream,
    Json,
    TimeSeries,
    /// A type that only DUMP can read.
    Other(String),
}

/// A collection of named members.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Table {
    Hash,
    Set,
    Zset,
}

impl Kind {
    pub(super) fn named(name: &str) -> Kind {
        // Servers differ in the name of this type.
        if name.contains("JSON") {
            return Kind::Json;
        }
        let tables = [Table::Hash, Table::Set, Table::Zset].map(Kind::Table);
        let mut known = [Kind::String, Kind::List, Kind::Stream, Kind::TimeSeries]
            .into_iter()
            .chain(tables);
        known
            .find(|kind| kind.name() == name)
            .unwrap_or_else(|| Kind::Other(name.to_owned()))
    }

    pub(super) fn name(&self) -> &str {
        match self {
            Kind::String => "string",
            Kind::List => "list",
            Kind::Table(Table::Hash) => "hash",
            Kind::Table(Table::Set) => "set",
            Kind::Table(Table::Zset) => "zset",
            Kind::Stream => "stream",
            Kind::Json => "ReJSON-RL",
            Kind::TimeSeries => "TSDB-TYPE",
            Kind::Other(name) => name,
        }
    }

    pub(super) fn length_command(&self) -> &'static str {
        match self {
            Kind::String => "STRLEN",
            Kind::List => "LLEN",
            Kind::Table(Table::Hash) => "HLEN",
            Kind::Table(Table::Set) => "SCARD",
            Kind::Table(Table::Zset) => "ZCARD",
            Kind::Stream => "XLEN",
            Kind::Json | Kind::TimeSeries | Kind::Other(_) => "EXISTS",
        }
    }
}

impl Table {
    fn scan(self, cursor: &str) -> Request {
        let command = match self {
            Table::Hash => "HSCAN",
            Table::Set => "SSCAN",
            Table::Zset => "ZSCAN",
        };
        Request::new(command, &[cursor, "COUNT", &PART.to_string()])
    }

    /// Returns the request that replaces a scan of several pages. Garnet's cursors are positions, which shift when
    /// members expire.
    fn read_at_once(self, product: Product) -> Option<Request> {
        match (product, self) {
            (Product::Garnet, Table::Hash) => Some(Request::new("HGETALL", &[])),
            (Product::Garnet, Table::Zset) => {
                Some(Request::new("ZRANGE", &["0", "-1", "WITHSCORES"]))
            }
            _ => None,
        }
    }

    /// Requests the TTLs of the next members, if any are left.
    fn expiries(self, members: &Members, from: Bound<&Bytes>) -> Option<Request> {
        let (command, keyword) = match self {
            Table::Hash => ("HPEXPIRETIME", "FIELDS"),
            Table::Set => ("SPEXPIRETIME", "MEMBERS"),
            Table::Zset => ("ZPEXPIRETIME", "MEMBERS"),
        };
        let names = members
            .range::<Bytes, _>((from, Bound::Unbounded))
            .take(PART);
        let count = names.clone().count();
        let mut request = Request::new(command, &[keyword, &count.to_string()]);
        request.args.extend(names.map(|(name, _)| name.clone()));
        (count > 0).then_some(request)
    }

    /// Stores the reply to `request`, and sets the request that follows it. Returns `None` for an invalid reply.
    fn accept(
        self,
        members: &mut Members,
        product: Product,
        request: &Request,
        reply: Value,
        next: &mut Option<Request>,
    ) -> Option<()> {
        if reads_expiries(request) {
            let names = &request.args[2..];
            let times = reply
                .elements()
                .filter(|times| times.len() == names.len())?;
            for (name, time) in names.iter().zip(times) {
                match time.integer()? {
                    -1 => {}
                    -2 => drop(members.remove(name)),
                    unix_ms => members.get_mut(name)?.expires_ms = Some(unix_ms),
                }
            }
            *next = self.expiries(members, Bound::Excluded(names.last()?));
            return Some(());
        }
        let (cursor, elements) = if request.command.ends_with("SCAN") {
            scan_page(reply)?
        } else {
            (None, strings(reply)?)
        };
        if cursor.is_some()
            && let Some(request) = self.read_at_once(product)
        {
            *next = Some(request);
            return Some(());
        }
        let mut elements = elements.into_iter();
        while let Some(name) = elements.next() {
            let value = match self {
                Table::Hash => elements.next()?,
                Table::Set => Vec::new(),
                Table::Zset => score_text(parse_score(&elements.next()?)?),
            };
            members.insert(
                name,
                Member {
                    value,
                    expires_ms: None,
                },
            );
        }
        *next = cursor
            .map(|cursor| self.scan(&cursor))
            .or_else(|| self.expiries(members, Bound::Unbounded));
        Some(())
    }

    fn write(self, members: &Members, job: &mut Job) {
        let pairs = members.iter().map(|(name, member)| (name, &member.value));
        match self {
            Table::Hash => push_parts(job, "HSET", pairs.map(|(name, value)| [name, value])),
            Table::Set => push_parts(job, "SADD", pairs.map(|(name, _)| [name])),
            Table::Zset => push_parts(job, "ZADD", pairs.map(|(name, score)| [score, name])),
        }
        for (name, member) in members {
            let Some(unix_ms) = member.expires_ms else {
                continue;
            };
            let (command, keyword) = match self {
                Table::Hash => ("HPEXPIREAT", "FIELDS"),
                Table::Set => ("SPEXPIREAT", "MEMBERS"),
                Table::Zset => ("ZPEXPIREAT", "MEMBERS"),
            };
            push(
                job,
                command,
                &[
                    unix_ms.to_string().as_bytes(),
                    keyword.as_bytes(),
                    b"1",
                    name,
                ],
            );
        }
    }
}

pub(super) fn reads_expiries(request: &Request) -> bool {
    request.command.ends_with("EXPIRETIME")
}

/// Parses a score as any server prints it.
pub(super) fn parse_score(text: &[u8]) -> Option<f64> {
    str::from_utf8(text).ok()?.parse().ok()
}

/// Servers print the same score with different digits, and only some keep the sign of zero.
pub(super) fn score_text(score: f64) -> Bytes {
    format!("{:?}", score + 0.0).into_bytes()
}

fn push_parts<'a, const N: usize>(
    job: &mut Job,
    command: &str,
    elements: impl Iterator<Item = [&'a Bytes; N]>,
) {
    let (mut elements, mut part, mut size) = (elements.peekable(), Vec::new(), 0);
    while let Some(element) = elements.next() {
        size += element.iter().map(|arg| arg.len()).sum::<usize>();
        part.extend(element);
        if part.len() == PART * N || size >= PART_BYTES || elements.peek().is_none() {
            push(job, command, &part);
            part.clear();
            size = 0;
        }
    }
}

#[derive(PartialEq)]
pub(super) struct Member {
    /// A field's value or a score.
    pub(super) value: Bytes,
    expires_ms: Option<i64>,
}

pub(super) type Members = BTreeMap<Bytes, Member>;

#[derive(PartialEq)]
pub(super) enum Content {
    String(Bytes),
    /// A string and its ETag, which is not 0.
    Tagged(Bytes, i64),
    List(Vec<Bytes>),
    Table(Table, Members),
    Stream(Stream),
    Json(Json),
    TimeSeries(Series),
}

impl Content {
    /// Whether the value is one that no key can have.
    pub(super) fn is_empty(&self) -> bool {
        match self {
            Content::List(elements) => elements.is_empty(),
            Content::Table(_, members) => members.is_empty(),
            _ => false,
        }
    }

    /// A copy that has replaced a key with an ETag may have a later one than the original.
    pub(super) fn is_copy_of(&self, original: &Content, now_ms: i64) -> bool {
        match (self, original) {
            (Content::Tagged(copy, _), Content::String(bytes)) => copy == bytes,
            (Content::Tagged(copy, new), Content::Tagged(bytes, old)) => {
                copy == bytes && new >= old
            }
            (Content::Table(table, copy), Content::Table(other, members)) => {
                // The two were read at different times.
                let has_expired = |it: &Member| {
                    it.expires_ms
                        .is_some_and(|at| at <= now_ms + CLOCK_TOLERANCE_MS)
                };
                let covers = |a: &Members, b: &Members| {
                    b.iter()
                        .all(|(name, it)| a.get(name).map_or(has_expired(it), |found| found == it))
                };
                table == other && covers(copy, members) && covers(members, copy)
            }
            _ => self == original,
        }
    }

    /// Appends the requests that replace the job's key with this value.
    pub(super) fn write(&self, expiry: Option<Expiry>, job: &mut Job) {
        match self {
            // SET replaces any type too, and does not lower the key's ETag.
            Content::String(bytes) | Content::Tagged(bytes, _) => push(job, "SET", &[bytes]),
            _ => push::<&str>(job, "UNLINK", &[]),
        }
        match self {
            Content::String(_) => {}
            Content::Tagged(bytes, etag) => push(
                job,
                "SETWITHETAG",
                &[bytes.as_slice(), b"MINETAG", etag.to_string().as_bytes()],
            ),
            Content::List(elements) => {
                push_parts(job, "RPUSH", elements.iter().map(|element| [element]))
            }
            Content::Table(table, members) => table.write(members, job),
            Content::Stream(stream) => stream.write(job),
            Content::TimeSeries(series) => series.write(job),
            Content::Json(json) => push(job, "JSON.SET", &[b"$".as_slice(), &json.view().text()]),
        }
        if let Some(expiry) = expiry {
            push(job, "PEXPIREAT", &[expiry.unix_ms.to_string()]);
        }
    }
}

/// A value that is being read.
pub(super) struct Fetch {
    content: Outcome<Option<Content>>,
    /// `None` once the read has ended.
    pub(super) next: Option<Request>,
    /// The number of elements at the last [`Fetch::check_progress`].
    elements: u64,
    /// The number of replies since one had a new element.
    idle_replies: u64,
}

impl Fetch {
    /// Reads a string from a server that may have ETags.
    pub(super) fn tagged() -> Fetch {
        Fetch {
            content: Ok(Some(Content::Tagged(Vec::new(), 0))),
            next: Some(Request::new("GETWITHETAG", &[])),
            ..Fetch::new(&Kind::String)
        }
    }

    pub(super) fn new(kind: &Kind) -> Fetch {
        let (content, request) = match kind {
            Kind::String => (Content::String(Vec::new()), Request::new("GET", &[])),
            // A source may report a document under a type name that is not known here.
            Kind::Json | Kind::Other(_) => (
                Content::Json(Json::default()),
                Request::new("JSON.GET", &[]),
            ),
            Kind::TimeSeries => (
                Content::TimeSeries(Series::default()),
                Request::new("TS.INFO", &[]),
            ),
            Kind::List => (Content::List(Vec::new()), list_part(0)),
            Kind::Table(table) => (Content::Table(*table, Members::new()), table.scan("0")),
            Kind::Stream => (
                Content::Stream(Stream::default()),
                Stream::entries_from("-"),
            ),
        };
        Fetch {
            content: Ok(Some(content)),
            next: Some(request),
            elements: 0,
            idle_replies: 0,
        }
    }

    pub(super) fn accept(&mut self, product: Product, request: &Request, reply: Value) {
        let command = request.command;
        match error_text(&reply) {
            // Garnet has no ETags in cluster mode, or in its first versions. Other errors fail the key, to keep its ETag.
            Some(error)
                if command == "GETWITHETAG"
                    && (Wording::UnknownCommand.matches(&error)
                        || Wording::NotInClusterMode.matches(&error)
                        || error.starts_with("WRONGTYPE")) =>
            {
                *self = Fetch::new(&Kind::String)
            }
            None if command == "GETWITHETAG" && reply.is_null() => {
                *self = Fetch::new(&Kind::String)
            }
            // A server without the command has no such TTLs. Any other error fails the key, whose TTLs would be lost.
            Some(error) if reads_expiries(request) && Wording::UnknownCommand.matches(&error) => {}
            // The read has failed, which is harmless if the key has gone.
            _ if command == "EXISTS" => {
                if reply.integer() == Some(0) {
                    self.content = Ok(None);
                }
            }
            // Garnet 1 reports a JSON document as a string that has no value.
            None if reply.is_null() && command == "GET" => *self = Fetch::new(&Kind::Json),
            Some(error) => self.fail_if_present(format!("{command} failed: {error}")),
            None if reply.is_null() && command == "JSON.GET" => {
                self.fail_if_present("unexpected reply to JSON.GET: no value".to_owned())
            }
            None => {
                if self.store(product, request, reply).is_none() {
                    self.content = Err(format!("unexpected reply to {command}"));
                }
            }
        }
    }

    /// Fails a read that would not end. `length` is the value's length before the read, if the server has reported it.
    pub(super) fn check_progress(&mut self, length: Option<u64>) {
        let Some(next) = self.next.as_ref().filter(|next| !reads_expiries(next)) else {
            return;
        };
        let elements = match &self.content {
            Ok(Some(Content::List(elements))) => elements.len(),
            Ok(Some(Content::Table(_, members))) => members.len(),
            Ok(Some(Content::Stream(stream))) => stream.entry_count(),
            _ => return,
        } as u64;
        self.idle_replies = if elements > self.elements {
            0
        } else {
            self.idle_replies + 1
        };
        self.elements = elements;
        // Expired members make a scan return empty pages.
        let cause = if self.idle_replies > IDLE_REPLIES_MAX + length.unwrap_or(0) / 100 {
            "its replies have no new elements"
        } else if length.is_some_and(|length| elements.saturating_sub(GROWTH_MAX) / 4 > length) {
            "the key grows as fast as it is read"
        } else {
            return;
        };
        self.content = Err(format!("{} does not end: {cause}", next.command));
        self.next = None;
    }

    fn fail_if_present(&mut self, reason: String) {
        (self.content, self.next) = (Err(reason), Some(Request::new("EXISTS", &[])));
    }

    fn store(&mut self, product: Product, request: &Request, reply: Value) -> Option<()> {
        match self.content.as_mut().ok()?.as_mut()? {
            Content::String(bytes) => *bytes = string(reply)?,
            content @ Content::Tagged(..) => {
                let [etag, bytes] = <[Value; 2]>::try_from(reply.elements()?).ok()?;
                *content = match etag.integer()? {
                    0 => Content::String(string(bytes)?),
                    etag => Content::Tagged(string(bytes)?, etag),
                };
            }
            Content::Json(json) => *json = Json::parse(&string(reply)?).ok()?,
            Content::List(elements) => {
                let part = strings(reply)?;
                self.next = (part.len() == PART).then(|| list_part(elements.len() + PART));
                elements.extend(part);
            }
            Content::Table(table, members) => {
                table.accept(members, product, request, reply, &mut self.next)?
            }
            Content::TimeSeries(series) => series.accept(&reply, &mut self.next)?,
            Content::Stream(stream) => stream.accept(request, reply, &mut self.next)?,
        }
        Some(())
    }

    pub(super) fn finish(self) -> Outcome<Option<Content>> {
        Ok(self.content?.filter(|content| !content.is_empty()))
    }
}

fn list_part(first: usize) -> Request {
    Request::new(
        "LRANGE",
        &[&first.to_string(), &(first + PART - 1).to_string()],
    )
}

#[cfg(test)]
mod tests {
    use almandine_storage::Rng;

    use super::*;

    fn random_reply(rng: &mut Rng, depth: u32) -> Value {
        const WORDS: [&str; 7] = ["0", "1", "1-1", "nan", "", "groups", "last-generated-id"];
        match rng.bits() % 8 {
            0 => Value::NilBulk,
            1 => Value::Integer((rng.bits() % 4) as i64 - 2),
            2..=5 if depth < 3 => Value::Array(
                (0..rng.bits() % 4)
                    .map(|_| random_reply(rng, depth + 1))
                    .collect(),
            ),
            _ => Value::bulk(WORDS[rng.bits() as usize % WORDS.len()]),
        }
    }

    #[test]
    fn a_malformed_reply_fails_only_its_key() {
        for seed in 0..5000 {
            let mut rng = Rng::new(seed);
            let kinds = [
                "string",
                "list",
                "hash",
                "set",
                "zset",
                "stream",
                "TSDB-TYPE",
                "module",
            ];
            for mut fetch in kinds
                .map(|it| Fetch::new(&Kind::named(it)))
                .into_iter()
                .chain([Fetch::tagged()])
            {
                while let Some(request) = fetch.next.take() {
                    fetch.accept(
                        [Product::Garnet, Product::Other][seed as usize % 2],
                        &request,
                        random_reply(&mut rng, 0),
                    );
                    assert!(
                        fetch.content.is_ok()
                            || fetch.next.as_ref().is_none_or(|it| it.command == "EXISTS"),
                        "seed {seed}"
                    );
                }
                if let Err(reason) = fetch.finish() {
                    assert!(reason.starts_with("unexpected reply"), "seed {seed}");
                }
            }
        }
    }
}
