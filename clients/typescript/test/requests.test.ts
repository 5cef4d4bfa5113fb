// Which gets share a request, and how a request travels without a `fetch` of the caller.

import assert from "node:assert/strict";
import { once } from "node:events";
import { type RequestListener, createServer } from "node:http";
import type { AddressInfo } from "node:net";
import { type TestContext, test } from "node:test";
import { Client, lastWriter } from "dynamokv";

const CONTEXT = { "dynamokv-context": "" };

type Script = (keys: string[], request: Request) => Response | Promise<Response>;

/** Each key has itself as its value. In a batch, some have other results. */
function echo(others: Record<string, object> = {}): Script {
  return (keys, { method }) => {
    if (method === "GET") return new Response(keys[0], { headers: CONTEXT });
    if (method === "PUT") return new Response(null, { status: 204, headers: CONTEXT });

    const results = keys.map((text) => others[text] ?? { status: 200, values: [{ text }] });
    return Response.json({ results });
  };
}

/** `requests` has the keys of each request. */
function scripted(script = echo()) {
  const requests: string[] = [];
  const fetch = async (...given: Parameters<typeof globalThis.fetch>) => {
    const request = new Request(...given);
    let keys = new URL(request.url).searchParams.getAll("key");
    if (request.method === "POST") {
      const { operations } = (await request.json()) as { operations: { key_base64: string }[] };
      keys = operations.map(({ key_base64 }) => atob(key_base64));
    }
    requests.push(keys.join(""));
    return script(keys, request);
  };
  return { client: new Client("a", { fetch, timeoutMs: 600_000 }), requests };
}

async function read(client: Client, keys: Iterable<string>): Promise<string> {
  const entries = await Promise.all([...keys].map((key) => client.get(key)));
  return entries.map(({ value }) => value?.text()).join("");
}

/** Stops the clock, so that a pause of the sharing lasts. */
function stopClock(context: TestContext): void {
  context.mock.method(performance, "now", () => 1);
}

void test("64 gets take one request", async () => {
  for (const [length, expected] of [[4, 1], [64, 1], [256, 4]] as const) {
    const { client, requests } = scripted();
    const keys = Array.from({ length }, (_, at) => String(at));
    assert.equal(await read(client, keys), keys.join(""));
    assert.equal(requests.length, expected);
  }
});

void test("a key is read once, and each get has its own bytes", async () => {
  const { client, requests } = scripted();
  assert.equal(await read(client, "abab"), "abab");

  const [first, second] = await Promise.all([client.get("c"), client.get("c")]);
  first.value!.bytes.fill(0);
  assert.equal(second.value!.text(), "c");
  assert.deepEqual(requests, ["ab", "c"]);
});

void test("other options and writes go alone", async () => {
  const { client, requests } = scripted();
  await Promise.all([
    client.get("a"),
    client.withOptions({ resolver: lastWriter, signal: new AbortController().signal }).get("b"),
    client.withOptions({ keyspace: "other" }).get("c"),
    client.withOptions({ r: 3 }).get("d"),
    client.withOptions({ strict: true }).get("e"),
    client.withOptions({ timeoutMs: 500_000 }).get("f"),
    client.put("g", ""),
    client.put("h", ""),
  ]);
  assert.deepEqual(requests.sort(), ["ab", ..."cdefgh"]);
});

void test("a refused or degraded get is sent again alone", async () => {
  const b = { status: 503, problem: { detail: "", outcome: "not_applied" } };
  const { client, requests } = scripted(echo({ b, c: { status: 404, degraded: true } }));
  assert.equal(await read(client, "abc"), "abc");
  assert.deepEqual(requests, ["abc", "b", "c"]);
});

void test("all go alone if their request is slow or refused", async (context) => {
  stopClock(context);
  for (const isSlow of [false, true]) {
    const { client, requests } = scripted(async (keys, request) => {
      if (keys.length === 1) return echo()(keys, request);
      if (isSlow) await once(request.signal, "abort");
      return new Response("forbidden", { status: 403 });
    });
    assert.equal(await read(client, "ab"), "ab");
    assert.equal(await read(client, "cd"), "cd");
    assert.deepEqual(requests, ["ab", ..."abcd"]);
  }
});

void test("gets go alone after a large value", async (context) => {
  stopClock(context);
  const large = () => new Response(new Uint8Array(64 << 10), { headers: CONTEXT });
  const { client, requests } = scripted(large);
  await client.get("a");
  await read(client, "bc");
  assert.deepEqual(requests, [..."abc"]);
});

void test("an aborted get ends at once, and ends no other", async (context) => {
  context.mock.timers.enable({ apis: ["setTimeout"] });
  const stop = new AbortController();
  const { client, requests } = scripted(async (keys, request) => {
    stop.abort();
    await aborted;
    request.signal.throwIfAborted();
    return echo()(keys, request);
  });
  const first = client.withOptions({ signal: stop.signal }).get("a");
  const aborted: Promise<void> = assert.rejects(first, { name: "AbortError" });
  assert.equal(await read(client, "b"), "b");
  assert.deepEqual(requests, ["ab"]);
});

async function serve(context: TestContext, listener: RequestListener): Promise<string> {
  const server = createServer(listener);
  await once(server.listen(0, "127.0.0.1"), "listening");
  context.after(() => server.close().closeAllConnections());
  return `127.0.0.1:${(server.address() as AddressInfo).port}`;
}

void test("calls keep their connection, and a value has a buffer of its own", async (context) => {
  const sockets = new Set();
  const address = await serve(context, ({ socket, url }, response) => {
    sockets.add(socket);
    response.writeHead(200, CONTEXT).write(url!.slice(0, 4));
    response.end(url!.slice(4, 9));
  });

  const client = new Client(`http://${address}/proxy/`, { timeoutMs: 600_000 });
  for (const key of "abc") {
    const { bytes } = (await client.get(key)).value!;
    assert.deepEqual(new Uint8Array(bytes.buffer), new TextEncoder().encode("/proxy/v1"));
  }
  assert.equal(sockets.size, 1);
});

void test("a response that ends early or stalls is no value", async (context) => {
  for (const isCut of [true, false]) {
    const address = await serve(context, (_, response) => {
      response.writeHead(200, { ...CONTEXT, "content-length": 3 });
      response.write("ab", () => isCut && response.destroy());
    });
    const client = new Client(address, { timeoutMs: 300 });
    await assert.rejects(client.get("k"), { name: "NotAppliedError" });
  }
});
