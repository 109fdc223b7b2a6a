//! `almandine status --fits`, which runs before a restart with a lower `maxmemory`.

use std::process::ExitCode;

use almandine_catalog::params::kind::memory;
use anyhow::anyhow;

use super::Flags;
use crate::deployment::{Deployment, Node};
use crate::output;

const ACCEPT: &str = "set maxmemory yourself to accept it (config.maxmemory in the Helm chart)";

pub(super) fn parse_size(text: &str) -> Result<u64, &'static str> {
    let size = memory(text.as_bytes()).filter(|bytes| *bytes > 0);
    size.ok_or("expected a size above 0, such as 2gb")
}

/// Nodes that do not reply are only reported, because the restart may be what repairs them.
pub(super) fn run(flags: &Flags, maxmemory: u64) -> ExitCode {
    let size = output::bytes(maxmemory);
    let survey = (flags.target.connector()).and_then(|it| Deployment::survey(&it, &it.seed));
    let nodes = match survey {
        Ok(deployment) => deployment.nodes,
        Err(error) if flags.require_reply => {
            output::error(&anyhow!(
                "maxmemory would fall to {size}, and no node could be checked: {error:#}. Make this change alone, \
                 or {ACCEPT}"
            ));
            return ExitCode::FAILURE;
        }
        Err(error) => {
            output::notice(format_args!("No node was checked: {error:#}"));
            return ExitCode::SUCCESS;
        }
    };
    let mut needed = 0;
    for node in &nodes {
        match (&node.info, excess(node, maxmemory)) {
            (Err(reason), _) => output::notice(format_args!("{node} was not checked: {reason}")),
            (Ok(_), None) => output::line(format_args!("{node} loses no room that it uses.")),
            (Ok(_), Some(used)) => {
                output::line(format_args!("{node} uses {}.", output::bytes(used)));
                needed = needed.max(used);
            }
        }
    }
    if needed == 0 {
        return ExitCode::SUCCESS;
    }
    output::error(&anyhow!(
        "maxmemory would fall to {size}, so keys could be evicted or writes refused. Give the nodes a memory limit \
         of at least {}, or {ACCEPT}",
        output::bytes((needed + needed / 2).max(needed + (200 << 20)))
    ));
    ExitCode::FAILURE
}

/// Returns the memory that counts toward `maxmemory`, if only the new value is too low for it.
fn excess(node: &Node, maxmemory: u64) -> Option<u64> {
    let uncounted = node.number("mem_not_counted_for_evict").unwrap_or(0);
    let used = node.number("used_memory")?.saturating_sub(uncounted);
    let is_lowered = !(1..=maxmemory).contains(&node.number("maxmemory")?);
    (is_lowered && used > maxmemory).then_some(used)
}
