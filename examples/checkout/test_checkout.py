"""The checkout against real nodes, with a crash or a rival at each of its steps.

`python examples/checkout/test_checkout.py PROGRAM`

A step is one request. A rival runs within the pause before a step, so no result depends on timing.
A write with an unknown outcome is either lost, applied, or applied late. Those are a crash before
its step, a crash after it, and a rival before it with a crash after it.
"""

import math
import sys
import tempfile
import unittest
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path
from typing import Any
from unittest.mock import patch

from checkout import Product, Shop, State, encode
from dynamokv import KEEP, Client, Entry, Value, Written, ops

sys.path.append(str(Path(__file__).resolve().parents[2] / "tests"))
from harness.processes import PATIENCE_S, cluster, free_address

PROGRAM = str(Path(sys.argv.pop(1)).resolve())
STOCK = {"tea": 5, "pot": 3}
BASKET = {"tea": 2, "pot": 1}
TEA = {"tea": 2}

Action = Callable[[Shop], object]


class Crash(BaseException):
    """The end of a process, which no handler of errors may catch."""


def crash() -> None:
    raise Crash


class SteppingClient(Client):
    """A client that calls `before_step` before each read and write."""

    before_step: Callable[[], None]

    def get(self, *args: Any, **kwargs: Any) -> Entry:
        self.before_step()
        return super().get(*args, **kwargs)

    def put(self, *args: Any, **kwargs: Any) -> Written:
        self.before_step()
        return super().put(*args, **kwargs)

    def update(self, *args: Any, **kwargs: Any) -> Entry:
        key, merge = args

        def merge_and_pause(values: list[Value]) -> Any:
            if (merged := merge(values)) is not KEEP:
                self.before_step()
            return merged

        self.before_step()
        return super().update(key, merge_and_pause, **kwargs)


def buy(quantities: dict[str, int], order_id: str = "ada") -> Callable[[Shop], State]:
    return lambda shop: shop.checkout(order_id, quantities)


def sweep(shop: Shop) -> None:
    """Takes every pending order for abandoned."""
    shop.sweep(begun_before=math.inf)


class WithShop(unittest.TestCase):
    nodes: int
    http: list[str]
    shop: Shop

    @classmethod
    def setUpClass(cls) -> None:
        folder = Path(cls.enterClassContext(tempfile.TemporaryDirectory()))
        cls.http = [free_address() for _ in range(cls.nodes)]
        # A listing visits each partition, and the tests list hundreds of times.
        options = "--engine memory --partitions 8"
        cls.enterClassContext(cluster(PROGRAM, folder, cls.nodes, options, cls.http))
        cls.shop = Shop(cls.enterClassContext(Client(cls.http, timeout=PATIENCE_S)))
        cls.shop.create_keyspaces()

    def setUp(self) -> None:
        self.reset()

    def reset(self) -> None:
        self.shop.orders.batch(map(ops.delete, self.shop.orders.keys()))
        self.shop.products.batch(
            ops.put(name, encode(Product(stock))) for name, stock in STOCK.items()
        )

    def audit(self, when: str = "") -> None:
        """Checks that stock and sales add up now, and that a sweep leaves nothing reserved."""
        orders = {key: self.shop.order(key) for key in self.shop.orders.keys("")}
        sales = {key: o for key, o in orders.items() if o.state == "committed"}
        left = {
            name: stock - sum(o.quantities.get(name, 0) for o in sales.values())
            for name, stock in STOCK.items()
        }

        for name in STOCK:
            product = self.shop.product(name)
            held = sum(n for key, n in product.reserved.items() if key not in sales)
            self.assertGreaterEqual(product.available, 0, when)
            self.assertEqual(product.available + held, left[name], when)

        sweep(self.shop)
        for name in STOCK:
            self.assertEqual(self.shop.product(name), Product(left[name]), when)


