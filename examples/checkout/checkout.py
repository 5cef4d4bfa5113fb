"""A checkout of several products that loses no stock and sells none twice, wherever it stops.

No write spans two keys, so the order decides for all of its products:

1. Create the order as pending.
2. Move each quantity from the product's available stock into a reservation for the order.
3. Commit or abort the order with one compare-and-set. That decision is final.
4. Settle each reservation: drop it if the order is committed, or else return it to the stock.

A sweeper does steps 3 and 4 for checkouts that have stopped. Each step may run twice, late, or in
two processes at once. For each product, this sum is always what was stocked:

    available + reserved for orders that are not committed + sold by committed orders

Keep every order while a request with its id can still arrive, since the id would sell again.
"""

import json
import time
from collections.abc import Callable
from contextlib import suppress
from dataclasses import asdict, dataclass, field
from typing import Literal, TypeVar

from dynamokv import KEEP, Client, ConditionError, Decision, Value

# The last three are aborts.
State = Literal["pending", "committed", "sold_out", "unknown_product", "abandoned"]


@dataclass
class Order:
    quantities: dict[str, int]
    # In seconds since the Unix epoch. A wrong clock only makes the sweeper abort early or late.
    begun: float
    state: State = "pending"


@dataclass
class Product:
    available: int = 0
    # Quantities by order id. They share the value with the stock, so one write changes both.
    reserved: dict[str, int] = field(default_factory=dict)


Record = TypeVar("Record", Order, Product)


class Shop:
    def __init__(self, client: Client) -> None:
        self.products = client.with_options(keyspace="products")
        self.orders = client.with_options(keyspace="orders")

    def create_keyspaces(self) -> None:
        self.products.create_keyspace("products", kind="linearizable")
        self.orders.create_keyspace("orders", kind="linearizable")

    def restock(self, name: str, quantity: int) -> None:
        """Adds stock. Pass an `UnknownOutcomeError` to `repeat`: a second call would add again."""

        def add(values: list[Value]) -> str:
            product = Product(**values[0].json()) if values else Product()
            product.available += quantity
            return encode(product)

        self.products.update(name, add)

    def checkout(self, order_id: str, quantities: dict[str, int]) -> State:
        """Sells all of the products or none, and returns the final state of the order.

        After a crash or an error of the store, call it again with the same arguments.
        """
        if not quantities or min(quantities.values()) < 1:
            raise ValueError(f"quantities: {quantities}, but each must be at least 1")

        with suppress(ConditionError):
            order = Order(quantities, begun=time.time())
            self.orders.put(order_id, encode(order), if_version=0)
        if self.order(order_id).quantities != quantities:
            raise ValueError(f"order {order_id} has other quantities: use a new id")

        state = self._decide(order_id, self._reserve_all(order_id, quantities))
        for name in quantities:
            self._settle(order_id, name, state)
        return state

    def sweep(self, begun_before: float) -> None:
        """Settles reservations, and for that aborts pending orders that began before a time.

        Call it periodically, as `sweep(time.time() - 60)`. A pending order that has reserved
        nothing holds no stock, and stays pending.
        """
        for name in self.products.keys(prefix=""):
            for order_id in self.product(name).reserved:
                order = self.order(order_id)
                if order.state != "pending" or order.begun < begun_before:
                    self._settle(order_id, name, self._decide(order_id, "abandoned"))

    def order(self, order_id: str) -> Order:
        return read(self.orders, order_id, Order)

    def product(self, name: str) -> Product:
        return read(self.products, name, Product)

    def _reserve_all(self, order_id: str, quantities: dict[str, int]) -> State:
        """Returns the state that the order should get, if it is still pending."""
        for name, quantity in quantities.items():
            try:
                product = self._reserve(order_id, name, quantity)
            except KeyError:
                return "unknown_product"
            if order_id not in product.reserved:
                return "sold_out"
        return "committed"

    def _reserve(self, order_id: str, name: str, quantity: int) -> Product:
        def reserve(product: Product) -> None:
            if order_id in product.reserved or product.available < quantity:
                return

            # The order must be read here, between the read and the write of the product. A
            # duplicate of this request may commit and settle at any time. If it did so earlier,
            # this read shows it. If it does so later, it changes the product, and our write fails.
            if self.order(order_id).state == "pending":
                product.available -= quantity
                product.reserved[order_id] = quantity

        return change(self.products, name, Product, reserve)

    def _decide(self, order_id: str, proposed: State) -> State:
        """Returns the final state, which is another one if a sweeper or a duplicate came first."""

        def decide(order: Order) -> None:
            if order.state == "pending":
                order.state = proposed

        return change(self.orders, order_id, Order, decide).state

    def _settle(self, order_id: str, name: str, state: State) -> None:
        def settle(product: Product) -> None:
            # The reservation is gone if another process has settled it.
            quantity = product.reserved.pop(order_id, 0)
            if state != "committed":
                product.available += quantity

        # An aborted order may name an unknown product.
        with suppress(KeyError):
            change(self.products, name, Product, settle)


def change(
    client: Client, key: str, kind: type[Record], edit: Callable[[Record], None]
) -> Record:
    """Edits a record by compare-and-set, and starts over if another write came first."""

    def edited(values: list[Value]) -> str | Decision:
        record = decode(key, values, kind)
        edit(record)
        return KEEP if encode(record) == values[0].text else encode(record)

    return decode(key, client.update(key, edited).values, kind)


def read(client: Client, key: str, kind: type[Record]) -> Record:
    return decode(key, client.get(key).values, kind)


def decode(key: str, values: list[Value], kind: type[Record]) -> Record:
    if not values:
        raise KeyError(key)
    return kind(**values[0].json())


def encode(record: Order | Product) -> str:
    return json.dumps(asdict(record))
