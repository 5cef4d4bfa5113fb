"""Deadlines, degraded reads, probes and waits of the Python client, against scripted servers."""

import asyncio
import json
import logging
import pickle
import socket
import sys
import threading
import time
import unittest
from collections.abc import Callable, Iterator
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from itertools import cycle
from logging.handlers import BufferingHandler
from pathlib import Path
from typing import Any
from unittest.mock import patch

import dynamokv as kv

sys.path.append(str(Path(__file__).resolve().parent.parent))
from harness.processes import PATIENCE_S, await_that, free_address, waiting

Request = BaseHTTPRequestHandler

# Far from the wall clock.
CLOCK_MS = 1_000_000
DEGRADED = {"dynamokv-degraded": "true"}
LAST_WRITER = {"dynamokv-last-writer": "true", "dynamokv-clock-ms": str(CLOCK_MS)}


@dataclass
class Answer:
    status: int
    headers: dict[str, str] = field(default_factory=dict)
    body: Any = None


def problem(status: int, reason: str, **more: Any) -> Answer:
    outcome = "unknown" if status == 504 else "not_applied"
    return Answer(
        status, body={"detail": "", "outcome": outcome, "reason": reason, **more}
    )


TOO_LATE = problem(503, "too_late", clock_ms=CLOCK_MS)
UNREADABLE = problem(503, "unreadable")
WRITTEN = Answer(204, LAST_WRITER)
TAKEN = Answer(204, {"etag": '"7"'})


def changed(**state: Any) -> Answer:
    return Answer(200, body={"changed": True, "token": "t", **state})


def deadline(request: Request) -> int:
    return int(request.headers["dynamokv-deadline-ms"])


class Scripted(unittest.TestCase):
    def setUp(self) -> None:
        self.seen: list[Request] = []

    def serve(
        self, script: Callable[[Request], Answer], has_probes: bool = False
    ) -> str:
        seen = self.seen

        class Handler(BaseHTTPRequestHandler):
            def do_GET(self) -> None:
                self.body = self.rfile.read(int(self.headers["content-length"]))
                if self.path == "/readyz" and not has_probes:
                    answer = Answer(200)
                else:
                    seen.append(self)
                    answer = script(self)

                self.send_response_only(answer.status)
                for name, value in ({"dynamokv-context": ""} | answer.headers).items():
                    self.send_header(name, value)
                with suppress(ConnectionError):
                    self.end_headers()
                    if answer.body:
                        self.wfile.write(json.dumps(answer.body).encode())

            do_PUT = do_POST = do_DELETE = do_GET

        server = self.enterContext(ThreadingHTTPServer(("127.0.0.1", 0), Handler))
        threading.Thread(target=server.serve_forever, args=(0.05,)).start()
        self.addCleanup(server.shutdown)
        return f"127.0.0.1:{server.server_port}"


