// Aborts every kind of call at each of its waits, in each way.

import assert from "node:assert/strict";
import { AsyncLocalStorage } from "node:async_hooks";
import { once } from "node:events";
import { test } from "node:test";
import { Client, LockHeldError, NotAppliedError, ops } from "dynamokv";
import { NEVER_MS, exact, http, plain } from "./node.js";
import { PATIENCE_MS, eventually } from "./processes.js";

type Call = (client: Client) => Promise<unknown>;

const FROZEN = "127.0.0.1:1";
const LONG = { ttlMs: NEVER_MS, waitMs: NEVER_MS };
const siblings = (client: Client) => client.withOptions({ keyspace: "default" });

/** The next write of a key would wait for the deadline of the aborted one. */
const fresh = () => crypto.randomUUID();

async function leave(states: AsyncIterable<unknown>): Promise<void> {
  for await (const state of states) return void state;
}

const CALLS: Record<string, Call> = {
  get: (client) => client.get("value"),
  put: (client) => client.put(fresh(), "x"),
  touch: (client) => client.touch(fresh(), { ttlMs: NEVER_MS }),
  delete: (client) => client.delete(fresh()),
  update: (client) => client.update(fresh(), () => "y"),
  increment: (client) => client.increment(fresh()),
  batch: (client, key = fresh()) => client.batch([ops.put(key, "a"), ops.put(key, "b")]),
  pages: (client) => siblings(client).batch([ops.get("paged"), ops.get("other")]),
  keys: (client) => leave(client.keys()),
  range: (client) => leave(siblings(client).range("items")),
  add: (client) => siblings(client).counter(fresh()).add(1),
  members: (client) => siblings(client).set(fresh()).add("a"),
  deleteRange: (client) => siblings(client).deleteRange(fresh()),
  watch: (client) => leave(client.watch("quiet")),
  lock: (client) => client.lock("free", () => client.get("free"), LONG),
  "lock of a rival": (client) =>
    exact.lock("taken", async () => {
      const options = { waitMs: 20, onUnavailable: () => assert.fail("no outage") };
      await client.lock("taken", () => assert.fail("two holders"), options).catch((error) => {
        if (!(error instanceof LockHeldError)) throw error;
      });
    }),
};

/** The reasons of `abort()`, of `AbortSignal.timeout`, and of a caller whose other call failed. */
const REASONS = [
  new DOMException("aborted", "AbortError"),
  new DOMException("timed out", "TimeoutError"),
  new NotAppliedError("of another call"),
];

/** One call, which is aborted at one point: where a wait begins, or where its answer is unread. */
class Plot {
  readonly #stop = new AbortController();
  readonly signal = this.#stop.signal;
  readonly #ended = new AbortController();
  #passed = 0;
  frozenRequests = 0;

