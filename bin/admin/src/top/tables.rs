//! The tables of nodes, commands and the causes of slowness.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::ops::Add;

use ratatui::style::{Color, Stylize};
use ratatui::text::Span;
use ratatui::widgets::Table;

use super::causes::ErrorCount;
use super::probe::{History, Reading};
use super::sampler::Snapshot;
use super::style::Column::{Number, Rest, Text};
use super::style::{LATENCY, REQUESTS, age, amount, bandwidth, duration, or_dash, table, text};
use crate::deployment::State;
use crate::output;
use crate::status::NodeRow;

const TREND_LENGTH: usize = 12;

pub(super) fn nodes(nodes: &[(&NodeRow, &Reading)], width: u16) -> Table<'static> {
    // One scale for all nodes makes an imbalance visible.
    let recent = nodes
        .iter()
        .flat_map(|(_, reading)| reading.rates.0.iter().take(TREND_LENGTH));
    let peak = recent.copied().fold(1, u64::max);
    let columns = [
        Text("ADDRESS"),
        Text("ROLE"),
        Text("STATE"),
        Text("ZONE"),
        Text("VERSION"),
        Text("VOTE"),
        Number("SLOTS", 5),
        Number("KEYS", 7),
        Number("MEMORY", 11),
        Number("TIER", 11),
        Number("LAG", 11),
        Number("CPU", 5),
        Number("P99", 7),
        Number("REQ/S", 6),
        Text("TREND"),
    ];
    let optional = [
        "VERSION", "ZONE", "VOTE", "SLOTS", "TREND", "LAG", "CPU", "KEYS", "TIER", "MEMORY", "P99",
        "ROLE", "REQ/S",
    ];
    let rows = nodes.iter().map(|(node, reading)| {
        let activity = reading.activity.as_ref();
        let colour = match node.state {
            State::Up => Color::Green,
            State::Down | State::Impaired | State::NoQuorum | State::NoReplicas => Color::Red,
            _ => Color::Yellow,
        };
        [
            match node.primary {
                Some(_) => text(format!("  {}", node.address)),
                None => text(&node.address).bold(),
            },
            text(format!(
                "{}{}",
                node.role,
                if node.is_draining { ", draining" } else { "" }
            )),
            text(format!("● {}", node.state)).fg(colour),
            or_dash(node.zone.as_ref()),
            or_dash(node.version.as_ref()),
            or_dash(node.vote),
            or_dash(node.slots),
            or_dash(node.keys.map(|keys| amount(keys as f64))),
            or_dash(node.memory_bytes.map(output::bytes)),
            or_dash(node.tier_bytes.map(output::bytes)),
            or_dash(node.lag_bytes.map(output::bytes)),
            or_dash(activity.map(|it| format!("{:.0}%", it.cpu * 100.0))),
            or_dash(
                activity
                    .and_then(|it| it.all.latency.percentile(99.0))
                    .map(duration),
            ),
            or_dash(activity.map(|it| amount(it.all.per_second))).bold(),
            trend(&reading.rates, peak),
        ]
    });
    table(columns, &optional, rows.collect(), width)
}

fn trend(history: &History, peak: u64) -> Span<'static> {
    const BARS: [char; 8] = [' ', '▁', '▂', '▃', '▄', '▅', '▆', '▇'];
    let values = (0..TREND_LENGTH)
        .rev()
        .map(|age| history.0.get(age).copied().unwrap_or(0));
    values
        .map(|value| BARS[value.saturating_mul(7).div_ceil(peak) as usize])
        .collect::<String>()
        .fg(REQUESTS)
}

/// A table, or the reason why it would be empty.
pub(super) type Listing = Result<Table<'static>, &'static str>;

pub(super) fn commands(snapshot: &Snapshot, width: u16) -> Listing {
    let mut commands: Vec<_> = snapshot.total.commands.iter().collect();
    if commands.is_empty() {
        return Err("No requests in the last interval.");
    }
    commands.sort_by(|(_, a), (_, b)| b.per_second.total_cmp(&a.per_second));
    let rows = commands.into_iter().map(|(name, requests)| {
        let [p50, p99] =
            [50.0, 99.0].map(|percent| or_dash(requests.latency.percentile(percent).map(duration)));
        [
            text(name.to_uppercase().replace('|', " ")),
            text(amount(requests.per_second)).fg(REQUESTS),
            p50,
            p99,
        ]
    });
    let columns = [
        Rest("COMMAND", 10),
        Number("REQ/S", 6),
        Number("P50", 7),
        Number("P99", 7),
    ];
    Ok(table(columns, &["P50", "P99"], rows.collect(), width))
}

