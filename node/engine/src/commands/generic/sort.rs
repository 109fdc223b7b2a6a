//! SORT and SORT_RO: sort a list, set or sorted set, optionally with weights and values from other keys.

use std::cmp::Ordering;

use almandine_catalog::CommandError;
use almandine_catalog::events::Class;
use almandine_cluster::slot::Slot;
use almandine_protocol::number;
use almandine_storage::{Db, Kind, List, Set, StrRef, Value, ValueRef};

use crate::acl::{Access, Request};
use crate::commands::{Call, CommandResult, table};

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

/// An element's sort key.
#[derive(Debug)]
enum Weight {
    Number(f64),
    /// `None` if the key referenced by BY does not exist.
    Text(Option<Vec<u8>>),
}

pub(super) fn sort(call: &mut Call<'_>) -> CommandResult {
    let query = Query::parse(call, true)?;
    run(call, &query)
}

pub(super) fn sort_ro(call: &mut Call<'_>) -> CommandResult {
    let query = Query::parse(call, false)?;
    run(call, &query)
}

fn run(call: &mut Call<'_>, query: &Query<'_>) -> CommandResult {
    let db = &mut call.dbs[call.db];
    // Redis permanently converts a sorted set out of its compact encoding to sort it.
    if let Ok(Some(zset)) = db.zset_mut(call.args.at(1)) {
        zset.index(call.rng);
    }
    let elements = read(db, call.args.at(1), query)?;
    let is_set = matches!(db.peek(call.args.at(1)), Some(ValueRef::Set(_)));
    let mut elements = elements;
    // Set iteration order is undefined, so STORE sorts a set even if BY disables sorting.
    let keeps_order = query.keeps_order() && !(is_set && query.store.is_some());
    if !keeps_order {
        elements = sorted(db, elements, query, is_set && query.keeps_order())?;
    }
    let elements = apply_limit(elements, query);
    let results: Vec<Option<Vec<u8>>> = if query.gets.is_empty() {
        elements.into_iter().map(Some).collect()
    } else {
        let gets = &query.gets;
        elements
            .iter()
            .flat_map(|element| gets.iter().map(move |pattern| (*pattern, element)))
            .map(|(pattern, element)| resolve_pattern(db, pattern, element))
            .collect()
    };
    match query.store {
        Some(target) => store(call, target, results),
        None => {
            call.reply.array(results.len());
            for result in results {
                match result {
                    Some(bytes) => call.reply.bulk(&bytes),
                    None => call.reply.null(),
                }
            }
        }
    }
    Ok(())
}

fn store(call: &mut Call<'_>, target: &[u8], results: Vec<Option<Vec<u8>>>) {
    let (count, limits) = (results.len(), call.thresholds);
    if count > 0 {
        let mut list = List::default();
        let results: Vec<Vec<u8>> = results.into_iter().map(Option::unwrap_or_default).collect();
        list.prepare_insert(count, results.iter().map(Vec::len).sum(), limits);
        for element in &results {
            list.push(almandine_storage::list::End::Right, element, limits);
        }
        call.changes
            .before_overwrite(call.dbs, call.db, target, Kind::List);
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
    fn parse(call: &Call<'a>, may_store: bool) -> Result<Self, CommandError> {
        let args = call.args;
        let is_in_cluster = call.services.mode().is_cluster();
        let slot = is_in_cluster.then(|| Slot::of(args.at(1)));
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
fn check_acl(option: &str, call: &Call<'_>) -> CommandResult {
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

fn read(db: &mut Db, key: &[u8], query: &Query<'_>) -> Result<Vec<Vec<u8>>, CommandError> {
    match db.get(key) {
        None => Ok(Vec::new()),
        Some(ValueRef::List(list)) => {
            let mut elements: Vec<_> = list.iter().map(StrRef::to_vec).collect();
            if query.keeps_order() && query.descending {
                elements.reverse();
            }
            Ok(elements)
        }
        Some(ValueRef::Set(set)) => Ok(Set::iter(set).map(StrRef::to_vec).collect()),
        Some(ValueRef::Zset(zset)) => {
            let names = |(member, _): (StrRef<'_>, f64)| member.to_vec();
            match zset.len() {
                0 => Ok(Vec::new()),
                count if query.keeps_order() && query.descending => {
                    Ok(zset.iter_back_from(count - 1).map(names).collect())
                }
                _ => Ok(zset.iter().map(names).collect()),
            }
        }
        Some(_) => Err(CommandError::WRONG_TYPE),
    }
}

/// Sorts the elements. `by_name` forces lexicographic order, for storing a set when BY disables sorting.
fn sorted(
    db: &mut Db,
    elements: Vec<Vec<u8>>,
    query: &Query<'_>,
    by_name: bool,
) -> Result<Vec<Vec<u8>>, CommandError> {
    let mut weighted = Vec::with_capacity(elements.len());
    for element in elements {
        let by = query.by.filter(|_| !by_name);
        let text = match by {
            Some(pattern) => resolve_pattern(db, pattern, &element),
            None => Some(element.clone()),
        };
        let weight = if query.alpha || by_name {
            Weight::Text(text)
        } else {
            let number = text.map_or(Some(0.0), |text| number::parse_double(&text));
            Weight::Number(number.ok_or(CommandError::new(
                "ERR One or more scores can't be converted into double",
            ))?)
        };
        weighted.push((weight, element));
    }
    weighted.sort_by(|a, b| {
        let order = compare(a, b);
        if query.descending {
            order.reverse()
        } else {
            order
        }
    });
    Ok(weighted.into_iter().map(|(_, element)| element).collect())
}

fn compare(a: &(Weight, Vec<u8>), b: &(Weight, Vec<u8>)) -> Ordering {
    match (&a.0, &b.0) {
        (Weight::Number(x), Weight::Number(y)) => x
            .partial_cmp(y)
            .unwrap_or(Ordering::Equal)
            .then_with(|| a.1.cmp(&b.1)),
        (Weight::Text(x), Weight::Text(y)) => x.cmp(y),
        _ => Ordering::Equal,
    }
}

fn apply_limit(mut elements: Vec<Vec<u8>>, query: &Query<'_>) -> Vec<Vec<u8>> {
    let start = usize::try_from(query.offset)
        .unwrap_or(0)
        .min(elements.len());
    let count = usize::try_from(query.count).unwrap_or(usize::MAX);
    let end = start.saturating_add(count).min(elements.len());
    elements.truncate(end);
    elements.split_off(start)
}

/// Resolves `pattern` for an element: `#` is the element itself, `key_*` a string and `key_*->field` a hash field.
fn resolve_pattern(db: &mut Db, pattern: &[u8], element: &[u8]) -> Option<Vec<u8>> {
    if pattern == b"#" {
        return Some(element.to_vec());
    }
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
    let key = [before, element, after].concat();
    match (db.get(&key)?, field) {
        (ValueRef::String(value), None) => Some(value.to_vec()),
        (ValueRef::Hash(hash), Some(field)) => hash.get(field).map(StrRef::to_vec),
        _ => None,
    }
}
