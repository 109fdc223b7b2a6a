//! HIMPORT: bulk creation of hashes that share a fieldset, a list of field names that the client sends once.

use std::collections::HashSet;
use std::sync::Arc;

use almandine_catalog::events::Class;
use almandine_catalog::{Acl, CommandError, Flags, Group, KeyFlags, KeySpec};
use almandine_storage::{Hash, Kind, Value};

use crate::commands::{Command, CommandResult, NodeCall, Run};

fn prepare(call: &mut NodeCall<'_>) -> CommandResult {
    let fields: Arc<[Vec<u8>]> = call.args.from(3).map(<[u8]>::to_vec).collect();
    let mut seen = HashSet::new();
    if !fields.iter().all(|field| seen.insert(field)) {
        return Err(CommandError::new("ERR duplicate field name in fieldset"));
    }
    let name = call.args.at(2).to_vec();
    call.session
        .field_sets
        .get_or_insert_default()
        .insert(name, fields);
    call.reply.ok();
    Ok(())
}

fn set(call: &mut NodeCall<'_>) -> CommandResult {
    let (key, values) = (call.args.at(2), call.args.from(4));
    let existed = call.dbs[call.db]
        .elements(key, [])
        .get_mut::<Hash>()?
        .is_some();
    let sets = call.session.field_sets.as_ref();
    let fields = sets.and_then(|sets| sets.get(call.args.at(3)));
    let fields = fields
        .ok_or(CommandError::new("ERR no such fieldset"))?
        .clone();
    if fields.len() != values.len() {
        return Err(CommandError::new(
            "ERR value count does not match fieldset field count",
        ));
    }
    let (mut hash, limits) = (Hash::default(), call.thresholds);
    let names = fields.iter().map(Vec::as_slice);
    let longest = |texts: &mut dyn Iterator<Item = usize>| texts.max().unwrap_or(0);
    let longest = longest(&mut fields.iter().map(Vec::len))
        .max(longest(&mut values.clone().map(<[u8]>::len)));
    hash.prepare_insert(fields.len(), longest, limits, call.rng);
    for (field, value) in names.clone().zip(values.clone()) {
        hash.set(field, value, limits, call.rng);
    }
    call.changes
        .before_overwrite(&mut call.dbs[call.db], call.db, key, Kind::Hash);
    call.dbs[call.db].insert(key, Value::Hash(hash), None);
    call.changes.modified(call.db, key, Class::HASH, "hset");
    call.changes.set_subkeys(names.clone());
    // Fieldsets belong to the connection, so replicas and the AOF get a plain HSET.
    if existed {
        call.changes.journal(&[b"DEL", key]);
    }
    let pairs = names.zip(values).flat_map(|(field, value)| [field, value]);
    let command: Vec<&[u8]> = [b"HSET", key].into_iter().chain(pairs).collect();
    call.changes.journal(&command);
    if call.dbs[call.db].is_no_evict(key) == Some(true) {
        call.changes.journal(&[b"BLESS", b"SET", key, b"NO-EVICT"]);
    }
    call.reply.ok();
    Ok(())
}

fn discard(call: &mut NodeCall<'_>) -> CommandResult {
    let sets = call.session.field_sets.as_mut();
    let removed = sets.and_then(|sets| sets.remove(call.args.at(2)));
    call.reply.integer(i64::from(removed.is_some()));
    Ok(())
}

fn discardall(call: &mut NodeCall<'_>) -> CommandResult {
    let sets = call.session.field_sets.take();
    call.reply.length(sets.map_or(0, |sets| sets.len()));
    Ok(())
}

const IMPORT: Command = Command {
    acl: Acl::HASH,
    group: Group::Hash,
    since: "8.10.0",
    ..Command::DEFAULTS
};

pub(in crate::commands) static COMMANDS: &[Command] = &[Command {
    name: "himport",
    arity: -2,
    summary: "Groups the subcommands that create many hashes with the same fields.",
    complexity: "Depends on the subcommand.",
    run: Run::Container(&[
        Command {
            name: "himport|discard",
            arity: 3,
            summary: "Discards a prepared fieldset.",
            complexity: "O(N) where N is the number of names",
            args: "fieldset-name",
            tips: &["request_policy:all_shards"],
            run: Run::Node(discard),
            ..IMPORT
        },
        Command {
            name: "himport|discardall",
            arity: 2,
            summary: "Discards all of the connection's prepared fieldsets.",
            complexity: "O(N) where N is the number of names",
            tips: &["request_policy:all_shards"],
            run: Run::Node(discardall),
            ..IMPORT
        },
        Command {
            name: "himport|prepare",
            arity: -4,
            flags: Flags::DENYOOM,
            summary: "Defines a named list of fields (a fieldset) for this connection.",
            complexity: "O(N) where N is the number of fields",
            args: "fieldset-name field...",
            tips: &["request_policy:all_shards"],
            run: Run::Node(prepare),
            ..IMPORT
        },
        Command {
            name: "himport|set",
            arity: -5,
            flags: Flags::DENYOOM.union(Flags::WRITE),
            keys: &[KeySpec::key(2, KeyFlags::OW.union(KeyFlags::UPDATE))],
            summary: "Creates or replaces a hash from a prepared fieldset and its values.",
            complexity: "O(N) where N is the number of fields",
            args: "key:key fieldset-name value...",
            run: Run::Node(set),
            ..IMPORT
        },
    ]),
    ..IMPORT
}];
