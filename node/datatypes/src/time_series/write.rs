//! Commands that change a series. The journal gets every time and default that a result depends on.

use almandine_catalog::CommandError;
use almandine_protocol::number;
use almandine_storage::types::time_series::{DuplicatePolicy, Effects, Refusal, Sample, Settings};
use almandine_storage::{Kind, TimeSeries};

use super::creation::{insert, insert_with_rules};
use super::options::Words;
use super::range_options::parse_bounds;
use super::{INVALID_TIME, WRONG_TYPE, links, modified, series_mut};
use crate::{Call, CommandResult, work};

const NOT_SERIES: CommandError = CommandError::new("ERR TSDB: the key is not a TSDB key");
const DUPLICATE: CommandError = CommandError::new(
    "ERR TSDB: Error at upsert, update is not supported when DUPLICATE_POLICY is set to BLOCK mode",
);

/// Returns the length of the number in JSON's syntax with which `text` starts.
fn number_length(text: &[u8]) -> Option<usize> {
    let digits_end = |start: usize| {
        let count = text
            .iter()
            .skip(start)
            .take_while(|byte| byte.is_ascii_digit())
            .count();
        (count > 0).then_some(start + count)
    };
    let start = usize::from(text.starts_with(b"-"));
    let mut end = digits_end(start).filter(|end| text[start] != b'0' || *end == start + 1)?;
    if text.get(end) == Some(&b'.') {
        end = digits_end(end + 1)?;
    }
    match text[end..] {
        [b'e' | b'E', b'+' | b'-', ..] => digits_end(end + 2),
        [b'e' | b'E', ..] => digits_end(end + 1),
        _ => Some(end),
    }
}

fn parse_value(call: &Call<'_>, text: &[u8]) -> Option<f64> {
    let parse = |text| str::from_utf8(text).ok()?.parse::<f64>().ok();
    match number_length(text) {
        // Redis Stack reads `1,5` as 1, and replicates the text.
        Some(length) if length == text.len() || call.origin.is_replay() => {
            parse(&text[..length]).filter(|value| value.is_finite())
        }
        _ => parse(text).filter(|value| value.is_nan() || call.origin.is_replay()),
    }
}

fn sample_time(call: &Call<'_>, text: &[u8]) -> Result<u64, CommandError> {
    let time = if text == b"*" {
        call.now_ms
    } else {
        number::parse_i64(text).ok_or(INVALID_TIME)?
    };
    time.try_into().map_err(|_| {
        CommandError::new("ERR TSDB: invalid timestamp, must be a nonnegative integer")
    })
}

/// Parses the time and the value that follow the key at argument `at`.
fn parse_sample(call: &Call<'_>, at: usize) -> Result<Sample, CommandError> {
    let value = parse_value(call, call.args.at(at + 2))
        .ok_or(CommandError::new("ERR TSDB: invalid value"))?;
    Ok(Sample {
        time: sample_time(call, call.args.at(at + 1))?,
        value,
    })
}

pub fn create(call: &mut Call<'_>) -> CommandResult {
    let key = call.args.at(1);
    let series = Words(&Vec::from_iter(call.args.from(2))).new_series(call)?;
    if call.keys.contains(key) {
        return Err(CommandError::new("ERR TSDB: key already exists"));
    }
    insert(call, key, series);
    modified(call, key, "ts.create");
    call.reply.ok();
    Ok(())
}

pub(super) fn alter(call: &mut Call<'_>) -> CommandResult {
    let (key, command) = (call.args.at(1), call.command.name);
    let words = Words(&Vec::from_iter(call.args.from(2)));
    // Invalid options are reported before a missing key.
    let labels = words.new_series(call)?.label_set().clone();
    let series = series_mut(call, key)?;
    let old = series.settings();
    series.set_settings(Settings {
        is_compressed: old.is_compressed,
        ..words.settings(old, command)?
    });
    if words.has("labels") {
        series.set_labels(labels);
        call.keys.update_labels(key);
    }
    modified(call, key, "ts.alter");
    call.reply.ok();
    Ok(())
}

