// Deadlines, degraded reads, probes and waits, against scripted answers.

import assert from "node:assert/strict";
import { once } from "node:events";
import { createServer } from "node:http";
import type { AddressInfo } from "node:net";
import { type TestContext, test } from "node:test";
import { setTimeout } from "node:timers/promises";
import { Client, type Lock, UnknownOutcomeError, lastWriter, ops } from "dynamokv";
import { eventually } from "./processes.js";

/** Far from the wall clock. */
const CLOCK_MS = 1_000_000;
const DEGRADED = { "dynamokv-degraded": "true" };
const LAST_WRITER = { "dynamokv-last-writer": "true", "dynamokv-clock-ms": String(CLOCK_MS) };
const UNREADABLE = { detail: "", outcome: "not_applied", reason: "unreadable" };
const TOO_LATE = { ...UNREADABLE, reason: "too_late", clock_ms: CLOCK_MS };

const answer = (status: number, headers = {}) =>
  new Response(null, { status, headers: { "dynamokv-context": "", ...headers } });
const problem = (body: object, status = 503) => Response.json(body, { status });
const changed = (state: object) => Response.json({ changed: true, token: "t", ...state });
const deadline = (request: Request) => Number(request.headers.get("dynamokv-deadline-ms") ?? NaN);

type Script = (request: Request) => Response | Promise<Response>;

function scripted(script: Script) {
  const seen: Request[] = [];
  const fetch = async (...given: Parameters<typeof globalThis.fetch>) => {
    const request = new Request(...given);
    // The survey of a new client.
    if (!seen.length && request.url.endsWith("/readyz")) return answer(200);
    seen.push(request);
    return script(request);
  };
  return { client: new Client("a,b", { fetch }), seen };
}

void test("a refused deadline is sent again to the same address, by its clock", async () => {
  const { client, seen } = scripted((request) =>
    deadline(request) > 1 ? answer(204, LAST_WRITER) : problem(TOO_LATE),
  );
  await client.withOptions({ timeoutMs: 600_000 }).put("k", "v");
  await client.delete("k");

  const byClock = seen.map(deadline).map((ms) => ms > CLOCK_MS && ms < 2 * CLOCK_MS);
  assert.deepEqual(byClock, [false, true, true]);
  assert.equal(new URL(seen[0]!.url).host, new URL(seen[1]!.url).host);
  assert.doesNotMatch(seen[1]!.url, /repeated/);
});

void test("a batch sends only its refused writes again", async () => {
  const results = [{ status: 404, values: [], degraded: true }, { status: 503, problem: TOO_LATE }];
  const { client, seen } = scripted((request) =>
    deadline(request) > 1 ? answer(204, LAST_WRITER) : Response.json({ results }),
  );
  const [read] = await client.batch([ops.get("a"), ops.put("b", "v")]);

  assert.ok(read.degraded);
  assert.deepEqual(seen.map(({ method }) => method), ["POST", "PUT"]);
});

void test("a success waits for the deadline of an unknown attempt, also in a repeat", async () => {
  for (const reason of ["unacknowledged", "forgotten"]) {
    const answers = [problem({ detail: "", outcome: "unknown", reason }, 504)];
    const { client } = scripted(() => answers.pop() ?? answer(204, LAST_WRITER));
    const began = performance.now();
    await client.put("k", "v").catch((error: UnknownOutcomeError) => client.repeat(error));
    assert.ok(performance.now() - began >= 1000);
  }
});

void test("a missing key and an empty range can be degraded", async () => {
  const { client } = scripted(({ url }) =>
    url.includes("/items/") ? Response.json({ items: [], degraded: true }) : answer(404, DEGRADED),
  );
  assert.ok((await client.get("k")).degraded);

  const items = client.range("k");
  assert.ok((await items.next()).done);
  assert.ok(items.degraded);

  const strict = client.withOptions({ strict: true, timeoutMs: 200 });
  await assert.rejects(strict.range("k").next(), { reason: "unreadable" });
});

