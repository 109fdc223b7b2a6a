//! The table entries that sets and sorted sets share for the TTLs of their members.

/// Expands to the entries. `$write` has the defaults of all of them, and `$expire` of those that set a TTL.
macro_rules! member_ttl_commands {
    ($prefix:literal, $noun:literal, $kind:expr, $write:expr, $expire:expr) => {{
        use almandine_catalog::{Flags, KeyFlags, KeySpec};
        use $crate::expiry::ExpiryUnit;
        use $crate::field_ttl::{expire, query};
        use $crate::{Command, Run};

        const READ: Command = Command {
            arity: -5,
            flags: Flags::FAST.union(Flags::READONLY),
            keys: &[KeySpec::key(1, KeyFlags::RO_ACCESS)],
            args: "key:key MEMBERS members=(nummembers:integer member...)",
            ..$write
        };

        &[
            Command {
                name: concat!($prefix, "expire"),
                summary: concat!("Sets the TTL of ", $noun, " members in seconds."),
                args: "key:key seconds:integer [condition=<NX|XX|GT|LT>] MEMBERS members=(nummembers:integer member...)",
                run: Run::Keyspace(|call| expire::expire(call, $kind, ExpiryUnit::Seconds)),
                ..$expire
            },
            Command {
                name: concat!($prefix, "expireat"),
                summary: concat!("Makes ", $noun, " members expire at a Unix time in seconds."),
                args: "key:key unix-time-seconds:unix-time [condition=<NX|XX|GT|LT>] MEMBERS members=(nummembers:integer member...)",
                run: Run::Keyspace(|call| expire::expire(call, $kind, ExpiryUnit::UnixSeconds)),
                ..$expire
            },
            Command {
                name: concat!($prefix, "expiretime"),
                summary: concat!("Returns the Unix time, in seconds, at which ", $noun, " members expire."),
                run: Run::Keyspace(|call| query::expiretime(call, $kind)),
                ..READ
            },
            Command {
                name: concat!($prefix, "persist"),
                arity: -5,
                summary: concat!("Removes the TTL of ", $noun, " members."),
                args: "key:key MEMBERS members=(nummembers:integer member...)",
                run: Run::Keyspace(|call| expire::persist(call, $kind)),
                ..$write
            },
            Command {
                name: concat!($prefix, "pexpire"),
                summary: concat!("Sets the TTL of ", $noun, " members in milliseconds."),
                args: "key:key milliseconds:integer [condition=<NX|XX|GT|LT>] MEMBERS members=(nummembers:integer member...)",
                run: Run::Keyspace(|call| expire::expire(call, $kind, ExpiryUnit::Millis)),
                ..$expire
            },
            Command {
                name: concat!($prefix, "pexpireat"),
                summary: concat!("Makes ", $noun, " members expire at a Unix time in milliseconds."),
                args: "key:key unix-time-milliseconds:unix-time [condition=<NX|XX|GT|LT>] MEMBERS members=(nummembers:integer member...)",
                run: Run::Keyspace(|call| expire::expire(call, $kind, ExpiryUnit::UnixMillis)),
                ..$expire
            },
            Command {
                name: concat!($prefix, "pexpiretime"),
                summary: concat!("Returns the Unix time, in milliseconds, at which ", $noun, " members expire."),
                run: Run::Keyspace(|call| query::pexpiretime(call, $kind)),
                ..READ
            },
            Command {
                name: concat!($prefix, "pttl"),
                summary: concat!("Returns the remaining TTL of ", $noun, " members in milliseconds."),
                tips: &["nondeterministic_output"],
                run: Run::Keyspace(|call| query::pttl(call, $kind)),
                ..READ
            },
            Command {
                name: concat!($prefix, "ttl"),
                summary: concat!("Returns the remaining TTL of ", $noun, " members in seconds."),
                tips: &["nondeterministic_output"],
                run: Run::Keyspace(|call| query::ttl(call, $kind)),
                ..READ
            },
        ]
    }};
}

pub(crate) use member_ttl_commands;
