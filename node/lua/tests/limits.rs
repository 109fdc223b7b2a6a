//! Extreme integers, long strings and large buffers: a script gets a result or an error, within its memory limit.
#![expect(unsafe_code, reason = "implements a counting allocator")]

use std::alloc::{GlobalAlloc, Layout, System};
use std::cell::Cell;
use std::time::{Duration, Instant};

use almandine_lua::{Dialect, Invocation, LoadError, LuaVm, ServerInfo, Step};
use almandine_protocol::Version;

const SERVER_INFO: ServerInfo = ServerInfo {
    redis_version: [7, 4, 0],
    server_name: "almandine",
    server_version: "0.1.0",
};
const LIMIT: u32 = 16 << 20;
const MIB: isize = 1 << 20;

thread_local! {
    /// Bytes that this thread has allocated and not freed, and their peak.
    static ALLOCATED: Cell<(isize, isize)> = const { Cell::new((0, 0)) };
}

struct CountingAllocator;

#[global_allocator]
static ALLOCATOR: CountingAllocator = CountingAllocator;

fn count(old: usize, new: usize) {
    let (now, peak) = ALLOCATED.get();
    let now = now - old as isize + new as isize;
    ALLOCATED.set((now, peak.max(now)));
}

// SAFETY: every call is passed on to the system allocator.
unsafe impl GlobalAlloc for CountingAllocator {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        count(0, layout.size());
        // SAFETY: the caller's guarantees hold for `System` too.
        unsafe { System.alloc(layout) }
    }

    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        count(layout.size(), 0);
        // SAFETY: as above.
        unsafe { System.dealloc(block, layout) }
    }

    unsafe fn realloc(&self, block: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        count(layout.size(), size);
        // SAFETY: as above.
        unsafe { System.realloc(block, layout, size) }
    }
}

fn new_vm() -> LuaVm {
    LuaVm::new(Dialect::Scripts, SERVER_INFO, LIMIT).expect("VM creation succeeds")
}

/// Runs a script and returns the start of its reply or error. A script that is still running after `timeout` is killed.
fn run_for(vm: &mut LuaVm, source: &str, timeout: Option<Duration>) -> String {
    let chunk = vm.compile(source.as_bytes()).expect("script compiles");
    vm.arguments().clear();
    vm.start(Invocation {
        chunk,
        name: b"sha",
        keys: 0,
        version: Version::Resp2,
    });
    let deadline = timeout.map(|timeout| Instant::now() + timeout);
    loop {
        match vm.resume(deadline) {
            Step::Command | Step::Permission => vm.reply().extend_from_slice(b":1\r\n"),
            Step::Log(_) => {}
            Step::Pause => vm.kill(),
            Step::Done => break,
        }
    }
    let (Ok(text) | Err(text)) = vm.result();
    let text = String::from_utf8_lossy(&text[..text.len().min(200)]).replace("\r\n", " ");
    vm.release_buffers();
    vm.release(chunk);
    text.trim_end().to_owned()
}

fn run(source: &str) -> String {
    run_for(&mut new_vm(), source, None)
}

#[test]
fn unpack_refuses_every_range_that_overflows() {
    for range in [
        "2147483648, 2147483647",
        "-2147483648, 2147483647",
        "0, 2147483647",
        "-2147483648, 0",
        "2^32, 2^31 - 1",
        "2^32 + 2^31, -1",
    ] {
        let reply = run(&format!("return unpack({{}}, {range})"));
        assert!(
            reply.contains("too many results to unpack"),
            "{range}: {reply}"
        );
    }
    for edge in ["2^31 - 1", "-2^31"] {
        let source = format!("return {{unpack({{[{edge}] = 7}}, {edge}, {edge})}}");
        assert_eq!(run(&source), "*1 :7");
    }
}

