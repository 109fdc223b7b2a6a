//! A Lua VM that is created on first use and recreated after a fatal error.

use almandine_lua::{Dialect, LuaVm, ServerInfo};

use almandine_catalog::params::RedisVersion;
use almandine_catalog::{CommandError, VERSION};

/// Memory limit of one VM in bytes.
const MEMORY_MAX: u32 = 512 << 20;

pub struct Lua {
    dialect: Dialect,
    server_info: ServerInfo,
    vm: Option<LuaVm>,
    /// Incremented for each new VM. Compiled chunks are valid only in their generation.
    generation: u64,
}

impl Lua {
    pub fn new(dialect: Dialect, version: RedisVersion) -> Self {
        Lua {
            dialect,
            server_info: ServerInfo {
                redis_version: version.0,
                server_name: "almandine",
                server_version: VERSION,
            },
            vm: None,
            generation: 0,
        }
    }

    /// Returns the VM, creating it if needed.
    ///
    /// # Errors
    /// Fails if there is no memory for a new VM.
    pub fn get(&mut self) -> Result<&mut LuaVm, CommandError> {
        if self.vm.as_ref().is_none_or(LuaVm::is_dead) {
            let vm = LuaVm::new(self.dialect, self.server_info, MEMORY_MAX);
            self.vm = Some(vm.map_err(|error| CommandError::text(format!("ERR {error}")))?);
            self.generation += 1;
        }
        self.vm
            .as_mut()
            .ok_or(CommandError::new("ERR Lua VM is unavailable"))
    }

    /// Takes the VM out while its script runs commands.
    pub fn take(&mut self) -> Option<LuaVm> {
        self.vm.take()
    }

    /// Puts the VM back after the script's result has been read.
    pub fn put(&mut self, mut vm: LuaVm) {
        vm.release_buffers();
        self.vm = Some(vm);
    }

    /// Returns the generation of the current VM.
    pub fn generation(&self) -> u64 {
        self.generation
    }

    /// Returns the bytes used by the VM.
    pub fn memory(&mut self) -> usize {
        self.vm.as_mut().map_or(0, LuaVm::memory)
    }

    /// Frees the VM.
    pub fn clear(&mut self) {
        self.vm = None;
    }
}
