//! Which parameters have been set, for the defaults that depend on other parameters.

use crate::params::Params;

/// The parameters that a file, the environment, a flag, CONFIG SET or a cluster-wide setting has set.
#[derive(Debug, Clone, Default)]
pub struct Explicit(Vec<&'static str>);

/// Parameters are equal if their values are, wherever those come from.
impl PartialEq for Explicit {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Explicit {
    pub fn contains(&self, name: &str) -> bool {
        self.0.contains(&name)
    }

    pub(super) fn insert(&mut self, name: &'static str) {
        if !self.contains(name) {
            self.0.push(name);
        }
    }
}

impl Params {
    /// Whether `ack-mode` has been set. A default yields to the mode that the deployment has stored.
    pub fn has_explicit_ack_mode(&self) -> bool {
        self.explicit.contains("ack-mode")
    }

    /// Whether `appendonly` has been set.
    pub fn has_explicit_aof(&self) -> bool {
        self.explicit.contains("appendonly")
    }

    /// Sets `appendonly`, so that no default replaces the value.
    pub fn choose_aof(&mut self, is_on: bool) {
        self.appendonly = is_on;
        self.explicit.insert("appendonly");
    }
}
