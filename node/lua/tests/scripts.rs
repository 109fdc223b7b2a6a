//! Script behavior, tested against a mock server.

use std::time::{Duration, Instant};

use almandine_lua::{Dialect, Invocation, LoadError, LuaVm, ServerInfo, Step};
use almandine_protocol::{Reply, Version};

const SERVER_INFO: ServerInfo = ServerInfo {
    redis_version: [7, 4, 0],
    server_name: "almandine",
    server_version: "0.1.0",
};

fn new_vm(dialect: Dialect) -> LuaVm {
    LuaVm::new(dialect, SERVER_INFO, 64 << 20).expect("VM creation succeeds")
}

/// Replies to the pending command as a mock server.
fn mock_reply(vm: &mut LuaVm) {
    let version = vm.script_version();
    let (request, out) = vm.request_and_reply();
    let mut reply = Reply::new(out, version);
    match request.at(0) {
        b"echo" => reply.bulk(request.at(1)),
        b"nothing" => reply.null(),
        b"number" => reply.integer(42),
        b"list" => {
            reply.array(3);
            reply.integer(1);
            reply.null();
            reply.bulk(b"three");
        }
        b"map" => {
            reply.map(1);
            reply.bulk(b"a");
            reply.double(1.5);
        }
        b"ping" => reply.simple("PONG"),
        _ => reply.error(b"ERR Unknown Redis command called from script"),
    }
}

/// Runs a script to completion and returns its reply.
fn run_on(vm: &mut LuaVm, source: &str, keys: usize, arguments: &[&str]) -> String {
    let chunk = match vm.compile(source.as_bytes()) {
        Ok(chunk) => chunk,
        Err(LoadError::Syntax(reason) | LoadError::Run(reason)) => {
            return String::from_utf8_lossy(&reason).into_owned();
        }
    };
    let request = vm.arguments();
    request.clear();
    for argument in arguments {
        request.push(argument.as_bytes());
    }
    let name = b"sha";
    vm.start(Invocation {
        chunk,
        name,
        keys,
        version: Version::Resp2,
    });
    loop {
        match vm.resume(None) {
            Step::Command => mock_reply(vm),
            Step::Permission => vm.reply().extend_from_slice(b":1\r\n"),
            Step::Log(_) | Step::Pause => {}
            Step::Done => break,
        }
    }
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).replace("\r\n", " ");
    let output = match vm.result() {
        Ok(reply) => text(reply).trim_end().to_owned(),
        Err(reason) => format!("-{}", text(reason)),
    };
    vm.release(chunk);
    output
}

fn run(source: &str) -> String {
    run_on(&mut new_vm(Dialect::Scripts), source, 0, &[])
}

#[track_caller]
fn assert_reply(source: &str, expected: &str) {
    assert_eq!(run(source), expected, "{source}");
}

#[test]
fn values_become_replies_as_in_redis() {
    assert_reply("return 1.9", ":1");
    assert_reply("return 1e30", ":-9223372036854775808");
    assert_reply("return true", ":1");
    assert_reply("return false", "$-1");
    assert_reply("return nil", "$-1");
    assert_reply("return 'a'", "$1 a");
    assert_reply("return {1,nil,3}", "*1 :1");
    assert_reply("return {ok='x\\ny'}", "+x y");
    assert_reply("return {err='x'}", "-x");
    assert_reply("return {double=1.5}", "$3 1.5");
    assert_reply("return {map={a=1}}", "*2 $1 a :1");
    assert_reply("return {set={a=true}}", "*1 $1 a");
    assert_reply("return {verbatim_string={format='txt',string='x'}}", "$1 x");
}

#[test]
fn replies_become_values_as_in_redis() {
    assert_reply("return redis.call('number') + 1", ":43");
    assert_reply("return redis.call('nothing') == false", ":1");
    assert_reply("redis.setresp(3) return redis.call('nothing') == nil", ":1");
    assert_reply("return redis.call('ping').ok", "$4 PONG");
    assert_reply("return redis.call('list')[3]", "$5 three");
    assert_reply(
        "redis.setresp(3) return redis.call('map').map.a.double",
        ":1",
    );
    assert_reply("return redis.call('echo', 0.1)", "$3 0.1");
    assert_reply("return redis.call('echo', 1e20)", "$5 1e+20");
    assert_reply("return redis.call('echo', -0.0)", "$1 0");
    assert_reply("return server.call('echo', 2^53)", "$16 9007199254740992");
}

