//! Lua, and its limits.

use super::{Client, port};

/// The reply, and whether a write at the beginning of the script has taken effect.
fn run(script: &str) -> (String, bool) {
    let port = port();
    let mut client = Client::new(&port);
    let script = format!("redis.call('set', KEYS[1], 'v') {script}");
    let reply = client.words(&["EVAL", &script, "1", "k", "10", "x"]);
    (reply, !client.values.is_empty())
}

#[test]
fn scripts_compute_as_lua_does() {
    for (script, reply) in [
        (
            "return {1 + 2 * 3 ^ 2, -2 ^ 2, 2 ^ 3 ^ 2, -7 % 3, 7 / 2, ARGV[1] * 2}",
            "*6 :19 :-4 :512 :2 :3 :20",
        ),
        ("return {true, false, nil, 1}", "*2 :1 $-1"),
        (
            "return 1e15 .. '|' .. 0.1 .. '|' .. 0x10",
            "$12 1e+15|0.1|16",
        ),
        ("return redis.call('echo', 1e15)", "$16 1000000000000000"),
        ("return nil and 1 or not 0 == false", ":1"),
        (
            "local a, b = 1 if b then a = 2 elseif a then local a = 3 else a = 4 end return a",
            ":1",
        ),
        (
            "local s = '' for i, v in ipairs(ARGV) do s = s .. i .. v end return s",
            "$5 1102x",
        ),
        ("--[[ return 1\n]] return #'\\65\\n' -- two", ":2"),
        ("local n = not 0 return -0 .. ''", "$2 -0"),
        ("local n = 0 return -0 .. -n", "$3 0-0"),
        ("local n = (2.5 - 0) ^ 2 return -0 .. ''", "$2 -0"),
        ("local n = 1 - 1 return -(0) * 2 .. ''", "$1 0"),
        ("local n = 1 / 0 return -0 .. ''", "$1 0"),
        ("return -0 .. 0", "$4 -0-0"),
        ("local function f() return 0 end return -0 .. ''", "$2 -0"),
        (
            "local n = 0 return (function() return -0 end)() .. -0",
            "$3 -00",
        ),
        ("return tonumber(ARGV[2])", "$-1"),
        (
            "if false then return cjson.decode('1') end return (table.unpack or unpack)({4})",
            ":4",
        ),
        (
            "local function counter() local n = 0 return function() n = n + 1 return n end end \
             local a, b = counter(), counter() a() return {a(), b()}",
            "*2 :2 :1",
        ),
        (
            "local t = {x = 1, 5} t[2] = 6 for k in pairs(t) do t[k] = nil end return next(t) == nil",
            ":1",
        ),
        (
            "local t = {} for i = 3, 1, -1 do t[i] = i end table.sort(t, function(a, b) return a > b end) return t",
            "*3 :3 :2 :1",
        ),
        (
            "return ('%5.1f|%03d'):format(math.pi, 7) .. ('a=1'):gsub('(%a)=(%d)', '%2%1')",
            "$11   3.1|0071a",
        ),
        (
            "return {pcall(error, {err = 'MINE x'})}",
            "*2 $-1 $6 MINE x",
        ),
        (
            "local t, s = {[1] = 'x', 'a'}, '' t[3] = 'c' t[2] = 'b' for _, v in pairs(t) do s = s .. v end return s",
            "$3 abc",
        ),
        (
            "return redis.call('incrbyfloat', KEYS[1], ('0'):rep(500))",
            "-ERR value is not a valid float",
        ),
        ("return redis.error_reply('no')", "-ERR no"),
        ("return redis.status_reply('a\\nb')", "+a b"),
        ("return redis.call('time')[1]", "$4 1000"),
        (
            "global = 1",
            "-ERR script: attempt to set a global variable",
        ),
        ("return redis.call('ping').ok", "$4 PONG"),
        ("return redis.pcall('incr', KEYS[1]).err ~= nil", ":1"),
        (
            "return ARGV[2] + 1",
            "-ERR script: attempt to perform arithmetic on a string value",
        ),
    ] {
        assert_eq!(run(script), (reply.to_owned(), true), "{script}");
    }
}

