//! The record of the users and roles that a member last read from its configuration, or wrote to it.
//!
//! The file `CLUSTER-CONFIG-FILE.users` has a line `aclfile NAME`, and then the definitions in the syntax of an ACL file.
//! After CONFIG REWRITE, an empty line and the definitions that it has replaced follow. The file exists once the
//! configuration has had an `aclfile`, a user or a password.

use std::path::{Path, PathBuf};
use std::{fs, io};

use almandine_acl::{AclSnapshot, Definitions};
use almandine_catalog::params::Params;
use almandine_storage::formats::disk::replace_file;
use tracing::warn;

use super::Node;
use crate::commands::table;

#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Record {
    pub(crate) latest: Definitions,
    /// What the node had read before its first CONFIG REWRITE since it started. Flags can still supply that.
    pub(crate) before_rewrite: Definitions,
}

fn path(params: &Params) -> PathBuf {
    let config_file = Path::new(&params.dir).join(&params.cluster_config_file);
    config_file.with_added_extension("users")
}

fn heading(params: &Params) -> String {
    format!("aclfile {}\n", params.aclfile.escape_debug())
}

/// Returns `None` if there is no record for this `aclfile`. A start without that parameter must not count as the deletion of
/// all users.
pub(crate) fn read(params: &Params) -> io::Result<Option<Record>> {
    let text = match fs::read(path(params)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        text => text?,
    };
    Ok(text.strip_prefix(heading(params).as_bytes()).map(|text| {
        let end = text.array_windows().position(|it| it == b"\n\n");
        let (latest, before_rewrite) = text.split_at(end.unwrap_or(text.len()));
        Record {
            latest: Definitions::from_text(latest),
            before_rewrite: Definitions::from_text(before_rewrite),
        }
    }))
}

/// Changes the state with which later edits are compared. Call only on the command thread.
pub(crate) fn update(node: &Node, change: impl FnOnce(&mut Record)) {
    let Some(cluster) = &node.cluster else {
        return;
    };
    // The edits that the node has started with are settled, or older than this change.
    cluster.settings.update(|it| it.configured_users = None);
    let (params, unconfigured) = (node.params(), unconfigured());
    let mut record = read(&params).ok().flatten().unwrap_or_default();
    change(&mut record);
    let is_needed =
        !params.aclfile.is_empty() || record.latest != unconfigured || path(&params).exists();
    if !is_needed || read(&params).is_ok_and(|it| it.as_ref() == Some(&record)) {
        return;
    }
    let (heading, latest, earlier) = (
        heading(&params),
        record.latest.to_text(),
        record.before_rewrite.to_text(),
    );
    if let Err(error) = replace_file(
        &path(&params),
        &[heading.as_bytes(), &latest, b"\n", &earlier],
    ) {
        warn!(%error, "Cannot record the configured users; the next ACL LOAD may repeat an earlier edit");
    }
}

fn unconfigured() -> Definitions {
    AclSnapshot::new(&Params::default(), table::index()).definitions()
}
