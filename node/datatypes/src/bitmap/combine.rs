//! BITOP: bitwise operations between strings.

use std::borrow::Cow;

use almandine_catalog::CommandError;
use almandine_catalog::events::Class;
use almandine_storage::primitives::bits::{Operation, combine, condense};
use almandine_storage::{Db, Kind, Stored, StrRef, Value, ValueRef};

use crate::{Call, CommandResult, work};

/// The most compressed sources that are expanded at a time. All of them together could exceed the memory.
const EXPANDED_MAX: usize = 64;

pub(super) const OPERATIONS: [(&str, Operation); 8] = [
    ("AND", Operation::And),
    ("OR", Operation::Or),
    ("XOR", Operation::Xor),
    ("NOT", Operation::Not),
    ("DIFF", Operation::Diff),
    ("DIFF1", Operation::Diff1),
    ("ANDOR", Operation::AndOr),
    ("ONE", Operation::One),
];

pub(super) fn bitop(call: &mut Call<'_>) -> CommandResult {
    let (args, target) = (call.args, call.args.at(2));
    let named = OPERATIONS.iter().find(|(name, _)| args.is(1, name));
    let (name, operation) = *named.ok_or(CommandError::SYNTAX)?;
    let needs_two_sources = matches!(
        operation,
        Operation::Diff | Operation::Diff1 | Operation::AndOr
    );
    if operation == Operation::Not && args.len() > 4 {
        return Err(CommandError::new(
            "ERR BITOP NOT must be called with a single source key.",
        ));
    }
    if needs_two_sources && args.len() < 5 {
        return Err(CommandError::text(format!(
            "ERR BITOP {name} must be called with at least two source keys."
        )));
    }
    // Operations take a word at a time.
    work::check_sources(call, args.from(3), |value| {
        value.as_string().map_or(0, |it| it.len() / 8)
    })?;
    let db = &mut *call.keys;
    for key in args.from(3) {
        db.string(key)?;
    }
    let sources = collect_sources(db, args.from(3), operation);
    let result = combine(operation, &sources);
    let len = result.len();
    // Operations added in Redis 8.2 are propagated as their result, so that older servers can apply them.
    let portable = predates_redis_8_2(operation);
    if len > 0 {
        if !portable {
            call.changes.journal(&[b"SET", target, &result]);
        }
        call.changes
            .before_overwrite(call.keys, call.db, target, Kind::String);
        // `Edited` is a string with the `raw` encoding; `None` means no TTL.
        let value = call.keys.inherit_etag(target, Value::Edited(result));
        call.keys.insert(target, value, None);
        call.changes.modified(call.db, target, Class::STRING, "set");
    } else if db.delete(target) {
        if !portable {
            call.changes.journal(&[b"DEL", target]);
        }
        call.changes
            .modified(call.db, target, Class::GENERIC, "del");
    }
    call.reply.length(len);
    Ok(())
}

/// Returns strings for which `operation` has the same result as for the values of `keys`.
fn collect_sources<'d, 'k>(
    db: &'d Db,
    keys: impl Iterator<Item = &'k [u8]>,
    operation: Operation,
) -> Vec<Cow<'d, [u8]>> {
    let mut sources = Vec::new();
    let mut expanded = 0;
    for key in keys {
        match db.view_stored(key) {
            Some(Stored::Warm(value)) => sources.push(bytes_of(value)),
            Some(Stored::Compressed(compressed)) => {
                let bytes = bytes_of(compressed.expand().as_value_ref()).into_owned();
                sources.push(Cow::Owned(bytes));
                expanded += 1;
            }
            Some(Stored::Cold(_)) | None => sources.push(Cow::default()),
        }
        if expanded == EXPANDED_MAX {
            condense(operation, &mut sources);
            expanded = 0;
        }
    }
    sources
}

fn bytes_of(value: ValueRef<'_>) -> Cow<'_, [u8]> {
    match value.as_string() {
        Some(StrRef::Bytes(bytes)) => Cow::Borrowed(bytes),
        Some(number) => Cow::Owned(number.to_vec()),
        None => Cow::default(),
    }
}

fn predates_redis_8_2(operation: Operation) -> bool {
    use Operation::{And, Not, Or, Xor};
    matches!(operation, And | Or | Xor | Not)
}
