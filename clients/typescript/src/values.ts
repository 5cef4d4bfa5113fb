// What reads and writes take and return.

import { SiblingsError } from "./errors.js";

export type Key = string | Uint8Array;
export type Data = string | Uint8Array | Value;
/** A type of data under a key. One key can hold several, such as a value and items. */
export type DataType = "value" | "items" | "counter" | "set" | "map";
export type Resolver = (siblings: Value[]) => Data;

/** One value of a key. Times count from the Unix epoch; only siblings surely have `timeMs`. */
export class Value {
  constructor(
    readonly bytes: Uint8Array,
    readonly contentType?: string,
    readonly expiresMs?: number,
    readonly timeMs?: number,
  ) {}

  text(): string {
    return decoder.decode(this.bytes);
  }

  toString(): string {
    return this.text();
  }

  json<T = unknown>(): T {
    return JSON.parse(this.text()) as T;
  }
}

/** `context` covers the write. `version` is `0n` unless the key is linearizable and has a value. */
export interface Written {
  readonly context: string;
  readonly version: bigint;
  /** True if the read before the write may have missed values, which then stay. */
  readonly degraded?: boolean;
  /** The other data that a delete has left under the key, if there is any. */
  readonly remains?: DataType[];
}

/** The values of a key, with `context` and `version` for its next write. */
export class Entry implements Written {
  constructor(
    readonly values: Value[],
    readonly context: string,
    readonly version: bigint,
    /** Whether too few replicas have answered, so that the key may have other or later values. */
    readonly degraded = false,
  ) {}

  /** The only value, if there is one. Throws `SiblingsError` if there are several. */
  get value(): Value | undefined {
    const count = this.values.length;
    if (count <= 1) return this.values[0];
    const remedy = "merge `values`, or use a resolver or a last-writer-wins keyspace";
    throw new SiblingsError(`the key has ${count} values: ${remedy}`);
  }
}

/** An entry of a range, with its sort key. */
export type Item = Entry & { readonly sort: string };

/** The items of a range, which are read page by page. */
export interface Items extends AsyncGenerator<Item> {
  /** Whether too few replicas have answered for a page so far, even for an empty one. */
  readonly degraded: boolean;
}

/** A resolver that keeps the value that was written last, and hides the others. */
export function lastWriter(siblings: Value[]): Value {
  return siblings.reduce((last, next) => ((next.timeMs ?? 0) >= (last.timeMs ?? 0) ? next : last));
}

export const encoder = new TextEncoder();
export const decoder = new TextDecoder("utf-8", { fatal: true, ignoreBOM: true });

export function asValue(data: Data): Value {
  if (typeof data === "string") return new Value(encoder.encode(data), "text/plain; charset=utf-8");
  if (data instanceof Value) {
    return new Value(asValue(data.bytes).bytes, data.contentType, data.expiresMs, data.timeMs);
  }
  // A copy, since the caller may reuse its buffer before the last attempt is sent.
  if (ArrayBuffer.isView(data)) {
    return new Value(new Uint8Array(data.buffer, data.byteOffset, data.byteLength).slice());
  }
  throw new TypeError(`value: ${typeof data}, but must be a string or bytes; try JSON.stringify`);
}

/** A lone surrogate from U+DC80 on stands for a byte, as in the keys that `listedKey` returns. */
export function keyBytes(key: Key, name = "key"): Uint8Array {
  if (ArrayBuffer.isView(key)) return asValue(key).bytes;
  if (typeof key !== "string") throw new TypeError(`${name}: ${typeof key}, but must be a string`);
  if (!/\p{Surrogate}/u.test(key)) return encoder.encode(key);
  if (/[\ud800-\udc7f\udd00-\udfff]/u.test(key)) throw new TypeError(`${name}: half a character`);
  const bytes = (part: string): number[] =>
    /\p{Surrogate}/u.test(part) ? [part.charCodeAt(0) & 0xff] : [...encoder.encode(part)];
  return Uint8Array.from([...key].flatMap(bytes));
}

/** Returns a key that is not UTF-8 as a string too, which can be passed back. */
export function listedKey(encoded: string): string {
  encoded = encoded.replace(/^\?key=/, "");
  try {
    return decodeURIComponent(encoded);
  } catch {
    return encoded.replace(/%(..)/g, (_, hex: string) => {
      const byte = parseInt(hex, 16);
      return String.fromCharCode(byte < 0x80 ? byte : 0xdc00 + byte);
    });
  }
}

/** As `listedKey`, for bytes. */
export function keyText(bytes: Uint8Array): string {
  return listedKey(Array.from(bytes, (byte) => `%${byte.toString(16).padStart(2, "0")}`).join(""));
}

/** Returns the sum after an addition in the type of its amount, or else as a bigint. */
export function asSum(sum: string, amount: number | bigint): number | bigint {
  // The addition is applied, so an error would mislead.
  const fits = typeof amount !== "bigint" && Number.isSafeInteger(Number(sum));
  return fits ? Number(sum) : BigInt(sum);
}

/** Returns a ttl as nodes take it. */
export function wireTtl(ttlMs?: number): number | undefined {
  // To a node 0 means never, which a ttl that has run out must not become.
  if (ttlMs !== undefined && !(ttlMs > 0)) {
    throw new RangeError(`ttlMs: ${ttlMs}, but must be above 0; Infinity means never`);
  }
  return ttlMs === Infinity ? 0 : ttlMs && Math.ceil(ttlMs);
}

/** JavaScript would ignore a misspelt option, such as the bound of a delete. */
export function checkOptions(options: unknown, names: string): void {
  const known = names.split(" ");
  if (typeof options !== "object" || options === null) {
    const type = options === null ? "null" : typeof options;
    throw new TypeError(`options: ${type}, but must be an object: { ${known.join(", ")} }`);
  }

  const unknown = Object.keys(options).find((name) => !known.includes(name));
  if (unknown !== undefined) {
    throw new TypeError(`unknown option "${unknown}"; the options are: ${known.join(", ")}`);
  }
}
