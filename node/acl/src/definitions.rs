//! The users and roles that a node's configuration defines, and what an operator has edited there.
//!
//! A cluster-wide user overrides the files of every node, because most of those files are older than it. An edit of a file is
//! newer, so a node compares its files with what it read from them before.

use std::collections::{BTreeMap, BTreeSet};

use almandine_catalog::params::Params;
use almandine_cluster::site::parse_users;
use almandine_cluster::topology::{SettingKey, SettingKind, SettingValue};

use super::{AclSnapshot, DEFAULT_USER};

/// The rules of each user and role, as the cluster-wide settings store them.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Definitions(BTreeMap<SettingKey, SettingValue>);

/// Keeps password hashes out of logs.
impl std::fmt::Debug for Definitions {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_set().entries(self.0.keys()).finish()
    }
}

impl AclSnapshot {
    pub fn definitions(&self) -> Definitions {
        let roles = self.roles().map(|it| SettingKind::Role.key(&it.name));
        let users = self.users().map(|it| SettingKind::User.key(&it.name));
        let define = |key| {
            let rules = self.definition(&key)?;
            Some((key, SettingValue::Defined(rules)))
        };
        Definitions(roles.chain(users).filter_map(define).collect())
    }

    /// Returns the definitions of a node that has no users and no password.
    pub fn unconfigured_definitions(&self) -> Definitions {
        let default = self
            .user(DEFAULT_USER)
            .expect("the default user always exists");
        AclSnapshot::new(&Params::default(), default.commands()).definitions()
    }
}

impl Definitions {
    /// Reads the lines of [`Definitions::to_text`].
    pub fn from_lines(lines: &[Vec<u8>]) -> Definitions {
        Definitions(parse_users(lines).collect())
    }

    /// Returns lines in the syntax of an ACL file.
    pub fn to_text(&self) -> Vec<u8> {
        let line = |(key, value): (&SettingKey, &SettingValue)| {
            let (kind, rules) = (key.kind.name(), value.definition().unwrap_or_default());
            [kind.as_bytes(), b" ", &key.name, b" ", rules, b"\n"].concat()
        };
        self.0.iter().flat_map(line).collect()
    }

    /// Returns the definition of `key`. A missing one counts as deleted.
    pub fn get(&self, key: &SettingKey) -> &SettingValue {
        self.0.get(key).unwrap_or(&SettingValue::Deleted)
    }

    /// Takes the default user from `other`.
    pub fn keep_default_user_of(&mut self, other: &Definitions) {
        let key = SettingKind::User.key(DEFAULT_USER);
        self.0
            .extend(other.0.get(&key).map(|value| (key.clone(), value.clone())));
    }

    /// Returns the users and roles that were added, changed or removed since `before`.
    pub fn edited_since(&self, before: &Definitions) -> BTreeSet<SettingKey> {
        let keys = self.0.keys().chain(before.0.keys());
        let edited = keys.filter(|key| self.rules(key) != before.rules(key));
        edited.cloned().collect()
    }

    /// Returns those of these definitions for which `later` has another.
    #[must_use]
    pub fn replaced_in(&self, later: &Definitions) -> Definitions {
        let mut replaced = self.clone();
        replaced.0.retain(|key, _| {
            later
                .rules(key)
                .is_some_and(|it| Some(it) != self.rules(key))
        });
        replaced
    }

    /// Returns these definitions as they would be if the default user had no password.
    #[must_use]
    pub fn without_default_password(&self) -> Definitions {
        let (mut result, key) = (self.clone(), SettingKind::User.key(DEFAULT_USER));
        if let Some(mut rules) = self.get(&key).definition().map(Rules::of) {
            rules.passwords = vec![b"nopass"];
            result.0.insert(key, rules.value());
        }
        result
    }

