// Counters, sets and maps that merge themselves.

import { BYTES_MAX, OPERATIONS_MAX } from "./batch.js";
import type { Cluster } from "./cluster.js";
import { NotAppliedError, RefusedError, UnknownOutcomeError } from "./errors.js";
import { type CrdtElement, type Query, type Reply } from "./http.js";
import { type Key, asSum, asValue, checkOptions, decoder, encoder } from "./values.js";
import { keyBytes, keyText, wireTtl } from "./values.js";
import { Watch } from "./watch.js";

export type CrdtType = "counter" | "set" | "map";
/** A member or the name of a field, or any number of them. */
export type Names = Key | Iterable<Key>;

export interface TtlOptions {
  /** Defaults to the TTL of the keyspace; `Infinity` means never. */
  ttlMs?: number;
}

export interface PageOptions {
  /** The name at which the page starts. */
  from?: Key;
  /** By default and at most 1,000. */
  limit?: number;
}

/** Members, fields or items, in their order. */
export interface Page<T> {
  readonly found: T[];
  /** The `from` of the next page, or its `to` if reversed; undefined at the end. */
  readonly next?: string;
  readonly degraded: boolean;
}

const CALLS = {
  types: "crdtRead",
  get: "crdtRead",
  list: "crdtRead",
  size: "crdtRead",
  ttl: "crdtRead",
  add: "crdtAdd",
  put: "crdtWrite",
  remove: "crdtWrite",
  delete: "crdtWrite",
  expire: "crdtWrite",
  persist: "crdtWrite",
} as const;
type Op = keyof typeof CALLS;

const NUMBER_BYTES_MAX = "-9223372036854775808".length;

/**
 * A field of a map. `bytes` is what was set, and `number` is what the next addition adds to. Bytes
 * such as "5" have a number too. Other bytes have one only after a concurrent addition.
 */
export class Field {
  constructor(
    readonly name: string,
    readonly bytes?: Uint8Array,
    readonly bigint?: bigint,
    readonly expiresMs?: number,
  ) {}

  /** Throws `RangeError` beyond 53 bits, where only `bigint` is exact. */
  get number(): number | undefined {
    return this.bigint === undefined ? undefined : exact(this.bigint, "bigint");
  }

  text(): string | undefined {
    return this.bytes && decoder.decode(this.bytes);
  }
}

/** The requests for one type of one key. */
export class Requests {
  degraded = false;
  readonly #key: Uint8Array;

  constructor(
    readonly cluster: Cluster,
    key: Key,
    readonly type?: CrdtType,
  ) {
    this.#key = keyBytes(key);
  }

