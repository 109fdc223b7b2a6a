//! Server administration commands.

use almandine_catalog::{Flags, Group, Secrets};

use super::{ADMIN_FLAGS, Command, Run, config};
use crate::commands::help;

mod backup;
mod command;
mod database;
mod debug;
mod diagnose;
mod health;
mod hotkeys;
mod info;
mod latency;
mod lolwut;
mod memory;
mod module;
mod monitor;
mod persistence;
mod process;
mod slowlog;
mod usage;

pub use command::{Filter as CommandFilter, describe};
pub(crate) use debug::guard as guard_debug;
pub use info::sections as info_sections;
pub(crate) use module::reply_modules;

pub static COMMANDS: &[Command] = &[
    backup::BACKUP,
    persistence::BGREWRITEAOF,
    persistence::BGSAVE,
    command::COMMAND,
    slowlog::COMMANDLOG,
    Command {
        name: "config",
        arity: -2,
        flags: Flags::empty(),
        group: Group::Server,
        since: "2.0.0",
        summary: "Groups the subcommands that read and change the configuration.",
        complexity: "Depends on the subcommand.",
        run: Run::Container(&[
            Command {
                name: "config|get",
                arity: -3,
                flags: ADMIN_FLAGS,
                group: Group::Server,
                since: "2.0.0",
                summary: "Returns the parameters that match the given names or patterns.",
                complexity: "O(N) with N names and patterns",
                args: "parameter...",
                run: Run::Node(config::get),
                ..Command::DEFAULTS
            },
            Command {
                name: "config|help",
                arity: 2,
                flags: Flags::LOADING.union(Flags::STALE),
                group: Group::Server,
                since: "5.0.0",
                summary: "Describes the subcommands.",
                complexity: "O(1)",
                run: Run::Node(help::reply),
                ..Command::DEFAULTS
            },
            Command {
                name: "config|resetstat",
                arity: 2,
                flags: ADMIN_FLAGS,
                group: Group::Server,
                since: "2.0.0",
                summary: "Resets the counters reported by INFO.",
                complexity: "O(1)",
                tips: &["request_policy:all_nodes", "response_policy:all_succeeded"],
                run: Run::Node(config::resetstat),
                ..Command::DEFAULTS
            },
            Command {
                name: "config|rewrite",
                arity: 2,
                flags: ADMIN_FLAGS,
                group: Group::Server,
                since: "2.8.0",
                summary: "Saves the current configuration to the configuration file.",
                complexity: "O(1)",
                tips: &["request_policy:all_nodes", "response_policy:all_succeeded"],
                run: Run::Node(config::rewrite),
                ..Command::DEFAULTS
            },
            Command {
                name: "config|set",
                arity: -4,
                flags: ADMIN_FLAGS,
                group: Group::Server,
                since: "2.0.0",
                summary: "Sets one or more parameters atomically.",
                complexity: "O(N) with N parameters",
                args: "data=(parameter value)...",
                secrets: Secrets::ParameterValues,
                tips: &["request_policy:all_nodes", "response_policy:all_succeeded"],
                run: Run::Node(config::set),
                ..Command::DEFAULTS
            },
        ]),
        ..Command::DEFAULTS
    },
    database::DBSIZE,
    debug::DEBUG,
    diagnose::DIAGNOSE,
    database::FLUSHALL,
    database::FLUSHDB,
    health::HEALTH,
    hotkeys::HOTKEYS,
    info::INFO,
    persistence::LASTSAVE,
    latency::LATENCY,
    lolwut::LOLWUT,
    memory::MEMORY,
    module::MODULE,
    monitor::MONITOR,
    persistence::SAVE,
    process::SHUTDOWN,
    slowlog::SLOWLOG,
    database::SWAPDB,
    process::TIME,
];

#[cfg(test)]
mod tests {
    use super::super::table;

    #[test]
    fn every_command_has_summary_and_complexity() {
        let server = |name: &str| {
            super::COMMANDS
                .iter()
                .any(|c| name.split('|').next() == Some(c.name))
        };
        for command in table::index()
            .ids()
            .map(table::entry)
            .filter(|c| server(c.name))
        {
            assert!(!command.summary.is_empty(), "{}", command.name);
            assert!(!command.complexity.is_empty(), "{}", command.name);
        }
    }
}