#[test]
fn scripts_get_keys_and_argv_and_libraries_register_functions() {
    let mut scripts = new_vm(Dialect::Scripts);
    let output = run_on(
        &mut scripts,
        "return {KEYS[1], ARGV[1], #KEYS, #ARGV}",
        1,
        &["k", "a"],
    );
    assert_eq!(output, "*4 $1 k $1 a :1 :1");
    let mut functions = new_vm(Dialect::Functions);
    let library =
        b"\nredis.register_function('f', function(keys, args) return {keys[1], args[1]} end)";
    let registered = functions.load(library).expect("library loads");
    assert_eq!(registered.len(), 1);
    assert_eq!(registered[0].name, b"f");
}

#[test]
fn errors_include_line_number() {
    assert_reply(
        "\nerror('boo')",
        "-ERR user_script:2: boo script: sha, on @user_script:2.",
    );
    assert_reply(
        "error({err='MY boo'})",
        "-MY boo script: sha, on @user_script:1.",
    );
    assert_reply(
        "local a return a.b",
        "-ERR user_script:1: attempt to index local 'a' (a nil value) script: sha, on @user_script:1.",
    );
    assert_reply(
        "return redis.call('foo')",
        "-ERR Unknown Redis command called from script script: sha, on @user_script:1.",
    );
    assert_reply(
        "return redis.call()",
        "-ERR Please specify at least one argument for this redis lib call script: sha, on @user_script:1.",
    );
    assert_reply(
        "return redis.pcall('foo').err",
        "$44 ERR Unknown Redis command called from script",
    );
    assert_reply(
        "return {pcall(redis.call, 'foo')}",
        "*2 $-1 $44 ERR Unknown Redis command called from script",
    );
    assert_reply("syntax error", "user_script:1: '=' expected near 'error'");
    assert_reply(
        "return string.format('%d', 'x')",
        "-ERR user_script:1: bad argument #2 to 'format' (number expected, got string) script: sha, on @user_script:1.",
    );
}

#[test]
fn shared_globals_are_read_only() {
    const REFUSED: &str = "Attempt to modify a readonly table";
    for script in [
        "x = 1",
        "string.x = 1",
        "redis.call = 1",
        "rawset(redis, 'x', 1)",
        "setmetatable(_G, {})",
        "table.insert(redis, 1)",
        "getmetatable('').__index = 1",
        "KEYS = 1",
        "_G._G = 1",
        "for name in pairs(_G) do _G[name] = nil end",
        "cjson.null = 1",
    ] {
        let output = run(script);
        assert!(output.contains(REFUSED), "{script}: {output}");
    }
    assert_reply(
        "return x",
        "-ERR user_script:1: Script attempted to access nonexistent global variable 'x' script: sha, on @user_script:1.",
    );
    assert_reply("return rawget(_G, 'x')", "$-1");
    assert_reply(
        "local n = 0 for name in pairs(redis) do n = n + 1 end return n > 10",
        ":1",
    );
    assert_reply("return type(rawget(_G, 'redis'))", "$5 table");
}

#[test]
fn hostile_scripts_get_errors() {
    for (script, reason) in [
        ("return ('x'):rep(1e9)", "not enough memory"),
        (
            "local t = {} while true do t[#t + 1] = ('x'):rep(1000 + #t) end",
            "not enough memory",
        ),
        (
            "local function f() return 1 + f() end return f()",
            "stack overflow",
        ),
        (
            "return unpack({}, -2147483648, 2147483647)",
            "too many results to unpack",
        ),
        ("return unpack({}, 0, 9000)", "too many results to unpack"),
        (
            "return string.find(('a'):rep(1e5), ('a?'):rep(1e5))",
            "pattern too complex",
        ),
        (
            "return loadstring(string.dump(function() end))()",
            "attempt to call a nil value",
        ),
        ("return cjson.decode(('['):rep(1e5))", "too many nested"),
        (
            "return cmsgpack.unpack(('\\145'):rep(1e5))",
            "stack overflow",
        ),
        (
            "return (('(').rep('(', 1e4) .. 'x')()",
            "attempt to call a string value",
        ),
        (
            "return loadstring('return ' .. ('('):rep(1e5))()",
            "attempt to call a nil value",
        ),
        (
            "local s = 'x' for i = 1, 40 do s = s .. s end",
            "not enough memory",
        ),
    ] {
        let output = run(script);
        assert!(output.contains(reason), "{script}: {output}");
    }
}

#[test]
fn nested_pcall_grows_stack() {
    assert_reply(
        "local function f(n) if n == 0 then return end return pcall(f, n - 1) end return select('#', f(100))",
        ":100",
    );
}

