//! Copies the active site's users, libraries, search definitions and settings of databases. Other parameters stay local.

use std::collections::{BTreeMap, BTreeSet};

use super::Report;
use crate::topology::{
    SettingKey, SettingKind, SettingValue, Settings, SettingsUpdate, Site, SiteChange,
};

/// Starts the names of the parameters with the policies and the limits of single databases.
const DATABASE_SETTINGS: &[u8] = b"database-maxmemory";

fn is_copied(key: &SettingKey) -> bool {
    match key.kind {
        SettingKind::Parameter => key.name.starts_with(DATABASE_SETTINGS),
        kind => kind != SettingKind::Option,
    }
}

fn update(
    own: &Settings,
    mut entries: BTreeMap<SettingKey, Option<SettingValue>>,
) -> SettingsUpdate {
    entries.retain(|key, value| own.get(key) != value.as_ref());
    SettingsUpdate {
        entries,
        ..SettingsUpdate::default()
    }
}

/// Users that only the standby has are kept, because the active site may log in as one of them.
pub(super) fn copy_from_report(own: &Settings, report: &Report) -> Option<SiteChange> {
    let theirs = report.settings.as_ref()?;
    let describes_data =
        |key: &&SettingKey| key.kind.is_search() || key.kind == SettingKind::Library;
    let removed = own
        .entries
        .keys()
        .filter(describes_data)
        .map(|key| (key.clone(), None));
    let copied = theirs
        .iter()
        .filter(|(key, _)| is_copied(key))
        .map(|(key, value)| (key.clone(), Some(value.clone())));
    let mut entries: BTreeMap<_, _> = removed.collect();
    entries.extend(copied);
    Some(SiteChange::CopySettings {
        revision: theirs.revision,
        update: update(own, entries),
    })
}

/// Returns the users and roles in a reply to ACL LIST.
pub fn parse_users(lines: &[Vec<u8>]) -> impl Iterator<Item = (SettingKey, SettingValue)> {
    lines.iter().filter_map(|line| {
        let words: Vec<&[u8]> = line.splitn(3, |&byte| byte == b' ').collect();
        let (kind, name, rules) = match words[..] {
            [b"user", name, rules] => (SettingKind::User, name, rules),
            [b"role", name, rules] => (SettingKind::Role, name, rules),
            _ => return None,
        };
        Some((kind.key(name), SettingValue::Defined(rules.to_vec())))
    })
}

/// `lines` come from ACL LIST. The default user stays local, because it holds the standby's `requirepass`.
pub(super) fn copy_users(own: &Settings, site: &Site, lines: &[Vec<u8>]) -> Option<SiteChange> {
    let mut entries = BTreeMap::from_iter(parse_users(lines).map(|(key, it)| (key, Some(it))));
    entries.remove(&SettingKind::User.key(b"default"));
    let users: BTreeSet<SettingKey> = entries.keys().cloned().collect();
    let deleted = site.copied_users.difference(&users);
    entries.extend(deleted.map(|key| (key.clone(), Some(SettingValue::Deleted))));
    let update = update(own, entries);
    (!update.entries.is_empty() || users != site.copied_users)
        .then_some(SiteChange::CopyUsers { users, update })
}
