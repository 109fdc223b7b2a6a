//! Who may speak on the bus: whoever knows the secret, over TLS whoever has a certificate too. While there is neither, protected
//! mode lets only nodes of this machine in.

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

/// Stands for "whoever reaches the bus" in `cluster-secret-accepted`.
const ANYBODY: &[u8] = b"*";

/// How often [`BUS_PROTECTED`] is logged.
const ADVICE_PAUSE: Duration = Duration::from_secs(60);

/// See the module.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Access {
    /// What all nodes of the cluster know, and nobody else; empty = everybody may be one.
    pub secret: Vec<u8>,
    /// What some of them may still know, or know already, in its place.
    pub also: Option<Vec<u8>>,
    /// Only nodes that speak TLS.
    pub by_tls: bool,
    /// Only nodes of this machine.
    pub is_protected: bool,
}

/// What a node has shown.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Proof {
    /// That it knows this secret.
    pub secret: Vec<u8>,
    /// That it speaks TLS, with a certificate.
    pub by_tls: bool,
}

impl Access {
    /// What the parameters say. A node that `knows_others` on other machines was let run so, and must not lose them.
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

    /// The secrets that open the bus; the first is our own.
    pub(super) fn secrets(&self) -> impl Iterator<Item = &Vec<u8>> {
        std::iter::once(&self.secret).chain(&self.also)
    }

    /// Whether a node that has shown this may stay.
    pub(super) fn admits(&self, proof: &Proof) -> bool {
        let is_known = self.secrets().any(|secret| *secret == proof.secret);
        is_known && (proof.by_tls || !self.by_tls)
    }

    /// Whether a node at this address is kept out.
    pub fn keeps_out(&self, ip: IpAddr) -> bool {
        self.is_protected && !is_here(ip)
    }
}

/// Whether the address is one of this machine.
pub fn is_here(ip: IpAddr) -> bool {
    let ip = ip.to_canonical();
    ip.is_loopback() || UdpSocket::bind((ip, 0)).is_ok()
}

impl BusActor {
    /// Strangers decide how often it is asked for.
    pub(super) fn tell_how_to_get_in(&mut self) {
        if self.told.is_none_or(|told| told.elapsed() > ADVICE_PAUSE) {
            self.told = Some(Instant::now());
            warn!("{BUS_PROTECTED}");
        }
    }
}

impl Handler<Admit> for BusActor {
    type Result = ();

    /// Whoever has come in by what does not count any more comes again, or does not.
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
        // Reserved: no machine has it.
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
