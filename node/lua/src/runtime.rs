//! The Lua VM, which runs one script at a time in a coroutine with a separate stack.
//!
//! When a script needs the server, it is suspended and [`LuaVm::resume`] returns a [`Step`]. The script borrows nothing
//! from the server, which may do other work before resuming it.

use std::ffi::c_int;
use std::mem::ManuallyDrop;
use std::time::{Duration, Instant};

use almandine_protocol::{Reply, Span, Version};
use corosensei::stack::DefaultStack;
use corosensei::{Coroutine, CoroutineResult, Yielder};
use mlua_sys as ffi;

use crate::library::cjson;
use crate::library::guards::BYTECODE_MARKER;
use crate::sandbox;
use crate::vm::errors::ReplyErrors;
use crate::vm::exchange::{
    Chunk, Dialect, Exchange, REPL_ALL, RegisteredFunction, Request, ServerInfo, Step, Task,
};
use crate::vm::heap::Heap;
use crate::vm::interrupt::hook;
use crate::vm::raw::{Function, State};
use crate::vm::{errors, from_lua, raw};

/// Coroutine stack size in bytes. Only touched pages use physical memory.
const STACK_SIZE: usize = 16 << 20;
/// Lua instructions between deadline checks. Kept low because a single concatenation of long strings can cost as much
/// as a million other instructions.
const HOOK_INTERVAL: c_int = 1_000;
/// Time allowed for a library to register its functions.
const LOAD_TIMEOUT: Duration = Duration::from_millis(500);
/// Buffer capacity retained between uses, in bytes.
const RETAINED_CAPACITY: usize = 1 << 20;

/// A failure to compile a script or load a library, with the message for the client.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum LoadError {
    /// The source does not parse.
    Syntax(Vec<u8>),
    /// The library raised an error while loading.
    Run(Vec<u8>),
}

/// Describes a script or function call.
#[derive(Debug, Clone, Copy)]
pub struct Invocation<'a> {
    /// The compiled code.
    pub chunk: Chunk,
    /// The SHA1 or function name, for error messages.
    pub name: &'a [u8],
    /// Number of leading arguments that are keys.
    pub keys: usize,
    /// The client's RESP version.
    pub version: Version,
}

/// A sandboxed, suspendable Lua interpreter.
pub struct LuaVm {
    exchange: *mut Exchange,
    coroutine: ManuallyDrop<Coroutine<(), Step, ()>>,
    /// Whether a script has started and not yet finished.
    is_running: bool,
}

impl LuaVm {
    /// Creates an empty VM. `memory_max` limits, in bytes, the Lua heap and separately each request, log line and
    /// result.
    ///
    /// # Errors
    /// Fails if there is not enough memory.
    pub fn new(dialect: Dialect, server_info: ServerInfo, memory_max: u32) -> Result<Self, String> {
        let stack = DefaultStack::new(STACK_SIZE).map_err(|error| error.to_string())?;
        let exchange = Box::into_raw(Box::new(Exchange::new(dialect)));
        let coroutine = Coroutine::with_stack(stack, move |yielder, ()| {
            // SAFETY: `exchange` is not freed before the coroutine finishes.
            unsafe { serve(exchange, yielder, server_info, memory_max) }
        });
        let mut vm = LuaVm {
            exchange,
            coroutine: ManuallyDrop::new(coroutine),
            is_running: false,
        };
        vm.resume(None);
        match vm.is_dead() {
            true => Err("not enough memory for scripts".into()),
            false => Ok(vm),
        }
    }

    fn exchange(&mut self) -> &mut Exchange {
        // SAFETY: the coroutine is suspended while the caller runs.
        unsafe { &mut *self.exchange }
    }

    /// Returns whether an unrecoverable out-of-memory error has made the VM unusable.
    pub fn is_dead(&self) -> bool {
        self.coroutine.done()
    }

    /// Compiles a script.
    ///
    /// # Errors
    /// Returns the parser's message, without `ERR`.
    pub fn compile(&mut self, source: &[u8]) -> Result<Chunk, LoadError> {
        self.set_source(source);
        self.task(Task::Compile);
        let exchange = self.exchange();
        match exchange.has_failed {
            true => Err(LoadError::Syntax(std::mem::take(&mut exchange.text))),
            false => Ok(Chunk(exchange.handle)),
        }
    }