pub(super) fn slow_commands(snapshot: &Snapshot, width: u16) -> Listing {
    let mut entries: Vec<_> = snapshot
        .nodes()
        .flat_map(|(node, reading)| reading.slow.iter().map(move |entry| (node, entry)))
        .collect();
    if entries.is_empty() {
        return Err(match snapshot.nodes().any(|(_, it)| it.denies_slow_log) {
            true => "SLOWLOG GET is denied.",
            false => "No slow commands.",
        });
    }
    entries.sort_by_key(|(_, entry)| (entry.age_seconds, Reverse(entry.micros)));
    let rows = entries.into_iter().map(|(node, entry)| {
        [
            text(age(entry.age_seconds)).dim(),
            text(duration(entry.micros)).fg(LATENCY),
            text(&entry.text),
            text(&node.address).dim(),
        ]
    });
    let columns = [
        Number("AGE", 3),
        Number("TOOK", 7),
        Rest("COMMAND", 18),
        Text("NODE"),
    ];
    Ok(table(columns, &["NODE"], rows.collect(), width))
}

pub(super) fn hot_keys(snapshot: &Snapshot, width: u16) -> Listing {
    let mut keys: Vec<_> = snapshot
        .nodes()
        .flat_map(|(node, reading)| reading.hot.keys.iter().map(move |key| (node, key)))
        .collect();
    if keys.is_empty() {
        return Err("No keys measured yet.");
    }
    keys.sort_by_key(|(_, key)| {
        Reverse((
            key.cpu.map(|cpu| (cpu * 1e6) as u64),
            key.bytes_per_second.map(|rate| rate as u64),
        ))
    });
    let rows = keys.into_iter().map(|(node, key)| {
        [
            text(&key.name),
            or_dash(key.cpu.map(|cpu| format!("{:.1}%", cpu * 100.0))).yellow(),
            or_dash(key.calls_per_second.map(amount)),
            or_dash(key.bytes_per_second.map(bandwidth)),
            text(&node.address).dim(),
        ]
    });
    let columns = [
        Rest("KEY", 16),
        Number("CPU", 6),
        Number("REQ/S", 6),
        Number("TRAFFIC", 13),
        Text("NODE"),
    ];
    Ok(table(
        columns,
        &["TRAFFIC", "REQ/S", "NODE"],
        rows.collect(),
        width,
    ))
}

pub(super) fn big_keys(snapshot: &Snapshot, width: u16) -> Listing {
    let mut keys: Vec<_> = snapshot
        .nodes()
        .flat_map(|(node, reading)| reading.causes.big_keys.iter().map(move |key| (node, key)))
        .collect();
    if keys.is_empty() {
        return Err("No keys found.");
    }
    keys.sort_by_key(|(_, key)| Reverse(key.bytes));
    let rows = keys.into_iter().map(|(node, key)| {
        [
            text(&key.name),
            text(&key.kind).dim(),
            text(output::bytes(key.bytes)).yellow(),
            or_dash(key.elements.map(|count| amount(count as f64))),
            text(&node.address).dim(),
        ]
    });
    let columns = [
        Rest("KEY", 14),
        Text("TYPE"),
        Number("SIZE", 11),
        Number("ITEMS", 7),
        Text("NODE"),
    ];
    Ok(table(
        columns,
        &["TYPE", "NODE", "ITEMS"],
        rows.collect(),
        width,
    ))
}

pub(super) fn slow_clients(snapshot: &Snapshot, width: u16) -> Listing {
    let mut clients: Vec<_> = snapshot
        .nodes()
        .flat_map(|(node, reading)| reading.causes.clients.iter().map(move |it| (node, it)))
        .collect();
    if clients.is_empty() {
        return Err("No client is behind.");
    }
    clients.sort_by_key(|(_, it)| Reverse(it.output_bytes.saturating_add(it.input_bytes)));
    let rows = clients.into_iter().map(|(node, client)| {
        [
            text(&client.name),
            text(&client.kind).dim(),
            text(output::bytes(client.output_bytes)).yellow(),
            text(output::bytes(client.input_bytes)),
            text(&node.address).dim(),
        ]
    });
    let columns = [
        Rest("CLIENT", 16),
        Text("TYPE"),
        Number("REPLIES", 11),
        Number("REQUESTS", 11),
        Text("NODE"),
    ];
    Ok(table(
        columns,
        &["TYPE", "NODE", "REQUESTS"],
        rows.collect(),
        width,
    ))
}

pub(super) fn errors(snapshot: &Snapshot, width: u16) -> Listing {
    let mut sums: BTreeMap<&str, ErrorCount> = BTreeMap::new();
    for (code, count) in snapshot.nodes().flat_map(|(_, it)| &it.causes.errors) {
        let sum = sums.entry(code).or_default();
        sum.total = sum.total.saturating_add(count.total);
        sum.per_second = sum
            .per_second
            .into_iter()
            .chain(count.per_second)
            .reduce(f64::add);
    }
    let mut errors = Vec::from_iter(sums);
    if errors.is_empty() {
        return Err("No error replies.");
    }
    errors.sort_by_key(|(_, it)| Reverse((it.per_second.unwrap_or(0.0).ceil() as u64, it.total)));
    let rows = errors.into_iter().map(|(code, count)| {
        [
            text(code),
            or_dash(count.per_second.map(amount)).red(),
            text(amount(count.total as f64)),
        ]
    });
    let columns = [Rest("ERROR", 11), Number("PER S", 6), Number("TOTAL", 6)];
    Ok(table(columns, &[], rows.collect(), width))
}
