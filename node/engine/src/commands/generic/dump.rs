//! DUMP and RESTORE, which serialize values for transfer between servers.

use almandine_catalog::events::Class;
use almandine_catalog::{
    Acl, ArgNote, Args, CommandError, Flags, Group, KeyFlags, KeySpec, ValueUse,
};
use almandine_storage::formats::rdb::{self, Verify};
use almandine_storage::{Usage, Value, ValueRef};

use crate::commands::{Call, Command, CommandResult, NodeCall, Run};

const BUSY: CommandError = CommandError::new("BUSYKEY Target key name already exists.");
const NEGATIVE_TTL: CommandError = CommandError::new("ERR Invalid TTL value, must be >= 0");
const NEGATIVE_IDLE: CommandError = CommandError::new("ERR Invalid IDLETIME value, must be >= 0");
const BAD_FREQUENCY: CommandError =
    CommandError::new("ERR Invalid FREQ value, must be >= 0 and <= 255");
const BAD_FOOTER: CommandError =
    CommandError::new("ERR DUMP payload version or checksum are wrong");
const BAD_VALUE: CommandError = CommandError::new("ERR Bad data format");

/// Payloads up to this size are written without growing the buffer.
const SMALL_PAYLOAD_BYTES: usize = 512;

pub(super) fn dump(call: &mut Call<'_>) -> CommandResult {
    let compression = call.params.rdb_compression();
    let Some(value) = call.keys.get(call.args.at(1)) else {
        call.reply.null();
        return Ok(());
    };
    value.load_all(call.parts)?;
    // As in Redis, the payload has no rules, because they belong to a pair of keys.
    let unlinked = match value {
        ValueRef::TimeSeries(series) => Some(series.unlinked()),
        _ => None,
    };
    let value = unlinked.as_ref().map_or(value, ValueRef::TimeSeries);
    let mut payload = Vec::with_capacity(SMALL_PAYLOAD_BYTES);
    rdb::dump_for(
        call.params.rdb_target_family(),
        value,
        compression,
        &mut payload,
    );
    call.reply.bulk(&payload);
    Ok(())
}

/// The options of RESTORE.
#[derive(Debug, Clone, Copy, Default)]
struct Options {
    replaces: bool,
    is_absolute: bool,
    usage: Usage,
}

impl Options {
    fn parse(args: Args<'_>) -> Result<Self, CommandError> {
        let (mut options, mut i) = (Options::default(), 4);
        while i < args.len() {
            let has_value = i + 1 < args.len();
            if args.is(i, "replace") {
                options.replaces = true;
            } else if args.is(i, "absttl") {
                options.is_absolute = true;
            } else if args.is(i, "idletime")
                && has_value
                && !matches!(options.usage, Usage::Frequency(_))
            {
                let seconds = u64::try_from(args.integer(i + 1)?);
                options.usage = Usage::Idle(seconds.map_err(|_| NEGATIVE_IDLE)?);
                i += 1;
            } else if args.is(i, "freq") && has_value && !matches!(options.usage, Usage::Idle(_)) {
                let counter = u8::try_from(args.integer(i + 1)?);
                options.usage = Usage::Frequency(counter.map_err(|_| BAD_FREQUENCY)?);
                i += 1;
            } else {
                return Err(CommandError::SYNTAX);
            }
            i += 1;
        }
        Ok(options)
    }
}

fn restore(node_call: &mut NodeCall<'_>) -> CommandResult {
    let (key, options) = (node_call.args.at(1), Options::parse(node_call.args)?);
    let call = &mut node_call.keys();
    let existed = call.keys.contains(key);
    if existed && !options.replaces {
        return Err(BUSY);
    }
    let ttl = call.args.integer(2)?;
    if ttl < 0 {
        return Err(NEGATIVE_TTL);
    }
    let payload = call.args.at(3);
    let value = rdb::restore(payload, call.thresholds, call.rng, Verify::Yes);
    let value = value.map_err(|error| restore_error(error, key))?;
    let expire_at = match (ttl, options.is_absolute) {
        (0, _) => None,
        (at, true) => Some(at),
        // As in Redis, an overflowing expiry time wraps into the past.
        (ttl, false) => Some(call.now_ms.wrapping_add(ttl)),
    };
    match expire_at {
        Some(at) if at <= call.now_ms => {
            if existed {
                call.keys.delete(key);
                call.changes.modified(call.db, key, Class::GENERIC, "del");
                call.changes.journal(&[b"DEL", key]);
            }
        }
        _ => put(call, value, expire_at, options),
    }
    call.reply.ok();
    Ok(())
}