class Failures(Scripted):
    def test_a_refused_deadline_is_sent_again_to_the_same_address(self) -> None:
        def script(request: Request) -> Answer:
            return WRITTEN if deadline(request) > 1 else TOO_LATE

        client = kv.Client([self.serve(script), self.serve(script)], timeout=PATIENCE_S)
        client.put("k", "v")
        client.with_options(keyspace="other").delete("k")

        by_clock = [CLOCK_MS < deadline(sent) < 2 * CLOCK_MS for sent in self.seen]
        self.assertEqual(by_clock, [False, True, True])
        self.assertIs(self.seen[0].server, self.seen[1].server)
        self.assertNotIn("repeated", self.seen[1].path)

    def test_endless_refusals_end_the_call(self) -> None:
        client = kv.Client(self.serve(lambda _: TOO_LATE), timeout=0.5)
        self.assertRaises(kv.Error, client.put, "k", "v")

    def test_a_batch_sends_only_its_refused_writes_again(self) -> None:
        missing = {"status": 404, "values": [], "degraded": True}
        refused = {"status": 503, "problem": TOO_LATE.body}
        first = Answer(200, body={"results": [missing, refused]})
        client = kv.Client(
            self.serve(lambda sent: WRITTEN if deadline(sent) > 1 else first)
        )

        read, _ = client.batch([kv.ops.get("a"), kv.ops.put("b", "v")])
        self.assertTrue(read.degraded)
        self.assertEqual([sent.command for sent in self.seen], ["POST", "PUT"])

    def test_a_success_waits_for_the_deadline_of_an_unknown_attempt(self) -> None:
        answers: list[Answer] = []
        address = self.serve(lambda _: answers.pop() if answers else WRITTEN)
        client = kv.Client(address, timeout=3)

        # The second reason ends the call, so that the caller repeats it.
        for reason in ("unacknowledged", "forgotten"):
            answers.append(problem(504, reason))
            began = time.monotonic()
            try:
                client.put("k", "v")
            except kv.UnknownOutcomeError as error:
                client.repeat(error)
            self.assertGreaterEqual(time.monotonic() - began, 1)

    def test_a_missing_key_and_an_empty_range_can_be_degraded(self) -> None:
        client = kv.Client(self.serve(lambda _: Answer(404, DEGRADED)))
        self.assertTrue(client.get("k").degraded)

        address = self.serve(
            lambda _: Answer(200, body={"items": [], "degraded": True})
        )
        items = kv.Client(address).range("k")
        self.assertEqual(list(items), [])
        self.assertTrue(items.degraded)

        strict = kv.Client(address, strict=True, timeout=0.5)
        self.assertRaises(kv.NotAppliedError, list, strict.range("k"))

        async def read() -> None:
            items = kv.AsyncClient(address).range("k")
            self.assertEqual([item async for item in items], [])
            self.assertTrue(items.degraded)

        asyncio.run(read())

    def test_an_update_follows_a_degraded_read_unless_it_could_lose_data(self) -> None:
        def update(headers: dict[str, str], **options: Any) -> kv.Entry:
            answers = {"GET": Answer(200, DEGRADED | headers), "PUT": Answer(204)}
            address = self.serve(lambda sent: answers[sent.command])
            return kv.Client(address, timeout=2, **options).update("k", lambda _: "v")

        self.assertTrue(update({}).degraded)
        with self.assertRaisesRegex(kv.NotAppliedError, "last writer wins"):
            update(LAST_WRITER)
        with self.assertRaisesRegex(kv.NotAppliedError, "last writer wins"):
            update({}, resolver=kv.last_writer)
        with self.assertRaisesRegex(kv.NotAppliedError, "pass `ttl`"):
            update({"dynamokv-expires-ms": "1"})

    def test_an_update_follows_a_failed_read_only_if_allowed_and_safe(self) -> None:
        def update(kind: str, allow_unread: bool) -> kv.Entry:
            def script(request: Request) -> Answer:
                if request.command == "GET":
                    return UNREADABLE
                if request.command == "PUT" or kind == "last-writer":
                    return Answer(204)
                if kind == "linearizable":
                    return UNREADABLE
                return problem(428, "context_required")

            client = kv.Client(self.serve(script), timeout=2)
            return client.update("k", lambda _: "v", allow_unread=allow_unread)

        self.assertTrue(update("siblings", True).degraded)
        self.assertRaises(kv.NotAppliedError, update, "siblings", False)
        self.assertRaises(kv.NotAppliedError, update, "last-writer", True)
        self.assertRaises(kv.NotAppliedError, update, "linearizable", True)

    def test_probes_of_the_blocking_client(self) -> None:
        self.check_probes(kv.Client, lambda result: result)

    def test_probes_of_the_client_for_asyncio(self) -> None:
        with asyncio.Runner() as runner:
            self.check_probes(kv.AsyncClient, runner.run)

    def check_probes(self, connect: Any, finish: Callable[[Any], Any]) -> None:
        self.enterContext(patch("dynamokv._addresses.PROBE_INTERVAL_S", 0.2))
        answers = {"sick": UNREADABLE, "other": Answer(404), "probe": Answer(503)}
        calls: list[Request] = []
        probes: list[Request] = []
        probe_may_end = threading.Event()

        def sick(request: Request) -> Answer:
            if request.path != "/readyz":
                calls.append(request)
                return answers["sick"]
            # The survey of a new client.
            if not calls:
                return Answer(200)
            probes.append(request)
            probe_may_end.wait(PATIENCE_S)
            return answers["probe"]

        addresses = [self.serve(sick, True), self.serve(lambda _: answers["other"])]
        client = connect(addresses, timeout=PATIENCE_S)

        def get_and_count(requests: list[Request]) -> int:
            finish(client.get("k"))
            return len(requests)

        await_that("a probe hangs", lambda: get_and_count(probes) > 0)
        probe_may_end.set()
        await_that("probes have failed", lambda: get_and_count(probes) > 3)
        self.assertEqual(len(calls), 1)

        # A proxy may pass on only the routes of keys.
        answers["probe"] = Answer(404)
        await_that("the address is in use", lambda: get_and_count(calls) > 1)

        # It has failed again, but no other is left.
        answers.update(sick=Answer(404), other=UNREADABLE, probe=Answer(503))
        finish(client.get("k"))

    def test_an_addition_goes_on_only_after_a_certain_failure(self) -> None:
        answers = [Answer(200, body={"number": "7"}), UNREADABLE]
        client = kv.Client([free_address(), self.serve(lambda _: answers.pop())])
        self.assertEqual(client.counter("k").add(1), 7)

        for unclear in (problem(504, "unacknowledged"), Answer(502), Answer(408)):
            answers[:] = [UNREADABLE, unclear, UNREADABLE]
            with self.assertRaises(kv.UnknownOutcomeError) as raised:
                client.map("k").add("f", 1)
            self.assertRaises(ValueError, client.repeat, raised.exception)
            self.assertEqual(len(answers), 1)

    def test_an_addition_takes_no_connection_that_has_ended(self) -> None:
        def script(request: Request) -> Answer:
            request.protocol_version = "HTTP/1.1"
            request.close_connection = False
            return Answer(200, {"content-length": "15"}, {"number": "1"})

        def end_connection() -> None:
            self.seen[-1].connection.shutdown(socket.SHUT_RDWR)

        async def without_a_turn_of_the_loop() -> None:
            async with kv.AsyncClient(self.serve(script)) as client:
                await client.counter("k").add(1)
                end_connection()
                await client.counter("k").add(1)

        asyncio.run(without_a_turn_of_the_loop())
        with kv.Client(self.serve(script)) as client:
            client.counter("k").add(1)
            end_connection()
            client.counter("k").add(1)

    def test_a_handle_follows_cursors_and_tells_of_a_degraded_answer(self) -> None:
        first = Answer(200, DEGRADED, {"count": 2, "cursor": "c"})
        answers = [Answer(200, body={"count": 1}), first]
        members = kv.Client(self.serve(lambda _: answers.pop())).set("k")
        self.assertFalse(members.degraded)
        self.assertEqual(members.size(), 3)
        self.assertTrue(members.degraded)

    def test_a_refusal_after_the_first_members_is_no_certain_failure(self) -> None:
        answers = [problem(409, "keys_quota"), Answer(200, body={"count": 0})]
        members = kv.Client(self.serve(lambda _: answers.pop())).set("k")
        self.assertRaises(kv.UnknownOutcomeError, members.add, *map(str, range(1001)))

    def test_an_address_of_another_server_is_passed_by(self) -> None:
        wrong = self.serve(lambda _: Answer(404))
        client = kv.Client([wrong, self.serve(lambda _: Answer(204))])
        for _ in range(4):
            self.assertEqual(client.put("k", "v").version, 0)

    def test_only_the_refusal_of_a_node_ends_a_watch_that_has_begun(self) -> None:
        failures = [Answer(502), Answer(404), problem(429, "overloaded")]
        answers = [changed(crdt={"number": "0"}), *failures]
        answers += [changed(crdt={"number": "1"}), problem(401, "unauthenticated")]
        counter = kv.Client(self.serve(lambda _: answers.pop(0))).counter("k")

        watch = counter.watch()
        self.assertEqual([next(watch), next(watch), watch.error], [0, 1, None])
        self.assertRaises(kv.RefusedError, next, watch)

    def test_a_watch_stays_at_a_node_until_that_is_quiet_for_long(self) -> None:
        state = changed(key={"values": []})
        quiet = Answer(200, body={"changed": False, "token": "t"})
        answers = [state, quiet, quiet, quiet, state]
        addresses = [self.serve(lambda _: answers.pop()) for _ in range(2)]
        watch = kv.Client(addresses, timeout=PATIENCE_S).watch("k")
        next(watch)
        next(watch)

        stays = [sent.server is self.seen[0].server for sent in self.seen]
        self.assertEqual(stays, [True, True, True, True, False])

    def test_a_watch_tells_that_the_nodes_are_behind(self) -> None:
        state = changed(key={"values": []})
        answers = [state, changed(changed=False, behind=True), state]
        watch = kv.Client(self.serve(lambda _: answers.pop())).watch("k")
        next(watch)

        self.assertIsNone(watch.poll())
        self.assertEqual(watch.error and watch.error.reason, "behind")
        next(watch)
        self.assertIsNone(watch.error)

    def test_no_argument_is_ignored(self) -> None:
        address = self.serve(lambda _: Answer(200, body={"deleted": 0}))
        kv.Client(address, r=3).delete_range("k")
        self.assertIn("&r=3", self.seen[0].path)

        self.assertRaises(ValueError, kv.ops.put, "k", "v", context='"7"', if_version=8)
        kv.ops.put("k", "v", context='"7"', if_version=7)

    def test_a_lock_waits_by_a_watch_and_polls_if_that_fails(self) -> None:
        def methods(*waiting: Answer) -> str:
            answers = [problem(412, "version_differs"), *waiting, TAKEN, Answer(204)]
            self.seen.clear()
            with kv.Client(self.serve(lambda _: answers.pop(0))).lock("k"):
                return " ".join(sent.command for sent in self.seen)

        held = changed(key={"values": [{"text": ""}]})
        free = changed(key={"values": []})
        self.assertEqual(methods(held, free), "PUT POST POST PUT")

        polled = methods(problem(503, "too_many_watches"), Answer(200), Answer(404))
        self.assertEqual(polled, "PUT POST GET GET PUT")

    def test_the_waiters_of_a_lock_wait_in_turn_and_not_all_at_one_node(self) -> None:
        answers = [problem(412, "version_differs"), changed(key={"values": []})]
        script = cycle([*answers, TAKEN, Answer(204)])
        addresses = [self.serve(lambda _: next(script)) for _ in range(3)]
        client = kv.Client(addresses, timeout=PATIENCE_S)
        for _ in range(8):
            with client.lock("k"):
                pass

        watches = [sent for sent in self.seen if sent.command == "POST"]
        self.assertEqual([sent.headers["prefer"] for sent in watches], ["in-turn"] * 8)
        # A frozen node holds its waiters until their watches end.
        self.assertEqual(len({sent.server for sent in watches}), 3)

    def test_a_lock_waits_while_a_balancer_has_no_nodes(self) -> None:
        answers = [Answer(404), TAKEN, Answer(204)] * 2
        lock = kv.Client(self.serve(lambda _: answers.pop(0))).lock("k")
        self.assertRaises(kv.RefusedError, lock.acquire)

        # Now the address is known to be right.
        lock.acquire().release()
        with self.assertLogs("dynamokv"), lock:
            self.assertEqual(lock.fencing_number, 7)

    def test_a_lock_tells_of_its_loss_while_a_renewal_hangs(self) -> None:
        lock = kv.Client(self.serve(lambda _: TAKEN)).lock("k", ttl=0.5)

        def hang(_: object) -> Iterator[float]:
            while not lock.lost.is_set():
                yield 0.01

        with patch("dynamokv._lease.Lease.renew", hang):
            lock.acquire()
            self.assertTrue(lock.lost.wait(PATIENCE_S))
        self.assertRaises(kv.LockLostError, lock.release)


