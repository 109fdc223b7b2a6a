//! Command table entries for ACL.
//!
//! `Run::Node` handlers use node-wide state and no keys. `secrets` selects the arguments to redact in logs.

use almandine_catalog::{Flags, Group, Secrets};

use super::{query, roles, store, users};
use crate::commands::help;
use crate::commands::{ADMIN_FLAGS, Command, NO_DATA_FLAGS, Run};

/// Tips that make cluster clients send the command to all nodes, because users are configured per node.
const ALL_NODES: &[&str] = &["request_policy:all_nodes", "response_policy:all_succeeded"];

/// Defaults for all ACL entries.
const ACL: Command = Command {
    flags: ADMIN_FLAGS,
    group: Group::Server,
    since: "6.0.0",
    complexity: "O(1)",
    ..Command::DEFAULTS
};

pub static COMMANDS: &[Command] = &[Command {
    name: "acl",
    arity: -2,
    flags: Flags::empty(),
    summary: "Groups the subcommands that manage users and permissions.",
    complexity: "Depends on the subcommand.",
    run: Run::Container(&[
        Command {
            name: "acl|cat",
            arity: -2,
            flags: NO_DATA_FLAGS,
            summary: "Names every ACL category or, given one, its commands.",
            complexity: "O(1)",
            args: "[category]",
            run: Run::Node(query::cat),
            ..ACL
        },
        Command {
            name: "acl|delrole",
            arity: -3,
            since: "9.2.0",
            summary: "Deletes roles that are not assigned to any user.",
            complexity: "O(N) with N users",
            args: "role...",
            tips: ALL_NODES,
            run: Run::Node(roles::delrole),
            ..ACL
        },
        Command {
            name: "acl|deluser",
            arity: -3,
            summary: "Deletes users and closes their connections.",
            complexity: "O(1) for a typical user",
            args: "username...",
            secrets: Secrets::AfterSubcommand,
            tips: ALL_NODES,
            run: Run::Node(users::deluser),
            ..ACL
        },
        Command {
            name: "acl|digest",
            arity: 2,
            since: "9.2.0",
            summary: "Returns a digest of all users and roles.",
            complexity: "O(N) with N rules",
            run: Run::Node(roles::digest),
            ..ACL
        },
        Command {
            name: "acl|dryrun",
            arity: -4,
            since: "7.0.0",
            summary: "Checks whether a user may run a command, without running it.",
            args: "username command [arg...]",
            run: Run::Node(query::dryrun),
            ..ACL
        },
        Command {
            name: "acl|genpass",
            arity: -2,
            flags: NO_DATA_FLAGS,
            summary: "Generates a secure random password.",
            args: "[bits:integer]",
            run: Run::Node(query::genpass),
            ..ACL
        },
        Command {
            name: "acl|getrole",
            arity: 3,
            since: "9.2.0",
            summary: "Returns the rules of a role.",
            complexity: "O(N) with N rules",
            args: "role",
            run: Run::Node(roles::getrole),
            ..ACL
        },
        Command {
            name: "acl|getuser",
            arity: 3,
            summary: "Returns the rules of a user.",
            complexity: "O(N) with N rules",
            args: "username",
            secrets: Secrets::AfterSubcommand,
            run: Run::Node(users::getuser),
            ..ACL
        },
        Command {
            name: "acl|help",
            arity: 2,
            flags: Flags::LOADING.union(Flags::STALE),
            summary: "Describes the subcommands.",
            run: Run::Node(help::reply),
            ..ACL
        },
        Command {
            name: "acl|list",
            arity: 2,
            summary: "Lists all roles and users in ACL file format.",
            complexity: "O(N) with N users",
            run: Run::Node(users::list),
            ..ACL
        },
        Command {
            name: "acl|load",
            arity: 2,
            summary: "Reloads the ACL file.",
            complexity: "O(N) with N users",
            run: Run::Node(store::load),
            ..ACL
        },
        Command {
            name: "acl|log",
            arity: -2,
            summary: "Returns recent permission denials and authentication failures.",
            complexity: "O(N) with N entries returned",
            args: "[operation=<count:integer|RESET>]",
            run: Run::Node(store::log),
            ..ACL
        },
        Command {
            name: "acl|roles",
            arity: 2,
            since: "9.2.0",
            summary: "Lists the names of roles.",
            complexity: "O(N) with N roles",
            run: Run::Node(roles::roles),
            ..ACL
        },
        Command {
            name: "acl|save",
            arity: 2,
            summary: "Writes the ACL file.",
            complexity: "O(N) with N users",
            tips: ALL_NODES,
            run: Run::Node(store::save),
            ..ACL
        },
        Command {
            name: "acl|setrole",
            arity: -3,
            since: "9.2.0",
            summary: "Creates or modifies a role.",
            complexity: "O(N) with N rules",
            args: "role [rule...]",
            tips: ALL_NODES,
            run: Run::Node(roles::setrole),
            ..ACL
        },
        Command {
            name: "acl|setuser",
            arity: -3,
            summary: "Creates or modifies a user.",
            complexity: "O(N) with N rules",
            args: "username [rule...]",
            secrets: Secrets::AfterSubcommand,
            tips: ALL_NODES,
            run: Run::Node(users::setuser),
            ..ACL
        },
        Command {
            name: "acl|users",
            arity: 2,
            summary: "Lists the names of users.",
            complexity: "O(N) with N users",
            run: Run::Node(users::users),
            ..ACL
        },
        Command {
            name: "acl|whoami",
            arity: 2,
            flags: NO_DATA_FLAGS,
            summary: "Returns the name of the connection's user.",
            run: Run::Node(users::whoami),
            ..ACL
        },
    ]),
    ..ACL
}];