    /// Returns these definitions with `latest` wherever they still equal `earlier`. A flag that outlasts a CONFIG
    /// REWRITE, or a file that is rolled back, must not restore a replaced password on all nodes.
    #[must_use]
    pub fn superseded(&self, earlier: &Definitions, latest: &Definitions) -> Definitions {
        let supersede = |(key, value): (&SettingKey, &SettingValue)| {
            let [Some(own), Some(earlier), Some(latest)] =
                [self, earlier, latest].map(|it| it.rules(key))
            else {
                return (key.clone(), value.clone());
            };
            // Disabling a user again is always safe.
            let is_old =
                |part: Part| part(&own) == part(&earlier) && !part(&own).contains(&&b"off"[..]);
            let rules = own.combined(&latest, is_old);
            (key.clone(), rules.value())
        };
        Definitions(self.0.iter().map(supersede).collect())
    }

    /// Returns what the cluster-wide value `stored` becomes when ACL LOAD applies the edit of `key` since `before`.
    ///
    /// The passwords and the other rules count separately, so that a new permission on an outdated line restores no
    /// password. Returns `None` if such a line belongs to a deleted user.
    pub fn load(
        &self,
        before: &Definitions,
        key: &SettingKey,
        stored: &SettingValue,
    ) -> Option<SettingValue> {
        match (
            before.rules(key),
            self.rules(key),
            stored.definition().map(Rules::of),
        ) {
            (Some(before), Some(edited), Some(stored)) => Some(
                stored
                    .combined(&edited, |part| part(&edited) != part(&before))
                    .value(),
            ),
            (Some(before), Some(edited), None) if edited.passwords == before.passwords => None,
            _ => Some(self.get(key).clone()),
        }
    }

    /// Returns what the cluster-wide value `stored` becomes through an edit that was made while the node was stopped.
    ///
    /// The edit counts only where `stored` still equals the definition in `before`. Otherwise a command may be newer than the
    /// edit, and a restart would bring back a deleted user or a replaced password.
    pub fn merge(
        &self,
        before: &Definitions,
        key: &SettingKey,
        stored: &SettingValue,
    ) -> SettingValue {
        let merged = match (
            before.rules(key),
            self.rules(key),
            stored.definition().map(Rules::of),
        ) {
            (Some(before), Some(edited), Some(stored)) => {
                let is_replaceable =
                    |part: Part| part(&stored) == part(&before) || part(&stored) == [b"nopass"];
                let is_edited = |part: Part| part(&edited) != part(&before);
                stored
                    .combined(&edited, |part| is_edited(part) && is_replaceable(part))
                    .value()
            }
            (Some(before), None, Some(stored)) if stored == before => SettingValue::Deleted,
            _ => stored.clone(),
        };
        // One node that starts without its password must not open all others.
        if needs_no_password(&merged) && !needs_no_password(stored) {
            return stored.clone();
        }
        merged
    }

    fn rules(&self, key: &SettingKey) -> Option<Rules<'_>> {
        self.get(key).definition().map(Rules::of)
    }

    /// Returns whether two values have the same rules, wherever their passwords stand among them.
    pub fn are_equivalent(one: &SettingValue, other: &SettingValue) -> bool {
        one.definition().map(Rules::of) == other.definition().map(Rules::of)
    }
}

#[derive(PartialEq, Eq)]
struct Rules<'a> {
    passwords: Vec<&'a [u8]>,
    others: Vec<&'a [u8]>,
}

/// Selects the passwords or the other rules.
type Part = for<'r, 'a> fn(&'r Rules<'a>) -> &'r [&'a [u8]];