    /// Runs a library and returns the functions that it registers.
    ///
    /// # Errors
    /// Returns the syntax or runtime error, after releasing any functions already registered.
    pub fn load(&mut self, source: &[u8]) -> Result<Vec<RegisteredFunction>, LoadError> {
        self.set_source(source);
        self.exchange().registered = Some(Vec::new());
        self.exchange().registered_bytes = 0;
        self.exchange().deadline = Some(Instant::now() + LOAD_TIMEOUT);
        self.task(Task::Load);
        let exchange = self.exchange();
        let registered = exchange.registered.take().unwrap_or_default();
        if !exchange.has_failed {
            return Ok(registered);
        }
        let text = std::mem::take(&mut exchange.text);
        // The load task leaves `handle` at 0 unless the source compiles.
        let is_syntax = exchange.handle == 0;
        for function in registered {
            self.release(function.chunk);
        }
        Err(match is_syntax {
            true => LoadError::Syntax(text),
            false => LoadError::Run(text),
        })
    }

    /// Releases a compiled chunk.
    pub fn release(&mut self, chunk: Chunk) {
        self.task(Task::Release(chunk.0));
    }

    fn set_source(&mut self, source: &[u8]) {
        let exchange = self.exchange();
        exchange.text.clear();
        exchange.text.extend_from_slice(source);
    }

    /// Runs a task that needs nothing from the server to completion.
    fn task(&mut self, task: Task) {
        debug_assert!(!self.is_running, "a script is already running");
        self.exchange().task = task;
        while self.step() != Step::Done {}
    }

    /// Returns the argument buffer for the next script. The caller clears it, then pushes the keys followed by the
    /// other arguments.
    pub fn arguments(&mut self) -> &mut Request {
        &mut self.exchange().request
    }

    /// Prepares a script with the buffered arguments. [`LuaVm::resume`] runs it.
    pub fn start(&mut self, invocation: Invocation<'_>) {
        debug_assert!(!self.is_running, "a script is already running");
        self.is_running = true;
        let exchange = self.exchange();
        exchange.task = Task::Run {
            handle: invocation.chunk.0,
            keys: invocation.keys,
        };
        exchange.name.clear();
        exchange.name.extend_from_slice(invocation.name);
        exchange.client_version = invocation.version;
        exchange.script_version = Version::Resp2;
        exchange.repl_targets = REPL_ALL;
        exchange.is_killed = false;
        exchange.result_max = usize::MAX;
        cjson::reset(exchange);
    }

    /// Limits the result of the script that has been started. A [`LuaVm::result`] longer than `bytes` is incomplete.
    pub fn limit_result(&mut self, bytes: usize) {
        self.exchange().result_max = bytes;
    }

    /// Runs the script until it needs the server, finishes or reaches `deadline`.
    pub fn resume(&mut self, deadline: Option<Instant>) -> Step {
        self.exchange().deadline = deadline;
        let step = self.step();
        if step == Step::Done {
            self.is_running = false;
        }
        step
    }

    fn step(&mut self) -> Step {
        if self.is_dead() {
            return Step::Done;
        }
        match self.coroutine.resume(()) {
            CoroutineResult::Yield(step) => step,
            CoroutineResult::Return(()) => {
                let exchange = self.exchange();
                exchange.has_failed = true;
                exchange.text.clear();
                exchange.text.extend_from_slice(b"ERR not enough memory");
                exchange.reply_errors = ReplyErrors::single(&exchange.text, false);
                Step::Done
            }
        }
    }

    /// Returns whether a script has started and not yet finished.
    pub fn is_running(&self) -> bool {
        self.is_running
    }

    /// Makes the script abort when it is next resumed.
    pub fn kill(&mut self) {
        self.exchange().is_killed = true;
    }

    /// Returns the command that the script wants to run or check.
    pub fn request(&mut self) -> &Request {
        &self.exchange().request
    }

