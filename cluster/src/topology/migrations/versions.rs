//! The cluster version of each log entry. Applying an entry stores its version in the topology, and all releases must
//! store the same one, so a number never changes.

use crate::topology::{
    Change, DatabaseChange, SettingKey, SettingKind, SettingValue, Settings, SettingsUpdate,
};
use crate::version::{ClusterVersion, Feature};

const MANAGED: ClusterVersion = ClusterVersion(2);
pub(super) const SEARCH: ClusterVersion = ClusterVersion(7);

/// The names of the settings of [`SettingKind::Extension`]. They kept out the releases that would have refused an update
/// for its size, or could not have loaded its search indexes.
const SEARCH_MARK: &[u8] = b"search";
const LANGUAGES_MARK: &[u8] = b"languages";

impl Change {
    /// Returns the version that every member must support before the log may contain this change.
    pub fn version(&self) -> ClusterVersion {
        match self {
            Change::Settings(update) => {
                let versions = update.entries.keys().map(setting_version);
                versions.fold(MANAGED, Ord::max)
            }
            Change::Migration { .. } | Change::Goal { .. } => MANAGED,
            Change::SetClientAddress { .. } => ClusterVersion(6),
            Change::Site { .. } => ClusterVersion(13),
            Change::Database(DatabaseChange::Restore(_)) => ClusterVersion(18),
            Change::Database(_) => ClusterVersion(15),
            Change::RaiseLeaseLimit { .. } => ClusterVersion(18),
            Change::SetMemberKey { .. } => Feature::MemberKeys.version(),
            _ => ClusterVersion::BASE,
        }
    }
}

fn setting_version(key: &SettingKey) -> ClusterVersion {
    match key.kind {
        SettingKind::Index | SettingKind::Alias => SEARCH,
        SettingKind::Extension if key.name == LANGUAGES_MARK => ClusterVersion(16),
        SettingKind::Dictionary | SettingKind::Extension => ClusterVersion(9),
        _ => MANAGED,
    }
}

impl ClusterVersion {
    /// Release 0.10.0 takes every entry from version 7 on as the point from which the log defines the search indexes.
    /// A later entry must not, or a cluster would drop the indexes in the files that it was started from.
    pub(in crate::topology) fn may_define_search_indexes(self) -> bool {
        (SEARCH..=ClusterVersion(18)).contains(&self)
    }

    /// Whether a log entry can have this version.
    pub(crate) fn has_log_entries(self) -> bool {
        matches!(self.0, 1 | 2 | 6 | 7 | 9 | 13 | 15 | 16 | 18 | 19)
    }
}

impl SettingsUpdate {
    /// Raises the limits on the size of the settings, for this update and all later ones.
    pub fn extend_settings(&mut self) {
        let mark = SettingKind::Extension.key(SEARCH_MARK);
        self.entries
            .insert(mark, Some(SettingValue::Defined(Vec::new())));
    }
}

impl Settings {
    /// Whether the higher limits apply to `update`. Without the mark, an update that was refused for its size when it was
    /// logged must be refused again when the log is replayed.
    pub(in crate::topology) fn is_extended_after(&self, update: &SettingsUpdate) -> bool {
        let mark = SettingKind::Extension.key(SEARCH_MARK);
        self.get(&mark).is_some() || update.entries.contains_key(&mark)
    }
}