#[test]
fn a_script_beyond_the_library_or_a_limit_changes_nothing() {
    let doubled = |step: &str| format!("local a = 'x' {} return a", step.repeat(30));
    for (script, named) in [
        ("pcall(function() return cjson.decode('1') end)", "'cjson'"),
        ("local f = math.sin pcall(f, 1)", "'sin'"),
        ("return {double = 3.5}", "'double'"),
        (
            "for i = 1, 500 do string.format('%.99g', 1e308) end",
            "100000 steps",
        ),
        ("KEYS[1]:dump()", "'dump'"),
        ("break", "'break'"),
        (
            "while true do pcall(function() while true do end end) end",
            "100000 steps",
        ),
        (
            "local t = {} for i = 1, math.huge do t[i] = {} end",
            "100000 steps",
        ),
        ("unpack({}, 1, 2 ^ 30)", "100000 steps"),
        ("table.insert({}, -2 ^ 30, 1)", "100000 steps"),
        ("local t = {} t[1] = t return t", "nesting"),
        ("string.rep('x', 2 ^ 30)", "bytes of strings"),
        (
            "string.find(('a'):rep(60), ('a*'):rep(12) .. 'b')",
            "bytes of strings",
        ),
        (
            "string.gsub(('a'):rep(2000), '.', ('b'):rep(9000))",
            "bytes of strings",
        ),
        ("redis.pcall('lpush', KEYS[1], 1)", "'lpush'"),
        ("redis.pcall('get', 'other')", "another key"),
        ("redis.pcall('eval', 'return 1', 0)", "EVAL"),
        (&doubled("a = a .. a "), "bytes of strings"),
        (&doubled("a = {a, a} "), "100000 steps"),
        (
            &doubled("a = {{{{{{{{{{{{{{{{{{{{{{{{a}}}}}}}}}}}}}}}}}}}}}}}} "),
            "nesting",
        ),
        (&" ".repeat(16 << 10), "16384 bytes"),
    ] {
        let (reply, has_written) = run(script);
        assert!(reply.contains(named) && !has_written, "{script}: {reply}");
    }
    for (start, repeated) in [
        ("return ", "("),
        ("return ", "{"),
        ("return ", "not "),
        ("return 1", "+1"),
        ("return 1", "^1"),
        ("return KEYS", "[1]"),
        ("", "if 1 then "),
        ("", "do "),
        ("return ", "f("),
        ("return f", "()"),
        ("function KEYS", ".a"),
    ] {
        let (reply, _) = run(&format!("{start}{}", repeated.repeat(1500)));
        assert!(reply.contains("nesting"), "{repeated}: {reply}");
    }
}

#[test]
fn the_oldest_of_too_many_scripts_is_forgotten() {
    let port = port();
    let mut client = Client::new(&port);
    let call = "EVALSHA E0E1F9FABFC9D4800C877A703B823AC0578FF8DB 0";
    for number in 1..=1024 {
        client.call(&format!("SCRIPT LOAD 'return {number}'"));
    }
    assert_eq!(client.call(call), ":1");
    client.call("EVAL return 0");
    assert!(client.call(call).starts_with("-NOSCRIPT"));
}

#[test]
fn the_deepest_script_needs_half_of_a_threads_stack_at_most() {
    let deepest = || {
        for script in [
            "local function f() return f() end f()",
            "local function f() pcall(f) end f()",
            "local function f() for k in f do end end f()",
            "local function f() table.sort({1, 2, 3, 4, 5, 6, 7, 8}, f) end f()",
            "local function f() string.match('', ('()'):rep(60)) string.gsub('a', '.', f) end f()",
            &format!("return {}", "function() return ".repeat(100)),
            &format!("return {}", "{x = ".repeat(100)),
        ] {
            let (reply, has_written) = run(script);
            assert!(
                reply.contains("levels of") && !has_written,
                "{script}: {reply}"
            );
        }
    };
    let thread = std::thread::Builder::new()
        .stack_size(1 << 20)
        .spawn(deepest);
    thread.expect("started").join().expect("ended");
}

#[test]
fn consecutive_calls_get_other_microseconds_and_random_numbers() {
    let port = port();
    let mut client = Client::new(&port);
    for script in ["return redis.call('time')[2]", "return math.random(2 ^ 30)"] {
        let mut call = || client.words(&["EVAL", script, "1", "k"]);
        assert_ne!(call(), call());
    }
}
