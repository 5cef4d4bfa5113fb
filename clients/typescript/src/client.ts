import { batch } from "./batch.js";
import { type Call, unresolved } from "./call.js";
import { type ClientOptions, Cluster, type Options } from "./cluster.js";
import { CrdtCounter, CrdtMap, CrdtSet, type CrdtType, type Page, Requests } from "./crdt.js";
import { BatchError, type UnknownOutcomeError } from "./errors.js";
import { type Fields, type Reply, entry } from "./http.js";
import { type KeyspaceOptions, creation } from "./keyspace.js";
import { Lease, type Lock, type LockOptions } from "./lock.js";
import { type Addresses, Network } from "./network.js";
import * as ops from "./ops.js";
import { type Merge, type UpdateOptions, update } from "./update.js";
import { Entry, asValue, checkOptions, keyBytes, listedKey } from "./values.js";
import type { Data, DataType, Item, Items, Key, Written } from "./values.js";
import { Watch } from "./watch.js";

/** Sort keys: `from` is included and `to` is not. */
export interface Bounds {
  from?: Key;
  to?: Key;
}
type RangeOptions = Bounds & { reverse?: boolean; limit?: number };
type Results<T> = { -readonly [At in keyof T]: T[At] extends ops.Operation<infer R> ? R : never };

const PAGE_MAX = 1000;
const OPTIONS = "keyspace timeoutMs resolver r w strict signal";

export class Client {
  #cluster: Cluster;

  /** Connects at the first call, to nodes with `http-listen` or to gateways. */
  constructor(addresses: Addresses = "localhost:8080", options: ClientOptions = {}) {
    checkOptions(options, `${OPTIONS} token fetch`);
    this.#cluster = new Cluster(new Network(addresses, options), options);
  }

  /** Returns a client with different options that shares this client's connections. */
  withOptions(options: Options): Client {
    checkOptions(options, OPTIONS);
    const other = new Client();
    const given = Object.entries(options).filter(([, option]) => option !== undefined);
    other.#cluster = this.#cluster.with(Object.fromEntries(given));
    return other;
  }

  /**
   * Creates a keyspace, which needs the role `maintain`. Succeeds if it exists with these settings,
   * and throws a `RefusedError` with the difference if it has others.
   */
  async createKeyspace(name: string, options: KeyspaceOptions = {}): Promise<void> {
    await this.#cluster.with({ keyspace: name }).page(creation(options));
  }

  /** Reads a key, or an item of it. Concurrent gets share a request. */
  async get(key: Key, options?: ops.GetOptions): Promise<Entry> {
    const cluster = this.#cluster;
    return this.#resolved(await cluster.network.gets.get(cluster, ops.get(key, options)));
  }

  /** Replaces all values of a key. A concurrent write stays as a sibling. */
  async put(key: Key, value: Data, options?: ops.PutOptions): Promise<Written> {
    return this.#cluster.perform(ops.put(key, value, options));
  }

  /** Deletes the values that `put` would replace. `deleteAll` also deletes what `remains`. */
  async delete(key: Key, options?: ops.DeleteOptions): Promise<Written> {
    return this.#cluster.perform(ops.delete(key, options));
  }

  /**
   * Deletes and counts all data of a key: its value, items, and counter, members or fields.
   * Concurrent writes are kept. After an error, call it again.
   */
  async deleteAll(key: Key): Promise<number> {
    return this.#deletePages({ op: "delete_all", key: keyBytes(key) });
  }

  /** Gives a key a new TTL. Returns `undefined` if it has no value. */
  async touch(key: Key, options?: ops.TouchOptions): Promise<Written | undefined> {
    return this.#cluster.perform(ops.touch(key, options));
  }

  /**
   * Adds to the number in a linearizable key, and returns it: as a bigint if `by` is one, or if the
   * sum has more than 53 bits.
   */
  increment(key: Key, by?: number, options?: ops.IncrementOptions<number>): Promise<number>;
  increment(key: Key, by: bigint, options?: ops.IncrementOptions<bigint>): Promise<bigint>;
  async increment(key: Key, by: number | bigint = 1, options = {}): Promise<number | bigint> {
    return this.#cluster.perform(ops.increment(key, by as number, options));
  }

