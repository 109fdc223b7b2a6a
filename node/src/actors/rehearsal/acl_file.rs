//! Checks that `aclfile` is still the file that the node has read. Otherwise a restart would change the users, and a
//! password that was replaced in the file still works.

use actix_rt::task::{JoinHandle, spawn_blocking};
use almandine_acl::file::fingerprint;
use almandine_engine::node::Node;
use almandine_health::defect::{Defect, DefectKind};
use tokio::time::timeout;

use super::TIMEOUT;

#[derive(Default)]
pub(super) struct AclFile {
    /// A read that has outlasted its rehearsal. No second one starts, so a hung disk holds only one thread.
    running: Option<JoinHandle<Option<String>>>,
}

impl AclFile {
    pub(super) async fn check(&mut self, node: &Node) -> Option<Defect> {
        let (params, known) = (node.params(), node.rehearsals.acl_file());
        let name = Some(params.aclfile.clone()).filter(|it| !it.is_empty())?;
        self.running.take_if(|it| it.is_finished());
        let read =
            (self.running).get_or_insert_with(|| spawn_blocking(move || fingerprint(&params)));
        let found = timeout(TIMEOUT, read).await.ok()?.ok();
        self.running = None;
        let problem = match found? {
            // ACL SAVE or ACL LOAD may have run meanwhile.
            found if found == *known || known != node.rehearsals.acl_file() => return None,
            Some(_) => "has changed since the node read it",
            None => "cannot be read and would stop a restart",
        };
        let text = format!("has an aclfile that {problem}: {name}");
        Some(Defect::new(DefectKind::Security, text))
    }
}
