//! The one refusal of a link that a trial expects.
//!
//! In async mode, a power loss takes back the source's last second of writes. A standby follows such a source by itself
//! only if it knows that those writes are recent. It cannot know that of writes from before its first contact, so it keeps
//! them until an operator repeats FOLLOW.
//!
//! No reply shows the source's offset at that contact. The check here takes the first snapshot instead, which is a few round
//! trips later. `node/link/tests` covers the writes in between.

use crate::os;
use crate::trials::host::Host;
use crate::trials::trial::{Done, Mode, Trial};

pub(super) fn is_refusing(node: &Host) -> bool {
    node.info("replication", "site_link") == "refused"
}

/// Checks that the source of the refusing `node` has lost writes that `node` received in its first snapshot.
pub(super) fn check_reason(node: &Host, source: &Trial) -> Done {
    let unexpected = |why: &str| format!("the node on port {} refuses its link, {why}", node.port);
    if source.setting.mode != Mode::Async {
        return Err(unexpected("although the source fsyncs every write"));
    }
    let snapshot_end =
        first_snapshot_end(node, source).ok_or_else(|| unexpected("but has never synced"))?;
    let port = node.info("replication", "master_port");
    let primary = (source.nodes.iter()).find(|it| it.port.to_string() == port);
    let primary = primary.ok_or_else(|| unexpected("which leads to no node of the source"))?;
    // The source continues under a new replication ID from this offset on.
    let resumed_at = primary.info("replication", "second_repl_offset");
    match resumed_at.parse::<u64>() {
        Ok(offset) if offset <= snapshot_end => Ok(()),
        _ => Err(unexpected(&format!(
            "although its first snapshot ended at {snapshot_end}, and the source has resumed at {resumed_at}"
        ))),
    }
}

/// Returns the offset of the node's first full resync since it turned to `source`. Earlier ones formed its own site.
fn first_snapshot_end(node: &Host, source: &Trial) -> Option<u64> {
    let (log, host) = (os::log(), format!(" host {}: ", node.id));
    let turns_to_source = |line: &str| {
        let mut ports = source.nodes.iter().map(|it| format!(" port={} ", it.port));
        line.contains("This node is now a replica") && ports.any(|it| line.contains(&it))
    };
    let own = log.lines().filter(|it| it.contains(&host));
    let mut following = own.skip_while(|it| !turns_to_source(it));
    let line = following.find(|it| it.contains("Full resync from master"))?;
    line.rsplit_once("offset=")?.1.parse().ok()
}