  constructor(
    readonly reason: Error,
    readonly at = 0,
  ) {
    // The client looks at the signal before each pause and each attempt.
    const check = this.signal.throwIfAborted.bind(this.signal);
    this.signal.throwIfAborted = () => {
      check();
      if (++this.#passed === at) queueMicrotask(() => this.#stop.abort(reason));
    };
  }

  /** Checks that the caller gets the reason, although no node answers until then. */
  async run(client: Client, call: Call): Promise<void> {
    const result = plots.run(this, () => call(client.withOptions({ signal: this.signal })));
    await result.catch((error) => assert.ok(error === this.reason, String(error)));
    this.#ended.abort();
    await eventually("no lock is left", async () => !(await exact.get("free")).value);
  }

  async fetch(url: string, request: RequestInit): Promise<Response> {
    if (this.signal.aborted && !this.#ended.signal.aborted) await once(this.#ended.signal, "abort");
    if (url.includes(FROZEN)) {
      this.frozenRequests++;
      this.#stop.abort(this.reason);
      throw this.reason;
    }

    this.#pass(request);
    const response = await fetch(url, request);
    let body = await response.text();
    this.#pass(request);
    // A real second page would take 17 MiB of siblings.
    if (url.includes("/batch")) body = body.replace('"values":', '"more":true,"values":');
    return new Response(body || null, response);
  }

  #pass({ signal }: RequestInit): void {
    if (++this.#passed === this.at && !this.#ended.signal.aborted) this.#stop.abort(this.reason);
    signal?.throwIfAborted();
  }
}

const plots = new AsyncLocalStorage<Plot>();

/** The address `FROZEN` answers so many probes, and nothing else. */
function connect(addresses: string[], probes = 0): Client {
  const plotted = async (url: string, request: RequestInit): Promise<Response> => {
    if (!url.endsWith("/readyz")) return (plots.getStore() ?? globalThis).fetch(url, request);
    if (!url.includes(FROZEN) || probes-- > 0) return new Response();
    await once(request.signal!, "abort");
    throw new Error("no answer");
  };
  return new Client(addresses, {
    keyspace: "exact",
    timeoutMs: NEVER_MS,
    fetch: plotted as typeof fetch,
  });
}

/** Calls that shared an idempotency key would count once, or both get the lock. */
async function checkOtherCalls(client: Client): Promise<void> {
  const sums = await Promise.all([1, 2, 3, 4].map(() => client.increment("witness")));
  assert.equal(new Set(sums).size, 4);

  let holders = 0;
  const work = async () => {
    assert.equal(++holders, 1);
    await client.get("free");
    holders--;
  };
  await Promise.all([1, 2].map(() => client.lock("free", work, LONG)));
}

await plain.put("items", "", { sort: "a" });
await plain.put("paged", "");

for (const [name, call] of Object.entries(CALLS)) {
  void test(`${name} is aborted at each wait`, { timeout: PATIENCE_MS }, async () => {
    const client = connect([http]);
    for (const reason of REASONS) {
      for (let at = 1, plot; plot?.signal.aborted !== false; at++) {
        await (plot = new Plot(reason, at)).run(client, call);
      }
    }
    await checkOtherCalls(client);
  });
}

void test("a count is exact if each aborted write is made again", async () => {
  for (let at = 1, plot; plot?.signal.aborted !== false; at++) {
    // The client of the last round would wait for the deadline of its aborted write.
    const client = connect([http]);
    const add = (each: Client) => each.increment("again", 1, { idempotencyKey: `write-${at}` });
    await (plot = new Plot(REASONS[0]!, at)).run(client, add);
    assert.equal(await add(exact), at);
  }
});

void test("an aborted write does not undo the next one", async () => {
  for (const keyspace of ["default", "exact"]) {
    const stop = new AbortController();
    let held: [string, RequestInit] | undefined;
    const holding = (url: string, request: RequestInit): Promise<Response> => {
      if (request.method !== "PUT" || !url.includes("late")) return fetch(url, request);
      held = [url, { ...request, signal: undefined }];
      stop.abort();
      return Promise.reject(new Error("aborted"));
    };
    const client = new Client(http, { keyspace, timeoutMs: 3000, fetch: holding as typeof fetch });
    await client.put("first", "");

    await assert.rejects(client.withOptions({ signal: stop.signal }).put("late", "x"));
    await client.delete("late");
    await fetch(...held!);
    assert.equal((await client.get("late")).value, undefined);
  }
});

void test("a node that freezes is avoided", { timeout: PATIENCE_MS }, async () => {
  const get = CALLS.get!;
  for (const [name, call] of Object.entries(CALLS)) {
    const client = connect([http, FROZEN], 1);
    let frozenRequests = 0;
    // Requests take turns among the addresses.
    for (const each of [call, call, get, get, get]) {
      const plot = new Plot(REASONS[1]!);
      await plot.run(client, each);
      frozenRequests += plot.frozenRequests;
    }
    assert.equal(frozenRequests, 1, name);
  }
});

void test("a survey ends although its caller has aborted", { timeout: PATIENCE_MS }, async (t) => {
  const client = connect([http, FROZEN]);
  // It waits 1 s for the frozen node, longer than each of these calls.
  const timers = t.mock.method(globalThis, "setTimeout");
  await eventually("a call need not wait for the survey", async () => {
    const stop = new AbortController();
    const begun = timers.mock.callCount();
    const read = client.withOptions({ signal: stop.signal }).get("value");
    if (timers.mock.calls.slice(begun).some((each) => each.arguments[1] === NEVER_MS / 3)) {
      stop.abort();
    }
    return read.catch(() => undefined);
  });
});
