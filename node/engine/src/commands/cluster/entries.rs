//! Command table entries for the cluster commands.

use almandine_catalog::{Acl, ArgNote, Deprecated, Flags, Group, Traits};

use super::{client, database, layout, members, migration, quarantine, scan, show, slots, usage};
use crate::commands::{Command, NodeHandler, Run, settings};

/// Flags of the subcommands that change the cluster.
pub(super) const MUTATION: Flags = Flags::ADMIN
    .union(Flags::NO_ASYNC_LOADING)
    .union(Flags::STALE);
const QUERY: Flags = Flags::STALE;
/// Flags of the queries that also work while the dataset is loading, which cluster tools rely on.
const QUERY_LOADING: Flags = Flags::LOADING.union(Flags::STALE);
pub(super) const ADMIN: Flags = Flags::ADMIN.union(Flags::STALE);
const ADMIN_LOADING: Flags = ADMIN.union(Flags::LOADING);

/// Builds an entry with no keys and no explicit ACL categories.
pub(super) const fn entry(
    name: &'static str,
    arity: i32,
    flags: Flags,
    run: NodeHandler,
) -> Command {
    Command {
        name,
        arity,
        flags,
        group: Group::Cluster,
        since: "3.0.0",
        summary: "",
        complexity: "O(1)",
        run: Run::Node(run),
        ..Command::DEFAULTS
    }
}

/// Adds documentation to an entry.
const fn documented(
    summary: &'static str,
    complexity: &'static str,
    args: &'static str,
    entry: Command,
) -> Command {
    Command {
        summary,
        complexity,
        args,
        ..entry
    }
}

const fn since(since: &'static str, entry: Command) -> Command {
    Command { since, ..entry }
}

const RANGES: &str = "range=(start-slot:integer end-slot:integer)...";

/// CLUSTER, CLUSTERSCAN, TRIMSLOTS, ASKING, READONLY and READWRITE.
pub static COMMANDS: &[Command] = &[
    Command {
        acl: Acl::CONNECTION,
        ..documented(
            "Allows the next command to access a slot that the node is importing.",
            "O(1)",
            "",
            entry("asking", 1, Flags::FAST, client::asking),
        )
    },
    Command {
        run: Run::Container(SUBCOMMANDS),
        ..documented(
            "Groups the subcommands that inspect and change the cluster.",
            "Depends on the subcommand.",
            "",
            entry("cluster", -2, Flags::empty(), show::show_help),
        )
    },
    scan::CLUSTERSCAN,
    migration::TRIMSLOTS,
    Command {
        acl: Acl::CONNECTION,
        ..documented(
            "Allows the connection to read from a replica.",
            "O(1)",
            "",
            Command {
                ..entry(
                    "readonly",
                    1,
                    Flags::FAST.union(QUERY_LOADING),
                    client::readonly,
                )
            },
        )
    },
    Command {
        acl: Acl::CONNECTION,
        ..documented(
            "Cancels READONLY for the connection.",
            "O(1)",
            "",
            Command {
                ..entry(
                    "readwrite",
                    1,
                    Flags::FAST.union(QUERY_LOADING),
                    client::readwrite,
                )
            },
        )
    },
];

