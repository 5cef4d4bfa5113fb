// Read, merge and write, and when that may go on without a full read.

import type { Cluster } from "./cluster.js";
import { ConditionError, NotAppliedError, RefusedError } from "./errors.js";
import { type Reply, entry } from "./http.js";
import * as ops from "./ops.js";
import { type Data, Entry, type Key, Value, asValue, lastWriter } from "./values.js";
import { pauseMs, sleep } from "./waits.js";

export interface UpdateOptions extends Pick<ops.PutOptions, "sort" | "ttlMs"> {
  /**
   * Whether to go on after a failed read: `merge` gets no values, and those of the key stay as
   * siblings. Where the last writer wins, the update fails all the same.
   */
  allowUnread?: boolean;
}

/** What the function of `update` can return in place of a value. */
export interface Decision {
  readonly decision: "delete" | "keep";
}
/** Deletes the values that the function was given. */
export const DELETE: Decision = Object.freeze({ decision: "delete" });
/** Writes nothing. */
export const KEEP: Decision = Object.freeze({ decision: "keep" });

export type Merge = (values: Value[]) => Data | Decision | Promise<Data | Decision>;

const RACES = ["too_many_siblings", "not_found"];
const UNUSED_KEY = "dynamokv-unused-5f0c9be27a41d683";

export async function update(
  cluster: Cluster,
  key: Key,
  merge: Merge,
  { allowUnread, ...options }: UpdateOptions,
): Promise<Entry> {
  const { fields } = ops.get(key, { sort: options.sort });
  await cluster.network.cancelled.outlast(cluster.keyspace, fields, cluster.options.signal);
  const deadline = performance.now() + cluster.timeoutMs;

  for (let attempt = 0; ; attempt++) {
    let read: Reply;
    try {
      read = await cluster.page(fields);
    } catch (failure) {
      const isAllowed = allowUnread && failure instanceof NotAppliedError;
      if (!isAllowed || !(await mayWriteUnread(cluster))) throw failure;
      read = { status: 404, degraded: true };
    }

    const found = entry(read);
    const keepTtl = options.ttlMs === undefined && found.values.some((value) => value.expiresMs);
    const obstacle = obstacleOf(cluster, read, keepTtl);
    if (obstacle) {
      // The next address may reach more replicas.
      if (performance.now() > deadline) throw obstacle;
    } else {
      const merged = await merge([...found.values]);
      try {
        return await write(cluster, key, found, merged, { ...options, keepTtl });
      } catch (error) {
        if (!isRace(error) || performance.now() > deadline) throw error;
      }
    }

    await sleep(pauseMs(attempt), cluster.options.signal);
  }
}

/** Writes in place of an entry, and returns the new one. */
async function write(
  cluster: Cluster,
  key: Key,
  found: Entry,
  merged: Data | Decision,
  options: ops.PutOptions,
): Promise<Entry> {
  const { context, degraded } = found;
  const deletesNothing = merged === DELETE && !found.values.length;
  if (deletesNothing && degraded) throw unreadable("none of them has a value to delete: try again");
  if (deletesNothing || merged === KEEP) return found;

  const values = merged === DELETE ? [] : [inPlaceOf(found.values, merged as Data)];
  const operation = values[0]
    ? ops.put(key, values[0], { ...options, context })
    : ops.delete(key, { sort: options.sort, context });

  const written = await cluster.perform(operation);
  return new Entry(values, written.context, written.version, degraded);
}

/** Gives a result without a content type that of the old values, if they agree on one. */
function inPlaceOf(old: Value[], merged: Data): Value {
  const value = asValue(merged);
  const [type, ...others] = new Set(old.flatMap(({ contentType }) => contentType || []));
  const hasOwnType = merged instanceof Value && merged.contentType;
  return hasOwnType || !type || others.length ? value : new Value(value.bytes, type);
}

/** Returns why no write may follow a read, if that is so. */
function obstacleOf(cluster: Cluster, read: Reply, keepsTtl: boolean): Error | undefined {
  if (!read.degraded) return undefined;

  let advice;
  if (read.last_writer || cluster.options.resolver === lastWriter) {
    advice = "the last writer wins, so an unseen value could be lost: try again, or use `put`";
  } else if (keepsTtl) {
    advice = "the current TTL is not certain: try again, or pass `ttlMs`";
  } else {
    return undefined;
  }
  return unreadable(advice);
}

function unreadable(advice: string): Error {
  const error = new NotAppliedError(`too few replicas have answered the read, and ${advice}`);
  error.reason = "unreadable";
  return error;
}

/** Returns whether the values that a write has not seen would stay, as siblings. */
async function mayWriteUnread(cluster: Cluster): Promise<boolean> {
  const { resolver, strict, signal } = cluster.options;
  if (strict || resolver === lastWriter) return false;

  // A failed read does not tell the kind of its keyspace. In every release, only one that keeps
  // siblings refuses a delete without a context.
  try {
    const { status } = await cluster.page(ops.delete(UNUSED_KEY, { context: "" }).fields);
    return status === 428;
  } catch {
    signal?.throwIfAborted();
    return false;
  }
}

function isRace(error: unknown): boolean {
  if (error instanceof ConditionError) return true;
  return error instanceof RefusedError && RACES.includes(error.reason ?? "");
}
