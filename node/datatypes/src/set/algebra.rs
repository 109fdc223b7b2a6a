//! Intersection, union and difference of sets.

use std::cmp::Reverse;
use std::collections::HashSet;
use std::ptr;

use almandine_catalog::events::Class;
use almandine_catalog::{Args, CommandError};
use almandine_protocol::number::Itoa;
use almandine_storage::{Db, Kind, Rng, Set, StrRef, Thresholds, Value, ValueRef};

use crate::{Call, CommandResult, element, work};

/// A union of up to this many sets detects duplicates by probing the earlier sets. Larger unions use a temporary hash
/// set.
const PROBE_SETS_MAX: usize = 4;

const NUMKEYS_NOT_POSITIVE: CommandError =
    CommandError::new("ERR numkeys should be greater than 0");
const TOO_FEW_KEYS: CommandError =
    CommandError::new("ERR Number of keys can't be greater than number of args");
const NEGATIVE_LIMIT: CommandError = CommandError::new("ERR LIMIT can't be negative");

/// The input sets; `None` for a missing key.
type Operands<'a> = Vec<Option<&'a Set>>;

#[derive(Debug, Clone, Copy)]
enum Operation {
    Intersection,
    Difference,
    Union,
}

pub(super) fn sinter(call: &mut Call<'_>) -> CommandResult {
    reply_members(call, Operation::Intersection)
}

pub(super) fn sinterstore(call: &mut Call<'_>) -> CommandResult {
    store(call, Operation::Intersection, "sinterstore")
}

pub(super) fn sdiff(call: &mut Call<'_>) -> CommandResult {
    reply_members(call, Operation::Difference)
}

pub(super) fn sdiffstore(call: &mut Call<'_>) -> CommandResult {
    store(call, Operation::Difference, "sdiffstore")
}

pub(super) fn sunion(call: &mut Call<'_>) -> CommandResult {
    reply_members(call, Operation::Union)
}

pub(super) fn sunionstore(call: &mut Call<'_>) -> CommandResult {
    store(call, Operation::Union, "sunionstore")
}

pub(super) fn sintercard(call: &mut Call<'_>) -> CommandResult {
    count(call, Operation::Intersection)
}

pub(super) fn sdiffcard(call: &mut Call<'_>) -> CommandResult {
    count(call, Operation::Difference)
}

pub(super) fn sunioncard(call: &mut Call<'_>) -> CommandResult {
    count(call, Operation::Union)
}

/// Replies with the cardinality of the result.
fn count(call: &mut Call<'_>, operation: Operation) -> CommandResult {
    let count = call
        .args
        .integer(1)
        .ok()
        .and_then(|count| usize::try_from(count).ok());
    let count = count
        .filter(|count| *count > 0)
        .ok_or(NUMKEYS_NOT_POSITIVE)?;
    if count > call.args.len() - 2 {
        return Err(TOO_FEW_KEYS);
    }
    let limit = limit(call.args, 2 + count, operation)?;
    work::check_sources(call, call.args.from(2).take(count), work::traversal_steps)?;
    let sets = operands(call.keys, call.args.from(2).take(count))?;
    let mut length = 0;
    operation.visit(sets, &mut |_| {
        length += 1;
        length != limit
    });
    call.reply.length(length);
    Ok(())
}

/// Parses the options starting at argument `at` and returns the LIMIT, or 0 for none. APPROX is accepted for unions,
/// but the count is still exact.
fn limit(args: Args<'_>, mut at: usize, operation: Operation) -> Result<usize, CommandError> {
    let mut limit = 0;
    while at < args.len() {
        if matches!(operation, Operation::Union) && args.is(at, "approx") {
            at += 1;
            continue;
        }
        if !args.is(at, "limit") || at + 1 == args.len() {
            return Err(CommandError::SYNTAX);
        }
        let number = args.integer(at + 1).ok();
        limit = number
            .and_then(|n| usize::try_from(n).ok())
            .ok_or(NEGATIVE_LIMIT)?;
        at += 2;
    }
    Ok(limit)
}

impl Operation {
    /// Visits the members of the result until `visit` returns `false`.
    fn visit(self, sets: Operands<'_>, visit: &mut dyn FnMut(StrRef<'_>) -> bool) {
        match self {
            Operation::Intersection => intersect(sets, visit),
            Operation::Difference => subtract(sets, visit),
            Operation::Union => visit_union(sets, visit),
        }
    }
}