/// The outcome of adding a sample.
struct Added {
    /// The sample's time, or the newest time if the sample was ignored.
    time: u64,
    is_stored: bool,
    /// The policy, if the series does not determine it and it may have mattered.
    policy: Option<DuplicatePolicy>,
}

impl Added {
    /// Journals the sample whose key is argument `at`.
    fn journal(&self, call: &mut Call<'_>, at: usize) {
        if !call.changes.is_journalled() {
            return;
        }
        let mut digits = itoa::Buffer::new();
        let (key, value) = (call.args.at(at), call.args.at(at + 2));
        let time = digits.format(self.time).as_bytes();
        match self.policy {
            Some(policy) => call.changes.journal(&[
                b"TS.ADD",
                key,
                time,
                value,
                b"ON_DUPLICATE",
                policy.name().as_bytes(),
            ]),
            None => call.changes.journal(&[b"TS.ADD", key, time, value]),
        }
    }
}

/// Adds a sample to an existing series, and runs its rules.
fn add_sample(
    call: &mut Call<'_>,
    key: &[u8],
    sample: Sample,
    requested: Option<DuplicatePolicy>,
    effects: &mut Effects,
) -> Result<Added, CommandError> {
    let series = call
        .keys
        .get_mut::<TimeSeries>(key)
        .ok()
        .flatten()
        .ok_or(NOT_SERIES)?;
    let settings = series.settings();
    let policy = requested
        .or(settings.policy)
        .unwrap_or(call.params.ts_duplicate_policy);
    let newest = series.last().map(|last| last.time);
    if let Some(time) = newest.filter(|_| series.ignores(sample, policy)) {
        return Ok(Added {
            time,
            is_stored: false,
            policy: None,
        });
    }
    series.add(sample, policy, effects).map_err(|refusal| match refusal {
        Refusal::TooOld => CommandError::new("ERR TSDB: Timestamp is older than retention"),
        Refusal::Duplicate => DUPLICATE,
        Refusal::MixedNan => CommandError::new("ERR TSDB: Error at upsert, the policies MIN, MAX and SUM cannot combine NaN with a number"),
    })?;
    call.keys.waiters.signal_ready(key);
    if !effects.updates.is_empty() {
        links::update_destinations(call, key, effects);
    }
    let matters = newest.is_some_and(|newest| sample.time <= newest + settings.ignored_time);
    Ok(Added {
        time: sample.time,
        is_stored: true,
        policy: (matters && settings.policy != Some(policy)).then_some(policy),
    })
}

/// Creates the series of a TS.ADD if it is missing, and otherwise returns the requested policy.
fn apply_options(call: &mut Call<'_>) -> Result<Option<DuplicatePolicy>, CommandError> {
    let words = Words(&Vec::from_iter(call.args.from(4)));
    match call.keys.kind(call.args.at(1)) {
        Some(Kind::TimeSeries) => words.policy("on_duplicate"),
        Some(_) => Err(NOT_SERIES),
        None => {
            insert_with_rules(call, words.new_series(call)?)?;
            Ok(None)
        }
    }
}

pub fn add(call: &mut Call<'_>) -> CommandResult {
    let key = call.args.at(1);
    let sample = parse_sample(call, 1)?;
    // The usual request has no options and finds its series, which takes one lookup.
    let plain = (call.args.len() == 4)
        .then(|| add_sample(call, key, sample, None, &mut Effects::default()));
    let added = match plain {
        Some(Ok(added)) => added,
        Some(Err(error)) if error != NOT_SERIES => return Err(error),
        _ => {
            let policy = apply_options(call)?;
            add_sample(call, key, sample, policy, &mut Effects::default())?
        }
    };
    if added.is_stored {
        modified(call, key, "ts.add");
        added.journal(call, 1);
    }
    call.reply.integer(added.time.cast_signed());
    Ok(())
}

