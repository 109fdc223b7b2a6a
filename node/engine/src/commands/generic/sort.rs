//! SORT and SORT_RO: sort a list, set or sorted set, optionally with weights and values from other keys.

use std::ops::Range;

use almandine_acl::{Access, Request};
use almandine_catalog::CommandError;
use almandine_catalog::events::Class;
use almandine_cluster::slot::Slot;
use almandine_datatypes::work::{self, Repeats};
use almandine_protocol::{Reply, number};
use almandine_storage::keyspace::tier::Reads;
use almandine_storage::primitives::work::{Budget, ELEMENT};
use almandine_storage::{Db, Kind, List, Set, StrRef, Value, ValueRef, Zset};

use crate::clients::reply_limit::ReplyLimit;
use crate::commands::{CommandResult, NodeCall, table, unreadable};

const BAD_SCORE: CommandError =
    CommandError::new("ERR One or more scores can't be converted into double");
const TYPICAL_ELEMENT_BYTES: usize = 8;
/// Steps for resolving a pattern, in addition to the bytes of the key.
const LOOKUP_STEPS: usize = 4 * ELEMENT;

/// The options of SORT.
#[derive(Debug, Default)]
struct Query<'a> {
    by: Option<&'a [u8]>,
    gets: Vec<&'a [u8]>,
    offset: i64,
    /// Maximum number of elements; negative means unlimited.
    count: i64,
    descending: bool,
    alpha: bool,
    store: Option<&'a [u8]>,
}

/// A copy of the elements in one buffer, which leaves the database free for the lookups of BY and GET.
#[derive(Debug, Default)]
struct Elements {
    bytes: Vec<u8>,
    spans: Vec<Range<usize>>,
}

impl Elements {
    fn copy<'a>(count: usize, elements: impl Iterator<Item = StrRef<'a>>) -> Self {
        let (mut bytes, mut spans) = (
            Vec::with_capacity(count * TYPICAL_ELEMENT_BYTES),
            Vec::with_capacity(count),
        );
        for element in elements {
            let start = bytes.len();
            bytes.extend_from_slice(element.bytes(&mut itoa::Buffer::new()));
            spans.push(start..bytes.len());
        }
        Elements { bytes, spans }
    }

    fn slices(&self) -> Vec<&[u8]> {
        self.spans
            .iter()
            .map(|span| &self.bytes[span.clone()])
            .collect()
    }
}

pub(super) fn sort(call: &mut NodeCall<'_>) -> CommandResult {
    let query = Query::parse(call, true)?;
    run(call, &query)
}

pub(super) fn sort_ro(call: &mut NodeCall<'_>) -> CommandResult {
    let query = Query::parse(call, false)?;
    run(call, &query)
}

fn run(call: &mut NodeCall<'_>, query: &Query<'_>) -> CommandResult {
    let mut budget = work::budget(&call.keys());
    let db = &mut call.dbs[call.db];
    // Redis permanently converts a sorted set out of its compact encoding to sort it.
    if let Ok(Some(zset)) = db.get_mut::<Zset>(call.args.at(1)) {
        zset.index(call.rng);
    }
    if let Some(list @ ValueRef::List(_)) = db.view(call.args.at(1)) {
        list.load_all(&mut call.session.parts)?;
    }
    let elements = read(db, call.args.at(1))?;
    let is_set = matches!(db.peek(call.args.at(1)), Some(ValueRef::Set(_)));
    budget.earn(elements.bytes.len() + LOOKUP_STEPS * elements.spans.len());
    let repeats = (!call.origin.is_replay()).then(|| Repeats::new(0));
    // Whether a write succeeds must not depend on its client's limits.
    let weights_max = match query.store {
        Some(_) => usize::MAX,
        None => ReplyLimit::of(call.params, call.session).intermediate_bytes(call.params),
    };
    let lookups = &mut Lookups {
        db,
        budget,
        repeats,
        bytes: 0,
        weights_max,
    };
    let mut elements = elements.slices();
    if !query.keeps_order() {
        sort_elements(lookups, &mut elements, query)?;
    } else if is_set && query.store.is_some() {
        // Set iteration order is undefined, so STORE sorts a set even if BY disables sorting.
        let by_name = Query {
            alpha: true,
            descending: query.descending,
            ..Query::default()
        };
        sort_elements(lookups, &mut elements, &by_name)?;
    } else if query.descending && !is_set {
        elements.reverse();
    }
    let elements = apply_limit(&elements, query);
    if query.gets.is_empty() {
        output(call, query, elements.iter().copied().map(Some));
    } else if query.store.is_none() {
        write_gets(&mut call.reply, lookups, elements, &query.gets)?;
    } else {
        let results: Vec<_> = elements
            .iter()
            .flat_map(|element| query.gets.iter().map(move |pattern| (*pattern, element)))
            .map(|(pattern, element)| lookups.resolve(pattern, element))
            .collect::<Result<_, _>>()?;
        output(call, query, results.iter().map(Option::as_deref));
    }
    // Members with the same text as their weight stay in the order of this node's hash table.
    let may_have_ties = is_set && query.alpha && query.by.is_some() && !query.keeps_order();
    if let Some(target) = query.store.filter(|_| may_have_ties)
        && let Some(list) = call.dbs[call.db].view(target)
    {
        call.changes.journal_value(target, list);
    }
    Ok(())
}

