//! Stalls a slot migration partway, at the proxy in front of the target's bus port. Established bus links are not
//! affected.

use crate::cluster::Cluster;
use crate::process::Proxy;

/// Bytes after which a new connection is stalled. Only a migration sends that much during a test.
const SNAPSHOT_BYTES: usize = 1 << 20;
/// The length of a bus frame with a body of one byte; see `docs/formats.md`.
const SHORT_FRAME_BYTES: usize = 67;

/// Where a migration is held.
#[derive(Debug, Clone, Copy)]
pub enum Stage {
    /// After the first MiB of keys.
    Snapshot,
    /// The source has paused writes, and its request that the target confirm all data is in transit.
    FinalPause,
}

/// Whether the last frame is the request of [`Stage::FinalPause`]: a length prefix of 63, the header, and the body `F`.
pub fn ends_with_final_request(bytes: &[u8]) -> bool {
    matches!(
        bytes.last_chunk::<SHORT_FRAME_BYTES>(),
        Some([0, 0, 0, 63, .., b'F'])
    )
}

impl Cluster {
    fn proxy(&self, number: usize) -> &Proxy {
        self.bus_proxy(number).expect("the nodes have proxies")
    }

    /// Calls `start`, and waits until a migration to `target` is held at `stage`. Later attempts are held there too,
    /// until [`Cluster::release_migration`].
    #[track_caller]
    pub fn hold_migration<T>(&self, target: usize, stage: Stage, start: impl FnOnce() -> T) -> T {
        self.proxy(target).hold_new_connections(match stage {
            Stage::Snapshot => |_, total| total > SNAPSHOT_BYTES,
            Stage::FinalPause => |bytes, _| ends_with_final_request(bytes),
        });
        let started = start();
        self.wait(&format!("a migration to reach {stage:?}"), |it| {
            it.proxy(target).has_paused()
        });
        started
    }

    /// Lets migrations to `target` continue.
    pub fn release_migration(&self, target: usize) {
        self.proxy(target).resume();
    }
}
