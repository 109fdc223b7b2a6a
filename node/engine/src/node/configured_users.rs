//! The record of the users and roles that a member last read from its configuration, or wrote to it.
//!
//! The file `CLUSTER-CONFIG-FILE.users` has a line `aclfile NAME`, and then the definitions in the syntax of an ACL file.
//! The definitions that each change has replaced follow, each time after an empty line. The file exists once the
//! configuration has had an `aclfile`, a user or a password.

use std::path::{Path, PathBuf};
use std::{fs, io};

use almandine_acl::Definitions;
use almandine_catalog::params::Params;
use almandine_storage::formats::disk::replace_file;
use tracing::warn;

use super::Node;

/// Bounds the file.
const EARLIER_MAX: usize = 1000;

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Record {
    pub(crate) latest: Definitions,
    /// The definitions that each change has replaced, newest first. A flag or a restored file can supply them again.
    pub(crate) earlier: Vec<Definitions>,
}

impl Record {
    fn advance(&self, latest: Definitions) -> Record {
        let earlier = [&self.latest].into_iter().chain(&self.earlier);
        let earlier = earlier.map(|it| it.replaced_in(&latest));
        let earlier = earlier.filter(|it| *it != Definitions::default());
        Record {
            earlier: earlier.take(EARLIER_MAX).collect(),
            latest,
        }
    }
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
        let lines = Vec::from_iter(text.split(|&it| it == b'\n').map(<[u8]>::to_vec));
        let mut sections = lines
            .split(Vec::is_empty)
            .filter(|it| !it.is_empty())
            .map(Definitions::from_lines);
        Record {
            latest: sections.next().unwrap_or_default(),
            earlier: sections.collect(),
        }
    }))
}

/// Changes the definitions with which later edits are compared. Call only on the command thread.
pub(crate) fn update(node: &Node, change: impl FnOnce(&mut Definitions)) {
    let Some(cluster) = &node.cluster else {
        return;
    };
    // The edits that the node has started with are settled, or older than this change.
    cluster.settings.update(|it| it.configured_users = None);
    let params = node.params();
    let before = read(&params).ok().flatten().unwrap_or_default();
    let mut latest = before.latest.clone();
    change(&mut latest);
    let is_configured =
        !params.aclfile.is_empty() || latest != node.accounts.acl().unconfigured_definitions();
    if latest == before.latest || !(is_configured || path(&params).exists()) {
        return;
    }
    let record = before.advance(latest);
    let sections = [&record.latest].into_iter().chain(&record.earlier);
    let text = Vec::from_iter(sections.map(Definitions::to_text)).join(&b'\n');
    if let Err(error) = replace_file(&path(&params), &[heading(&params).as_bytes(), &text]) {
        warn!(%error, "Cannot record the configured users; the next ACL LOAD may repeat an earlier edit");
    }
}