/// Replies with each result of GET as it is found, so that only the reply grows with them.
fn write_gets(
    reply: &mut Reply<'_>,
    lookups: &mut Lookups<'_>,
    elements: &[&[u8]],
    patterns: &[&[u8]],
) -> CommandResult {
    reply.array(elements.len() * patterns.len());
    for element in elements {
        for pattern in patterns {
            match lookups.resolve(pattern, element)? {
                Some(bytes) => reply.bulk(&bytes),
                None => reply.null(),
            }
            work::check_overflow(reply)?;
        }
    }
    Ok(())
}

/// Replies with the results, or stores them.
fn output<'a>(
    call: &mut NodeCall<'_>,
    query: &Query<'_>,
    results: impl ExactSizeIterator<Item = Option<&'a [u8]>>,
) {
    if let Some(target) = query.store {
        let results: Vec<_> = results.map(Option::unwrap_or_default).collect();
        return store(call, target, &results);
    }
    call.reply.array(results.len());
    for result in results {
        match result {
            Some(bytes) => call.reply.bulk(bytes),
            None => call.reply.null(),
        }
    }
}

fn store(call: &mut NodeCall<'_>, target: &[u8], results: &[&[u8]]) {
    let (count, limits) = (results.len(), call.thresholds);
    if count > 0 {
        let mut list = List::default();

        list.prepare_insert(count, results.iter().map(|it| it.len()).sum(), limits);
        for element in results {
            list.push(almandine_storage::types::list::End::Right, element, limits);
        }
        call.changes
            .before_overwrite(&mut call.dbs[call.db], call.db, target, Kind::List);
        call.dbs[call.db].insert(target, Value::List(list), None);
        call.changes
            .modified_by(count, call.db, target, Class::LIST, "sortstore");
    } else if call.dbs[call.db].delete(target) {
        call.changes
            .modified(call.db, target, Class::GENERIC, "del");
    }
    call.reply.length(count);
}

impl<'a> Query<'a> {
    fn parse(call: &NodeCall<'a>, may_store: bool) -> Result<Self, CommandError> {
        let args = call.args;
        // A replica may not know yet that the database is whole.
        let is_sharded = call.services.mode().is_cluster()
            && call.dbs[call.db].tables.home().is_none()
            && !call.origin.is_replay();
        let slot = is_sharded.then(|| Slot::of(args.at(1)));
        let mut query = Query {
            count: -1,
            ..Query::default()
        };
        let mut i = 2;
        while i < args.len() {
            let left = args.len() - i - 1;
            if args.is(i, "asc") {
                query.descending = false;
            } else if args.is(i, "desc") {
                query.descending = true;
            } else if args.is(i, "alpha") {
                query.alpha = true;
            } else if args.is(i, "limit") && left >= 2 {
                (query.offset, query.count) = (args.integer(i + 1)?, args.integer(i + 2)?);
                i += 2;
            } else if may_store && args.is(i, "store") && left >= 1 {
                query.store = Some(args.at(i + 1));
                i += 1;
            } else if args.is(i, "by") && left >= 1 {
                query.by = Some(args.at(i + 1));
                if !query.keeps_order() {
                    check_slot("BY", args.at(i + 1), slot)?;
                    check_acl("BY", call)?;
                }
                i += 1;
            } else if args.is(i, "get") && left >= 1 {
                if args.at(i + 1) != b"#" {
                    check_slot("GET", args.at(i + 1), slot)?;
                }
                check_acl("GET", call)?;
                query.gets.push(args.at(i + 1));
                i += 1;
            } else {
                return Err(CommandError::SYNTAX);
            }
            i += 1;
        }
        Ok(query)
    }

    /// Returns whether sorting is disabled by a BY pattern without `*`.
    fn keeps_order(&self) -> bool {
        self.by.is_some_and(|pattern| !pattern.contains(&b'*'))
    }
}