void test("an update follows a degraded read unless a value or a ttl could be lost", async () => {
  const update = (headers: object, options = {}) => {
    const { client } = scripted(({ method }) =>
      method === "GET" ? answer(200, { ...DEGRADED, ...headers }) : answer(204),
    );
    const hasty = client.withOptions({ timeoutMs: 200, ...options });
    return hasty.update("k", () => "v", { allowUnread: true });
  };
  assert.ok((await update({})).degraded);
  await assert.rejects(update(LAST_WRITER), /last writer wins/);
  await assert.rejects(update({}, { resolver: lastWriter }), /last writer wins/);
  await assert.rejects(update({ "dynamokv-expires-ms": "1" }), /pass `ttlMs`/);
});

void test("an update follows a failed read only if allowed, and replaces nothing", async () => {
  const update = (kind: string, allowUnread: boolean) => {
    const { client } = scripted((request) => {
      if (request.method === "GET") return problem(UNREADABLE);
      if (request.method === "PUT" || kind === "last-writer") return answer(204);
      if (kind === "linearizable") return problem(UNREADABLE);
      return problem({ ...UNREADABLE, reason: "context_required" }, 428);
    });
    return client.withOptions({ timeoutMs: 1000 }).update("k", () => "v", { allowUnread });
  };
  const failure = { name: "NotAppliedError", reason: "unreadable" };
  assert.ok((await update("siblings", true)).degraded);
  await assert.rejects(update("siblings", false), failure);
  await assert.rejects(update("last-writer", true), failure);
  await assert.rejects(update("linearizable", true), failure);
});

void test("a failing address gets no call until a probe passes", { timeout: 120_000 }, async () => {
  let endProbe: ((response: Response) => void) | undefined;
  let sick = "//a:";
  const { client, seen } = scripted(({ url }) => {
    if (url.endsWith("/readyz")) return new Promise((resolve) => (endProbe = resolve));
    return url.includes(sick) ? problem(UNREADABLE) : answer(404);
  });
  const calls = () => seen.filter(({ url }) => url.includes("//a:8080/v1")).length;
  const getUntil = async (holds: () => unknown) => {
    while (!holds()) await Promise.all([client.get("k"), setTimeout(20)]);
  };

  await getUntil(() => endProbe);
  assert.equal(calls(), 1);

  // A proxy may pass on only the routes of keys.
  endProbe!(new Response("", { status: 404 }));
  await getUntil(() => calls() === 2);

  // It has failed again, but no other is left.
  sick = "//b:";
  await client.get("k");
});

void test("an addition goes on only after a certain failure", async () => {
  let answers = [Response.json({ number: "7" }), problem(UNREADABLE)];
  const { client } = scripted(() => answers.pop()!);
  assert.equal(await client.counter("k").add(1), 7);

  const unknown = problem({ detail: "", outcome: "unknown" }, 504);
  for (const unclear of [unknown, answer(502), answer(408)]) {
    answers = [problem(UNREADABLE), unclear, problem(UNREADABLE)];
    const error = await client.map("k").add("f", 1).catch((thrown: unknown) => thrown);
    assert.ok(error instanceof UnknownOutcomeError);
    await assert.rejects(client.repeat(error), /an addition cannot/);
    assert.equal(answers.length, 1);
  }
});

void test("an addition takes no connection that has ended", async (context) => {
  const server = createServer((_, response) => response.end('{"number": "1"}'));
  await once(server.listen(0, "127.0.0.1"), "listening");
  context.after(() => server.close());

  const counter = new Client(`127.0.0.1:${(server.address() as AddressInfo).port}`).counter("k");
  for (let round = 0; round < 10; round++) {
    await counter.add(1);
    await counter.get();
    server.closeAllConnections();
  }
});

void test("a handle follows cursors, and tells of a degraded answer", async () => {
  const answers = [{ count: 1 }, { count: 2, cursor: "c", degraded: true }];
  const members = scripted(() => Response.json(answers.pop())).client.set("k");
  assert.equal(await members.size(), 3);
  assert.ok(members.degraded);
});

