//! The stored form of a catalog: the commands that create it.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use almandine_storage::formats::rdb::search::{decode_commands, encode_commands};

use super::{Catalog, Source};
use crate::error::{Result, error, shown};
use crate::words::Command;

/// A list of words is split into commands of about this many bytes, which keeps each within the limits for clients.
const LIST_BYTES: usize = 32 << 10;

/// A part of a catalog that is stored as a unit, with its name.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Entry<'a> {
    /// A definition and its synonyms.
    Index(&'a [u8]),
    Dictionary(&'a [u8]),
}

impl Entry<'_> {
    /// The limit on its encoding in a cluster, where an update holds both the old and the new value.
    pub const CLUSTER_BYTES_MAX: usize = 1 << 20;
}

fn command(words: &[&[u8]]) -> Command {
    words.iter().map(|word| word.to_vec()).collect()
}

/// Appends commands that start with `head` and list the words that `known` lacks.
fn list_new(
    head: &[&[u8]],
    words: Option<&BTreeSet<Vec<u8>>>,
    known: Option<&BTreeSet<Vec<u8>>>,
    out: &mut Vec<Command>,
) {
    let mut bytes = LIST_BYTES;
    for word in words
        .into_iter()
        .flatten()
        .filter(|word| known.is_none_or(|known| !known.contains(*word)))
    {
        bytes += word.len() + 1;
        match out.last_mut() {
            Some(last) if bytes <= LIST_BYTES => last.push(word.clone()),
            _ => {
                out.push(command(&[head, &[word]].concat()));
                bytes = word.len();
            }
        }
    }
}

/// Returns the names whose values differ.
fn differing<'a, T: PartialEq>(
    new: &'a BTreeMap<Vec<u8>, Rc<T>>,
    old: &'a BTreeMap<Vec<u8>, Rc<T>>,
) -> Vec<&'a [u8]> {
    let mut old = old.iter().peekable();
    let mut names = Vec::new();
    for (name, value) in new {
        while let Some((removed, _)) = old.next_if(|(other, _)| *other < name) {
            names.push(&removed[..]);
        }
        let known = old.next_if(|(other, _)| *other == name);
        if !known.is_some_and(|(_, known)| Rc::ptr_eq(known, value) || known == value) {
            names.push(name);
        }
    }
    names.extend(old.map(|(removed, _)| &removed[..]));
    names
}

impl Catalog {
    /// Returns the entries that were added, changed or removed.
    pub fn entries_changed_since<'a>(&'a self, earlier: &'a Catalog) -> BTreeSet<Entry<'a>> {
        let indexes = [
            differing(&self.definitions, &earlier.definitions),
            differing(&self.synonyms, &earlier.synonyms),
        ];
        let dictionaries = differing(&self.dictionaries, &earlier.dictionaries);
        indexes
            .into_iter()
            .flatten()
            .map(Entry::Index)
            .chain(dictionaries.into_iter().map(Entry::Dictionary))
            .collect()
    }

    /// Returns the commands that turn `earlier` into this catalog.
    pub fn commands_since(&self, earlier: &Catalog) -> Vec<Command> {
        let changed = self.entries_changed_since(earlier);
        let unaliased = earlier
            .aliases
            .keys()
            .filter(|alias| !self.aliases.contains_key(*alias));
        let mut commands =
            Vec::from_iter(unaliased.map(|alias| command(&[b"FT._ALIASDELIFX", alias])));
        // Removals come first, because the number of entries is limited.
        let mut entries = Vec::from_iter(&changed);
        entries.sort_by_key(|entry| self.has(**entry));
        for entry in entries {
            self.append_commands(*entry, earlier, &mut commands);
        }
        for (alias, index) in &self.aliases {
            if changed.contains(&Entry::Index(index)) || earlier.aliases.get(alias) != Some(index) {
                commands.push(command(&[b"FT.ALIASUPDATE", alias, index]));
            }
        }
        commands
    }

    fn has(&self, entry: Entry<'_>) -> bool {
        match entry {
            Entry::Index(name) => self.definitions.contains_key(name),
            Entry::Dictionary(name) => self.dictionaries.contains_key(name),
        }
    }

    fn append_commands(&self, entry: Entry<'_>, earlier: &Catalog, out: &mut Vec<Command>) {
        match entry {
            Entry::Index(name) => {
                let [new, mut old] = [self, earlier].map(|catalog| catalog.synonyms(name));
                let has_lost_synonyms =
                    old.is_some_and(|old| new.is_none_or(|new| !new.includes(old)));
                let definition = self.definitions.get(name);
                if has_lost_synonyms || definition != earlier.definitions.get(name) {
                    out.extend(
                        earlier
                            .has(entry)
                            .then(|| command(&[b"FT._DROPINDEXIFX", name])),
                    );
                    out.extend(definition.map(|definition| {
                        [command(&[b"FT._CREATEIFNX"]), definition.words.clone()].concat()
                    }));
                    old = None;
                }
                for (group, words) in new.iter().flat_map(|new| new.words_by_group()) {
                    let known = old.and_then(|old| old.words_by_group().get(group));
                    // With the option in its place, the first word cannot be mistaken for it.
                    list_new(
                        &[b"FT.SYNUPDATE", name, group, b"SKIPINITIALSCAN"],
                        Some(words),
                        known,
                        out,
                    );
                }
            }
            Entry::Dictionary(name) => {
                let [new, old] = [self, earlier].map(|catalog| catalog.dictionary_words(name));
                list_new(&[b"FT.DICTDEL", name], old, new, out);
                list_new(&[b"FT.DICTADD", name], new, old, out);
            }
        }
    }

    /// Returns the RESP commands that create this catalog.
    pub fn encode(&self) -> Vec<u8> {
        encode_commands(&self.commands_since(&Catalog::default()))
    }

    /// Returns the RESP commands that create one entry, if it exists.
    pub fn encode_entry(&self, entry: Entry<'_>) -> Option<Vec<u8>> {
        let mut commands = Vec::new();
        self.append_commands(entry, &Catalog::default(), &mut commands);
        self.has(entry).then(|| encode_commands(&commands))
    }

    /// Takes over an entry of another catalog, which is faster than loading it again.
    pub fn share(&mut self, entry: Entry<'_>, other: &Catalog) {
        fn copy<T>(name: &[u8], from: &BTreeMap<Vec<u8>, Rc<T>>) -> Option<(Vec<u8>, Rc<T>)> {
            from.get(name).map(|value| (name.to_vec(), value.clone()))
        }
        match entry {
            Entry::Index(name) => {
                self.definitions.extend(copy(name, &other.definitions));
                self.synonyms.extend(copy(name, &other.synonyms));
            }
            Entry::Dictionary(name) => self.dictionaries.extend(copy(name, &other.dictionaries)),
        }
    }

    /// Applies encoded commands.
    pub fn load(&mut self, encoded: &[u8]) -> Result<()> {
        for command in decode_commands(encoded)
            .ok_or_else(|| error!("the search index definitions are damaged"))?
        {
            let name = shown(command.get(1).map_or(&[], Vec::as_slice));
            self.apply(&command, Source::Replay)
                .map_err(|error| error!("cannot load the search index '{name}': {error}"))?;
        }
        Ok(())
    }
}
