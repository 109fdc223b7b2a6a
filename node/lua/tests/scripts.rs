//! Script behavior, tested against a mock server.

use std::time::{Duration, Instant};

use almandine_lua::{Dialect, Failure, Invocation, Machine, Names, Step};
use almandine_protocol::{Reply, Version};

const NAMES: Names = Names {
    redis_version: "7.4.0",
    server_name: "almandine",
    server_version: "0.1.0",
};

fn machine(dialect: Dialect) -> Machine {
    Machine::new(dialect, NAMES, 64 << 20).expect("there is memory")
}

/// Replies to the pending command as a mock server.
fn answer(machine: &mut Machine) {
    let version = machine.script_version();
    let (request, out) = machine.request_and_reply();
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
fn run_on(machine: &mut Machine, source: &str, keys: usize, arguments: &[&str]) -> String {
    let chunk = match machine.compile(source.as_bytes()) {
        Ok(chunk) => chunk,
        Err(Failure::Syntax(reason) | Failure::Run(reason)) => {
            return String::from_utf8_lossy(&reason).into_owned();
        }
    };
    let request = machine.arguments();
    request.clear();
    for argument in arguments {
        request.push(argument.as_bytes());
    }
    let name = b"sha";
    machine.begin(Invocation {
        chunk,
        name,
        keys,
        version: Version::Resp2,
    });
    loop {
        match machine.resume(None) {
            Step::Command => answer(machine),
            Step::Permission => machine.reply().extend_from_slice(b":1\r\n"),
            Step::Log(_) | Step::Pause => {}
            Step::Done => break,
        }
    }
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).replace("\r\n", " ");
    let said = match machine.result() {
        Ok(reply) => text(reply).trim_end().to_owned(),
        Err(reason) => format!("-{}", text(reason)),
    };
    machine.release(chunk);
    said
}

fn run(source: &str) -> String {
    run_on(&mut machine(Dialect::Scripts), source, 0, &[])
}

#[track_caller]
fn says(source: &str, expected: &str) {
    assert_eq!(run(source), expected, "{source}");
}

#[test]
fn values_become_replies_as_in_redis() {
    says("return 1.9", ":1");
    says("return 1e30", ":-9223372036854775808");
    says("return true", ":1");
    says("return false", "$-1");
    says("return nil", "$-1");
    says("return 'a'", "$1 a");
    says("return {1,nil,3}", "*1 :1");
    says("return {ok='x\\ny'}", "+x y");
    says("return {err='x'}", "-x");
    says("return {double=1.5}", "$3 1.5");
    says("return {map={a=1}}", "*2 $1 a :1");
    says("return {set={a=true}}", "*1 $1 a");
    says("return {verbatim_string={format='txt',string='x'}}", "$1 x");
}

#[test]
fn replies_become_values_as_in_redis() {
    says("return redis.call('number') + 1", ":43");
    says("return redis.call('nothing') == false", ":1");
    says("redis.setresp(3) return redis.call('nothing') == nil", ":1");
    says("return redis.call('ping').ok", "$4 PONG");
    says("return redis.call('list')[3]", "$5 three");
    says(
        "redis.setresp(3) return redis.call('map').map.a.double",
        ":1",
    );
    says("return redis.call('echo', 0.1)", "$3 0.1");
    says("return redis.call('echo', 1e20)", "$5 1e+20");
    says("return redis.call('echo', -0.0)", "$1 0");
    says("return server.call('echo', 2^53)", "$16 9007199254740992");
}

#[test]
fn keys_and_arguments_are_globals_of_scripts_and_arguments_of_functions() {
    let mut scripts = machine(Dialect::Scripts);
    let said = run_on(
        &mut scripts,
        "return {KEYS[1], ARGV[1], #KEYS, #ARGV}",
        1,
        &["k", "a"],
    );
    assert_eq!(said, "*4 $1 k $1 a :1 :1");
    let mut functions = machine(Dialect::Functions);
    let library =
        b"\nredis.register_function('f', function(keys, args) return {keys[1], args[1]} end)";
    let declared = functions.load(library).expect("a library");
    assert_eq!(declared.len(), 1);
    assert_eq!(declared[0].name, b"f");
}

#[test]
fn errors_tell_the_line() {
    says(
        "\nerror('boo')",
        "-ERR user_script:2: boo script: sha, on @user_script:2.",
    );
    says(
        "error({err='MY boo'})",
        "-MY boo script: sha, on @user_script:1.",
    );
    says(
        "local a return a.b",
        "-ERR user_script:1: attempt to index local 'a' (a nil value) script: sha, on @user_script:1.",
    );
    says(
        "return redis.call('foo')",
        "-ERR Unknown Redis command called from script script: sha, on @user_script:1.",
    );
    says(
        "return redis.call()",
        "-ERR Please specify at least one argument for this redis lib call script: sha, on @user_script:1.",
    );
    says(
        "return redis.pcall('foo').err",
        "$44 ERR Unknown Redis command called from script",
    );
    says(
        "return {pcall(redis.call, 'foo')}",
        "*2 $-1 $44 ERR Unknown Redis command called from script",
    );
    says("syntax error", "user_script:1: '=' expected near 'error'");
    says(
        "return string.format('%d', 'x')",
        "-ERR user_script:1: bad argument #2 to 'format' (number expected, got string) script: sha, on @user_script:1.",
    );
}

