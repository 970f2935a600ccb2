//! The subset of Lua, and its limits.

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
        ("return tonumber(ARGV[2])", "$-1"),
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
fn a_script_beyond_the_subset_or_a_limit_changes_nothing() {
    let doubled = |step: &str| format!("local a = 'x' {} return a", step.repeat(30));
    for (script, named) in [
        ("if false then return cjson.decode('1') end", "'cjson'"),
        ("local function f() end", "'function'"),
        ("for i = 1, 2 do end", "loop"),
        ("global = 1", "'global'"),
        ("redis.pcall('hset', KEYS[1], 1, 2)", "'hset'"),
        ("redis.pcall('get', 'other')", "another key"),
        ("redis.pcall('eval', 'return 1', 0)", "EVAL"),
        (&doubled("a = a .. a "), "bytes of strings"),
        (&doubled("a = {a, a} "), "1000 steps"),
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
