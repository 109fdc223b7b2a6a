//! Converts users and roles to and from cluster-wide settings, which Raft replicates to every node. A *definition* is
//! an ACL file line without the leading `user name` or `role name`, so it has password hashes but no passwords.

use almandine_cluster::topology::{SettingKey, SettingKind, SettingValue};

use super::{AclSnapshot, ChangeError, Defaults, Role, RuleFormat, Selector, User};

/// The rules that clear a role, because `reset` is valid only for users.
const RESET_ROLE: &[u8] = b"clearselectors resetkeys resetchannels alldbs -@all";

impl AclSnapshot {
    /// Returns the definition of a user or role, if it exists.
    pub fn definition(&self, key: &SettingKey) -> Option<Vec<u8>> {
        let line = match key.kind {
            SettingKind::User => {
                let mut user = User::clone(self.user(&key.name)?);
                user.selectors = Selector::normalised(&user.selectors);
                user.line(RuleFormat::File)
            }
            SettingKind::Role => {
                let mut role = Role::clone(self.role(&key.name)?);
                role.selectors = Selector::normalised(&role.selectors);
                role.line(RuleFormat::File)
            }
            _ => return None,
        };
        line.splitn(3, |byte| *byte == b' ')
            .nth(2)
            .map(<[u8]>::to_vec)
    }

    /// Applies the users and roles among `settings`. Returns those that failed, with the reasons.
    pub fn overlay<'a>(
        &mut self,
        settings: impl Iterator<Item = (&'a SettingKey, &'a SettingValue)>,
        defaults: Defaults,
    ) -> Vec<(SettingKey, String)> {
        let mut settings: Vec<_> = settings.collect();
        // A role must exist before its users, and can be deleted only after them.
        settings.sort_by_key(|(key, value)| {
            (
                key.kind == SettingKind::Role && **value == SettingValue::Deleted,
                key.kind,
            )
        });
        settings
            .into_iter()
            .filter_map(|(key, value)| {
                Some((key.clone(), self.apply_setting(key, value, defaults).err()?))
            })
            .collect()
    }

    fn apply_setting(
        &mut self,
        key: &SettingKey,
        value: &SettingValue,
        defaults: Defaults,
    ) -> Result<(), String> {
        let name = &key.name;
        let applied = match (key.kind, value.definition()) {
            (SettingKind::User, Some(rules)) => {
                self.set_user(name, words(b"reset").chain(words(rules)), defaults)
            }
            (SettingKind::Role, Some(rules)) => {
                self.set_role(name, words(RESET_ROLE).chain(words(rules)), defaults)
            }
            (SettingKind::User, None) => {
                self.remove_user(name);
                Ok(())
            }
            (SettingKind::Role, None) => {
                if let Some(user) = self.users_of(name).next() {
                    return Err(format!(
                        "the role is assigned to user '{}'",
                        user.escape_ascii()
                    ));
                }
                self.remove_role(name);
                Ok(())
            }
            _ => Ok(()),
        };
        applied.map_err(|error| match error {
            ChangeError::Name(reason) => reason.to_owned(),
            ChangeError::UnclosedSelector(_) => "unmatched parenthesis in a selector".to_owned(),
            ChangeError::Rule(rule, error) => format!("rule '{}': {error}", rule.escape_ascii()),
        })
    }
}

fn words(rules: &[u8]) -> impl Iterator<Item = &[u8]> {
    rules.split(|byte| *byte == b' ')
}