OLD, NEW = "0123456789abcdef", "fedcba9876543210"
HEADER = "dynamokv-cluster"
UNKNOWN = problem(504, "unacknowledged")


def as_usual(request: Request) -> Answer:
    if "/crdts" in request.path:
        return Answer(200, body={"number": "1", "count": 1})
    return Answer(404) if request.command == "GET" else TAKEN


@dataclass
class Node:
    """Refuses the requests for other clusters. Without a cluster, a proxy drops its header."""

    cluster: str | None
    script: Callable[[Request], Answer] = as_usual
    address: str = ""
    predecessor: str = OLD
    probes: int = 0
    refused: int = 0
    # The addresses that it tells as those of its members.
    members: list[str] = field(default_factory=list)
    # The node's cluster, and the request.
    served: list[tuple[str | None, Request]] = field(default_factory=list)

    def __call__(self, request: Request) -> Answer:
        cluster = self.cluster
        is_probe = request.path == "/readyz"
        self.probes += is_probe
        if cluster and request.headers.get(HEADER, cluster) != cluster:
            self.refused += not is_probe
            answer = problem(503, "wrong_cluster")
            answer.headers = answer.headers | {"dynamokv-predecessor": self.predecessor}
        elif is_probe:
            answer = Answer(200, {"dynamokv-members": ",".join(self.members)})
        else:
            self.served.append((cluster, request))
            answer = self.script(request)
        named = {HEADER: cluster} if cluster else {}
        return Answer(answer.status, answer.headers | named, answer.body)

    def served_in(self, cluster: str) -> list[Request]:
        return [request for its, request in self.served if its == cluster]

    def restores_after(self, answer: Answer) -> None:
        """Gives one more answer in the old cluster."""

        def script(_: Request) -> Answer:
            self.cluster, self.script = NEW, as_usual
            return answer

        self.script = script