void test("a refusal after the first members is no certain failure", async () => {
  const answers = [problem(UNREADABLE, 409), Response.json({ count: 0 })];
  const members = scripted(() => answers.pop()!).client.set("k");
  await assert.rejects(members.add(new Array<string>(1001).fill("m")), UnknownOutcomeError);
});

void test("no read rounds a number", async () => {
  const number = "9007199254740993";
  const { client } = scripted(() => Response.json({ number, elements: [{ name: "f", number }] }));
  await assert.rejects(client.counter("k").get(), /getBigInt/);
  assert.equal(await client.counter("k").add(1), BigInt(number));

  const field = await client.map("k").get("f");
  assert.throws(() => field?.number, RangeError);
  assert.equal(field?.bigint, BigInt(number));
});

void test("an address of another server is passed by", async () => {
  const { client } = scripted(({ url }) => answer(url.includes("//a:") ? 404 : 204));
  for (const value of "abcd") assert.equal((await client.put("k", value)).version, 0n);
});

void test("only the refusal of a node ends a watch that has begun", async () => {
  const failures = [answer(404), answer(502), problem(UNREADABLE, 429)];
  const count = (number: string) => changed({ crdt: { number } });
  const answers = [count("0"), ...failures, count("1"), problem(UNREADABLE, 401)];
  const watch = scripted(() => answers.shift()!).client.counter("k").watch();

  const states = await Promise.all([watch.next(), watch.next()]);
  assert.deepEqual(states.map(({ value }) => value), [0, 1]);
  assert.equal(watch.error, undefined);
  await assert.rejects(watch.next(), { name: "RefusedError" });
});

void test("watches that hang take no turn, and can be ended", { timeout: 30_000 }, async () => {
  const { client, seen } = scripted(async ({ method, signal }) => {
    if (method === "GET") return answer(200);
    await once(signal, "abort");
    throw new Error("aborted");
  });
  const stop = new AbortController();
  const patient = client.withOptions({ timeoutMs: 600_000, signal: stop.signal });
  const watches = Array.from({ length: 100 }, () => patient.watch("k"));
  const [first, ...others] = watches.map((watch) => watch.next());
  while (seen.length < watches.length) await setTimeout(1);
  assert.ok((await client.get("k")).value);

  watches[0]!.close();
  assert.ok((await first!).done);

  stop.abort();
  await Promise.all(others.map((state) => assert.rejects(state, { name: "AbortError" })));
});

void test("a lock waits by a watch, and polls if that fails", async () => {
  const methods = (...waiting: Response[]) => {
    const taken = answer(204, { etag: '"7"' });
    const answers = [problem(UNREADABLE, 412), ...waiting, taken, answer(204)];
    const { client, seen } = scripted(() => answers.shift()!);
    return client.lock("k", () => seen.map(({ method }) => method).join(" "));
  };

  const held = changed({ key: { values: [{ text: "" }] } });
  assert.equal(await methods(held, changed({ key: { values: [] } })), "PUT POST POST PUT");

  const full = () => problem({ ...UNREADABLE, reason: "too_many_watches" });
  const polled = await methods(full(), full(), answer(200), answer(404));
  assert.equal(polled, "PUT POST POST GET GET PUT");
});

void test("the waiters of a lock wait in turn, and not all at one node", async () => {
  const answers: Response[] = [];
  const { client, seen } = scripted(() => answers.shift()!);
  for (let waiter = 0; waiter < 8; waiter++) {
    const free = changed({ key: { values: [] } });
    answers.push(problem(UNREADABLE, 412), free, answer(204, { etag: '"7"' }), answer(204));
    await client.lock("k", () => 0);

    // The addresses take turns, so an odd number of calls lets the next watch go to another one.
    answers.push(answer(204));
    await client.put("other", "");
  }

  // A frozen node holds its waiters until their watches end.
  const watches = seen.filter((sent) => sent.headers.get("prefer") === "in-turn");
  assert.equal(watches.length, 8);
  assert.ok(new Set(watches.map((sent) => new URL(sent.url).host)).size > 1);
});

