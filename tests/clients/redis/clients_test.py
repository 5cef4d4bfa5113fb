"""The usual calls of Redis' tools and of Python's libraries, on the server at REDIS_URL."""

import csv
import os
import subprocess
import time
import unittest
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import django
import flask
from django.contrib.sessions.backends.cache import SessionStore
from django.core.cache import cache
from django.test import Client
from flask_session import Session
from limits import parse, storage, strategies
from redis import Redis
from redis.exceptions import LockNotOwnedError, ResponseError, WatchError

URL = os.environ["REDIS_URL"]
# The default tests of redis-benchmark 7.0. Later versions add streams.
BENCHMARKS = (
    "ping,set,get,incr,lpush,rpush,lpop,rpop,sadd,hset,spop,zadd,zpopmin,lrange,mset"
)


def together(threads: int, work: Callable[[], Any]) -> list[Any]:
    with ThreadPoolExecutor(threads) as pool:
        return [each.result() for each in [pool.submit(work) for _ in range(threads)]]


class Case(unittest.TestCase):
    protocol = 3

    def setUp(self) -> None:
        self.redis = Redis.from_url(URL, protocol=self.protocol, decode_responses=True)
        self.addCleanup(self.redis.close)
        self.redis.flushdb()

    def await_that(self, holds: Callable[[], object]) -> None:
        deadline = time.monotonic() + 30
        while not holds():
            self.assertLess(time.monotonic(), deadline, "not within 30 s")
            time.sleep(0.02)


class Tools(Case):
    def tool(self, name: str, line: str, given: str = "") -> list[str]:
        command = [name, "-u", URL, *line.split()]
        done = subprocess.run(
            command,
            input=given,
            capture_output=True,
            text=True,
            timeout=300,
            check=False,
        )
        self.assertEqual((done.returncode, done.stderr), (0, ""), done.stdout)
        return done.stdout.splitlines()

    def test_cli(self) -> None:
        for line, given, shown in [
            ("PING", "", ["PONG"]),
            ("SET a 1", "", ["OK"]),
            ("--no-raw INCR a", "", ["(integer) 2"]),
            ("--no-raw GET missing", "", ["(nil)"]),
            ("-x HSET h field", "two words", ["1"]),
            ("-3 --no-raw HGETALL h", "", ['1# "field" => "two words"']),
            ("", "MULTI\nINCR a\nEXEC\n", ["OK", "QUEUED", "3"]),
            ("--scan --pattern h*", "", ["h"]),
        ]:
            self.assertEqual(self.tool("redis-cli", line, given), shown, line)
        piped = self.tool("redis-cli", "--pipe", "INCR n\r\n" * 500)
        self.assertEqual(piped[-1], "errors: 0, replies: 500")
        self.assertEqual(self.redis.get("n"), "500")

    def benchmark(self, options: str) -> None:
        line = f"--csv -n 320 -c 4 -t {BENCHMARKS} {options}"
        rows = csv.DictReader(self.tool("redis-benchmark", line))
        names = [row["test"].split()[0] for row in rows]
        self.assertEqual((names[0], names[-1]), ("PING_INLINE", "MSET"))
        self.assertEqual(len(names), 20)

    def test_benchmark(self) -> None:
        self.benchmark("")
        self.assertEqual(self.redis.get("counter:__rand_int__"), "320")
        self.assertEqual(self.redis.llen("mylist"), 320)

    def test_benchmark_with_pipelines_and_random_keys(self) -> None:
        self.benchmark("-P 16 -r 100")
        counts = self.redis.mget(self.redis.keys("counter:*"))
        # With pipelines it may send more requests than it was asked for.
        self.assertGreaterEqual(sum(map(int, counts)), 320)


