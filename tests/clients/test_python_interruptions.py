"""Interrupts every kind of call of the Python client at each of its waits, in each way.

`python tests/clients/test_python_interruptions.py PROGRAM`
"""

import asyncio
import inspect
import os
import signal
import socket
import subprocess
import sys
import tempfile
import threading
import time
import traceback
import types
import unittest
from collections.abc import Awaitable, Callable, Coroutine, Generator
from concurrent import futures
from contextlib import AsyncExitStack, suppress
from dataclasses import dataclass
from functools import partial
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from itertools import count
from pathlib import Path
from secrets import token_hex
from typing import Any, ClassVar, TypeVar, cast
from unittest.mock import patch

import dynamokv as kv
from dynamokv._cancelled import Cancelled

sys.path.append(str(Path(__file__).resolve().parent.parent))
from harness.processes import PATIENCE_S, await_that, cluster, free_address, waiting

T = TypeVar("T")
Call = Callable[[Any], Coroutine[Any, Any, object]]

PROGRAM = str(Path(sys.argv.pop(1)).resolve())
HTTP = free_address()
# No timeout of a client and no TTL ends within the test.
NEVER_S = 100_000
# The caller's own limit, which only a jump of the event loop's clock reaches.
LIMIT_S = 2 * PATIENCE_S


def setUpModule() -> None:
    folder = Path(unittest.enterModuleContext(tempfile.TemporaryDirectory()))
    nodes = unittest.enterModuleContext(cluster(PROGRAM, folder, 1, http=[HTTP]))
    nodes.run("keyspace create exact --kind linearizable")


async def done(result: Any) -> Any:
    """Lets one function serve both clients."""
    return await result if inspect.isawaitable(result) else result


async def first(states: Any) -> Any:
    return await anext(states) if hasattr(states, "__anext__") else next(states)


async def enter(stack: AsyncExitStack, block: Any) -> Any:
    if hasattr(block, "__aenter__"):
        return await stack.enter_async_context(block)
    return stack.enter_context(block)


def plain(client: Any) -> Any:
    return client.with_options(keyspace="default")


async def hold(client: Any) -> None:
    async with AsyncExitStack() as stack:
        await enter(stack, client.lock("free", ttl=NEVER_S, wait=PATIENCE_S))
        await done(client.get("free"))


async def wait_for_rival(client: Any) -> None:
    with suppress(kv.LockHeldError):
        await done(client.lock("taken", ttl=NEVER_S, wait=0.02).acquire())
        raise AssertionError("two holders")


async def follow(client: Any) -> None:
    async with AsyncExitStack() as stack:
        watch = await enter(stack, client.watch("quiet"))
        await first(watch)
        await done(watch.poll(0.001))


CALLS: dict[str, Call] = {
    "get": lambda client: done(client.get("value")),
    "put": lambda client: done(client.put("value", "x")),
    "touch": lambda client: done(client.touch("value", NEVER_S)),
    "delete": lambda client: done(client.delete("value")),
    "update": lambda client: done(client.update("value", lambda _: "y")),
    "increment": lambda client: done(client.increment("number")),
    "batch": lambda client: done(client.batch([kv.ops.put("value", "z")] * 2)),
    "keys": lambda client: first(client.keys()),
    "add": lambda client: done(plain(client).counter("sum").add(1)),
    "members": lambda client: done(plain(client).set("set").add("a")),
    "delete_range": lambda client: done(plain(client).delete_range("items")),
    "watch": follow,
    "lock": hold,
    "lock of a rival": wait_for_rival,
}


@dataclass
class Plot:
    """Says at which point a call is interrupted. A wait has one at its start and one at its end."""

    at: int = -1
    repeats: bool = False
    passed: int = 0
    # Whether the call has got its first exception.
    is_leaving: bool = False
    late_requests: int = 0

    def is_due(self) -> bool:
        self.passed += 1
        return self.at == self.passed or (self.repeats and self.has_struck)

    @property
    def has_struck(self) -> bool:
        return 0 < self.at <= self.passed


class Freezing(BaseHTTPRequestHandler):
    """Answers the survey of each client, which has its own path, and nothing else."""

    surveyed: ClassVar[set[str]] = set()

    def do_GET(self) -> None:
        if self.path not in self.surveyed and self.path.endswith("/readyz"):
            self.surveyed.add(self.path)
            self.send_response_only(200)
            self.end_headers()
        else:
            self.rfile.read()

    do_PUT = do_PATCH = do_POST = do_DELETE = do_GET


