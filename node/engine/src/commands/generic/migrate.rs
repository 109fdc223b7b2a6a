//! MIGRATE: moves keys to another server.
//!
//! The command thread serializes the keys as RESTORE requests and blocks the client. The keys cannot be modified until
//! the target replies. Those that the target accepted are then deleted locally.

use almandine_catalog::keys::KeyParser;
use almandine_catalog::{
    Acl, Args, BeginSearch, CommandError, FindKeys, Flags, Group, KeyFlags, KeySpec, Secrets,
    Traits, keys,
};
use almandine_protocol::write_request;
use almandine_storage::formats::rdb;

use crate::commands::cluster::migration::garnet;
use crate::commands::{Command, CommandResult, NodeCall, Run};
use crate::node::effects::{Effect, Migrate};
use crate::registries::migrate_command::Migration;
use crate::registries::wait::Wait;

const IN_TRANSACTION: CommandError =
    CommandError::new("ERR MIGRATE is not possible inside a transaction");
/// Used if the request's timeout is not positive.
const DEFAULT_TIMEOUT_MS: u64 = 1000;

/// The options of MIGRATE.
#[derive(Debug, Default)]
struct Options<'a> {
    keeps_local_keys: bool,
    replaces: bool,
    auth: Option<Vec<&'a [u8]>>,
    /// The argument index of SLOTS or SLOTSRANGE, which move entire slots, as in Microsoft's Garnet server.
    slots_at: Option<usize>,
}

impl<'a> Options<'a> {
    fn parse(args: Args<'a>) -> Result<Self, CommandError> {
        let (mut options, mut i) = (Options::default(), 6);
        while let Some(word) = args.get(i) {
            let more = args.len() - i - 1;
            if word.eq_ignore_ascii_case(b"copy") {
                options.keeps_local_keys = true;
            } else if word.eq_ignore_ascii_case(b"replace") {
                options.replaces = true;
            } else if word.eq_ignore_ascii_case(b"auth") && more > 0 {
                options.auth = Some(vec![b"AUTH", args.at(i + 1)]);
                i += 1;
            } else if word.eq_ignore_ascii_case(b"auth2") && more > 1 {
                options.auth = Some(vec![b"AUTH", args.at(i + 1), args.at(i + 2)]);
                i += 2;
            } else if args.is(i, "slots") || args.is(i, "slotsrange") {
                options.slots_at = Some(i);
                break;
            } else if word.eq_ignore_ascii_case(b"keys") {
                if !args.at(3).is_empty() {
                    return Err(CommandError::new(
                        "ERR When using MIGRATE KEYS option, the key argument must be set to the empty string",
                    ));
                }
                break;
            } else {
                return Err(CommandError::SYNTAX);
            }
            i += 1;
        }
        Ok(options)
    }
}