class Steps(WithShop):
    # A linearizable key behaves the same on one node, where the many runs are quicker.
    nodes = 1

    def setUp(self) -> None:
        super().setUp()
        self.stepping = self.enterContext(SteppingClient(self.http, timeout=PATIENCE_S))

    def play(self, action: Action, events: dict[int, Callable[[], object]]) -> int:
        """Runs an action with an event before some of its steps, and counts the steps."""
        steps = 0

        def before_step() -> None:
            nonlocal steps
            steps += 1
            if event := events.get(steps - 1):
                event()

        client = self.stepping.with_options()
        client.before_step = before_step
        with suppress(Crash):
            action(Shop(client))
        return steps

    def each_step(
        self, action: Action, prepare: Callable[[], object] = lambda: None
    ) -> Iterator[int]:
        """Yields each step of an action, and its end. Audits a fresh shop for each."""
        self.reset()
        prepare()
        steps = self.play(action, {})
        self.assertGreater(steps, 0)

        for step in range(steps + 1):
            self.reset()
            prepare()
            yield step
            self.audit(f"step {step}")

    def checkout_until(
        self, method: str, quantities: dict[str, int], order_id: str = "ada"
    ) -> None:
        """Runs a checkout that crashes when it calls a method of the shop."""
        with patch.object(self.shop, method, side_effect=Crash), suppress(Crash):
            self.shop.checkout(order_id, quantities)

    def leave_pending_committed_and_aborted(self) -> None:
        self.checkout_until("_decide", {"tea": 1}, "ada")
        self.checkout_until("_settle", {"tea": 2}, "bob")
        self.checkout_until("_settle", {"pot": 1, "cup": 1}, "eve")

    def available(self) -> dict[str, int]:
        return {name: self.shop.product(name).available for name in STOCK}

    def test_an_order_sells_once(self) -> None:
        for _ in range(2):
            self.assertEqual(self.shop.checkout("ada", BASKET), "committed")
            self.assertEqual(self.shop.product("tea"), Product(3))
            self.assertEqual(self.shop.product("pot"), Product(2))

    def test_an_unknown_product_is_not_sold_out(self) -> None:
        self.assertEqual(buy(TEA | {"pot": 4}, "ada")(self.shop), "sold_out")
        self.assertEqual(buy(TEA | {"cup": 1}, "bob")(self.shop), "unknown_product")
        self.assertEqual(self.available(), STOCK)

    def test_an_abort_is_final_although_new_stock_arrives(self) -> None:
        self.addCleanup(self.shop.products.delete, "cup")
        self.shop.restock("cup", 1)
        self.assertEqual(self.shop.checkout("ada", {"cup": 2}), "sold_out")
        self.shop.restock("cup", 1)
        self.assertEqual(self.shop.checkout("ada", {"cup": 2}), "sold_out")
        self.assertEqual(self.shop.checkout("bob", {"cup": 2}), "committed")

    def test_bad_quantities_and_a_reused_id_are_refused(self) -> None:
        self.checkout_until("_decide", TEA)
        for quantities in ({}, {"tea": 0}, {"tea": -1}):
            self.assertRaises(ValueError, self.shop.checkout, "bob", quantities)
        self.assertRaises(ValueError, self.shop.checkout, "ada", {"tea": 3})
        self.audit()

    def test_a_sweep_spares_a_recent_order(self) -> None:
        self.leave_pending_committed_and_aborted()
        self.shop.sweep(begun_before=0)
        self.assertEqual(self.shop.product("tea"), Product(2, {"ada": 1}))
        self.assertEqual(self.shop.product("pot"), Product(3))
        self.assertEqual(self.shop.checkout("ada", {"tea": 1}), "committed")

    def test_a_checkout_crashes(self) -> None:
        for action in (buy(BASKET), buy(TEA | {"pot": 4})):
            for step in self.each_step(action):
                self.play(action, {step: crash})

    def test_a_checkout_crashes_and_is_retried(self) -> None:
        for step in self.each_step(buy(BASKET)):
            self.play(buy(BASKET), {step: crash})
            self.assertEqual(self.shop.checkout("ada", BASKET), "committed")

    def test_a_sweeper_crashes(self) -> None:
        for step in self.each_step(sweep, self.leave_pending_committed_and_aborted):
            self.play(sweep, {step: crash})

    def test_two_sweepers_run_at_once(self) -> None:
        for step in self.each_step(sweep, self.leave_pending_committed_and_aborted):
            self.play(sweep, {step: lambda: sweep(self.shop)})
            self.assertEqual(self.available(), {"tea": 3, "pot": 3})

    def test_a_checkout_resumes_after_a_sweep(self) -> None:
        answers: list[State] = []

        def buy_and_note(shop: Shop) -> None:
            answers.append(shop.checkout("ada", BASKET))

        for step in self.each_step(buy(BASKET)):
            self.play(buy_and_note, {step: lambda: sweep(self.shop)})
            left = {"abandoned": STOCK, "committed": {"tea": 3, "pot": 2}}
            self.assertEqual(self.available(), left[answers[-1]])

        # Each step from the first reservation up to the commit comes too late.
        self.assertEqual(answers.count("abandoned"), 5)

    def test_a_write_lands_after_a_sweep_or_a_retry(self) -> None:
        # Such a write can reserve for an aborted order, and the audit's sweep must release it.
        late_reservations = 0
        for rival in (lambda: sweep(self.shop), lambda: buy(BASKET)(self.shop)):
            for step in self.each_step(buy(BASKET)):
                self.play(buy(BASKET), {step: rival, step + 1: crash})
                if self.shop.product("pot").reserved:
                    late_reservations += self.shop.order("ada").state == "abandoned"
        self.assertEqual(late_reservations, 1)

    def test_a_checkout_commits_during_a_sweep(self) -> None:
        for step in self.each_step(
            sweep, lambda: self.checkout_until("_decide", BASKET)
        ):
            self.play(sweep, {step: lambda: self.checkout_until("_settle", BASKET)})

    def test_a_duplicate_request_overtakes(self) -> None:
        for duplicate in (
            lambda: self.checkout_until("_decide", TEA),
            lambda: self.checkout_until("_settle", TEA),
            lambda: self.shop.checkout("ada", TEA),
        ):
            for step in self.each_step(buy(TEA)):
                self.play(buy(TEA), {step: duplicate})
                self.assertEqual(self.shop.product("tea"), Product(3))

    def test_two_customers_want_the_last_pots(self) -> None:
        pots = {"pot": 2}
        for step in self.each_step(buy(pots)):
            self.play(buy(pots), {step: lambda: self.shop.checkout("bob", pots)})
            self.assertEqual(self.available()["pot"], 1)


class Crowd(WithShop):
    nodes = 3

    def test_many_customers_duplicates_and_sweepers_run_at_once(self) -> None:
        # Each request is sent twice, and together they want more than there is.
        ids = [f"order-{number // 2}" for number in range(16)]

        def buy_and_sweep(order_id: str) -> State:
            state = self.shop.checkout(order_id, {"tea": 1, "pot": 1})
            sweep(self.shop)
            return state

        with ThreadPoolExecutor(8) as threads:
            answers = list(threads.map(buy_and_sweep, ids))
        self.assertEqual(answers, [self.shop.order(key).state for key in ids])
        self.audit()


if __name__ == "__main__":
    unittest.main()