class Base:
    """Keeps the loader from running the tests without a client."""

    class Interruptions(unittest.TestCase):
        connect: Any
        # The owner and the name of the function by which the client pauses.
        sleep: tuple[Any, str]
        # The ways to interrupt, with the exception that the caller gets.
        ways: dict[str, type[BaseException]]

        def finish(self, call: Coroutine[Any, Any, T]) -> T:
            raise NotImplementedError

        def run_until(
            self, call: Callable[[], Coroutine[Any, Any, object]], way: str
        ) -> None:
            """Runs a call, which is interrupted wherever `self.plot` is due."""
            raise NotImplementedError

        def strike(self) -> None:
            """Interrupts the call that runs."""
            raise NotImplementedError

        def at_once(self, calls: list[Call]) -> list[Any]:
            raise NotImplementedError

        def setUp(self) -> None:
            self.plot = Plot()
            self.frozen_port = self.frozen_requests = 0
            self.other = self.enterContext(kv.Client(HTTP, keyspace="exact"))
            self.client = self.new_client(HTTP)
            self.rival = self.enterContext(self.other.lock("taken", ttl=NEVER_S))

            # While this is clear, other threads send nothing, as if the node were frozen.
            self.thawed = threading.Event()
            self.thawed.set()
            self.background: list[futures.Future[Any]] = []
            self.enterContext(patch("dynamokv._lock.GRACE_S", 0.004, create=True))
            # The next write of a key would wait for the deadline of the interrupted one.
            self.enterContext(patch.object(Cancelled, "until", lambda *_: 0.0))
            self.around(futures.ThreadPoolExecutor, "submit", self.submit)
            self.around(socket.socket, "send", self.send)
            self.around(socket.socket, "sendall", self.send)

        def new_client(self, *addresses: str) -> Any:
            client = self.connect(addresses, keyspace="exact", timeout=NEVER_S)
            close = getattr(client, "aclose", None) or client.close
            self.addCleanup(lambda: self.finish(done(close())))
            return client

        def around(self, owner: type, name: str, wrapper: Callable[..., Any]) -> None:
            method = getattr(owner, name)
            wrapped = lambda *args, **more: wrapper(partial(method, *args, **more))
            self.enterContext(patch.object(owner, name, wrapped))

        def submit(self, submit: "partial[futures.Future[Any]]") -> Any:
            # A signal between these two steps would hide the task from the test.
            plot, self.plot = self.plot, Plot()
            self.background.append(future := submit())
            self.plot = plot
            return future

        def send(self, send: "partial[Any]") -> Any:
            connection, data = send.args
            if b"/v1/keyspaces/" not in data:
                return send()

            if threading.current_thread() is not threading.main_thread():
                self.thawed.wait()
            else:
                self.plot.late_requests += self.plot.is_leaving
                if connection.getpeername()[1] == self.frozen_port:
                    self.frozen_requests += 1
                    self.interrupt_now()
            return send()

        def interrupt_now(self) -> None:
            self.plot.at = self.plot.passed = self.plot.passed + 1
            self.strike()

        def interrupt(self, client: Any, call: Call, way: str, plot: Plot) -> None:
            """Checks that the caller gets its exception at once, and that no lock stays."""
            raised = None
            self.plot = plot
            self.thawed.clear()
            try:
                self.run_until(partial(call, client), way)
            except self.ways[way] as error:
                raised = error
            finally:
                self.plot = Plot()
                self.thawed.set()
            self.assertEqual((bool(raised), plot.late_requests), (plot.has_struck, 0))

            while self.background:
                self.background.pop().result(PATIENCE_S)
            if call is hold:
                self.assertFalse(self.other.get("free"))

        def check_other_calls(self) -> None:
            """Calls that shared an idempotency key would count once, or both get the lock."""
            sums = self.at_once([lambda client: done(client.increment("witness"))] * 4)
            self.assertEqual(sorted(sums), [*range(min(sums), min(sums) + 4)])

            locks = [self.client.lock("free", ttl=NEVER_S, wait=0) for _ in range(2)]

            async def acquire(lock: Any, _: object) -> None:
                with suppress(kv.LockHeldError):
                    await done(lock.acquire())

            self.at_once([partial(acquire, lock) for lock in locks])
            [holder] = [lock for lock in locks if lock.held]
            self.finish(done(holder.release()))
            self.assertTrue(self.rival.held and self.other.get("taken"))

        def test_each_call_at_each_wait_in_each_way(self) -> None:
            for name, call in CALLS.items():
                with self.subTest(name):
                    for way in self.ways:
                        self.interrupt_everywhere(call, way)
                    self.check_other_calls()

        def interrupt_everywhere(self, call: Call, way: str) -> None:
            # The first interruption closes the connection, so later calls wait for a new one.
            for at in count(1):
                self.interrupt(self.client, call, way, once := Plot(at))
                if not once.has_struck:
                    return
                if once.passed > at:
                    self.interrupt(self.client, call, way, Plot(at, repeats=True))

        def test_a_count_is_exact_if_each_interrupted_write_is_made_again(self) -> None:
            key = self.id()
            for way in self.ways:
                for at in count(1):
                    add = partial(
                        self.client.increment, key, idempotency_key=f"{way}{at}"
                    )
                    before = self.other.increment(key, 0)
                    self.interrupt(add, lambda add: done(add()), way, plot := Plot(at))
                    self.assertEqual(self.finish(done(add())), before + 1)
                    if not plot.has_struck:
                        break

        def test_a_node_that_freezes_is_avoided(self) -> None:
            server = self.enterContext(ThreadingHTTPServer(("127.0.0.1", 0), Freezing))
            threading.Thread(target=server.serve_forever, args=(0.01,)).start()
            self.addCleanup(server.shutdown)
            self.frozen_port = server.server_port
            self.enterContext(patch("dynamokv._identity.SURVEY_S", PATIENCE_S))
            for module in ("_identity", "_cluster"):
                self.enterContext(
                    patch(f"dynamokv.{module}.PROBE_TIMEOUT_S", PATIENCE_S)
                )

            for name, call in CALLS.items():
                for way in self.ways:
                    path = token_hex(8)
                    client = self.new_client(
                        HTTP, f"127.0.0.1:{self.frozen_port}/{path}"
                    )
                    self.frozen_requests = 0
                    # Requests take turns among the addresses.
                    for each in (call, call, CALLS["get"], CALLS["get"], CALLS["get"]):
                        self.interrupt(client, each, way, Plot())
                    self.assertEqual(self.frozen_requests, 1, (name, way))

        def test_a_survey_ends_although_its_caller_was_interrupted(self) -> None:
            silent = self.enterContext(socket.create_server(("127.0.0.1", 0)))
            client = self.new_client(HTTP, f"127.0.0.1:{silent.getsockname()[1]}")
            identity = client._identity
            self.enterContext(patch("dynamokv._identity.SURVEY_S", 0.05))
            # Otherwise the node would tell that the silent address is not of its cluster.
            self.enterContext(patch("dynamokv._cluster.MEMBERS_HEADER", "unasked"))

            def pause_of_survey(sleep: "partial[Any]") -> Any:
                if identity.is_surveying and identity._votes():
                    self.interrupt_now()
                return sleep()

            self.around(*self.sleep, pause_of_survey)
            for _ in waiting("a call need not wait for the survey"):
                self.interrupt(client, CALLS["get"], next(iter(self.ways)), Plot())
                if not identity.needs_survey:
                    break
                await_that("the survey is over", lambda: not identity.is_surveying)

        def fork(self, leave: Callable[[], object]) -> None:
            """Lets a child use the client and then leave, while the parent waits."""
            if child := os.fork():
                self.assertEqual(os.waitpid(child, 0)[1], 0)
                self.assertEqual(self.other.increment("forks", -1), 0)
                return

            self.plot = Plot()
            try:
                self.assertFalse(self.rival.held)
                leave()
            except Exception:  # noqa: BLE001
                traceback.print_exc()
                os._exit(1)

        def test_a_fork_at_each_wait(self) -> None:
            failures: list[BaseException] = []
            self.around(kv._connection.Exchange, "fail", lambda it: failures.append(it))

            for name in ("increment", "add", "watch", "lock"):
                for at in count(1):
                    self.plot = plot = Plot(at)
                    self.run_until(partial(CALLS[name], self.client), "fork")
                    self.plot = Plot()
                    self.assertEqual(failures, [])
                    if not plot.has_struck:
                        break
                self.check_other_calls()


