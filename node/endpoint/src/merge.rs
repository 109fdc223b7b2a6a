//! Combines the replies to the parts of a request.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use almandine_catalog::Args;
use almandine_forwarding::policy::Merge;
use almandine_protocol::{Reply, Value, Version, decode, number};

/// How the parts of one request belong together.
#[derive(Debug)]
pub(crate) struct Merger {
    pub(crate) merge: Merge,
    pub(crate) writes: bool,
    /// With [`Merge::ByKey`], the part that has each key.
    pub(crate) keys: Vec<usize>,
    /// With [`Merge::Pick`], a number that differs between requests.
    pub(crate) choice: usize,
    /// With [`Merge::Log`], the most entries.
    pub(crate) limit: usize,
    /// With [`Merge::Info`], the one database to list, because not all shards are asked.
    pub(crate) only_database: Option<usize>,
}

/// Whether a request is an INFO that does not name the keyspace section. Libraries send it to check a connection.
pub(crate) fn is_plain_info(args: Args<'_>) -> bool {
    let names_keyspace = |at| {
        ["keyspace", "all", "everything"]
            .iter()
            .any(|it| args.is(at, it))
    };
    args.is(0, "info") && !(1..args.len()).any(names_keyspace)
}

/// Returns how many entries a request for a log asks for. The shards have refused or emptied what is not valid.
pub(crate) fn log_limit(args: Args<'_>) -> usize {
    const DEFAULT: usize = 10;
    let count = args.get(2).and_then(number::parse_u64);
    match count.and_then(|count| usize::try_from(count).ok()) {
        _ if args.len() < 3 => DEFAULT,
        count => count.unwrap_or(usize::MAX),
    }
}

/// A reply and its encoding.
type Decoded<'a> = (Value, &'a [u8]);

impl Merger {
    /// Writes one reply, and then the pushes that came with the parts. After CLIENT REPLY OFF there are only those.
    pub(crate) fn write<'a>(&self, outputs: impl Iterator<Item = &'a [u8]>, out: &mut Vec<u8>) {
        let (pushes, replies): (Vec<_>, Vec<_>) = outputs
            .flat_map(|output| values(output).enumerate())
            .partition(|(nth, (value, _))| *nth > 0 || matches!(value, Value::Push(_)));
        let replies = Vec::from_iter(replies.into_iter().map(|(_, reply)| reply));
        let start = out.len();
        let mut reply = Reply::new(out, Version::Resp3);
        if !replies.is_empty() && self.combine(&replies, &mut reply).is_none() {
            reply.rewind(start);
            reply.error(b"ERR The replies of the shards cannot be combined");
        }
        pushes
            .iter()
            .for_each(|(_, (_, bytes))| reply.encoded(bytes));
    }

    fn combine(&self, replies: &[Decoded<'_>], reply: &mut Reply<'_>) -> Option<()> {
        let success = replies.iter().find(|(value, _)| !value.is_error());
        let errors = replies.iter().filter(|(value, _)| value.is_error());
        let error = errors.min_by_key(|(_, bytes)| {
            (
                !bytes.starts_with(b"-UNCERTAIN"),
                bytes.starts_with(b"-NOTBUSY"),
            )
        });
        match (self.merge, success, error) {
            (Merge::Any, Some((_, bytes)), _) => reply.encoded(bytes),
            (_, Some(_), Some((error, bytes)))
                if self.writes && !bytes.starts_with(b"-UNCERTAIN") =>
            {
                reply.error(
                    &[
                        b"UNCERTAIN The request was applied to only some of its keys. For the others: ",
                        error.bytes()?,
                    ]
                    .concat(),
                );
            }
            (_, _, Some((_, bytes))) => reply.encoded(bytes),
            (Merge::All | Merge::Any, ..) => reply.encoded(replies[0].1),
            (Merge::Sum, ..) => reply.integer(
                replies
                    .iter()
                    .try_fold(0, |sum, (value, _)| value.integer()?.checked_add(sum))?,
            ),
            (Merge::Min, ..) => minimum(replies, reply)?,
            (Merge::Concatenate, ..) => {
                let lengths = replies
                    .iter()
                    .map(|(value, _)| elements(value).map(<[Value]>::len));
                reply.array(lengths.sum::<Option<usize>>()?);
                replies
                    .iter()
                    .for_each(|(_, bytes)| reply.encoded(body(bytes)));
            }
            (Merge::ByKey, ..) => {
                let mut parts =
                    Vec::from_iter(replies.iter().map(|(_, bytes)| values(body(bytes))));
                reply.array(self.keys.len());
                for &part in &self.keys {
                    reply.encoded(parts.get_mut(part)?.next()?.1);
                }
            }
            (Merge::Pick, ..) => {
                let found = Vec::from_iter(replies.iter().filter(|(value, _)| !value.is_null()));
                reply.encoded(
                    self.choice
                        .checked_rem(found.len())
                        .map_or(replies[0].1, |at| found[at].1),
                );
            }
            (Merge::Info, ..) => info(replies, self.only_database, reply)?,
            (Merge::Log, ..) => newest(replies, self.limit, reply),
        }
        Some(())
    }
}

