//! LATENCY DOCTOR: summarises the recorded spikes, and says what to check.

use std::fmt::Write;

use almandine_catalog::params::Params;

use crate::stats::latency::{
    COMMAND, EVICTION_CYCLE, EVICTION_DEL, EXPIRE_CYCLE, FAST_COMMAND, LatencyMonitor,
};

const DISABLED: &str = "The latency monitor is off. To record events that take 10 ms or longer, run CONFIG SET latency-monitor-threshold 10.\n";
const HEALTHY: &str =
    "No event has reached latency-monitor-threshold since the start or the last LATENCY RESET.\n";
const SPIKES: &str = "These events have reached latency-monitor-threshold:\n\n";
const ADVICE: &str = "\nWhat to check:\n\n";

/// The possible recommendations, in report order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Advice {
    EnableSlowlog,
    TuneSlowlog,
    InspectSlowlog,
    Scheduler,
    Expiry,
    LargeObjects,
    MassEviction,
}

pub(super) fn report(monitor: &LatencyMonitor, params: &Params, now_s: i64) -> String {
    if monitor.events().len() == 0 {
        let is_disabled = monitor.threshold_ms == 0;
        return if is_disabled { DISABLED } else { HEALTHY }.into();
    }
    let (mut text, mut advices) = (SPIKES.to_owned(), Vec::new());
    for (number, (event, series)) in monitor.events().enumerate() {
        let (summary, count) = (series.summary(now_s), series.samples().len());
        let period = summary.period_s as f64 / count.max(1) as f64;
        writeln!(
            text,
            "{}. {event}: spikes {count}, mean {} ms, mean deviation {} ms, interval {period:.2} s, worst {} ms",
            number + 1,
            summary.mean_ms,
            summary.deviation_ms,
            series.worst_ms
        )
        .expect("writing to a String cannot fail");
        advices.extend(advices_for(event, monitor, params));
    }
    advices.sort();
    advices.dedup();
    text.push_str(ADVICE);
    for advice in advices {
        text.push_str(&advice.text(monitor.threshold_ms));
    }
    text
}

fn advices_for(event: &str, monitor: &LatencyMonitor, params: &Params) -> Vec<Advice> {
    match event {
        COMMAND => {
            let slower_than_ms = params.slowlog_log_slower_than / 1000;
            let mut advices = vec![Advice::InspectSlowlog, Advice::LargeObjects];
            if params.slowlog_log_slower_than < 0 {
                advices.push(Advice::EnableSlowlog);
            } else if slower_than_ms as u64 > monitor.threshold_ms {
                advices.push(Advice::TuneSlowlog);
            }
            advices
        }
        FAST_COMMAND => vec![Advice::Scheduler],
        EXPIRE_CYCLE => vec![Advice::Expiry, Advice::LargeObjects],
        EVICTION_DEL => vec![Advice::LargeObjects],
        EVICTION_CYCLE => vec![Advice::MassEviction],
        _ => Vec::new(),
    }
}

impl Advice {
    fn text(self, threshold_ms: u64) -> String {
        let micros = threshold_ms * 1000;
        match self {
            Advice::EnableSlowlog => format!("- The slow log is off, so it cannot name the commands. Run CONFIG SET slowlog-log-slower-than {micros}.\n"),
            Advice::TuneSlowlog => format!("- The slow log misses some of these commands, because its threshold is higher. Run CONFIG SET slowlog-log-slower-than {micros}.\n"),
            Advice::InspectSlowlog => "- SLOWLOG GET names the slow commands and their clients.\n".into(),
            Advice::Scheduler => SCHEDULER.into(),
            Advice::Expiry => "- Expiry runs in slices of under a millisecond, so a long one met a large value or lost the CPU. Changing hz does not help.\n".into(),
            Advice::LargeObjects => "- Work on a large value delays other clients. Measure suspects with MEMORY USAGE, read them in parts with HSCAN or a range, and leave the lazyfree-* parameters on.\n".into(),
            Advice::MassEviction => "- Many keys were evicted at once. Lower maxmemory in small steps, and look for single writes that need much memory.\n".into(),
        }
    }
}

const SCHEDULER: &str = "- Commands that do little work were slow, so the thread was probably waiting for a CPU or for memory. Check the container's CPU limit, other load on the host, and swapping.\n";

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    fn monitor(threshold_ms: u64, events: &[(&'static str, u64)]) -> LatencyMonitor {
        let mut monitor = LatencyMonitor::new(threshold_ms);
        for (event, took_ms) in events {
            monitor.record(event, Duration::from_millis(*took_ms), 100_000);
        }
        monitor
    }

    #[test]
    fn reports_disabled_or_healthy_without_events() {
        let params = Params::default();
        assert_eq!(report(&monitor(0, &[]), &params, 100), DISABLED);
        assert_eq!(report(&monitor(1, &[]), &params, 100), HEALTHY);
    }

    #[test]
    fn lists_all_events_and_deduplicates_advice() {
        let events = [(COMMAND, 30), (EVICTION_DEL, 20), (FAST_COMMAND, 10)];
        let text = report(&monitor(5, &events), &Params::default(), 104);
        let command =
            "1. command: spikes 1, mean 30 ms, mean deviation 0 ms, interval 4.00 s, worst 30 ms\n";
        assert!(text.starts_with(&[SPIKES, command].concat()), "{text}");
        assert_eq!(text.matches("- Work on a large value").count(), 1);
        assert!(text.ends_with(&[SCHEDULER, &Advice::LargeObjects.text(5)].concat()));
        assert!(text.contains("CONFIG SET slowlog-log-slower-than 5000."));
    }

    #[test]
    fn the_advice_about_the_slow_log_depends_on_its_threshold() {
        let advice = |slower_than| {
            let params = Params {
                slowlog_log_slower_than: slower_than,
                ..Params::default()
            };
            advices_for(COMMAND, &monitor(10, &[]), &params)
        };
        assert!(advice(-1).contains(&Advice::EnableSlowlog));
        assert!(advice(11_000).contains(&Advice::TuneSlowlog));
        assert_eq!(advice(10_999).len(), 2);
    }
}