/// Applies the operation to all key arguments and replies with the result.
fn reply_members(call: &mut Call<'_>, operation: Operation) -> CommandResult {
    work::check_sources(call, call.args.from(1), work::traversal_steps)?;
    let sets = operands(call.keys, call.args.from(1))?;
    let header = call.reply.reserve();
    let mut length = 0;
    operation.visit(sets, &mut |member| {
        element::bulk(&mut call.reply, member);
        length += 1;
        true
    });
    call.reply.fill_set(header, length);
    Ok(())
}

/// Stores the result in the first key, overwriting its value.
fn store(call: &mut Call<'_>, operation: Operation, event: &'static str) -> CommandResult {
    let destination = call.args.at(1);
    work::check_sources(call, call.args.from(2), work::traversal_steps)?;
    let db = &mut *call.keys;
    let sets = operands(db, call.args.from(2))?;
    let ttl_sources: Vec<&Set> = match sets.iter().flatten().any(|set| set.min_expiry().is_some()) {
        true => sets.iter().copied().flatten().collect(),
        false => Vec::new(),
    };
    let mut result = evaluate(operation, sets, call.thresholds, call.rng);
    let length = result.len();
    if !ttl_sources.is_empty() {
        inherit_ttls(
            &mut result,
            operation,
            &ttl_sources,
            call.thresholds,
            call.rng,
        );
    }
    if length > 0 {
        call.changes
            .before_overwrite(call.keys, call.db, destination, Kind::Set);
        call.keys.insert(destination, Value::Set(result), None);
        call.changes
            .modified(call.db, destination, Class::SET, event);
    } else if db.delete(destination) {
        call.changes
            .modified(call.db, destination, Class::GENERIC, "del");
    }
    call.reply.length(length);
    Ok(())
}

/// Sets each result member's expiry: the first set's for a difference, the earliest for an intersection, and the latest
/// finite one for a union.
fn inherit_ttls(
    result: &mut Set,
    operation: Operation,
    sets: &[&Set],
    limits: &Thresholds,
    rng: &mut Rng,
) {
    let members: Vec<Vec<u8>> = result.iter().map(StrRef::to_vec).collect();
    for member in members {
        let mut times = sets.iter().filter_map(|set| set.expiry(&member));
        let time = match operation {
            Operation::Difference => times.next().flatten(),
            Operation::Intersection => times.flatten().min(),
            Operation::Union => times.flatten().max(),
        };
        result.set_expiry(&member, time, limits, rng);
    }
}

fn evaluate(operation: Operation, sets: Operands<'_>, limits: &Thresholds, rng: &mut Rng) -> Set {
    let mut result = Set::default();
    if matches!(operation, Operation::Union) {
        if let [Some(a), Some(b)] = sets[..]
            && let Some(union) = a.union_of_intsets(b, limits, rng)
        {
            return union;
        }
        let min_len = sets
            .iter()
            .flatten()
            .map(|set| set.len())
            .max()
            .unwrap_or(0);
        if min_len
            > limits
                .set_max_intset_entries
                .max(limits.set_max_listpack_entries)
        {
            result.prepare_insert(b"", min_len, limits, rng);
        }
    }
    let mut digits = Itoa::new();
    if let Operation::Difference = operation
        && let Some((first, other_sets)) = split_difference(&sets)
        && !should_probe(first, &other_sets)
    {
        for member in first.iter() {
            result.add(member.bytes(&mut digits), limits, rng);
        }
        for member in other_sets.into_iter().flat_map(Set::iter) {
            result.remove(member.bytes(&mut digits));
        }
        return result;
    }
    let mut add = |member: StrRef<'_>| {
        result.add(member.bytes(&mut digits), limits, rng);
        true
    };
    match operation {
        Operation::Intersection => intersect(sets, &mut add),
        Operation::Difference => subtract(sets, &mut add),
        Operation::Union => {
            sets.into_iter().flatten().flat_map(Set::iter).all(add);
        }
    }
    result
}

