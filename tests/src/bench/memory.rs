//! Bytes per key.

use super::Failure;
use super::case::{encode_lines, fill, value};
use super::servers::{Instance, Pinning, ServerSet, ServerSpec};
use super::table::Table;
use crate::resp::{Client, encode_request};

/// A dataset's name and a function that encodes its i-th request.
type Dataset = (&'static str, fn(&mut Vec<u8>, usize));

const DATASETS: [Dataset; 8] = [
    ("string, key of 12 and value of 16 bytes", string),
    ("hash of 5 fields: names and values of 2 bytes", small_hash),
    ("hash of 5 fields: names and values of 6 bytes", hash),
    ("member of one sorted set", member),
    ("entry of one stream: two short fields", entry),
    (
        "expiring field of one hash: 12 and 16 bytes",
        |out, number| expiring_field(out, 0, number),
    ),
    (
        "expiring field, ten per hash: 12 and 16 bytes",
        |out, number| expiring_field(out, number / 10, number),
    ),
    (
        "expiring field, five per hash: 6 and 6 bytes",
        short_expiring_field,
    ),
];

/// Loads `count` items of each dataset into each server and returns a table of bytes per item. Servers are restarted
/// each time, because memory retained after a flush would hide the growth.
pub fn run(
    specs: &[ServerSpec],
    pinning: Pinning,
    count: usize,
    mut progress: impl FnMut(&str),
) -> Result<String, Failure> {
    let mut headers = vec![format!("bytes per item, {count} items")];
    for spec in specs {
        headers.push(format!("{} RSS", spec.name));
        headers.push("used_memory".to_owned());
    }
    let mut table = Table::new(headers);
    for (name, encode) in DATASETS {
        let mut cells = vec![name.to_owned()];
        for spec in specs {
            progress(&format!("{name}: {}", spec.name));
            let servers = ServerSet::start(std::slice::from_ref(spec), pinning)?;
            let (resident, used) = match measure(&servers.instances[0], count, encode) {
                Err(error) if error.to_string().contains("unknown command") => {
                    cells.extend(["-", "-"].map(str::to_owned));
                    continue;
                }
                measured => measured?,
            };
            cells.push(format!("{resident:.1}"));
            cells.push(used.map_or("-".to_owned(), |used| format!("{used:.1}")));
        }
        table.row(cells);
    }
    Ok(table.text())
}

fn measure(
    instance: &Instance,
    count: usize,
    encode: fn(&mut Vec<u8>, usize),
) -> Result<(f64, Option<f64>), Failure> {
    let mut client = instance.server.client();
    let resident = instance.server.resident_bytes();
    let used = used_memory(&mut client)?;
    fill(&mut client, count, encode)?;
    let per_item = |before: u64, after: u64| (after as f64 - before as f64) / count as f64;
    let used = match (used, used_memory(&mut client)?) {
        (Some(before), Some(after)) => Some(per_item(before, after)),
        _ => None,
    };
    Ok((per_item(resident, instance.server.resident_bytes()), used))
}

fn used_memory(client: &mut Client) -> Result<Option<u64>, Failure> {
    let info = client.call(&["INFO", "memory"])?.text().unwrap_or_default();
    let line = info
        .lines()
        .find_map(|line| line.strip_prefix("used_memory:"));
    Ok(line.and_then(|number| number.trim().parse().ok()))
}

fn string(out: &mut Vec<u8>, number: usize) {
    let key = format!("k{number:011}");
    encode_request(&[b"SET", key.as_bytes(), &value(16)], out);
}

fn small_hash(out: &mut Vec<u8>, number: usize) {
    hash_of(out, number, "f", "v");
}

fn hash(out: &mut Vec<u8>, number: usize) {
    hash_of(out, number, "field", "value");
}

fn hash_of(out: &mut Vec<u8>, number: usize, name: &str, value: &str) {
    let key = format!("h{number:011}");
    let mut args = vec!["HSET".to_owned(), key];
    for field in 0..5 {
        args.push(format!("{name}{field}"));
        args.push(format!("{value}{field}"));
    }
    encode_request(&args, out);
}

fn member(out: &mut Vec<u8>, number: usize) {
    let score = number.to_string();
    let member = format!("m{number:011}");
    encode_request(&["ZADD", "zset", &score, &member], out);
}

fn entry(out: &mut Vec<u8>, number: usize) {
    let (id, sensor) = (number + 1, number % 1000);
    encode_lines(
        &format!("XADD stream {id} sensor s{sensor:03} state running"),
        out,
    );
}

fn expiring_field(out: &mut Vec<u8>, hash: usize, number: usize) {
    let seconds = 3600 + number % 3600;
    let field = format!("f{number:011} v{number:015}");
    encode_lines(
        &format!("HSETEX h{hash:011} EX {seconds} FIELDS 1 {field}"),
        out,
    );
}

fn short_expiring_field(out: &mut Vec<u8>, number: usize) {
    let (hash, field, seconds) = (number / 5, number % 5, 3600 + number % 3600);
    let line = format!("HSETEX h{hash:011} EX {seconds} FIELDS 1 field{field} value{field}");
    encode_lines(&line, out);
}