    /// Returns the cleared reply buffer, to be filled with RESP in [`LuaVm::script_version`].
    pub fn reply(&mut self) -> &mut Vec<u8> {
        let reply = &mut self.exchange().reply;
        reply.clear();
        reply.shrink_to(RETAINED_CAPACITY);
        reply
    }

    /// Returns the pending command and the cleared reply buffer.
    pub fn request_and_reply(&mut self) -> (&Request, &mut Vec<u8>) {
        let exchange = self.exchange();
        exchange.reply.clear();
        exchange.reply.shrink_to(RETAINED_CAPACITY);
        (&exchange.request, &mut exchange.reply)
    }

    /// Returns the RESP version selected by `redis.setresp`.
    pub fn script_version(&mut self) -> Version {
        self.exchange().script_version
    }

    /// Returns whether writes currently propagate to the AOF and to replicas, as set by `redis.set_repl`.
    pub fn repl_targets(&mut self) -> (bool, bool) {
        let repl_targets = self.exchange().repl_targets;
        (repl_targets & 1 != 0, repl_targets & 2 != 0)
    }

    /// Returns the message for [`Step::Log`].
    pub fn text(&mut self) -> &[u8] {
        &self.exchange().text
    }

    /// Returns the RESP reply of the finished script.
    ///
    /// # Errors
    /// Returns the error message, starting with its code, if the script failed.
    pub fn result(&mut self) -> Result<&[u8], &[u8]> {
        let exchange = self.exchange();
        match exchange.has_failed {
            true => Err(&exchange.text),
            false => Ok(&exchange.result),
        }
    }

    /// Returns `None` if the finished script's reply contains no error. Otherwise returns the codes of its errors,
    /// except those passed on from a command, which the server has already counted.
    pub fn error_codes(&mut self) -> Option<impl Iterator<Item = &str>> {
        self.exchange().reply_errors.codes()
    }

    /// Frees the large buffers of a script that has ended. Its result is no longer available afterwards.
    pub fn release_buffers(&mut self) {
        let exchange = self.exchange();
        exchange.reply_errors = ReplyErrors::default();
        for buffer in [
            &mut exchange.request.bytes,
            &mut exchange.reply,
            &mut exchange.result,
            &mut exchange.text,
        ] {
            buffer.clear();
            buffer.shrink_to(RETAINED_CAPACITY);
        }
        exchange.request.spans.clear();
        exchange
            .request
            .spans
            .shrink_to(RETAINED_CAPACITY / size_of::<Span>());
    }

    /// Returns the Lua heap size in bytes as of the last completed task.
    pub fn memory(&mut self) -> usize {
        self.exchange().memory
    }
}

impl Drop for LuaVm {
    /// Aborts any suspended script first, so that the coroutine can close the Lua state.
    fn drop(&mut self) {
        if self.is_running {
            self.kill();
            while self.resume(None) != Step::Done {}
        }
        if !self.is_dead() {
            self.exchange().task = Task::Close;
            self.step();
        }
        // SAFETY: the coroutine has finished, so the exchange has no other user; both are dropped once.
        unsafe {
            ManuallyDrop::drop(&mut self.coroutine);
            drop(Box::from_raw(self.exchange));
        }
    }
}

/// The coroutine body, which runs tasks until the VM is closed.
///
/// # Safety
/// `exchange` must stay valid until this returns.
unsafe fn serve(
    exchange: *mut Exchange,
    yielder: &Yielder<(), Step>,
    server_info: ServerInfo,
    memory_max: u32,
) {
    let heap = Heap::new(memory_max);
    let mut setup = (exchange, server_info);
    // SAFETY: `yielder`, `heap` and `setup` live on this stack until the VM is closed.
    unsafe {
        (*exchange).yielder = yielder;
        let state = heap.new_state();
        if state.is_null() {
            return;
        }
        // An error here means out of memory. The VM is then dead, and its owner replaces it.
        ffi::lua_cpcall(state, serve_protected, (&raw mut setup).cast());
        ffi::lua_close(state);
    }
}

