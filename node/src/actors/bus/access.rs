//! Access control for the cluster bus. A peer must know the cluster secret or, without one, satisfy the [`Protection`] of
//! the node's password. With TLS it must also present a certificate. If none of these is configured, protected mode admits only peers on the same host.

use std::net::{IpAddr, UdpSocket};
use std::sync::Arc;
use std::time::{Duration, Instant};

use actix::{Context, Handler};
use almandine_acl::Protection;
use almandine_catalog::params::Params;
use almandine_cluster::id;
use almandine_engine::cluster::errors::BUS_PROTECTED;
use tracing::warn;

use super::BusActor;
use super::codec::NodeId;
use super::link::Close;
use super::messages::SetAccess;

/// The value of `cluster-secret-accepted` that admits peers without a secret.
const NO_SECRET: &[u8] = b"*";

/// Minimum interval between [`BUS_PROTECTED`] warnings.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// The rules for authenticating peers.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Access {
    /// The cluster secret. If it is empty, `protection` applies, or peers need no secret.
    pub secret: Vec<u8>,
    /// A second secret that is accepted during a rotation.
    pub alternate_secret: Option<Vec<u8>>,
    /// Whether peers must use TLS.
    pub requires_tls: bool,
    /// Whether only peers on this host are admitted.
    pub is_protected: bool,
    /// What peers must prove, if the node has a password and no cluster secret.
    pub protection: Option<Arc<Protection>>,
}

/// The credentials that a peer has presented.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PeerAuth {
    /// The secret that the peer authenticated with.
    pub secret: Vec<u8>,
    /// Whether the peer used TLS with a certificate.
    pub uses_tls: bool,
}

impl Access {
    /// Builds the rules from the parameters. Protected mode does not apply if the node `has_remote_peers`: it was
    /// allowed to join them earlier and must not be cut off.
    pub fn from_params(params: &Params, has_remote_peers: bool) -> Self {
        let secret = &params.cluster_secret;
        let alternate_secret = params.cluster_secret_accepted.as_bytes();
        let is_configured = !secret.is_empty() || secret.is_explicit() || params.tls_cluster;
        Access {
            secret: secret.as_bytes().to_vec(),
            alternate_secret: match alternate_secret {
                b"" => None,
                NO_SECRET => Some(Vec::new()),
                alternate_secret => Some(alternate_secret.to_vec()),
            },
            requires_tls: params.tls_cluster,
            is_protected: params.protected_mode && !is_configured && !has_remote_peers,
            protection: None,
        }
    }

    /// Returns the secrets that `peer` may use unless both nodes have a password, this node's own first.
    pub(super) fn secrets(&self, peer: NodeId, ip: IpAddr) -> Vec<Vec<u8>> {
        let accepts_own = self.protection.is_none() || self.exempts(peer, ip);
        let own = accepts_own.then_some(&self.secret);
        own.into_iter()
            .chain(&self.alternate_secret)
            .cloned()
            .collect()
    }

    /// Returns the secrets that `peer` may use if both nodes have a password.
    pub(super) fn derived_secrets(&self, peer: NodeId, ip: IpAddr) -> Vec<Vec<u8>> {
        let secrets = self
            .protection
            .iter()
            .flat_map(|it| it.secrets_for(id::NodeId::new(peer)));
        let empty = self.exempts(peer, ip).then(Vec::new);
        secrets.map(Vec::from).chain(empty).collect()
    }

    fn exempts(&self, peer: NodeId, ip: IpAddr) -> bool {
        let is_listed = |it: &Arc<Protection>| it.exempt.contains(&id::NodeId::new(peer));
        self.protection.as_ref().is_some_and(is_listed) && !self.is_remote_and_protected(ip)
    }

    /// Returns whether `peer`, which has authenticated with these credentials, may stay connected.
    pub(super) fn admits(&self, peer: NodeId, auth: &PeerAuth) -> bool {
        let peer = id::NodeId::new(peer);
        let is_own = match &self.protection {
            // A member may learn of a new password or key only over this link.
            Some(protection) => {
                protection.members.contains(&peer)
                    || protection.secrets_for(peer).any(|it| *it == *auth.secret)
            }
            None => self.secret.is_empty() || self.secret == auth.secret,
        };
        let alternate = self.alternate_secret.as_ref();
        let is_alternate = alternate.is_some_and(|it| it.is_empty() || *it == auth.secret);
        (is_own || is_alternate) && (auth.uses_tls || !self.requires_tls)
    }

    /// Returns whether protected mode rejects this address, whatever the peer could prove.
    pub fn rejects_ip(&self, ip: IpAddr) -> bool {
        self.protection.is_none() && self.is_remote_and_protected(ip)
    }

    fn is_remote_and_protected(&self, ip: IpAddr) -> bool {
        self.is_protected && !is_local(ip)
    }
}

/// Returns whether the address belongs to this host.
pub fn is_local(ip: IpAddr) -> bool {
    let ip = ip.to_canonical();
    ip.is_loopback() || UdpSocket::bind((ip, 0)).is_ok()
}

impl BusActor {
    /// Logs the protected mode warning. Rate-limited, because any host can trigger it.
    pub(super) fn warn_protected_mode(&mut self) {
        if self
            .protected_warned_at
            .is_none_or(|warned_at| warned_at.elapsed() > WARNING_INTERVAL)
        {
            self.protected_warned_at = Some(Instant::now());
            warn!("{BUS_PROTECTED}");
        }
    }
}

impl Handler<SetAccess> for BusActor {
    type Result = ();

    /// Closes the links whose credentials are no longer valid, so that those peers must authenticate again.
    fn handle(&mut self, SetAccess(access): SetAccess, _: &mut Context<Self>) {
        for link in self.links.values() {
            if link
                .up
                .is_some_and(|(peer, _)| !access.admits(peer, &link.auth))
            {
                link.actor.do_send(Close);
            }
        }
        *self.shared.access.lock() = Arc::new(access);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn protected_mode_rejects_remote_peers_without_secret() {
        let with = |pairs: &[(&str, &str)]| {
            let mut params = Params::default();
            for (name, value) in pairs {
                params.set(name, &[value.as_bytes()]).unwrap();
            }
            params
        };
        let is_protected =
            |pairs: &[(&str, &str)]| Access::from_params(&with(pairs), false).is_protected;
        assert!(is_protected(&[]));
        assert!(!Access::from_params(&with(&[]), true).is_protected);
        assert!(!is_protected(&[("cluster-secret", "x")]));
        assert!(
            !is_protected(&[("cluster-secret", "")]),
            "an explicitly empty secret disables protected mode"
        );
        assert!(!is_protected(&[("protected-mode", "no")]));
        assert!(!is_protected(&[("tls-cluster", "yes")]));
        let access = Access::from_params(&with(&[]), false);
        assert!(!access.rejects_ip([127, 0, 0, 1].into()));
        // A reserved address that no host has.
        assert!(access.rejects_ip([240, 0, 0, 1].into()));
    }

    #[test]
    fn accepts_alternate_secret() {
        let secrets = |alternate_secret: &str| {
            let mut params = Params::default();
            params.set("cluster-secret", &[b"new"]).unwrap();
            params
                .set("cluster-secret-accepted", &[alternate_secret.as_bytes()])
                .unwrap();
            let access = Access::from_params(&params, false);
            access.secrets([1; 20], [127, 0, 0, 1].into())
        };
        assert_eq!(secrets(""), [b"new".to_vec()]);
        assert_eq!(secrets("old"), [b"new".to_vec(), b"old".to_vec()]);
        assert_eq!(secrets("*"), [b"new".to_vec(), Vec::new()]);
    }
}
