//! `almandine status --fits`, which runs before a restart with a lower `maxmemory`.

use std::process::ExitCode;

use almandine_catalog::params::kind::memory;
use anyhow::{Result, anyhow, ensure};

use super::Flags;
use crate::client::Address;
use crate::deployment::{Deployment, Node, TooOld};
use crate::output;

const ACCEPT: &str = "set maxmemory yourself to accept it (config.maxmemory in the Helm chart)";

pub(super) fn parse_size(text: &str) -> Result<u64, &'static str> {
    let size = memory(text.as_bytes()).filter(|bytes| *bytes > 0);
    size.ok_or("expected a size above 0, such as 2gb")
}

/// Unlike [`parse_size`], this accepts 0, which means no limit.
pub(super) fn parse_limit(text: &str) -> Result<u64, &'static str> {
    memory(text.as_bytes()).ok_or("expected a size, such as 2gb")
}

/// Nodes that are not running are only reported, because the restart may be what repairs them.
pub(super) fn run(flags: &Flags, maxmemory: u64) -> ExitCode {
    match check(flags, maxmemory) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            output::error(&error);
            ExitCode::FAILURE
        }
    }
}

fn check(flags: &Flags, maxmemory: u64) -> Result<()> {
    let size = output::bytes(maxmemory);
    let may_fall = (flags.previous_maxmemory).is_none_or(|it| is_lowered(it, maxmemory));
    let hides_data = |address: &Address| may_fall && flags.target.may_be_running(address);
    let refusal = |what: String| {
        anyhow!(
            "maxmemory may fall to {size}, and {what}\nChange the memory separately from passwords and TLS, or {ACCEPT}"
        )
    };
    let survey = (flags.target.connector()).and_then(|it| Deployment::survey(&it, &it.seed));
    let nodes = match survey {
        Ok(deployment) => deployment.nodes,
        // This check precedes a rolling update, whose first node would refuse all others.
        Err(error) if error.is::<TooOld>() => return Err(error),
        Err(error) if flags.require_reply || flags.target.addresses()?.iter().any(hides_data) => {
            return Err(refusal(format!("no node could be checked: {error:#}")));
        }
        Err(error) => {
            output::notice(format_args!("No node was checked: {error:#}"));
            return Ok(());
        }
    };
    let mut needed = 0;
    for node in &nodes {
        match (&node.info, excess(node, maxmemory)) {
            (Err(reason), _) if !has_checked_copy(node, &nodes) && hides_data(&node.address) => {
                return Err(refusal(format!("{node} could not be checked: {reason}")));
            }
            (Err(reason), _) => output::notice(format_args!("{node} was not checked: {reason}")),
            (Ok(_), None) => output::line(format_args!("{node} loses no room that it uses.")),
            (Ok(_), Some(used)) => {
                output::line(format_args!("{node} uses {}.", output::bytes(used)));
                needed = needed.max(used);
            }
        }
    }
    ensure!(
        needed == 0,
        "maxmemory would fall to {size}, so keys could be evicted or writes refused. Give the nodes a memory limit \
         of at least {}, or {ACCEPT}",
        output::bytes((needed + needed / 2).max(needed + (200 << 20)))
    );
    Ok(())
}

fn is_lowered(from: u64, to: u64) -> bool {
    let was_unlimited = from == 0;
    was_unlimited || from > to
}

/// Whether the node has no data, or another node of its shard has replied.
fn has_checked_copy(node: &Node, nodes: &[Node]) -> bool {
    let shard = |it: &Node| it.primary.clone().unwrap_or_else(|| it.id.clone());
    !node.is_in_shard() || (nodes.iter()).any(|it| it.info.is_ok() && shard(it) == shard(node))
}

/// Returns the memory that counts toward `maxmemory`, if only the new value is too low for it.
fn excess(node: &Node, maxmemory: u64) -> Option<u64> {
    let uncounted = node.number("mem_not_counted_for_evict").unwrap_or(0);
    let used = node.number("used_memory")?.saturating_sub(uncounted);
    (is_lowered(node.number("maxmemory")?, maxmemory) && used > maxmemory).then_some(used)
}
