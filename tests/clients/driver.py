"""Carries out the steps of conformance.py with the Python client: `blocking` or `asyncio`."""

import asyncio
import json
import sys
from collections.abc import AsyncIterator, Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import dynamokv as kv

Step = dict[str, Any]

IS_BLOCKING = sys.argv[1] == "blocking"
clients: dict[str, Any] = {}
locks: dict[str, Any] = {}
watches: dict[str, Any] = {}
unknown: list[kv.UnknownOutcomeError] = []


def union(values: list[kv.Value], *more: str) -> str:
    return " ".join(sorted({word for v in values for word in v.text.split()} | {*more}))


def given(field: Any) -> Any:
    return bytes.fromhex(field["hex"]) if isinstance(field, dict) else field


def listed(key: str) -> Step:
    return {"hex": key.encode(errors="surrogateescape").hex()}


def shown(result: Any) -> Step:
    match result:
        case kv.Entry(values, context, version):
            found = {"values": [{"hex": value.data.hex()} for value in values]}
            first = vars(values[0]) if values else {}
            more = {name: first.get(name) for name in ("content_type", "expires_ms")}
            return {**found, **more, "context": context, "version": version}
        case kv.Written():
            return vars(result)
        case kv.ConditionError():
            return {"error": "refused", "version": result.version}
        case kv.RefusedError(reason=reason, present_number=number):
            return {"error": "refused", "reason": reason, "present_number": number}
        case kv.LockHeldError():
            return {"error": "not_applied", "cause": "held"}
        case kv.LockUnavailableError():
            return {"error": "not_applied", "cause": "unavailable"}
        case kv.NotAppliedError():
            return {"error": "not_applied", "reason": result.reason}
        case kv.UnknownOutcomeError():
            unknown.append(result)
            return {"error": "unknown"}
        case kv.SiblingsError():
            return {"error": "siblings"}
        case ValueError():
            return {"error": "refused"}
        case Exception():
            return {"error": repr(result)}
        case None:
            return {"missing": True}
        case dict():
            return result
    return {"number": result}


def arguments(step: Step) -> Step:
    names = ["key", "value", "sort", "context", "if_version", "keep_ttl"]
    names += ["min", "max", "reverse", "limit", "idempotency_key"]
    found = {name: given(step[name]) for name in names if name in step}
    for name, own in (("from", "start"), ("to", "stop")):
        if name in step:
            found[own] = given(step[name])
    for name in ("ttl", "wait"):
        if f"{name}_ms" in step:
            found[name] = step[f"{name}_ms"] / 1000
    if "by" in step:
        found["by"] = int(step["by"])
    if "content_type" in step:
        found["value"] = kv.Value(found["value"].encode(), step["content_type"])
    return found


async def call(method: Any, *args: Any, **kwargs: Any) -> Any:
    """Calls a method of either client, and collects what it iterates over."""

    def blocking() -> Any:
        result = method(*args, **kwargs)
        return list(result) if isinstance(result, Iterator) else result

    if IS_BLOCKING:
        return await asyncio.to_thread(blocking)
    result = method(*args, **kwargs)
    if isinstance(result, AsyncIterator):
        return [found async for found in result]
    return await result


def element(found: str | kv.Field) -> Step:
    if isinstance(found, str):
        return {"name": listed(found)}

    value = None if found.data is None else {"hex": found.data.hex()}
    return {"name": listed(found.name), "value": value, "number": found.number}


async def perform_crdt(handle: Any, step: Step, named: Step) -> Any:
    names = [step["name"]] if "name" in step else step.get("names", [])
    if "amount" in step:
        named["amount"] = int(step["amount"])
    if "number" in step:
        named["value"] = int(step["number"])

    result = await call(getattr(handle, step["call"]), *map(given, names), **named)
    match result:
        case bool():
            return {"present": result}
        case float():
            return round(result * 1000)
        case kv.Field():
            return element(result)
        case kv.Page(found=found, next=rest):
            return {"elements": [*map(element, found)], "next": rest and listed(rest)}
        case list():
            return {"elements": [*map(element, result)]}
    return result