void test("a watch stays at a node until that is quiet for long", async () => {
  const changes = [true, false, false, false, true];
  const { client, seen } = scripted(() => changed({ changed: changes.pop() }));
  const watch = client.watch("k");
  await watch.next();
  await watch.next();

  const hosts = seen.map(({ url }) => new URL(url).host);
  assert.deepEqual(hosts.map((host) => host === hosts[0]), [true, true, true, true, false]);
});

void test("a waiter that gives up settles its write", async () => {
  const unknown = problem({ detail: "", outcome: "unknown", reason: "forgotten" }, 504);
  const answers = [unknown, Response.json({ applied: false })];
  const { client, seen } = scripted(() => answers.shift()!);

  await assert.rejects(client.lock("k", () => 0, { waitMs: 0 }), { name: "NotAppliedError" });
  assert.deepEqual(seen.map(({ url }) => url.includes("settle")), [false, true]);
});

void test("a watch tells that the nodes are behind, and keeps waiting", async () => {
  const answers = [{}, { changed: false, behind: true }, {}];
  const reasons: unknown[] = [];
  const { client, seen } = scripted(() => {
    reasons.push(watch.error?.reason);
    return changed(answers.pop()!);
  });
  const watch = client.watch("k");
  await watch.next();
  await watch.next();

  assert.deepEqual([...reasons, watch.error], [undefined, undefined, "behind", undefined]);
  assert.doesNotMatch(await seen[2]!.text(), /"wait_ms":0/);
});

void test("no argument is ignored", async () => {
  const { client, seen } = scripted(() => Response.json({ deleted: 0 }));
  await client.withOptions({ r: 3 }).deleteRange("k");
  assert.equal(new URL(seen[0]!.url).searchParams.get("r"), "3");

  assert.throws(() => ops.put("k", "v", { context: '"7"', ifVersion: 8n }), TypeError);
  ops.put("k", "v", { context: '"7"', ifVersion: 7n });
});

const [OLD, NEW] = ["0123456789abcdef", "fedcba9876543210"];
const HEADER = "dynamokv-cluster";
const WRONG_CLUSTER = { ...UNREADABLE, reason: "wrong_cluster" };
const NOT_APPLIED = { name: "NotAppliedError", reason: "wrong_cluster" };
const FORGOTTEN = { name: "UnknownOutcomeError", reason: "forgotten" };
const idOf = (request: Request) => request.headers.get(HEADER);

function asUsual({ url, method }: Request): Response {
  if (url.includes("/crdts")) return Response.json({ number: "1", count: 1 });
  return method === "GET" ? answer(404) : answer(204, { etag: '"7"' });
}

/** Refuses the requests for other clusters. Without a cluster, a proxy drops its header. */
class Node {
  script: Script = asUsual;
  state: "up" | "dead" | "frozen" = "up";
  probes = 0;
  refused = 0;
  /** The addresses that it tells as those of its members. */
  members = "";
  predecessor = OLD;
  served: { cluster?: string; request: Request }[] = [];

  constructor(public cluster?: string) {}

  async answer(request: Request): Promise<Response> {
    if (this.state === "frozen") await once(request.signal, "abort");
    if (this.state !== "up") throw Object.assign(new Error("refused"), { code: "ECONNREFUSED" });

    const { cluster } = this;
    const isProbe = request.url.endsWith("/readyz");
    let response = answer(200);
    if (isProbe) this.probes++;
    if (cluster && (idOf(request) ?? cluster) !== cluster) {
      if (!isProbe) this.refused++;
      response = problem(WRONG_CLUSTER);
      response.headers.set("dynamokv-predecessor", this.predecessor);
    } else if (!isProbe) {
      this.served.push({ cluster, request });
      response = await this.script(request);
    }
    if (cluster) response.headers.set(HEADER, cluster);
    if (isProbe) response.headers.set("dynamokv-members", this.members);
    return response;
  }

