"""Carries out plans on sockets that block."""

import os
import socket
import ssl
import threading
import time
from concurrent import futures
from contextlib import closing, suppress
from functools import cache
from typing import TypeVar

from ._cluster import Background, Cluster, Plan
from ._connection import Address, Exchange
from ._interrupt import Interrupt, is_interruption, suppress_own

T = TypeVar("T")
# The idle connections, by process and address.
Pools = dict[tuple[int, Address], list[socket.socket]]

# Each takes a thread and a connection.
DETACHED_AT_ONCE = 64


class Sockets:
    def __init__(self, cluster: Cluster, pools: Pools) -> None:
        self._cluster = cluster
        self._pools = pools

    def close(self) -> None:
        while self._pools:
            for connection in self._pools.popitem()[1]:
                connection.close()

    def run(self, plan: Plan[T], interrupt: Interrupt | None = None) -> T:
        interrupt = interrupt or Interrupt()
        try:
            while True:
                if isinstance(step := next(plan), Exchange):
                    try:
                        self._exchange(step, interrupt)
                    except OSError as error:
                        if is_interruption(error):
                            raise
                        interrupt.check()
                        step.fail(error)
                elif isinstance(step, Background):
                    self._start(step.plan)
                else:
                    interrupt.sleep(step)
        except StopIteration as end:
            result: T = end.value
            return result
        finally:
            plan.close()

    def _start(self, plan: Plan[None]) -> None:
        thread = threading.Thread(target=self.run, args=(plan,), name="dynamokv", daemon=True)
        # An interpreter that is ending starts no thread, which must not fail the call.
        with suppress_own(RuntimeError):
            thread.start()

    def _exchange(self, exchange: Exchange, interrupt: Interrupt) -> None:
        idle: list[socket.socket] = self._pools.setdefault((os.getpid(), exchange.address), [])
        connection = _reusable(idle) or self._connect(exchange, interrupt)

        with interrupt.using(connection):
            connection.settimeout(exchange.timeout)
            exchange.is_sent = True
            deadline = time.monotonic() + exchange.timeout
            # A node that stops reading a value that is too large has said so.
            with suppress_own(ConnectionError):
                connection.sendall(exchange.request)
            while not exchange.replies:
                connection.settimeout(max(deadline - time.monotonic(), 1e-6))
                exchange.receive(connection.recv(1 << 16))

        if exchange.is_reusable:
            idle.append(connection)
        else:
            connection.close()

    def _connect(self, exchange: Exchange, interrupt: Interrupt) -> socket.socket:
        connection = _open(exchange, interrupt)
        if not exchange.address.is_secure:
            return connection

        secured = self._cluster._tls.wrap_socket(
            connection, server_hostname=exchange.address.host, do_handshake_on_connect=False
        )
        with interrupt.using(secured):
            secured.do_handshake()
        return secured


def run_detached(cluster: Cluster, plan: Plan[None]) -> threading.Event:
    """Starts a plan that outlives its caller, client and event loop. Returns its end.

    The process waits for it before it exits.
    """
    ended = threading.Event()

    def run() -> None:
        with closing(Sockets(cluster, {})) as sockets:
            try:
                sockets.run(plan)
            finally:
                ended.set()

    with suppress_own(RuntimeError):
        _threads(os.getpid()).submit(run)
        return ended

    # An interpreter that is ending starts no thread.
    run()
    return ended


@cache
def _threads(_process: int) -> futures.Executor:
    return futures.ThreadPoolExecutor(DETACHED_AT_ONCE, "dynamokv")


def _open(exchange: Exchange, interrupt: Interrupt) -> socket.socket:
    """Connects by TCP. `socket.create_connection` could not be interrupted."""
    address = exchange.address
    failure = OSError("the host has no IP address")
    for family, *_, peer in socket.getaddrinfo(address.host, address.port, type=socket.SOCK_STREAM):
        try:
            connection = socket.socket(family)
            with interrupt.using(connection):
                connection.settimeout(exchange.connect_timeout)
                connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                connection.connect(peer)
            return connection
        except OSError as error:
            if is_interruption(error):
                raise
            failure = error
    raise failure


def _reusable(idle: list[socket.socket]) -> socket.socket | None:
    """Skips connections that the node has closed: a write on one would have an unknown outcome."""
    with suppress(IndexError):
        while connection := idle.pop():
            connection.setblocking(False)
            with suppress_own(OSError):
                try:
                    connection.recv(1)
                except (BlockingIOError, ssl.SSLWantReadError):
                    return connection
            connection.close()
    return None
