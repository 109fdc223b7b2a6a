//! A node whose only data port is `tls-port` uses TLS on every other link too, unless a parameter is set explicitly.

use crate::params::Params;

impl Params {
    /// Whether `tls-port` is the only data port.
    pub fn is_tls_only(&self) -> bool {
        self.port == 0 && self.tls_port != 0
    }

    fn tls_switches(&mut self) -> [(&'static str, &mut bool); 5] {
        [
            ("tls-cluster", &mut self.tls_cluster),
            ("tls-replication", &mut self.tls_replication),
            ("standby-tls", &mut self.standby_tls),
            ("sentinel-tls-only", &mut self.sentinel_tls_only),
            ("http-tls", &mut self.http_tls),
        ]
    }

    /// Updates the switches that have not been set, after the parameter `name` has been.
    pub(super) fn derive_tls(&mut self, name: &str) {
        if name == "port" || name == "tls-port" {
            self.set_implied_tls(self.is_tls_only());
        }
    }

    pub(super) fn set_implied_tls(&mut self, is_on: bool) {
        let explicit = self.explicit.clone();
        for (name, value) in self.tls_switches() {
            if !explicit.contains(name) {
                *value = is_on;
            }
        }
    }

    /// Whether the node cannot work without the credentials for `tls-cluster`. A standalone node on which the value is
    /// implied needs them only for MIGRATE, which fails without them.
    pub fn needs_tls_cluster(&self) -> bool {
        self.tls_cluster && (self.runs_raft() || self.explicit.contains("tls-cluster"))
    }

    /// The same for `tls-replication`.
    pub fn needs_tls_replication(&self) -> bool {
        self.tls_replication
            && (self.replicaof.is_some() || self.explicit.contains("tls-replication"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::params::rewrite::{Accounts, RewriteScope, rewritten};

    fn with(settings: &str) -> Params {
        let mut params = Params::default();
        for (name, value) in settings.split(',').filter_map(|it| it.split_once(' ')) {
            params.set(name, &[value.as_bytes()]).unwrap();
        }
        params
    }

    fn turned_off(settings: &str) -> Vec<&'static str> {
        let mut params = with(settings);
        let off = params.tls_switches().into_iter().filter(|it| !*it.1);
        off.map(|it| it.0).collect()
    }

    #[test]
    fn every_link_uses_tls_while_the_only_data_port_does() {
        for settings in ["port 0,tls-port 1", "tls-port 1,port 0"] {
            assert_eq!(turned_off(settings), [""; 0], "{settings}");
        }
        for settings in ["tls-port 1", "port 0", "port 0,tls-port 1,port 2"] {
            assert_eq!(turned_off(settings).len(), 5, "{settings}");
        }
    }

    #[test]
    fn an_explicit_value_holds_in_any_order() {
        for settings in [
            "http-tls no,port 0,tls-port 1",
            "port 0,tls-port 1,http-tls no",
        ] {
            assert_eq!(turned_off(settings), ["http-tls"], "{settings}");
        }
        assert!(with("tls-cluster yes,port 0,tls-port 1,port 2").tls_cluster);
    }

    #[test]
    fn a_rewrite_keeps_an_explicit_no_and_omits_implied_values() {
        let params = with("port 0,tls-port 1,tls-replication no");
        let text = rewritten(b"", &params, &Accounts::NONE, RewriteScope::Changed);
        let text = String::from_utf8(text).unwrap();
        let lines = Vec::from_iter(text.lines().filter(|it| it.contains("tls")));
        assert_eq!(lines, ["tls-port 1", "tls-replication no"]);
    }
}
