//! A script that Redis would have run to its end is not applied in part.

use dynamokv_redis_core::Reply;

use crate::{eval, key, run, text};

/// Runs a script after it has popped one of two jobs. Returns its reply, and the jobs left.
fn after_a_pop(script: &str) -> (String, Reply) {
    let mut key = key();
    run(&mut key, &["rpush", "k", "a", "b"]);
    let reply = eval(&mut key, &format!("redis.call('lpop', 'k') {script}"));
    (text(&reply), run(&mut key, &["llen", "k"]))
}

#[test]
fn a_script_that_a_refusal_ends_has_no_effect() {
    for (script, part) in [
        ("redis.call('rpush', 'k:taken', 'a')", "-CROSSSLOT "),
        ("return redis.pcall('rename', 'k', 'b')", "-CROSSSLOT "),
        ("error(redis.pcall('get', 'b'))", "-CROSSSLOT "),
        ("assert(pcall(redis.call, 'get', 'b'))", "CROSSSLOT "),
        ("redis.call('PUBLISH', 'c', 'm')", "not serve 'publish'"),
        ("redis.call('xlen', 'k')", "not serve 'xlen'"),
        ("redis.call('rpush', 'k', ('x'):rep(5e6))", "the limit is"),
        ("redis.call('restore', 'k', 0, 'x', 'replace')", "DUMP"),
        ("cjson.decode(('['):rep(200))", "too many nested"),
        ("cmsgpack.unpack(('\\145'):rep(200))", "Too many nested"),
        ("string.find('', ('a?'):rep(300))", "too complex"),
        ("local function f() assert(pcall(f)) end f()", "overflow"),
        ("loadstring((' '):rep(2e5))", "the limit is 160 KiB"),
        ("coroutine.create(type)", "nonexistent global"),
    ] {
        let (reply, left) = after_a_pop(script);
        assert!(reply.contains(part), "{script}: {reply}");
        assert_eq!(left, Reply::Integer(2), "{script}");
    }
}

#[test]
fn a_script_that_ends_by_itself_keeps_its_writes() {
    for script in [
        "error('mine')",
        "return redis.error_reply('CROSSSLOT mine')",
        "redis.call('incr', 'k')",
        "redis.call('no-such-command')",
        "redis.call('multi')",
        "cjson.decode_max_depth(1) cjson.decode('[[]]')",
        "redis.pcall('publish', 'c', 'm')",
        "redis.pcall('publish', 'c', 'm') error('mine')",
    ] {
        assert_eq!(after_a_pop(script).1, Reply::Integer(1), "{script}");
    }
}