/// The sender deletes its key on this reply, and that deletion may reach its disk at any moment.
fn restore_asking(call: &mut NodeCall<'_>) -> CommandResult {
    call.services.journal().force_fsync();
    restore(call)
}

/// Maps a decoding error to Redis's error text, adding detail for value types that Almandine does not support.
fn restore_error(error: rdb::DumpError, key: &[u8]) -> CommandError {
    match error {
        rdb::DumpError::Footer(_) => BAD_FOOTER,
        rdb::DumpError::Value(mut error)
            if matches!(error.cause, rdb::DecodeError::Unsupported(_)) =>
        {
            error.key = Some(key.to_vec());
            CommandError::text(format!("ERR Bad data format: {}", error.description()))
        }
        rdb::DumpError::Value(_) => BAD_VALUE,
    }
}

fn put(call: &mut Call<'_>, value: Value, expire_at: Option<i64>, options: Options) {
    let (key, payload) = (call.args.at(1), call.args.at(3));
    let compression = call.params.rdb_compression();
    let db = &mut *call.keys;
    // Delete the old key so that its LRU/LFU data is discarded too.
    let no_evict = db.is_no_evict(key) == Some(true);
    let (old, new) = (call.changes.kind_before_overwrite(db, key), value.kind());
    let value = db.inherit_etag(key, value);
    db.delete(key);
    db.insert(key, value, expire_at);
    if no_evict {
        db.set_no_evict(key, true);
    }
    if !matches!(options.usage, Usage::Unknown) {
        db.set_usage(key, options.usage);
    }
    call.changes
        .modified(call.db, key, Class::GENERIC, "restore");
    call.changes.overwritten(call.db, key, old, new);
    let is_relative = expire_at.is_some() && !options.is_absolute;
    let is_portable = rdb::payload_version(payload).is_some_and(|version| version <= rdb::VERSION);
    if !is_relative && is_portable {
        return;
    }
    // Replicas and AOF readers may not know the payload's RDB version, and their clocks differ. Propagate a payload in
    // this server's RDB version, and an absolute expiry time.
    let mut reencoded = Vec::new();
    if !is_portable && let Some(value) = db.view(key) {
        rdb::dump_for(
            call.params.rdb_target_family(),
            value,
            compression,
            &mut reencoded,
        );
    }
    let mut digits = itoa::Buffer::new();
    let at = digits.format(expire_at.unwrap_or(0)).as_bytes();
    let mut command: Vec<&[u8]> = call.args.from(0).collect();
    command[2] = at;
    if !is_portable {
        command[3] = &reencoded;
    }
    if is_relative {
        command.push(b"ABSTTL");
    }
    call.changes.journal(&command);
}

pub(super) const RESTORE: Command = Command {
    name: "restore",
    arity: -4,
    flags: Flags::DENYOOM.union(Flags::WRITE),
    acl: Acl::DANGEROUS.union(Acl::KEYSPACE),
    keys: &[KeySpec::key(1, KeyFlags::OW.union(KeyFlags::UPDATE))],
    group: Group::Generic,
    since: "2.6.0",
    value_use: ValueUse::Replaces,
    summary: "Creates a key from a DUMP payload.",
    complexity: "O(N) where N is the size of the value; O(N*log(N)) for sorted sets",
    args: "key:key ttl:integer serialized-value [REPLACE] [ABSTTL] [IDLETIME seconds:integer] [FREQ frequency:integer]",
    notes: &[
        ArgNote::on("replace").since("3.0.0"),
        ArgNote::on("absttl").since("5.0.0"),
        ArgNote::on("seconds").since("5.0.0"),
        ArgNote::on("frequency").since("5.0.0"),
    ],
    run: Run::Node(restore),
    ..Command::DEFAULTS
};

