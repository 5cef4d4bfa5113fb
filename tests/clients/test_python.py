"""What only the Python client has: forks, event loops, cancellation, its checks and its TLS.

`python tests/clients/test_python.py PROGRAM`
"""

import asyncio
import inspect
import multiprocessing
import pickle
import socket
import subprocess
import sys
import tempfile
import threading
import unittest
from concurrent.futures import ThreadPoolExecutor
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path
from unittest.mock import patch

import dynamokv as kv
import lossy

sys.path.append(str(Path(__file__).resolve().parent.parent))
from harness.processes import PATIENCE_S, await_that, cluster, free_address

PROGRAM = str(Path(sys.argv.pop(1)).resolve())
# A call that waits for this has not found its cause.
NEVER_S = 600


class WithNode(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        folder = Path(cls.enterClassContext(tempfile.TemporaryDirectory()))
        cls.http = free_address()
        started = cluster(PROGRAM, folder / "nodes", 1, http=[cls.http])
        cls.nodes = cls.enterClassContext(started)
        cls.nodes.run("keyspace create exact --kind linearizable")
        cls.exact = cls.enterClassContext(kv.Client(cls.http, keyspace="exact"))
        cls.plain = cls.exact.with_options(keyspace="default")

    def test_forked_children_share_no_idempotency_key_and_no_connection(self):
        def count():
            for _ in range(50):
                self.exact.increment("forked")

        self.exact.increment("forked")
        fork = multiprocessing.get_context("fork")
        children = [fork.Process(target=count) for _ in range(4)]
        for child in children:
            child.start()
        for child in children:
            child.join()
        self.assertEqual(self.exact.increment("forked"), 202)

    def test_a_forked_child_does_not_release_the_lock_of_its_parent(self):
        block = self.exact.lock("parent")
        with block:
            child = multiprocessing.get_context("fork").Process(
                target=block.__exit__, args=(None, None, None)
            )
            child.start()
            child.join()
            self.assertTrue(self.exact.get("parent"))

    def test_a_forked_child_gets_the_lock_after_its_parent(self):
        with self.exact.lock("inherited", wait=PATIENCE_S) as lock:
            child = multiprocessing.get_context("fork").Process(target=lock.acquire)
            child.start()
        child.join()
        self.assertEqual(child.exitcode, 0)

    def test_an_unknown_outcome_stays_so_until_a_key_answers(self):
        losses = lossy.Losses()
        losses.left = 1000
        client = kv.AsyncClient(lossy.start(self.http, losses), timeout=0.5)

        async def main():
            with self.assertRaises(kv.UnknownOutcomeError) as caught:
                await client.put("open", "x")
            # Behind calls that take all turns, for longer than the timeout.
            others = [client.put("other", "x") for _ in range(200)]
            calls = asyncio.gather(
                *others, client.repeat(caught.exception), return_exceptions=True
            )
            self.assertIsInstance((await calls)[-1], kv.UnknownOutcomeError)
            return caught.exception

        # An ordinary key cannot settle it.
        self.assertRaises(
            kv.UnknownOutcomeError, self.plain.settle, asyncio.run(main())
        )

    def test_a_value_that_the_node_does_not_read_to_its_end_is_refused(self):
        self.assertRaises(kv.RefusedError, self.plain.put, "huge", bytes(80 << 20))

    def test_thousands_of_calls_at_once_and_a_second_event_loop(self):
        client = kv.AsyncClient(self.http, keyspace="exact")

        async def count(times):
            async with client:
                calls = (client.increment("gathered") for _ in range(times))
                return sorted(await asyncio.gather(*calls))

        self.assertEqual(asyncio.run(count(2000)), list(range(1, 2001)))
        self.assertEqual(asyncio.run(count(100)), list(range(2001, 2101)))

    def test_a_lock_that_is_cancelled_after_its_write_is_released(self):
        losses = lossy.Losses()
        client = kv.AsyncClient(lossy.start(self.http, losses), keyspace="exact")

        async def hold():
            # No write is applied before the client has learned the clock.
            await client.put("first", "")
            losses.left = 1000
            async with client, client.lock("cancelled", ttl=NEVER_S):
                self.fail("no answer has arrived")

        async def cancel():
            task = asyncio.create_task(hold())
            await asyncio.to_thread(await_that, "a loss", lambda: losses.lost > 0)
            self.assertTrue(self.exact.get("cancelled"))
            losses.left = 0
            task.cancel()
            await asyncio.wait([task])
            self.assertTrue(task.cancelled())

        asyncio.run(cancel())
        await_that("it is released", lambda: not self.exact.get("cancelled"))

    def test_a_batch_keeps_the_order_of_a_key_when_an_answer_is_lost(self):
        losses = lossy.Losses()
        losses.left = 2
        operations = [kv.ops.increment(key) for key in "ababa"]
        with kv.Client(lossy.start(self.http, losses), keyspace="exact") as client:
            self.assertEqual(client.batch(operations), [1, 1, 2, 2, 3])
        self.assertEqual(losses.lost, 2)

    def test_a_linearizable_key_refuses_a_context_that_is_out_of_date(self):
        exact, missing = self.exact, self.exact.get("stale")
        first = exact.put("stale", "1", context=missing.context)
        exact.put("stale", "2", context=first.context)
        for old in (missing.context, first.context):
            self.assertRaises(kv.ConditionError, exact.put, "stale", "3", context=old)
            self.assertRaises(kv.ConditionError, exact.delete, "stale", context=old)

    def test_the_context_of_a_delete_serves_a_batch(self):
        names = [("gone", None), ("gone", "item")]
        self.plain.batch(kv.ops.put(key, "old", sort=sort) for key, sort in names)
        gone = self.plain.batch(kv.ops.delete(key, sort=sort) for key, sort in names)
        self.plain.batch(
            kv.ops.put(key, "new", sort=sort, context=deleted.context)
            for (key, sort), deleted in zip(names, gone)
        )
        self.assertEqual(self.plain.get("gone").value.text, "new")

    def test_an_update_keeps_the_ttl(self):
        for client in (self.plain, self.exact):
            client.put("session", "x", ttl=NEVER_S)
            client.update("session", lambda _: "y")
            self.assertTrue(client.get("session").value.expires_ms)

    def test_siblings_do_not_pass_for_one_value(self):
        for value in ("a", "b"):
            self.plain.put("two", value, context="")
        with self.assertRaises(kv.SiblingsError):
            _ = self.plain.get("two").value

    def test_a_delete_with_the_context_of_a_missing_key_deletes_nothing(self):
        missing = self.plain.get("late")
        self.plain.put("late", "x")
        self.plain.delete("late", context=missing.context)
        self.assertTrue(self.plain.get("late"))

    def test_the_port_of_grpc_names_that_of_http(self):
        client = kv.Client(self.nodes.addresses[0], timeout=NEVER_S)
        with client, self.assertRaisesRegex(kv.RefusedError, self.http):
            client.put("a", "x")

    def test_a_client_in_use_survives_pickling(self):
        self.exact.increment("sent")
        with pickle.loads(pickle.dumps(self.exact)) as other:
            self.assertEqual(other.increment("sent"), 2)

    def test_a_lock_is_used_again_shared_and_a_decorator(self):
        lock = self.exact.lock("shared")
        self.assertRaisesRegex(RuntimeError, "not acquired", lock.release)
        with lock:
            self.assertRaisesRegex(RuntimeError, "not reentrant", lock.acquire)
            self.assertRaises(kv.LockHeldError, lock.acquire, wait=0)

        def count():
            self.plain.put("guarded", self.plain.get("guarded").value.text + "x")

        def count_in_block():
            with lock:
                count()

        self.plain.put("guarded", "")
        with ThreadPoolExecutor(4) as threads:
            list(threads.map(lambda call: call(), [count_in_block, lock(count)] * 6))
        self.assertEqual(self.plain.get("guarded").value.text, "x" * 12)

    def test_a_lock_for_asyncio_is_lost_and_used_again_in_another_loop(self):
        client = kv.AsyncClient(self.http, keyspace="exact")
        lock = client.lock("deposed", ttl=3)

        @client.lock("decorated")
        async def lose():
            async with lock:
                self.assertFalse(lock.lost.is_set())
                self.assertTrue(await client.get("decorated"))
                await client.delete("deposed")
                await lock.lost.wait()

        async def main():
            async with client:
                await asyncio.wait_for(lose(), PATIENCE_S)

        for _ in range(2):
            self.assertRaises(kv.LockLostError, asyncio.run, main())

    def test_a_wait_that_ends_or_is_cancelled_loses_no_change(self):
        async def follow():
            async with kv.AsyncClient(self.http) as client, client.watch("w") as watch:
                await anext(watch)
                self.assertIsNone(await watch.poll(0.01))

                for turns in range(30):
                    await client.put("w", str(turns))
                    reading = asyncio.ensure_future(anext(watch))
                    for _ in range(turns):
                        await asyncio.to_thread(int)
                    reading.cancel()
                    await asyncio.wait([reading])

                    is_cut = reading.cancelled()
                    entry = await (watch.poll(PATIENCE_S) if is_cut else reading)
                    self.assertEqual(entry.value.text, str(turns))

        asyncio.run(follow())

    def test_an_error_survives_pickling(self):
        version = self.exact.put("pickled", "x").version
        with self.assertRaises(kv.ConditionError) as caught:
            self.exact.put("pickled", "x", if_version=0)
        self.assertEqual(pickle.loads(pickle.dumps(caught.exception)).version, version)


class WithoutNode(unittest.TestCase):
    def test_bad_arguments_are_named(self):
        client = kv.Client(free_address(), timeout=NEVER_S)
        for name, call in [
            ("ttl", lambda: client.put("a", "x", ttl=0)),
            ("ttl", lambda: client.touch("a", float("nan"))),
            ("value", lambda: client.put("a", {"milk": 1})),
            ("value", lambda: client.map("a").set("tea", True)),
            ("value", lambda: client.map("a").set("tea", 5.0)),
            ("value", lambda: client.map("a").set("tea", 1 << 63)),
            ("value", lambda: client.map("a").set("tea", -(1 << 63) - 1)),
            ("sort", lambda: client.get("a", sort=7)),
            ("context", lambda: client.put("a", "x", context=7)),
            ("operations", lambda: client.batch([None])),
            ("ttl", lambda: client.lock("a", ttl=0.001).__enter__()),
            ("idempotency_key", lambda: client.increment("a", idempotency_key="")),
            ("wait", lambda: client.lock("a").acquire(wait=-1)),
            ("key", lambda: client.get(7)),
            ("content-type", lambda: client.put("a", kv.Value(b"", "a\r\nb: c"))),
            ("address", lambda: kv.Client("redis://localhost")),
            ("addresses", lambda: kv.Client([])),
            ("timeout", lambda: client.with_options(timeout=0)),
            ("error", lambda: client.repeat(kv.NotAppliedError())),
        ]:
            with self.assertRaisesRegex((TypeError, ValueError), f"^{name}: "):
                call()

    def test_help_shows_the_arguments(self):
        for client in (kv.Client(), kv.AsyncClient()):
            names = list(inspect.signature(client.put).parameters)
            self.assertEqual(names[:3], ["key", "value", "sort"])
            self.assertEqual(
                next(iter(inspect.signature(client.range).parameters)), "key"
            )

    def test_an_outage_ends_a_limited_wait_and_the_first_state_of_a_watch(self):
        client = kv.Client(free_address(), timeout=0.1)
        lock = client.lock("a", wait=0.2)
        self.assertRaisesRegex(kv.LockUnavailableError, "refused", lock.acquire)
        self.assertRaisesRegex(kv.NotAppliedError, "refused", next, client.watch("a"))

    def test_a_new_client_reads_no_authorities(self):
        with patch("ssl.create_default_context") as create:
            kv.Client()
            kv.AsyncClient(token="secret")
        create.assert_not_called()

    def test_a_watch_is_closed_while_a_node_hangs(self):
        silent = self.enterContext(socket.create_server(("127.0.0.1", 0)))
        silent.settimeout(PATIENCE_S)
        address = f"127.0.0.1:{silent.getsockname()[1]}"

        for scheme in ("http", "https"):
            watch = kv.Client(f"{scheme}://{address}", timeout=NEVER_S).watch("a")
            states = self.enterContext(ThreadPoolExecutor()).submit(list, watch)
            with silent.accept()[0] as connection:
                connection.recv(1)
                watch.close()
                self.assertEqual(states.result(PATIENCE_S), [])

        async def close():
            watch = kv.AsyncClient(address, timeout=NEVER_S).watch("a")
            state = asyncio.ensure_future(anext(watch, "ended"))
            with (await asyncio.to_thread(silent.accept))[0]:
                await watch.aclose()
                return await state

        self.assertEqual(asyncio.run(asyncio.wait_for(close(), PATIENCE_S)), "ended")

    def test_another_server_does_not_pass_for_a_node(self):
        class Other(BaseHTTPRequestHandler):
            def do_GET(self):
                self.send_response(200 if "found" in self.path else 404)
                self.end_headers()
                self.wfile.write(b"{}")

            def log_message(self, *_):
                pass

        with HTTPServer(("127.0.0.1", 0), Other) as server:
            threading.Thread(target=server.serve_forever, daemon=True).start()
            client = kv.Client(f"127.0.0.1:{server.server_port}", timeout=NEVER_S)
            for call in (client.get, lambda key: list(client.keys(key))):
                for key in ("found", "missing"):
                    with self.assertRaisesRegex(kv.RefusedError, "not from Dyn"):
                        call(key)
            server.shutdown()

    def test_a_write_without_an_answer_is_unknown_and_a_read_is_not(self):
        with socket.create_server(("127.0.0.1", 0)) as silent:
            client = kv.Client(f"127.0.0.1:{silent.getsockname()[1]}", timeout=0.3)
            self.assertRaises(kv.UnknownOutcomeError, client.put, "a", "x")
            self.assertRaises(kv.NotAppliedError, client.get, "a")


class WithTls(unittest.TestCase):
    def test_certificates_are_checked_on_both_sides(self):
        folder = Path(self.enterContext(tempfile.TemporaryDirectory()))
        own, other, http = folder / "own/certs", folder / "other/certs", free_address()
        for certs in (own, other):
            certs.parent.mkdir()
            for line in ("create", "node n --host 127.0.0.1", "client c --role write"):
                command = [PROGRAM, "certs", *line.split()]
                subprocess.run(
                    command, cwd=certs.parent, check=True, capture_output=True
                )

        def put(address=http, ca=own, cert=own):
            files = cert and cert / "c.crt"
            with kv.Client(address, ca=ca / "ca.crt", cert=files, timeout=NEVER_S) as c:
                return c.put("a", "x")

        with cluster(PROGRAM, folder / "n", 1, http=[http], certificate=own / "n.crt"):
            self.assertTrue(put().context)
            self.assertRaises(kv.RefusedError, put, ca=other)
            self.assertRaises(kv.RefusedError, put, cert=other)
            self.assertRaises(kv.RefusedError, put, cert=None)
            self.assertRaises(kv.RefusedError, put, f"http://{http}")


if __name__ == "__main__":
    unittest.main()