#[test]
fn script_yields_at_deadline_and_can_be_killed() {
    let mut vm = new_vm(Dialect::Scripts);
    let endless = "while true do pcall(function() while true do end end) end";
    let chunk = vm.compile(endless.as_bytes()).expect("script compiles");
    vm.arguments().clear();
    let invocation = Invocation {
        chunk,
        name: b"sha",
        keys: 0,
        version: Version::Resp2,
    };
    vm.start(invocation);
    for _ in 0..3 {
        let deadline = Instant::now() + Duration::from_millis(5);
        assert_eq!(vm.resume(Some(deadline)), Step::Pause);
    }
    vm.kill();
    assert_eq!(vm.resume(None), Step::Done);
    let reason = vm.result().expect_err("a killed script fails");
    assert!(
        reason.starts_with(b"ERR Script killed by user with SCRIPT KILL..."),
        "{reason:?}"
    );
    assert_eq!(run_on(&mut vm, "return 1", 0, &[]), ":1");
    vm.start(invocation);
    assert_eq!(vm.resume(Some(Instant::now())), Step::Pause);
    // Dropping the VM with a suspended script must succeed.
}

#[test]
fn library_output_matches_redis() {
    assert_reply(
        "return cjson.encode({12345678901234567, 1e15, 0.1, 1/3, -0.0, 1e300, 123456789012345, 7})",
        "$80 [1.2345678901235e+16,1e+15,0.1,0.33333333333333,-0,1e+300,1.2345678901234e+14,7]",
    );
    assert_reply("return cjson.encode({[1]=1,[3]=3})", "$10 [1,null,3]");
    assert_reply(
        "return cjson.encode({[1.5]='x/y\\1\\127'})",
        "$26 {\"1.5\":\"x\\/y\\u0001\\u007f\"}",
    );
    assert_reply(
        "return cjson.decode('[1,{\"a\":[2.5,null,\"\\\\u00e9\"]}]')[2].a[3]",
        "$2 é",
    );
    assert_reply(
        "return cjson.decode('[1 2]')",
        "-ERR user_script:1: Expected comma or array end but found T_NUMBER at character 4 script: sha, on @user_script:1.",
    );
    assert_reply(
        "return {cmsgpack.unpack(cmsgpack.pack(1, -33, 300, 'x', {1, 2}, {a = 1.5}))}",
        "*6 :1 :-33 :300 $1 x *2 :1 :2 *0",
    );
    assert_reply(
        "return {cmsgpack.unpack_limit('\\1\\2\\3', 2, 1)}",
        "*3 :-1 :2 :3",
    );
    assert_reply(
        "return {struct.unpack('>I2s', struct.pack('>I2s', 258, 'ab'))}",
        "*3 :258 $2 ab :6",
    );
    assert_reply("return struct.size('>I2i4d')", ":14");
    assert_reply("return bit.tohex(-1, -4)", "$4 FFFF");
    assert_reply(
        "return {bit.rol(1, 31), bit.bswap(1), bit.arshift(-8, 1), bit.band('7', 3.7)}",
        "*4 :-2147483648 :16777216 :-4 :4",
    );
    assert_reply(
        "math.randomseed(7) return {math.random(10), math.random(10), math.random(5, 9)}",
        "*3 :3 :7 :6",
    );
    assert_reply(
        "return redis.sha1hex('')",
        "$40 da39a3ee5e6b4b0d3255bfef95601890afd80709",
    );
    assert_reply("return cjson.encode_max_depth(1)", ":1");
}

#[test]
fn cjson_settings_reset_between_scripts() {
    let mut vm = new_vm(Dialect::Scripts);
    run_on(&mut vm, "cjson.encode_number_precision(3)", 0, &[]);
    assert_eq!(
        run_on(&mut vm, "return cjson.encode(1.23456)", 0, &[]),
        "$7 1.23456"
    );
}

#[test]
fn failed_library_registers_nothing() {
    let mut functions = new_vm(Dialect::Functions);
    let mut reason = |source: &str| match functions.load(source.as_bytes()) {
        Ok(registered) => format!("{registered:?}"),
        Err(LoadError::Syntax(text) | LoadError::Run(text)) => {
            String::from_utf8_lossy(&text).into_owned()
        }
    };
    assert_eq!(
        reason("\nx = 1"),
        "ERR user_function:2: Attempt to modify a readonly table"
    );
    assert_eq!(
        reason("\nreturn y"),
        "ERR user_function:2: Script attempted to access nonexistent global variable 'y'"
    );
    assert_eq!(
        reason("\nredis.call('ping')"),
        "ERR user_function:2: Script attempted to access nonexistent global variable 'call'"
    );
    assert_eq!(
        reason("\n syntax error"),
        "user_function:2: '=' expected near 'error'"
    );
    assert_eq!(reason("while true do end"), "ERR FUNCTION LOAD timeout");
    assert_eq!(
        reason("redis.register_function('f-g', function() end)"),
        "ERR Library names can only contain letters, numbers, or underscores(_) and must be at least one character long"
    );
    assert_eq!(reason(""), "[]");
}
