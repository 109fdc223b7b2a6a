//! Access control for the cluster bus. A peer must know the cluster secret and, with TLS, present a certificate. If
//! neither is configured, protected mode admits only peers on the same host.

use std::net::{IpAddr, UdpSocket};
use std::sync::{Arc, PoisonError};
use std::time::{Duration, Instant};

use actix::{Context, Handler};
use almandine_catalog::params::Params;
use almandine_engine::cluster::errors::BUS_PROTECTED;
use tracing::warn;

use super::BusActor;
use super::link::Close;
use super::messages::Admit;

/// The value of `cluster-secret-accepted` that admits peers without a secret.
const ANYBODY: &[u8] = b"*";

/// Minimum interval between [`BUS_PROTECTED`] warnings.
const ADVICE_PAUSE: Duration = Duration::from_secs(60);

/// The rules for authenticating peers.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Access {
    /// The cluster secret. If it is empty, peers need no secret.
    pub secret: Vec<u8>,
    /// A second secret that is accepted during a rotation.
    pub also: Option<Vec<u8>>,
    /// Whether peers must use TLS.
    pub by_tls: bool,
    /// Whether only peers on this host are admitted.
    pub is_protected: bool,
}

/// The credentials that a peer has presented.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Proof {
    /// The secret that the peer authenticated with.
    pub secret: Vec<u8>,
    /// Whether the peer used TLS with a certificate.
    pub by_tls: bool,
}

impl Access {
    /// Builds the rules from the parameters. Protected mode does not apply if the node `has_remote_peers`: it was
    /// allowed to join them earlier and must not be cut off.
    pub fn of(params: &Params, knows_others: bool) -> Self {
        let secret = &params.cluster_secret;
        let also = params.cluster_secret_accepted.as_bytes();
        let is_decided = !secret.is_empty() || secret.is_said() || params.tls_cluster;
        Access {
            secret: secret.as_bytes().to_vec(),
            also: match also {
                b"" => None,
                ANYBODY => Some(Vec::new()),
                also => Some(also.to_vec()),
            },
            by_tls: params.tls_cluster,
            is_protected: params.protected_mode && !is_decided && !knows_others,
        }
    }

    /// Returns the accepted secrets, this node's own first.
    pub(super) fn secrets(&self) -> impl Iterator<Item = &Vec<u8>> {
        std::iter::once(&self.secret).chain(&self.also)
    }

    /// Returns whether a peer with these credentials may be connected.
    pub(super) fn admits(&self, proof: &Proof) -> bool {
        let is_known = self.secrets().any(|secret| *secret == proof.secret);
        is_known && (proof.by_tls || !self.by_tls)
    }

    /// Returns whether protected mode rejects this address.
    pub fn keeps_out(&self, ip: IpAddr) -> bool {
        self.is_protected && !is_here(ip)
    }
}

/// Returns whether the address belongs to this host.
pub fn is_here(ip: IpAddr) -> bool {
    let ip = ip.to_canonical();
    ip.is_loopback() || UdpSocket::bind((ip, 0)).is_ok()
}

impl BusActor {
    /// Logs the protected mode warning. Rate-limited, because any host can trigger it.
    pub(super) fn tell_how_to_get_in(&mut self) {
        if self.told.is_none_or(|told| told.elapsed() > ADVICE_PAUSE) {
            self.told = Some(Instant::now());
            warn!("{BUS_PROTECTED}");
        }
    }
}

impl Handler<Admit> for BusActor {
    type Result = ();

    /// Closes the links whose credentials are no longer valid, so that those peers must authenticate again.
    fn handle(&mut self, Admit(access): Admit, _: &mut Context<Self>) {
        for link in self.links.values() {
            if link.up.is_some() && !access.admits(&link.proof) {
                link.actor.do_send(Close);
            }
        }
        *(self.shared.access.lock()).unwrap_or_else(PoisonError::into_inner) = Arc::new(access);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn without_a_secret_protected_mode_keeps_strangers_out() {
        let with = |pairs: &[(&str, &str)]| {
            let mut params = Params::default();
            for (name, value) in pairs {
                params.set(name, &[value.as_bytes()]).unwrap();
            }
            params
        };
        let is_protected = |pairs: &[(&str, &str)]| Access::of(&with(pairs), false).is_protected;
        assert!(is_protected(&[]));
        assert!(!Access::of(&with(&[]), true).is_protected);
        assert!(!is_protected(&[("cluster-secret", "x")]));
        assert!(!is_protected(&[("cluster-secret", "")]), "it is said");
        assert!(!is_protected(&[("protected-mode", "no")]));
        assert!(!is_protected(&[("tls-cluster", "yes")]));
        let access = Access::of(&with(&[]), false);
        assert!(!access.keeps_out([127, 0, 0, 1].into()));
        // A reserved address that no host has.
        assert!(access.keeps_out([240, 0, 0, 1].into()));
    }

    #[test]
    fn a_second_secret_opens_the_bus_too() {
        let secrets = |also: &str| {
            let mut params = Params::default();
            params.set("cluster-secret", &[b"new"]).unwrap();
            params
                .set("cluster-secret-accepted", &[also.as_bytes()])
                .unwrap();
            let access = Access::of(&params, false);
            access.secrets().cloned().collect::<Vec<_>>()
        };
        assert_eq!(secrets(""), [b"new".to_vec()]);
        assert_eq!(secrets("old"), [b"new".to_vec(), b"old".to_vec()]);
        assert_eq!(secrets("*"), [b"new".to_vec(), Vec::new()]);
    }
}
