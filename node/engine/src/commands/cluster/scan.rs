//! CLUSTERSCAN: iterates over the keys of all shards with one cursor.
//!
//! A cursor has the form `fingerprint-{tag}-position`. The tag hashes to the next slot, so clients route the cursor
//! like a key. The position refers to that slot's table and is valid only if the fingerprint matches the node's hash
//! function. After a failover or restart, the slot is rescanned from the start.

use std::sync::LazyLock;

use almandine_catalog::{Acl, Args, CommandError, Flags, Group, KeyFlags, KeySpec, Traits};
use almandine_cluster::slot::{SLOTS, Slot};
use almandine_datatypes::scan::{Options, ScanKind};
use almandine_protocol::{Reply, number};
use almandine_storage::Db;
use sha1_smol::Sha1;

use super::DISABLED;
use crate::commands::{Command, CommandResult, NodeCall, Run};

const INVALID_CURSOR: CommandError = CommandError::new("ERR Invalid cursor");

/// For each slot the lowest number whose decimal digits hash to it.
static TAGS: LazyLock<Vec<u32>> = LazyLock::new(|| {
    let (mut tags, mut missing, mut number) = (vec![0; SLOTS], SLOTS, 0);
    while missing > 0 {
        number += 1;
        let slot = Slot::of(itoa::Buffer::new().format(number).as_bytes());
        if tags[slot.index()] == 0 {
            tags[slot.index()] = number;
            missing -= 1;
        }
    }
    tags
});

/// The point at which a scan resumes.
#[derive(Debug, Clone, Copy)]
struct Cursor {
    slot: Slot,
    position: u64,
}

impl Cursor {
    fn start_of(slot: Slot) -> Self {
        Cursor { slot, position: 0 }
    }

    fn parse(text: &[u8], db: &Db) -> Option<Self> {
        let mut parts = text.splitn(3, |byte| *byte == b'-');
        let is_ours = parts.next()? == fingerprint(db).as_bytes();
        let position = number::parse_u64(parts.nth(1)?)?;
        Some(Cursor {
            slot: Slot::of(text),
            position: if is_ours { position } else { 0 },
        })
    }

    /// Formats a cursor. `None` marks the end of the scan.
    fn print(cursor: Option<Self>, db: &Db) -> String {
        let Some(Cursor { slot, position }) = cursor else {
            return "0".to_owned();
        };
        let tag = TAGS[slot.index()];
        match position {
            0 => format!("0-{{{tag}}}-0"),
            _ => format!("{}-{{{tag}}}-{position}", fingerprint(db)),
        }
    }
}

/// Identifies the database's hash function without revealing hashes that clients could use to craft collisions.
fn fingerprint(db: &Db) -> String {
    let hashes = [b"a", b"b"].map(|key| db.tables.hash(key).to_le_bytes());
    Sha1::from(hashes.as_flattened()).digest().to_string()[..8].to_owned()
}

/// Returns the slot of the keys that `pattern` can match, if they all share one.
fn slot_of_pattern(pattern: &[u8]) -> Option<Slot> {
    match pattern.iter().position(|byte| b"*?[\\".contains(byte)) {
        Some(wildcard) => Slot::of_prefix(&pattern[..wildcard]),
        None => Some(Slot::of(pattern)),
    }
}

/// Parses the SCAN options plus SLOT.
fn options(args: Args<'_>) -> Result<(Options<'_>, Option<Slot>), CommandError> {
    let mut slot = None;
    let options = Options::parse_with(args, 2, ScanKind::Keys, |at| {
        if !args.is(at, "slot") {
            return Err(CommandError::SYNTAX);
        }
        if slot.is_some() {
            return Err(CommandError::new(
                "ERR SLOT option can only be specified once",
            ));
        }
        slot = Some(super::slot(args, at + 1)?);
        Ok(())
    })?;
    Ok((options, slot))
}

/// Writes an empty page whose cursor points to the start of `slot`, or ends the scan if it is `None`.
fn skip_to(slot: Option<Slot>, db: &Db, reply: &mut Reply<'_>) -> CommandResult {
    let header = reply.reserve();
    reply.fill_page(header, &Cursor::print(slot.map(Cursor::start_of), db), 0);
    Ok(())
}

fn clusterscan(call: &mut NodeCall<'_>) -> CommandResult {
    let routing = &call.cluster.cluster_mode_view().ok_or(DISABLED)?.routing;
    if call.dbs[call.db].tables.home().is_some() {
        return Err(CommandError::new(
            "ERR CLUSTERSCAN cannot list a whole database. Use SCAN on its primary or on the endpoint",
        ));
    }
    let (options, explicit_slot) = options(call.args)?;
    let pattern_slot = options.pattern().and_then(slot_of_pattern);
    let (only, db, reply) = (
        explicit_slot.or(pattern_slot),
        &call.dbs[call.db],
        &mut call.reply,
    );
    if pattern_slot.is_some() && pattern_slot != only {
        return skip_to(None, db, reply);
    }
    if call.args.at(1) == b"0" {
        return skip_to(only.or(Slot::all().next()), db, reply);
    }
    let start = Cursor::parse(call.args.at(1), db).ok_or(INVALID_CURSOR)?;
    if explicit_slot.is_some_and(|slot| slot != start.slot) {
        return Err(CommandError::new(
            "ERR Cursor slot mismatch with SLOT argument",
        ));
    }
    if pattern_slot.is_some_and(|slot| slot != start.slot) {
        return skip_to(pattern_slot.filter(|slot| *slot > start.slot), db, reply);
    }
    let shard_of = |slot| routing.owner(slot).map(|owner| owner.shard);
    let is_local = |slot| shard_of(slot) == shard_of(start.slot);
    let (header, mut cursor) = (reply.reserve(), Some(start));
    let written = options.fill(reply, |page| {
        let Some(Cursor { slot, position }) = cursor.filter(|cursor| is_local(cursor.slot)) else {
            return false;
        };
        let position = db
            .visible()
            .scan_slot(slot.into(), position, &mut |key, value| {
                page.key(key, value.kind())
            });
        cursor = match position {
            0 if only.is_some() => None,
            0 => (u16::from(slot) + 1..)
                .map_while(|later| Slot::try_from(later).ok())
                .find(|&later| !is_local(later) || db.tables.count_in_slot(later.into()) > 0)
                .map(Cursor::start_of),
            _ => Some(Cursor { slot, position }),
        };
        true
    })?;
    reply.fill_page(header, &Cursor::print(cursor, db), written);
    Ok(())
}

pub(super) const CLUSTERSCAN: Command = Command {
    name: "clusterscan",
    arity: -2,
    flags: Flags::READONLY,
    acl: Acl::KEYSPACE,
    keys: &[KeySpec::key(1, KeyFlags::NOT_KEY)],
    group: Group::Cluster,
    since: "9.1.0",
    summary: "Iterates over the keys of all shards with one cursor.",
    complexity: "O(1) for every call",
    args: "cursor [MATCH match-pattern:pattern] [COUNT count:integer] [TYPE type] [SLOT slot:integer]",
    traits: Traits::ROUTED_BY_CURSOR,
    tips: &[
        "nondeterministic_output",
        "request_policy:special",
        "response_policy:special",
    ],
    run: Run::Node(clusterscan),
    ..Command::DEFAULTS
};