/// Requires read access to all keys, because the keys that a pattern expands to are not known in advance.
fn check_acl(option: &str, call: &NodeCall<'_>) -> CommandResult {
    let login = &call.session.login;
    if login.access() == Access::Full {
        return Ok(());
    }
    let request = |id| Request {
        id,
        args: call.args,
        db: call.db,
        db_count: call.dbs.count(),
    };
    let id = table::index().find_canonical(call.command.name.as_bytes());
    match id.is_some_and(|id| login.user().may_read_all_keys(&request(id))) {
        true => Ok(()),
        false => Err(CommandError::text(format!(
            "ERR {option} option of SORT denied due to insufficient ACL permissions."
        ))),
    }
}

/// In cluster mode, requires every key that the pattern can expand to to be in the sorted key's slot.
fn check_slot(option: &str, pattern: &[u8], slot: Option<Slot>) -> Result<(), CommandError> {
    let Some(slot) = slot else { return Ok(()) };
    let star = pattern.iter().position(|byte| *byte == b'*');
    // A hash tag before the `*` fixes the slot for every substitution.
    let is_fixed = star.is_none_or(|star| Slot::of_prefix(&pattern[..star]).is_some());
    match is_fixed && Slot::of(pattern) == slot {
        true => Ok(()),
        false => Err(CommandError::text(format!(
            "ERR {option} option of SORT denied in Cluster mode when keys formed by the pattern may be in different slots."
        ))),
    }
}

fn read(db: &mut Db, key: &[u8]) -> Result<Elements, CommandError> {
    Ok(match db.get(key) {
        None => Elements::default(),
        Some(ValueRef::List(list)) => Elements::copy(list.len(), list.iter()),
        Some(ValueRef::Set(set)) => Elements::copy(set.len(), Set::iter(set)),
        Some(ValueRef::Zset(zset)) => {
            Elements::copy(zset.len(), zset.live().iter().map(|(member, _)| member))
        }
        Some(_) => return Err(CommandError::WRONG_TYPE),
    })
}

fn sort_elements(
    lookups: &mut Lookups<'_>,
    elements: &mut [&[u8]],
    query: &Query<'_>,
) -> CommandResult {
    match (query.alpha, query.by) {
        (true, Some(pattern)) => return sort_by_text(lookups, elements, pattern, query.descending),
        (true, None) => elements.sort_unstable(),
        (false, by) => sort_by_number(lookups, elements, by)?,
    }
    if query.descending {
        elements.reverse();
    }
    Ok(())
}

/// Elements with equal weights keep their order in both directions.
fn sort_by_text(
    lookups: &mut Lookups<'_>,
    elements: &mut [&[u8]],
    pattern: &[u8],
    descending: bool,
) -> CommandResult {
    let mut weighted: Vec<_> = elements
        .iter()
        .map(|element| match lookups.resolve(pattern, element)? {
            _ if lookups.bytes > lookups.weights_max => Err(CommandError::REPLY_TOO_LARGE),
            weight => Ok((weight, *element)),
        })
        .collect::<Result<_, CommandError>>()?;
    weighted.sort_by(|(a, _), (b, _)| if descending { b.cmp(a) } else { a.cmp(b) });
    for (target, (_, element)) in elements.iter_mut().zip(weighted) {
        *target = element;
    }
    Ok(())
}

/// Elements with equal weights are ordered by their bytes.
fn sort_by_number(
    lookups: &mut Lookups<'_>,
    elements: &mut [&[u8]],
    by: Option<&[u8]>,
) -> CommandResult {
    let mut weighted = Vec::with_capacity(elements.len());
    for &element in &*elements {
        let weight = match by {
            Some(pattern) => weight(
                lookups
                    .resolve(pattern, element)?
                    .as_deref()
                    .unwrap_or(b"0"),
            ),
            None => weight(element),
        };
        let Some(weight) = weight else {
            return Err(BAD_SCORE);
        };
        weighted.push((weight, element));
    }
    // Sorting by the integer alone needs no branches, and ties are rare.
    weighted.sort_unstable_by_key(|(weight, _)| *weight);
    weighted
        .chunk_by_mut(|a, b| a.0 == b.0)
        .for_each(<[_]>::sort_unstable);
    for (target, (_, element)) in elements.iter_mut().zip(weighted) {
        *target = element;
    }
    Ok(())
}

