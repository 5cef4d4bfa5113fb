// Carries out the steps of tests/clients/conformance.py, which describes them.

import { createInterface } from "node:readline";
import * as kv from "dynamokv";

type Bytes = string | { hex: string };
type State = kv.Entry | bigint | kv.Page<kv.Item | kv.Field | string>;

interface Step {
  id: number;
  do: string;
  connect: { addresses: string[]; token?: string };
  keyspace: string;
  kind?: "last-writer" | "linearizable";
  timeout_ms?: number;
  resolver?: "last" | "union";
  r?: number;
  key: Bytes;
  value: Bytes;
  sort?: Bytes;
  from?: Bytes;
  to?: Bytes;
  content_type?: string;
  context?: string;
  if_version?: number | string;
  ttl_ms?: number;
  keep_ttl?: boolean;
  by?: number | string;
  min?: number;
  max?: number;
  reverse?: boolean;
  limit?: number;
  wait_ms?: number;
  idempotency_key?: string;
  then?: "delete" | "keep";
  of?: "range" | "counter" | "set" | "map";
  operations: Step[];
  call: string;
  name: Bytes;
  names: Bytes[];
  amount: number | string;
  number?: number | string;
}

const clients = new Map<string, kv.Client>();
const locks = new Map<Bytes, { lock: kv.Lock; release: () => void; done: Promise<void> }>();
const watches = new Map<Bytes, kv.Watch<State>>();
let unknown: kv.UnknownOutcomeError;

const given = (bytes: Bytes) => (typeof bytes === "string" ? bytes : Buffer.from(bytes.hex, "hex"));
const maybe = (bytes?: Bytes) => (bytes === undefined ? bytes : given(bytes));

function union(values: kv.Value[], ...more: string[]): string {
  const words = values.flatMap((value) => value.text().split(" "));
  return [...new Set([...words, ...more])].sort().join(" ");
}

function shown(result: unknown): object {
  if (result instanceof kv.Entry) {
    const { values, context, version } = result;
    const [{ contentType, expiresMs } = {} as kv.Value] = values;
    const bytes = values.map((value) => ({ hex: Buffer.from(value.bytes).toString("hex") }));
    return { values: bytes, context, version, content_type: contentType, expires_ms: expiresMs };
  }
  if (result instanceof kv.ConditionError) return { error: "refused", version: result.version };
  if (result instanceof kv.RefusedError) {
    return { error: "refused", reason: result.reason, present_number: result.presentNumber };
  }
  if (result instanceof kv.LockHeldError) return { error: "not_applied", cause: "held" };
  if (result instanceof kv.LockUnavailableError) {
    return { error: "not_applied", cause: "unavailable" };
  }
  if (result instanceof kv.NotAppliedError) return { error: "not_applied", reason: result.reason };
  if (result instanceof kv.UnknownOutcomeError) {
    unknown = result;
    return { error: "unknown" };
  }
  if (result instanceof kv.SiblingsError) return { error: "siblings" };
  if (result instanceof RangeError) return { error: "refused" };
  if (result instanceof Error) return { error: result.stack };
  if (result === undefined) return { missing: true };
  return typeof result === "object" ? { ...result } : { number: result };
}

function listed(key: string): Bytes {
  return { hex: Buffer.from(kv.ops.get(key).fields.key!).toString("hex") };
}

function options(step: Step): kv.ops.PutOptions {
  const ifVersion = step.if_version === undefined ? undefined : BigInt(step.if_version);
  const { context, ttl_ms: ttlMs, keep_ttl: keepTtl, idempotency_key: idempotencyKey } = step;
  const sort = maybe(step.sort);
  const all = Object.entries({ sort, context, ifVersion, ttlMs, keepTtl, idempotencyKey });
  return Object.fromEntries(all.filter(([, option]) => option !== undefined));
}

function operation(step: Step): kv.ops.Operation<unknown> {
  if (step.do === "put") return kv.ops.put(given(step.key), given(step.value), options(step));
  if (step.do === "increment") {
    return kv.ops.increment(given(step.key), Number(step.by), { min: step.min, max: step.max });
  }
  return kv.ops[step.do as "get" | "delete"](given(step.key), options(step));
}

function element(found: string | kv.Field | kv.Item): object {
  if (found instanceof kv.Entry) return { ...shown(found), sort: listed(found.sort) };
  if (typeof found === "string") return { name: listed(found) };

  const value = found.bytes && { hex: Buffer.from(found.bytes).toString("hex") };
  return { name: listed(found.name), value, number: found.bigint };
}

async function performCrdt(client: kv.Client, key: kv.Key, step: Step): Promise<unknown> {
  const collection = step.do === "set" ? client.set(key) : client.map(key);
  const handle = client[step.do as kv.CrdtType](key);
  const ttl = { ttlMs: step.ttl_ms };

  switch (`${step.do} ${step.call}`) {
    case "counter add":
      if (typeof step.amount === "number") return client.counter(key).add(step.amount);
      return client.counter(key).add(BigInt(step.amount));
    case "counter get":
      return client.counter(key).getBigInt();
    case "set add":
      return client.set(key).add(step.names.map(given), ttl);
    case "set contains":
      return { present: await client.set(key).contains(given(step.name)) };
    case "map add":
      return client.map(key).add(given(step.name), BigInt(step.amount));
    case "map set": {
      const number = typeof step.number === "string" ? BigInt(step.number) : step.number;
      return client.map(key).set(given(step.name), number ?? given(step.value), ttl);
    }
    case "map get": {
      const field = await client.map(key).get(given(step.name));
      return field && element(field);
    }
  }

  switch (step.call) {
    case "remove":
      return collection.remove(...step.names.map(given));
    case "size":
      return collection.size();
    case "delete":
    case "ttl":
      return handle[step.call]();
    case "expire":
      return { present: await handle.expire(step.ttl_ms!) };
    case "persist":
      return { present: await handle.persist() };
    case "page": {
      const { found, next } = await collection.page({ from: maybe(step.from), limit: step.limit });
      return { elements: found.map(element), next: next && listed(next) };
    }
    case "members":
    case "fields": {
      const all = "members" in collection ? collection.members() : collection.fields();
      const elements = [];
      for await (const found of all) elements.push(element(found));
      return { elements };
    }
  }
  throw new Error(`no such call: ${step.call}`);
}