def item(found: kv.Item) -> Step:
    return shown(found) | {"sort": listed(found.sort)}


def watch(client: Any, of: str, named: Step) -> Any:
    if of == "key":
        return client.watch(**named)
    if of == "range":
        return client.watch_range(**named)
    return getattr(client, of)(named.pop("key")).watch(**named)


async def next_state(states: Any) -> Any:
    match state := await call(next if IS_BLOCKING else anext, states):
        case kv.Page(found=[kv.Item(), *_]):
            return {"items": [*map(item, state.found)]}
        case kv.Page():
            return {"elements": [*map(element, state.found)]}
    return state


async def perform(client: Any, step: Step) -> Any:
    named = arguments(step)
    match do := step["do"]:
        case "watch":
            watches[step["name"]] = watch(client, step.get("of", "key"), named)
            return await next_state(watches[step["name"]])
        case "next":
            return await next_state(watches[step["name"]])
        case "unwatch":
            states = watches.pop(step["name"])
            return await call(states.close if IS_BLOCKING else states.aclose)
        case "update" if "then" in step:
            decision = kv.Decision(step["then"])
            return await call(client.update, merge=lambda _: decision, **named)
        case "update":
            word = named.pop("value")
            return await call(client.update, merge=lambda v: union(v, word), **named)
        case "batch":
            all_ = [
                getattr(kv.ops, s["do"])(**arguments(s)) for s in step["operations"]
            ]
            try:
                results = await call(client.batch, all_)
            except kv.BatchError as error:
                results = error.results
            return {"results": [shown(result) for result in results]}
        case "keys" | "partition_keys":
            keys = await call(getattr(client, do), named["key"])
            return {"keys": [listed(key) for key in keys]}
        case "keys_with_types":
            keys = await call(client.keys_with_types, named["key"])
            return {"keys": [" ".join([key, *types]) for key, types in keys]}
        case "one":
            value = (await call(client.get, **named)).value
            return value and {"value": value.text}
        case "range":
            items = await call(client.range, **named)
            return {"items": [*map(item, items)]}
        case "counter" | "set" | "map":
            handle = getattr(client, do)(named.pop("key"))
            return await perform_crdt(handle, step, named)
        case "create_keyspace":
            kind = step.get("kind", "siblings")
            create = client.create_keyspace
            await call(create, step["keyspace"], kind=kind, ttl=named.get("ttl"))
            return {}
        case "types":
            return {"types": await call(client.types, **named)}
        case "repeat":
            return await call(client.repeat, unknown[-1])
        case "settle":
            return {"applied": await call(client.settle, unknown[-1])}
        case "lock":
            lock = await call(client.lock(**named).acquire)
            locks[step["key"]] = lock
            return {"fencing": lock.fencing_number}
        case "held":
            return {"held": not locks[step["key"]].lost.is_set()}
        case "unlock":
            try:
                await call(locks[step["key"]].release)
            except kv.LockLostError:
                return {"held": False}
            return {"held": True}
    return await call(getattr(client, do), **named)


async def answer(step: Step) -> None:
    if (name := json.dumps(step["connect"])) not in clients:
        clients[name] = (kv.Client if IS_BLOCKING else kv.AsyncClient)(
            **step["connect"]
        )
    client = clients[name].with_options(
        keyspace=step["keyspace"],
        timeout=step["timeout_ms"] / 1000 if "timeout_ms" in step else None,
        resolver={"last": kv.last_writer, "union": union}.get(step.get("resolver", "")),
        r=step.get("r"),
    )
    [result] = await asyncio.gather(perform(client, step), return_exceptions=True)
    message = str(result) if isinstance(result, Exception) else None
    print(
        json.dumps(shown(result) | {"message": message, "id": step["id"]}), flush=True
    )


async def main() -> None:
    asyncio.get_running_loop().set_default_executor(ThreadPoolExecutor(128))
    async with asyncio.TaskGroup() as steps:
        while line := await asyncio.to_thread(sys.stdin.readline):
            steps.create_task(answer(json.loads(line)))


asyncio.run(main())