  servedIn(cluster: string): Request[] {
    return this.served.filter((each) => each.cluster === cluster).map(({ request }) => request);
  }
}

/** The addresses are `n0`, `n1` and so on. */
function connect(...nodes: Node[]): Client {
  const fetch = (...given: Parameters<typeof globalThis.fetch>) => {
    const request = new Request(...given);
    return nodes[Number(new URL(request.url).hostname.slice(1))]!.answer(request);
  };
  return new Client(nodes.map((_, at) => `n${at}`), { fetch, timeoutMs: 600_000 });
}

type ClusterTest = (warned: (part: string) => number, context: TestContext) => unknown;

/** Runs a test in which the client's clock is `speed` times as fast, and counts its warnings. */
function clusterTest(name: string, speed: number, run: ClusterTest) {
  void test(name, { timeout: 120_000 }, async (context) => {
    const now = performance.now.bind(performance);
    context.mock.method(performance, "now", () => now() * speed);
    const { mock } = context.mock.method(console, "warn", () => undefined);
    const has = (part: string) => mock.calls.filter((c) => String(c.arguments[0]).includes(part));
    await run((part) => has(part).length, context);
  });
}

clusterTest("one address needs no survey", 1, async () => {
  const node = new Node(OLD);
  const client = connect(node);
  await client.get("k");
  await client.withOptions({ keyspace: "other" }).get("k");
  assert.deepEqual([node.probes, ...node.servedIn(OLD).map(idOf)], [0, null, OLD]);
});

clusterTest("a new client takes the cluster of most addresses, or of the first", 1, async () => {
  for (const clusters of [[NEW, OLD, OLD], [OLD, NEW], [undefined, OLD, NEW]]) {
    const nodes = clusters.map((cluster) => new Node(cluster));
    const client = connect(...nodes);
    await Promise.all([..."abcdef"].map((key) => client.put(key, "v")));

    const named = nodes.flatMap(({ served }) => served.map(({ request }) => idOf(request)));
    assert.deepEqual(named, new Array(6).fill(OLD));
    assert.ok(nodes.every(({ probes }) => probes === 1));
  }
});

clusterTest("no call goes to an address that is frozen during the survey", 1, async () => {
  const [frozen, node] = [new Node(OLD), new Node(OLD)];
  frozen.state = "frozen";
  const counter = connect(frozen, node).counter("k");
  for (let round = 0; round < 4; round++) await counter.add(1);
  assert.deepEqual(node.servedIn(OLD).map(idOf), new Array(4).fill(OLD));
});

clusterTest("a survey without an answer is repeated", 1, async () => {
  const nodes = [NEW, OLD, OLD].map((cluster) => new Node(cluster));
  const client = connect(...nodes);
  for (const node of nodes) node.state = "dead";
  await assert.rejects(client.withOptions({ timeoutMs: 100 }).get("k"));

  for (const node of nodes) node.state = "up";
  for (const key of "abcdef") await client.put(key, "v");
  assert.deepEqual(nodes.flatMap((node) => node.servedIn(OLD)).map(idOf), new Array(6).fill(OLD));
});

clusterTest("a minority is taken only if it has a member at another address", 1, async () => {
  const [node, dead] = [new Node(OLD), new Node(OLD)];
  dead.state = "dead";
  const client = connect(node, dead);

  node.members = "n0:8080";
  await assert.rejects(client.withOptions({ timeoutMs: 1000 }).put("k", "v"), /a foreign one/);
  assert.deepEqual(node.served, []);

  node.members = "n0:8080,n1:8080";
  await client.put("k", "v");
});

clusterTest("a minority is left once most addresses name another cluster", 1, async () => {
  const own = [new Node(OLD), new Node(OLD)];
  for (const node of own) node.state = "dead";
  const client = connect(new Node(NEW), ...own);
  await client.get("k");

  for (const node of own) node.state = "up";
  await eventually("the client has changed", async () => {
    await client.get("k").catch(() => undefined);
    return own.some(({ served }) => served.length);
  });
});