fn migrate(call: &mut NodeCall<'_>) -> CommandResult {
    let options = Options::parse(call.args)?;
    let timeout = call.args.integer(5)?;
    let target_db = call.args.integer(4)?;
    match options.slots_at {
        Some(_) if !call.cluster.is_cluster() => return Err(CommandError::SYNTAX),
        Some(_) if options.keeps_local_keys => {
            return Err(CommandError::new(
                "ERR COPY is not supported with SLOTS or SLOTSRANGE",
            ));
        }
        Some(_) if call.in_exec => return Err(IN_TRANSACTION),
        Some(keyword) => return garnet::migrate_slots(call, keyword),
        None => {}
    }
    let mut key_indexes = Vec::new();
    let _ = keys::for_each(call.command, call.args, |key| key_indexes.push(key.at));
    let (args, db) = (call.args, call.db);
    key_indexes.retain(|at| call.dbs[db].get(args.at(*at)).is_some());
    if key_indexes.is_empty() {
        call.reply.simple("NOKEY");
        return Ok(());
    }
    if call.in_exec {
        return Err(IN_TRANSACTION);
    }
    let (auth, select) = (options.auth.as_deref(), target_db.to_string());
    let mut requests = Vec::new();
    if let Some(auth) = auth {
        write_request(auth.iter().copied(), &mut requests);
    }
    write_request([b"SELECT", select.as_bytes()].into_iter(), &mut requests);
    let names: Vec<Vec<u8>> = key_indexes.iter().map(|at| args.at(*at).to_vec()).collect();
    for name in &names {
        if let Some(value) = call.dbs[call.db].view(name) {
            value.load_all(&mut call.session.parts)?;
        }
        write_restore(call, name, options.replaces, &mut requests);
    }
    let count = names.len();
    let ticket = call.registries.migrating_keys.start(Migration {
        client: call.session.id(),
        db,
        keys: names,
        keeps_local_keys: options.keeps_local_keys,
    });
    let started = call.services.effects().emit(Effect::Migrate(Migrate {
        ticket,
        host: String::from_utf8_lossy(args.at(1)).into_owned(),
        port: String::from_utf8_lossy(args.at(2)).into_owned(),
        timeout_ms: u64::try_from(timeout)
            .ok()
            .filter(|ms| *ms > 0)
            .unwrap_or(DEFAULT_TIMEOUT_MS),
        requests,
        setup_request_count: 1 + usize::from(auth.is_some()),
        keys: count,
    }));
    if !started {
        call.registries.migrating_keys.finish(ticket);
        return Err(CommandError::new(
            "IOERR error or timeout connecting to the client",
        ));
    }
    call.wait(Wait::Completion)
}

/// Appends a RESTORE request for an existing key.
fn write_restore(call: &mut NodeCall<'_>, key: &[u8], replaces: bool, requests: &mut Vec<u8>) {
    let (compression, now_ms, db) = (
        call.params.rdb_compression(),
        call.now_ms,
        &mut call.dbs[call.db],
    );
    let ttl = match db.expire_at(key) {
        Some(Some(at)) => at.saturating_sub(now_ms).max(1),
        _ => 0,
    };
    let (ttl, mut payload) = (ttl.to_string(), Vec::new());
    if let Some(value) = db.view(key) {
        rdb::dump_to_move(
            call.params.rdb_target_family(),
            value,
            compression,
            &mut payload,
        );
    }
    // In cluster mode, the target is still importing the slot.
    let name = match call.services.mode().is_cluster() {
        false => b"RESTORE".as_slice(),
        true => b"RESTORE-ASKING",
    };
    let mut words = vec![name, key, ttl.as_bytes(), &payload];
    words.extend(replaces.then_some(b"REPLACE".as_slice()));
    write_request(words.into_iter(), requests);
}

pub(super) const MIGRATE: Command = Command {
    name: "migrate",
    arity: -6,
    flags: Flags::MOVABLEKEYS.union(Flags::WRITE),
    acl: Acl::DANGEROUS.union(Acl::KEYSPACE),
    keys: &[
        KeySpec::key(3, KeyFlags::RW_ACCESS_DELETE),
        KeySpec {
            flags: KeyFlags::RW_ACCESS_DELETE.union(KeyFlags::INCOMPLETE),
            begin: BeginSearch::Keyword("KEYS", -2),
            find: FindKeys::Range {
                last: -1,
                step: 1,
                limit: 0,
            },
        },
    ],
    key_parser: Some(KeyParser::Migrate),
    group: Group::Generic,
    since: "2.6.0",
    summary: "Moves keys to another server.",
    complexity: "O(N) where N is the total size of the values",
    args: "host port:integer key-selector=<key:key|empty-string=\"\"> destination-db:integer timeout:integer [COPY] [REPLACE] \
           [authentication=<AUTH auth|AUTH2 auth2=(username password)>] [KEYS keys:key...]",
    tips: &["nondeterministic_output"],
    traits: Traits::MIGRATES_KEYS,
    secrets: Secrets::MigrateAuth,
    run: Run::Node(migrate),
    ..Command::DEFAULTS
};
