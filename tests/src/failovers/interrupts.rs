//! Kills primaries during a full resync, a snapshot or an AOF rewrite.

use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use almandine_probe::{Deployment, WriteProgress};

use super::fixture::{Fixture, TIMEOUT};
use super::runner::Runner;
use crate::process::wait_until;
use crate::resp::{Client, Value};
use crate::sys;

/// Maximum time between starting the operation and the kill.
const KILL_DELAY_MAX_MS: usize = 10;

impl Runner<'_> {
    /// Wipes a replica and kills the primary during the resulting full resync.
    pub(super) fn kill_during_resync(
        &mut self,
        shard: usize,
        progress: &WriteProgress,
    ) -> Result<Vec<usize>, String> {
        let victim = self.victim(shard)?;
        let replica = self.replica(shard, victim);
        self.report.faults += 1;
        self.fixture.cluster.kill(replica);
        self.fixture.cluster.delete_dataset(replica)?;
        let pid = self.fixture.cluster.node(victim).pid();
        let mut client = self.fixture.cluster.client(victim);
        let has_synced = AtomicBool::new(false);
        let interrupted = thread::scope(|scope| {
            let killer = scope.spawn(|| {
                let mut is_syncing =
                    || info_contains(&mut client, "replication", &["=wait_bgsave", "=send_bulk"]);
                wait_until(TIMEOUT, || {
                    let interrupted = is_syncing();
                    interrupted || has_synced.load(Ordering::Acquire)
                });
                let interrupted = is_syncing();
                progress.mark(shard);
                // The PID stays valid until the process is reaped.
                interrupted && sys::signal(pid, libc::SIGKILL).is_ok()
            });
            let started = self.fixture.cluster.restart(replica);
            // If the kill comes just after the resync, the replica may be promoted before it is seen replicating.
            let has_data = |fixture: &Fixture| {
                let mut client = fixture.cluster.client(replica);
                fixture.is_replicating(replica)
                    || info_contains(&mut client, "replication", &["connected_slaves:1"])
            };
            let synced =
                started.and_then(|()| self.fixture.wait("the replica has resynced", has_data));
            has_synced.store(true, Ordering::Release);
            let interrupted = killer.join().map_err(|_| "panicked".to_owned())?;
            synced.map(|()| interrupted)
        })?;
        self.report.interrupted += usize::from(interrupted);
        self.fixture.cluster.kill(victim);
        self.fail_over_and_rejoin(shard, victim, progress)?;
        Ok(vec![victim])
    }

    /// Starts a save with `command` and kills the primary during it. `marker` is the INFO text that shows that the save
    /// is running.
    pub(super) fn kill_during_save(
        &mut self,
        shard: usize,
        progress: &WriteProgress,
        command: &str,
        marker: &str,
    ) -> Result<Vec<usize>, String> {
        let victim = self.victim(shard)?;
        let mut client = self.fixture.cluster.client(victim);
        match client.line(command) {
            Ok(Value::Simple(_)) => {}
            reply => return Err(format!("{command}: {reply:?}")),
        }
        self.sleep_randomly(KILL_DELAY_MAX_MS, progress);
        self.report.interrupted +=
            usize::from(info_contains(&mut client, "persistence", &[marker]));
        progress.mark(shard);
        self.fixture.cluster.kill(victim);
        self.fail_over_and_rejoin(shard, victim, progress)?;
        Ok(vec![victim])
    }
}

/// Returns whether an INFO section contains any of `markers`.
pub(super) fn info_contains(client: &mut Client, section: &str, markers: &[&str]) -> bool {
    let info = client.call(&["INFO", section]).ok();
    let info = info.and_then(|info| info.text()).unwrap_or_default();
    markers.iter().any(|marker| info.contains(marker))
}