fn values(mut bytes: &[u8]) -> impl Iterator<Item = Decoded<'_>> {
    std::iter::from_fn(move || {
        let (value, length) = decode(bytes).ok()??;
        Some((value, bytes.split_off(..length)?))
    })
}

/// Returns an encoded array without its header.
fn body(array: &[u8]) -> &[u8] {
    array
        .splitn(2, |&byte| byte == b'\n')
        .nth(1)
        .unwrap_or_default()
}

fn elements(value: &Value) -> Option<&[Value]> {
    match value {
        Value::Array(elements) => Some(elements),
        _ => None,
    }
}

fn minimum(replies: &[Decoded<'_>], reply: &mut Reply<'_>) -> Option<()> {
    let Some(first) = elements(&replies[0].0) else {
        reply.integer(replies.iter().map(|(value, _)| value.integer()).min()??);
        return Some(());
    };
    reply.array(first.len());
    for at in 0..first.len() {
        reply.integer(
            replies
                .iter()
                .map(|(value, _)| elements(value)?.get(at)?.integer())
                .min()??,
        );
    }
    Some(())
}

/// An entry of SLOWLOG has its time second, and one of ACL LOG last. ACL LOG RESET has no entries.
fn newest(replies: &[Decoded<'_>], limit: usize, reply: &mut Reply<'_>) {
    if elements(&replies[0].0).is_none() {
        return reply.encoded(replies[0].1);
    }
    let time = |entry: Value| {
        let fields = entry.elements()?;
        match fields.first()? {
            Value::Integer(_) => fields.get(1)?.integer(),
            _ => fields.last()?.integer(),
        }
    };
    let entries = replies.iter().flat_map(|(_, bytes)| values(body(bytes)));
    let mut entries = Vec::from_iter(entries.map(|(entry, bytes)| (Reverse(time(entry)), bytes)));
    entries.sort_by_key(|(time, _)| *time);
    entries.truncate(limit);
    reply.array(entries.len());
    entries.iter().for_each(|(_, bytes)| reply.encoded(bytes));
}

/// Combines the lines that the shards have for one database.
fn add_up(lines: &[&str]) -> Option<String> {
    let mut totals: Vec<(&str, u128)> = Vec::new();
    let mut all_expires = 0;
    for line in lines {
        let mut expires = 0;
        for (name, number) in line.split(',').filter_map(|field| field.split_once('=')) {
            let mut number = u128::from(number.parse::<u64>().ok()?);
            match name {
                "expires" => expires = number,
                "avg_ttl" => number *= expires,
                _ => {}
            }
            match totals.iter_mut().find(|(known, _)| *known == name) {
                Some((_, total)) => *total = total.saturating_add(number),
                None => totals.push((name, number)),
            }
        }
        all_expires += expires;
    }
    let field = |&(name, total): &(&str, u128)| match name {
        "avg_ttl" => format!("{name}={}", total / all_expires.max(1)),
        _ => format!("{name}={total}"),
    };
    Some(Vec::from_iter(totals.iter().map(field)).join(","))
}

/// The keyspace section comes last.
fn info(replies: &[Decoded<'_>], only: Option<usize>, reply: &mut Reply<'_>) -> Option<()> {
    const TITLE: &str = "# Keyspace\r\n";
    let texts: Vec<String> = replies
        .iter()
        .map(|(value, _)| value.text())
        .collect::<Option<_>>()?;
    let Some((others, _)) = texts[0].split_once(TITLE) else {
        reply.encoded(replies[0].1);
        return Some(());
    };
    let mut databases = BTreeMap::<usize, Vec<&str>>::new();
    let sections = texts
        .iter()
        .filter_map(|text| Some(text.split_once(TITLE)?.1));
    for line in sections.flat_map(str::lines) {
        if let Some((db, fields)) = line.strip_prefix("db").and_then(|it| it.split_once(':')) {
            databases.entry(db.parse().ok()?).or_default().push(fields);
        }
    }
    databases.retain(|db, _| only.is_none_or(|only| only == *db));
    let mut text = format!("{others}{TITLE}");
    for (db, lines) in databases {
        text += &format!("db{db}:{}\r\n", add_up(&lines)?);
    }
    match &replies[0].0 {
        Value::Verbatim(format, _) => reply.verbatim(format, text.as_bytes()),
        _ => reply.bulk(text.as_bytes()),
    }
    Some(())
}
