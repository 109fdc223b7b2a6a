//! Stores new series, with the rules of `ts-compaction-policy`. The journal gets every default that they depend on.

use almandine_catalog::CommandError;
use almandine_catalog::params::AutomaticRule;
use almandine_storage::types::time_series::{Rule, Settings};
use almandine_storage::{TimeSeries, Value};

use super::links::share_slot;
use super::options::{defaults, encoding_name};
use crate::{Call, CommandResult};

const NEEDS_HASH_TAG: CommandError = CommandError::new(
    "ERR TSDB: with ts-compaction-policy, a new series in a cluster needs a hash tag, so that its destinations share its slot",
);

/// Stores an empty series.
pub(super) fn insert(call: &mut Call<'_>, key: &[u8], series: TimeSeries) {
    if call.changes.is_journalled() {
        let settings = series.settings();
        let Settings {
            retention,
            chunk_size,
            ignored_time,
            ignored_value,
            ..
        } = settings;
        let encoding = encoding_name(settings);
        let options = format!(
            "RETENTION {retention} CHUNK_SIZE {chunk_size} ENCODING {encoding} IGNORE {ignored_time} {ignored_value:?}"
        );
        let mut request = vec![b"TS.CREATE", key];
        request.extend(options.split(' ').map(str::as_bytes));
        if let Some(policy) = settings.policy {
            request.extend([b"DUPLICATE_POLICY", policy.name().as_bytes()]);
        }
        request.push(b"LABELS");
        request.extend(series.labels().flat_map(<[&[u8]; 2]>::from));
        call.changes.journal(&request);
    }
    call.keys.insert(key, Value::TimeSeries(series), None);
}

/// Stores the series that a sample creates under the first key. As in Redis, a rule is left out if its destination exists.
pub(super) fn insert_with_rules(call: &mut Call<'_>, series: TimeSeries) -> CommandResult {
    let (key, params) = (call.args.at(1), call.params);
    let rules = params.ts_compaction_policy.rules.iter();
    let mut planned = Vec::from_iter(rules.map(|rule| (rule, destination_key(key, rule))));
    let count = planned.len();
    planned.retain(|(_, destination)| share_slot(call.keys, key, destination));
    if planned.len() < count && !call.origin.is_replay() {
        return Err(NEEDS_HASH_TAG);
    }
    let planned = Vec::from_iter(planned.into_iter().map(|(rule, name)| {
        let destination = new_destination(call, &series, rule);
        (rule, name, destination)
    }));
    insert(call, key, series);
    for (rule, name, mut destination) in planned {
        if !call.keys.contains(&name) {
            destination.set_source(Some(key));
            insert(call, &name, destination);
            call.changes.touch(call.db, &name);
            link(call, &name, rule)?;
        }
    }
    Ok(())
}

fn aggregation_name(rule: &AutomaticRule) -> String {
    rule.aggregation.name().to_ascii_uppercase()
}

fn destination_key(source: &[u8], rule: &AutomaticRule) -> Vec<u8> {
    let mut suffix = format!("_{}_{}", aggregation_name(rule), rule.buckets.duration);
    if rule.buckets.alignment != 0 {
        suffix += &format!("_{}", rule.buckets.alignment);
    }
    [source, suffix.as_bytes()].concat()
}

fn new_destination(call: &Call<'_>, source: &TimeSeries, rule: &AutomaticRule) -> TimeSeries {
    // A replay of TS.CREATE would take such a label for the option, unless the option precedes it.
    let mut words = source.labels().flat_map(<[&[u8]; 2]>::from);
    let needs_policy = words.any(|word| word.eq_ignore_ascii_case(b"duplicate_policy"));
    let settings = Settings {
        policy: needs_policy.then_some(call.params.ts_duplicate_policy),
        retention: rule.retention,
        ignored_time: 0,
        ignored_value: 0.0,
        ..defaults(call.params)
    };
    let (aggregation, duration) = (aggregation_name(rule), rule.buckets.duration.to_string());
    let added: [(&[u8], &[u8]); 2] = [
        (b"aggregation", aggregation.as_bytes()),
        (b"time_bucket", duration.as_bytes()),
    ];
    TimeSeries::new(settings, source.labels().chain(added).collect())
}

/// Gives the first key a rule.
fn link(call: &mut Call<'_>, destination: &[u8], rule: &AutomaticRule) -> CommandResult {
    let key = call.args.at(1);
    let rules = super::series_mut(call, key)?.rules_mut();
    rules.reserve_exact(1);
    rules.push(Rule::new(destination, rule.aggregation, rule.buckets));
    call.changes.journal(&[
        b"TS.CREATERULE",
        key,
        destination,
        b"AGGREGATION",
        rule.aggregation.name().as_bytes(),
        rule.buckets.duration.to_string().as_bytes(),
        rule.buckets.alignment.to_string().as_bytes(),
    ]);
    Ok(())
}
