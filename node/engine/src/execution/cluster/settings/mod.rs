//! Applies the cluster-wide settings: the parameters, ACL users and roles, and function libraries in the Raft log. This
//! runs on the command thread; an `Engine` is the state of one command thread.
//!
//! An entry is applied once each time it is written, so a per-node command can override it afterwards. Function
//! libraries are part of the dataset: the primary applies them as journalled writes, and again whenever it starts to
//! serve keys.

mod digest;
mod edits;

use std::collections::BTreeMap;
use std::sync::Arc;

use almandine_catalog::{CommandError, OwnedRequest};
use almandine_cluster::topology::{SettingKey, SettingKind, SettingValue, Settings};
use tracing::warn;

use self::digest::Digests;
use self::edits::StartupEdits;
use crate::clients::session::Session;
use crate::cluster::change::LocalStep;
use crate::commands::config::Occasion;
use crate::commands::{CommandResult, settings};
use crate::execution::Core;
use crate::execution::checks::own_writes::Writer;

/// Interval at which failed settings are retried and the digest, a hash by which nodes compare settings, is refreshed.
const CHECK_INTERVAL_MS: u64 = 250;

type Entries<'a> = Vec<(&'a SettingKey, &'a SettingValue)>;

#[derive(Default)]
pub(in crate::execution) struct AppliedSettings {
    /// The settings whose parameters, users and roles were applied last.
    node: Arc<Settings>,
    /// The settings whose libraries were applied last; `None` if all must be applied again.
    libraries: Option<Arc<Settings>>,
    failures: BTreeMap<SettingKey, String>,
    checked_ms: i64,
    occasion: Occasion,
    digests: Digests,
    edits: StartupEdits,
}

impl AppliedSettings {
    /// Makes the node apply all cluster-wide libraries again.
    pub(super) fn recheck_libraries(&mut self) {
        self.libraries = None;
    }
}

/// Returns the entries of `current` that were written after `applied`.
fn written_since<'a>(current: &'a Arc<Settings>, applied: Option<&Arc<Settings>>) -> Entries<'a> {
    if applied.is_some_and(|applied| Arc::ptr_eq(applied, current)) {
        return Vec::new();
    }
    let is_new = |key| applied.and_then(|it| it.entries.get(key)) != current.entries.get(key);
    current.iter().filter(|(key, _)| is_new(*key)).collect()
}

impl AppliedSettings {
    /// Applies the entries that were committed since the last call, unless a script is suspended.
    #[cold]
    pub(in crate::execution) fn apply_settings(&mut self, core: &mut Core) {
        let Some(current) = committed_settings(core).filter(|_| !core.has_suspended_script())
        else {
            return;
        };
        let applied = std::mem::replace(&mut self.node, current.clone());
        let mut due = written_since(&current, Some(&applied));
        due.retain(|(key, _)| key.kind != SettingKind::Library);
        let manages_libraries = manages_libraries(core);
        if !manages_libraries {
            self.recheck_libraries();
        } else if Writer::Libraries.may_write(core) {
            let applied = self.libraries.replace(current.clone());
            let written = written_since(&current, applied.as_ref()).into_iter();
            due.extend(written.filter(|(key, _)| key.kind == SettingKind::Library));
        }
        self.failures.retain(|key, _| {
            current.get(key).is_some() && (manages_libraries || key.kind != SettingKind::Library)
        });
        self.apply_entries(core, due);
        self.occasion = Occasion::Request;
    }

    /// Applies deferred entries, retries failed ones, and publishes the node's status.
    pub(in crate::execution) fn tick_settings(&mut self, core: &mut Core) {
        let Some(current) = committed_settings(core) else {
            return;
        };
        self.apply_settings(core);
        if core.keyspace.now_ms.abs_diff(self.checked_ms) < CHECK_INTERVAL_MS {
            return;
        }
        self.checked_ms = core.keyspace.now_ms;
        let failed = self.failures.keys();
        let failed = failed
            .filter(|key| key.kind != SettingKind::Library || Writer::Libraries.may_write(core));
        let failed = failed.filter_map(|key| current.entries.get_key_value(key));
        self.apply_entries(
            core,
            failed.map(|(key, setting)| (key, &setting.value)).collect(),
        );
        self.edits.tick(core);
        let digest = self.settings_digest(core);
        if let Some(cluster) = &core.node.cluster {
            cluster.settings.update(|status| {
                status.own = Some(digest);
                status.unapplied.clone_from(&self.failures);
            });
        }
    }

