// Operations on one key, for `batch`. The client's methods of the same names explain them.

import { type Fields, type Reply, deleted, entry, written } from "./http.js";
import type { Data, Entry, Key, Written } from "./values.js";
import { asSum, asValue, checkOptions, keyBytes, wireTtl } from "./values.js";

/** The fields of a request, and what its reply becomes. */
export interface Operation<T> {
  readonly fields: Fields;
  readonly result: (reply: Reply) => T;
}

export interface GetOptions {
  /** Names an item of the key. */
  sort?: Key;
}

export interface WriteOptions {
  /**
   * Calls with the same idempotency key count as one write, for two minutes by default, or less if
   * the key has many other writes. A later call is applied again.
   */
  idempotencyKey?: string;
}

export interface TouchOptions extends GetOptions, WriteOptions {
  /** Defaults to the TTL of the keyspace. `Infinity` means never. */
  ttlMs?: number;
  /** The version that a linearizable key must have; `0n` stands for a key without a value. */
  ifVersion?: bigint;
}

export interface DeleteOptions extends Omit<TouchOptions, "ttlMs"> {
  /**
   * The context of a read: only the values read are replaced. A linearizable key that has
   * changed since then refuses the write with `ConditionError`.
   */
  context?: string;
}

export interface PutOptions extends TouchOptions, DeleteOptions {
  /** Whether the new value expires when the old one does. */
  keepTtl?: boolean;
}

export interface IncrementOptions<N> extends WriteOptions {
  /** Lower bound: a decrement that would end below it is refused with `out_of_bounds`. */
  min?: N;
  /** Upper bound: an increment that would end above it is refused with `out_of_bounds`. */
  max?: N;
  /** The TTL if the key is created. An existing key keeps its TTL. */
  ttlMs?: number;
}

export function get(key: Key, options: GetOptions = {}): Operation<Entry> {
  checkOptions(options, "sort");
  return { fields: fields("get", key, options), result: entry };
}

export function put(key: Key, data: Data, options: PutOptions = {}): Operation<Written> {
  checkOptions(options, "sort context ifVersion ttlMs keepTtl idempotencyKey");
  const { bytes: value, contentType: content_type } = asValue(data);
  const more = { value, content_type, keep_ttl: options.keepTtl || undefined, ...scope(options) };
  return { fields: { ...fields("put", key, options), ...more }, result: written };
}

function remove(key: Key, options: DeleteOptions = {}): Operation<Written> {
  checkOptions(options, "sort context ifVersion idempotencyKey");
  return { fields: { ...fields("delete", key, options), ...scope(options) }, result: deleted };
}
export { remove as delete };

export function touch(key: Key, options: TouchOptions = {}): Operation<Written | undefined> {
  checkOptions(options, "sort ifVersion ttlMs idempotencyKey");
  const result = (reply: Reply) => (reply.status === 404 ? undefined : written(reply));
  return { fields: fields("touch", key, options), result };
}

export function increment(
  key: Key,
  by?: number,
  options?: IncrementOptions<number>,
): Operation<number>;
export function increment(
  key: Key,
  by: bigint,
  options?: IncrementOptions<bigint>,
): Operation<bigint>;
export function increment(
  key: Key,
  by: number | bigint = 1,
  options: IncrementOptions<number | bigint> = {},
): Operation<number | bigint> {
  checkOptions(options, "min max ttlMs idempotencyKey");
  // A caller that passes a number expects one.
  const safe = typeof by === "bigint" ? undefined : Number.MAX_SAFE_INTEGER;
  const { min = safe && -safe, max = safe } = options;

  const numbers = { by: allDigits(by), min: allDigits(min), max: allDigits(max) };
  const result = (reply: Reply) => asSum(reply.value!, by);
  return { fields: { ...fields("increment", key, options), ...numbers }, result };
}

/** JavaScript would print a large number with its last digits rounded. */
function allDigits(number?: number | bigint): number | bigint | undefined {
  return Number.isInteger(number) ? BigInt(number!) : number;
}

function fields(op: Fields["op"], key: Key, options: TouchOptions): Fields {
  const { sort, ttlMs, ifVersion, idempotencyKey } = options;
  const version = ifVersion === undefined ? undefined : BigInt(ifVersion);
  return {
    op,
    key: keyBytes(key),
    sort: sort === undefined ? undefined : keyBytes(sort, "sort"),
    ttl_ms: wireTtl(ttlMs),
    if_match: version ? `"${version}"` : undefined,
    if_none_match: version === 0n ? "*" : undefined,
    idempotency_key: idempotencyKey === undefined ? undefined : checkedName(idempotencyKey),
  };
}

function checkedName(name: string): string {
  if (typeof name === "string" && /^[!-~]{1,64}$/.test(name)) return name;

  const rule = "a string of 1 to 64 visible ASCII characters, without spaces";
  throw new TypeError(`idempotencyKey: "${name}", but must be ${rule}`);
}

function scope({ context, sort, ifVersion }: DeleteOptions): Partial<Fields> {
  if (ifVersion !== undefined) {
    const expected = BigInt(ifVersion) ? `"${ifVersion}"` : "?";
    if (!context || !/^["?]/.test(context) || context.startsWith(expected)) return {};
    throw new TypeError(`context: not of the version ${ifVersion}; pass only one of the two`);
  }
  if (context === undefined) return { replace: true };
  if (typeof context !== "string") throw new TypeError("context: must come from a result");
  if (context.startsWith('"')) return { if_match: context };
  const mayBeLinearizable = context.startsWith("?") && sort === undefined;
  return { context: context.replace("?", ""), if_none_match: mayBeLinearizable ? "*" : undefined };
}
