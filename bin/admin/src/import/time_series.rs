//! Reads and rebuilds a time series, with its rules.

use almandine_cluster::slot::Slot;
use almandine_protocol::Value;
use almandine_storage::ValueRef;
use almandine_storage::formats::rdb::{self, Compression};
use almandine_storage::types::time_series::{
    Aggregation, DuplicatePolicy, Labels, Sample, Settings, TIME_MAX, TimeSeries, Update,
};

use super::content::{PART, parse_score};
use super::reader::{Bytes, Request, push, string};
use crate::client::field;
use crate::loader::Job;

#[derive(Default)]
pub(super) struct Series {
    /// Exists once TS.INFO has replied. It gets its rules after the last sample.
    value: Option<TimeSeries>,
    rules: Vec<Rule>,
    /// How many of the samples that TS.INFO counted are left. Stopping there keeps a writer from prolonging the read.
    unread: u64,
}

#[derive(PartialEq)]
struct Rule {
    destination: Bytes,
    aggregation: Aggregation,
    duration: u64,
    alignment: u64,
}

fn unsigned(reply: &Value) -> Option<u64> {
    reply.integer()?.try_into().ok()
}

fn items(reply: &Value) -> Option<&[Value]> {
    match reply {
        Value::Array(items) => Some(items),
        _ => None,
    }
}

fn parse_rule(reply: &Value) -> Option<Rule> {
    let [destination, duration, aggregation, rest @ ..] = items(reply)? else {
        return None;
    };
    Some(Rule {
        destination: string(destination.clone())?,
        aggregation: Aggregation::from_name(aggregation.bytes()?)?,
        duration: unsigned(duration)?,
        alignment: rest.first().map_or(Some(0), unsigned)?,
    })
}

fn parse_label(reply: &Value) -> Option<(&[u8], &[u8])> {
    let [name, value] = items(reply)? else {
        return None;
    };
    name.bytes().zip(value.bytes())
}

fn parse_settings(info: &Value) -> Option<Settings> {
    Some(Settings {
        retention: unsigned(field(info, "retentionTime")?)?,
        chunk_size: unsigned(field(info, "chunkSize")?)?.try_into().ok()?,
        is_compressed: field(info, "chunkType")?.bytes()? == b"compressed",
        policy: match field(info, "duplicatePolicy")?.bytes() {
            Some(name) => Some(DuplicatePolicy::from_name(name)?),
            None => None,
        },
        // IGNORE exists since Redis Stack 7.4.
        ignored_time: field(info, "ignoreMaxTimeDiff").map_or(Some(0), unsigned)?,
        ignored_value: field(info, "ignoreMaxValDiff")
            .map_or(Some(0.0), |it| parse_score(it.bytes()?))?,
    })
}

fn samples_from(time: u64) -> Request {
    Request::new(
        "TS.RANGE",
        &[&time.to_string(), "+", "COUNT", &PART.to_string()],
    )
}

impl Series {
    /// Stores a reply, and sets the request that follows it. Returns `None` for an invalid reply.
    pub(super) fn accept(&mut self, reply: &Value, next: &mut Option<Request>) -> Option<()> {
        let Some(value) = &mut self.value else {
            self.accept_info(reply)?;
            *next = Some(samples_from(0));
            return Some(());
        };
        let samples = items(reply)?;
        for sample in samples {
            let [time, number] = items(sample)? else {
                return None;
            };
            // Redis Stack can hold the samples of a destination out of order.
            value.apply(Update::Closed(Sample {
                time: unsigned(time)?,
                value: parse_score(number.bytes()?)?,
            }));
        }
        self.unread = self.unread.saturating_sub(samples.len() as u64);
        let unfinished = value
            .last()
            .filter(|_| samples.len() == PART && self.unread > 0);
        *next = unfinished.map(|last| samples_from(last.time + 1));
        if next.is_none() && value.source().is_some() && std::mem::take(&mut self.unread) > 0 {
            // Paging by time has skipped such samples.
            *next = Some(Request::new("TS.RANGE", &["-", "+"]));
        }
        if next.is_none() {
            for rule in &self.rules {
                value.resume_rule(
                    &rule.destination,
                    rule.aggregation,
                    rule.duration,
                    rule.alignment,
                );
            }
        }
        Some(())
    }

    fn accept_info(&mut self, info: &Value) -> Option<()> {
        let list = |name| field(info, name).and_then(items);
        let labels: Option<Labels> = list("labels")?.iter().map(parse_label).collect();
        let mut value = TimeSeries::new(parse_settings(info)?, labels?);
        value.set_source(field(info, "sourceKey")?.bytes());
        self.rules = list("rules")?
            .iter()
            .map(parse_rule)
            .collect::<Option<_>>()?;
        self.unread = unsigned(field(info, "totalSamples")?)?;
        self.value = Some(value);
        Some(())
    }

    /// Whether a rule of the series at `key` writes to another slot.
    pub(super) fn crosses_slots(&self, key: &[u8]) -> bool {
        self.rules
            .iter()
            .any(|rule| Slot::of(&rule.destination) != Slot::of(key))
    }

    /// Uses RESTORE, because TS.CREATERULE needs both keys and would leave the open bucket empty.
    pub(super) fn write(&self, job: &mut Job) {
        let value = self.value.as_ref().expect("a finished read has a value");
        let mut payload = Vec::new();
        rdb::dump(ValueRef::TimeSeries(value), Compression::Lzf, &mut payload);
        push(job, "RESTORE", &[b"0".as_slice(), &payload]);
    }
}

impl PartialEq for Series {
    fn eq(&self, other: &Series) -> bool {
        let bits = |sample: Sample| (sample.time, sample.value.to_bits());
        let (Some(a), Some(b)) = (&self.value, &other.value) else {
            return false;
        };
        // For a series without a policy, a server reports either none or its default.
        let settings = |of: &TimeSeries, other: &TimeSeries| Settings {
            policy: of.settings().policy.or(other.settings().policy),
            ..of.settings()
        };
        self.rules == other.rules
            && settings(a, b) == settings(b, a)
            && a.label_set() == b.label_set()
            && a.range(0, TIME_MAX)
                .map(bits)
                .eq(b.range(0, TIME_MAX).map(bits))
    }
}
