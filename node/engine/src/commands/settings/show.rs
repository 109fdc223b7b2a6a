//! CLUSTER SETTINGS LIST and DIFF.
//!
//! LIST shows the cluster-wide parameters, users, roles and function libraries, with any error from applying them on
//! this node. DIFF lists the nodes whose settings differ from those of this node.

use almandine_cluster::topology::Settings;

use super::{DISABLED, rights};
use crate::commands::{CommandResult, NodeCall, write_bulks};

pub(super) fn list(call: &mut NodeCall<'_>, stored: &Settings) -> CommandResult {
    rights::require(call, &["config|get", "acl|list", "function|list"])?;
    let cluster = call.services.cluster().ok_or(DISABLED)?;
    let unapplied = &cluster.settings.get().unapplied;
    call.reply.array(stored.entries.len());
    for (key, value) in stored.iter() {
        let fields = [
            ("kind", Some(key.kind.name().as_bytes())),
            ("name", Some(key.name.as_slice())),
            ("value", value.definition()),
            ("error", unapplied.get(key).map(String::as_bytes)),
        ];
        call.reply.map(fields.len());
        for (name, text) in fields {
            call.reply.bulk(name.as_bytes());
            match text {
                Some(text) => call.reply.bulk(text),
                None => call.reply.null(),
            }
        }
    }
    Ok(())
}

pub(super) fn diff(call: &mut NodeCall<'_>) -> CommandResult {
    let view = call.cluster.cluster_view().ok_or(DISABLED)?;
    let cluster = call.services.cluster().ok_or(DISABLED)?;
    let lines = view
        .topology
        .members()
        .iter()
        .filter_map(|(&node, member)| {
            let names = cluster
                .differences(view.myself, node)
                .unwrap_or_else(|| vec!["unknown"]);
            let ip = member
                .address
                .ip
                .map(|ip| ip.to_string())
                .unwrap_or_default();
            let port = member.address.port_for(call.session.client.tls.is_some());
            (!names.is_empty()).then(|| format!("{node} {ip}:{port} {}", names.join(",")))
        });
    let lines: Vec<String> = lines.collect();
    write_bulks(&mut call.reply, &lines);
    Ok(())
}
