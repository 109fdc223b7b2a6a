//! Follows rules to keys that the request does not name. Commands that do so have the trait `FOLLOWS_RULES`.

use almandine_catalog::CommandError;
use almandine_catalog::events::Class;
use almandine_storage::types::time_series::{Aggregation, Buckets, Effects, Rule, Sample, Update};
use almandine_storage::{Db, TimeSeries, ValueRef};

use super::options::Words;
use super::range_options::{UNKNOWN_AGGREGATION, check_duration};
use super::{modified, parse_time, series_mut};
use crate::{Call, CommandResult};

/// Looks up a series without an access. One with a source or rules is never cold.
fn view<'d>(keys: &'d Db, key: &[u8]) -> Option<&'d TimeSeries> {
    match keys.view(key)? {
        ValueRef::TimeSeries(series) => Some(series),
        _ => None,
    }
}

pub(super) fn share_slot(keys: &Db, one: &[u8], other: &[u8]) -> bool {
    let slot = |key| keys.tables.slot_of_hash(keys.tables.hash(key));
    slot(one) == slot(other)
}

/// Returns the series `other`, which the series `key` names.
fn follow<'c>(call: &'c mut Call<'_>, key: &[u8], other: &[u8]) -> Option<&'c TimeSeries> {
    // A restored series can name any key, but another slot may be on another node.
    if key == other || !share_slot(call.keys, key, other) {
        return None;
    }
    call.changes.follow_link(call.db, key, other);
    // This removes an expired key, so that a replay does not find it either.
    call.keys.contains(other).then(|| view(call.keys, other))?
}

fn is_destination(call: &mut Call<'_>, key: &[u8], destination: &[u8]) -> bool {
    follow(call, key, destination).is_some_and(|series| series.source() == Some(key))
}

/// Returns the rules of `key` whose destinations agree.
pub(super) fn live_rules(call: &mut Call<'_>, key: &[u8]) -> Vec<Rule> {
    let mut rules = view(call.keys, key).map_or_else(Vec::new, |series| series.rules().to_vec());
    rules.retain(|rule| is_destination(call, key, &rule.destination));
    rules
}

/// Returns the source of `key` if that agrees.
pub(super) fn live_source(call: &mut Call<'_>, key: &[u8]) -> Option<Vec<u8>> {
    let source = view(call.keys, key)?.source()?.to_vec();
    follow(call, key, &source)?.rule(key).map(|_| source)
}

/// Returns the sample that LATEST adds to `destination`.
pub fn open_bucket(source: &TimeSeries, destination: &[u8]) -> Option<Sample> {
    source.rule(destination)?.open_bucket()
}

pub(super) fn latest(call: &mut Call<'_>, key: &[u8]) -> Option<Sample> {
    let source = live_source(call, key)?;
    open_bucket(view(call.keys, &source)?, key)
}

/// Applies and removes the updates. They are not journalled, because a replay runs the rules too.
pub(super) fn update_destinations(call: &mut Call<'_>, key: &[u8], effects: &mut Effects) {
    for (destination, update) in effects.updates.drain(..) {
        if is_destination(call, key, &destination)
            && let Ok(series) = series_mut(call, &destination)
        {
            effects.work += series.apply(update);
            call.keys.waiters.signal_ready(&destination);
            call.changes.touch(call.db, &destination);
            if matches!(update, Update::Closed(_)) {
                call.changes
                    .notify(call.db, &destination, Class::MODULE, "ts.add:dest");
            }
        }
    }
}

/// Prepares for the series `old` to replace the key `new`: its source and destinations get that name.
pub fn rename_links(call: &mut Call<'_>, old: &[u8], new: &[u8]) -> CommandResult {
    if !view(call.keys, old).is_some_and(TimeSeries::is_linked) {
        return Ok(());
    }
    let source = live_source(call, old).filter(|source| source != new);
    let mut rules = live_rules(call, old);
    rules.retain(|rule| *rule.destination != *new);
    if let Some(source) = &source {
        let rules = series_mut(call, source)?.rules_mut();
        rules.retain(|rule| *rule.destination != *new);
        for rule in rules.iter_mut().filter(|rule| *rule.destination == *old) {
            rule.destination = new.into();
        }
        call.changes.touch(call.db, source);
    }
    for rule in &rules {
        series_mut(call, &rule.destination)?.set_source(Some(new));
        call.changes.touch(call.db, &rule.destination);
    }
    set_links(call, old, source.as_deref(), rules)
}

fn set_links(
    call: &mut Call<'_>,
    key: &[u8],
    source: Option<&[u8]>,
    mut rules: Vec<Rule>,
) -> CommandResult {
    let series = series_mut(call, key)?;
    series.set_source(source);
    rules.shrink_to_fit();
    *series.rules_mut() = rules;
    Ok(())
}

fn parse_rule(call: &Call<'_>) -> Result<Rule, CommandError> {
    let words = Words(&Vec::from_iter(call.args.from(3)));
    let words = words
        .after("aggregation")
        .filter(|_| call.args.len() <= 7)
        .ok_or_else(|| call.command.wrong_arity())?;
    let duration = words.parse(1, almandine_protocol::number::parse_i64, "AGGREGATION")?;
    let kind = words
        .get(0)
        .and_then(Aggregation::from_name)
        .ok_or(UNKNOWN_AGGREGATION)?;
    let buckets = Buckets {
        duration: check_duration(duration)?,
        alignment: words
            .get(2)
            .map_or(Ok(0), |_| words.parse(2, parse_time, "alignTimestamp"))?,
    };
    Ok(Rule::new(call.args.at(2), kind, buckets))
}

pub(super) fn create_rule(call: &mut Call<'_>) -> CommandResult {
    let (source, destination) = (call.args.at(1), call.args.at(2));
    let rule = parse_rule(call)?;
    if source == destination {
        return Err(CommandError::new(
            "ERR TSDB: the source key and destination key should be different",
        ));
    }
    series_mut(call, source)?;
    if live_source(call, source).is_some() {
        return Err(CommandError::new(
            "ERR TSDB: the source key already has a source rule",
        ));
    }
    series_mut(call, destination)?;
    if !live_rules(call, destination).is_empty() {
        return Err(CommandError::new(
            "ERR TSDB: the destination key already has a dst rule",
        ));
    }
    if live_source(call, destination).is_some() {
        return Err(CommandError::new(
            "ERR TSDB: the destination key already has a src rule",
        ));
    }
    let mut rules = live_rules(call, source);
    rules.push(rule);
    set_links(call, source, None, rules)?;
    set_links(call, destination, Some(source), Vec::new())?;
    modified(call, source, "ts.createrule:src");
    modified(call, destination, "ts.createrule:dest");
    call.reply.ok();
    Ok(())
}

pub(super) fn delete_rule(call: &mut Call<'_>) -> CommandResult {
    let (source, destination) = (call.args.at(1), call.args.at(2));
    if series_mut(call, source)?.rule(destination).is_none()
        || !is_destination(call, source, destination)
    {
        return Err(CommandError::new(
            "ERR TSDB: compaction rule does not exist",
        ));
    }
    series_mut(call, source)?
        .rules_mut()
        .retain(|rule| *rule.destination != *destination);
    series_mut(call, destination)?.set_source(None);
    modified(call, source, "ts.deleterule:src");
    modified(call, destination, "ts.deleterule:dest");
    call.reply.ok();
    Ok(())
}
