//! One set of rules: a command is allowed by it whole or not at all.

use almandine_protocol::quoting;

use super::Defaults;
use super::channels::Channels;
use super::commands::Commands;
use super::databases::Databases;
use super::keys::Keys;

/// See the module.
#[derive(Debug, Clone)]
pub struct Selector {
    pub(super) commands: Commands,
    pub(super) keys: Keys,
    pub(super) channels: Channels,
    pub(super) databases: Databases,
}

/// Who reads the rules of a user or a role.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Reader {
    /// People, by ACL LIST.
    People,
    /// A server, from a file: what stands in parentheses is read twice there.
    File,
}

impl Selector {
    /// Allows nothing but perhaps channels, in any database.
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

    /// Whether nothing is forbidden.
    pub(super) fn allows_all(&self) -> bool {
        self.keys.are_all
            && self.channels.are_all
            && self.databases == Databases::All
            && self.commands.allows_all()
    }

    /// `+@all -get`
    pub fn commands(&self) -> String {
        self.commands.describe()
    }

    /// `~a* %R~b`
    pub fn keys(&self) -> Vec<u8> {
        self.keys.rules().join(&b' ')
    }

    /// `&a* &b`
    pub fn channels(&self) -> Vec<u8> {
        self.channels.rules().join(&b' ')
    }

    /// `db=0,1`; none = all.
    pub fn databases(&self) -> Option<String> {
        self.databases.list()
    }

    /// All rules in a line.
    pub(super) fn line(&self) -> Vec<u8> {
        self.words().join(&b' ')
    }

    /// The same in parentheses.
    pub(super) fn line_in_parentheses(&self, reader: Reader) -> Vec<u8> {
        let mut line = b"(".to_vec();
        for (number, word) in self.words().iter().enumerate() {
            if number > 0 {
                line.push(b' ');
            }
            match reader {
                Reader::People => line.extend_from_slice(word),
                Reader::File => quoting::write_word(&mut line, word),
            }
        }
        line.push(b')');
        line
    }

    fn words(&self) -> Vec<Vec<u8>> {
        let mut words = self.keys.rules();
        if !self.channels.are_all {
            words.push(b"resetchannels".to_vec());
        }
        words.extend(self.channels.rules());
        words.extend(self.databases.rule().map(String::into_bytes));
        let commands = self.commands.describe();
        words.extend(commands.split(' ').map(|rule| rule.as_bytes().to_vec()));
        words
    }
}