/// The part of [`serve`] that may raise Lua errors. Its argument points to the exchange and the server info.
unsafe extern "C-unwind" fn serve_protected(state: State) -> c_int {
    // SAFETY: `serve` passes that pointer. A Lua error skips destructors, but no callee owns a value that needs
    // dropping when it raises one.
    unsafe {
        let (exchange, server_info) =
            *ffi::lua_touserdata(state, 1).cast::<(*mut Exchange, ServerInfo)>();
        set_up(state, exchange, server_info);
        while (*exchange).task != Task::Close {
            run_task(state, exchange);
            (*exchange).memory = Heap::of(state).used();
            Exchange::suspend(exchange, Step::Done);
        }
    }
    0
}

/// The standard libraries from which the sandbox takes its functions.
const LIBRARIES: [Function; 5] = [
    ffi::luaopen_base,
    ffi::luaopen_table,
    ffi::luaopen_string,
    ffi::luaopen_math,
    ffi::luaopen_os,
];

/// Lua stack indexes of the error handler and the task dispatcher.
const HANDLER: c_int = 1;
const DISPATCHER: c_int = 2;

unsafe fn set_up(state: State, exchange: *mut Exchange, server_info: ServerInfo) {
    // SAFETY: the frame is empty; the sandbox pushes the real globals.
    unsafe {
        let dialect = (*exchange).dialect;
        ffi::luaL_checkstack_(state, 32, c"scripts".as_ptr());
        ffi::lua_settop(state, 0);
        for open in LIBRARIES {
            ffi::lua_pushcclosure(state, open, 0);
            ffi::lua_call(state, 0, 0);
        }
        Exchange::register(exchange, state);
        ffi::lua_pushcclosure(state, errors::error_handler, 0);
        ffi::lua_pushlightuserdata(state, exchange.cast());
        sandbox::build(state, exchange, dialect, server_info);
        sandbox::push_loading_globals(state, exchange, server_info);
        ffi::lua_pushvalue(state, HANDLER);
        ffi::lua_pushcclosure(state, dispatch_task, 4);
        ffi::lua_sethook(state, Some(hook), ffi::LUA_MASKCOUNT, HOOK_INTERVAL);
        // Start with a no-op task, whose completion signals that the VM is ready.
        (*exchange).task = Task::Release(ffi::LUA_NOREF);
    }
}

/// Runs the current task in protected mode and records any error.
unsafe fn run_task(state: State, exchange: *mut Exchange) {
    // SAFETY: no reference to the exchange is held while Lua runs.
    unsafe {
        (*exchange).has_failed = false;
        (*exchange).reply_errors = ReplyErrors::default();
        ffi::lua_pushvalue(state, DISPATCHER);
        let status = ffi::lua_pcall(state, 0, 0, HANDLER);
        let heap = Heap::of(state);
        (*exchange).scratch.release(heap);
        if status != ffi::LUA_OK {
            if status == ffi::LUA_ERRMEM {
                heap.collect(state);
            }
            (*exchange).has_failed = true;
            errors::describe(state, &mut *exchange);
            let is_counted = errors::is_counted(state, -1);
            (*exchange).reply_errors = ReplyErrors::single(&(*exchange).text, is_counted);
            ffi::lua_settop(state, DISPATCHER);
        }
        if (*exchange).is_killed {
            // Killing the script made Lua call the hook on every line; go back to every `HOOK_INTERVAL` instructions.
            ffi::lua_sethook(state, Some(hook), ffi::LUA_MASKCOUNT, HOOK_INTERVAL);
        }
        if heap.has_much_garbage() {
            heap.collect(state);
        }
    }
}

/// The values that the [`dispatch_task`] closure captures (its upvalues). The first is the exchange.
const GLOBALS: c_int = ffi::lua_upvalueindex(2);
const LOADING_GLOBALS: c_int = ffi::lua_upvalueindex(3);
const INNER_HANDLER: c_int = ffi::lua_upvalueindex(4);