/// Covers every library function that takes an integer. A failure here is a crash, a panic or a hang.
#[test]
fn extreme_integers_give_a_result_or_an_error() {
    const NUMBERS: [&str; 13] = [
        "0",
        "1",
        "-1",
        "2^31 - 1",
        "2^31",
        "-2^31",
        "-2^31 - 1",
        "2^32",
        "2^63 - 1024",
        "2^63",
        "-2^63",
        "1/0",
        "0/0",
    ];
    const CALLS: [&str; 31] = [
        "unpack({1, 2}, a, b)",
        "select(a, b)",
        "error('x', a)",
        "tonumber('1', a)",
        "collectgarbage('step', a)",
        "ipairs({})({[1] = 1}, a)",
        "next({[1] = 1}, a)",
        "({1, 2})[a]",
        "table.concat({1, 2}, ',', a, b)",
        "table.insert({1, 2}, a, b)",
        "table.remove({1, 2}, a)",
        "('abc'):sub(a, b)",
        "('abc'):byte(a, b)",
        "string.char(a)",
        "('abc'):rep(a)",
        "('abc'):find('b', a), ('abc'):find('.', a), ('abc'):match('.', a)",
        "('abc'):gsub('b', 'x', a)",
        "('%c %d %x %99.99f'):format(a, a, b, b)",
        "math.ldexp(a, b)",
        "math.randomseed(a), math.random(a, b)",
        "bit.tohex(a, b), bit.lshift(a, b), bit.rol(a, b)",
        "struct.unpack('!8bi8', ('x'):rep(32), a)",
        "struct.unpack('dc0', struct.pack('d', a))",
        "struct.pack('i8I32', a, b), struct.size('c' .. ('%.0f'):format(a))",
        "cmsgpack.unpack_one('\\1\\2', a)",
        "cmsgpack.unpack_limit('\\1\\2', a, b)",
        "cmsgpack.pack({[a] = b})",
        "cjson.encode_sparse_array(false, a, b), cjson.encode({[100] = 1})",
        "cjson.encode_max_depth(a), cjson.encode({[b] = 1})",
        "redis.log(a, b)",
        "redis.set_repl(a), redis.setresp(b)",
    ];
    let mut vm = new_vm();
    for call in CALLS {
        for (a, b) in NUMBERS.iter().flat_map(|a| NUMBERS.map(|b| (a, b))) {
            let source = format!("local a, b = {a}, {b} return {{{call}}}");
            run_for(&mut vm, &source, Some(Duration::from_millis(2)));
            assert!(!vm.is_dead(), "{source}");
        }
    }
}

#[test]
fn inputs_of_published_vulnerabilities_are_harmless() {
    // CVE-2025-49844: the collector runs while the parser reads the first token. The name is truncated at its NUL, so
    // the parser creates a string that the script does not reference.
    let collected = "for i = 1, 3000 do
        local name = 'chunk' .. i
        local _, reason = loadstring(('x'):rep(i * 10) .. ' = = 1', '=' .. name .. '\\0')
        assert(reason:find(name .. ':1:', 1, true), reason)
    end return 1";
    assert_eq!(run(collected), ":1");
    for (source, expected) in [
        // CVE-2025-46818
        ("return getfenv", "nonexistent global"),
        ("return setfenv", "nonexistent global"),
        ("return newproxy", "nonexistent global"),
        ("getmetatable('').__index = {}", "readonly table"),
        ("setmetatable(1, {})", "table expected"),
        // CVE-2025-46819, within the memory limit
        (
            "local e = ('='):rep(1e6) return loadstring('return [' .. e .. '[x]' .. e .. ']')()",
            "$1 x",
        ),
        // CVE-2024-31449
        ("return bit.tohex(65535, -2147483648)", "$8 0000FFFF"),
        // CVE-2022-24834
        (
            "return #cjson.encode(('\\1'):rep(4e6))",
            "not enough memory",
        ),
        // CVE-2020-14147
        (
            "return struct.pack('>I2147483648', '10')",
            "integral size overflow",
        ),
        // CVE-2014-5461
        (
            "return loadstring('local function f(' .. ('p,'):rep(190) .. '...) return 1 end return f()')()",
            ":1",
        ),
    ] {
        let reply = run(source);
        assert!(reply.contains(expected), "{source}: {reply}");
    }
}