clusterTest("a token that cannot be sent fails the call, and no probe", 1, async () => {
  const client = new Client("a,b", { token: "é", fetch: () => assert.fail() });
  await assert.rejects(client.get("k"), /authorization: /);
});

clusterTest("no id is sent until most addresses name one", 1, async () => {
  const nodes = [undefined, undefined, NEW, undefined].map((cluster) => new Node(cluster));
  const client = connect(...nodes);
  for (const key of "abcdefgh") await client.get(key);
  assert.ok(nodes.every(({ served }) => served.every(({ request }) => !idOf(request))));
  assert.ok(nodes.every(({ probes }) => probes === 1));

  for (const node of nodes) node.cluster = OLD;
  for (const key of "abcdefgh") await client.get(key);
  assert.equal(idOf(nodes[0]!.servedIn(OLD).at(-1)!), OLD);
});

clusterTest("a foreign address is avoided, reported once, and probed", 50, async (warned) => {
  const other = new Node(OLD);
  const counter = connect(new Node(OLD), other).counter("k");
  const addUntil = async (holds: () => unknown) => {
    while (!holds()) await Promise.all([counter.add(1), setTimeout(5)]);
  };
  await counter.get();

  other.cluster = NEW;
  await addUntil(() => other.probes > 3 || other.servedIn(NEW).length);
  assert.deepEqual([other.refused, other.servedIn(NEW)], [1, []]);
  assert.equal(warned(`n1:8080 belongs to the cluster ${NEW}`), 1);

  Object.assign(other, { cluster: OLD, served: [] });
  await addUntil(() => other.served.length);
});

clusterTest("a gateway that passes a refusal on is not foreign", 1, async (warned) => {
  const gateway = new Node(OLD);
  const answers = [answer(204), problem(WRONG_CLUSTER), answer(204)];
  gateway.script = () => answers.pop()!;
  const client = connect(gateway);
  for (const key of "ab") await client.put(key, "v");
  assert.equal(warned(""), 0);
});

clusterTest("a balancer with a foreign backend changes nothing", 20, async (_, context) => {
  const [backends, applied] = [new Map<unknown, string>(), new Array<string>()];
  const balancer = createServer(({ socket, headers }, response) => {
    const cluster = backends.get(socket) ?? (backends.size % 3 ? NEW : OLD);
    backends.set(socket, cluster);
    response.setHeader(HEADER, cluster);
    if ((headers[HEADER] ?? cluster) !== cluster) {
      response.writeHead(503).end(JSON.stringify(WRONG_CLUSTER));
      return;
    }

    applied.push(cluster);
    // Only the foreign backend keeps its connections.
    const connection = cluster === OLD ? "close" : "keep-alive";
    response.writeHead(204, { "dynamokv-context": "", connection }).end();
  });
  await once(balancer.listen(0, "127.0.0.1"), "listening");
  context.after(() => balancer.close());

  const { port } = balancer.address() as AddressInfo;
  const client = new Client(`127.0.0.1:${port}`, { timeoutMs: 600_000 });
  for (const key of "abcde") await client.put(key, "v");
  assert.deepEqual(applied, new Array(5).fill(OLD));
});

clusterTest("a change of cluster needs time, and forgets the clock", 1, async (warned) => {
  const nodes = [new Node(OLD), new Node(OLD)];
  const client = connect(...nodes);
  for (const node of nodes) node.script = () => answer(204, LAST_WRITER);
  await client.put("k", "v");

  for (const node of nodes) node.cluster = NEW;
  const began = performance.now();
  await assert.rejects(client.put("k", "v"), NOT_APPLIED);
  assert.ok(performance.now() - began >= 2000);
  assert.equal(warned(`changed from the cluster ${OLD} to ${NEW}`), 1);

  await client.put("k", "v");
  const served = nodes.flatMap((node) => node.servedIn(NEW));
  assert.deepEqual(served.map((request) => [idOf(request), deadline(request)]), [[NEW, 1]]);
});

