//! How members of a cluster or group log in to each other's data ports, and compare their users.
//!
//! A member proves what it proves on the bus, so replication does not depend on passwords that an operator may
//! change. The login allows only the commands of a replication link.

use std::collections::BTreeMap;
use std::sync::Arc;

use almandine_catalog::CommandIndex;
use almandine_catalog::params::{Params, PasswordHash};
use almandine_cluster::id::NodeId;
use almandine_health::UserLogins;
use hmac::{Hmac, KeyInit, Mac};
use sha2::Sha256;

use super::{AclSnapshot, Defaults, Protection, User};

/// The name of a member in CLIENT LIST and ACL LOG. No ACL rule applies to it.
pub const MEMBER_USER: &[u8] = b"(member)";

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
pub fn is_valid(
    params: &Params,
    protection: Option<&Protection>,
    myself: NodeId,
    challenge: &[u8],
    proof: &[u8],
) -> bool {
    let derived = protection.into_iter().flat_map(Protection::secrets);
    let configured = [params.cluster_secret.as_bytes(), accepted_secret(params)];
    let secrets = derived.map(|it| it.as_slice()).chain(configured);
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

impl AclSnapshot {
    /// Returns the logins of the enabled users, for a comparison with those of another node that uses the same `salt`.
    pub fn logins(
        &self,
        salt: &[u8],
        is_in_use: impl Fn(&User, PasswordHash) -> bool,
    ) -> Vec<UserLogins> {
        let digest = |line: &[u8]| {
            let mac = keyed(salt, &[line]).finalize().into_bytes();
            u64::from_be_bytes(std::array::from_fn(|at| mac[at]))
        };
        let describe = |user: &Arc<User>| {
            let lines = user.login_lines();
            let mut passwords = user.passwords().iter();
            let logins = lines.iter().map(|line| {
                let password = passwords.next();
                (
                    digest(line),
                    password.is_some_and(|&it| is_in_use(user, it)),
                )
            });
            (!lines.is_empty()).then(|| UserLogins {
                name: user.name.escape_ascii().to_string(),
                logins: logins.collect(),
            })
        };
        self.users().filter_map(describe).collect()
    }
}