function watch(client: kv.Client, key: kv.Key, step: Step): kv.Watch<State> {
  const page = { from: maybe(step.from), limit: step.limit };
  switch (step.of) {
    case undefined:
      return client.watch(key, options(step));
    case "range":
      return client.watchRange(key, { ...page, to: maybe(step.to), reverse: step.reverse });
    case "counter":
      return client.counter(key).watchBigInt();
    default:
      return client[step.of](key).watch(page);
  }
}

async function nextState(name: Bytes): Promise<unknown> {
  const { value } = await watches.get(name)!.next();
  if (typeof value !== "object" || value instanceof kv.Entry) return value;
  return { [value.found[0] instanceof kv.Entry ? "items" : "elements"]: value.found.map(element) };
}

async function perform(client: kv.Client, step: Step): Promise<unknown> {
  const [key, bounds] = [given(step.key ?? ""), { from: maybe(step.from), to: maybe(step.to) }];
  switch (step.do) {
    case "get":
    case "delete":
    case "touch":
      return client[step.do](key, options(step));
    case "put": {
      const [data, type] = [given(step.value), step.content_type];
      return client.put(key, type ? new kv.Value(Buffer.from(data), type) : data, options(step));
    }
    case "increment":
      if (typeof step.by === "string") return client.increment(key, BigInt(step.by));
      return client.increment(key, step.by, { min: step.min, max: step.max, ...options(step) });
    case "watch":
      watches.set(step.name, watch(client, key, step));
      return nextState(step.name);
    case "next":
      return nextState(step.name);
    case "unwatch":
      return watches.get(step.name)!.close();
    case "update":
      if (step.then) return client.update(key, () => (step.then === "keep" ? kv.KEEP : kv.DELETE));
      return client.update(key, (values) => union(values, step.value as string), options(step));
    case "batch": {
      const results = await client.batch(step.operations.map(operation)).catch((error) => {
        if (error instanceof kv.BatchError) return error.results;
        throw error;
      });
      return { results: results.map(shown) };
    }
    case "keys":
    case "partition_keys": {
      const [keys, list] = [[] as Bytes[], step.do === "keys" ? "keys" : "partitionKeys"] as const;
      for await (const found of client[list](key)) keys.push(listed(found));
      return { keys };
    }
    case "range": {
      const [items, { reverse, limit }] = [[] as object[], step];
      for await (const item of client.range(key, { ...bounds, reverse, limit })) {
        items.push(element(item));
      }
      return { items };
    }
    case "keys_with_types": {
      const keys = [];
      for await (const of of client.keysWithTypes(key)) keys.push([of.key, ...of.types].join(" "));
      return { keys };
    }
    case "one": {
      const { value } = await client.get(key);
      return value && { value: value.text() };
    }
    case "create_keyspace":
      await client.createKeyspace(step.keyspace, { kind: step.kind, ttlMs: step.ttl_ms });
      return {};
    case "delete_all":
      return client.deleteAll(key);
    case "delete_range":
      return client.deleteRange(key, bounds);
    case "counter":
    case "set":
    case "map":
      return performCrdt(client, key, step);
    case "types":
      return { types: await client.types(key) };
    case "repeat":
      return client.repeat(unknown);
    case "settle":
      return { applied: await client.settle(unknown) };
    case "lock":
      return new Promise((resolve, reject) => {
        const work = (lock: kv.Lock) =>
          new Promise<void>((release) => {
            locks.set(step.key, { lock, release, done });
            resolve({ fencing: lock.fencingNumber });
          });
        const done = client.lock(key, work, { ttlMs: step.ttl_ms, waitMs: step.wait_ms });
        done.catch(reject);
      });
    case "held":
      return { held: !locks.get(step.key)!.lock.signal.aborted };
    case "unlock": {
      const { release, done } = locks.get(step.key)!;
      release();
      return { held: await done.then(() => true, (error) => !(error instanceof kv.LockLostError)) };
    }
  }
  throw new Error(`no such step: ${step.do}`);
}

async function answer(step: Step): Promise<void> {
  const [name, { addresses, token }] = [JSON.stringify(step.connect), step.connect];
  if (!clients.has(name)) clients.set(name, new kv.Client(addresses, { token }));
  const resolver = step.resolver && { last: kv.lastWriter, union }[step.resolver];
  const { keyspace, timeout_ms: timeoutMs, r } = step;
  const client = clients.get(name)!.withOptions({ keyspace, timeoutMs, resolver, r });
  const result = await perform(client, step).catch((error: unknown) => error);
  const message = result instanceof Error ? result.message : undefined;
  const plain = (_: string, field: unknown) => (typeof field === "bigint" ? String(field) : field);
  console.log(JSON.stringify({ ...shown(result), message, id: step.id }, plain));
}

for await (const line of createInterface(process.stdin)) void answer(JSON.parse(line) as Step);