unsafe extern "C-unwind" fn dispatch_task(state: State) -> c_int {
    // SAFETY: no branch holds a reference to the exchange while a script runs.
    unsafe {
        let exchange: *mut Exchange = Exchange::of(state);
        match (*exchange).task {
            Task::Run { handle, keys } => run(state, exchange, handle, keys),
            Task::Compile => {
                if compile(state, exchange) {
                    (*exchange).handle = ffi::luaL_ref(state, ffi::LUA_REGISTRYINDEX);
                }
            }
            Task::Load => load(state, exchange),
            Task::Release(handle) => ffi::luaL_unref(state, ffi::LUA_REGISTRYINDEX, handle),
            Task::Close => {}
        }
    }
    0
}

unsafe fn run(state: State, exchange: *mut Exchange, handle: c_int, keys: usize) {
    // SAFETY: arguments are copied by Lua before the script overwrites them.
    unsafe {
        ffi::lua_rawgeti_(state, ffi::LUA_REGISTRYINDEX, handle);
        let request = &(*exchange).request;
        let count = request.spans.len();
        push_arguments(state, exchange, 0, keys);
        push_arguments(state, exchange, keys, count);
        match (*exchange).dialect {
            Dialect::Functions => ffi::lua_call(state, 2, 1),
            Dialect::Scripts => {
                raw::set(state, GLOBALS, b"ARGV");
                raw::set(state, GLOBALS, b"KEYS");
                ffi::lua_call(state, 0, 1);
            }
        }
        let exchange = &mut *exchange;
        exchange.result.clear();
        let mut reply = Reply::new(&mut exchange.result, exchange.client_version)
            .limited_to(exchange.result_max);
        from_lua::write(
            state,
            &mut reply,
            &mut exchange.reply_errors,
            exchange.script_version,
        );
    }
}

unsafe fn push_arguments(state: State, exchange: *mut Exchange, from: usize, to: usize) {
    // SAFETY: the table is directly below each pushed argument.
    unsafe {
        ffi::lua_createtable(state, (to - from) as c_int, 0);
        for i in from..to {
            let request = &(*exchange).request;
            raw::push(state, request.at(i));
            ffi::lua_rawseti_(state, -2, (i - from + 1) as c_int);
        }
    }
}

/// Compiles `exchange.text` and pushes the function. On failure, stores the error in `exchange.text` and returns false.
unsafe fn compile(state: State, exchange: *mut Exchange) -> bool {
    // SAFETY: the chunk name is static, so it outlives the parser.
    unsafe {
        let name = match (*exchange).dialect {
            Dialect::Scripts => c"@user_script",
            Dialect::Functions => c"@user_function",
        };
        let exchange = &mut *exchange;
        // Bytecode can escape the sandbox. A leading space makes Lua treat it as source, which fails to parse.
        if exchange.text.first() == Some(&BYTECODE_MARKER) {
            exchange.text.insert(0, b' ');
        }
        let (text, length) = (exchange.text.as_ptr().cast(), exchange.text.len());
        let status = ffi::luaL_loadbuffer(state, text, length, name.as_ptr());
        if status == ffi::LUA_OK {
            return true;
        }
        exchange.has_failed = true;
        exchange.text.clear();
        let reason = raw::string(state, -1).unwrap_or(b"not enough memory");
        exchange.text.extend_from_slice(reason);
        false
    }
}

unsafe fn load(state: State, exchange: *mut Exchange) {
    // SAFETY: the globals are restored whether or not the library fails.
    unsafe {
        (*exchange).handle = 0;
        ffi::lua_pushvalue(state, INNER_HANDLER);
        let handler = ffi::lua_gettop(state);
        if !compile(state, exchange) {
            return;
        }
        // Any nonzero value shows `LuaVm::load` that the source has compiled.
        (*exchange).handle = ffi::LUA_REFNIL;
        ffi::lua_pushvalue(state, LOADING_GLOBALS);
        sandbox::swap_globals(state);
        ffi::lua_insert(state, -2);
        let status = ffi::lua_pcall(state, 0, 0, handler);
        // The stack holds the previous globals, and above them the error, if any.
        if status == ffi::LUA_OK {
            sandbox::swap_globals(state);
            return;
        }
        ffi::lua_insert(state, -2);
        sandbox::swap_globals(state);
        ffi::lua_pop(state, 1);
        (*exchange).has_failed = true;
        errors::describe(state, &mut *exchange);
    }
}
