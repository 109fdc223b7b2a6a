//! Function libraries. A library registers its functions when it is loaded.

use std::collections::{BTreeMap, HashMap};

use almandine_lua::{Chunk, Dialect, LoadError, RegisteredFunction, is_valid_name};

use super::flags::{self, ScriptFlags};
use super::vm::Lua;
use almandine_catalog::CommandError;
use almandine_catalog::params::RedisVersion;

pub struct Functions {
    pub(super) lua: Lua,
    /// By name.
    libraries: BTreeMap<Vec<u8>, Library>,
    /// Functions of all libraries, by lowercase name.
    functions: HashMap<Vec<u8>, Function>,
    /// Generation of the Lua VM in which the libraries were loaded.
    generation: u64,
    /// Increases whenever `libraries` changes.
    version: u64,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Library {
    /// The original source code.
    pub code: Vec<u8>,
    /// Function names in registration order.
    pub functions: Vec<Vec<u8>>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Function {
    /// Name of the owning library.
    pub library: Vec<u8>,
    pub description: Option<Vec<u8>>,
    pub flags: ScriptFlags,
    /// The flags as they were declared.
    pub flag_names: Vec<Vec<u8>>,
    /// Handle of the compiled code in the Lua VM.
    pub chunk: Chunk,
}

/// The FUNCTION RESTORE policy for existing libraries.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RestorePolicy {
    /// Keep existing libraries and fail on a name conflict.
    Append,
    /// Keep existing libraries, but replace those with the same name.
    Replace,
    /// Delete all existing libraries first.
    Flush,
}

/// A library's name from its shebang, and its Lua body.
struct LibrarySource<'a> {
    name: Vec<u8>,
    body: &'a [u8],
}

const BAD_NAME: &str = "ERR Library names can only contain letters, numbers, or underscores(_) and must be at least one character long";

impl Functions {
    pub fn new(version: RedisVersion) -> Self {
        Functions {
            lua: Lua::new(Dialect::Functions, version),
            libraries: BTreeMap::new(),
            functions: HashMap::new(),
            generation: 0,
            version: 0,
        }
    }
}

fn parse_library(code: &[u8]) -> Result<LibrarySource<'_>, CommandError> {
    if !code.starts_with(b"#!") {
        return Err(CommandError::new("ERR Missing library metadata"));
    }
    let invalid = CommandError::new("ERR Invalid library metadata");
    let (words, body) = flags::split_shebang(code).ok_or(invalid.clone())?;
    let (engine, options) = words.split_first().ok_or(invalid)?;
    let mut name = None;
    for option in options {
        let is_name = option.len() >= 5 && option[..5].eq_ignore_ascii_case(b"name=");
        if !is_name {
            return Err(CommandError::quoting(
                "ERR Invalid metadata value given: ",
                option,
                "",
            ));
        }
        if name.replace(option[5..].to_vec()).is_some() {
            return Err(CommandError::new(
                "ERR Invalid metadata value, name argument was given multiple times",
            ));
        }
    }
    let name = name.ok_or(CommandError::new("ERR Library name was not given"))?;
    if !is_valid_name(&name) {
        return Err(CommandError::new(BAD_NAME));
    }
    if !engine[2..].eq_ignore_ascii_case(b"lua") {
        return Err(CommandError::quoting(
            "ERR Engine '",
            &engine[2..],
            "' not found",
        ));
    }
    Ok(LibrarySource { name, body })
}

impl Functions {
    /// Loads a library and returns its name.
    ///
    /// # Errors
    /// Fails, changing nothing, if the library is invalid or a name is already in use.
    pub fn load(&mut self, code: &[u8], replaces: bool) -> Result<Vec<u8>, CommandError> {
        self.reload_if_stale()?;
        let LibrarySource { name, body } = parse_library(code)?;
        if !replaces && self.libraries.contains_key(&name) {
            return Err(CommandError::quoting(
                "ERR Library '",
                &name,
                "' already exists",
            ));
        }
        let declared = self
            .lua
            .get()?
            .load(body)
            .map_err(|failure| match failure {
                LoadError::Syntax(reason) => {
                    CommandError::quoting("ERR Error compiling function: ", &reason, "")
                }
                LoadError::Run(reason) => {
                    CommandError::quoting("ERR Error registering functions: ", &reason, "")
                }
            })?;
        if let Err(error) = self.check(&name, &declared) {
            self.release(declared.iter().map(|declared| declared.chunk));
            return Err(error);
        }
        self.remove(&name);
        let functions = declared
            .iter()
            .map(|declared| declared.name.clone())
            .collect();
        for declared in declared {
            let flags = declared
                .flags
                .iter()
                .filter_map(|flag| ScriptFlags::named(flag));
            let function = Function {
                library: name.clone(),
                description: declared.description,
                flags: flags.collect(),
                flag_names: declared.flags,
                chunk: declared.chunk,
            };
            self.functions
                .insert(declared.name.to_ascii_lowercase(), function);
        }
        let code = code.to_vec();
        self.version += 1;
        self.libraries
            .insert(name.clone(), Library { code, functions });
        Ok(name)
    }