class RedisPy(Case):
    def test_strings(self) -> None:
        redis = self.redis
        self.assertTrue(redis.set("a", "1", ex=100))
        self.assertIsNone(redis.set("a", "2", nx=True))
        self.assertEqual(redis.incrby("a", 4), 5)
        self.assertEqual(redis.incrbyfloat("a", 0.5), 5.5)
        self.assertIn(redis.ttl("a"), range(70, 101))
        self.assertTrue(redis.mset({"b": "x", "c": "é"}))
        self.assertEqual(redis.mget("a", "missing", "c"), ["5.5", None, "é"])
        self.assertTrue(redis.rename("a", "d"))
        self.assertIn(redis.ttl("d"), range(70, 101))
        self.assertEqual(redis.delete("a", "b", "d"), 2)
        with self.assertRaisesRegex(ResponseError, "^WRONGTYPE"):
            redis.lpush("c", "x")

    def test_collections(self) -> None:
        redis = self.redis
        self.assertEqual(redis.hset("h", mapping={"a": 1, "b": 2}), 2)
        self.assertEqual(redis.hgetall("h"), {"a": "1", "b": "2"})
        self.assertEqual(redis.sadd("s", "a", "b", "a"), 2)
        self.assertEqual(redis.smembers("s"), {"a", "b"})
        self.assertEqual(redis.rpush("l", "a", "b", "c"), 3)
        self.assertEqual(redis.lpop("l", 2), ["a", "b"])
        self.assertEqual(redis.zadd("z", {"a": 2, "b": 1.5}), 2)
        scores = redis.zrange("z", 0, -1, withscores=True)
        self.assertEqual(list(map(tuple, scores)), [("b", 1.5), ("a", 2)])
        self.assertEqual(list(map(redis.type, "hslz")), ["hash", "set", "list", "zset"])

    def test_pipelines(self) -> None:
        one_key = self.redis.pipeline().incr("a").expire("a", 100).get("a")
        self.assertEqual(one_key.execute(), [1, True, "1"])
        for transaction in (True, False):
            pipeline = self.redis.pipeline(transaction)
            pipeline.set("a", 1).set("b", "x").incr("b").incr("a").mget("a", "b")
            replies = pipeline.execute(raise_on_error=False)
            self.assertIsInstance(replies.pop(2), ResponseError)
            self.assertEqual(replies, [True, True, 2, ["2", "x"]])

    def test_transactions_lose_no_update(self) -> None:
        def add_one(pipeline: Any) -> None:
            value = int(pipeline.get("n") or 0)
            pipeline.multi()
            pipeline.set("n", value + 1)

        together(4, lambda: [self.redis.transaction(add_one, "n") for _ in range(10)])
        self.assertEqual(self.redis.get("n"), "40")

    def test_watch_notices_a_key_that_came_and_went(self) -> None:
        with self.redis.pipeline() as pipeline:
            pipeline.watch("a")
            self.redis.set("a", 1)
            self.redis.delete("a")
            pipeline.multi()
            self.assertRaises(WatchError, pipeline.set("a", 2).execute)
        self.assertIsNone(self.redis.get("a"))

    def test_scan(self) -> None:
        users = {f"user:{number}": number for number in range(120)}
        self.redis.mset(users | {"other": 0})
        self.assertEqual(set(self.redis.scan_iter("user:*", count=25)), set(users))
        self.assertEqual(self.redis.dbsize(), 121)

    def test_script_is_loaded_again(self) -> None:
        script = self.redis.register_script(
            "return redis.call('INCRBY', KEYS[1], cjson.decode(ARGV[1]).by)"
        )
        self.assertEqual(script(["n"], ['{"by": 2}']), 2)
        self.redis.script_flush()
        self.assertEqual(script(["n"], ['{"by": 3}']), 5)


class RedisPyWithResp2(RedisPy):
    protocol = 2


class Lock(Case):
    def test_contention(self) -> None:
        steps = []

        def hold() -> None:
            for _ in range(10):
                with self.redis.lock(
                    "lock", timeout=60, sleep=0.01, blocking_timeout=60
                ):
                    steps.append("in")
                    time.sleep(0.005)
                    steps.append("out")

        together(5, hold)
        self.assertEqual(steps, ["in", "out"] * 50)

    def test_extend(self) -> None:
        with self.redis.lock("lock", timeout=100) as lock:
            self.assertFalse(self.redis.lock("lock").acquire(blocking=False))
            self.assertTrue(lock.extend(100))
            self.assertIn(self.redis.ttl("lock"), range(170, 201))
            self.assertTrue(lock.reacquire())
            self.assertIn(self.redis.ttl("lock"), range(70, 101))
        self.assertFalse(lock.locked())

    def test_expiry_is_never_early(self) -> None:
        first, second = (
            self.redis.lock("lock", timeout=t, sleep=0.01) for t in (1, 60)
        )
        start = time.monotonic()
        self.assertTrue(first.acquire())
        self.assertTrue(second.acquire(blocking_timeout=30))
        self.assertGreater(time.monotonic() - start, 0.999)
        self.assertRaises(LockNotOwnedError, first.release)
        self.assertTrue(second.owned())


