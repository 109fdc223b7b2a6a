//! INFO commandstats, latencystats and errorstats, and summaries of LATENCY and SLOWLOG.

use almandine_catalog::CommandId;

use super::Source;
use super::fields::{Fields, Value};
use crate::stats::commandlog::{Entry, Kind};
use crate::stats::commands::Distribution;
use crate::stats::errors::ErrorStats;

/// Maximum number of slow log entries in a report.
const SLOW_MAX: usize = 10;

/// Statistics of the commands that have been used, in command table order.
#[derive(Debug, Clone, Default)]
pub struct Commands(pub Vec<CommandStat>);

/// Statistics of one command.
#[derive(Debug, Clone, Copy)]
pub struct CommandStat {
    pub name: &'static str,
    pub calls: u64,
    /// Total execution time.
    pub micros: u64,
    /// Mean execution time.
    pub micros_per_call: f64,
    /// Calls rejected before execution.
    pub rejected: u64,
    /// Calls that returned an error.
    pub failed: u64,
}

/// Per-command latency distributions; empty without `latency-tracking`.
#[derive(Debug, Clone, Default)]
pub struct Latencies(pub Vec<Latency>);

/// The latency distribution of one command.
#[derive(Debug, Clone)]
pub struct Latency {
    pub name: &'static str,
    /// Number of calls and their total time in microseconds.
    pub total: (u64, u64),
    /// Each of `latency-tracking-info-percentiles` with its latency in microseconds.
    pub percentiles: Vec<(f64, f64)>,
    pub distribution: Distribution,
}

/// Error reply counts by error code.
#[derive(Debug, Clone, Default)]
pub struct Errors(pub ErrorStats);

/// The latest spike of each latency event.
#[derive(Debug, Clone, Default)]
pub struct Events(pub Vec<Event>);

/// A latency spike.
#[derive(Debug, Clone, Copy)]
pub struct Event {
    pub name: &'static str,
    /// Unix time in seconds.
    pub time_s: i64,
    pub took_ms: u64,
}

/// SLOWLOG.
#[derive(Debug, Clone, Default)]
pub struct SlowLog {
    pub len: u64,
    /// The most recent entries, newest first.
    pub newest: Vec<Entry>,
}

impl Commands {
    pub fn collect(source: &Source<'_>) -> Commands {
        let rows = source
            .stats
            .index
            .ids()
            .map(|id| (source.stats.index[id].name, source.stats.commands.row(id)));
        let rows = rows.filter(|(_, row)| !row.is_empty());
        let stats = rows.map(|(name, row)| CommandStat {
            name,
            calls: row.calls,
            micros: row.micros(),
            micros_per_call: row.micros_per_call(),
            rejected: row.rejected,
            failed: row.failed,
        });
        Commands(stats.collect())
    }

    /// Writes the INFO fields.
    pub fn fields(&self, out: &mut dyn Fields) {
        for stat in &self.0 {
            let text = format_args!(
                "calls={},usec={},usec_per_call={:.2},rejected_calls={},failed_calls={}",
                stat.calls, stat.micros, stat.micros_per_call, stat.rejected, stat.failed
            );
            out.field(&format!("cmdstat_{}", stat.name), Value::Formatted(text));
        }
    }
}

impl Latencies {
    pub fn collect(source: &Source<'_>) -> Latencies {
        let params = source.shared.params;
        if !params.latency_tracking {
            return Latencies::default();
        }
        let wanted = &params.latency_tracking_info_percentiles;
        let latency_of = |id: CommandId| {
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
        Latencies(source.stats.index.ids().filter_map(latency_of).collect())
    }

    /// Writes the INFO fields.
    pub fn fields(&self, out: &mut dyn Fields) {
        for latency in &self.0 {
            let times = latency.percentiles.iter();
            let times = times.map(|(percentile, micros)| format!("p{percentile}={micros:.3}"));
            let times: Vec<String> = times.collect();
            let name = format!("latency_percentiles_usec_{}", latency.name);
            out.text(&name, &times.join(","));
        }
    }
}

impl Errors {
    /// Collects the counts. Protocol errors, which the connections reply to directly, are added under ERR.
    pub fn collect(source: &Source<'_>) -> Errors {
        let traffic = source.shared.node.traffic.totals();
        let unparsed = traffic.since(source.stats.baseline.traffic).protocol_errors;
        let mut errors = source.stats.errors.clone();
        if unparsed > 0 {
            errors.count_many("ERR", unparsed);
        }
        Errors(errors)
    }

    /// Writes the INFO fields.
    pub fn fields(&self, out: &mut dyn Fields) {
        for (code, count) in self.0.iter() {
            let count = format_args!("count={count}");
            out.field(&format!("errorstat_{code}"), Value::Formatted(count));
        }
    }
}

impl Events {
    pub fn collect(source: &Source<'_>) -> Events {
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
    pub fn collect(source: &Source<'_>) -> SlowLog {
        let entries = source.stats.log.entries(Kind::Slow);
        SlowLog {
            len: entries.len() as u64,
            newest: entries.take(SLOW_MAX).cloned().collect(),
        }
    }
}
