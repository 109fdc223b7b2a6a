//! All definitions, aliases, synonyms and dictionaries, and the commands that change them.

mod encoding;

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

pub use self::encoding::Entry;
use super::vocabulary::check_size;
use super::{Definition, Field, Synonyms, WordList};
use crate::error::{Result, ensure, error, unsupported};
use crate::words::Words;

/// The limit on indexes, and those on aliases and on dictionaries.
const NAMES_MAX: usize = 4096;
const NAME_BYTES_MAX: usize = 4096;

/// The authoritative state of search.
#[derive(Debug, Clone, Default)]
pub struct Catalog {
    definitions: BTreeMap<Vec<u8>, Rc<Definition>>,
    aliases: BTreeMap<Vec<u8>, Vec<u8>>,
    /// By the name of the index.
    synonyms: BTreeMap<Vec<u8>, Rc<Synonyms>>,
    dictionaries: BTreeMap<Vec<u8>, Rc<WordList>>,
}

/// Where a command comes from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Source {
    Client,
    /// A file or a replication stream, possibly from Redis.
    Replay,
}

impl Catalog {
    pub fn is_empty(&self) -> bool {
        self.definitions.is_empty() && self.dictionaries.is_empty()
    }

    pub fn definitions(&self) -> impl ExactSizeIterator<Item = &Rc<Definition>> {
        self.definitions.values()
    }

    /// Returns the index of each alias.
    pub fn aliases(&self) -> &BTreeMap<Vec<u8>, Vec<u8>> {
        &self.aliases
    }

    /// Looks up an index or an alias.
    pub fn find(&self, name: &[u8]) -> Option<&Rc<Definition>> {
        self.definitions
            .get(name)
            .or_else(|| self.definitions.get(self.aliases.get(name)?))
    }

    pub(crate) fn definition(&self, name: &[u8]) -> Option<&Rc<Definition>> {
        self.definitions.get(name)
    }

    pub(crate) fn synonyms(&self, index: &[u8]) -> Option<&Synonyms> {
        self.synonyms.get(index).map(Rc::as_ref)
    }

    /// Returns the synonym groups of each word.
    pub fn synonym_groups(&self, index: &[u8]) -> Option<&BTreeMap<Vec<u8>, BTreeSet<Vec<u8>>>> {
        self.synonyms(index).map(Synonyms::groups_by_word)
    }

    pub(crate) fn dictionary(&self, name: &[u8]) -> Option<&Rc<WordList>> {
        self.dictionaries.get(name)
    }

    pub fn dictionary_words(&self, name: &[u8]) -> Option<&BTreeSet<Vec<u8>>> {
        self.dictionary(name).map(|list| list.words())
    }

    /// Returns the definition that a command would create or extend, if it is such a command.
    pub fn preview(&self, command: &[Vec<u8>]) -> Result<Option<Definition>> {
        let mut words = Words(command);
        let verb = words.keyword().unwrap_or_default();
        let name = words.value("the name")?;
        let exists = self.definitions.contains_key(name);
        match verb.trim_start_matches('_') {
            "FT._CREATEIFNX" if exists => Ok(None),
            "FT.CREATE" | "FT._CREATEIFNX" => {
                let definition = Definition::parse(&command[1..])?;
                ensure!(!exists, "Index already exists");
                ensure!(
                    self.definitions.len() < NAMES_MAX,
                    "The number of indexes is limited to {NAMES_MAX}"
                );
                Ok(Some(definition))
            }
            verb @ ("FT.ALTER" | "FT._ALTERIFNX") => {
                let index = self
                    .find(name)
                    .ok_or_else(|| error!("Unknown index name"))?;
                Catalog::altered(index, words, |field| {
                    verb == "FT.ALTER" || index.field(&field.name).is_none()
                })
                .map(Some)
            }
            _ => Ok(None),
        }
    }

