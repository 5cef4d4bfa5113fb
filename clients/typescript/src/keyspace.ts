// The settings of a new keyspace.

import type { Fields } from "./http.js";
import { checkOptions, encoder } from "./values.js";

/** The settings of a new keyspace. Times are rounded up to whole seconds. */
export interface KeyspaceOptions {
  /** What happens to concurrent writes; `siblings` by default. */
  kind?: "siblings" | "last-writer" | "linearizable";
  /** The default TTL of values. */
  ttlMs?: number;
  /** The longest TTL that a write may have. */
  ttlMaxMs?: number;
  /** How long a counter, set or map outlives its last write. */
  crdtTtlMs?: number;
  /** Quota of keys and items. */
  keysMax?: number;
  /** Quota of the bytes of all keys and values, in one copy. */
  bytesMax?: number;
  /** Quota of requests a second, for all nodes together. */
  requestsPerSecond?: number;
}

/** Returns the operation that creates a keyspace. */
export function creation(options: KeyspaceOptions): Fields {
  checkOptions(options, "kind ttlMs ttlMaxMs crdtTtlMs keysMax bytesMax requestsPerSecond");

  const seconds = (ms?: number) => (ms === undefined ? undefined : Math.ceil(ms / 1000));
  const settings = {
    kind: options.kind,
    ttl_s: seconds(options.ttlMs),
    ttl_max_s: seconds(options.ttlMaxMs),
    crdt_ttl_s: seconds(options.crdtTtlMs),
    keys_max: options.keysMax,
    bytes_max: options.bytesMax,
    requests_per_second: options.requestsPerSecond,
  };

  // JSON would turn such a number into null, which means no limit.
  for (const [name, value] of Object.entries(options)) {
    if (name !== "kind" && value !== undefined && !Number.isFinite(value)) {
      throw new TypeError(`${name}: ${String(value)}, but must be a finite number`);
    }
  }
  return { op: "createKeyspace", value: encoder.encode(JSON.stringify(settings)) };
}
