//! The script cache, keyed by SHA1. Scripts added only by EVAL are evicted in LRU order.

use std::sync::Arc;

use almandine_forwarding::script::digest_of;
pub use almandine_forwarding::script::{Digest, parse_digest};
use almandine_lua::{Chunk, Dialect, LoadError};
use foldhash::HashMap;
use tracing::warn;

use super::flags::{self, ScriptFlags};
use super::kept::{KeptScripts, Origin};
use super::vm::Lua;
use almandine_catalog::CommandError;
use almandine_catalog::params::RedisVersion;

/// Maximum number of cached EVAL scripts, not counting those from SCRIPT LOAD.
const EVICTABLE_MAX: usize = 500;

pub struct Scripts {
    pub(super) lua: Lua,
    scripts: HashMap<Digest, Script>,
    pub kept: KeptScripts,
    /// Number of scripts added only by EVAL.
    evictable: usize,
    /// Number of scripts evicted.
    evicted: u64,
    /// Logical clock for LRU order.
    clock: u64,
}

#[derive(Debug)]
struct Script {
    source: Arc<[u8]>,
    flags: ScriptFlags,
    /// Handle of the compiled code in the Lua VM.
    chunk: Chunk,
    /// Generation of the Lua VM that compiled `chunk`.
    generation: u64,
    is_pinned: bool,
    /// Whether it has been offered to [`KeptScripts`].
    is_kept: bool,
    last_used: u64,
}

impl Scripts {
    pub fn new(version: RedisVersion) -> Self {
        Scripts {
            lua: Lua::new(Dialect::Scripts, version),
            scripts: HashMap::default(),
            kept: KeptScripts::default(),
            evictable: 0,
            evicted: 0,
            clock: 0,
        }
    }
}

impl Scripts {
    /// Compiles and caches a script. If `is_pinned`, it stays until SCRIPT FLUSH.
    ///
    /// # Errors
    /// Fails if the script does not compile.
    pub fn add(&mut self, source: &[u8], is_pinned: bool) -> Result<Digest, CommandError> {
        let digest = digest_of(source);
        if let Some(script) = self.scripts.get_mut(&digest) {
            if is_pinned && !std::mem::replace(&mut script.is_pinned, true) {
                self.evictable -= 1;
            }
            return Ok(digest);
        }
        let (flags, body) = flags::parse_script(source)?;
        let chunk = compile(&mut self.lua, body)?;
        let script = Script {
            source: source.into(),
            flags,
            chunk,
            generation: self.lua.generation(),
            is_pinned,
            is_kept: false,
            last_used: self.clock,
        };
        self.scripts.insert(digest, script);
        if !is_pinned {
            self.evictable += 1;
            self.evict_lru();
        }
        Ok(digest)
    }

    /// Makes a cached script accompany the dataset. Returns whether that is a change.
    pub fn keep(&mut self, digest: &Digest, origin: Origin) -> bool {
        self.scripts.get_mut(digest).is_some_and(|script| {
            !std::mem::replace(&mut script.is_kept, true) && self.kept.add(&script.source, origin)
        })
    }

    /// Keeps exactly the scripts of a full resync. The rest stay in the cache.
    pub fn replace_kept(&mut self, sources: &[Vec<u8>]) {
        self.kept.clear(Origin::Dataset);
        self.scripts.values_mut().for_each(|it| it.is_kept = false);
        for source in sources {
            self.restore(source);
        }
    }

    /// Adds a script from a snapshot or a migration. Returns whether it is newly kept.
    pub fn restore(&mut self, source: &[u8]) -> bool {
        match self.add(source, true) {
            Ok(digest) => self.keep(&digest, Origin::Dataset),
            Err(error) => {
                warn!(reason = %error.text_bytes().escape_ascii(), "Skipping a saved script");
                false
            }
        }
    }

    fn evict_lru(&mut self) {
        if self.evictable <= EVICTABLE_MAX {
            return;
        }
        let evictable = self.scripts.iter().filter(|(_, script)| !script.is_pinned);
        let oldest = evictable.min_by_key(|(_, script)| script.last_used);
        let Some(digest) = oldest.map(|(digest, _)| *digest) else {
            return;
        };
        if let Some(script) = self.scripts.remove(&digest)
            && script.generation == self.lua.generation()
            && let Ok(vm) = self.lua.get()
        {
            vm.release(script.chunk);
        }
        self.evictable -= 1;
        self.evicted += 1;
    }

    /// Returns a cached script, recompiling it if the VM was recreated.
    ///
    /// # Errors
    /// Fails if the Lua VM has died and there is no memory for a new one.
    pub fn find(&mut self, digest: &Digest) -> Result<Option<(Chunk, ScriptFlags)>, CommandError> {
        let Some(script) = self.scripts.get_mut(digest) else {
            return Ok(None);
        };
        self.clock += 1;
        script.last_used = self.clock;
        self.lua.get()?;
        if script.generation != self.lua.generation() {
            let (_, body) = flags::parse_script(&script.source)?;
            script.chunk = compile(&mut self.lua, body)?;
            script.generation = self.lua.generation();
        }
        Ok(Some((script.chunk, script.flags)))
    }

    /// Returns the original source of a script.
    pub fn source(&self, digest: &Digest) -> Option<&[u8]> {
        let script = self.scripts.get(digest)?;
        Some(&script.source)
    }

    pub fn flags(&self, digest: &Digest) -> Option<ScriptFlags> {
        Some(self.scripts.get(digest)?.flags)
    }

    pub fn contains(&self, digest: &Digest) -> bool {
        self.scripts.contains_key(digest)
    }

    /// Removes all scripts and frees the Lua VM.
    pub fn clear(&mut self, origin: Origin) {
        self.kept.clear(origin);
        self.scripts = HashMap::default();
        self.evictable = 0;
        self.lua.clear();
    }

    pub fn len(&self) -> usize {
        self.scripts.len()
    }

    pub fn is_empty(&self) -> bool {
        self.scripts.is_empty()
    }

    /// Returns the number of scripts evicted since startup.
    pub fn evicted(&self) -> u64 {
        self.evicted
    }

    /// Returns the bytes used by the cached sources.
    pub fn source_memory(&self) -> usize {
        self.scripts
            .values()
            .map(|script| script.source.len() + size_of::<Script>())
            .sum()
    }

    /// Returns the bytes used by the Lua VM.
    pub fn vm_memory(&mut self) -> usize {
        self.lua.memory()
    }
}

fn compile(lua: &mut Lua, body: &[u8]) -> Result<Chunk, CommandError> {
    lua.get()?.compile(body).map_err(|failure| {
        let (LoadError::Syntax(reason) | LoadError::Run(reason)) = failure;
        CommandError::quoting("ERR Error compiling script (new function): ", &reason, "")
    })
}
