//! Turns a node's cumulative counters into rates and latencies for one interval.

use std::collections::BTreeMap;

use almandine_protocol::Value;

use crate::client::{Fields, field};

/// Numbers of calls, by the upper bound of their duration in microseconds.
#[derive(Debug, Clone, Default)]
pub(super) struct Histogram(BTreeMap<u64, u64>);

impl Histogram {
    /// Parses one command's entry in LATENCY HISTOGRAM, in which each bucket includes the lower ones.
    fn parse(entry: &Value) -> Option<Histogram> {
        let steps = field(entry, "histogram_usec")?.clone().elements()?;
        let (mut buckets, mut lower) = (BTreeMap::new(), 0);
        for [micros, calls] in steps.as_chunks().0 {
            let calls = calls.integer()?.unsigned_abs();
            buckets.insert(micros.integer()?.unsigned_abs(), calls.checked_sub(lower)?);
            lower = calls;
        }
        Some(Histogram(buckets))
    }

    fn since(&self, earlier: &Histogram) -> Histogram {
        let before = |bound| earlier.0.get(bound).copied().unwrap_or(0);
        Histogram(
            self.0
                .iter()
                .map(|(bound, calls)| (*bound, calls.saturating_sub(before(bound))))
                .collect(),
        )
    }

    /// Returns an upper bound in microseconds, or `None` if there was no call.
    pub(super) fn percentile(&self, percent: f64) -> Option<u64> {
        let total: f64 = self.0.values().map(|calls| *calls as f64).sum();
        let (rank, mut seen) = ((total * percent / 100.0).max(1.0), 0.0);
        self.0.iter().find_map(|(bound, calls)| {
            seen += *calls as f64;
            (seen >= rank).then_some(*bound)
        })
    }
}

/// The rate and the durations of some requests.
#[derive(Debug, Clone, Default)]
pub(super) struct Requests {
    pub(super) per_second: f64,
    pub(super) latency: Histogram,
}

impl Requests {
    fn add(&mut self, other: &Requests) {
        self.per_second += other.per_second;
        for (bound, calls) in &other.latency.0 {
            let sum = self.latency.0.entry(*bound).or_default();
            *sum = sum.saturating_add(*calls);
        }
    }
}

/// The work of one or more nodes in one interval.
#[derive(Debug, Clone, Default)]
pub(super) struct Activity {
    pub(super) all: Requests,
    pub(super) commands: BTreeMap<String, Requests>,
    /// Bytes per second.
    pub(super) input: f64,
    pub(super) output: f64,
    /// Busy CPU cores.
    pub(super) cpu: f64,
}

impl Activity {
    pub(super) fn add(&mut self, other: &Activity) {
        self.all.add(&other.all);
        for (name, requests) in &other.commands {
            self.commands.entry(name.clone()).or_default().add(requests);
        }
        self.input += other.input;
        self.output += other.output;
        self.cpu += other.cpu;
    }
}

/// A node's replies to INFO and LATENCY HISTOGRAM at one moment.
#[derive(Default)]
pub(super) struct Counters {
    info: Fields,
    latency: BTreeMap<String, Histogram>,
}

impl Counters {
    /// Returns the commands that have been called between these counters and `info`.
    pub(super) fn changed<'a>(&self, info: &'a Fields) -> impl Iterator<Item = &'a str> {
        info.iter().filter_map(|(name, stats)| {
            name.strip_prefix("cmdstat_")
                .filter(|_| self.info.get(name) != Some(stats))
        })
    }

    /// Returns the next counters. `histograms` needs to have only the changed commands.
    pub(super) fn updated(&self, info: Fields, histograms: &[Value]) -> Counters {
        let mut latency = self.latency.clone();
        latency.retain(|command, _| info.get(&format!("cmdstat_{command}")).is_some());
        latency.extend(
            histograms
                .as_chunks()
                .0
                .iter()
                .filter_map(|[command, entry]| command.text().zip(Histogram::parse(entry))),
        );
        Counters { info, latency }
    }

    /// Returns `None` if the counters started over, after a restart or CONFIG RESETSTAT.
    pub(super) fn since(
        &self,
        earlier: &Counters,
        is_counted: impl Fn(&str) -> bool,
    ) -> Option<Activity> {
        let increase = |name| {
            let [now, before] =
                [self, earlier].map(|counters| counters.info.get(name)?.parse::<f64>().ok());
            Some(now? - before?).filter(|increase| *increase >= 0.0)
        };
        let seconds = increase("server_time_usec")? / 1e6;
        if seconds == 0.0 || self.info.get("run_id") != earlier.info.get("run_id") {
            return None;
        }
        let mut activity = Activity {
            input: increase("total_net_input_bytes")? / seconds,
            output: increase("total_net_output_bytes")? / seconds,
            cpu: (increase("used_cpu_sys")? + increase("used_cpu_user")?) / seconds,
            ..Activity::default()
        };
        for command in earlier
            .changed(&self.info)
            .filter(|command| is_counted(command))
        {
            let calls = self.calls(command).checked_sub(earlier.calls(command))?;
            if calls > 0 {
                let requests = Requests {
                    per_second: calls as f64 / seconds,
                    latency: self.histogram(command).since(&earlier.histogram(command)),
                };
                activity.all.add(&requests);
                activity.commands.insert(command.to_owned(), requests);
            }
        }
        Some(activity)
    }

    fn calls(&self, command: &str) -> u64 {
        let stats = self.info.get(&format!("cmdstat_{command}"));
        stats
            .and_then(|stats| Fields::parse_list(stats).number("calls"))
            .unwrap_or(0)
    }

    fn histogram(&self, command: &str) -> Histogram {
        self.latency.get(command).cloned().unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn counters(second: u64, steps: &[i64]) -> Counters {
        let calls = steps[steps.len() - 1];
        let info = format!(
            "server_time_usec:{second}000000\ncmdstat_get:calls={calls}\nused_cpu_sys:0\n\
             used_cpu_user:0\ntotal_net_input_bytes:0\ntotal_net_output_bytes:0"
        );
        let steps = Value::Array(steps.iter().copied().map(Value::Integer).collect());
        let entry = Value::Array(vec![Value::bulk("histogram_usec"), steps]);
        Counters::default().updated(Fields::parse(&info), &[Value::bulk("get"), entry])
    }

    #[test]
    fn earlier_calls_do_not_affect_the_interval() {
        let before = counters(1, &[1056, 500]);
        let after = counters(3, &[2, 99, 33, 100, 1056, 600]);
        let requests = after.since(&before, |_| true).expect("counters grew").all;
        assert_eq!(requests.per_second, 50.0);
        assert_eq!(
            [50.0, 99.0, 99.9].map(|it| requests.latency.percentile(it)),
            [2, 2, 33].map(Some)
        );
    }

    #[test]
    fn reset_counters_give_no_rate() {
        assert!(
            counters(2, &[1, 5])
                .since(&counters(1, &[1, 9]), |_| true)
                .is_none()
        );
    }
}
