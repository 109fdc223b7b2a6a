//! Scripts and functions: what the shard keeps of them, and which one runs.
//!
//! ```text
//!   scripts.rs     what EVAL and SCRIPT LOAD have brought, by its SHA1
//!   functions.rs   libraries and their functions
//!   flags.rs       what a program says of itself in its first line
//!   machine.rs     the Lua machines, made when they are needed first
//! ```
//! Which commands a program may run, and how it rests while others are served, is in `shard/programs.rs`.

pub mod flags;
pub mod functions;
mod machine;
pub mod scripts;

use std::time::Instant;

use almandine_catalog::Fault;
use almandine_lua::{Chunk, Dialect, Invocation};
use almandine_protocol::Version;

use self::flags::ProgramFlags;
use self::functions::Functions;
pub use self::machine::Lua;
use self::scripts::Scripts;
use crate::clients::session::Queued;

/// See the module.
#[derive(Default)]
pub struct Scripting {
    /// Of EVAL.
    pub scripts: Scripts,
    /// Of FCALL.
    pub functions: Functions,
    /// The one that takes long, if one does.
    pub running: Option<Running>,
}

/// What a command consists of.
#[derive(Debug)]
pub enum Program {
    /// The queue of a transaction.
    Transaction(Vec<Queued>),
    /// A script or a function.
    Script(Script),
}

/// What EVAL or FCALL wants to have run. Keys and arguments lie with the machine already.
#[derive(Debug, Clone)]
pub struct Script {
    /// The name of the command that has asked for it.
    pub command: &'static str,
    /// Which machine has it.
    pub dialect: Dialect,
    /// What is run.
    pub chunk: Chunk,
    /// How errors call it.
    pub name: Vec<u8>,
    /// How many of the arguments are keys.
    pub keys: usize,
    /// What it says of itself.
    pub flags: ProgramFlags,
    /// Whether one of the `_RO` commands runs it.
    pub is_read_only: bool,
}

impl Script {
    /// What the machine is told, for a client that speaks this version.
    pub fn invocation(&self, version: Version) -> Invocation<'_> {
        Invocation {
            chunk: self.chunk,
            name: &self.name,
            keys: self.keys,
            version,
        }
    }
}

/// A script that takes long, as others see it.
#[derive(Debug, Clone)]
pub struct Running {
    /// Which kind.
    pub dialect: Dialect,
    /// Its SHA1, or the function's name.
    pub name: Vec<u8>,
    /// The request that has called it.
    pub command: Vec<Vec<u8>>,
    /// When it began.
    pub since: Instant,
    /// It cannot be ended in its middle any more.
    pub has_written: bool,
    /// It ends when it has the next slice of time.
    pub is_killed: bool,
}

impl Scripting {
    /// The machine that runs programs of this kind.
    pub fn lua(&mut self, dialect: Dialect) -> &mut Lua {
        match dialect {
            Dialect::Scripts => &mut self.scripts.lua,
            Dialect::Functions => &mut self.functions.lua,
        }
    }

    /// SCRIPT KILL and FUNCTION KILL.
    ///
    /// # Errors
    /// Nothing runs, or it has written already, or it is of the other kind.
    pub fn kill(&mut self, dialect: Dialect) -> Result<(), Fault> {
        let running = self.running.as_mut();
        let running = running.ok_or(Fault::new("NOTBUSY No scripts in execution right now."))?;
        if running.has_written {
            return Err(Fault::new(
                "UNKILLABLE Sorry the script already executed write commands against the dataset. You can either wait the script termination or kill the server in a hard way using the SHUTDOWN NOSAVE command.",
            ));
        }
        if running.dialect != dialect {
            return Err(Fault::new(busy_text(running.dialect)));
        }
        running.is_killed = true;
        Ok(())
    }
}

/// What others are answered while a program of this kind takes long.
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