clusterTest("a change needs a restored cluster, but not all addresses", 20, async (warned) => {
  const [node, dead] = [new Node(OLD), new Node(OLD)];
  const client = connect(node, dead);
  await client.get("k");

  [node.cluster, node.predecessor, dead.state] = [NEW, "", "dead"];
  const hasty = client.withOptions({ timeoutMs: 5000 });
  while (node.refused < 20) await assert.rejects(hasty.get("k"), { name: "NotAppliedError" });
  await assert.rejects(hasty.get("k"), RegExp(`n0:8080 names ${NEW}, http://n1:8080 does not`));
  assert.equal(warned("changed"), 0);

  node.predecessor = OLD;
  await assert.rejects(client.get("k"), { name: "NotAppliedError" });
  await client.get("k");
  assert.equal(node.servedIn(NEW).length, 1);
});

clusterTest("an unknown write is neither repeated nor settled after a change", 20, async () => {
  const node = new Node(OLD);
  const client = connect(node);
  node.script = () => {
    Object.assign(node, { cluster: NEW, script: asUsual });
    return problem({ detail: "", outcome: "unknown" }, 504);
  };
  const write = client.put("k", "v");
  await assert.rejects(write, FORGOTTEN);

  const error = (await write.catch((thrown: unknown) => thrown)) as UnknownOutcomeError;
  await assert.rejects(client.repeat(error), FORGOTTEN);
  await assert.rejects(client.settle(error), FORGOTTEN);
  await assert.rejects(connect(node).repeat(error), FORGOTTEN);
  assert.deepEqual(node.servedIn(NEW), []);
});

clusterTest("no step of a call follows a change of cluster", 20, async () => {
  // Another call makes the change, before the answer to the first step arrives.
  const check = async (first: Response, call: (client: Client) => Promise<unknown>) => {
    const node = new Node(OLD);
    const client = connect(node);
    await client.get("k");
    node.script = async () => {
      Object.assign(node, { cluster: NEW, script: asUsual });
      await client.get("other").catch(() => undefined);
      return first;
    };
    await assert.rejects(call(client), /changed cluster/);
    assert.deepEqual(node.servedIn(NEW), []);
  };
  const page = () => Response.json({ deleted: 1, count: 1, cursor: "c", keys: [], next: "n" });
  await Promise.all([
    check(answer(404), (client) => client.update("k", () => "v")),
    check(answer(204), (client) => client.batch([ops.put("k", "a"), ops.put("k", "b")])),
    check(page(), (client) => client.deleteRange("k")),
    check(page(), (client) => client.set("k").delete()),
    check(page(), (client) => client.keys().next()),
    check(problem(UNREADABLE, 412), (client) => client.lock("k", () => 0)),
  ]);
});

clusterTest("a lock is lost by a change of cluster", 20, async () => {
  const node = new Node(OLD);
  const client = connect(node);
  const work = async (lock: Lock) => {
    node.cluster = NEW;
    await assert.rejects(client.get("k"), NOT_APPLIED);
    assert.ok(!lock.held);
  };
  await assert.rejects(client.lock("k", work, { ttlMs: 6_000_000 }), { name: "LockLostError" });
  assert.deepEqual(node.servedIn(NEW), []);
});

clusterTest("a watch goes on without the token of the old cluster", 20, async () => {
  const node = new Node(OLD);
  node.script = () => changed({ key: { values: [{ text: node.cluster }] } });
  const client = connect(node);
  const watch = client.watch("k");
  await watch.next();

  node.cluster = NEW;
  const states = Promise.all([watch.next(), watch.next()]);
  await assert.rejects(client.get("k"), NOT_APPLIED);
  assert.deepEqual((await states).map(({ value }) => value?.value?.text()), [NEW, NEW]);

  const bodies = await Promise.all(node.servedIn(NEW).map((request) => request.text()));
  assert.deepEqual(bodies.map((body) => body.includes('"token"')), [false, true]);
});
