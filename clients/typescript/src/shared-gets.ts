// Gets that begin in one turn of the event loop share a request.
//
// That request has one short attempt, and only its complete reads count. Every other get is sent
// again alone, so it fails or is degraded only as it would without the others. No get joins a
// request that has left, so each read begins after its call, as a linearizable key needs.

import { Call } from "./call.js";
import { type Cluster, SMALL_BYTES } from "./cluster.js";
import { type Reply, nameOf } from "./http.js";
import type { Operation } from "./ops.js";
import type { Entry } from "./values.js";
import { endOfTurn, unlessAborted } from "./waits.js";

/** A node reads so many keys of a batch at once. */
const KEYS_MAX = 64;
/** How long gets go alone after one that gains nothing by company, and may delay the others. */
const PAUSE_MS = 5000;

/** The gets of one request. */
interface Group {
  /** One for each key, since a node would read a key again only after its last read. */
  calls: Map<string, Call<Entry>>;
  gets: number;
  /** Gives the milliseconds that the request has taken, or 0 if there was none. */
  ended: Promise<number>;
}

export class SharedGets {
  /** The groups that take further gets, by keyspace and options. */
  readonly #open = new Map<string, Group>();
  #pausedUntil = 0;

  async get(cluster: Cluster, operation: Operation<Entry>): Promise<Entry> {
    const read = this.#isPaused ? cluster.perform(operation) : this.#share(cluster, operation);
    const entry = await read;

    // In JSON, a large value costs more than a request of its own.
    if (entry.values.some(({ bytes }) => bytes.length >= SMALL_BYTES)) this.#pause();
    return entry;
  }

  async #share(cluster: Cluster, operation: Operation<Entry>): Promise<Entry> {
    const { signal } = cluster.options;
    signal?.throwIfAborted();

    const group = this.#groupOf(cluster);
    const name = nameOf(operation.fields);
    const call = group.calls.get(name) ?? new Call(cluster.keyspace, operation);
    group.calls.set(name, call);
    group.gets++;

    const spentMs = await unlessAborted(group.ended, signal);
    if (!spentMs) return cluster.perform(operation);
    if (isComplete(call.reply)) return operation.result(call.reply);

    this.#pause();
    const timeoutMs = Math.max(cluster.timeoutMs - spentMs, cluster.timeoutMs / 10);
    return cluster.with({ timeoutMs }).perform(operation);
  }

  #groupOf(cluster: Cluster): Group {
    const { r, w, strict } = cluster.options;
    const options = `${cluster.keyspace} ${cluster.timeoutMs} ${r} ${w} ${strict}`;
    const open = this.#open.get(options);
    if (open && open.calls.size < KEYS_MAX) return open;

    const ended = endOfTurn().then(() => {
      if (this.#open.get(options) === group) this.#open.delete(options);
      return group.gets > 1 ? this.#send(cluster, [...group.calls.values()]) : 0;
    });
    const group: Group = { calls: new Map(), gets: 0, ended };
    this.#open.set(options, group);
    return group;
  }

  #send(cluster: Cluster, calls: Call<Entry>[]): Promise<number> {
    return cluster.network.inTurn(async () => {
      if (this.#isPaused) return 0;

      const began = performance.now();
      for (const call of calls) call.isShared = true;
      // The signal of one caller must not end the gets of the others.
      await cluster.with({ signal: undefined }).send(calls);
      // The clock of a browser is coarse.
      return Math.max(performance.now() - began, 1);
    });
  }

  get #isPaused(): boolean {
    return performance.now() < this.#pausedUntil;
  }

  #pause(): void {
    this.#pausedUntil = performance.now() + PAUSE_MS;
  }
}

function isComplete({ problem, degraded, more }: Reply): boolean {
  // The short attempt may be all that has degraded a read.
  return !(problem || degraded || more);
}
