//! State shared between the server and the script coroutine. Only one of them runs at a time.

use std::ffi::c_void;
use std::time::Instant;

use almandine_protocol::{Span, Version};
use corosensei::Yielder;
use mlua_sys as ffi;

use super::errors::ReplyErrors;
use super::raw::{self, Function, State};
use super::scratch::Scratch;

/// Whether a VM runs EVAL scripts or functions.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Dialect {
    /// EVAL: `KEYS` and `ARGV` are globals.
    Scripts,
    /// FCALL: keys and arguments are passed to a function that a library registered.
    Functions,
}

/// The reason that [`LuaVm::resume`](crate::LuaVm::resume) returned.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Step {
    /// Run the command in [`LuaVm::request`](crate::LuaVm::request) and write its reply to
    /// [`LuaVm::reply`](crate::LuaVm::reply).
    Command,
    /// Check the ACL for [`LuaVm::request`](crate::LuaVm::request) and write `:1`, `:0` or an error to
    /// [`LuaVm::reply`](crate::LuaVm::reply).
    Permission,
    /// Log [`LuaVm::text`](crate::LuaVm::text).
    Log(LogLevel),
    /// The deadline passed. The script can be resumed or killed.
    Pause,
    /// The script finished; see [`LuaVm::result`](crate::LuaVm::result).
    Done,
}

/// A Lua registry reference to a compiled script or function.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Chunk(pub(crate) i32);

/// The server name and versions exposed to scripts.
#[derive(Debug, Clone, Copy)]
pub struct ServerInfo {
    /// The major, minor and patch number of `REDIS_VERSION`.
    pub redis_version: [u8; 3],
    /// `SERVER_NAME`
    pub server_name: &'static str,
    /// `SERVER_VERSION`
    pub server_version: &'static str,
}

/// The levels of `redis.log`, lowest first.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LogLevel {
    /// `LOG_DEBUG`
    Debug,
    /// `LOG_VERBOSE`
    Verbose,
    /// `LOG_NOTICE`
    Notice,
    /// `LOG_WARNING`
    Warning,
}

/// The arguments of a script, or of a command that it calls (name first).
#[derive(Debug, Default)]
pub struct Request {
    /// The concatenated arguments.
    pub bytes: Vec<u8>,
    /// The range of each argument in `bytes`.
    pub spans: Vec<Span>,
}

/// A function registered with `register_function`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RegisteredFunction {
    /// The name used with FCALL.
    pub name: Vec<u8>,
    /// The callback.
    pub chunk: Chunk,
    /// The description shown by FUNCTION LIST.
    pub description: Option<Vec<u8>>,
    /// Flags such as `no-writes`.
    pub flags: Vec<Vec<u8>>,
}

/// The buffers and settings through which the server and a script communicate.
pub(crate) struct Exchange {
    /// Suspends the coroutine. Valid while the coroutine is alive.
    pub(crate) yielder: *const Yielder<(), Step>,
    pub(crate) dialect: Dialect,
    /// The next task to run.
    pub(crate) task: Task,
    /// The script's arguments at first, then each command that it calls.
    pub(crate) request: Request,
    /// The reply to `request`, encoded in [`Exchange::script_version`].
    pub(crate) reply: Vec<u8>,
    /// The script's return value, encoded for the client.
    pub(crate) result: Vec<u8>,
    /// The length at which `result` stops growing.
    pub(crate) result_max: usize,
    /// Source code, a log message or an error message, depending on the step.
    pub(crate) text: Vec<u8>,
    /// Whether the script has failed.
    pub(crate) has_failed: bool,
    pub(crate) reply_errors: ReplyErrors,
    /// The client's RESP version.
    pub(crate) client_version: Version,
    /// The RESP version selected by `redis.setresp`.
    pub(crate) script_version: Version,
    /// Propagation targets for writes: bit 0 is the AOF, bit 1 the replicas.
    pub(crate) repl_targets: u8,
    /// The SHA1 or function name, for error messages.
    pub(crate) name: Vec<u8>,
    /// Set by SCRIPT KILL or FUNCTION KILL.
    pub(crate) is_killed: bool,
    /// The time at which the script must yield.
    pub(crate) deadline: Option<Instant>,
    /// The state of `math.random`.
    pub(crate) rng: u64,
    /// Output buffer for `cjson`, `cmsgpack` and `struct`.
    pub(crate) scratch: Scratch,
    /// The pattern matcher's backtracking stack.
    pub(crate) choices: Vec<ChoicePoint>,
    /// Functions registered so far, or `None` if no library is loading.
    pub(crate) registered: Option<Vec<RegisteredFunction>>,
    /// Memory used by `registered`, in bytes.
    pub(crate) registered_bytes: usize,
    /// Registry reference to the most recently compiled chunk.
    pub(crate) handle: i32,
    /// The shared `cjson` settings, which are reset before each script.
    pub(crate) json: *mut c_void,
    /// Lua heap size in bytes after the last task.
    pub(crate) memory: usize,
}

/// Work for the VM to do when it is next resumed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Task {
    /// Compile `text` and store the reference in `handle`.
    Compile,
    /// Run a chunk with `request` as its arguments, of which the first `keys` are keys.
    Run { handle: i32, keys: usize },
    /// Compile `text` and run it as a library.
    Load,
    /// Release a registry reference.
    Release(i32),
    /// Close the Lua state.
    Close,
}

impl Request {
    /// Removes all arguments.
    pub fn clear(&mut self) {
        self.bytes.clear();
        self.spans.clear();
    }