/// Parses a double, and returns an integer with the same ordering.
#[inline]
fn weight(text: &[u8]) -> Option<i64> {
    let number = match number::parse_i64(text) {
        Some(integer) => integer as f64,
        None => number::parse_double(text)?,
    };
    let magnitude = number.abs().to_bits().cast_signed();
    Some(if number < 0.0 { -magnitude } else { magnitude })
}

fn apply_limit<'a, T>(elements: &'a [T], query: &Query<'_>) -> &'a [T] {
    let start = usize::try_from(query.offset)
        .unwrap_or(0)
        .min(elements.len());
    let count = usize::try_from(query.count).unwrap_or(usize::MAX);
    &elements[start..start.saturating_add(count).min(elements.len())]
}

/// The lookups of BY and GET, within the limits on work and on repeated values.
struct Lookups<'a> {
    db: &'a mut Db,
    budget: Budget,
    /// By the address of the stored value. `None` in a replay.
    repeats: Option<Repeats<usize>>,
    /// The length of all results.
    bytes: usize,
    /// The limit of that length while the results are kept for sorting.
    weights_max: usize,
}

impl Lookups<'_> {
    #[inline]
    fn resolve(&mut self, pattern: &[u8], element: &[u8]) -> Result<Option<Vec<u8>>, CommandError> {
        self.budget
            .spend(LOOKUP_STEPS + 2 * pattern.len() + element.len())?;
        let (target, mut thawed) = (expand_pattern(pattern, element), None);
        let value = match &target {
            None => (pattern == b"#").then_some(StrRef::Bytes(element)),
            Some((key, field)) => {
                thawed = self.db.thaw(key, Reads::NONE).map_err(unreadable)?;
                match (self.db.elements(key, *field).get(), field) {
                    (Some(value), None) => value.as_string(),
                    (Some(ValueRef::Hash(hash)), Some(field)) => hash.get(field),
                    _ => None,
                }
            }
        };
        let (result, mut address) = (
            value.map(StrRef::to_vec),
            match value {
                Some(StrRef::Bytes(bytes)) => Some(bytes.as_ptr().addr()),
                _ => None,
            },
        );
        if let (Some(thawed), Some((key, field))) = (thawed, &target) {
            // The values together may not fit into memory. A thawed one has no lasting address.
            self.db.undo_thaw(thawed);
            address = Some(
                (self.db.tables.hash(key) ^ self.db.tables.hash(field.unwrap_or_default()))
                    as usize,
            );
        }
        if let (Some(bytes), Some(address), Some(repeats)) = (&result, address, &mut self.repeats) {
            self.bytes += bytes.len();
            repeats.record(address, self.bytes)?;
        }
        Ok(result)
    }
}

/// Returns the key that `key_*` names for an element, and the field of `key_*->field`.
fn expand_pattern<'p>(pattern: &'p [u8], element: &[u8]) -> Option<(Vec<u8>, Option<&'p [u8]>)> {
    let star = pattern.iter().position(|byte| *byte == b'*')?;
    let (before, after) = (&pattern[..star], &pattern[star + 1..]);
    let arrow = after
        .windows(2)
        .position(|pair| pair == b"->")
        .filter(|arrow| arrow + 2 < after.len());
    let (after, field) = match arrow {
        Some(arrow) => (&after[..arrow], Some(&after[arrow + 2..])),
        None => (after, None),
    };
    Some(([before, element, after].concat(), field))
}

#[cfg(test)]
mod tests {
    use almandine_storage::Rng;

    use super::*;
    use crate::commands::testing::Fixture;

    #[test]
    fn numbers_sort_like_doubles_with_ties_by_bytes() {
        let mut fixture = Fixture::new();
        for seed in 0..100 {
            let mut rng = Rng::new(seed);
            let mut pick = |parts: &[&'static str]| parts[rng.below(parts.len())];
            let texts: Vec<_> = (0..50)
                .map(|_| {
                    [
                        pick(&["", "-", "+"]),
                        pick(&["0", "1", "900719925474099"]),
                        pick(&["", "2", "3", ".0", ".5", "e-300"]),
                    ]
                    .concat()
                })
                .collect();
            let mut sorted: Vec<_> = texts.iter().map(String::as_bytes).collect();
            sorted.extend([b"inf".as_slice(), b"-inf"]);
            let mut lookups = Lookups {
                db: &mut fixture.dbs[0],
                budget: Budget::default(),
                repeats: None,
                bytes: 0,
                weights_max: usize::MAX,
            };
            sort_by_number(&mut lookups, &mut sorted, None).unwrap();
            assert!(
                sorted.is_sorted_by_key(|text| (number::parse_double(text), *text)),
                "seed {seed}"
            );
        }
    }
}
