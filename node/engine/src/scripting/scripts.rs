//! The script cache, keyed by SHA1. Scripts added only by EVAL are evicted in LRU order.

use almandine_lua::{Chunk, Dialect, Failure};
use foldhash::HashMap;
use sha1_smol::Sha1;

use super::flags::{self, ProgramFlags};
use super::machine::Lua;
use almandine_catalog::Fault;

/// Maximum number of cached EVAL scripts, not counting those from SCRIPT LOAD.
const EVALUATED_MAX: usize = 500;

/// A script's SHA1 in lowercase hex.
pub type Digest = [u8; 40];

pub struct Scripts {
    pub(super) lua: Lua,
    scripts: HashMap<Digest, Script>,
    /// Number of scripts added only by EVAL.
    evaluated: usize,
    /// Number of scripts evicted.
    evicted: u64,
    /// Logical clock for LRU order.
    clock: u64,
}

#[derive(Debug)]
struct Script {
    source: Box<[u8]>,
    flags: ProgramFlags,
    chunk: Chunk,
    /// Generation of the Lua VM that compiled `chunk`.
    generation: u64,
    is_loaded: bool,
    used: u64,
}

impl Default for Scripts {
    fn default() -> Self {
        Scripts {
            lua: Lua::new(Dialect::Scripts),
            scripts: HashMap::default(),
            evaluated: 0,
            evicted: 0,
            clock: 0,
        }
    }
}

/// Lowercases a 40-byte digest. Non-hex input is accepted but matches no script.
pub fn parse_digest(text: &[u8]) -> Option<Digest> {
    let mut digest = Digest::try_from(text).ok()?;
    digest.make_ascii_lowercase();
    Some(digest)
}

fn digest_of(source: &[u8]) -> Digest {
    let bytes = Sha1::from(source).digest().bytes();
    let nibbles = bytes.map(|byte| [byte >> 4, byte & 15]);
    std::array::from_fn(|at| b"0123456789abcdef"[usize::from(nibbles[at / 2][at % 2])])
}

impl Scripts {
    /// Compiles and caches a script. If `is_pinned`, it stays until SCRIPT FLUSH.
    ///
    /// # Errors
    /// Fails if the script does not compile.
    pub fn add(&mut self, source: &[u8], is_loaded: bool) -> Result<Digest, Fault> {
        let digest = digest_of(source);
        if let Some(script) = self.scripts.get_mut(&digest) {
            if is_loaded && !std::mem::replace(&mut script.is_loaded, true) {
                self.evaluated -= 1;
            }
            return Ok(digest);
        }
        let (flags, body) = flags::of_script(source)?;
        let chunk = compile(&mut self.lua, body)?;
        let script = Script {
            source: source.into(),
            flags,
            chunk,
            generation: self.lua.generation(),
            is_loaded,
            used: self.clock,
        };
        self.scripts.insert(digest, script);
        if !is_loaded {
            self.evaluated += 1;
            self.forget_oldest();
        }
        Ok(digest)
    }

    fn forget_oldest(&mut self) {
        if self.evaluated <= EVALUATED_MAX {
            return;
        }
        let evaluated = self.scripts.iter().filter(|(_, script)| !script.is_loaded);
        let oldest = evaluated.min_by_key(|(_, script)| script.used);
        let Some(digest) = oldest.map(|(digest, _)| *digest) else {
            return;
        };
        if let Some(script) = self.scripts.remove(&digest)
            && script.generation == self.lua.generation()
            && let Ok(machine) = self.lua.get()
        {
            machine.release(script.chunk);
        }
        self.evaluated -= 1;
        self.evicted += 1;
    }

    /// Returns a cached script, recompiling it if the VM was recreated.
    ///
    /// # Errors
    /// Fails if the Lua VM has died and there is no memory for a new one.
    pub fn find(&mut self, digest: &Digest) -> Result<Option<(Chunk, ProgramFlags)>, Fault> {
        let Some(script) = self.scripts.get_mut(digest) else {
            return Ok(None);
        };
        self.clock += 1;
        script.used = self.clock;
        self.lua.get()?;
        if script.generation != self.lua.generation() {
            let (_, body) = flags::of_script(&script.source)?;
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

    pub fn contains(&self, digest: &Digest) -> bool {
        self.scripts.contains_key(digest)
    }

    /// Removes all scripts and frees the Lua VM.
    pub fn clear(&mut self) {
        self.scripts = HashMap::default();
        self.evaluated = 0;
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
    pub fn machine_memory(&mut self) -> usize {
        self.lua.memory()
    }
}

fn compile(lua: &mut Lua, body: &[u8]) -> Result<Chunk, Fault> {
    lua.get()?.compile(body).map_err(|failure| {
        let (Failure::Syntax(reason) | Failure::Run(reason)) = failure;
        Fault::quoting("ERR Error compiling script (new function): ", &reason, "")
    })
}
