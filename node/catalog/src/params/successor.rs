//! How each parameter matters for a node that takes a primary's place.

use crate::params::{Param, Params};

/// What a successor's value must be, compared with its primary's.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Successor {
    /// Any value will do.
    Free,
    /// A rehearsal checks the effect instead of the value: that the data fits, that users can log in, or that links open.
    Rehearsed,
    Equal,
    AtLeast,
    /// Like `AtLeast`, but 0 means no limit.
    Limit,
    /// The feature must be on if it is on at the primary.
    Enabled,
    /// A list that must have each word of the primary's.
    Includes,
    /// The keywords, weakest first. The successor's must be at least as strong.
    Ranked(&'static [&'static str]),
}

impl Param {
    /// Returns the value as it is compared with a successor's.
    pub fn successor_text(&self, params: &Params) -> String {
        if self.name == "valkey-version" {
            // Clients see the reported version, whether it comes from the parameter or from the program's name.
            return params.valkey_version.reported().unwrap_or_default();
        }
        String::from_utf8_lossy(&self.get(params)).into_owned()
    }

    /// Returns the numbers that must be at least as large on a successor, or none if the texts are compared. Returns
    /// `None` if the value is not compared, or does not apply with these `params`.
    pub fn successor_sizes(&self, params: &Params) -> Option<Vec<u64>> {
        let applies = match self.name {
            "databases" => !params.cluster_enabled,
            "maxmemory-policy" => params.maxmemory != 0 || !params.database_maxmemory.is_empty(),
            // A node without any endpoint is judged by whether its primary's has clients.
            "endpoint-port" | "endpoint-tls-port" => params.has_endpoint(),
            "ack-mode" => params.runs_raft(),
            "appendfsync" => params.appendonly,
            "save" => !params.appendonly,
            "tls-port" | "token-issuer" => true,
            name if name.starts_with("token-") => params.accepts_tokens(),
            name => !name.starts_with("tls-") || params.tls_port != 0,
        };
        let text = || self.successor_text(params);
        let limit = |number| if number == 0 { u64::MAX } else { number };
        Some(match self.successor {
            _ if !applies => return None,
            Successor::Free | Successor::Rehearsed => return None,
            Successor::Equal | Successor::Includes => Vec::new(),
            Successor::AtLeast => numbers(&text()),
            Successor::Limit => numbers(&text()).into_iter().map(limit).collect(),
            Successor::Enabled => vec![u64::from(!["", "0", "no"].contains(&text().as_str()))],
            Successor::Ranked(keywords) => {
                let text = text();
                let rank = keywords.iter().position(|it| *it == text);
                Vec::from_iter(rank.map(|it| it as u64))
            }
        })
    }
}

/// Returns the numbers in a value. The output limits of replicas do not concern applications.
fn numbers(text: &str) -> Vec<u64> {
    let words = Vec::from_iter(text.split(' '));
    let classes = words.chunks(4).filter(|class| class[0] != "slave");
    classes.flatten().filter_map(|it| it.parse().ok()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::params::{Support, TABLE, ValkeyVersion};

    #[test]
    fn only_working_parameters_that_are_no_secrets_are_compared() {
        let params = Params {
            tls_port: 1,
            ..Params::default()
        };
        for param in TABLE {
            let Some(sizes) = param.successor_sizes(&params) else {
                continue;
            };
            assert!(param.support == Support::Works && !param.is_secret);
            let is_text = matches!(param.successor, Successor::Equal | Successor::Includes);
            assert_eq!(sizes.is_empty(), is_text);
        }
    }

    #[test]
    fn the_reported_valkey_version_is_compared() {
        let (param, _) = Params::find(b"valkey-version").unwrap();
        let text = |valkey_version| {
            param.successor_text(&Params {
                valkey_version,
                ..Params::default()
            })
        };
        assert_eq!(text(ValkeyVersion::OfProgramName), crate::VALKEY_VERSION);
        assert_eq!(text(ValkeyVersion::Omitted), text(ValkeyVersion::Unset));
    }

    #[test]
    fn the_output_limits_of_replicas_are_not_compared() {
        let (param, _) = Params::find(b"client-output-buffer-limit").unwrap();
        assert_eq!(
            param.successor_sizes(&Params::default()).unwrap(),
            [u64::MAX, u64::MAX, u64::MAX, 32 << 20, 8 << 20, 60]
        );
    }
}
