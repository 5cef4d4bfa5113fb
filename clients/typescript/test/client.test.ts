// What only this client has: signals, numbers and bigints, its checks, and a `fetch` of the caller.

import assert from "node:assert/strict";
import { once } from "node:events";
import { type AddressInfo, createServer } from "node:net";
import { test } from "node:test";
import { BatchError, ConditionError, LockLostError, RefusedError, SiblingsError } from "dynamokv";
import { Client, LockUnavailableError, ops } from "dynamokv";
import { NEVER_MS, exact, freeAddress, grpc, http, plain } from "./node.js";

void test("thousands of calls at once", async () => {
  const numbers = await Promise.all(Array.from({ length: 2000 }, () => exact.increment("all")));
  assert.equal(new Set(numbers).size, 2000);
  assert.equal(Math.max(...numbers), 2000);
});

void test("concurrent gets return what each would alone", async () => {
  await plain.put("text", "\ufeffé", { ttlMs: NEVER_MS });
  await plain.put("bytes", Uint8Array.of(0xff, 0));
  await exact.put("text", "exact");

  for (const client of [plain, exact]) {
    const get = async (key: string) => {
      const { values, ...rest } = await client.get(key);
      return { ...rest, values: values.map((value) => ({ ...value, timeMs: 0 })) };
    };
    const alone = [await get("text"), await get("bytes"), await get("missing")];
    assert.deepEqual(await Promise.all(["text", "bytes", "missing"].map(get)), alone);
  }
  await Promise.all([plain.get("text"), assert.rejects(plain.get(""), RefusedError)]);
});

void test("a number is refused before it would be rounded", async () => {
  await exact.increment("big", Number.MAX_SAFE_INTEGER);
  await assert.rejects(exact.increment("big"), { reason: "out_of_bounds" });
  assert.equal(await exact.increment("big", 2n), 2n ** 53n + 1n);
});

void test("a field is set only to an exact integer of 64 bits", async () => {
  const cart = plain.map("inexact");
  for (const value of [1.5, NaN, 2 ** 53, 2n ** 63n, -(2n ** 63n) - 1n, true as never]) {
    await assert.rejects(cart.set("tea", value), /^RangeError: value: .+, but must be an integer/);
  }
  assert.equal(await cart.size(), 0);
});

void test("a batch keeps the order of a key when an answer is lost", async () => {
  let losses = 2;
  const lossy: typeof fetch = async (...request) => {
    const response = await fetch(...request);
    if (losses-- > 0) throw new TypeError("fetch failed");
    return response;
  };
  const client = new Client(http, { keyspace: "exact", fetch: lossy });
  assert.deepEqual(await client.batch([..."ababa"].map((k) => ops.increment(k))), [1, 1, 2, 2, 3]);
});

void test("a batch has the type of each result, and fails loudly", async () => {
  const [number, read] = await exact.batch([ops.increment("typed", 4), ops.get("typed")]);
  assert.equal(read.value?.text(), number.toFixed());
  await assert.rejects(plain.batch([ops.get("a"), ops.increment("b")]), BatchError);
});

void test("siblings do not pass for one value", async () => {
  for (const value of "ab") await plain.put("two", value, { context: "" });
  const read = await plain.get("two");
  assert.throws(() => read.value, SiblingsError);
});

void test("a signal ends the wait for a lock, and the error of the work releases it", async () => {
  const work = async () => {
    const rival = exact.withOptions({ signal: AbortSignal.timeout(50) });
    await rival.lock("door", () => assert.fail("two holders"));
  };
  await assert.rejects(exact.lock("door", work), { name: "TimeoutError" });
  assert.equal((await exact.get("door")).value, undefined);
});

void test("the signal of a lock aborts when the cluster is out of reach", async () => {
  let isCut = false;
  const cut: typeof fetch = (...request) =>
    isCut ? Promise.reject(new TypeError("fetch failed")) : fetch(...request);
  const client = new Client(http, { keyspace: "exact", fetch: cut });
  const work = async ({ signal }: { signal: AbortSignal }) => {
    isCut = true;
    await once(signal, "abort");
  };
  await assert.rejects(client.lock("cut", work, { ttlMs: 500 }), LockLostError);
});

void test("a wrong port or scheme is refused at once", async () => {
  const put = (address: string) => new Client(address, { timeoutMs: NEVER_MS }).put("a", "x");
  await assert.rejects(put(grpc), { name: "RefusedError", message: RegExp(http) });
  await assert.rejects(put(`https://${http}`), RefusedError);
});

void test("bad arguments are named", async () => {
  await assert.rejects(plain.put("a", "x", { ttlMs: 0 }), /ttlMs: /);
  await assert.rejects(plain.put("a", { milk: 1 } as never), /value: /);
  await assert.rejects(plain.put("a", "x", { idempotencyKey: "" }), /idempotencyKey: /);
  await assert.rejects(plain.get(7 as never), /key: /);
  await assert.rejects(plain.get("🔑".slice(0, 1)), /key: /);
  await assert.rejects(plain.put("a", "x", { context: "a\r\nb: c" }), /context: /);
  await assert.rejects(plain.deleteRange("a", { stop: "2" } as never), /unknown option "stop"/);
  await assert.rejects(plain.put("a", "x", 60_000 as never), /options: number, /);
  await assert.rejects(plain.update("a", () => undefined as never), /value: /);
  await assert.rejects(exact.lock("a", () => 0, { ttlMs: 30 }), /ttlMs: /);
  assert.throws(() => new Client(http, { keySpace: "a" } as never), /unknown option "keySpace"/);
  assert.throws(() => new Client("redis://localhost"), /address: /);
  assert.throws(() => new Client([]), /addresses: /);
  assert.throws(() => plain.withOptions({ timeoutMs: 0 }), /timeoutMs: /);
});

