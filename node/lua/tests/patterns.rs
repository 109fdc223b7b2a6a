//! Checks that the pattern matcher agrees with stock Lua and that slow operations are interruptible.
#![expect(unsafe_code, reason = "the reference is Lua's C library")]

use std::time::{Duration, Instant};

use almandine_lua::{Chunk, Dialect, Invocation, LuaVm, ServerInfo, Step};
use almandine_protocol::Version;
use mlua_sys as ffi;

const SERVER_INFO: ServerInfo = ServerInfo {
    redis_version: [7, 4, 0],
    server_name: "almandine",
    server_version: "0.1.0",
};

/// Exercises every pattern function on the text and pattern in `ARGV`.
const PATTERN_SCRIPT: &str = r"
local out = {}
local function note(...)
  for i = 1, select('#', ...) do out[#out + 1] = tostring((select(i, ...))) end
  out[#out + 1] = '|'
end
local text, pattern = ARGV[1], ARGV[2]
note(pcall(string.find, text, pattern))
note(pcall(string.find, text, pattern, -3))
note(pcall(string.find, text, pattern, 2, true))
note(pcall(string.match, text, pattern, 3))
note(pcall(string.gsub, text, pattern, '<%0%1%%>'))
note(pcall(string.gsub, text, pattern, '%2', 2))
note(pcall(string.gsub, text, pattern, 'new'))
note(pcall(string.gsub, text, pattern, { a = 'x', b = false, ab = 7 }, 3))
note(pcall(string.gsub, text, pattern, function(...) return select('#', ...) .. ':' .. tostring((...)) end))
local is_good, next = pcall(string.gmatch, text, pattern)
for i = 1, 20 do
  local found = { pcall(next) }
  note(unpack(found))
  if not found[1] or found[2] == nil then break end
end
return table.concat(out, ',')
";

fn new_vm() -> LuaVm {
    LuaVm::new(Dialect::Scripts, SERVER_INFO, 64 << 20).expect("VM creation succeeds")
}

fn start(vm: &mut LuaVm, chunk: Chunk, arguments: &[&[u8]]) {
    let request = vm.arguments();
    request.clear();
    for argument in arguments {
        request.push(argument);
    }
    vm.start(Invocation {
        chunk,
        name: b"sha",
        keys: 0,
        version: Version::Resp2,
    });
}

/// A stock Lua VM with [`PATTERN_SCRIPT`] compiled on top of its stack.
struct StockLua(*mut ffi::lua_State);

impl StockLua {
    fn new() -> Self {
        let source = format!("local ARGV = {{...}} {PATTERN_SCRIPT}");
        // SAFETY: only out-of-memory errors can be raised here.
        unsafe {
            let state = ffi::luaL_newstate();
            for open in [ffi::luaopen_base, ffi::luaopen_table, ffi::luaopen_string] {
                ffi::lua_pushcclosure(state, open, 0);
                ffi::lua_call(state, 0, 0);
            }
            let status =
                ffi::luaL_loadbuffer(state, source.as_ptr().cast(), source.len(), c"".as_ptr());
            assert_eq!(status, ffi::LUA_OK);
            StockLua(state)
        }
    }

    fn run(&mut self, arguments: [&[u8]; 2]) -> Vec<u8> {
        let state = self.0;
        // SAFETY: the script returns a string, which is copied before it is popped.
        unsafe {
            ffi::lua_pushvalue(state, -1);
            for argument in arguments {
                ffi::lua_pushlstring_(state, argument.as_ptr().cast(), argument.len());
            }
            assert_eq!(ffi::lua_pcall(state, 2, 1, 0), ffi::LUA_OK);
            let mut length = 0;
            let start = ffi::lua_tolstring(state, -1, &raw mut length);
            let result = std::slice::from_raw_parts(start.cast::<u8>(), length).to_vec();
            ffi::lua_pop(state, 1);
            result
        }
    }
}

impl Drop for StockLua {
    fn drop(&mut self) {
        // SAFETY: the VM is closed once.
        unsafe { ffi::lua_close(self.0) }
    }
}

/// A deterministic xorshift generator.
struct Rng(u64);

impl Rng {
    fn below(&mut self, bound: usize) -> usize {
        self.0 ^= self.0 << 13;
        self.0 ^= self.0 >> 7;
        self.0 ^= self.0 << 17;
        (self.0 >> 16) as usize % bound
    }

    fn word(&mut self, parts: &[&str], max_parts: usize) -> Vec<u8> {
        let count = self.below(max_parts + 1);
        let parts = (0..count).flat_map(|_| parts[self.below(parts.len())].bytes());
        parts.collect()
    }
}

#[test]
fn matches_like_stock_lua() {
    const CASES: usize = 20_000;
    const ITEMS: &[&str] = &[
        "a", "b", ".", "%a", "%W", "%s", "%z", "%b()", "%bab", "%f[b]", "%f[^%w]", "%1", "%2",
        "[ab]", "[^a]", "[%w-]", "[a-c]", "[]]", "[", "]", "%", "^", "$", "*", "+", "-", "?", "*",
        "-", "(", ")", "()", "(", ")", "\0",
    ];
    let mut stock = StockLua::new();
    let mut ours = new_vm();
    let chunk = ours
        .compile(PATTERN_SCRIPT.as_bytes())
        .expect("script compiles");
    let mut rng = Rng(0x9E37_79B9_7F4A_7C15);
    let mut matching = 0;
    for _ in 0..CASES {
        let text = rng.word(
            &["a", "a", "b", "ab", "(", ")", " ", "-", "]", "\0", "\u{b}"],
            12,
        );
        let pattern = rng.word(ITEMS, 7);
        let expected = stock.run([&text, &pattern]);
        start(&mut ours, chunk, &[&text, &pattern]);
        assert_eq!(ours.resume(None), Step::Done);
        let actual = ours
            .result()
            .map_err(|error| error.escape_ascii().to_string());
        let actual = actual.expect("the script catches all errors");
        let actual = &actual[actual
            .iter()
            .position(|byte| *byte == b'\n')
            .map_or(0, |end| end + 1)..actual.len() - 2];
        assert_eq!(
            actual.escape_ascii().to_string(),
            expected.escape_ascii().to_string(),
            "{:?} in {:?}",
            pattern.escape_ascii().to_string(),
            text.escape_ascii().to_string(),
        );
        matching += usize::from(actual.starts_with(b"true,1"));
    }
    assert!(matching > CASES / 20, "only {matching} cases matched");
}

/// A width or precision selects `sprintf`.
#[test]
fn formatting_shortcuts_match_sprintf() {
    const SCRIPT: &str = r"
        local function check(n)
            assert(tostring(n) == ('%.14g'):format(n), n)
            assert(('%d %i'):format(n, n) == ('%1d %1i'):format(n, n), n)
        end
        for _, n in ipairs({ 0, 1e14 - 1, 1e14, 2^63, 1/0, 0/0 }) do check(n) check(-n) end
        math.randomseed(1)
        for i = 1, 2000 do
            local n = (math.random() - 0.5) * 10^(i % 20)
            check(n) check(math.floor(n))
            local pad, text = ('-'):rep(7000 + i), ('x'):rep(1 + i % 120) .. ('\0y'):rep(i % 2)
            assert((pad .. '%s'):format(text) == pad .. ('%1s'):format(text), i)
        end
        return 1";
    let mut vm = new_vm();
    let chunk = vm.compile(SCRIPT.as_bytes()).expect("script compiles");
    start(&mut vm, chunk, &[]);
    while vm.resume(None) != Step::Done {}
    let result = vm
        .result()
        .map_err(|error| error.escape_ascii().to_string());
    assert_eq!(result.expect("the texts are equal"), b":1\r\n");
}

/// Each script would run for at least minutes if it were not killed.
#[test]
fn slow_operations_yield_and_can_be_killed() {
    /// Creates a table of 30 entries whose length is 2^29.
    const SPARSE: &str = "local t = {} for i = 29, 0, -1 do t[2^i] = 1 end assert(#t == 2^29)";
    for source in [
        "return string.find(('a'):rep(1e5), '.-.-.-.-b')",
        "return string.find(('a'):rep(1e5), ('a?'):rep(1e4) .. 'b')",
        "return string.find(('('):rep(1e6), '%b()')",
        "return string.gsub(('a'):rep(1e6), 'a-b', '')",
        "for match in string.gmatch(('a'):rep(1e6), 'a*b') do end",
        "while true do local s = ('x'):rep(5e6) end",
        "local s = ('x'):rep(1e5) while true do local t = s .. 'x' end",
        "local t = {} while true do table.insert(t, 1, 1) end",
        "return load(function() return 'x ' end)",
        "table.insert({}, -2^31, 1)",
        "table.insert({}, 2^31, 1)",
        &format!("{SPARSE} table.insert(t, 1, 1)"),
        &format!("{SPARSE} table.remove(t, 1)"),
        &format!("{SPARSE} table.sort(t, redis.debug)"),
        &format!("{SPARSE} table.foreachi(t, math.randomseed)"),
    ] {
        let mut vm = new_vm();
        let chunk = vm.compile(source.as_bytes()).expect("script compiles");
        start(&mut vm, chunk, &[]);
        for _ in 0..2 {
            let deadline = Instant::now() + Duration::from_millis(1);
            assert_eq!(vm.resume(Some(deadline)), Step::Pause, "{source}");
        }
        vm.kill();
        assert_eq!(vm.resume(None), Step::Done, "{source}");
        let reason = vm.result().expect_err("a killed script fails");
        assert!(reason.starts_with(b"ERR Script killed"), "{source}");
    }
}
