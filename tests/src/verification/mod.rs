//! Runs `almandine verify` against real nodes under load.
//!
//! ```text
//!   churn.rs   no mismatch during random writes, expiry, eviction, failovers and migrations
//!   scale.rs   one changed byte in a large dataset, and how long writes wait meanwhile
//!   writes.rs  random writes of all types
//! ```

pub mod churn;
pub mod scale;
mod writes;

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use serde_json::Value as Json;

use crate::cluster::Cluster;
use crate::process::Tool;

/// Enough for a debug build and tens of millions of keys.
const VERIFY_TIMEOUT: Duration = Duration::from_secs(1800);

/// Runs `almandine verify --json` against the node on `port`. Returns the exit code and the report.
///
/// # Panics
/// If the output is not JSON.
pub fn verify(port: u16, args: &[&str]) -> (Option<i32>, Json) {
    let output = Tool::almandine()
        .args(["verify", "--json", "--connect-timeout", "20"])
        .args(["--node", &port.to_string()])
        .args(args)
        .run_for(VERIFY_TIMEOUT);
    let report = serde_json::from_str(&output.out).unwrap_or_else(|_| panic!("{output:?}"));
    (output.status.and_then(|status| status.code()), report)
}

impl Cluster {
    /// Runs writes on a replica of a replication group, which its primary knows nothing of.
    #[track_caller]
    pub fn write_on_replica(&self, replica: usize, lines: &[&str]) {
        let mut client = self.client(replica);
        let mut run = |line: &str| {
            let reply = client.line(line).expect("a reply");
            assert!(!reply.is_error(), "{line}: {reply:?}");
        };
        run("CONFIG SET replica-read-only no");
        lines.iter().for_each(|line| run(line));
        run("CONFIG SET replica-read-only yes");
    }
}

/// Sets a flag when it is dropped, so that a panic also stops the background threads.
struct SetOnDrop<'a>(&'a AtomicBool);

impl Drop for SetOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}