class Django(Case):
    def test_cache(self) -> None:
        self.assertTrue(cache.add("a", {"tea": [1, 2]}))
        self.assertFalse(cache.add("a", "other"))
        self.assertEqual(cache.get("a"), {"tea": [1, 2]})
        self.assertEqual(cache.get_or_set("n", 1), 1)
        self.assertEqual((cache.incr("n", 5), cache.decr("n")), (6, 5))
        self.assertTrue(cache.touch("n", None))
        self.assertEqual(self.redis.ttl(":1:n"), -1)
        self.assertTrue(cache.touch("a", 1))
        self.await_that(lambda: not cache.has_key("a"))
        cache.clear()
        self.assertIsNone(cache.get("n"))

    def test_cache_with_many_keys(self) -> None:
        self.assertEqual(cache.set_many({"a": 1, "b": "two", "c": [3]}, 100), [])
        self.assertIn(self.redis.ttl(":1:b"), range(70, 101))
        cache.delete_many(["a", "missing"])
        self.assertEqual(cache.get_many(["a", "b", "c"]), {"b": "two", "c": [3]})

    def test_sessions(self) -> None:
        ada, bob = Client(), Client()
        visits = [each.post("/visit").text for each in (ada, ada, bob, ada)]
        self.assertEqual(visits, ["1", "2", "1", "3"])
        # As at a login, and then at a logout.
        session = SessionStore(ada.cookies["sessionid"].value)
        session.cycle_key()
        key = session.session_key
        self.assertEqual(SessionStore(key)["visits"], 3)
        self.assertEqual(ada.post("/visit").text, "1")
        session.flush()
        self.assertFalse(session.exists(key))


class FlaskSession(Case):
    database = 0

    def test_sessions(self) -> None:
        def visit() -> str:
            flask.session["visits"] = flask.session.get("visits", 0) + 1
            return str(flask.session["visits"])

        def logout() -> str:
            flask.session.clear()
            return ""

        redis = Redis.from_url(URL, db=self.database)
        redis.flushdb()
        app = flask.Flask(__name__)
        app.config.update(TESTING=True, SESSION_TYPE="redis", SESSION_REDIS=redis)
        app.add_url_rule("/visit", view_func=visit)
        app.add_url_rule("/logout", view_func=logout)
        Session(app)
        ada, bob = app.test_client(), app.test_client()
        visits = [each.get("/visit").text for each in (ada, ada, bob, ada)]
        self.assertEqual(visits, ["1", "2", "1", "3"])
        ada.get("/logout")
        [key] = redis.keys("session:*")
        self.assertAlmostEqual(redis.ttl(key), 31 * 86_400, delta=30)


class FlaskSessionInDatabase1(FlaskSession):
    database = 1


class FixedWindow(Case):
    strategy = strategies.FixedWindowRateLimiter

    def setUp(self) -> None:
        super().setUp()
        self.limiter = self.strategy(storage.storage_from_string(URL))

    def test_limit_is_exact(self) -> None:
        limiter, rate = self.limiter, parse("25/hour")
        hits = together(4, lambda: sum(limiter.hit(rate, "ada") for _ in range(10)))
        self.assertEqual(sum(hits), 25)
        self.assertTrue(limiter.hit(rate, "bob", cost=5))
        window = limiter.get_window_stats(rate, "bob")
        self.assertEqual(window.remaining, 20)
        self.assertAlmostEqual(window.reset_time, time.time() + 3600, delta=30)
        limiter.clear(rate, "ada")
        self.assertTrue(limiter.test(rate, "ada"))

    def test_window_of_one_second_ends(self) -> None:
        rate, start = parse("1/second"), time.monotonic()
        self.assertTrue(self.limiter.hit(rate, "ada"))
        self.await_that(lambda: self.limiter.hit(rate, "ada"))
        self.assertGreater(time.monotonic() - start, 0.999)


class MovingWindow(FixedWindow):
    strategy = strategies.MovingWindowRateLimiter


if __name__ == "__main__":
    os.environ["DJANGO_SETTINGS_MODULE"] = "shop_settings"
    django.setup()
    unittest.main()