/// Builds two tables whose keys differ only at one byte position. If the hash ignored that byte, all keys would
/// collide, and `pairs` would visit both tables in the same order, determined by insertion alone.
#[test]
fn the_string_hash_depends_on_every_byte() {
    let source = "
    local function order(length, position, step)
        local before, after, keys, seen = ('x'):rep(position - 1), ('x'):rep(length - position), {}, {}
        for i = 1, 32 do keys[before .. string.char(i * step % 251) .. after] = i end
        for _, i in pairs(keys) do seen[#seen + 1] = i end
        return table.concat(seen, ' ')
    end
    for _, length in ipairs{31, 32, 100, 256, 257, 500, 1031} do
        for position = 1, length do
            if order(length, position, 1) == order(length, position, 37) then return {length, position} end
        end
    end
    return 'none'";
    assert_eq!(run(source), "$4 none");
}

/// Defines a string of 1 MiB and a table that refers to it 200 times.
const REPEATED: &str = "local s, t = ('x'):rep(2^20), {} for i = 1, 200 do t[i] = s end";

/// Runs a script, and returns its reply, its peak memory and the memory that it leaves allocated.
fn measure(source: &str) -> (String, isize, isize) {
    let mut vm = new_vm();
    ALLOCATED.set((0, 0));
    let reply = run_for(&mut vm, source, None);
    let (retained, peak) = ALLOCATED.get();
    assert_eq!(run_for(&mut vm, "return cjson.encode({1})", None), "$3 [1]");
    (reply, peak, retained)
}

#[test]
fn library_buffers_count_against_the_memory_limit() {
    for call in [
        "cjson.encode(t)",
        "cjson.encode_sparse_array(false, 0) cjson.encode({[4e7] = 1})",
        "cmsgpack.pack(t)",
        "cmsgpack.pack(unpack(t))",
        "local a = {} for i = 1, 3 do a[i] = a end cmsgpack.pack(a)",
        "struct.pack(('c0'):rep(200), unpack(t))",
    ] {
        let (reply, peak, retained) = measure(&format!("{REPEATED} {call}"));
        assert!(reply.contains("not enough memory"), "{call}: {reply}");
        assert!(peak <= LIMIT as isize + MIB, "{call}: peak of {peak} bytes");
        assert!(retained < MIB, "{call}: {retained} bytes left");
    }
}

#[test]
fn requests_log_lines_and_results_are_bounded() {
    for call in [
        "redis.call('echo', unpack(t))",
        "redis.acl_check_cmd('echo', unpack(t))",
        "redis.log(redis.LOG_DEBUG, unpack(t))",
        "return t",
        "for i = 1, 200 do t[i] = {ok = s} end return t",
    ] {
        let (reply, peak, retained) = measure(&format!("{REPEATED} {call}"));
        assert!(reply.contains("not enough memory"), "{call}: {reply}");
        // A vector reserves up to twice what it holds.
        assert!(peak <= 3 * LIMIT as isize, "{call}: peak of {peak} bytes");
        assert!(retained < 2 * MIB, "{call}: {retained} bytes left");
    }
}

#[test]
fn buffers_are_freed_when_a_script_ends() {
    const SETUP: &str = "local s, t = ('x'):rep(2^16), {} for i = 1, 100 do t[i] = s end";
    for (call, expected) in [
        ("t[101] = type cjson.encode(t)", "type not supported"),
        ("struct.pack(('c0'):rep(101), unpack(t))", "string expected"),
        ("return redis.call('echo', unpack(t))", ":1"),
        ("redis.log(redis.LOG_DEBUG, unpack(t))", "$-1"),
        ("return t", "*100"),
    ] {
        let (reply, _, retained) = measure(&format!("{SETUP} {call}"));
        assert!(reply.contains(expected), "{call}: {reply}");
        assert!(retained < 2 * MIB, "{call}: {retained} bytes left");
    }
}

#[test]
fn a_script_can_use_the_memory_of_an_encoder_that_failed() {
    let source = "local s, t = ('x'):rep(2^16), {} for i = 1, 200 do t[i] = s end t[201] = type
        assert(not pcall(cjson.encode, t))
        return #('y'):rep(6e6)";
    assert_eq!(run(source), ":6000000");
}

#[test]
fn garbage_does_not_make_an_encoder_fail() {
    let source = "local t, n = {}, 0 for i = 1, 80 do t[i] = ('x'):rep(2^16) end
        for i = 1, 10 do t[1] = i n = n + #cmsgpack.pack(t) end
        return n > 5e7";
    assert_eq!(run(source), ":1");
}

#[test]
fn function_registrations_are_bounded() {
    let mut vm =
        LuaVm::new(Dialect::Functions, SERVER_INFO, 1 << 20).expect("VM creation succeeds");
    let library = "local s = ('x'):rep(2^16) for i = 1, 100 do
        redis.register_function{function_name = 'f' .. i, callback = function() end, description = s} end";
    let failure = vm.load(library.as_bytes()).err();
    assert_eq!(
        failure,
        Some(LoadError::Run(b"ERR not enough memory".to_vec()))
    );
}
