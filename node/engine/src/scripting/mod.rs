//! A command thread's scripts and functions, and the one that is running.
//!
//! ```text
//!   scripts.rs     the script cache of EVAL and SCRIPT LOAD, keyed by SHA1
//!   kept.rs        the scripts that are saved and replicated
//!   functions.rs   libraries and their functions
//!   flags.rs       shebang lines and script flags
//!   vm.rs          the Lua VMs, created on first use
//! ```
//! `execution/requests/compound/` decides which commands a script may call and how it yields to other clients.

pub mod flags;
pub mod functions;
pub mod kept;
pub mod scripts;
mod vm;

use std::time::{Instant, SystemTime};

use almandine_catalog::CommandError;
use almandine_catalog::params::RedisVersion;
use almandine_cluster::slot::Slot;
use almandine_lua::{Chunk, Dialect, Invocation};
use almandine_protocol::Version;

use self::flags::ScriptFlags;
use self::functions::Functions;
use self::scripts::Scripts;
pub use self::vm::Lua;
use crate::clients::session::Queued;

pub struct Scripting {
    pub scripts: Scripts,
    pub functions: Functions,
    /// The busy script, if any.
    pub running: Option<BusyScript>,
    /// The reply to TIME within the running transaction or script, once it has been called.
    pub frozen_time: Option<SystemTime>,
}

/// A sequence of commands that runs atomically.
#[derive(Debug)]
pub enum Compound {
    /// The queue of a transaction.
    Transaction(Vec<Queued>),
    /// A script or a function.
    Script(Script),
    /// The request that follows BACKUP REPLAY.
    Recorded,
}

/// A script or function call. Its keys and arguments are already in the Lua VM.
#[derive(Debug, Clone)]
pub struct Script {
    /// Name of the invoking command.
    pub command: &'static str,
    /// Selects the Lua VM: scripts or functions.
    pub dialect: Dialect,
    /// Handle of the compiled code in the Lua VM.
    pub chunk: Chunk,
    /// The name used in error messages.
    pub name: Vec<u8>,
    /// Number of arguments that are keys.
    pub keys: usize,
    /// In cluster mode, the slot of the declared keys, or else of the first key that the script has accessed.
    pub slot: Option<Slot>,
    /// The declared flags.
    pub flags: ScriptFlags,
    /// Whether one of the `_RO` commands runs it.
    pub is_read_only: bool,
}

impl Script {
    /// Builds the VM invocation for a client that uses RESP `version`.
    pub fn invocation(&self, version: Version) -> Invocation<'_> {
        Invocation {
            chunk: self.chunk,
            name: &self.name,
            keys: self.keys,
            version,
        }
    }
}

/// A busy script, as visible to other clients.
#[derive(Debug, Clone)]
pub struct BusyScript {
    pub dialect: Dialect,
    /// The script's SHA1 or the function's name.
    pub name: Vec<u8>,
    /// The invoking request.
    pub command: Vec<Vec<u8>>,
    pub since: Instant,
    /// A script that has written can no longer be killed.
    pub has_written: bool,
    /// The script stops at its next time slice.
    pub is_killed: bool,
}

impl Scripting {
    /// Creates the state without scripts or libraries. Scripts see `version` as the Redis version.
    pub fn new(version: RedisVersion) -> Self {
        Scripting {
            scripts: Scripts::new(version),
            functions: Functions::new(version),
            running: None,
            frozen_time: None,
        }
    }

    /// Returns the Lua VM for `dialect`.
    pub fn lua(&mut self, dialect: Dialect) -> &mut Lua {
        match dialect {
            Dialect::Scripts => &mut self.scripts.lua,
            Dialect::Functions => &mut self.functions.lua,
        }
    }

    /// Implements SCRIPT KILL and FUNCTION KILL.
    ///
    /// # Errors
    /// Fails if no script is running, it has already written, or it is of the other kind.
    pub fn kill(&mut self, dialect: Dialect) -> Result<(), CommandError> {
        let running = self.running.as_mut();
        let running = running.ok_or(CommandError::new(
            "NOTBUSY No scripts in execution right now.",
        ))?;
        if running.has_written {
            return Err(CommandError::new(
                "UNKILLABLE Sorry the script already executed write commands against the dataset. You can either wait the script termination or kill the server in a hard way using the SHUTDOWN NOSAVE command.",
            ));
        }
        if running.dialect != dialect {
            return Err(CommandError::new(busy_text(running.dialect)));
        }
        running.is_killed = true;
        Ok(())
    }
}

/// Returns the BUSY error that other clients get while a script is busy.
pub fn busy_text(dialect: Dialect) -> &'static str {
    match dialect {
        Dialect::Scripts => {
            "BUSY Redis is busy running a script. You can only call SCRIPT KILL or SHUTDOWN NOSAVE."
        }
        Dialect::Functions => {
            "BUSY Redis is busy running a script. You can only call FUNCTION KILL or SHUTDOWN NOSAVE."
        }
    }
}