void test("a buffer may be reused at once", async () => {
  const [buffer, numbers] = [new Uint8Array(1), [...Array(100).keys()]];
  await Promise.all(numbers.map((n) => plain.put(`reused${n}`, buffer.fill(n))));
  const read = await plain.batch(numbers.map((n) => ops.get(`reused${n}`)));
  assert.deepEqual(read.map(({ value }) => value?.bytes[0]), numbers);
});

void test("an option that is undefined stays as it was", async () => {
  assert.equal(await exact.withOptions({ keyspace: undefined }).increment("kept"), 1);
});

void test("a signal ends calls that run, wait for their turn, or have not begun", async () => {
  const [hung, stop] = [createServer().listen(0, "127.0.0.1").unref(), new AbortController()];
  await once(hung, "listening");
  hung.on("connection", (socket) => socket.unref());
  const client = new Client(`127.0.0.1:${(hung.address() as AddressInfo).port}`);
  // Gets would share one turn.
  const get = (signal: AbortSignal) =>
    client.withOptions({ signal, timeoutMs: NEVER_MS }).counter("a").get();
  const running = Promise.allSettled(Array.from({ length: 64 }, () => get(stop.signal)));
  await assert.rejects(get(AbortSignal.timeout(1)), { name: "TimeoutError" });
  stop.abort();
  assert.ok((await running).every(({ status }) => status === "rejected"));
  const stopped = exact.withOptions({ signal: stop.signal });
  await assert.rejects(stopped.lock("late", () => assert.fail()), { name: "AbortError" });
});

void test("the refusal of a proxy weakens no write, and ends no unknown outcome", async () => {
  // The first write of a client only fetches the clock.
  const faults = ["pass", "pass", "pass", "refuse", "lose", "refuse"];
  const proxy: typeof fetch = async (...request) => {
    const fault = faults.shift();
    if (fault === "refuse") return new Response("forbidden", { status: 403 });
    const response = await fetch(...request);
    if (fault === "lose") throw new TypeError("fetch failed");
    return response;
  };
  const client = new Client(http, { keyspace: "exact", fetch: proxy });
  await client.put("first", "");
  await assert.rejects(client.update("guarded", () => "1"), RefusedError);
  await assert.rejects(client.batch([ops.put("guarded", "2"), ops.put("guarded", "3")]), {
    message: /^2 of 2 operations failed: the write may be applied/,
  });
  assert.equal((await exact.get("guarded")).value?.text(), "2");
});

void test("a linearizable key refuses a context that is out of date", async () => {
  const missing = await exact.get("stale");
  const first = await exact.put("stale", "1", { context: missing.context });
  await exact.put("stale", "2", { context: first.context });
  for (const { context } of [missing, first]) {
    await assert.rejects(exact.put("stale", "3", { context }), ConditionError);
    await assert.rejects(exact.delete("stale", { context }), ConditionError);
  }
});

void test("an update keeps the ttl", async () => {
  for (const client of [plain, exact]) {
    await client.put("session", "x", { ttlMs: NEVER_MS });
    await client.update("session", () => "y");
    assert.ok((await client.get("session")).value?.expiresMs);
  }
});

void test("an outage ends a limited wait, and the first state of a watch", async () => {
  const nowhere = new Client(await freeAddress(), { timeoutMs: 100 });
  const locked = nowhere.lock("a", () => 0, { waitMs: 200 });
  await assert.rejects(locked, LockUnavailableError);
  await assert.rejects(locked, { name: "NotAppliedError" });
  await assert.rejects(nowhere.watch("a").next(), { name: "NotAppliedError" });

  const stop = new AbortController();
  const patient = nowhere.withOptions({ signal: stop.signal });
  const onUnavailable = () => stop.abort();
  await assert.rejects(patient.lock("a", () => 0, { onUnavailable }), { name: "AbortError" });
});

void test("a long key keeps all bits of an increment", async () => {
  assert.equal(await exact.increment("k".repeat(10_000), 2n ** 53n + 1n), 2n ** 53n + 1n);
});

void test("no increment is rounded, alone or at any place of a batch", async () => {
  const big = 2n ** 60n + 1n;
  const [, first, second] = await exact.batch([
    ops.get("wide0"),
    ops.increment("wide1", big),
    ops.increment("wide2", -big),
  ]);
  assert.deepEqual([first, second], [big, -big]);

  // No bound stops a step towards zero.
  const steps = [ops.increment("wide1", -2), ops.increment("wide2", 2)];
  assert.deepEqual(await exact.batch(steps), [big - 2n, 2n - big]);
  assert.equal(await exact.increment("wide1", -2), big - 4n);
  assert.equal(await exact.increment("wide3", 2 ** 60, { max: 2 ** 60 }), 2n ** 60n);
});
