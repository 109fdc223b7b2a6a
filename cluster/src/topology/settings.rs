//! Users, function libraries and parameters that apply to every node. The Raft log stores them without interpreting them.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::Topology;
use crate::refusal::Refusal;

/// Limit on all names and values together, in bytes. A Raft snapshot must fit in one bus frame.
const BYTES_MAX: usize = 512 << 10;

/// What a setting configures, in the order in which a node applies them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum SettingKind {
    Parameter,
    Role,
    User,
    Library,
}

/// The kind and name of a setting.
pub type SettingKey = (SettingKind, Vec<u8>);

/// The cluster-wide settings.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Settings {
    /// Counts the updates.
    pub revision: u64,
    pub entries: BTreeMap<SettingKey, Vec<u8>>,
}

/// Sets or removes settings, provided that they are still at `expected_revision`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SettingsUpdate {
    pub expected_revision: u64,
    pub entries: Vec<(SettingKey, Option<Vec<u8>>)>,
}

impl Topology {
    pub fn settings(&self) -> &Arc<Settings> {
        &self.managed.settings
    }

    pub(super) fn update_settings(&mut self, update: &SettingsUpdate) -> Result<(), Refusal> {
        let mut settings = Settings::clone(self.settings());
        if settings.revision != update.expected_revision {
            return Err(Refusal::StaleSettings);
        }
        for (key, value) in &update.entries {
            match value {
                Some(value) => settings.entries.insert(key.clone(), value.clone()),
                None => settings.entries.remove(key),
            };
        }
        let sizes = settings
            .entries
            .iter()
            .map(|((_, name), value)| name.len() + value.len());
        if sizes.sum::<usize>() > BYTES_MAX {
            return Err(Refusal::SettingsTooLarge(BYTES_MAX));
        }
        settings.revision += 1;
        self.managed.settings = Arc::new(settings);
        Ok(())
    }
}