class OneCluster(Scripted):
    connect: Any = kv.Client

    def finish(self, result: Any) -> Any:
        return result

    def setUp(self) -> None:
        super().setUp()
        for name in (
            "_identity.SURVEY_S",
            "_identity.PROBE_TIMEOUT_S",
            "_cluster.PROBE_TIMEOUT_S",
        ):
            self.enterContext(patch(f"dynamokv.{name}", PATIENCE_S))
        self.enterContext(patch("dynamokv._identity.CHANGE_S", 0))
        for module in ("_cluster", "_watch"):
            self.enterContext(patch(f"dynamokv.{module}.pause", lambda _: 0.005))
        self.log = BufferingHandler(1000)
        self.enterContext(
            patch.object(logging.getLogger("dynamokv"), "handlers", [self.log])
        )

    def warnings(self, part: str) -> int:
        return sum(part in record.getMessage() for record in self.log.buffer)

    def nodes(self, *clusters: str | None) -> list[Node]:
        nodes = [Node(cluster) for cluster in clusters]
        for node in nodes:
            node.address = self.serve(node, has_probes=True)
        return nodes

    def client(self, nodes: list[Node], *more: str) -> Any:
        return self.connect(
            [*(node.address for node in nodes), *more], timeout=PATIENCE_S
        )

    def fails(self, kind: type[kv.Error], call: Callable[[], Any]) -> kv.Error:
        with self.assertRaises(kind) as raised:
            self.finish(call())
        return raised.exception

    def frozen(self) -> str:
        silent = self.enterContext(socket.create_server(("127.0.0.1", 0)))
        return f"127.0.0.1:{silent.getsockname()[1]}"

    def test_one_address_needs_no_survey(self) -> None:
        [node] = self.nodes(OLD)
        client = self.client([node])
        self.finish(client.get("k"))
        self.finish(client.with_options(keyspace="other").get("k"))
        self.finish(pickle.loads(pickle.dumps(client)).get("k"))

        self.assertEqual(
            [sent.headers[HEADER] for sent in self.seen], [None, OLD, None]
        )

    def test_a_new_client_takes_the_cluster_of_most_addresses_or_of_the_first(
        self,
    ) -> None:
        for clusters in [(NEW, OLD, OLD), (OLD, NEW), (None, OLD, NEW)]:
            nodes = self.nodes(*clusters)
            client = self.client(nodes)
            for _ in range(6):
                self.finish(client.put("k", "v"))

            named = {sent.headers[HEADER] for node in nodes for _, sent in node.served}
            self.assertEqual(named, {OLD})

    def test_a_survey_does_not_wait_for_a_frozen_address(self) -> None:
        self.finish(self.client(self.nodes(OLD, OLD), self.frozen()).put("k", "v"))

        [node] = self.nodes(OLD)
        with patch("dynamokv._identity.SURVEY_S", 0.05):
            client = self.client([node], self.frozen())
            for _ in range(4):
                self.finish(client.counter("k").add(1))
        self.assertEqual([sent.headers[HEADER] for _, sent in node.served], [OLD] * 4)

    def test_a_minority_is_taken_only_if_it_has_a_member_at_another_address(
        self,
    ) -> None:
        [node], silent = self.nodes(OLD), self.frozen()
        with patch("dynamokv._identity.SURVEY_S", 0.05):
            node.members = [node.address]
            client = self.connect([node.address, silent], timeout=1)
            error = self.fails(kv.NotAppliedError, lambda: client.put("k", "v"))
            self.assertIn("may be a foreign one", str(error))
            self.assertEqual(node.served, [])

            node.members.append(silent)
            self.finish(client.with_options(timeout=PATIENCE_S).put("k", "v"))

    def test_a_minority_is_left_once_most_addresses_name_another_cluster(self) -> None:
        nodes = [Node(NEW), Node(OLD), Node(OLD)]
        is_up = threading.Event()

        def script(node: Node, request: Request) -> Answer:
            return node(request) if is_up.is_set() or node is nodes[0] else UNREADABLE

        addresses = [self.serve(partial(script, node), True) for node in nodes]
        client = self.connect(addresses, timeout=PATIENCE_S)
        self.finish(client.get("k"))
        is_up.set()

        def has_changed() -> bool:
            with suppress(kv.NotAppliedError):
                self.finish(client.get("k"))
            return bool(nodes[1].served + nodes[2].served)

        await_that("the client has changed", has_changed)

    def test_a_survey_without_an_answer_is_repeated(self) -> None:
        nodes = [Node(NEW), Node(OLD), Node(OLD)]
        is_up = threading.Event()

        def script(node: Node, request: Request) -> Answer:
            if is_up.is_set():
                return node(request)
            if request.path != "/readyz":
                is_up.set()
            return UNREADABLE

        addresses = [self.serve(partial(script, node), True) for node in nodes]
        client = self.connect(addresses, timeout=PATIENCE_S)
        for _ in range(6):
            self.finish(client.put("k", "v"))
        self.assertEqual(nodes[0].served, [])
        self.assertEqual(
            {sent.headers[HEADER] for _, sent in nodes[1].served + nodes[2].served},
            {OLD},
        )

    def test_no_id_is_sent_until_most_addresses_name_one(self) -> None:
        nodes = self.nodes(None, None, NEW, None)
        client = self.client(nodes)

        def last_id() -> str | None:
            self.finish(client.get("k"))
            return self.seen[-1].headers[HEADER]

        self.assertEqual({last_id() for _ in range(8)}, {None})
        self.assertEqual(max(node.probes for node in nodes), 1)

        for node in nodes:
            node.cluster = OLD
        await_that("the id is sent", lambda: last_id() == OLD)

    def test_a_foreign_address_is_avoided_reported_once_and_probed(self) -> None:
        nodes = own, other = self.nodes(OLD, OLD)
        client = self.client(nodes)
        self.finish(client.get("k"))
        own.served.clear()

        def add() -> None:
            self.assertEqual(self.finish(client.counter("k").add(1)), 1)

        other.cluster = NEW
        with patch("dynamokv._addresses.PROBE_INTERVAL_S", 0.01):
            for _ in waiting("probes are refused"):
                add()
                if other.probes > 3:
                    break
            self.assertEqual((other.refused, other.served_in(NEW)), (1, []))
            self.assertEqual(
                self.warnings(f"{other.address} belongs to the cluster {NEW}"), 1
            )

            other.cluster, other.served = OLD, []
            for _ in waiting("the address is in use"):
                add()
                if other.served:
                    break

    def test_a_gateway_that_passes_a_refusal_on_is_not_foreign(self) -> None:
        [gateway] = self.nodes(OLD)
        answers = [TAKEN, problem(503, "wrong_cluster"), TAKEN]
        gateway.script = lambda _: answers.pop()
        client = self.client([gateway])
        for _ in range(2):
            self.finish(client.put("k", "v"))
        self.assertEqual(self.log.buffer, [])

    def test_a_balancer_with_a_foreign_backend_changes_nothing(self) -> None:
        own, foreign = Node(OLD), Node(NEW)
        self.enterContext(patch("dynamokv._identity.CHANGE_S", PATIENCE_S))
        backends = cycle([own, *[foreign] * 5])
        connections: dict[object, Node] = {}

        def balance(request: Request) -> Answer:
            if request.connection not in connections:
                connections[request.connection] = next(backends)
            answer = connections[request.connection](request)
            # Only the foreign backend keeps its connections.
            if connections[request.connection] is foreign:
                request.protocol_version = "HTTP/1.1"
                request.close_connection = False
                answer.headers["content-length"] = str(len(json.dumps(answer.body)))
            return answer

        client = self.connect(self.serve(balance), timeout=PATIENCE_S)
        for _ in range(5):
            self.finish(client.put("k", "v"))
        self.assertEqual((len(own.served), foreign.served), (5, []))

    def test_a_change_needs_time_and_forgets_the_clock(self) -> None:
        self.enterContext(patch("dynamokv._identity.CHANGE_S", 2))
        nodes = self.nodes(OLD, OLD)
        client = self.client(nodes)
        for node in nodes:
            node.script = lambda _: WRITTEN
        self.finish(client.put("k", "v"))

        for node in nodes:
            node.cluster = NEW
        began = time.monotonic()
        error = self.fails(kv.NotAppliedError, lambda: client.put("k", "v"))
        self.assertGreaterEqual(time.monotonic() - began, 2)
        self.assertEqual(error.reason, "wrong_cluster")
        self.assertEqual(self.warnings(f"changed from the cluster {OLD} to {NEW}"), 1)

        self.finish(client.put("k", "v"))
        served = [sent for node in nodes for sent in node.served_in(NEW)]
        self.assertEqual(
            [(sent.headers[HEADER], deadline(sent)) for sent in served], [(NEW, 1)]
        )

    def test_a_change_needs_a_restored_cluster_but_not_all_addresses(self) -> None:
        [node], dead = self.nodes(OLD), free_address()
        client = self.client([node], dead)
        self.finish(client.get("k"))

        node.cluster, node.predecessor = NEW, ""
        hasty = client.with_options(timeout=0.5)
        for _ in waiting("many refusals"):
            error = self.fails(kv.NotAppliedError, lambda: hasty.get("k"))
            if node.refused > 20:
                break
        self.assertIn(f"{node.address} names {NEW}, {dead} does not answer", str(error))
        self.assertEqual(self.warnings("changed"), 0)

        node.predecessor = OLD
        self.fails(kv.NotAppliedError, lambda: client.get("k"))
        self.finish(client.get("k"))
        self.assertEqual(len(node.served_in(NEW)), 1)

    def test_an_unknown_write_is_neither_repeated_nor_settled_after_a_change(
        self,
    ) -> None:
        [node] = self.nodes(OLD)
        client = self.client([node])
        node.restores_after(UNKNOWN)
        error = self.fails(kv.UnknownOutcomeError, lambda: client.increment("k"))
        self.assertEqual(error.reason, "forgotten")

        for call in (client.repeat, client.settle, self.client([node]).repeat):
            again = self.fails(kv.UnknownOutcomeError, partial(call, error))
            self.assertEqual(again.reason, "forgotten")
        self.assertEqual(node.served_in(NEW), [])

    def test_no_step_of_a_call_follows_a_change(self) -> None:
        """Another call makes the change, before the answer to the first step arrives."""

        def check(first: Answer, call: Callable[[Any], Any]) -> None:
            [node] = self.nodes(OLD)
            client = self.client([node])
            self.finish(client.get("k"))

            def restore(_: Request) -> Answer:
                node.cluster = NEW
                with suppress(kv.NotAppliedError):
                    self.in_thread(client.get("other"))
                return first

            node.script = restore
            self.fails(kv.Error, lambda: call(client))
            self.assertEqual(node.served_in(NEW), [])

        puts = [kv.ops.put("k", value) for value in "ab"]
        check(Answer(404), lambda client: client.update("k", lambda _: "v"))
        check(TAKEN, lambda client: client.batch(puts))
        page = Answer(200, body={"deleted": 1, "count": 1, "cursor": "c"})
        check(page, lambda client: client.delete_range("k"))
        check(page, lambda client: client.set("k").delete())
        check(
            problem(412, "version_differs"), lambda client: client.lock("k").acquire()
        )

    def in_thread(self, result: Any) -> None:
        """Finishes a call in a thread of a server."""

    def test_a_lock_is_lost_by_a_change(self) -> None:
        [node] = self.nodes(OLD)
        client = self.client([node])
        lock = self.finish(client.lock("k", ttl=10 * PATIENCE_S).acquire())

        node.cluster = NEW
        self.fails(kv.NotAppliedError, lambda: client.get("k"))
        self.assertFalse(lock.held)
        self.fails(kv.LockLostError, lock.release)
        self.assertEqual(node.served_in(NEW), [])

    def test_a_watch_goes_on_without_the_token_of_the_old_cluster(self) -> None:
        [node] = self.nodes(OLD)
        node.script = lambda _: changed(key={"values": [{"text": node.cluster}]})
        watch = self.client([node]).watch("k")
        self.finish(watch.poll(PATIENCE_S))

        node.cluster = NEW
        for _ in range(2):
            self.assertEqual(self.finish(watch.poll(PATIENCE_S)).value.text, NEW)
        tokens = [
            json.loads(vars(sent)["body"]).get("token") for sent in node.served_in(NEW)
        ]
        self.assertEqual(tokens, [None, "t"])


class OneClusterForAsyncio(OneCluster):
    connect = kv.AsyncClient

    def setUp(self) -> None:
        super().setUp()
        self.runner = self.enterContext(asyncio.Runner())

    def finish(self, result: Any) -> Any:
        return self.runner.run(result)

    def in_thread(self, result: Any) -> None:
        asyncio.run(result)

    def test_calls_share_one_survey(self) -> None:
        nodes = self.nodes(OLD, NEW)
        client = self.client(nodes)

        async def write() -> None:
            await asyncio.gather(*(client.put("k", "v") for _ in range(4)))

        self.finish(write())
        self.assertEqual([(len(n.served), n.probes) for n in nodes], [(4, 1), (0, 1)])


if __name__ == "__main__":
    unittest.main()