class LateArrival(unittest.TestCase):
    def test_an_interrupted_write_does_not_undo_the_next_one(self) -> None:
        held: list[bytes] = []

        def hold_request(_: socket.socket, data: bytes) -> None:
            held.append(bytes(data))
            raise KeyboardInterrupt

        for keyspace in ("default", "exact"):
            client = self.enterContext(kv.Client(HTTP, keyspace=keyspace, timeout=3))
            client.put("late", "first")
            with (
                patch.multiple(socket.socket, send=hold_request, sendall=hold_request),
                self.assertRaises(KeyboardInterrupt),
            ):
                client.put("late", "saved")
            client.delete("late")

            host, port = HTTP.split(":")
            with socket.create_connection((host, int(port))) as connection:
                connection.sendall(held.pop())
                self.assertIn(b" 503 ", connection.recv(1024))
            self.assertFalse(client.get("late"))


def raises(kind: type[BaseException], *_: object) -> None:
    raise kind("by a signal handler")


def times_out(number: int, frame: object) -> None:
    del number, frame
    raise TimeoutError("timed out")


class Blocking(Base.Interruptions):
    connect = kv.Client
    ways = {  # noqa: RUF012
        kind.__name__: kind
        for kind in (KeyboardInterrupt, TimeoutError, ConnectionError, RuntimeError)
    }
    sleep = (kv._interrupt.Interrupt, "sleep")

    def setUp(self) -> None:
        super().setUp()
        self.addCleanup(signal.signal, signal.SIGALRM, signal.SIG_DFL)
        for name in ("connect", "sendall", "recv"):
            self.around(socket.socket, name, self.wait)
        self.around(threading.Event, "wait", self.wait)
        self.around(threading.Thread, "join", self.wait)

    def wait(self, wait: "partial[T]") -> T:
        is_poll = getattr(wait.args[0], "timeout", None) == 0
        if is_poll or threading.current_thread() is not threading.main_thread():
            return wait()

        if self.plot.is_due():
            self.strike()
        result = wait()
        if self.plot.is_due():
            self.strike()
        return result

    def strike(self) -> None:
        self.plot.is_leaving = True
        signal.raise_signal(signal.SIGALRM)

    def finish(self, call: Coroutine[Any, Any, T]) -> T:
        with self.assertRaises(StopIteration) as end:
            call.send(None)
        result: T = end.exception.value
        return result

    def run_until(
        self, call: Callable[[], Coroutine[Any, Any, object]], way: str
    ) -> None:
        def leave() -> None:
            self.client.increment("forks")
            sys.exit()

        if way == "fork":
            signal.signal(signal.SIGALRM, lambda *_: self.fork(leave))
        elif way == "TimeoutError":
            signal.signal(signal.SIGALRM, times_out)
        else:
            signal.signal(signal.SIGALRM, partial(raises, self.ways[way]))

        parent = os.getpid()
        try:
            self.finish(call())
        finally:
            # The child has left all blocks of the call.
            if os.getpid() != parent:
                os._exit(0)

    def at_once(self, calls: list[Call]) -> list[Any]:
        with futures.ThreadPoolExecutor(len(calls)) as threads:
            return [*threads.map(lambda call: self.finish(call(self.client)), calls)]

    def test_a_child_that_closes_a_watch_leaves_the_wait_of_its_parent(self) -> None:
        watch = self.client.watch("quiet")
        self.around(socket.socket, "shutdown", lambda _: os._exit(1))

        def close_in_child(receive: "partial[bytes]") -> bytes:
            if not (child := os.fork()):
                watch.close()
                os._exit(0)
            self.assertEqual(os.waitpid(child, 0)[1], 0)
            return receive()

        self.around(socket.socket, "recv", close_in_child)
        next(watch)

    def test_a_handler_that_closes_a_watch_keeps_its_exception(self) -> None:
        def close(*_: object) -> None:
            watch.close()
            sys.exit()

        watch = self.client.watch("quiet")
        signal.signal(signal.SIGALRM, close)
        self.plot = Plot(1)
        self.assertRaises(SystemExit, watch.poll)
        self.plot = Plot()

    def test_a_release_is_interrupted_while_a_renewal_hangs(self) -> None:
        is_renewing = threading.Event()

        def renew(renew: "partial[Any]") -> Any:
            is_renewing.set()
            return renew()

        async def release(client: kv.Client) -> None:
            lock = client.lock("free", ttl=NEVER_S).acquire()
            plot, self.plot = self.plot, Plot()
            is_renewing.wait()
            self.plot = plot
            plot.at = plot.passed + 1
            lock.release()

        self.around(kv._lease.Lease, "renew", renew)
        self.around(kv._lease.Lease, "until_renewal", lambda _: 0)
        self.interrupt(self.client, release, "KeyboardInterrupt", Plot())
        self.assertFalse(self.other.get("free"))


