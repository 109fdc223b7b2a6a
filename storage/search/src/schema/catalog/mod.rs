//! All definitions and aliases, and the commands that change them.

use std::collections::BTreeMap;
use std::rc::Rc;

use almandine_storage::rdb::search::{decode_commands, encode_commands};

use super::{Definition, Field};
use crate::error::{Result, ensure, error, shown, unsupported};
use crate::words::{Command, Words};

/// The limit on indexes, and that on aliases.
const NAMES_MAX: usize = 4096;
const ALIAS_BYTES_MAX: usize = 4096;

/// The authoritative state of search.
#[derive(Debug, Clone, Default)]
pub struct Catalog {
    definitions: BTreeMap<Vec<u8>, Rc<Definition>>,
    aliases: BTreeMap<Vec<u8>, Vec<u8>>,
}

/// Where a command comes from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Source {
    Client,
    /// A file or a replication stream, possibly from Redis.
    Replay,
}

fn command(name: &str, arguments: &[&Vec<u8>]) -> Command {
    [name.into()]
        .into_iter()
        .chain(arguments.iter().map(|it| it.to_vec()))
        .collect()
}

impl Definition {
    fn command(&self) -> Command {
        command("FT._CREATEIFNX", &Vec::from_iter(&self.words))
    }

    /// Returns the input for [`Catalog::load`].
    pub fn encode(&self) -> Vec<u8> {
        encode_commands(&[self.command()])
    }
}

impl Catalog {
    pub fn is_empty(&self) -> bool {
        self.definitions.is_empty()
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

    /// Returns the commands that turn `earlier` into this catalog.
    pub fn commands_since(&self, earlier: &Catalog) -> Vec<Command> {
        let differs = |name| {
            self.definitions.get(name).map(|it| &it.words)
                != earlier.definitions.get(name).map(|it| &it.words)
        };
        let unaliased = earlier
            .aliases
            .keys()
            .filter(|it| !self.aliases.contains_key(*it));
        let dropped = earlier.definitions.keys().filter(|it| differs(*it));
        let created = self.definitions.iter().filter(|it| differs(it.0));
        let aliased = self
            .aliases
            .iter()
            .filter(|(alias, index)| differs(*index) || earlier.aliases.get(*alias) != Some(index));
        (unaliased.map(|alias| command("FT._ALIASDELIFX", &[alias])))
            .chain(dropped.map(|name| command("FT._DROPINDEXIFX", &[name])))
            .chain(created.map(|(_, definition)| definition.command()))
            .chain(aliased.map(|(alias, index)| command("FT.ALIASUPDATE", &[alias, index])))
            .collect()
    }

    /// Returns the RESP commands that create this catalog.
    pub fn encode(&self) -> Vec<u8> {
        encode_commands(&self.commands_since(&Catalog::default()))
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

    /// Applies a command, or changes nothing. Deleting the documents of a dropped index is left to the caller.
    pub fn apply(&mut self, command: &[Vec<u8>], source: Source) -> Result<()> {
        let mut words = Words(command);
        let verb = words.keyword().unwrap_or_default();
        let name = words.value("the name")?;
        let index = self.find(name).cloned();
        match verb.trim_start_matches('_') {
            "FT._CREATEIFNX" if self.definitions.contains_key(name) => Ok(()),
            "FT.CREATE" | "FT._CREATEIFNX" => {
                self.create(Definition::parse(&command[1..])?, source)
            }
            verb @ ("FT.ALTER" | "FT._ALTERIFNX") => {
                let index = index.ok_or_else(|| error!("Unknown index name"))?;
                ensure!(
                    !words.take("SKIPINITIALSCAN") || source == Source::Replay,
                    "{}",
                    unsupported("SKIPINITIALSCAN")
                );
                self.alter(&index, words, |field| {
                    verb == "FT.ALTER" || index.field(&field.name).is_none()
                })
            }
            "FT._DROPINDEXIFX" | "FT._DROPIFX" if index.is_none() => Ok(()),
            "FT.DROPINDEX" | "FT._DROPINDEXIFX" | "FT._DROPIFX" => {
                let index = index.ok_or_else(|| error!("Unknown Index name"))?;
                // Older releases of redis-py send an empty option.
                let _ = ["DD", "KEEPDOCS", "_FORCEKEEPDOCS", ""]
                    .iter()
                    .any(|it| words.take(it));
                words.finish()?;
                self.aliases.retain(|_, it| it != index.name());
                self.definitions.remove(index.name());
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

    fn create(&mut self, definition: Definition, source: Source) -> Result<()> {
        ensure!(
            !self.definitions.contains_key(definition.name()),
            "Index already exists"
        );
        ensure!(
            self.definitions.len() < NAMES_MAX,
            "The number of indexes is limited to {NAMES_MAX}"
        );
        // Redis, too, indexes all keys when it loads them.
        ensure!(
            !definition.skips_scan || source == Source::Replay,
            "{}",
            unsupported("SKIPINITIALSCAN")
        );
        self.definitions
            .insert(definition.name().to_vec(), Rc::new(definition));
        Ok(())
    }

    fn alter(
        &mut self,
        index: &Definition,
        mut words: Words<'_>,
        is_wanted: impl Fn(&Field) -> bool,
    ) -> Result<()> {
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
        self.definitions
            .insert(index.name().to_vec(), Rc::new(Definition::parse(&all)?));
        Ok(())
    }

    pub fn set_alias(&mut self, alias: &[u8], index: &[u8]) -> Result<()> {
        ensure!(
            self.definitions.contains_key(index),
            "Unknown index name (or name is an alias itself)"
        );
        let has_room = self.aliases.len() < NAMES_MAX || self.aliases.contains_key(alias);
        ensure!(
            has_room && alias.len() <= ALIAS_BYTES_MAX,
            "Aliases are limited to {NAMES_MAX}, of {ALIAS_BYTES_MAX} bytes each"
        );
        self.aliases.insert(alias.to_vec(), index.to_vec());
        Ok(())
    }
}
