//! Sends a replica's probes and compares the answers with its data: the key counts when the link opens and then every
//! second, and all keys on request. With a tier it also asks which keys are hot, because it does not see the primary's reads.

use almandine_cluster::driver::DetectorInput;
use almandine_engine::execution::Engine;
use almandine_engine::node::alarm::Alarm;
use almandine_engine::node::effects::Effect;
use almandine_journal::replication::KeyCountStatus;
use almandine_journal::replication::verification::{
    Answer, Cause, ColdValues, Cursor, Dataset, Findings, Malformed, Mismatch, Probe, Run, Summary,
    Verification, may_change_replicated_keys,
};
use almandine_resources::moment::{Moment, now_ms};
use tokio::time::{Duration, Instant, sleep_until};
use tracing::{error, info};

use super::{Link, LinkError, healing};

/// The pauses between two probes for hot keys, and between two passes over all keys.
const HOT_KEYS_PAUSE: Duration = Duration::from_millis(20);
const HOT_KEYS_PASS_PAUSE: Duration = Duration::from_secs(5);

/// What a link compares.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Checks {
    /// The primary does not answer probes.
    Unsupported,
    /// Only what an operator requests, because the primary is not a member of this node's cluster or group.
    OnRequest,
    /// The key counts too. After a partial resync the data is unproven until the first comparison.
    KeyCounts { is_proven: bool },
}

/// The reason for the probe in flight.
#[derive(Debug)]
enum Sent {
    KeyCounts,
    HotKeys,
    ForRun(Probe),
}

/// The comparisons of one connection.
pub(super) struct Prober<'a> {
    link: &'a Link,
    checks: Checks,
    are_counts_due: bool,
    sent: Option<Sent>,
    run: Option<Run>,
    /// A copy of [`Verification::key_counts_differ`], which every acknowledgement needs.
    key_counts_differ: bool,
    /// Whether a run has been requested since the key counts became equal again.
    has_rechecked: bool,
    cold_values: ColdValues,
    /// When and where the search for hot keys continues, if the primary lists them.
    hot_keys: Option<(Instant, Cursor)>,
}

impl<'a> Prober<'a> {
    pub(super) fn new(link: &'a Link, checks: Checks, lists_hot_keys: bool) -> Prober<'a> {
        let verification = &link.node.replication.verification;
        if checks != Checks::Unsupported {
            verification.open_link();
        }
        Prober {
            link,
            checks,
            are_counts_due: checks == Checks::KeyCounts { is_proven: false },
            sent: None,
            run: None,
            key_counts_differ: verification.key_counts_differ(),
            has_rechecked: false,
            cold_values: ColdValues::default(),
            hot_keys: lists_hot_keys.then(|| (Instant::now(), Cursor::default())),
        }
    }

    fn verification(&self) -> &'a Verification {
        &self.link.node.replication.verification
    }

    /// Whether the first comparison of the key counts is still to come.
    pub(super) fn is_unproven(&self) -> bool {
        self.checks == Checks::KeyCounts { is_proven: false }
    }

    /// Returns what acknowledgements report. Other servers must not be sent anything unknown.
    pub(super) fn key_count_status(&self) -> KeyCountStatus {
        if self.checks == Checks::Unsupported {
            KeyCountStatus::Accepted
        } else if self.key_counts_differ {
            KeyCountStatus::Differing
        } else if self.is_unproven() {
            KeyCountStatus::Unproven
        } else {
            KeyCountStatus::Accepted
        }
    }

    pub(super) fn awaits_answer(&self) -> bool {
        self.sent.is_some()
    }

    /// Schedules a comparison of the key counts.
    pub(super) fn schedule_key_counts(&mut self) {
        self.are_counts_due = matches!(self.checks, Checks::KeyCounts { .. });
    }

    /// Acts on an operator's requests.
    pub(super) fn accept_requests(&mut self) -> Result<(), LinkError> {
        if self.verification().wants_resync() {
            return Err(LinkError::DIFFERS);
        }
        if self.run.is_none() {
            self.run = self.verification().start_run();
        }
        Ok(())
    }

    /// Returns the encoded probe to send now, if any.
    pub(super) fn next_probe(&mut self) -> Result<Option<Vec<u8>>, LinkError> {
        if self.sent.is_some() {
            return Ok(None);
        }
        if std::mem::take(&mut self.are_counts_due) {
            self.sent = Some(Sent::KeyCounts);
            return Ok(Some(Probe::Summary.encode()));
        }
        while let Some(run) = &mut self.run {
            if let Some(probe) = with_dataset(self.link, |dataset| run.next_probe(dataset))? {
                let encoded = probe.encode();
                self.sent = Some(Sent::ForRun(probe));
                return Ok(Some(encoded));
            }
            let findings = run.findings().clone();
            self.finish_run(findings);
            self.run = self.verification().start_run();
        }
        let hot_keys = self.hot_keys.as_mut();
        let Some((due, from)) = hot_keys.filter(|(due, _)| *due <= Instant::now()) else {
            return Ok(None);
        };
        *due = Instant::now() + HOT_KEYS_PASS_PAUSE;
        let tier = self.link.node.tier.as_ref();
        let has_cold_keys = tier.is_some_and(|it| it.store.counters.values.get() > 0);
        Ok(has_cold_keys.then(|| {
            self.sent = Some(Sent::HotKeys);
            Probe::Hot(*from).encode()
        }))
    }