class JumpingLoop(asyncio.SelectorEventLoop):
    ahead = 0.0

    def time(self) -> float:
        return time.monotonic() + self.ahead


class ForAsyncio(Base.Interruptions):
    connect = kv.AsyncClient
    ways = {  # noqa: RUF012
        "cancel": asyncio.CancelledError,
        "timeout": TimeoutError,
        "wait_for": TimeoutError,
    }
    sleep = (asyncio, "sleep")

    def setUp(self) -> None:
        self.loop = JumpingLoop()
        self.runner = self.enterContext(asyncio.Runner(loop_factory=lambda: self.loop))
        super().setUp()

    def finish(self, call: Coroutine[Any, Any, T]) -> T:
        return self.runner.run(call)

    def run_until(
        self, call: Callable[[], Coroutine[Any, Any, object]], way: str
    ) -> None:
        async def stepped() -> None:
            self.task = asyncio.current_task()
            await cast(Awaitable[None], self.steps(call()))

        async def limited() -> None:
            async with asyncio.timeout(LIMIT_S if way == "timeout" else None):
                await asyncio.wait_for(
                    stepped(), LIMIT_S if way == "wait_for" else None
                )

        self.way = way
        self.finish(limited())

    @types.coroutine
    def steps(self, call: Coroutine[Any, Any, object]) -> Generator[Any, None, None]:
        """Runs a call as a task does, with a point before and after each suspension."""
        resume: Callable[[], Any] = partial(call.send, None)
        while True:
            try:
                awaited = resume()
            except StopIteration:
                return

            resume = partial(call.send, None)
            try:
                yield from self.point()
                # The call takes the exception of a future from that future.
                with suppress(Exception):
                    yield awaited
                yield from self.point()
            except asyncio.CancelledError as error:
                self.plot.is_leaving = True
                if awaited:
                    awaited.cancel()
                resume = partial(call.throw, error)

    def point(self) -> Generator[Any, None, None]:
        def leave() -> None:
            asyncio.run(self.client.increment("forks"))
            os._exit(0)

        if not self.plot.is_due():
            return
        if self.way == "fork":
            self.fork(leave)
        else:
            self.strike()
            yield from self.loop.create_future()

    def strike(self) -> None:
        assert self.task
        if self.way == "cancel":
            self.task.cancel()
        elif self.plot.is_leaving:
            # A limit ends only once. Its block must not take this for the cancellation of another.
            self.task.cancel()
            self.task.uncancel()
        else:
            self.loop.ahead += LIMIT_S

    def at_once(self, calls: list[Call]) -> list[Any]:
        async def gathered() -> list[Any]:
            return await asyncio.gather(*(call(self.client) for call in calls))

        return self.finish(gathered())

    def test_a_lock_is_released_although_its_loop_and_program_end(self) -> None:
        program = f"""if True:
            import asyncio, dynamokv
            client = dynamokv.AsyncClient("{HTTP}", keyspace="exact")
            other = dynamokv.Client("{HTTP}", keyspace="exact")

            async def main():
                await client.delete("free")
                task = asyncio.create_task(client.lock("free", ttl={NEVER_S}).acquire())
                await asyncio.sleep(0)
                next(state for state in other.watch("free") if state)

            asyncio.run(main())
        """
        subprocess.run([sys.executable, "-c", program], check=True, timeout=PATIENCE_S)
        self.assertFalse(self.other.get("free"))


if __name__ == "__main__":
    unittest.main()