  /**
   * Replaces the values of a key with the result of `merge`. By default, the TTL is kept.
   * `merge` can also return `DELETE`, which deletes these values, or `KEEP`, which writes nothing.
   *
   * A concurrent update stays as a sibling, for the next merge. In a linearizable keyspace the
   * update is a compare-and-set, and `merge` is called again if another write came first.
   *
   * Values that a degraded read has missed stay as siblings too. Where the last writer wins, the
   * update rejects with `NotAppliedError` instead.
   */
  async update(key: Key, merge: Merge, options: UpdateOptions = {}): Promise<Entry> {
    checkOptions(options, "sort ttlMs allowUnread");
    return this.#resolved(await update(this.#cluster.pinned(), key, merge, options));
  }

  /** Watches a key, or an item of it. Each state is what `get` returns. */
  watch(key: Key, options?: ops.GetOptions): Watch<Entry> {
    const { fields } = ops.get(key, options);
    return new Watch(this.#cluster, fields, async (reply, cluster) =>
      this.#resolved(entry(await cluster.whole(fields, reply))),
    );
  }

  /** Watches the first page of a range: at most `limit` items, 1,000 items, and about 1 MiB. */
  watchRange(key: Key, options: RangeOptions = {}): Watch<Page<Item>> {
    checkOptions(options, "from to reverse limit");
    const { reverse, limit } = options;
    const subject = { ...between("watch", key, options), type: "range", reverse, limit };

    return new Watch(this.#cluster, subject, async (page, cluster) => {
      const found = [];
      for await (const item of this.#itemsOf(page, key, cluster)) found.push(item);

      const degraded = page.degraded || found.some((item) => item.degraded);
      return { found, next: page.next && listedKey(page.next), degraded };
    });
  }

