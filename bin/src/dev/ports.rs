//! The ports that `almandine dev` listens on.

use std::io::ErrorKind;
use std::net::{Ipv4Addr, TcpListener};
use std::ops::Range;

use almandine_catalog::params::BUS_OFFSET;

use super::flags::PORT_MAX;

#[derive(Debug, Clone, Copy)]
pub(super) struct Ports {
    pub(super) first: u16,
    pub(super) node_count: u16,
}

impl Ports {
    /// Returns the client ports.
    pub(super) fn nodes(self) -> Range<u16> {
        self.first..self.first + self.node_count
    }

    /// Returns the HTTP port of the node with this client port.
    pub(super) fn http(self, port: u16) -> u16 {
        port + self.node_count
    }

    /// Returns the client port of the witness, which is the entry node for applications.
    pub(super) fn witness(self) -> u16 {
        self.first + 2 * self.node_count
    }

    /// Returns the port of the witness's endpoint.
    pub(super) fn endpoint(self) -> u16 {
        self.witness() + 1
    }

    /// Fails with the ports that are in use, and suggests a free range.
    pub(super) fn ensure_free(self) -> Result<(), String> {
        let taken: Vec<String> = self.taken().map(|port| port.to_string()).collect();
        let subject = match &taken[..] {
            [] => return Ok(()),
            [port] => format!("Port {port} is"),
            ports => format!("Ports {} are", ports.join(", ")),
        };
        let mut candidates = (self.first..=PORT_MAX).step_by(10);
        let free = candidates.find(|&first| Ports { first, ..self }.taken().next().is_none());
        let flag = free.map_or("another --port".to_owned(), |port| format!("--port {port}"));
        Err(format!(
            "{subject} in use, perhaps by another `almandine dev`. Stop that process, or use {flag}"
        ))
    }

    fn taken(self) -> impl Iterator<Item = u16> {
        let members = self.nodes().chain([self.witness()]);
        let bus = members.map(|port| port + BUS_OFFSET);
        (self.first..=self.endpoint()).chain(bus).filter(|&port| {
            let bound = TcpListener::bind((Ipv4Addr::LOCALHOST, port));
            bound.is_err_and(|error| error.kind() == ErrorKind::AddrInUse)
        })
    }
}
