//! What the members of a deployment prove to each other if it has a password but no `cluster-secret`.
//!
//! A node joins with the password of a user that could grant itself everything. It then registers a public key, and shares
//! a secret with each other member that has one. That secret survives a change of the password.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use almandine_catalog::params::{Params, PasswordHash};
use almandine_cluster::id::NodeId;

use super::{AclSnapshot, DEFAULT_USER, User};

/// Bounds the work that an unauthenticated peer causes.
pub const PASSWORDS_MAX: usize = 32;

/// The credentials that a node with a password accepts from other nodes.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Protection {
    /// The result of [`AclSnapshot::member_passwords`].
    pub passwords: Vec<PasswordHash>,
    /// The secret that this node shares with each member that has a key in the Raft log.
    pub shared_secrets: BTreeMap<NodeId, [u8; 32]>,
    /// The other members.
    pub members: BTreeSet<NodeId>,
    /// Those of them that were members before this node had a password, until both have a key. They need no credential, so
    /// that the nodes can get a password, or a release that checks it, one at a time.
    pub exempt: BTreeSet<NodeId>,
}

impl Protection {
    /// Returns the secrets that `peer` may know, in the order of preference.
    pub fn secrets_for(&self, peer: NodeId) -> impl Iterator<Item = &[u8; 32]> {
        let passwords = self.passwords.iter().map(PasswordHash::as_bytes);
        self.shared_secrets.get(&peer).into_iter().chain(passwords)
    }

    /// Returns the secrets that any member may know.
    pub(super) fn secrets(&self) -> impl Iterator<Item = &[u8; 32]> {
        let passwords = self.passwords.iter().map(PasswordHash::as_bytes);
        self.shared_secrets.values().chain(passwords)
    }
}

/// Keeps the secrets out of logs.
impl fmt::Debug for Protection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut fields = f.debug_struct("Protection");
        fields.field("members", &self.members);
        fields.field("exempt", &self.exempt);
        fields.finish_non_exhaustive()
    }
}

fn is_administrator(user: &User) -> bool {
    user.is_unrestricted() || user.may_call(&[b"acl", b"setuser", DEFAULT_USER])
}

impl AclSnapshot {
    /// Returns the passwords with which a node may become a member, or `None` if passwords do not control that. If the list
    /// is empty, no node can join without a `cluster-secret`.
    pub fn member_passwords(&self, params: &Params) -> Option<Vec<PasswordHash>> {
        let default = self.user(DEFAULT_USER)?;
        let is_open =
            self.allows_anonymous() && (is_administrator(default) || self.users().count() == 1);
        if is_open || !params.cluster_secret.is_empty() {
            return None;
        }
        // The default user comes first, so that the limit never drops `requirepass`.
        let others = self.users().filter(|it| it.name != DEFAULT_USER);
        let enabled = [default]
            .into_iter()
            .chain(others)
            .filter(|it| it.is_enabled);
        // A member can read everything, so the password of a confined user must not admit one.
        let administrators = enabled.filter(|it| is_administrator(it));
        let passwords = administrators.flat_map(|it| it.passwords().iter().copied());
        let mut passwords = Vec::from_iter(passwords.take(PASSWORDS_MAX));
        if passwords.is_empty() && default.is_enabled && self.users().count() == 1 {
            passwords.extend(default.passwords().iter().take(PASSWORDS_MAX));
        }
        // Where administrators log in with tokens or certificates, the certificates of the bus are the credential.
        (!passwords.is_empty() || !params.tls_cluster).then_some(passwords)
    }
}

#[cfg(test)]
mod tests {
    use almandine_engine::commands::table;

    use super::*;
    use crate::file::read_text;

    fn passwords(parameters: &[(&str, &str)], users: &str) -> Option<Vec<PasswordHash>> {
        let mut params = Params::default();
        for (name, value) in parameters {
            params.set(name, &[value.as_bytes()]).unwrap();
        }
        let acl = read_text(&params, table::index(), users.as_bytes()).unwrap();
        acl.member_passwords(&params)
    }

    fn hashes(passwords: &[&str]) -> Option<Vec<PasswordHash>> {
        let hashes = passwords.iter().map(|it| PasswordHash::of(it.as_bytes()));
        Some(hashes.collect())
    }

    #[test]
    fn only_the_passwords_of_administrators_admit_a_member() {
        let users =
            "user app on >a ~* +@all -@admin\nuser admin on >b +acl\nuser former off >c +@all";
        let password = [("requirepass", "p"), ("requirepass-accepted", "q")];
        assert_eq!(passwords(&password, users), hashes(&["p", "q", "b"]));
        for default in ["off", "on nopass +ping", "on >d ~* +@read"] {
            let users = format!("{users}\nuser default {default}");
            assert_eq!(passwords(&[], &users), hashes(&["b"]), "{default}");
        }
        assert_eq!(passwords(&[], "user default on >d +get"), hashes(&["d"]));
    }

    #[test]
    fn passwords_do_not_control_an_open_node_or_one_with_a_secret() {
        assert_eq!(passwords(&[], "user admin on >b +@all"), None);
        assert_eq!(passwords(&[], "user default on nopass ~* +@read"), None);
        let both = [("requirepass", "p"), ("cluster-secret", "s")];
        assert_eq!(passwords(&both, ""), None);
        let empty = [("requirepass", "p"), ("cluster-secret", "")];
        assert_eq!(passwords(&empty, ""), hashes(&["p"]));
    }

    #[test]
    fn without_an_administrators_password_only_certificates_admit_a_member() {
        let users = "user default off\nuser admin on +@all\nuser app on >a +get";
        assert_eq!(passwords(&[], users), hashes(&[]));
        assert_eq!(passwords(&[("tls-cluster", "yes")], users), None);
    }
}