#[test]
fn nobody_changes_what_others_see() {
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
        let said = run(script);
        assert!(said.contains(REFUSED), "{script}: {said}");
    }
    says(
        "return x",
        "-ERR user_script:1: Script attempted to access nonexistent global variable 'x' script: sha, on @user_script:1.",
    );
    says("return rawget(_G, 'x')", "$-1");
    says(
        "local n = 0 for name in pairs(redis) do n = n + 1 end return n > 10",
        ":1",
    );
    says("return type(rawget(_G, 'redis'))", "$5 table");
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
        let said = run(script);
        assert!(said.contains(reason), "{script}: {said}");
    }
}

#[test]
fn results_of_one_pcall_in_the_other_find_room() {
    says(
        "local function f(n) if n == 0 then return end return pcall(f, n - 1) end return select('#', f(100))",
        ":100",
    );
}

#[test]
fn a_script_rests_when_its_time_is_up_and_ends_when_it_is_killed() {
    let mut machine = machine(Dialect::Scripts);
    let endless = "while true do pcall(function() while true do end end) end";
    let chunk = machine.compile(endless.as_bytes()).expect("it is Lua");
    machine.arguments().clear();
    let begin = Invocation {
        chunk,
        name: b"sha",
        keys: 0,
        version: Version::Resp2,
    };
    machine.begin(begin);
    for _ in 0..3 {
        let until = Instant::now() + Duration::from_millis(5);
        assert_eq!(machine.resume(Some(until)), Step::Pause);
    }
    machine.kill();
    assert_eq!(machine.resume(None), Step::Done);
    let reason = machine.result().expect_err("it was killed");
    assert!(
        reason.starts_with(b"ERR Script killed by user with SCRIPT KILL..."),
        "{reason:?}"
    );
    assert_eq!(run_on(&mut machine, "return 1", 0, &[]), ":1");
    machine.begin(begin);
    assert_eq!(machine.resume(Some(Instant::now())), Step::Pause);
    // Dropping the VM with a suspended script must succeed.
}

#[test]
fn libraries_write_what_those_of_redis_do() {
    says(
        "return cjson.encode({12345678901234567, 1e15, 0.1, 1/3, -0.0, 1e300, 123456789012345, 7})",
        "$80 [1.2345678901235e+16,1e+15,0.1,0.33333333333333,-0,1e+300,1.2345678901234e+14,7]",
    );
    says("return cjson.encode({[1]=1,[3]=3})", "$10 [1,null,3]");
    says(
        "return cjson.encode({[1.5]='x/y\\1\\127'})",
        "$26 {\"1.5\":\"x\\/y\\u0001\\u007f\"}",
    );
    says(
        "return cjson.decode('[1,{\"a\":[2.5,null,\"\\\\u00e9\"]}]')[2].a[3]",
        "$2 é",
    );
    says(
        "return cjson.decode('[1 2]')",
        "-ERR user_script:1: Expected comma or array end but found T_NUMBER at character 4 script: sha, on @user_script:1.",
    );
    says(
        "return {cmsgpack.unpack(cmsgpack.pack(1, -33, 300, 'x', {1, 2}, {a = 1.5}))}",
        "*6 :1 :-33 :300 $1 x *2 :1 :2 *0",
    );
    says(
        "return {cmsgpack.unpack_limit('\\1\\2\\3', 2, 1)}",
        "*3 :-1 :2 :3",
    );
    says(
        "return {struct.unpack('>I2s', struct.pack('>I2s', 258, 'ab'))}",
        "*3 :258 $2 ab :6",
    );
    says("return struct.size('>I2i4d')", ":14");
    says("return bit.tohex(-1, -4)", "$4 FFFF");
    says(
        "return {bit.rol(1, 31), bit.bswap(1), bit.arshift(-8, 1), bit.band('7', 3.7)}",
        "*4 :-2147483648 :16777216 :-4 :4",
    );
    says(
        "math.randomseed(7) return {math.random(10), math.random(10), math.random(5, 9)}",
        "*3 :3 :7 :6",
    );
    says(
        "return redis.sha1hex('')",
        "$40 da39a3ee5e6b4b0d3255bfef95601890afd80709",
    );
    says("return cjson.encode_max_depth(1)", ":1");
}

#[test]
fn settings_of_one_script_are_not_those_of_the_next() {
    let mut machine = machine(Dialect::Scripts);
    run_on(&mut machine, "cjson.encode_number_precision(3)", 0, &[]);
    assert_eq!(
        run_on(&mut machine, "return cjson.encode(1.23456)", 0, &[]),
        "$7 1.23456"
    );
}

#[test]
fn a_library_that_fails_leaves_nothing() {
    let mut functions = machine(Dialect::Functions);
    let mut reason = |source: &str| match functions.load(source.as_bytes()) {
        Ok(declared) => format!("{declared:?}"),
        Err(Failure::Syntax(text) | Failure::Run(text)) => {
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
