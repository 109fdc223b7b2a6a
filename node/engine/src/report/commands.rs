//! What each command has done and how long it took, errors, and what was slow: INFO commandstats, latencystats, errorstats;
//! LATENCY, SLOWLOG.

use almandine_catalog::CommandId;

use super::Source;
use super::fields::{Fields, Value};
use crate::stats::commandlog::{Entry, Kind};
use crate::stats::commands::Distribution;
use crate::stats::errors::ErrorStats;

/// Entries of SLOWLOG that a report has.
const SLOW_MAX: usize = 10;

/// The commands that were asked for, in the order of the table.
#[derive(Debug, Clone, Default)]
pub struct Commands(pub Vec<Asked>);

/// See [`Commands`].
#[derive(Debug, Clone, Copy)]
pub struct Asked {
    /// Its name.
    pub name: &'static str,
    /// How often it ran.
    pub calls: u64,
    /// Time of all calls, microseconds.
    pub micros: u64,
    /// Mean time of a call, microseconds.
    pub micros_each: f64,
    /// How often it was refused before it ran.
    pub rejected: u64,
    /// How often it answered with an error.
    pub failed: u64,
}

/// Commands of which single times are kept; empty without `latency-tracking`.
#[derive(Debug, Clone, Default)]
pub struct Latencies(pub Vec<Latency>);

/// See [`Latencies`].
#[derive(Debug, Clone)]
pub struct Latency {
    /// Of the command.
    pub name: &'static str,
    /// Calls, and the time of all, microseconds.
    pub total: (u64, u64),
    /// Those of `latency-tracking-info-percentiles`, and their times, microseconds.
    pub percentiles: Vec<(f64, f64)>,
    /// How the times are distributed.
    pub distribution: Distribution,
}

/// Error replies, by their code words.
#[derive(Debug, Clone, Default)]
pub struct Errors(pub ErrorStats);

/// What took long, by its name: the last of each.
#[derive(Debug, Clone, Default)]
pub struct Events(pub Vec<Event>);

/// See [`Events`].
#[derive(Debug, Clone, Copy)]
pub struct Event {
    /// Its name.
    pub name: &'static str,
    /// Unix time in seconds.
    pub time_s: i64,
    /// How long it took.
    pub took_ms: u64,
}

/// SLOWLOG.
#[derive(Debug, Clone, Default)]
pub struct SlowLog {
    /// How many entries it has.
    pub len: u64,
    /// The newest ones, newest first.
    pub newest: Vec<Entry>,
}

impl Commands {
    /// How it is now.
    pub fn take(source: &Source<'_>) -> Commands {
        let rows = source
            .stats
            .index
            .ids()
            .map(|id| (source.stats.index[id].name, source.stats.commands.row(id)));
        let rows = rows.filter(|(_, row)| !row.is_empty());
        let asked = rows.map(|(name, row)| Asked {
            name,
            calls: row.calls,
            micros: row.micros(),
            micros_each: row.micros_each(),
            rejected: row.rejected,
            failed: row.failed,
        });
        Commands(asked.collect())
    }

    /// As INFO shows them.
    pub fn fields(&self, to: &mut dyn Fields) {
        for asked in &self.0 {
            let text = format_args!(
                "calls={},usec={},usec_per_call={:.2},rejected_calls={},failed_calls={}",
                asked.calls, asked.micros, asked.micros_each, asked.rejected, asked.failed
            );
            to.field(&format!("cmdstat_{}", asked.name), Value::Composed(text));
        }
    }
}

impl Latencies {
    /// How it is now.
    pub fn take(source: &Source<'_>) -> Latencies {
        let params = source.shared.params;
        if !params.latency_tracking {
            return Latencies::default();
        }
        let wanted = &params.latency_tracking_info_percentiles;
        let of = |id: CommandId| {
            let row = source.stats.commands.row(id);
            let distribution = row.distribution()?;
            let times = wanted
                .iter()
                .map(|wanted| (*wanted, row.percentile(*wanted)));
            Some(Latency {
                name: source.stats.index[id].name,
                total: (row.calls, row.micros()),
                percentiles: times
                    .filter_map(|(wanted, time)| Some((wanted, time?)))
                    .collect(),
                distribution,
            })
        };
        Latencies(source.stats.index.ids().filter_map(of).collect())
    }

    /// As INFO shows them.
    pub fn fields(&self, to: &mut dyn Fields) {
        for latency in &self.0 {
            let times = latency.percentiles.iter();
            let times = times.map(|(percentile, micros)| format!("p{percentile}={micros:.3}"));
            let times: Vec<String> = times.collect();
            let name = format!("latency_percentiles_usec_{}", latency.name);
            to.text(&name, &times.join(","));
        }
    }
}

impl Errors {
    /// How it is now. Requests that could not be parsed were answered by the connections, with the word ERR.
    pub fn take(source: &Source<'_>) -> Errors {
        let traffic = source.shared.node.traffic.totals();
        let unparsed = traffic.since(source.stats.zero.traffic).protocol_errors;
        let mut errors = source.stats.errors.clone();
        if unparsed > 0 {
            errors.count_many("ERR", unparsed);
        }
        Errors(errors)
    }

    /// As INFO shows them.
    pub fn fields(&self, to: &mut dyn Fields) {
        for (code, count) in self.0.iter() {
            let count = format_args!("count={count}");
            to.field(&format!("errorstat_{code}"), Value::Composed(count));
        }
    }
}

impl Events {
    /// How it is now.
    pub fn take(source: &Source<'_>) -> Events {
        let events = source.stats.latency.events().filter_map(|(name, series)| {
            let last = series.samples().next_back()?;
            Some(Event {
                name,
                time_s: last.time_s,
                took_ms: last.took_ms,
            })
        });
        Events(events.collect())
    }
}

impl SlowLog {
    /// How it is now.
    pub fn take(source: &Source<'_>) -> SlowLog {
        let entries = source.stats.log.entries(Kind::Slow);
        SlowLog {
            len: entries.len() as u64,
            newest: entries.take(SLOW_MAX).cloned().collect(),
        }
    }
}
