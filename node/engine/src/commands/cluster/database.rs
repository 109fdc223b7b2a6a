//! CLUSTER DATABASE, which starts changing the kind of a database. INFO shows the result.

use almandine_catalog::index::wrong_subcommand_syntax;
use almandine_cluster::topology::{Change, DatabaseChange};

use super::entries::{MUTATION, entry};
use super::{parse_node_id, propose, require_cluster_mode, unknown_node};
use crate::commands::{Command, CommandResult, NodeCall};

pub(super) const DATABASE: Command = Command {
    since: "8.4.0",
    summary: "Starts making an empty database whole on the shard of a primary, or sharded again.",
    complexity: "O(N) with N shards",
    args: "subcommand=<WHOLE whole=(index:integer primary-id)|SHARDED sharded-index:integer>",
    ..entry("cluster|database", -4, MUTATION, database)
};

fn database(call: &mut NodeCall<'_>) -> CommandResult {
    require_cluster_mode(call)?;
    let args = call.args;
    let primary = match args.len() {
        5 if args.is(2, "whole") => {
            Some(parse_node_id(args, 4).ok_or_else(|| unknown_node(args, 4))?)
        }
        4 if args.is(2, "sharded") => None,
        _ => return Err(wrong_subcommand_syntax(args)),
    };
    let db = call.database(3)?;
    propose(
        call,
        Change::Database(DatabaseChange::Begin { db, primary }),
    )
}
