//! Command table entries for CLIENT.
//!
//! `KEEPS_CLIENT_CACHING` marks commands that do not consume a preceding CLIENT CACHING, so it applies to the next one.

use almandine_catalog::{Acl, ArgNote, Flags, Group, Secrets, Traits};

use super::{kill, list, member, tracking};
use crate::commands::help;
use crate::commands::{ADMIN_FLAGS, Command, Run};

const FAMILY: Command = Command {
    group: Group::Connection,
    ..Command::DEFAULTS
};

const SUBCOMMAND: Command = Command {
    flags: Flags::LOADING.union(Flags::NOSCRIPT).union(Flags::STALE),
    acl: Acl::CONNECTION,
    traits: Traits::KEEPS_CLIENT_CACHING,
    complexity: "O(1)",
    ..FAMILY
};

/// The flags of the commands that open a connection, in any state of the node.
const OPENING: Flags = Flags::ALLOW_BUSY
    .union(Flags::LOADING)
    .union(Flags::NO_AUTH)
    .union(Flags::NO_MULTI)
    .union(Flags::NOSCRIPT)
    .union(Flags::STALE);

pub(in crate::commands) const CLIENT: Command = Command {
    name: "client",
    arity: -2,
    flags: Flags::empty(),
    since: "2.4.0",
    summary: "Groups the subcommands that inspect and control connections.",
    complexity: "Depends on the subcommand.",
    run: Run::Container(&[
        Command {
            name: "client|caching",
            arity: 3,
            since: "6.0.0",
            summary: "Sets whether the keys of the next command are tracked.",
            args: "mode=<YES|NO>",
            run: Run::Node(tracking::caching),
            ..SUBCOMMAND
        },
        Command {
            name: "client|capa",
            arity: -3,
            flags: Flags::ALLOW_BUSY
                .union(Flags::LOADING)
                .union(Flags::NOSCRIPT)
                .union(Flags::STALE),
            acl: Acl::CONNECTION,
            since: "8.0.0",
            summary: "Declares the client's capabilities.",
            complexity: "O(1)",
            args: "capability...",
            traits: Traits::KEEPS_CLIENT_CACHING,
            run: Run::Node(super::capa),
            ..FAMILY
        },
        Command {
            name: "client|getname",
            arity: 2,
            since: "2.6.9",
            summary: "Returns the name set with CLIENT SETNAME.",
            run: Run::Node(super::getname),
            ..SUBCOMMAND
        },
        Command {
            name: "client|getredir",
            arity: 2,
            since: "6.0.0",
            summary: "Returns the ID of the client that receives this connection's invalidation messages.",
            run: Run::Node(tracking::getredir),
            ..SUBCOMMAND
        },
        Command {
            name: "client|help",
            arity: 2,
            flags: Flags::LOADING.union(Flags::STALE),
            acl: Acl::CONNECTION,
            since: "5.0.0",
            summary: "Describes the subcommands.",
            complexity: "O(1)",
            traits: Traits::KEEPS_CLIENT_CACHING,
            run: Run::Node(help::reply),
            ..FAMILY
        },
        Command {
            name: "client|id",
            arity: 2,
            since: "5.0.0",
            summary: "Returns the ID of the connection.",
            run: Run::Node(super::id),
            ..SUBCOMMAND
        },
        Command {
            name: "client|import-source",
            arity: 3,
            since: "8.1.0",
            summary: "Sets whether the connection is an import source. Only OFF is supported.",
            args: "enabled=<ON|OFF>",
            run: Run::Node(super::import_source),
            ..SUBCOMMAND
        },
        Command {
            name: "client|info",
            arity: 2,
            since: "6.2.0",
            summary: "Returns the state and statistics of the connection.",
            tips: &["nondeterministic_output"],
            run: Run::Node(list::info),
            ..SUBCOMMAND
        },
        Command {
            name: "client|kill",
            arity: -3,
            flags: ADMIN_FLAGS,
            acl: Acl::CONNECTION,
            since: "2.4.0",
            summary: "Closes connections.",
            complexity: "O(N) where N is the number of connections",
            args: "filter=<old-format|new-format=<[ID client-id:integer]|[TYPE client-type=<NORMAL|MASTER|SLAVE|REPLICA|PUBSUB>]|[USER username]|[ADDR addr]|[LADDR laddr]|[SKIPME skipme=<YES|NO>]|[MAXAGE maxage:integer]|\
                [IDLE idle:integer]|[NAME name]|[LIB-NAME lib-name]|[LIB-VER lib-ver]|\
                [DB db:integer]|[FLAGS flags]|[CAPA capa]|[IP ip]|\
                [NOT-ID not-id:integer...]|[NOT-TYPE not-type=<NORMAL|MASTER|REPLICA|PUBSUB>]|[NOT-USER not-user]|[NOT-ADDR not-addr]|\
                [NOT-LADDR not-laddr]|[NOT-NAME not-name]|[NOT-LIB-NAME not-lib-name]|[NOT-LIB-VER not-lib-ver]|\
                [NOT-DB not-db:integer]|[NOT-FLAGS not-flags]|[NOT-CAPA not-capa]|[NOT-IP not-ip]>...>",
            notes: &[
                ArgNote::on("filter/old-format")
                    .display("ip:port")
                    .deprecated("2.8.12"),
                ArgNote::on("filter/new-format/client-id").since("2.8.12"),
                ArgNote::on("filter/new-format/client-type").since("2.8.12"),
                ArgNote::on("filter/new-format/client-type/master").since("3.2.0"),
                ArgNote::on("filter/new-format/client-type/replica").since("5.0.0"),
                ArgNote::on("filter/new-format/addr").display("ip:port"),
                ArgNote::on("filter/new-format/laddr")
                    .display("ip:port")
                    .since("6.2.0"),
                ArgNote::on("filter/new-format/maxage").since("7.4.0"),
            ],
            traits: Traits::KEEPS_CLIENT_CACHING,
            run: Run::Node(kill::kill),
            ..FAMILY
        },
        Command {
            name: "client|list",
            arity: -2,
            flags: ADMIN_FLAGS,
            acl: Acl::CONNECTION,
            since: "2.4.0",
            summary: "Lists connections.",
            complexity: "O(N) where N is the number of connections",
            args: "[TYPE client-type=<NORMAL|MASTER|REPLICA|PUBSUB>] [ID client-id:integer...] \
                [USER username] [ADDR addr] [LADDR laddr] [SKIPME skipme=<YES|NO>] \
                [MAXAGE maxage:integer] [IDLE idle:integer] [NAME name] [LIB-NAME lib-name] \
                [LIB-VER lib-ver] [DB db:integer] [FLAGS flags] [CAPA capa] \
                [IP ip] [NOT-ID not-id:integer...] [NOT-TYPE not-type=<NORMAL|MASTER|REPLICA|PUBSUB>] [NOT-USER not-user] \
                [NOT-ADDR not-addr] [NOT-LADDR not-laddr] [NOT-NAME not-name] [NOT-LIB-NAME not-lib-name] \
                [NOT-LIB-VER not-lib-ver] [NOT-DB not-db:integer] [NOT-FLAGS not-flags] [NOT-CAPA not-capa] \
                [NOT-IP not-ip]",
            traits: Traits::KEEPS_CLIENT_CACHING,
            tips: &["nondeterministic_output"],
            notes: &[
                ArgNote::on("client-type").since("5.0.0"),
                ArgNote::on("client-id").since("6.2.0"),
            ],
            run: Run::Node(list::list),
            ..FAMILY
        },
        Command {
            name: "client|member",
            arity: -2,
            flags: OPENING,
            acl: Acl::CONNECTION,
            since: "8.0.0",
            summary: "Logs in another node for replication, by a challenge for the cluster secret.",
            complexity: "O(1)",
            args: "[step=<proof|IS node-id>]",
            secrets: Secrets::All,
            run: Run::Node(member::login),
            ..FAMILY
        },
        Command {
            name: "client|no-evict",
            arity: 3,
            flags: ADMIN_FLAGS,
            acl: Acl::CONNECTION,
            since: "7.0.0",
            summary: "Sets whether the connection is exempt from client eviction.",
            complexity: "O(1)",
            args: "enabled=<ON|OFF>",
            traits: Traits::KEEPS_CLIENT_CACHING,
            run: Run::Node(super::no_evict),
            ..FAMILY
        },
        Command {
            name: "client|no-touch",
            arity: 3,
            since: "7.2.0",
            summary: "Sets whether the connection's commands leave LRU and LFU data unchanged.",
            args: "enabled=<ON|OFF>",
            run: Run::Node(super::no_touch),
            ..SUBCOMMAND
        },
        Command {
            name: "client|pause",
            arity: -3,
            flags: ADMIN_FLAGS,
            acl: Acl::CONNECTION,
            since: "3.0.0",
            summary: "Pauses all client commands, or only writes, for a given time.",
            complexity: "O(1)",
            args: "timeout:integer [mode=<WRITE|ALL>]",
            notes: &[ArgNote::on("mode").since("6.2.0")],
            traits: Traits::KEEPS_CLIENT_CACHING,
            run: Run::Node(super::pause),
            ..FAMILY
        },
        Command {
            name: "client|reply",
            arity: 3,
            since: "3.2.0",
            summary: "Turns replies on or off, or skips the next reply.",
            args: "action=<ON|OFF|SKIP>",
            run: Run::Node(super::reply),
            ..SUBCOMMAND
        },
        Command {
            name: "client|reserve",
            arity: 2,
            flags: OPENING,
            acl: Acl::CONNECTION,
            since: "8.0.0",
            summary: "As the first command, admits the connection to a reserved slot if maxclients is reached.",
            complexity: "O(1)",
            run: Run::Node(member::reserve),
            ..FAMILY
        },
        Command {
            name: "client|setinfo",
            arity: 4,
            since: "7.2.0",
            summary: "Sets the client library name or version of the connection.",
            args: "attr=<LIB-NAME libname|LIB-VER libver>",
            tips: &["request_policy:all_nodes", "response_policy:all_succeeded"],
            run: Run::Node(super::setinfo),
            ..SUBCOMMAND
        },
        Command {
            name: "client|setname",
            arity: 3,
            since: "2.6.9",
            summary: "Sets the name of the connection.",
            args: "connection-name",
            tips: &["request_policy:all_nodes", "response_policy:all_succeeded"],
            run: Run::Node(super::setname),
            ..SUBCOMMAND
        },
        Command {
            name: "client|tracking",
            arity: -3,
            since: "6.0.0",
            summary: "Enables or disables key tracking for client-side caching.",
            complexity: "O(1), or O(N) for N prefixes",
            args: "status=<ON|OFF> [REDIRECT client-id:integer] [{PREFIX prefix}...] [BCAST] [OPTIN] [OPTOUT] [NOLOOP]",
            run: Run::Node(tracking::tracking),
            ..SUBCOMMAND
        },
        Command {
            name: "client|trackinginfo",
            arity: 2,
            since: "6.2.0",
            summary: "Returns the key tracking settings of the connection.",
            run: Run::Node(tracking::trackinginfo),
            ..SUBCOMMAND
        },
        Command {
            name: "client|unblock",
            arity: -3,
            flags: ADMIN_FLAGS,
            acl: Acl::CONNECTION,
            since: "5.0.0",
            summary: "Releases a client that is waiting in a blocking command.",
            complexity: "O(log N) where N is the number of blocked clients",
            args: "client-id:integer [unblock-type=<TIMEOUT|ERROR>]",
            traits: Traits::KEEPS_CLIENT_CACHING,
            run: Run::Node(super::unblock),
            ..FAMILY
        },
        Command {
            name: "client|unpause",
            arity: 2,
            flags: ADMIN_FLAGS,
            acl: Acl::CONNECTION,
            since: "6.2.0",
            summary: "Resumes clients paused by CLIENT PAUSE.",
            complexity: "O(N) where N is the number of paused connections",
            traits: Traits::KEEPS_CLIENT_CACHING,
            run: Run::Node(super::unpause),
            ..FAMILY
        },
    ]),
    ..FAMILY
};