/// The variant of RESTORE that MIGRATE sends to a node that is importing the key's slot.
pub(super) const RESTORE_ASKING: Command = Command {
    name: "restore-asking",
    flags: RESTORE.flags.union(Flags::ASKING),
    group: Group::Server,
    since: "3.0.0",
    value_use: ValueUse::Replaces,
    summary: "Runs RESTORE in a slot that the node is importing.",
    run: Run::Node(restore_asking),
    ..RESTORE
};

#[cfg(test)]
mod tests {
    use crate::commands::testing::Fixture;

    /// `10`, as Redis 7.0 and Redis 8.2 dump it.
    const TEN: &str = r#""\x00\xc0\n\n\x00n\x9fWE\x0e\xaec\xbb""#;
    const TEN_REDIS_82: &str = r#""\x00\xc0\n\x0c\x00\xa5\xe9c\x85\xf4\x84\xfd\xf2""#;
    const PROPAGATED: &str = r"\x00\xc0\n\n\x00n\x9fWE\x0e\xaec\xbb";

    #[test]
    fn propagates_absolute_ttl_and_portable_payload() {
        let mut fixture = Fixture::new();
        // Expectations are `number of changes | keyspace events | commands propagated instead of the request`.
        let now_ms = fixture.now_ms;
        for (line, expected) in [
            (format!("RESTORE k 0 {TEN}"), "1 | restore k".to_owned()),
            (format!("RESTORE k 0 {TEN}"), "0 | ".to_owned()),
            (
                format!("RESTORE k 0 {TEN_REDIS_82} REPLACE"),
                format!("1 | restore k | RESTORE k 0 {PROPAGATED} REPLACE"),
            ),
            (
                format!("RESTORE k 500 {TEN_REDIS_82} REPLACE IDLETIME 7"),
                format!(
                    "1 | restore k | RESTORE k {} {PROPAGATED} REPLACE IDLETIME 7 ABSTTL",
                    now_ms + 500
                ),
            ),
            (
                format!("RESTORE k {} {TEN} absttl replace", now_ms + 500),
                "1 | restore k".to_owned(),
            ),
            (
                format!("RESTORE k {} {TEN_REDIS_82} absttl replace", now_ms + 500),
                format!(
                    "1 | restore k | RESTORE k {} {PROPAGATED} absttl replace",
                    now_ms + 500
                ),
            ),
            (
                format!("RESTORE k {now_ms} {TEN} absttl replace"),
                "1 | del k | DEL k".to_owned(),
            ),
            (
                format!("RESTORE k {now_ms} {TEN} absttl replace"),
                "0 | ".to_owned(),
            ),
            (format!("RESTORE k {} {TEN}", i64::MAX), "0 | ".to_owned()),
        ] {
            assert_eq!(fixture.side_effects(&line), expected, "{line}");
        }
    }

    #[test]
    fn restores_usage_tracked_by_eviction_policy() {
        let mut fixture = Fixture::new();
        fixture.run(&format!("RESTORE k 0 {TEN} IDLETIME 1000"));
        assert_eq!(fixture.run("OBJECT IDLETIME k"), ":1000\r\n");
        fixture.run(&format!("RESTORE k 0 {TEN} REPLACE FREQ 9"));
        assert_eq!(fixture.run("OBJECT IDLETIME k"), ":0\r\n");
    }

    /// Redis 8.10 replicates some hashes as RESTORE payloads whose checksum is zero.
    #[test]
    fn accepts_zero_checksum_and_reports_unsupported_types() {
        let mut fixture = Fixture::new();
        let zeros = r"\x00".repeat(9);
        let ten = fixture.run(&format!(r#"RESTORE k 0 "\x00\xc0\n\n{zeros}""#));
        assert_eq!(ten, "+OK\r\n");
        assert_eq!(fixture.run("GET k"), "$2\r\n10\r\n");
        let foreign = fixture.run(&format!(r#"RESTORE k 0 "\x21\x0f{zeros}" REPLACE"#));
        let expected = "-ERR Bad data format: key \"k\" is a rate limiter, which Almandine does not support\r\n";
        assert_eq!(foreign, expected);
        assert_eq!(fixture.run("GET k"), "$2\r\n10\r\n");
    }
}
