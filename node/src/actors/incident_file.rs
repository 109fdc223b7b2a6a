//! Stores a member's incidents, so that they survive a restart.
//!
//! `NodeActor` starts `IncidentFileActor` on the control thread, in a cluster or group. It owns the file and accepts `Save`.
//! If it stops, the process exits.

use std::fs::File;
use std::io::{self, Read};
use std::path::PathBuf;
use std::sync::Arc;

use actix::{Actor, AsyncContext, Context, Handler, Message, WrapFuture};
use almandine_engine::node::Node;
use almandine_health::incident::Incident;
use almandine_storage::formats::disk::replace_file;
use tokio::task::spawn_blocking;
use tracing::warn;

use super::exit_guard::ExitGuard;
use super::state_files;

/// A full history takes less than half of this.
const FILE_MAX: u64 = 4 << 20;

pub(super) struct IncidentFileActor {
    node: Arc<Node>,
    path: PathBuf,
    /// The incidents of the last write. Clients can cause incidents faster than the file is written.
    saved: Arc<Vec<Incident>>,
    _exit_guard: ExitGuard,
}

/// An incident has been recorded.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub(super) struct Save;

impl IncidentFileActor {
    /// Reads the file. A damaged history is no reason to keep the node from serving.
    pub(super) fn load(node: Arc<Node>, exit_guard: ExitGuard) -> Self {
        let path = state_files::path(&node.params(), "history");
        let (file, mut text) = (path.display(), Vec::new());
        match File::open(&path).and_then(|it| it.take(FILE_MAX).read_to_end(&mut text)) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                warn!(%file, %error, "Cannot read the history of incidents")
            }
            _ => {}
        }
        if let lines @ 1.. = node.incidents.load(&text) {
            warn!(%file, lines, "Skipping damaged lines in the history of incidents");
        }
        IncidentFileActor {
            saved: node.incidents.all(),
            node,
            path,
            _exit_guard: exit_guard,
        }
    }
}

impl Actor for IncidentFileActor {
    type Context = Context<Self>;
}

impl Handler<Save> for IncidentFileActor {
    type Result = ();

    fn handle(&mut self, _: Save, ctx: &mut Context<Self>) {
        let latest = self.node.incidents.all();
        if Arc::ptr_eq(&std::mem::replace(&mut self.saved, latest), &self.saved) {
            return;
        }
        let (text, path) = (self.node.incidents.encode().join("\n"), self.path.clone());
        let write = spawn_blocking(move || replace_file(&path, &[text.as_bytes(), b"\n"]));
        let report = async {
            if let Err(error) = write.await.map_err(io::Error::other).flatten() {
                warn!(%error, "Cannot store the history of incidents; trying again with the next one");
            }
        };
        // Waiting keeps the writes in order.
        ctx.wait(report.into_actor(self));
    }
}
