//! An allowance decides whether a script ends, never what it returns.

use bytes::Bytes;
use dynamokv_redis_core::{Allowance, Answer, Change, Exceeded, Program, Protocol};
use proptest::prelude::*;

use crate::tier::by_tier;
use crate::{command, key, scripts};

const EXAMPLES: &str = include_str!("../oracle/scripts.lua");

fn eval(script: &str, allowance: Allowance) -> Result<(Answer, Change), Exceeded> {
    let command = command(&["eval", script, "1", "k", "10", "b"]);
    Program::new(vec![command], Protocol::Resp2).run_within(key(), None, allowance, &mut 0)
}

fn with_memory(bytes: usize) -> Allowance {
    let mut allowance = Allowance::FULL;
    allowance.memory_bytes = bytes;
    allowance
}

#[test]
fn locks_and_rate_limiters_are_light() {
    for script in [
        "redis.call('set', KEYS[1], ARGV[2], 'nx', 'px', 500)
         if redis.call('get', KEYS[1]) == ARGV[2] then return redis.call('del', KEYS[1]) end",
        "local now = tonumber(redis.call('time')[1])
         redis.call('zremrangebyscore', KEYS[1], 0, now - 60)
         local left = math.max(0, ARGV[1] - redis.call('zcard', KEYS[1]))
         redis.call('zadd', KEYS[1], now, cjson.encode({string.format('%d', left)}))
         return redis.call('expire', KEYS[1], 60)",
    ] {
        let (answer, _) = eval(script, Allowance::LIGHT).unwrap();
        assert_eq!(answer.replies, [Bytes::from(":1\r\n")]);
    }
}

#[test]
fn no_endless_script_is_light_or_catches_its_limit() {
    for script in scripts(include_str!("endless.lua")) {
        let caught = format!("pcall(function() {script} end)");
        assert!(eval(script, Allowance::LIGHT).is_err(), "{script}");
        assert!(
            script.ends_with("return t") || eval(&caught, Allowance::LIGHT).is_err(),
            "{script}"
        );
    }
}

#[test]
fn buffers_outside_lua_count_as_memory() {
    let divisor = by_tier(4, 1);
    let setup = "local s, t = ('x'):rep(1e5 / d), {} for i = 1, 100 do t[i] = s end";
    for script in [
        "return t",
        "pcall(redis.call, 'ping', unpack(t))",
        "pcall(cjson.encode, {t, type})",
        "pcall(struct.pack, ('s'):rep(101), unpack(t))",
        "pcall(struct.size, s:rep(4))",
        "pcall(load, function() return table.remove(t) end)",
        "redis.call('sadd', 'k', 1) redis.pcall('srandmember', 'k', -2e5 / d)",
        "for i = 1, 200 / d do redis.call('rpush', 'k', s:byte(1, 1000)) end",
    ] {
        let script = format!("local d = {divisor} {setup} {script}");
        assert_eq!(
            eval(&script, with_memory((4 << 20) / divisor)).err(),
            Some(Exceeded::Memory),
            "{script}"
        );
        assert!(eval(&script, Allowance::FULL).is_ok(), "{script}");
    }
}

/// Lua has other messages for a stack that cannot grow.
#[test]
fn no_script_sees_that_its_memory_runs_out() {
    for script in [
        "return (pcall(string.byte, ('x'):rep(900), 1, -1))",
        "return (pcall(unpack, {}, 1, 900))",
        "return (pcall(cmsgpack.unpack, ('\\161a'):rep(300)))",
        "local function f(n) return n > 0 and {f(n - 1)} or -f end return {pcall(f, 60)}",
        "local function f(n) return n > 0 and {f(n - 1)} or math.max() end f(60)",
        "return {xpcall(function() for _ in ('ab'):gmatch('.') do error({}) end end, type)}",
    ] {
        let expected = eval(script, Allowance::FULL);
        for bytes in (0..70_000).step_by(by_tier(997, 97)) {
            let result = eval(script, with_memory(bytes));
            assert!(
                result == Err(Exceeded::Memory) || result == expected,
                "{script} in {bytes} bytes: {result:?}"
            );
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(by_tier(200, 2000)))]

    #[test]
    fn a_script_that_fits_has_the_result_of_the_full_allowance(
        script in prop::sample::select(Vec::from_iter(scripts(EXAMPLES))),
        work in 100_000..=Allowance::LIGHT.work,
        bytes in prop_oneof![20_000..40_000_usize, Just(Allowance::LIGHT.memory_bytes)],
    ) {
        let mut allowance = with_memory(bytes);
        allowance.work = work;
        if let result @ Ok(_) = eval(script, allowance) {
            prop_assert_eq!(result, eval(script, Allowance::FULL));
        }
    }
}