    /// Checks that the library registers at least one function, and none that belongs to another library.
    fn check(&self, library: &[u8], declared: &[RegisteredFunction]) -> Result<(), CommandError> {
        if declared.is_empty() {
            return Err(CommandError::new("ERR No functions registered"));
        }
        let is_taken = |declared: &&RegisteredFunction| {
            let other = self.function(&declared.name);
            other.is_some_and(|other| other.library != library)
        };
        match declared.iter().find(is_taken) {
            None => Ok(()),
            Some(taken) => Err(CommandError::quoting(
                "ERR Function ",
                &taken.name,
                " already exists",
            )),
        }
    }

    /// Reloads all libraries if the Lua VM has been recreated.
    fn reload_if_stale(&mut self) -> Result<(), CommandError> {
        self.lua.get()?;
        if self.generation == self.lua.generation() {
            return Ok(());
        }
        self.generation = self.lua.generation();
        let codes = self.take();
        for code in codes {
            self.load(&code, false)?;
        }
        Ok(())
    }

    fn release(&mut self, chunks: impl Iterator<Item = Chunk>) {
        // The chunks of a dead VM were freed with it, and their handles are not valid in a new one.
        let is_current = self.lua.get().is_ok() && self.generation == self.lua.generation();
        if is_current && let Ok(vm) = self.lua.get() {
            chunks.for_each(|chunk| vm.release(chunk));
        }
    }

    fn remove(&mut self, library: &[u8]) -> Option<Library> {
        let removed = self.libraries.remove(library)?;
        self.version += 1;
        let functions = removed.functions.iter();
        let unregistered: Vec<_> = functions
            .filter_map(|name| self.functions.remove(&name.to_ascii_lowercase()))
            .collect();
        self.release(unregistered.into_iter().map(|function| function.chunk));
        Some(removed)
    }

    /// Deletes a library.
    ///
    /// # Errors
    /// Fails if it does not exist.
    pub fn delete(&mut self, library: &[u8]) -> Result<(), CommandError> {
        let removed = self.remove(library);
        removed
            .map(drop)
            .ok_or(CommandError::new("ERR Library not found"))
    }

    /// Removes all libraries and returns their source code.
    pub fn take(&mut self) -> Vec<Vec<u8>> {
        self.functions = HashMap::new();
        self.version += 1;
        let libraries = std::mem::take(&mut self.libraries);
        libraries
            .into_values()
            .map(|library| library.code)
            .collect()
    }

    /// Removes all libraries and frees the Lua VM.
    pub fn clear(&mut self) {
        self.take();
        self.lua.clear();
    }

    /// Loads serialized libraries atomically.
    ///
    /// # Errors
    /// Returns the first load error, after restoring the previous libraries.
    pub fn restore(
        &mut self,
        codes: &[Vec<u8>],
        policy: RestorePolicy,
    ) -> Result<(), CommandError> {
        let before: Vec<Vec<u8>> = self.codes().map(<[u8]>::to_vec).collect();
        if policy == RestorePolicy::Flush {
            self.clear();
        }
        let loaded = codes
            .iter()
            .try_for_each(|code| self.load(code, policy == RestorePolicy::Replace).map(drop));
        if loaded.is_err() {
            self.clear();
            before
                .iter()
                .try_for_each(|code| self.load(code, false).map(drop))?;
        }
        loaded
    }

    /// Returns a function that is ready to run.
    ///
    /// # Errors
    /// Fails if the Lua VM has died and there is no memory for a new one.
    pub fn find(&mut self, name: &[u8]) -> Result<Option<&Function>, CommandError> {
        if !self.functions.is_empty() {
            self.reload_if_stale()?;
        }
        Ok(self.function(name))
    }

    /// Returns a counter that increases with every change of the libraries.
    pub fn version(&self) -> u64 {
        self.version
    }

    /// The libraries by name.
    pub fn libraries(&self) -> &BTreeMap<Vec<u8>, Library> {
        &self.libraries
    }

    /// Looks up a function by name, ignoring case.
    pub fn function(&self, name: &[u8]) -> Option<&Function> {
        self.functions.get(&name.to_ascii_lowercase())
    }

    pub fn count(&self) -> usize {
        self.functions.len()
    }

    /// The code of every library, for snapshots.
    pub fn codes(&self) -> impl Iterator<Item = &[u8]> {
        self.libraries
            .values()
            .map(|library| library.code.as_slice())
    }

    /// Returns the size of the libraries' source code.
    pub fn source_memory(&self) -> usize {
        self.codes().map(<[u8]>::len).sum()
    }

    /// Returns the bytes used by the Lua VM.
    pub fn vm_memory(&mut self) -> usize {
        self.lua.memory()
    }
}
