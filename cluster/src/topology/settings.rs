//! Users, function libraries, search indexes and parameters that apply to every node. The Raft log stores them without interpreting them.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::Topology;
use crate::refusal::Refusal;

/// Limit on all settings together, and on one update, until [`SettingsUpdate::extend_settings`] raises it, in bytes.
const BYTES_MAX: usize = 512 << 10;
/// Limit on all settings together. A Raft snapshot must fit in one bus frame.
const EXTENDED_BYTES_MAX: usize = 3 << 20;
/// One update can store all settings, and names each twice.
const EXTENDED_UPDATE_BYTES_MAX: usize = EXTENDED_BYTES_MAX + BYTES_MAX;
/// An upper bound on the encoded size of a setting without its name and value.
const ENTRY_OVERHEAD: usize = 80;

/// The one parameter that the control plane reads from the log itself.
pub const HOME_REGION: &str = "cluster-home-region";

/// The kind of object that a setting configures.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum SettingKind {
    /// An option of the whole deployment that is no parameter, such as how settings are shared.
    Option,
    Parameter,
    Role,
    User,
    Library,
    Index,
    /// Another name for a search index.
    Alias,
    /// The words of a spelling dictionary.
    Dictionary,
    /// A mark without a value, which raises the cluster version or the limits on the size of the settings.
    Extension,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct SettingKey {
    pub kind: SettingKind,
    #[serde(with = "serde_bytes")]
    pub name: Vec<u8>,
}

#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum SettingValue {
    Defined(#[serde(with = "serde_bytes")] Vec<u8>),
    /// A tombstone, which overrides a definition in a node's files.
    Deleted,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Setting {
    /// The update that last wrote the value. Writing the same value again makes the nodes apply it again.
    pub revision: u64,
    pub value: SettingValue,
}

/// The cluster-wide settings.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Settings {
    /// Counts the updates.
    pub revision: u64,
    pub entries: BTreeMap<SettingKey, Setting>,
}

/// An atomic change of the settings. `None` stands for a key that is not stored.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SettingsUpdate {
    /// The values that `entries` were computed from.
    pub expected: BTreeMap<SettingKey, Option<SettingValue>>,
    pub entries: BTreeMap<SettingKey, Option<SettingValue>>,
}

/// Hashes of the settings in effect on one node, whether they are cluster-wide or not. Never stored in the Raft log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct SettingsDigest {
    pub users: u64,
    /// `None` on a node that serves no keys.
    pub libraries: Option<u64>,
    /// `None` on a witness (a voter without data).
    pub parameters: Option<u64>,
    /// Whether the node has failed to apply a cluster-wide setting.
    pub has_unapplied: bool,
}

impl SettingKind {
    pub fn name(self) -> &'static str {
        match self {
            SettingKind::Option => "option",
            SettingKind::Parameter => "parameter",
            SettingKind::Role => "role",
            SettingKind::User => "user",
            SettingKind::Library => "library",
            SettingKind::Index => "index",
            SettingKind::Alias => "alias",
            SettingKind::Dictionary => "dictionary",
            SettingKind::Extension => "extension",
        }
    }

    pub fn is_account(self) -> bool {
        matches!(self, SettingKind::User | SettingKind::Role)
    }

    pub fn is_search(self) -> bool {
        matches!(
            self,
            SettingKind::Index | SettingKind::Alias | SettingKind::Dictionary
        )
    }

    pub fn key(self, name: &[u8]) -> SettingKey {
        SettingKey {
            kind: self,
            name: name.to_vec(),
        }
    }
}

impl fmt::Display for SettingKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} '{}'", self.kind.name(), self.name.escape_ascii())
    }
}

impl SettingValue {
    /// Returns `None` for a tombstone.
    pub fn definition(&self) -> Option<&[u8]> {
        match self {
            SettingValue::Defined(bytes) => Some(bytes),
            SettingValue::Deleted => None,
        }
    }
}

/// Prints only the length, to keep password hashes out of logs.
impl fmt::Debug for SettingValue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            SettingValue::Defined(bytes) => write!(f, "{} bytes", bytes.len()),
            SettingValue::Deleted => f.write_str("deleted"),
        }
    }
}

impl Settings {
    /// Fails if an update, or the settings after it, would be too large.
    pub fn check_size(&self, update: &SettingsUpdate) -> Result<(), Refusal> {
        let (stored_max, logged_max) = if self.is_extended_after(update) {
            (EXTENDED_BYTES_MAX, EXTENDED_UPDATE_BYTES_MAX)
        } else {
            (BYTES_MAX, BYTES_MAX)
        };
        let logged = update.expected.iter().chain(&update.entries);
        let logged: usize = logged.map(|(key, value)| size(key, value.as_ref())).sum();
        if logged > logged_max || self.size_after(update) > stored_max {
            return Err(Refusal::SettingsTooLarge(stored_max));
        }
        Ok(())
    }

    fn size_after(&self, update: &SettingsUpdate) -> usize {
        let stored = |key, value: Option<&SettingValue>| value.map_or(0, |_| size(key, value));
        let before: usize = self.iter().map(|(key, value)| size(key, Some(value))).sum();
        update.entries.iter().fold(before, |sum, (key, value)| {
            sum + stored(key, value.as_ref()) - stored(key, self.get(key))
        })
    }

    pub fn get(&self, key: &SettingKey) -> Option<&SettingValue> {
        self.entries.get(key).map(|setting| &setting.value)
    }

    pub fn iter(&self) -> impl Iterator<Item = (&SettingKey, &SettingValue)> {
        self.entries
            .iter()
            .map(|(key, setting)| (key, &setting.value))
    }

    /// Returns the keys that `other` lacks or has a different value for.
    pub fn missing_from(&self, other: &Settings) -> impl Iterator<Item = &SettingKey> {
        self.iter()
            .filter(|(key, value)| other.get(key) != Some(value))
            .map(|(key, _)| key)
    }

    fn matches(&self, values: &BTreeMap<SettingKey, Option<SettingValue>>) -> bool {
        values
            .iter()
            .all(|(key, value)| self.get(key) == value.as_ref())
    }
}

fn size(key: &SettingKey, value: Option<&SettingValue>) -> usize {
    ENTRY_OVERHEAD
        + key.name.len()
        + value
            .and_then(SettingValue::definition)
            .map_or(0, <[u8]>::len)
}

impl Topology {
    pub fn settings(&self) -> &Arc<Settings> {
        &self.managed.settings
    }

    /// Returns the cluster-wide value of `cluster-home-region`, if it has one.
    pub fn home_region(&self) -> Option<&str> {
        let key = SettingKind::Parameter.key(HOME_REGION.as_bytes());
        std::str::from_utf8(self.settings().get(&key)?.definition()?).ok()
    }

    pub(super) fn update_settings(&mut self, update: &SettingsUpdate) -> Result<(), Refusal> {
        let settings = self.settings();
        // Cluster clients send one command to all nodes at once, so an update also succeeds if another node's identical
        // update has already stored its values.
        if !settings.matches(&update.expected) && !settings.matches(&update.entries) {
            return Err(Refusal::StaleSettings);
        }
        settings.check_size(update)?;
        // A standby copies the active site's settings again after a local change.
        if let Some(site) = &mut self.managed.site {
            site.copied_revision = None;
        }
        let settings = Arc::make_mut(&mut self.managed.settings);
        settings.revision += 1;
        let revision = settings.revision;
        for (key, value) in update.entries.clone() {
            match value {
                Some(value) => settings.entries.insert(key, Setting { revision, value }),
                None => settings.entries.remove(&key),
            };
        }
        Ok(())
    }
}
