//! Identifies the console's user to the node that owns the data, which checks the user against its own ACL.
//!
//! Neither the password nor its stored hash crosses the bus. The owner sends a random challenge on each connection, and
//! the serving node replies with a digest of the challenge and the hash, which is worthless on any other connection.

use std::io;
use std::net::IpAddr;
use std::sync::Arc;

use almandine_acl::{AclSnapshot, DEFAULT_USER, User};
use almandine_catalog::params::{Params, PasswordHash};
use serde::{Deserialize, Serialize};

use crate::access::{may_monitor, parse_basic_auth};

/// The user of an HTTP request.
#[derive(Clone)]
pub struct Viewer {
    name: Vec<u8>,
    password: PasswordHash,
    is_local: bool,
}

/// A random text that is valid for one connection.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Challenge(String);

/// A viewer's response to a [`Challenge`].
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Credentials {
    name: Vec<u8>,
    proof: String,
    /// Whether the browser is on the host of the serving node.
    is_local: bool,
}

impl Challenge {
    /// # Errors
    /// Fails if the system has no random numbers.
    pub fn random() -> io::Result<Challenge> {
        let mut bytes = [0; 16];
        getrandom::fill(&mut bytes).map_err(io::Error::other)?;
        Ok(Challenge(format!("{:032x}", u128::from_le_bytes(bytes))))
    }

    fn proof(&self, password: &PasswordHash) -> PasswordHash {
        PasswordHash::of(format!("console viewer {} {password}", self.0).as_bytes())
    }
}

impl Viewer {
    /// `authorization` is the request's Authorization header. Without one, the viewer is the default user.
    pub fn new(authorization: Option<&[u8]>, peer: IpAddr) -> Viewer {
        let (name, password) = authorization.and_then(parse_basic_auth).unwrap_or_default();
        Viewer {
            name: match name.is_empty() {
                true => DEFAULT_USER.to_vec(),
                false => name,
            },
            password: PasswordHash::of(&password),
            is_local: peer.to_canonical().is_loopback(),
        }
    }

    pub fn credentials(&self, challenge: &Challenge) -> Credentials {
        Credentials {
            name: self.name.clone(),
            proof: challenge.proof(&self.password).to_string(),
            is_local: self.is_local,
        }
    }

    /// Like [`Credentials::authorize`], on the serving node.
    pub fn authorize(&self, params: &Params, acl: &AclSnapshot) -> Option<Arc<User>> {
        let challenge = Challenge::default();
        self.credentials(&challenge)
            .authorize(&challenge, params, acl)
    }
}

impl Credentials {
    /// Returns the viewer's user on this node, if it may run INFO. As on the data port, a viewer that
    /// fails to authenticate is the default user if that has no password.
    pub fn authorize(
        &self,
        challenge: &Challenge,
        params: &Params,
        acl: &AclSnapshot,
    ) -> Option<Arc<User>> {
        if acl.allows_anonymous() && params.protected_mode && !self.is_local {
            return None;
        }
        let given = PasswordHash::from_hex(self.proof.as_bytes())?;
        let is_proven = |it: &PasswordHash| challenge.proof(it).constant_time_eq(&given);
        let named = acl.user(&self.name).filter(|user| {
            user.is_enabled && (user.is_nopass || user.passwords().iter().any(is_proven))
        });
        let anonymous = || acl.user(DEFAULT_USER).filter(|_| acl.allows_anonymous());
        let user = named.or_else(anonymous)?;
        may_monitor(user).then(|| user.clone())
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use base64::Engine;
    use base64::engine::general_purpose::STANDARD;

    use super::*;
    use almandine_acl::Defaults;
    use almandine_engine::commands::table;

    fn viewer(login: &str) -> Viewer {
        let header = format!("Basic {}", STANDARD.encode(login));
        Viewer::new(Some(header.as_bytes()), Ipv4Addr::LOCALHOST.into())
    }

    fn acl(users: &[(&str, &str)]) -> AclSnapshot {
        let params = Params::default();
        let mut acl = AclSnapshot::new(&params, table::index());
        for (name, rules) in users {
            let defaults = Defaults::from_params(&params, table::index());
            acl.set_user(
                name.as_bytes(),
                rules.split(' ').map(str::as_bytes),
                defaults,
            )
            .expect("the rules are valid");
        }
        acl
    }

    #[test]
    fn viewer_needs_the_password_and_the_permissions_of_the_owner() {
        let acl = acl(&[
            ("default", ">root"),
            ("ops", "on >old >new +info"),
            ("app", "on >p ~* +@read"),
            ("former", "off >p +@all"),
        ]);
        let is_admitted = |login| viewer(login).authorize(&Params::default(), &acl).is_some();
        for login in [":root", "ops:old", "ops:new"] {
            assert!(is_admitted(login), "{login}");
        }
        for login in [":", "ops:root", "app:p", "former:p", "unknown:root"] {
            assert!(!is_admitted(login), "{login}");
        }
    }

    #[test]
    fn credentials_hide_the_password_and_fit_one_challenge() {
        let (acl, params) = (acl(&[("default", ">secret")]), Params::default());
        let [first, second] = [(); 2].map(|()| Challenge::random().unwrap());
        let credentials = viewer(":secret").credentials(&first);
        assert!(credentials.authorize(&first, &params, &acl).is_some());
        assert!(credentials.authorize(&second, &params, &acl).is_none());
        let sent = serde_json::to_string(&credentials).unwrap();
        assert!(!sent.contains("secret"));
        assert!(!sent.contains(&PasswordHash::of(b"secret").to_string()));
    }

    #[test]
    fn anonymous_viewer_is_subject_to_protected_mode_and_the_default_user() {
        let from =
            |ip: Ipv4Addr, acl| Viewer::new(None, ip.into()).authorize(&Params::default(), acl);
        let (open, locked) = (acl(&[]), acl(&[("default", "-info")]));
        assert!(from(Ipv4Addr::LOCALHOST, &open).is_some());
        assert!(from(Ipv4Addr::new(192, 0, 2, 1), &open).is_none());
        assert!(from(Ipv4Addr::LOCALHOST, &locked).is_none());
    }
}
