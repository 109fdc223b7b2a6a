//! A Lua VM that is created on first use and recreated after a fatal error.

use almandine_lua::{Dialect, Machine, Names};

use almandine_catalog::Fault;
use almandine_catalog::{REDIS_VERSION, VERSION};

/// Memory limit of one VM in bytes.
const MEMORY_MAX: u32 = 512 << 20;

const NAMES: Names = Names {
    redis_version: REDIS_VERSION,
    server_name: "almandine",
    server_version: VERSION,
};

pub struct Lua {
    dialect: Dialect,
    machine: Option<Machine>,
    /// Incremented for each new VM. Compiled chunks are valid only in their generation.
    generation: u64,
}

impl Lua {
    pub fn new(dialect: Dialect) -> Self {
        Lua {
            dialect,
            machine: None,
            generation: 0,
        }
    }

    /// Returns the VM, creating it if needed.
    ///
    /// # Errors
    /// Fails if there is no memory for a new VM.
    pub fn get(&mut self) -> Result<&mut Machine, Fault> {
        if self.machine.as_ref().is_none_or(Machine::is_dead) {
            let machine = Machine::new(self.dialect, NAMES, MEMORY_MAX);
            self.machine = Some(machine.map_err(|error| Fault::text(format!("ERR {error}")))?);
            self.generation += 1;
        }
        self.machine.as_mut().ok_or(Fault::new("ERR no machine"))
    }

    /// Takes the VM out while its script runs commands.
    pub fn take(&mut self) -> Option<Machine> {
        self.machine.take()
    }

    /// Takes the VM back after a script, whose result has been read.
    pub fn put(&mut self, mut machine: Machine) {
        machine.release_buffers();
        self.machine = Some(machine);
    }

    /// Returns the generation of the current VM.
    pub fn generation(&self) -> u64 {
        self.generation
    }

    /// Returns the bytes used by the VM.
    pub fn memory(&mut self) -> usize {
        self.machine.as_mut().map_or(0, Machine::memory)
    }

    /// Frees the VM.
    pub fn clear(&mut self) {
        self.machine = None;
    }
}