pub(super) fn add_many(call: &mut Call<'_>) -> CommandResult {
    let args = call.args;
    if args.len() % 3 != 1 {
        return Err(call.command.wrong_arity());
    }
    let mut budget = work::budget(call);
    let mut effects = Effects::default();
    let mut stored = Vec::new();
    let mut outcome = Ok(());
    call.reply.array(args.len() / 3);
    for at in (1..args.len()).step_by(3) {
        let result = parse_sample(call, at).and_then(|sample| {
            budget.spend(std::mem::take(&mut effects.work))?;
            add_sample(call, args.at(at), sample, None, &mut effects)
        });
        match result {
            Ok(added) => {
                call.reply.integer(added.time.cast_signed());
                stored.extend(added.is_stored.then_some((at, added)));
            }
            // Redis has accepted the sample, so its default policy differs. Going on would hide the loss.
            Err(error) if error == DUPLICATE && call.origin.is_replay() => outcome = Err(error),
            Err(error) => call.reply.error(error.text_bytes()),
        }
    }
    let is_verbatim = stored.len() == args.len() / 3
        && stored
            .iter()
            .all(|(at, added)| added.policy.is_none() && args.at(at + 1) != b"*");
    for (at, added) in stored {
        modified(call, args.at(at), "ts.add");
        if !is_verbatim {
            added.journal(call, at);
        }
    }
    outcome
}

pub fn increment(call: &mut Call<'_>) -> CommandResult {
    add_to_newest(call, 1.0)
}

pub fn decrement(call: &mut Call<'_>) -> CommandResult {
    add_to_newest(call, -1.0)
}

fn add_to_newest(call: &mut Call<'_>, sign: f64) -> CommandResult {
    let (key, amount, command) = (call.args.at(1), call.args.at(2), call.command.name);
    let words = Words(&Vec::from_iter(call.args.from(3)));
    let (last, new) = match call
        .keys
        .get_mut::<TimeSeries>(key)
        .map_err(|_| WRONG_TYPE)?
    {
        Some(series) => (series.last().unwrap_or_default(), None),
        None => (Sample::default(), Some(words.new_series(call)?)),
    };
    let change = number::parse_double(amount).ok_or(CommandError::new(
        "ERR TSDB: invalid increase/decrease value",
    ))?;
    let time = match words
        .after("timestamp")
        .map_or(Some(&b"*"[..]), |rest| rest.get(0))
        .ok_or(INVALID_TIME)?
    {
        // Before 8.10, Redis leaves the time to its replicas, whose clocks may be behind. A replica that
        // lags also moves the newest sample past the times that later requests state.
        text if call.origin.is_replay() => sample_time(call, text)?.max(last.time),
        text => sample_time(call, text)?,
    };
    if time < last.time {
        return Err(CommandError::new(
            "TSDB: timestamp must be equal to or higher than the maximum existing timestamp",
        ));
    }
    if !last.is_number() && !call.origin.is_replay() {
        return Err(CommandError::new(
            "ERR TSDB: cannot increment/decrement NaN value",
        ));
    }
    if let Some(series) = new {
        insert_with_rules(call, series)?;
    }
    let sample = Sample {
        time,
        value: last.value + sign * change,
    };
    let added = add_sample(
        call,
        key,
        sample,
        Some(DuplicatePolicy::Last),
        &mut Effects::default(),
    )?;
    if added.is_stored {
        modified(call, key, command);
        call.changes.journal(&[
            command.as_bytes(),
            key,
            amount,
            b"TIMESTAMP",
            itoa::Buffer::new().format(time).as_bytes(),
        ]);
    }
    call.reply.integer(added.time.cast_signed());
    Ok(())
}

pub(super) fn delete(call: &mut Call<'_>) -> CommandResult {
    const BEYOND_RETENTION: &str = "ERR TSDB: When a series has compactions, deleting samples or compaction buckets beyond the series retention period is not possible";
    let key = call.args.at(1);
    let (from, to) = parse_bounds(call.args.at(2), call.args.at(3))?;
    let horizon = series_mut(call, key)?.horizon();
    // The rest of such a bucket is gone, so it cannot be aggregated again.
    if links::live_rules(call, key)
        .iter()
        .any(|rule| rule.buckets.around(from).0 < horizon)
    {
        return Err(CommandError::new(BEYOND_RETENTION));
    }
    let mut effects = Effects::default();
    let count = series_mut(call, key)?.delete(from, to, &mut effects);
    links::update_destinations(call, key, &mut effects);
    modified(call, key, "ts.del");
    call.reply.length(count);
    Ok(())
}