    /// Adds an argument.
    pub fn push(&mut self, argument: &[u8]) {
        let start = self.bytes.len();
        self.bytes.extend_from_slice(argument);
        self.end_argument(start);
    }

    /// Records the bytes appended since `start` as one argument.
    pub(crate) fn end_argument(&mut self, start: usize) {
        self.spans.push(Span {
            start: start as u32,
            end: self.bytes.len() as u32,
        });
    }

    /// Returns argument `i`.
    pub fn at(&self, i: usize) -> &[u8] {
        &self.bytes[self.spans[i].range()]
    }
}

impl Exchange {
    /// Creates an exchange that is not yet attached to a VM.
    pub(crate) fn new(dialect: Dialect) -> Self {
        Exchange {
            yielder: std::ptr::null(),
            dialect,
            task: Task::Close,
            request: Request::default(),
            reply: Vec::new(),
            result: Vec::new(),
            result_max: usize::MAX,
            text: Vec::new(),
            has_failed: false,
            reply_errors: ReplyErrors::default(),
            client_version: Version::Resp2,
            script_version: Version::Resp2,
            repl_targets: REPL_ALL,
            name: Vec::new(),
            is_killed: false,
            deadline: None,
            rng: rng_state_for_seed(0),
            scratch: Scratch::default(),
            choices: Vec::new(),
            registered: None,
            registered_bytes: 0,
            handle: 0,
            json: std::ptr::null_mut(),
            memory: 0,
        }
    }

    /// Returns the exchange from the running function's first upvalue.
    ///
    /// # Safety
    /// The function must have that upvalue. The reference must be exclusive and must not be held across
    /// [`Exchange::suspend`].
    pub(crate) unsafe fn of<'a>(state: State) -> &'a mut Exchange {
        // SAFETY: guaranteed by the caller; the exchange outlives the VM's functions.
        unsafe { &mut *ffi::lua_touserdata(state, ffi::lua_upvalueindex(1)).cast::<Exchange>() }
    }

    /// Returns the exchange from the Lua registry (a table that scripts cannot reach), for code without the upvalue,
    /// such as the debug hook.
    ///
    /// # Safety
    /// The aliasing rules of [`Exchange::of`] apply.
    pub(crate) unsafe fn from_registry<'a>(state: State) -> &'a mut Exchange {
        // SAFETY: the pointer was registered at VM creation, under a key that scripts cannot forge.
        unsafe {
            ffi::lua_pushlightuserdata(
                state,
                (&raw const REGISTRY_KEY).cast_mut().cast::<c_void>(),
            );
            ffi::lua_rawget_(state, ffi::LUA_REGISTRYINDEX);
            let exchange = ffi::lua_touserdata(state, -1).cast::<Exchange>();
            ffi::lua_pop(state, 1);
            &mut *exchange
        }
    }

    /// Stores the pointer for [`Exchange::from_registry`].
    ///
    /// # Safety
    /// The exchange must outlive the VM.
    pub(crate) unsafe fn register(exchange: *mut Exchange, state: State) {
        // SAFETY: Lua never dereferences light userdata.
        unsafe {
            ffi::lua_pushlightuserdata(
                state,
                (&raw const REGISTRY_KEY).cast_mut().cast::<c_void>(),
            );
            ffi::lua_pushlightuserdata(state, exchange.cast());
            ffi::lua_rawset(state, ffi::LUA_REGISTRYINDEX);
        }
    }

    /// Yields to the server until it resumes the script.
    ///
    /// # Safety
    /// The caller must run in the VM's coroutine and hold no reference to the exchange.
    pub(crate) unsafe fn suspend(exchange: *mut Exchange, step: Step) {
        // SAFETY: the yielder lives as long as the coroutine, in which the caller runs.
        unsafe {
            let yielder = (*exchange).yielder;
            (*yielder).suspend(step);
        }
    }
}

/// Propagates writes to both the AOF and replicas.
pub(crate) const REPL_ALL: u8 = 3;

/// The address of this static is the registry key. Its distinct value keeps it from being merged with another static.
static REGISTRY_KEY: u8 = 1;

/// An entry on the backtracking stack of the Lua pattern matcher: what to undo or try next after a mismatch. `at` is an
/// offset in the text, and `item` and `end` are offsets in the pattern.
#[derive(Debug, Clone, Copy)]
pub(crate) enum ChoicePoint {
    /// Discard the last capture.
    Opened,
    /// Reopen a capture.
    Closed(usize),
    /// Resume at these text and pattern offsets.
    Alternative { at: usize, item: usize },
    /// Retry a greedy item with one repetition fewer, down to text offset `min`.
    Greedy { min: usize, at: usize, item: usize },
    /// Retry a lazy item with one more repetition.
    Lazy { at: usize, item: usize, end: usize },
}

/// Returns the `math.random` state for a seed, as POSIX `srand48` does.
pub(crate) fn rng_state_for_seed(seed: i64) -> u64 {
    ((seed as u64) & 0xFFFF_FFFF) << 16 | 0x330E
}

/// Adds a function to the table on top of the stack, with the exchange as its first upvalue.
///
/// # Safety
/// The exchange must outlive the VM.
pub(crate) unsafe fn set_function(
    state: State,
    exchange: *mut Exchange,
    name: &[u8],
    function: Function,
) {
    // SAFETY: the closure takes the pointer off the stack.
    unsafe {
        ffi::lua_pushlightuserdata(state, exchange.cast());
        ffi::lua_pushcclosure(state, function, 1);
        raw::set(state, -2, name);
    }
}
