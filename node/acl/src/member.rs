//! How members of a cluster or group log in to each other's data ports, and compare their users.
//!
//! A member proves that it knows the cluster secret, so replication does not depend on passwords that an operator may
//! change. The login allows only the commands of a replication link.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use almandine_catalog::CommandIndex;
use almandine_catalog::params::{Params, PasswordHash};
use almandine_cluster::id::NodeId;
use hmac::{Hmac, Mac};
use sha2::Sha256;

use super::{AclSnapshot, Defaults, User};

/// The name of a member in CLIENT LIST and ACL LOG. No ACL rule applies to it.
pub const MEMBER_USER: &[u8] = b"(member)";
/// The length of a login's digest in bytes.
const DIGEST_LEN: usize = 8;

fn keyed(secret: &[u8], parts: &[&[u8]]) -> Hmac<Sha256> {
    let mut mac = Hmac::new_from_slice(secret).expect("HMAC takes keys of any length");
    parts.iter().for_each(|part| mac.update(part));
    mac
}

/// The ID of the challenging node is included, so that a proof cannot be passed on to another.
fn proof_mac(secret: &[u8], server: NodeId, challenge: &[u8]) -> Hmac<Sha256> {
    keyed(secret, &[b"almandine member 1", &server.bytes(), challenge])
}

/// Returns the answer to the challenge of `server`.
pub fn prove(secret: &[u8], server: NodeId, challenge: &[u8]) -> Vec<u8> {
    let mac = proof_mac(secret, server, challenge);
    mac.finalize().into_bytes().to_vec()
}

/// Returns the secret that a value of `cluster-secret-accepted` stands for: `*` admits peers without one.
pub fn accepted_secret(params: &Params) -> &[u8] {
    match params.cluster_secret_accepted.as_bytes() {
        b"*" => b"",
        secret => secret,
    }
}

/// Whether `proof` was made with a secret that this node accepts. A missing secret proves nothing.
pub fn is_valid(params: &Params, myself: NodeId, challenge: &[u8], proof: &[u8]) -> bool {
    let secrets = [params.cluster_secret.as_bytes(), accepted_secret(params)].into_iter();
    secrets.filter(|secret| !secret.is_empty()).any(|secret| {
        proof_mac(secret, myself, challenge)
            .verify_slice(proof)
            .is_ok()
    })
}

/// Returns the user of members, unless `rename-command` has removed one of its commands.
pub fn user(commands: &'static CommandIndex) -> Option<Arc<User>> {
    let defaults = Defaults {
        commands,
        all_channels: false,
        implicit_access: false,
    };
    let mut user = User::new(MEMBER_USER, 0, defaults);
    for rule in ["+ping", "+psync", "+replconf"] {
        user.apply(rule.as_bytes(), defaults).ok()?;
    }
    user.resolve_roles(&BTreeMap::new()).ok()?;
    Some(Arc::new(user))
}

/// Returns a digest of the user's name and permissions with each of its passwords.
fn digests(user: &User, salt: &[u8]) -> Vec<Vec<u8>> {
    let digest =
        |line: Vec<u8>| keyed(salt, &[&line]).finalize().into_bytes()[..DIGEST_LEN].to_vec();
    user.login_lines().into_iter().map(digest).collect()
}

impl AclSnapshot {
    /// Returns the digests of all logins, for [`AclSnapshot::count_lacking`] on another node.
    pub fn login_digests(&self, salt: &[u8]) -> Vec<u8> {
        self.users()
            .flat_map(|it| digests(it, salt).concat())
            .collect()
    }

    /// Counts the users of this node that have other permissions on the other node, or could not log in there. A
    /// missing password counts only if it is the last one or `is_in_use`, so that it can be changed node by node.
    pub fn count_lacking(
        &self,
        theirs: &[u8],
        salt: &[u8],
        is_in_use: impl Fn(&User, PasswordHash) -> bool,
    ) -> usize {
        let theirs = BTreeSet::from_iter(theirs.chunks(DIGEST_LEN));
        let is_lacking = |user: &&Arc<User>| {
            let own = digests(user, salt);
            let is_missing = |digest: &Vec<u8>| !theirs.contains(digest.as_slice());
            let mut logins = own.iter().zip(user.passwords());
            own.iter().map(is_missing).min() == Some(true)
                || logins.any(|(digest, &password)| is_missing(digest) && is_in_use(user, password))
        };
        self.users().filter(is_lacking).count()
    }
}