/// Looks up every key to check its type and expire it if due, then borrows all the sets at once.
fn operands<'d, 'k>(
    db: &'d mut Db,
    keys: impl Iterator<Item = &'k [u8]> + Clone,
) -> Result<Operands<'d>, CommandError> {
    for key in keys.clone() {
        db.get_as::<Set>(key)?;
    }
    let db: &'d Db = db;
    Ok(keys
        .map(|key| match db.view(key) {
            Some(ValueRef::Set(set)) => Some(set),
            _ => None,
        })
        .collect())
}

fn intersect(sets: Operands<'_>, visit: &mut dyn FnMut(StrRef<'_>) -> bool) {
    let Some(mut sets) = sets.into_iter().collect::<Option<Vec<&Set>>>() else {
        return;
    };
    sets.sort_by_key(|set| set.len());
    sets.dedup_by(|a, b| ptr::eq(*a, *b));
    let Some((smallest, other_sets)) = sets.split_first() else {
        return;
    };
    if let [other] = other_sets
        && let Some(common) = smallest.intersection_of_intsets(other)
    {
        common.into_iter().map(StrRef::Int).all(visit);
        return;
    }
    let mut common = smallest
        .iter()
        .filter(|member| other_sets.iter().all(|set| set.contains_ref(*member)));
    while common.next().is_some_and(&mut *visit) {}
}

/// Splits the operands of a difference into the first set and those to subtract. Returns `None` if the result is
/// trivially empty.
fn split_difference<'a>(sets: &[Option<&'a Set>]) -> Option<(&'a Set, Vec<&'a Set>)> {
    let (first, other_sets) = sets.split_first()?;
    let first = (*first)?;
    let other_sets: Vec<&Set> = other_sets.iter().copied().flatten().collect();
    let is_first = |set: &&Set| ptr::eq(*set, first);
    (!other_sets.iter().any(is_first)).then_some((first, other_sets))
}

/// Returns whether probing the other sets for each member of `first` looks cheaper than iterating over all sets.
///
/// Uses Redis's heuristic, because the choice affects the encoding of a stored result: the iterating algorithm copies
/// `first` and then removes members, so the result keeps the encoding of that copy even if a more compact one would
/// fit.
fn should_probe(first: &Set, other_sets: &[&Set]) -> bool {
    let probe_cost = first.len().saturating_mul(other_sets.len() + 1) / 2;
    let scan_cost = first.len() + other_sets.iter().map(|set| set.len()).sum::<usize>();
    probe_cost <= scan_cost
}

fn subtract(sets: Operands<'_>, visit: &mut dyn FnMut(StrRef<'_>) -> bool) {
    let Some((first, mut other_sets)) = split_difference(&sets) else {
        return;
    };
    if should_probe(first, &other_sets) {
        other_sets.sort_by_key(|set| Reverse(set.len()));
        let mut rest = first
            .iter()
            .filter(|member| !other_sets.iter().any(|set| set.contains_ref(*member)));
        while rest.next().is_some_and(&mut *visit) {}
        return;
    }
    let members = other_sets.iter().flat_map(|set| set.iter());
    let excluded: HashSet<Vec<u8>> = members
        .filter(|member| first.contains_ref(*member))
        .map(StrRef::to_vec)
        .collect();
    let mut digits = Itoa::new();
    let mut rest = first
        .iter()
        .filter(|member| !excluded.contains(member.bytes(&mut digits)));
    while rest.next().is_some_and(&mut *visit) {}
}

/// Visits each member of the union once.
fn visit_union(sets: Operands<'_>, visit: &mut dyn FnMut(StrRef<'_>) -> bool) {
    let mut sets: Vec<&Set> = sets.into_iter().flatten().collect();
    sets.sort_by_key(|set| Reverse(set.len()));
    if sets.len() <= PROBE_SETS_MAX {
        for (at, set) in sets.iter().enumerate() {
            let is_new =
                |member: &StrRef<'_>| !sets[..at].iter().any(|set| set.contains_ref(*member));
            if !set.iter().filter(is_new).all(&mut *visit) {
                return;
            }
        }
        return;
    }
    let mut written = HashSet::new();
    for member in sets.iter().skip(1).flat_map(|set| set.iter()) {
        let is_new = !sets[0].contains_ref(member) && written.insert(member.to_vec());
        if is_new && !visit(member) {
            return;
        }
    }
    sets[0].iter().all(visit);
}