    /// Completes when [`Prober::next_probe`] should be called for hot keys.
    pub(super) async fn hot_keys_due(&self) {
        match self.hot_keys.filter(|_| self.sent.is_none()) {
            Some((due, _)) => sleep_until(due).await,
            None => std::future::pending().await,
        }
    }

    /// Compares an answer with the dataset. The stream that precedes the answer must have been applied.
    pub(super) async fn receive(&mut self, payload: &[u8]) -> Result<(), LinkError> {
        let (offset, answer) = Answer::decode(payload)?;
        if offset != self.link.node.journal.offset() {
            return Err(Malformed.into());
        }
        let (link, verification) = (self.link, self.verification());
        let values = &mut self.cold_values;
        if link.node.tier.is_some() {
            let probe = match &self.sent {
                Some(Sent::ForRun(probe)) => Some(probe),
                _ => None,
            };
            with_dataset(link, |dataset| {
                values.request(&answer.cold_values(probe, dataset))
            })?;
            values.reads.done().await;
        }
        match (self.sent.take(), answer, &mut self.run) {
            (Some(Sent::HotKeys), Answer::Hot { db, next, keys }, _) => {
                link.local.if_role_unchanged(link.role_epoch, |engine| {
                    engine.start_batch(Moment::now());
                    (engine.core).adopt_hot_keys(db as usize, &keys, &values.reads);
                    Ok(())
                })?;
                let pause = next.map_or(HOT_KEYS_PASS_PAUSE, |_| HOT_KEYS_PAUSE);
                self.hot_keys = Some((Instant::now() + pause, next.unwrap_or_default()));
            }
            (Some(Sent::KeyCounts), Answer::Summary(primary), _) => {
                self.compare_key_counts(&primary, offset)?;
            }
            (Some(Sent::ForRun(probe)), answer, Some(run)) => {
                with_dataset(link, |dataset| run.compare(probe, answer, dataset, values))??;
                verification.record_progress(run);
            }
            _ => return Err(Malformed.into()),
        }
        Ok(())
    }

    /// Acts on the primary's key counts at `offset`. Closes the link if the replica is to heal.
    fn compare_key_counts(&mut self, primary: &Summary, offset: u64) -> Result<(), LinkError> {
        let verification = self.verification();
        let own = with_dataset(self.link, Summary::of)?;
        // The comparison that finds a mismatch starts no resync: the difference may be brief, and the primary and the
        // mismatch file should learn of it first.
        let mut persists = self.key_counts_differ;
        if let Some(difference) = own.count_difference(primary) {
            let reason = format!("{difference}, at offset {offset}");
            self.report(Cause::KeyCounts, reason);
            self.has_rechecked = false;
        } else if self.key_counts_differ {
            if !std::mem::replace(&mut self.has_rechecked, true) {
                // The difference may be gone, as when a script's unreplicated key has expired.
                verification.request_run();
                self.run = self.run.take().or_else(|| verification.start_run());
            }
            persists = self.run.is_none();
        }
        self.checks = Checks::KeyCounts { is_proven: true };
        let params = self.link.node.params();
        if self.key_counts_differ && may_change_replicated_keys(&params) {
            self.exempt();
        } else if persists && healing::is_enabled(&params) && verification.start_healing() {
            return Err(LinkError::DIFFERS);
        }
        Ok(())
    }

    /// Makes a replica that has become exempt promotable again. The mismatch is still reported.
    fn exempt(&mut self) {
        if let Some(Mismatch { reason, .. }) = self.verification().mismatch() {
            self.verification().clear();
            self.report(Cause::Contents, reason);
        }
    }

    fn finish_run(&mut self, findings: Findings) {
        if let Some(reason) = findings.reason() {
            self.report(Cause::Contents, reason);
        } else {
            info!(keys = findings.keys, "The data equals the primary's");
            if (findings.has_same_counts || !self.key_counts_differ)
                && self.verification().confirm_equal()
            {
                self.announce();
            }
        }
        self.verification().finish_run(findings);
    }

    fn report(&mut self, cause: Cause, reason: String) {
        let mismatch = Mismatch {
            cause,
            reason: reason.clone(),
        };
        if self.verification().record(mismatch) {
            error!(
                primary = self.link.address(),
                cause = cause.name(),
                reason,
                "{}",
                Alarm::Mismatch
            );
            self.announce();
        }
    }

    fn announce(&mut self) {
        self.key_counts_differ = self.verification().key_counts_differ();
        self.link.notify_detector(DetectorInput::DataChanged);
        self.link.node.effects.emit(Effect::VerificationChanged);
    }
}

impl Drop for Prober<'_> {
    fn drop(&mut self) {
        self.verification().close_link();
    }
}

fn with_dataset<T>(link: &Link, read: impl FnOnce(&Dataset<'_>) -> T) -> Result<T, LinkError> {
    let read = |shard: &mut Engine| Ok(read(&shard.core.dataset(now_ms())));
    Ok(link.local.if_role_unchanged(link.role_epoch, read)?)
}