const SUBCOMMANDS: &[Command] = &[
    database::DATABASE,
    layout::LAYOUT,
    migration::CANCELSLOTMIGRATIONS,
    migration::FLUSHSLOT,
    migration::GETSLOTMIGRATIONS,
    migration::MIGRATESLOTS,
    migration::MIGRATION,
    migration::MTASKS,
    migration::SLOTSTATE,
    documented(
        "Assigns unassigned slots to the node's shard.",
        "O(N) with N slots",
        "slot:integer...",
        entry("cluster|addslots", -3, MUTATION, slots::addslots),
    ),
    since(
        "7.0.0",
        documented(
            "Assigns ranges of unassigned slots to the node's shard.",
            "O(N) with N slots",
            RANGES,
            entry("cluster|addslotsrange", -4, MUTATION, slots::addslotsrange),
        ),
    ),
    documented(
        "Makes the config epoch of the node's shard the highest in the cluster.",
        "O(1)",
        "",
        Command {
            tips: &["nondeterministic_output"],
            ..entry("cluster|bumpepoch", 2, MUTATION, members::bumpepoch)
        },
    ),
    documented(
        "Returns 1 if this node cannot reach the given node, otherwise 0.",
        "O(1)",
        "node-id",
        Command {
            tips: &["nondeterministic_output"],
            ..entry(
                "cluster|count-failure-reports",
                3,
                ADMIN_LOADING,
                show::count_failure_reports,
            )
        },
    ),
    documented(
        "Counts the node's keys in a slot.",
        "O(1)",
        "slot:integer",
        Command {
            traits: Traits::INSPECTS_DATA,
            ..entry("cluster|countkeysinslot", 3, QUERY, usage::countkeysinslot)
        },
    ),
    documented(
        "Unassigns slots, whichever shard owns them.",
        "O(N) with N slots",
        "slot:integer...",
        entry("cluster|delslots", -3, MUTATION, slots::delslots),
    ),
    since(
        "7.0.0",
        documented(
            "Unassigns ranges of slots, whichever shard owns them.",
            "O(N) with N slots",
            RANGES,
            entry("cluster|delslotsrange", -4, MUTATION, slots::delslotsrange),
        ),
    ),
    documented(
        "Returns the IP address and port of a node.",
        "O(1)",
        "node-id",
        entry("cluster|endpoint", 3, QUERY_LOADING, show::endpoint),
    ),
    documented(
        "Promotes a replica to primary of its shard.",
        "O(1)",
        "[options=<FORCE|TAKEOVER>]",
        entry("cluster|failover", -2, MUTATION, members::failover),
    ),
    documented(
        "Unassigns all slots of the node's shard.",
        "O(1)",
        "",
        entry("cluster|flushslots", 2, MUTATION, slots::flushslots),
    ),
    documented(
        "Removes a node from the cluster.",
        "O(1)",
        "node-id",
        entry("cluster|forget", 3, MUTATION, members::forget),
    ),
    documented(
        "Returns up to a given number of the node's keys in a slot.",
        "O(N) with N keys",
        "slot:integer count:integer",
        Command {
            tips: &["nondeterministic_output"],
            traits: Traits::INSPECTS_DATA,
            ..entry("cluster|getkeysinslot", 4, QUERY, usage::getkeysinslot)
        },
    ),
    since(
        "5.0.0",
        documented(
            "Describes the subcommands.",
            "O(1)",
            "",
            Command {
                ..entry("cluster|help", 2, QUERY_LOADING, show::show_help)
            },
        ),
    ),
    documented(
        "Returns the state of the cluster.",
        "O(N) with N nodes",
        "",
        Command {
            tips: &["nondeterministic_output"],
            ..entry("cluster|info", 2, QUERY_LOADING, show::info)
        },
    ),
    documented(
        "Returns the slot of a key.",
        "O(N) with N bytes",
        "key",
        Command {
            ..entry("cluster|keyslot", 3, QUERY_LOADING, show::keyslot)
        },
    ),
    since(
        "7.0.0",
        documented(
            "Lists the node's cluster bus connections.",
            "O(N) with N nodes",
            "",
            Command {
                tips: &["nondeterministic_output"],
                ..entry("cluster|links", 2, QUERY_LOADING, show::links)
            },
        ),
    ),
    documented(
        "Joins this node and another node into one cluster.",
        "O(1)",
        "ip port:integer [cluster-bus-port:integer]",
        Command {
            notes: &[ArgNote::on("cluster-bus-port").since("4.0.0")],
            ..entry("cluster|meet", -4, MUTATION, members::meet)
        },
    ),
    documented(
        "Returns the node's ID.",
        "O(1)",
        "",
        Command {
            ..entry("cluster|myid", 2, QUERY_LOADING, show::myid)
        },
    ),
    documented(
        "Returns the ID of the node's primary, or its own ID if it has none.",
        "O(1)",
        "",
        entry("cluster|myparentid", 2, QUERY_LOADING, show::myparentid),
    ),
    since(
        "7.2.0",
        documented(
            "Returns the ID of the node's shard.",
            "O(1)",
            "",
            Command {
                tips: &["nondeterministic_output"],
                ..entry("cluster|myshardid", 2, QUERY_LOADING, show::myshardid)
            },
        ),
    ),
    documented(
        "Lists all nodes.",
        "O(N) with N nodes",
        "",
        Command {
            tips: &["nondeterministic_output"],
            ..entry("cluster|nodes", 2, QUERY_LOADING, show::nodes)
        },
    ),
    since(
        "7.4.0",
        documented(
            "Lists, shows or deletes quarantined writes, which this node had but its new primary did not.",
            "O(N) with N files or requests",
            "subcommand=<list=LIST|SHOW show=(file [OFFSET offset:integer] [COUNT count:integer])|READ read=(file offset:integer [states=<BEFORE|AFTER>])|STREAM stream=(replid fork:integer offset:integer)|DROP file>",
            Command {
                tips: &["nondeterministic_output"],
                ..entry("cluster|quarantine", -3, ADMIN, quarantine::quarantine)
            },
        ),
    ),
    since(
        "5.0.0",
        documented(
            "Lists the replicas of a primary.",
            "O(N) with N nodes",
            "node-id",
            Command {
                tips: &["nondeterministic_output"],
                ..entry("cluster|replicas", 3, ADMIN_LOADING, show::replicas)
            },
        ),
    ),
    documented(
        "Makes the node a replica of a primary.",
        "O(1)",
        "node-id",
        entry("cluster|replicate", 3, MUTATION, members::replicate),
    ),
    documented(
        "Resets the node, removing it from its cluster.",
        "O(N) with N nodes",
        "[reset-type=<HARD|SOFT>]",
        entry(
            "cluster|reset",
            -2,
            ADMIN.union(Flags::NOSCRIPT),
            members::reset,
        ),
    ),
    documented(
        "Rewrites the node's on-disk copy of the cluster state.",
        "O(1)",
        "",
        entry("cluster|saveconfig", 2, MUTATION, members::saveconfig),
    ),
    documented(
        "Sets the config epoch of a node that has no peers yet.",
        "O(1)",
        "config-epoch:integer",
        entry(
            "cluster|set-config-epoch",
            3,
            MUTATION,
            members::set_config_epoch,
        ),
    ),
    documented(
        "Sets the owner or migration state of a slot.",
        "O(1)",
        "slot:integer subcommand=<IMPORTING importing|MIGRATING migrating|NODE node|stable=STABLE>",
        entry("cluster|setslot", -4, MUTATION, slots::setslot),
    ),
    settings::COMMAND,
    super::site::SITE_EPOCH,
    super::site::SITELINK,
    super::site::STANDBY,
    since(
        "7.0.0",
        documented(
            "Lists the shards with their slots and nodes.",
            "O(N) with N nodes",
            "",
            Command {
                tips: &["nondeterministic_output"],
                ..entry("cluster|shards", 2, QUERY_LOADING, show::shards)
            },
        ),
    ),
    documented(
        "Lists the replicas of a primary; an alias of CLUSTER REPLICAS.",
        "O(N) with N nodes",
        "node-id",
        Command {
            tips: &["nondeterministic_output"],
            deprecated: Deprecated::since("5.0.0", "`CLUSTER REPLICAS`"),
            ..entry("cluster|slaves", 3, ADMIN_LOADING, show::replicas)
        },
    ),
    since(
        "8.2.0",
        documented(
            "Returns statistics for the slots of the node's shard.",
            "O(N log N) with N slots",
            "filter=<SLOTSRANGE slotsrange=(start-slot:integer end-slot:integer)|ORDERBY orderby=(metric [LIMIT limit:integer] [order=<ASC|DESC>])>",
            Command {
                tips: &["nondeterministic_output", "request_policy:all_shards"],
                ..entry("cluster|slot-stats", -4, QUERY_LOADING, usage::slot_stats)
            },
        ),
    ),
    documented(
        "Lists the ranges of slots with their nodes.",
        "O(N) with N nodes",
        "",
        Command {
            tips: &["nondeterministic_output"],
            deprecated: Deprecated::since("7.0.0", "`CLUSTER SHARDS`"),
            ..entry("cluster|slots", 2, QUERY_LOADING, show::slots)
        },
    ),
    since(
        "7.4.0",
        documented(
            "Returns the Raft leader, voters and learners.",
            "O(N) with N nodes",
            "",
            Command {
                tips: &["nondeterministic_output"],
                ..entry("cluster|voters", 2, QUERY, show::voters)
            },
        ),
    ),
];
