//! ACL selectors. A request is allowed only if a single selector allows all of it.

use std::sync::Arc;

use almandine_protocol::quoting;

use super::Defaults;
use super::channels::Channels;
use super::commands::Commands;
use super::databases::Databases;
use super::keys::Keys;

#[derive(Debug, Clone)]
pub struct Selector {
    pub(super) commands: Commands,
    pub(super) keys: Keys,
    pub(super) channels: Channels,
    pub(super) databases: Databases,
}

/// Output format for the rules of a user or role.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RuleFormat {
    /// For ACL LIST.
    Display,
    /// For a file. Words in parentheses are quoted, because loading splits and unquotes that text separately.
    File,
}

impl Selector {
    /// Creates a selector with no commands, no keys, the default channels and all databases.
    pub(super) fn new(defaults: Defaults) -> Self {
        let mut channels = Channels::default();
        channels.reset(defaults.all_channels);
        Selector {
            commands: Commands::none(defaults.commands),
            keys: Keys::default(),
            channels,
            databases: Databases::All,
        }
    }

    pub(super) fn allows_all(&self) -> bool {
        self.keys.all_allowed
            && self.channels.all_allowed
            && self.databases == Databases::All
            && self.commands.allows_all()
    }

    /// Returns `selectors` without the rules that name a command that we lack. They have no effect, so they must
    /// not make two definitions differ.
    pub(super) fn normalised(selectors: &[Arc<Selector>]) -> Vec<Arc<Selector>> {
        let strip = |selector: &Arc<Selector>| {
            let mut selector = Selector::clone(selector);
            selector.commands.drop_absent();
            Arc::new(selector)
        };
        selectors.iter().map(strip).collect()
    }

    /// Returns the command rules, such as `+@all -get`.
    pub fn commands(&self) -> String {
        self.commands.describe()
    }

    /// Returns the key rules, such as `~a* %R~b`.
    pub fn keys(&self) -> Vec<u8> {
        self.keys.rules().join(&b' ')
    }

    /// Returns the channel rules, such as `&a* &b`.
    pub fn channels(&self) -> Vec<u8> {
        self.channels.rules().join(&b' ')
    }

    /// Returns the database rule, such as `db=0,1`, or `None` if all databases are allowed.
    pub fn databases(&self) -> Option<String> {
        self.databases.list()
    }

    /// Returns all rules on one line.
    pub(super) fn line(&self) -> Vec<u8> {
        self.words().join(&b' ')
    }

    /// Returns all rules on one line, in parentheses.
    pub(super) fn line_in_parentheses(&self, format: RuleFormat) -> Vec<u8> {
        let mut line = b"(".to_vec();
        for (index, word) in self.words().iter().enumerate() {
            if index > 0 {
                line.push(b' ');
            }
            match format {
                RuleFormat::Display => line.extend_from_slice(word),
                RuleFormat::File => quoting::write_word(&mut line, word),
            }
        }
        line.push(b')');
        line
    }

    fn words(&self) -> Vec<Vec<u8>> {
        let mut words = self.keys.rules();
        if !self.channels.all_allowed {
            words.push(b"resetchannels".to_vec());
        }
        words.extend(self.channels.rules());
        words.extend(self.databases.rule().map(String::into_bytes));
        let commands = self.commands.describe();
        words.extend(commands.split(' ').map(|rule| rule.as_bytes().to_vec()));
        words
    }
}
