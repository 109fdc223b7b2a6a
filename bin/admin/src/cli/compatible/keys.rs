//! `--scan` and `--bigkeys`.

use std::collections::BTreeMap;
use std::thread;

use almandine_protocol::{Value, write_request};
use anyhow::{Result, bail};

use super::flags::Flags;
use super::link::error_text;
use super::style::{Style, quoted};
use crate::cli::print;
use crate::client::Connection;
use crate::output;

/// The types that have a size, with the command that returns it and its unit.
const SIZES: [(&str, &str, &str); 6] = [
    ("hash", "HLEN", "fields"),
    ("list", "LLEN", "items"),
    ("set", "SCARD", "members"),
    ("stream", "XLEN", "entries"),
    ("string", "STRLEN", "bytes"),
    ("zset", "ZCARD", "members"),
];
const WINDOW_BYTES: usize = 32 * 1024;

/// Visits each page of keys, and pauses for `-i` after every `pages_per_pause`.
fn scan(
    connection: &mut Connection,
    flags: &Flags,
    pages_per_pause: u64,
    mut visit: impl FnMut(&mut Connection, &[&[u8]]) -> Result<()>,
) -> Result<()> {
    let (pattern, count) = (flags.pattern.as_encoded_bytes(), flags.count.to_string());
    let mut cursor = b"0".to_vec();
    for page in 1_u64.. {
        connection.request::<&[u8]>(&[
            b"SCAN",
            &cursor,
            b"MATCH",
            pattern,
            b"COUNT",
            count.as_bytes(),
        ])?;
        let reply = connection.receive()?;
        if let Some(error) = error_text(&reply) {
            bail!("SCAN error: {error}");
        }
        let parts = reply.elements().unwrap_or_default();
        let [Value::Bulk(next), Value::Array(keys)] = &parts[..] else {
            bail!("SCAN error: the reply is not a cursor and a list");
        };
        visit(
            connection,
            &Vec::from_iter(keys.iter().filter_map(Value::bytes)),
        )?;
        cursor.clone_from(next);
        if cursor == b"0" {
            break;
        }
        if page.is_multiple_of(pages_per_pause) {
            thread::sleep(flags.interval);
        }
    }
    Ok(())
}

pub(super) fn list(connection: &mut Connection, flags: &Flags) -> Result<()> {
    let is_quoted = flags.style() == Style::Formatted;
    scan(connection, flags, 1, |_, keys| {
        let mut lines = Vec::new();
        for key in keys {
            match is_quoted {
                true => lines.extend(quoted(key).bytes()),
                false => lines.extend_from_slice(key),
            }
            lines.push(b'\n');
        }
        Ok(print(&lines)?)
    })
}

/// The keys of one type.
#[derive(Default)]
struct Tally {
    keys: u64,
    size: u64,
    largest_size: u64,
    largest_key: String,
}

pub(super) fn find_largest(connection: &mut Connection, flags: &Flags) -> Result<()> {
    let expected = count(&connection.call(&["DBSIZE"])?);
    let mut tallies = BTreeMap::from(SIZES.map(|(kind, ..)| (kind.to_owned(), Tally::default())));
    let (mut seen, mut name_bytes) = (0, 0);
    output::line("\n# Measuring every key of this database. Add -i SECONDS to reduce the load.\n");
    scan(connection, flags, 100, |connection, keys| {
        let percent = 100.0 * ratio(seen, expected);
        for (key, (kind, size)) in keys.iter().zip(measure(connection, keys)?) {
            // The key was deleted after the scan.
            if kind == "none" {
                continue;
            }
            let tally = tallies.entry(kind.clone()).or_default();
            seen += 1;
            name_bytes += key.len() as u64;
            tally.keys += 1;
            tally.size = tally.size.saturating_add(size);
            if size > tally.largest_size {
                let (key, unit) = (quoted(key), unit(&kind));
                output::line(format_args!(
                    "[{percent:05.2}%] Biggest {kind:6} found so far {key} with {size} {unit}"
                ));
                (tally.largest_size, tally.largest_key) = (size, key);
            }
        }
        Ok(())
    })?;
    print_summary(&tallies, seen, name_bytes);
    Ok(())
}

fn print_summary(tallies: &BTreeMap<String, Tally>, seen: u64, name_bytes: u64) {
    let mean = ratio(name_bytes, seen);
    output::line("\n-------- summary -------\n");
    output::line(format_args!("Sampled {seen} keys in the keyspace!"));
    output::line(format_args!(
        "Total key length in bytes is {name_bytes} (avg len {mean:.2})\n"
    ));
    for (kind, tally) in tallies.iter().filter(|(_, it)| it.largest_size > 0) {
        let (key, size, unit) = (&tally.largest_key, tally.largest_size, unit(kind));
        output::line(format_args!(
            "Biggest {kind:>6} found {key} has {size} {unit}"
        ));
    }
    output::line("");
    for (kind, &Tally { keys, size, .. }) in tallies {
        let (percent, mean, unit) = (ratio(100 * keys, seen), ratio(size, keys), unit(kind));
        output::line(format_args!(
            "{keys} {kind}s with {size} {unit} ({percent:05.2}% of keys, avg size {mean:.2})"
        ));
    }
}

/// Returns the type and the size of each key. A type without a size has 0.
fn measure(connection: &mut Connection, keys: &[&[u8]]) -> Result<Vec<(String, u64)>> {
    let kinds = call_for_each(connection, keys.iter().map(|key| ("TYPE", *key)))?;
    let kinds = Vec::from_iter(kinds.iter().map(|it| it.text().unwrap_or_default()));
    let command = |kind: &str| SIZES.iter().find(|it| it.0 == kind).map(|it| it.1);
    let requests = kinds
        .iter()
        .zip(keys)
        .filter_map(|(kind, key)| Some((command(kind)?, *key)));
    let mut sizes = call_for_each(connection, requests)?.into_iter();
    let measured = kinds.into_iter().map(|kind| {
        let size = command(&kind).and_then(|_| sizes.next());
        (kind, size.as_ref().map_or(0, count))
    });
    Ok(measured.collect())
}

fn call_for_each<'a>(
    connection: &mut Connection,
    commands: impl Iterator<Item = (&'static str, &'a [u8])>,
) -> Result<Vec<Value>> {
    let requests = Vec::from_iter(commands.map(|(command, key)| {
        let mut request = Vec::new();
        write_request([command.as_bytes(), key].into_iter(), &mut request);
        request
    }));
    let replies = connection.pipeline(requests.iter().map(Vec::as_slice), WINDOW_BYTES)?;
    // A key may have changed its type in the meantime.
    match replies
        .iter()
        .filter_map(error_text)
        .find(|it| !it.starts_with("WRONGTYPE"))
    {
        Some(error) => bail!("Cannot measure a key: {error}"),
        None => Ok(replies),
    }
}

fn unit(kind: &str) -> &'static str {
    SIZES.iter().find(|it| it.0 == kind).map_or("?", |it| it.2)
}

fn count(reply: &Value) -> u64 {
    reply.integer().map_or(0, i64::unsigned_abs)
}

fn ratio(part: u64, whole: u64) -> f64 {
    part as f64 / whole.max(1) as f64
}
