// Any number of operations, in few requests.

import { Call } from "./call.js";
import type { Cluster } from "./cluster.js";
import { UnknownOutcomeError } from "./errors.js";
import { nameOf } from "./http.js";
import type { Operation } from "./ops.js";

// Below the limits of a node, and short enough to end within one attempt.
export const OPERATIONS_MAX = 256;
/** Also in base64, it is below the 1 MiB that nginx takes by default. */
export const BYTES_MAX = 640 << 10;

/** Returns the result or the error of each operation. */
export async function batch(cluster: Cluster, all: Iterable<Operation<unknown>>) {
  const results = [];
  let isStopped = false;
  for (const part of parts(all)) {
    const make = () => part.map((operation) => new Call(cluster.keyspace, operation));
    const calls: Call<unknown>[] = isStopped ? make() : await cluster.sendInTurn(make);
    for (const call of calls) {
      const result = await cluster.ended(call).catch((error: unknown) => {
        cluster.options.signal?.throwIfAborted();
        return error;
      });
      results.push(result);
      // Each further part would wait as long, or could overtake this write.
      isStopped ||= call.maySucceedLater || result instanceof UnknownOutcomeError;
    }
  }
  return results;
}

/** A part has each key once, so that a repeat cannot change the order of its writes. */
function* parts(all: Iterable<Operation<unknown>>): Generator<Operation<unknown>[]> {
  let [part, size] = [new Map<string, Operation<unknown>>(), 0];
  for (const operation of all) {
    if (!operation.fields) throw new TypeError("operations: `ops` must make each");
    const { value, context } = operation.fields;
    const name = nameOf(operation.fields);
    const more = name.length + (value?.length ?? 0) + String(context).length;
    if (part.size && (part.has(name) || part.size === OPERATIONS_MAX || size + more > BYTES_MAX)) {
      yield [...part.values()];
      [part, size] = [new Map<string, Operation<unknown>>(), 0];
    }
    part.set(name, operation);
    size += more;
  }
  if (part.size) yield [...part.values()];
}
