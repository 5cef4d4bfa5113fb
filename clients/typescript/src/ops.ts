// Operations on one key, for `batch`. The client's methods of the same names explain them.

import { type Fields, type Reply, entry, written } from "./http.js";
import { type Data, type Entry, type Key, type Written, asValue, keyBytes } from "./values.js";

/** The fields of a request, and what its reply becomes. */
export interface Operation<T> {
  readonly fields: Fields;
  readonly result: (reply: Reply) => T;
}

export interface GetOptions {
  /** Names an item of the key. */
  sort?: Key;
}

export interface TouchOptions extends GetOptions {
  /** By default that of the keyspace. `Infinity` means never. */
  ttlMs?: number;
  /** The version that a linearizable key must have; `0n` stands for a key without a value. */
  ifVersion?: bigint;
}

export interface DeleteOptions extends Omit<TouchOptions, "ttlMs"> {
  /** That of a read: only the values that it has seen are replaced. By default all are. */
  context?: string;
}

export interface PutOptions extends TouchOptions, DeleteOptions {
  /** Whether the new value expires when the old one does. */
  keepTtl?: boolean;
}

export interface IncrementOptions<N> {
  min?: N;
  max?: N;
  /** For a new key; any other keeps its own. */
  ttlMs?: number;
}

export function get(key: Key, options: GetOptions = {}): Operation<Entry> {
  return { fields: fields("get", key, { sort: options.sort }), result: entry };
}

export function put(key: Key, data: Data, options: PutOptions = {}): Operation<Written> {
  const { bytes: value, contentType: content_type } = asValue(data);
  const more = { value, content_type, keep_ttl: options.keepTtl || undefined, ...scope(options) };
  return { fields: { ...fields("put", key, options), ...more }, result: written };
}

function remove(key: Key, options: DeleteOptions = {}): Operation<Written> {
  return { fields: { ...fields("delete", key, options), ...scope(options) }, result: written };
}
export { remove as delete };

export function touch(key: Key, options: TouchOptions = {}): Operation<Written | undefined> {
  const result = (reply: Reply) => (reply.status === 404 ? undefined : written(reply));
  return { fields: fields("touch", key, options), result };
}

export function increment(
  key: Key,
  by = 1,
  options: IncrementOptions<number> = {},
): Operation<number> {
  // Beyond these a number would be rounded.
  const { min = Number.MIN_SAFE_INTEGER, max = Number.MAX_SAFE_INTEGER, ttlMs } = options;
  const result = (reply: Reply) => Number(reply.value);
  return { fields: { ...fields("increment", key, { ttlMs }), by, min, max }, result };
}

function fields(op: Fields["op"], key: Key, { sort, ttlMs, ifVersion }: TouchOptions): Fields {
  // To a node 0 means never, which a ttl that has run out must not become.
  if (ttlMs !== undefined && !(ttlMs > 0)) {
    throw new RangeError(`ttlMs: ${ttlMs}, but must be above 0; Infinity means never`);
  }
  const version = ifVersion === undefined ? undefined : BigInt(ifVersion);
  return {
    op,
    key: keyBytes(key),
    sort: sort === undefined ? undefined : keyBytes(sort),
    ttl_ms: ttlMs === Infinity ? 0 : ttlMs && Math.ceil(ttlMs),
    if_match: version ? `"${version}"` : undefined,
    if_none_match: version === 0n ? "*" : undefined,
  };
}

function scope({ context, ifVersion }: DeleteOptions): Partial<Fields> {
  return context === undefined && ifVersion === undefined ? { replace: true } : { context };
}
