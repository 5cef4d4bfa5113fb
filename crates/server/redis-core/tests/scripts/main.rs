//! Scripts: their limits and their sandbox. The test `oracle` compares their replies with Redis.

#![allow(clippy::unwrap_used)]

mod allowances;
mod refusals;
mod tier;

use std::sync::LazyLock;
use std::time::Instant;

use bytes::Bytes;
use dynamokv_redis_core::{
    Allowance, Change, Command, Context, Key, Protocol, Reply, check_script,
};

use crate::tier::by_tier;

static START: LazyLock<Instant> = LazyLock::new(Instant::now);

fn key() -> Key {
    Key::new("k".into(), None, Context::at(1_700_000_000_123))
}

fn command(words: &[&str]) -> Command {
    let words = words
        .iter()
        .map(|word| Bytes::copy_from_slice(word.as_bytes()));
    Command::parse(words.collect()).unwrap()
}

fn run(key: &mut Key, words: &[&str]) -> Reply {
    key.run(&command(words))
}

fn eval(key: &mut Key, script: &str) -> Reply {
    run(key, &["eval", script, "1", "k"])
}

fn text(reply: &Reply) -> String {
    let mut bytes = Vec::new();
    reply.encode(Protocol::Resp2, &mut bytes);
    String::from_utf8_lossy(&bytes).into_owned()
}

fn scripts(file: &str) -> impl Iterator<Item = &str> {
    file.lines().skip(1)
}

#[test]
#[ignore = "not checked: too slow for CI; `make verify-all` runs it"]
fn a_script_that_exceeds_a_limit_has_no_effect() {
    for script in scripts(include_str!("endless.lua")) {
        let mut context = Context::at(0);
        // Thirty times as fast, so that the test is soon over.
        context.stopwatch = Some(|| START.elapsed() * 30);
        let mut key = Key::new("k".into(), None, context);
        let reply = text(&eval(
            &mut key,
            &format!("redis.pcall('set', 'k', 1) {script}"),
        ));
        assert!(reply.contains("had no effect"), "{script}: {reply:.200}");
        assert_eq!(key.finish(), Change::None, "{script}");
    }
}

#[test]
fn a_limit_is_named_and_keeps_earlier_commands() {
    let mut key = key();
    run(&mut key, &["rpush", "k", "a"]);
    let reply = eval(
        &mut key,
        "redis.call('lpop', 'k') pcall(string.rep, 'x', 2^30)",
    );
    assert!(text(&reply).contains("limit of memory (64 MiB)"));
    assert_eq!(run(&mut key, &["llen", "k"]), Reply::Integer(1));
}

#[test]
fn the_scripts_of_a_transaction_share_their_work() {
    let mut key = key();

    // Reads of a long string count as much work, and take little time.
    while key.work() < by_tier(Allowance::FULL.work / 20 * 19, 0) {
        run(&mut key, &["setrange", "k", "4000000", "x"]);
        run(&mut key, &["get", "k"]);
    }

    let mut replies = (0..by_tier(50, 1000)).map(|_| eval(&mut key, "for i = 1, 2e5 do end"));
    assert_eq!(replies.next(), Some(Reply::Null));
    assert!(text(&replies.last().unwrap()).contains("limit of work"));
}

#[test]
fn ordinary_loads_stay_within_the_limits() {
    let divisor = by_tier(10, 1);
    let mut transaction = key();
    for count in 1..=1000 / divisor {
        assert_eq!(
            eval(&mut transaction, "return redis.call('incr', KEYS[1])"),
            Reply::Integer(count)
        );
    }
    for script in [
        "for i = 1, 1e5 / d do redis.call('ping') end",
        "for i = 1, 5000 / d do redis.call('hset', 'k', 'f' .. i, i) end redis.call('hgetall', 'k')",
        "redis.call('set', 'k', ('x'):rep(4e6)) redis.call('get', 'k')",
        "local t = {} for i = 1, 2000 do t[i] = {id = i} end cjson.decode(cjson.encode(t))",
        "local t = {} for i = 1, 5e5 / d do t[i] = i % 7 end for _, n in pairs(t) do t[1] = n end",
        "local t = {} for i = 1, 1e4 / d do t[i] = math.random() end table.sort(t)",
    ] {
        let script = format!("local d = {divisor} {script}");
        assert_eq!(eval(&mut key(), &script), Reply::Null, "{script}");
    }
}

