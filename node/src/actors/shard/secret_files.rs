//! Applies changes of the secret files. They are polled, because Kubernetes replaces them without a signal.

use std::sync::Arc;
use std::time::Duration;

use almandine_catalog::params::Params;
use almandine_catalog::params::secret_files::SecretFiles;
use almandine_engine::node::Node;
use tracing::{info, warn};

const INTERVAL: Duration = Duration::from_millis(500);

/// Runs on the command thread, like CONFIG SET.
pub(super) async fn watch(node: Arc<Node>) {
    // Relative paths stay relative to the `dir` of startup.
    let initial = node.params();
    let (mut previous, mut handled) = (None, None);
    while initial.has_secret_files() {
        let params = initial.clone();
        let Ok(found) = actix_rt::task::spawn_blocking(move || SecretFiles::read(&params)).await
        else {
            return;
        };
        // Two equal reads rule out a file that is half written, and a mix of old and new files.
        if previous.as_ref() == Some(&found) && handled != previous {
            match &found {
                Ok(files) => apply(&node, files),
                Err(error) => {
                    warn!(%error, "Cannot read the secret files; keeping the current secrets")
                }
            }
            handled = previous;
        }
        previous = Some(found);
        tokio::time::sleep(INTERVAL).await;
    }
}

fn apply(node: &Node, files: &SecretFiles) {
    let mut params = Params::clone(&node.params());
    let changed = files.apply(&mut params);
    if !changed.is_empty() {
        let parameters = changed.join(",");
        node.reconfigure(params, changed);
        info!(parameters, "Loaded new secrets from their files");
    }
}