  async send(op: Op, more: object = {}, cluster = this.cluster): Promise<Reply> {
    const request = { op, type: this.type, key_base64: this.#key.toBase64(), ...more };
    const reply = await cluster.page({
      op: CALLS[op],
      key: this.#key,
      value: encoder.encode(JSON.stringify(request)),
      content_type: "application/json",
    });

    if (reply.degraded) this.degraded = true;
    return reply;
  }

  /** Sends each request, follows its cursors, and adds up the counts. */
  async count(op: Op, requests: object[] = [{}]): Promise<number> {
    const cluster = this.cluster.pinned();
    let count = 0;
    let hasWritten = false;
    try {
      for (const request of requests) {
        let reply: Reply | undefined;
        do {
          reply = await this.send(op, { ...request, cursor: reply?.cursor }, cluster);
          count += reply.count!;
          hasWritten = CALLS[op] === "crdtWrite";
        } while (reply.cursor);
      }
    } catch (cause) {
      const saysNoEffect = cause instanceof NotAppliedError || cause instanceof RefusedError;
      if (!hasWritten || !saysNoEffect) throw cause;

      const { reason, limit } = cause;
      const message = `only some members or fields are changed; the rest: ${cause.message}`;
      throw Object.assign(new UnknownOutcomeError(message, { cause }), { reason, limit });
    }
    return count;
  }

  async add(name: Key, amount: number | bigint): Promise<number | bigint> {
    const request = { elements: [named(name)], amount: decimal(amount, "amount") };
    const { number } = await this.send("add", request);
    return asSum(number!, amount);
  }

  async get(name: Key): Promise<Field | undefined> {
    const { elements } = await this.send("get", { elements: [named(name)] });
    return elements!.map(asField)[0];
  }

  watch<T>(read: (reply: Reply) => T, more: Query = {}): Watch<T> {
    const watched = { type: this.type, key_base64: this.#key.toBase64(), ...more };
    return new Watch(this.cluster, watched, (reply) => {
      if (reply.degraded) this.degraded = true;
      return read(reply);
    });
  }
}

/** What the three types share. Making a handle sends nothing. */
abstract class Handle {
  constructor(protected readonly requests: Requests) {}

  /** Whether too few replicas have answered for a call of this handle so far. */
  get degraded(): boolean {
    return this.requests.degraded;
  }

  /** Deletes the current contents. Concurrent writes are kept. */
  async delete(): Promise<void> {
    await this.requests.count("delete");
  }

  /** Lets the whole key expire. Returns whether it exists; if not, nothing changes. */
  async expire(ttlMs: number): Promise<boolean> {
    if (ttlMs === Infinity) return this.persist();
    return (await this.requests.count("expire", [ttlOf({ ttlMs })])) > 0;
  }

  /** Removes the expiry of the whole key. Returns whether the key exists. */
  async persist(): Promise<boolean> {
    return (await this.requests.count("persist")) > 0;
  }

  /** Returns the milliseconds until the key expires; undefined if it does not, or is absent. */
  async ttl(): Promise<number | undefined> {
    return (await this.requests.send("ttl", { type: undefined })).ttl_ms;
  }
}

/** What sets and maps share. */
abstract class Collection<T> extends Handle {
  protected abstract element(field: Field): T;

  /** Reads one page. */
  async page(options: PageOptions = {}): Promise<Page<T>> {
    return this.#asPage(await this.requests.send("list", extent(options)));
  }

  /** Watches what `page` returns. */
  watch(options: PageOptions = {}): Watch<Page<T>> {
    return this.requests.watch((reply) => this.#asPage(reply), extent(options));
  }

  #asPage(reply: Reply): Page<T> {
    return {
      found: reply.elements!.map((found) => this.element(asField(found))),
      next: reply.next_base64 && keyText(Uint8Array.fromBase64(reply.next_base64)),
      degraded: reply.degraded === true,
    };
  }

  /** Removes these members or fields. Concurrent writes to them are kept. */
  async remove(...names: Names[]): Promise<void> {
    await this.requests.count("remove", parts(names));
  }

  /** Counts the members or fields. The nodes read only those that have changed. */
  size(): Promise<number> {
    return this.requests.count("size");
  }

  protected async *all(): AsyncGenerator<T> {
    let from: string | undefined;
    do {
      const page = await this.page({ from });
      yield* page.found;
      from = page.next;
    } while (from !== undefined);
  }
}

/** A CRDT counter: concurrent additions all count, also after a network partition. */
export class CrdtCounter extends Handle {
  /**
   * Adds, and returns the number: as a bigint if the amount is one, or if the sum has more than 53
   * bits. After an `UnknownOutcomeError` the addition counts at most once.
   */
  add(amount?: number): Promise<number>;
  add(amount: bigint): Promise<bigint>;
  add(amount: number | bigint = 1): Promise<number | bigint> {
    return this.requests.add("", amount);
  }

  /** Returns the number, or 0 if the counter is absent. Rejects beyond 53 bits. */
  async get(): Promise<number> {
    return exact(await this.getBigInt(), "getBigInt");
  }

  /** As `get`, with all 64 bits. */
  async getBigInt(): Promise<bigint> {
    return BigInt((await this.requests.send("get")).number!);
  }

  /** Watches the number. Rejects beyond 53 bits. */
  watch(): Watch<number> {
    return this.requests.watch(({ number }) => exact(BigInt(number!), "watchBigInt"));
  }

  /** As `watch`, with all 64 bits. */
  watchBigInt(): Watch<bigint> {
    return this.requests.watch(({ number }) => BigInt(number!));
  }
}

/** A CRDT set in which an add wins over a concurrent remove. */
export class CrdtSet extends Collection<string> {
  /** Adds any number of members. Existing members get the new TTL. */
  async add(...members: Names[] | [...Names[], TtlOptions]): Promise<void> {
    const last = members.at(-1);
    const hasOptions = members.length > 1 && typeof last === "object" && !(Symbol.iterator in last);
    const ttl = ttlOf(hasOptions ? (members.pop() as TtlOptions) : {});

    const requests = parts(members as Names[]).map((part) => ({ ...part, ...ttl }));
    await this.requests.count("put", requests);
  }

  /** Returns whether the set has a member. */
  async contains(member: Key): Promise<boolean> {
    return (await this.requests.get(member)) !== undefined;
  }

  protected element({ name }: Field): string {
    return name;
  }

  /** Reads all members in their order, page by page. */
  members(): AsyncGenerator<string> {
    return this.all();
  }
}

/** A CRDT map whose fields are bytes or counters. */
export class CrdtMap extends Collection<Field> {
  /**
   * Sets a field to bytes, or to an integer of 64 bits, which is stored as its decimal text. Among
   * concurrent sets, the last writer wins. A concurrent addition counts on top of a number.
   */
  async set(
    field: Key,
    value: string | Uint8Array | number | bigint,
    options: TtlOptions = {},
  ): Promise<void> {
    const isData = typeof value === "string" || typeof value === "object";
    const { bytes } = asValue(isData ? value : decimal(value, "value"));
    const element = { ...named(field), base64: bytes.toBase64() };
    await this.requests.send("put", { elements: [element], ...ttlOf(options) });
  }

  /** Adds to a field as to a counter. */
  add(field: Key, amount?: number): Promise<number>;
  add(field: Key, amount: bigint): Promise<bigint>;
  add(field: Key, amount: number | bigint = 1): Promise<number | bigint> {
    return this.requests.add(field, amount);
  }

  /** Returns a field, or `undefined` if it is absent. */
  get(field: Key): Promise<Field | undefined> {
    return this.requests.get(field);
  }

  protected element(field: Field): Field {
    return field;
  }

  /** Reads all fields in the order of their names, page by page. */
  fields(): AsyncGenerator<Field> {
    return this.all();
  }
}

function named(name: Key) {
  return { name_base64: keyBytes(name, "member or field").toBase64() };
}

function extent(options: PageOptions) {
  checkOptions(options, "from limit");
  const { from = "", limit } = options;
  return { from_base64: keyBytes(from, "from").toBase64(), limit };
}

function ttlOf(options: TtlOptions) {
  checkOptions(options, "ttlMs");
  return { ttl_ms: wireTtl(options.ttlMs) };
}

function parts(names: Names[]): { elements: object[] }[] {
  const isOne = (name: Names): name is Key => typeof name !== "object" || ArrayBuffer.isView(name);
  const elements = names.flatMap((name) => (isOne(name) ? [name] : [...name])).map(named);

  const all: object[][] = [];
  let room = 0;
  for (const element of elements) {
    if (room <= 0 || all.at(-1)!.length === OPERATIONS_MAX) {
      all.push([]);
      room = BYTES_MAX;
    }
    all.at(-1)!.push(element);
    room -= element.name_base64.length;
  }
  return all.map((part) => ({ elements: part }));
}

function asField({ name, name_base64, text, base64, number, expires_ms }: CrdtElement): Field {
  const binary = base64 === undefined ? undefined : Uint8Array.fromBase64(base64);
  const bytes = text === undefined ? binary : encoder.encode(text);
  return new Field(
    name ?? keyText(Uint8Array.fromBase64(name_base64!)),
    bytes,
    number === undefined ? bytes && parseNumber(bytes) : BigInt(number),
    expires_ms,
  );
}

/** Reads a number as a node does: 64 bits, in decimal without `+`, spaces or leading zeros. */
function parseNumber(bytes: Uint8Array): bigint | undefined {
  if (bytes.length > NUMBER_BYTES_MAX) return undefined;
  const text = String.fromCharCode(...bytes);
  return /^(0|-?[1-9]\d*)$/.test(text) && fits64Bits(BigInt(text)) ? BigInt(text) : undefined;
}

function decimal(number: number | bigint, argument: string): string {
  if (typeof number === "bigint" ? fits64Bits(number) : Number.isSafeInteger(number)) {
    return String(number);
  }
  const rule = "an integer of 53 bits, or a signed bigint of 64 bits";
  throw new RangeError(`${argument}: ${number}, but must be ${rule}`);
}

function fits64Bits(number: bigint): boolean {
  return BigInt.asIntN(64, number) === number;
}

function exact(number: bigint, remedy: string): number {
  if (Number.isSafeInteger(Number(number))) return Number(number);
  throw new RangeError(`the number ${number} has more than 53 bits; use \`${remedy}\``);
}