  /** Returns the counter of a key, a CRDT that merges concurrent writes. */
  counter(key: Key): CrdtCounter {
    return new CrdtCounter(new Requests(this.#cluster, key, "counter"));
  }

  /** Returns the set of a key, a CRDT that merges concurrent writes. */
  set(key: Key): CrdtSet {
    return new CrdtSet(new Requests(this.#cluster, key, "set"));
  }

  /** Returns the map of a key, a CRDT that merges concurrent writes. */
  map(key: Key): CrdtMap {
    return new CrdtMap(new Requests(this.#cluster, key, "map"));
  }

  /** Returns the CRDT types of a key. After concurrent writes, it can have several. */
  async types(key: Key): Promise<CrdtType[]> {
    const { types } = await new Requests(this.#cluster, key).send("types");
    return types as CrdtType[];
  }

  /** Runs many `ops` in few requests, in order for each key. A batch is not a transaction. */
  async batch<const T extends readonly ops.Operation<unknown>[]>(all: T): Promise<Results<T>> {
    const results = (await batch(this.#cluster.pinned(), all)).map((each) => this.#resolved(each));
    const errors = results.filter((result) => result instanceof Error);
    if (!errors[0]) return results as Results<T>;
    const message = `${errors.length} of ${results.length} operations failed: ${errors[0].message}`;
    throw Object.assign(new BatchError(message, { cause: errors[0] }), { results });
  }

  /** Retries the write that failed with `error`. Within two minutes, it is applied only once. */
  async repeat(error: UnknownOutcomeError): Promise<unknown> {
    return this.#cluster.one(() => callOf(error));
  }

  /** Returns whether a failed linearizable write was applied. If not, it never will be. */
  async settle(error: UnknownOutcomeError): Promise<boolean> {
    return this.#cluster.one(() => callOf(error).settlement()).catch((still: Error) => {
      if (unresolved.has(still)) unresolved.set(still, callOf(error));
      throw still;
    });
  }

  /** Lists the keys with a prefix, in no order. */
  keys(prefix: Key = ""): AsyncGenerator<string> {
    return this.#listing({ op: "keys", prefix: keyBytes(prefix) }, keysOf);
  }

  /** Lists every key with its types, in no order. */
  keysWithTypes(prefix: Key = ""): AsyncGenerator<{ key: string; types: DataType[] }> {
    return this.#listing({ op: "keys", prefix: keyBytes(prefix), types: true }, (page) =>
      keysOf(page).map((key, at) => ({ key, types: page.types![at] as DataType[] })),
    );
  }

  /** Lists the keys that have items, in no order. */
  partitionKeys(prefix: Key = ""): AsyncGenerator<string> {
    return this.#listing({ op: "partitionKeys", prefix: keyBytes(prefix) }, keysOf);
  }

  /** Reads the items of a key in the order of their sort keys. */
  range(key: Key, options: RangeOptions = {}): Items {
    const markDegraded = (): void => {
      items.degraded = true;
    };
    const items = Object.assign(this.#items(key, options, markDegraded), { degraded: false });
    return items;
  }

  async *#items(key: Key, options: RangeOptions, markDegraded: () => void): AsyncGenerator<Item> {
    checkOptions(options, "from to reverse limit");
    const { reverse } = options;
    const fields = { ...between("range", key, options), reverse };
    let limit = options.limit ?? Infinity;
    while (limit > 0) {
      const page = await this.#cluster.page({ ...fields, limit: Math.min(limit, PAGE_MAX) });
      if (page.degraded) markDegraded();
      for await (const item of this.#itemsOf(page, key, this.#cluster)) {
        if (item.degraded) markDegraded();
        limit--;
        yield item;
      }
      if (page.next === undefined) return;
      Object.assign(fields, { [reverse ? "to" : "from"]: keyBytes(listedKey(page.next)) });
    }
  }

  async *#itemsOf(page: Reply, key: Key, cluster: Cluster): AsyncGenerator<Item> {
    for (const item of page.items ?? []) {
      const sort = listedKey(item.sort);
      const whole = await cluster.whole(ops.get(key, { sort }).fields, item);
      whole.degraded ||= page.degraded;
      yield Object.assign(this.#resolved(entry(whole)), { sort });
    }
  }

  /** Deletes and counts the items of a range, by default all. After an error, call it again. */
  async deleteRange(key: Key, bounds: Bounds = {}): Promise<number> {
    checkOptions(bounds, "from to");
    return this.#deletePages(between("deleteRange", key, bounds));
  }

  async #deletePages(fields: Fields): Promise<number> {
    const cluster = this.#cluster.pinned();
    let [deleted, cursor]: [number, string?] = [0];
    do {
      const page = await cluster.page({ ...fields, cursor });
      [deleted, cursor] = [deleted + (page.deleted ?? 0), page.cursor];
    } while (cursor);
    return deleted;
  }

  /** Runs `work` while holding a lock on a linearizable key. The lease is renewed automatically. */
  async lock<T>(key: Key, work: (lock: Lock) => T, options: LockOptions = {}): Promise<Awaited<T>> {
    checkOptions(options, "ttlMs waitMs holder onUnavailable");
    const lease = new Lease(this.#cluster, key, options);
    return await lease.hold(work, options.waitMs ?? Infinity, this.#cluster.options.signal);
  }

  async *#listing<T>(fields: Fields, read: (page: Reply) => T[]): AsyncGenerator<T> {
    const cluster = this.#cluster.pinned();
    do {
      const page = await cluster.page(fields);
      yield* read(page);
      fields.page = page.next;
    } while (fields.page);
  }

  #resolved<T>(read: T): T | Entry {
    const { resolver } = this.#cluster.options;
    if (!resolver || !(read instanceof Entry) || read.values.length <= 1) return read;
    return new Entry([asValue(resolver(read.values))], read.context, read.version, read.degraded);
  }
}

function keysOf(page: Reply): string[] {
  return (page.keys ?? []).map(listedKey);
}

function between(op: Fields["op"], key: Key, { from, to }: Bounds): Fields {
  const bytes = (bound?: Key) => (bound === undefined ? bound : keyBytes(bound));
  return { op, key: keyBytes(key), from: bytes(from), to: bytes(to) };
}

function callOf(error: Error): Call<unknown> {
  const call = unresolved.get(error);
  if (call && !call.isRepeatable) {
    throw new TypeError("error: an addition cannot be retried or settled; `increment` can");
  }
  if (call && !call.isRemoval) return call;
  throw new TypeError("error: not the unknown outcome of one value's write; make the call again");
}
