//! Command table entries for replication.

use almandine_catalog::{Acl, Flags, Group};

use super::{acks, failover, handshake, replicaof, role};
use crate::commands::{Command, Run};

pub static COMMANDS: &[Command] = &[
    Command {
        name: "commitaof",
        arity: -1,
        flags: Flags::ADMIN.union(Flags::NOSCRIPT).union(Flags::NO_MULTI),
        group: Group::Server,
        since: "1.0.0",
        summary: "Fsyncs the writes of all clients to the AOF.",
        complexity: "O(1)",
        args: "[database:integer]",
        run: Run::Node(acks::commitaof),
        ..Command::DEFAULTS
    },
    Command {
        name: "failover",
        arity: -1,
        flags: Flags::ADMIN.union(Flags::NOSCRIPT).union(Flags::STALE),
        group: Group::Server,
        since: "6.2.0",
        summary: "Hands the primary role over to a replica.",
        complexity: "O(1)",
        args: "[TO target=(host port:integer [FORCE])] [ABORT] [TIMEOUT milliseconds:integer]",
        run: Run::Node(failover::failover),
        ..Command::DEFAULTS
    },
    Command {
        name: "psync",
        arity: -3,
        flags: Flags::ADMIN
            .union(Flags::NO_ASYNC_LOADING)
            .union(Flags::NO_MULTI)
            .union(Flags::NOSCRIPT),
        group: Group::Server,
        since: "2.8.0",
        summary: "Starts replication with a partial or full resync. Sent by replicas.",
        complexity: "O(N) for a full resync of N keys, otherwise O(1)",
        args: "replicationid offset:integer",
        run: Run::Node(handshake::psync),
        ..Command::DEFAULTS
    },
    Command {
        name: "replconf",
        arity: -1,
        flags: Flags::ADMIN
            .union(Flags::ALLOW_BUSY)
            .union(Flags::LOADING)
            .union(Flags::NOSCRIPT)
            .union(Flags::STALE),
        group: Group::Server,
        since: "3.0.0",
        summary: "Sets options of a replication link. Sent by replicas.",
        complexity: "O(1)",
        run: Run::Node(handshake::replconf),
        ..Command::DEFAULTS
    },
    Command {
        name: "replicaof",
        arity: 3,
        flags: Flags::ADMIN
            .union(Flags::NO_ASYNC_LOADING)
            .union(Flags::NOSCRIPT)
            .union(Flags::STALE),
        group: Group::Server,
        since: "5.0.0",
        summary: "Makes the server a replica of another server, or promotes it to primary.",
        complexity: "O(1)",
        args: "args=<host-port=(host port:integer)|no-one=(NO ONE)>",
        run: Run::Node(replicaof::replicaof),
        ..Command::DEFAULTS
    },
    Command {
        name: "role",
        arity: 1,
        flags: Flags::FAST
            .union(Flags::LOADING)
            .union(Flags::NOSCRIPT)
            .union(Flags::STALE),
        acl: Acl::ADMIN.union(Acl::DANGEROUS),
        group: Group::Server,
        since: "2.8.12",
        summary: "Returns the server's role, its replication offset, and its primary or replicas.",
        complexity: "O(1)",
        run: Run::Node(role::role),
        ..Command::DEFAULTS
    },
    Command {
        name: "secondaryof",
        arity: 3,
        flags: Flags::ADMIN
            .union(Flags::NO_ASYNC_LOADING)
            .union(Flags::NOSCRIPT)
            .union(Flags::STALE),
        group: Group::Server,
        since: "1.0.0",
        summary: "Changes the server's primary; Garnet's alias of REPLICAOF.",
        complexity: "O(1)",
        args: "args=<host-port=(host port:integer)|no-one=(NO ONE)>",
        run: Run::Node(replicaof::secondaryof),
        ..Command::DEFAULTS
    },
    Command {
        name: "slaveof",
        arity: 3,
        flags: Flags::ADMIN
            .union(Flags::NO_ASYNC_LOADING)
            .union(Flags::NOSCRIPT)
            .union(Flags::STALE),
        group: Group::Server,
        since: "1.0.0",
        summary: "Changes the server's primary; an alias of REPLICAOF.",
        complexity: "O(1)",
        args: "args=<host-port=(host port:integer)|no-one=(NO ONE)>",
        run: Run::Node(replicaof::replicaof),
        ..Command::DEFAULTS
    },
    Command {
        name: "sync",
        arity: 1,
        flags: Flags::ADMIN
            .union(Flags::NO_ASYNC_LOADING)
            .union(Flags::NO_MULTI)
            .union(Flags::NOSCRIPT),
        group: Group::Server,
        since: "1.0.0",
        summary: "Starts replication with a full resync; the predecessor of PSYNC.",
        complexity: "O(N) with N keys",
        run: Run::Node(handshake::sync),
        ..Command::DEFAULTS
    },
    Command {
        name: "wait",
        arity: 3,
        flags: Flags::BLOCKING,
        acl: Acl::CONNECTION,
        group: Group::Generic,
        since: "3.0.0",
        summary: "Waits until replicas acknowledge this connection's writes.",
        complexity: "O(1)",
        args: "numreplicas:integer timeout:integer",
        tips: &["request_policy:all_shards", "response_policy:agg_min"],
        run: Run::Node(acks::wait),
        ..Command::DEFAULTS
    },
    Command {
        name: "waitaof",
        arity: 4,
        flags: Flags::BLOCKING,
        acl: Acl::CONNECTION,
        group: Group::Generic,
        since: "7.2.0",
        summary: "Waits until this connection's writes are fsynced to the AOF locally, on replicas, or both.",
        complexity: "O(1)",
        args: "numlocal:integer numreplicas:integer timeout:integer",
        tips: &["request_policy:all_shards", "response_policy:agg_min"],
        run: Run::Node(acks::waitaof),
        ..Command::DEFAULTS
    },
];