impl<'a> Rules<'a> {
    fn of(definition: &'a [u8]) -> Rules<'a> {
        let words = definition.split(|&it| it == b' ');
        let (passwords, others) = words.partition(|it| it.starts_with(b"#") || *it == b"nopass");
        Rules { passwords, others }
    }

    /// Takes from `other` the parts for which `is_taken` holds.
    fn combined(&self, other: &Rules<'a>, is_taken: impl Fn(Part) -> bool) -> Rules<'a> {
        let choose = |part: Part| part(if is_taken(part) { other } else { self }).to_vec();
        Rules {
            passwords: choose(|it| &it.passwords),
            others: choose(|it| &it.others),
        }
    }

    fn value(self) -> SettingValue {
        SettingValue::Defined([self.others, self.passwords].concat().join(&b' '))
    }
}

fn needs_no_password(value: &SettingValue) -> bool {
    let rules = value.definition().map(Rules::of);
    rules.is_some_and(|it| it.passwords == [b"nopass"] && it.others.contains(&&b"on"[..]))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn from_text(text: &[u8]) -> Definitions {
        Definitions::from_lines(&Vec::from_iter(
            text.split(|&it| it == b'\n').map(<[u8]>::to_vec),
        ))
    }

    fn definitions(rules: &str) -> Definitions {
        match rules {
            "" => Definitions::default(),
            rules => from_text(format!("user app {rules}").as_bytes()),
        }
    }

    #[test]
    fn an_edit_changes_only_what_no_command_has_changed() {
        let key = SettingKind::User.key(b"app");
        for [before, edited, stored, expected] in [
            ["on #a +get", "on #b +set", "on #a +get", "on #b +set"],
            ["on #a +get", "on #b +get", "on #a +del", "on #b +del"],
            ["on #a +get", "on #b +set", "on #c +get", "on #c +set"],
            ["on #a +get", "on #b +get", "on nopass +get", "on #b +get"],
            ["on #a +get", "", "on #a +get", ""],
            ["on #a +get", "", "on #c +get", "on #c +get"],
            ["on #a +get", "on #b +get", "", ""],
            ["", "on #a +get", "", ""],
            ["", "on #a +get", "on #b +get", "on #b +get"],
            ["on #a +get", "on nopass +get", "on #a +get", "on #a +get"],
            ["off nopass", "on nopass +get", "off nopass", "off nopass"],
        ] {
            let case = format!("{before:?} to {edited:?}, with {stored:?}");
            let [before, edited, stored, expected] =
                [before, edited, stored, expected].map(definitions);
            let merged = edited.merge(&before, &key, stored.get(&key));
            assert!(
                Definitions::are_equivalent(&merged, expected.get(&key)),
                "{case}"
            );
        }
    }

    #[test]
    fn acl_load_applies_only_the_edited_part_of_a_line() {
        let key = SettingKind::User.key(b"app");
        for (before, edited, stored, expected) in [
            ("on #a +get", "on #a +set", "on #b +get", Some("on #b +set")),
            (
                "on #a +get",
                "on #c +get",
                "off #b +get",
                Some("off #c +get"),
            ),
            ("on #a +get", "", "on #b +get", Some("")),
            ("", "on #a +get", "", Some("on #a +get")),
            ("on #a +get", "on #b +get", "", Some("on #b +get")),
            ("on #a +get", "on #a +set", "", None),
        ] {
            let loaded =
                definitions(edited).load(&definitions(before), &key, definitions(stored).get(&key));
            let is_expected = |it: &SettingValue| {
                Definitions::are_equivalent(it, definitions(expected.unwrap()).get(&key))
            };
            assert_eq!(loaded.is_some(), expected.is_some(), "{edited}");
            assert!(loaded.as_ref().is_none_or(is_expected), "{edited}");
        }
    }

    #[test]
    fn a_flag_that_outlasts_a_rewrite_is_no_edit() {
        let [earlier, latest] = ["on #a +get", "on #b +set"].map(definitions);
        for (configured, edits) in [
            ("on #a +set", 0),
            ("on #b +set", 0),
            ("on #c +set", 1),
            ("", 1),
        ] {
            let configured = definitions(configured).superseded(&earlier, &latest);
            assert_eq!(configured.edited_since(&latest).len(), edits);
        }
    }

    #[test]
    fn added_changed_and_removed_definitions_are_edits() {
        let text = b"role r +get\nuser changed on\nuser removed on\nuser same on role=r\n";
        let before = from_text(text);
        assert_eq!(before.to_text(), text);
        let after = b"role r +get\nuser added on\nuser changed off\nuser same on role=r\n";
        let edited = from_text(after).edited_since(&before);
        let names = Vec::from_iter(edited.iter().map(|it| it.name.as_slice()));
        assert_eq!(names, [&b"added"[..], b"changed", b"removed"]);
    }
}
