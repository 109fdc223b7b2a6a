//! The address of a node.

use std::fmt;
use std::str::FromStr;

use anyhow::{Context, Error, Result};

pub(super) const DEFAULT_HOST: &str = "127.0.0.1";
pub(super) const DEFAULT_PORT: u16 = 6379;

/// A host name or IP address, and a port.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) struct Address {
    pub(crate) host: String,
    pub(crate) port: u16,
}

impl Address {
    /// Parses an address in a reply from `sender`. An empty host stands for the sender's own.
    pub(crate) fn announced(text: &str, sender: &Address) -> Result<Address> {
        Address::parse(text, &sender.host, DEFAULT_PORT)
    }

    pub(super) fn parse(text: &str, default_host: &str, default_port: u16) -> Result<Address> {
        let (host, port) = match text.rsplit_once(':') {
            Some((host, port)) if !text.ends_with(']') => (host, Some(port)),
            None if text.bytes().all(|byte| byte.is_ascii_digit()) => ("", Some(text)),
            _ => (text, None),
        };
        let port = port
            .map_or(Some(default_port), |port| port.parse().ok())
            .with_context(|| format!("invalid port in '{text}'"))?;
        let host = match host.trim_matches(['[', ']']) {
            "" | "?" => default_host,
            host => host,
        };
        Ok(Address {
            host: host.to_owned(),
            port,
        })
    }
}

impl Default for Address {
    fn default() -> Address {
        Address {
            host: DEFAULT_HOST.to_owned(),
            port: DEFAULT_PORT,
        }
    }
}

/// Accepts `host:port`, a host, or a local port.
impl FromStr for Address {
    type Err = Error;

    fn from_str(text: &str) -> Result<Address> {
        Address::parse(text, DEFAULT_HOST, DEFAULT_PORT)
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.host.contains(':') {
            true => write!(f, "[{}]:{}", self.host, self.port),
            false => write!(f, "{}:{}", self.host, self.port),
        }
    }
}

impl serde::Serialize for Address {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fills_in_the_missing_host_or_port() {
        for (given, expected) in [
            ("7001", "127.0.0.1:7001"),
            (":7001", "127.0.0.1:7001"),
            ("db", "db:6379"),
            ("[::1]", "[::1]:6379"),
            ("[::1]:1", "[::1]:1"),
            ("fe80::1:7001", "[fe80::1]:7001"),
        ] {
            assert_eq!(given.parse::<Address>().expect(given).to_string(), expected);
        }
        for given in ["", "db:", "db:x", "70000"] {
            assert!(given.parse::<Address>().is_err(), "{given}");
        }
    }
}