#[test]
fn deep_recursion_is_an_error_on_a_small_stack() {
    let recurse = || {
        for script in scripts(include_str!("deep.lua")) {
            let reply = text(&eval(&mut key(), script));
            assert!(reply.contains("-ERR"), "{script}: {reply:.200}");
        }
    };
    let thread = std::thread::Builder::new().stack_size(2 << 20);
    thread.spawn(recurse).unwrap().join().unwrap();
}

#[test]
fn the_known_faults_of_lua_are_closed() {
    for line in scripts(include_str!("fixes.lua")) {
        let (script, part) = line.split_once(" -- ").unwrap();
        let reply = text(&eval(&mut key(), script));
        assert!(reply.contains(part), "{script}: {reply:.200}");
    }
}

#[test]
fn a_function_can_get_its_own_globals() {
    let script = "local function f() setfenv(2, {a = 1}) return b end
                  return setfenv(f, {b = 2, setfenv = setfenv})() + a";
    assert_eq!(eval(&mut key(), script), Reply::Integer(3));
}

#[test]
fn a_long_source_is_refused_with_its_limit() {
    let source = " ".repeat((160 << 10) + 1);
    let refusal = check_script(source.as_bytes()).unwrap_err();
    assert!(text(&refusal).contains("163841 bytes, and the limit is 160 KiB"));
    assert_eq!(eval(&mut key(), &source), refusal);
    assert_eq!(eval(&mut key(), &source[1..]), Reply::Null);
}

#[test]
fn nothing_leads_out_of_the_sandbox() {
    for name in
        "os io debug package require module dofile loadfile print newproxy coroutine".split(' ')
    {
        let reply = eval(&mut key(), &format!("return getfenv(0).{name}"));
        assert!(text(&reply).contains("nonexistent global"), "{name}");
    }
    for script in [
        "return string.dump or ('').dump",
        "return getmetatable('').__index",
        "return rawget(getfenv(type), 'dofile')",
        "return (loadstring('\\27Lua'))",
    ] {
        let reply = eval(
            &mut key(),
            &format!("return type((function() {script} end)())"),
        );
        assert_eq!(reply, Reply::bulk("nil"), "{script}");
    }
    assert!(text(&check_script(b"\x1bLua").unwrap_err()).contains("binary chunk"));
}

#[test]
fn no_state_passes_to_the_next_script() {
    let mut key = key();
    eval(
        &mut key,
        "cjson.encode_number_precision(1) redis.setresp(3)",
    );
    let reply = eval(&mut key, "return {cjson.encode(1.25), false}");
    assert_eq!(reply, Reply::Array(vec![Reply::bulk("1.25"), Reply::Null]));
}

#[test]
fn time_and_randomness_come_from_the_context() {
    let time = Reply::Array(vec![Reply::bulk("1700000000"), Reply::bulk("123000")]);
    assert_eq!(eval(&mut key(), "return redis.call('time')"), time);
    let random = |seed| {
        let mut context = Context::at(0);
        context.seed = seed;
        run(
            &mut Key::none(context),
            &["eval", "return math.random(1e9)", "0"],
        )
    };
    assert_eq!(random(1), random(1));
    assert_ne!(random(1), random(2));
}

#[test]
fn a_setting_turns_scripts_off() {
    let mut context = Context::at(0);
    context.runs_scripts = false;
    let reply = run(&mut Key::none(context), &["eval", "return 1", "0"]);
    assert!(text(&reply).contains("`redis-scripts` is off"));
}

#[test]
fn a_check_compiles_without_running() {
    let script = check_script(b"return 'loaded'").unwrap();
    assert_eq!(script.digest, "b534286061d4b9e4026607613b95c06c06015ae8");
    assert!(check_script(b"while true do end").is_ok());
    assert!(text(&check_script(b"x x").unwrap_err()).starts_with("-ERR Error compiling"));
}