    fn apply_entries(&mut self, core: &mut Core, mut entries: Entries<'_>) {
        if entries.is_empty() {
            return;
        }
        // Deletions go first, because another library may reuse the function names of a deleted one.
        entries.sort_by_key(|(_, value)| **value != SettingValue::Deleted);
        let request = OwnedRequest::new([b"CLUSTER".as_slice(), b"SETTINGS"].into_iter());
        let (mut session, mut out) = (Session::internal(), Vec::new());
        let (mut accounts, mut failures) = (Vec::new(), BTreeMap::new());
        for &(key, value) in &entries {
            let result = match key.kind {
                SettingKind::Option
                | SettingKind::Index
                | SettingKind::Alias
                | SettingKind::Dictionary
                | SettingKind::Extension => continue,
                SettingKind::User | SettingKind::Role => {
                    accounts.push((key, value));
                    continue;
                }
                SettingKind::Parameter => {
                    let call =
                        core.call(&settings::COMMAND, request.args(), &mut session, &mut out);
                    settings::apply_parameter(&call, key, value, self.occasion)
                }
                SettingKind::Library => apply_library(core, &key.name, value.definition()),
            };
            if let Err(error) = result {
                let reason = String::from_utf8_lossy(error.text_bytes());
                failures.insert(key.clone(), reason.trim_start_matches("ERR ").to_owned());
            }
        }
        if !accounts.is_empty() {
            let mut call = core.call(&settings::COMMAND, request.args(), &mut session, &mut out);
            let recreated = entries
                .iter()
                .filter_map(|(key, _)| settings::accounts::recreated_user(key));
            let is_due = |user: &SettingKey| accounts.iter().any(|(key, _)| *key == user);
            let recreated = Vec::from_iter(recreated.filter(is_due));
            // At startup, every entry is due, and the users are already those of the log.
            if self.occasion == Occasion::Request {
                let deletions = recreated.iter().map(|key| (key, &SettingValue::Deleted));
                settings::apply_accounts(&mut call, &Vec::from_iter(deletions));
            }
            failures.extend(settings::apply_accounts(&mut call, &accounts));
        }
        for (key, _) in entries {
            let logged = self.failures.remove(key);
            if let Some(reason) = failures.get(key).filter(|&it| Some(it) != logged.as_ref()) {
                warn!(setting = %key, reason, "Cannot apply a cluster-wide setting");
            }
        }
        self.failures.extend(failures);
    }

    /// Checks that the committed values of `keys` are in effect on this node.
    pub(super) fn confirm_settings(
        &mut self,
        core: &mut Core,
        keys: &[SettingKey],
    ) -> CommandResult {
        let Some(current) = committed_settings(core) else {
            return Ok(());
        };
        self.apply_settings(core);
        for key in keys.iter().filter(|key| current.get(key).is_some()) {
            let applied = match key.kind {
                SettingKind::Library => self.libraries.as_ref(),
                _ => Some(&self.node),
            };
            let reason = match self.failures.get(key) {
                Some(reason) => reason,
                None if applied.is_some_and(|applied| Arc::ptr_eq(applied, &current)) => continue,
                None => "a script is running, writes are paused, or the role has changed",
            };
            return Err(CommandError::text(format!(
                "ERR The change is committed, but this node has not applied {key} yet: {reason}"
            )));
        }
        Ok(())
    }
}

pub(super) fn run_local_step(core: &mut Core, step: LocalStep) -> CommandResult {
    let request = OwnedRequest::new([b"CLUSTER".as_slice(), b"SETTINGS"].into_iter());
    let (mut session, mut out) = (Session::internal(), Vec::new());
    let mut call = core.call(&settings::COMMAND, request.args(), &mut session, &mut out);
    match step {
        LocalStep::Assign(assigned) => settings::password::assign(&call, &assigned),
        LocalStep::LoadUsers(loaded) => settings::acl_file::install(&mut call, *loaded),
    }
}

fn committed_settings(core: &Core) -> Option<Arc<Settings>> {
    let view = core.cluster.cluster_view()?;
    Some(view.topology.settings().clone())
}

/// Whether this node is responsible for its shard's libraries. A primary without slots loads none: on becoming a
/// replica, it would treat them as data that its primary lacks and save them to a file.
fn manages_libraries(core: &Core) -> bool {
    core.is_serving()
        && !core.role.is_replica()
        && core
            .cluster
            .cluster_view()
            .is_some_and(|view| view.serves_keys())
}

fn apply_library(core: &mut Core, name: &[u8], code: Option<&[u8]>) -> CommandResult {
    let functions = &mut core.scripting.functions;
    if functions.libraries().get(name).map(|it| it.code.as_slice()) == code {
        return Ok(());
    }
    let words: &[&[u8]] = match code {
        Some(code) => {
            functions.load(code, true)?;
            &[b"FUNCTION", b"LOAD", b"REPLACE", code]
        }
        None => {
            functions.delete(name)?;
            &[b"FUNCTION", b"DELETE", name]
        }
    };
    core.keyspace.changes.dirty += 1;
    core.finish_command(0, OwnedRequest::new(words.iter().copied()).args());
    Ok(())
}
