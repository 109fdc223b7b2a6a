//! Saves the states of the keys that quarantined writes have changed: as those writes left them, and again once a rewind
//! has undone them. Without these files the writes are still kept, so a failure does not hold up the resync.

use std::io;
use std::sync::Arc;

use almandine_catalog::{Args, KeyFlags, keys};
use almandine_engine::commands::table;
use almandine_engine::node::Node;
use almandine_journal::quarantine::{AffectedKeys, Quarantine, QuarantineFile, States};
use almandine_journal::replication::verification::{ColdValues, Dataset};
use almandine_resources::moment::now_ms;
use tracing::warn;

use super::disk::run_blocking;
use crate::actors::shard::handle::LocalEngine;

/// The command thread is left to others after this many bytes.
const STEP_BYTES: usize = 64 << 10;
/// Each file of states may take this share of `quarantine-max-bytes`.
const SHARE: u64 = 4;
/// The size of a file of states if the quarantine has no limit.
const STATES_MAX_BYTES: u64 = 256 << 20;

pub(super) struct Capture {
    file: QuarantineFile,
    keys: AffectedKeys,
}

pub(super) fn affected_keys() -> AffectedKeys {
    AffectedKeys::new(|args: Args<'_>| {
        let mut positions = Vec::new();
        if let Ok(id) = table::index().resolve_with_original_names(args) {
            // After an error, no key has been visited.
            let _ = keys::for_each(table::entry(id), args, |key| {
                positions.extend((!key.flags.contains(KeyFlags::RO)).then_some(key.at));
            });
        }
        positions.retain(|&at| at < args.len());
        positions
    })
}

/// A snapshot has all states, but not the history that tells where it diverges. Call this off the command thread.
pub(super) fn save_history(node: &Node, file: &QuarantineFile) {
    let range = &file.divergent_range;
    let save = || {
        let quarantine = Quarantine::default();
        let mut pending = quarantine.create()?;
        pending.write(&States::header(&node.journal.history(), range.to))?;
        quarantine.commit_states(pending, file, States::After)
    };
    if node.cluster.is_some() && range.from > 0 {
        report(file, save());
    }
}

fn report(file: &QuarantineFile, result: io::Result<()>) {
    if let Err(error) = result {
        warn!(file = file.name(), %error, "Cannot save the states of quarantined keys");
    }
}

impl Capture {
    /// Returns `None` on a standalone node, whose files `almandine quarantine` does not read.
    pub(super) fn new(node: &Node, file: QuarantineFile, keys: AffectedKeys) -> Option<Capture> {
        node.cluster.as_ref().map(|_| Capture { file, keys })
    }

    pub(super) async fn save_after(&self, node: &Arc<Node>, engine: &LocalEngine) {
        let offset = self.file.divergent_range.to;
        report(
            &self.file,
            self.save(node, engine, States::After, offset).await,
        );
    }

    /// Does nothing unless the node has rewound.
    pub(super) async fn save_before(&self, node: &Arc<Node>, engine: &LocalEngine) {
        let offset = self.file.divergent_range.from;
        report(
            &self.file,
            self.save(node, engine, States::Before, offset).await,
        );
    }

    /// Saves nothing if the dataset is not, or no longer, that of `offset`.
    async fn save(
        &self,
        node: &Arc<Node>,
        engine: &LocalEngine,
        states: States,
        offset: u64,
    ) -> io::Result<()> {
        let id_changes = node.journal.id_changes();
        let is_unchanged = || {
            (node.journal.offset(), node.journal.id_changes()) == (offset, id_changes)
                && !node.persistence.is_loading()
                && !node.replication.is_flushed_for_resync()
                && !engine.has_suspended_script()
        };
        if !is_unchanged() {
            return Ok(());
        }
        let mut bytes = States::header(&node.journal.history(), offset);
        let mut pending = run_blocking(|| Quarantine::default().create()).await?;
        let (mut cold, mut budget) = (
            ColdValues::default(),
            (node.params().quarantine_max_bytes).map_or(STATES_MAX_BYTES, |limit| limit / SHARE),
        );
        let mut keys = self.keys.iter().peekable();
        loop {
            while bytes.len() < STEP_BYTES
                && let Some(key) = keys.next()
            {
                if let Some(value) = read(engine, |it| States::cold_value(it, key.0, key.1)) {
                    cold.request(&[value]);
                    cold.reads.done().await;
                }
                read(engine, |it| States::encode(it, key, &mut cold, &mut bytes));
            }
            if !is_unchanged() {
                return Ok(());
            }
            budget = budget.saturating_sub(bytes.len() as u64);
            let step = std::mem::take(&mut bytes);
            pending = run_blocking(move || pending.write(&step).map(|()| pending)).await?;
            if budget == 0 || keys.peek().is_none() {
                let file = self.file.clone();
                return run_blocking(move || {
                    Quarantine::default().commit_states(pending, &file, states)
                })
                .await;
            }
        }
    }
}

fn read<T>(engine: &LocalEngine, read: impl FnOnce(&Dataset<'_>) -> T) -> T {
    engine.with(|it| read(&it.core.dataset(now_ms()))).0
}