    /// Applies a command, or changes nothing. Deleting the documents of a dropped index is left to the caller.
    pub fn apply(&mut self, command: &[Vec<u8>], source: Source) -> Result<()> {
        if let Some(definition) = self.preview(command)? {
            self.definitions
                .insert(definition.name().to_vec(), Rc::new(definition));
            return Ok(());
        }
        let mut words = Words(command);
        let verb = words.keyword().unwrap_or_default();
        let name = words.value("the name")?;
        let index = self.find(name).cloned();
        match verb.trim_start_matches('_') {
            "FT._CREATEIFNX" => Ok(()),
            "FT.SYNUPDATE" => {
                let index = index.ok_or_else(|| error!("Unknown index name"))?;
                self.add_synonyms(index.name(), words, source)
            }
            "FT.DICTADD" => self.add_words(name, words.0, source),
            "FT.DICTDEL" => {
                self.remove_words(name, words.0);
                Ok(())
            }
            "FT._DROPINDEXIFX" | "FT._DROPIFX" if index.is_none() => Ok(()),
            "FT.DROPINDEX" | "FT._DROPINDEXIFX" | "FT._DROPIFX" => {
                let index = index.ok_or_else(|| error!("Unknown Index name"))?;
                // Older versions of redis-py send an empty option.
                let _ = ["DD", "KEEPDOCS", "_FORCEKEEPDOCS", ""]
                    .iter()
                    .any(|it| words.take(it));
                words.finish()?;
                self.aliases.retain(|_, it| it != index.name());
                self.definitions.remove(index.name());
                self.synonyms.remove(index.name());
                Ok(())
            }
            "FT._ALIASADDIFNX" if self.aliases.contains_key(name) => Ok(()),
            "FT.ALIASADD" if self.aliases.contains_key(name) => Err(error!("Alias already exists")),
            "FT.ALIASADD" | "FT._ALIASADDIFNX" | "FT.ALIASUPDATE" => {
                self.set_alias(name, words.value("the index")?)
            }
            "FT.ALIASDEL" if !self.aliases.contains_key(name) => {
                Err(error!("Alias does not exist"))
            }
            "FT.ALIASDEL" | "FT._ALIASDELIFX" => {
                self.aliases.remove(name);
                Ok(())
            }
            _ => Err(unsupported(verb)),
        }
    }

    fn vocabulary_bytes(&self) -> usize {
        let synonyms = self.synonyms.values().map(|synonyms| synonyms.bytes());
        synonyms
            .chain(self.dictionaries.values().map(|list| list.bytes()))
            .sum()
    }

    fn add_synonyms(&mut self, index: &[u8], mut words: Words<'_>, source: Source) -> Result<()> {
        let group = words.value("the group")?;
        words.take("SKIPINITIALSCAN");
        if source == Source::Client {
            check_size(self.vocabulary_bytes(), group, words.0)?;
        }
        if !words.is_empty() {
            Rc::make_mut(self.synonyms.entry(index.to_vec()).or_default()).add(group, words.0);
        }
        Ok(())
    }

    fn add_words(&mut self, name: &[u8], words: &[Vec<u8>], source: Source) -> Result<()> {
        let known = self.dictionary(name);
        if source == Source::Client {
            check_size(self.vocabulary_bytes(), b"", words)?;
            ensure!(
                known.is_some()
                    || (self.dictionaries.len() < NAMES_MAX && name.len() <= NAME_BYTES_MAX),
                "Dictionaries are limited to {NAMES_MAX}, with names of {NAME_BYTES_MAX} bytes"
            );
        }
        if !words.is_empty() {
            Rc::make_mut(self.dictionaries.entry(name.to_vec()).or_default()).add(words);
        }
        Ok(())
    }

    fn remove_words(&mut self, name: &[u8], words: &[Vec<u8>]) {
        if let Some(list) = self.dictionaries.get_mut(name) {
            Rc::make_mut(list).remove(words);
            if list.words().is_empty() {
                self.dictionaries.remove(name);
            }
        }
    }

    fn altered(
        index: &Definition,
        mut words: Words<'_>,
        is_wanted: impl Fn(&Field) -> bool,
    ) -> Result<Definition> {
        // Without a scan, the old documents would seem to lack the new fields.
        words.take("SKIPINITIALSCAN");
        words.require("SCHEMA")?;
        words.require("ADD")?;
        let mut all = index.words.clone();
        while !words.is_empty() {
            let start = words;
            let field = Field::parse(&mut words, index.kind)?;
            if is_wanted(&field) {
                // AS keeps a field named like an option from becoming an option of the previous field.
                all.extend([field.selector.text, b"AS".to_vec(), field.name]);
                all.extend_from_slice(
                    &start.0[if start.is(1, "AS") { 3 } else { 1 }..field.length],
                );
            }
        }
        Definition::parse(&all)
    }

    pub fn set_alias(&mut self, alias: &[u8], index: &[u8]) -> Result<()> {
        ensure!(
            self.definitions.contains_key(index),
            "Unknown index name (or name is an alias itself)"
        );
        let has_room = self.aliases.len() < NAMES_MAX || self.aliases.contains_key(alias);
        ensure!(
            has_room && alias.len() <= NAME_BYTES_MAX,
            "Aliases are limited to {NAMES_MAX}, of {NAME_BYTES_MAX} bytes each"
        );
        self.aliases.insert(alias.to_vec(), index.to_vec());
        Ok(())
    }
}
