// Follows a state by reads that wait.
//
// Each request carries the token of the last answer, which any node accepts. The token advances
// only with a state that is complete, so a request that fails loses no change. After a change of
// cluster, the watch goes on with the present state of the new one.

import { Call } from "./call.js";
import type { Cluster } from "./cluster.js";
import { DynamoKVError, NotAppliedError } from "./errors.js";
import { type Query, type Reply, WRONG_SERVER } from "./http.js";
import { onAbort, pauseMs, sleep } from "./waits.js";

const WAIT_MS_MIN = 1000;
/** Proxies commonly give up after 30 s or 60 s. */
const WAIT_MS_MAX = 25_000;
/** Then the watch moves on, since a node on the small side of a partition sees no change either. */
const QUIET_WAITS_MAX = 3;
const FULL_PAUSE_MS = 1000;
const BEHIND = "behind";

/** Makes a state of a reply, with further reads if that is incomplete. */
type Reader<T> = (reply: Reply, cluster: Cluster) => T | Promise<T>;

/** The requests of one watch. */
export class Watcher<T> {
  token?: string;
  /** Whether the node of the last answer lacks a write that the token has seen. */
  isBehind = false;
  #tokenClusterId?: string;
  #address?: string;
  #quietWaits = 0;

  constructor(
    readonly cluster: Cluster,
    readonly subject: Query,
    readonly read: Reader<T>,
  ) {}

  /** Waits once, at the first address that answers. Returns `undefined` if nothing has changed. */
  async ask(deadline: number): Promise<T | undefined> {
    const cluster = this.cluster.pinned();
    const token = cluster.network.identity.hasLeft(this.#tokenClusterId) ? undefined : this.token;
    const fields = { ...this.subject, op: "watch" as const, token };
    const call = new Call(cluster.keyspace, { fields, result: (reply) => reply });
    if (token) {
      // Only the end of a wait shows that a node hangs.
      const waitMs = Math.min(Math.max(cluster.timeoutMs, WAIT_MS_MIN), WAIT_MS_MAX);
      call.waitsUntil = Math.min(deadline, performance.now() + waitMs);
    }

    // The node of the last answer still has its subscription.
    call.address = this.#address;
    this.#address = undefined;
    // A watch takes no turn, or other calls would wait behind it.
    await cluster.send([call]);
    call.end();

    this.#address = call.address;
    if (!call.reply.changed) this.#quietWaits++;
    this.isBehind = call.reply.behind === true;
    if (this.#quietWaits === QUIET_WAITS_MAX || this.isBehind) {
      this.#address = cluster.network.after(call.address!);
      this.#quietWaits = 0;
    }

    const state = call.reply.changed ? await this.read(call.reply, cluster) : undefined;
    this.token = call.reply.token;
    this.#tokenClusterId = call.clusterId;
    return state;
  }
}

/**
 * The present state, and then the state after each change. Quick changes may arrive as one.
 *
 * Fetching the first state can fail like any read. After that, the watch retries in an outage.
 */
export class Watch<T> implements AsyncIterableIterator<T> {
  readonly #closed = new AbortController();
  readonly #signal?: AbortSignal;
  readonly #watcher: Watcher<T>;
  #error?: DynamoKVError;
  #lastStep: Promise<unknown> = Promise.resolve();

  constructor(cluster: Cluster, subject: Query, read: Reader<T>) {
    this.#signal = cluster.options.signal;
    this.#watcher = new Watcher(cluster.with({ signal: this.#closed.signal }), subject, read);
  }

  /** Why the watch cannot see changes now: an outage, or nodes that are behind it. */
  get error(): DynamoKVError | undefined {
    return this.#error;
  }

  /** Ends the iteration at once, also while it waits. */
  close(): void {
    this.#closed.abort();
  }

  /** Waits for the next state. */
  next(): Promise<IteratorResult<T, undefined>> {
    const step = this.#lastStep.then(() => this.#step());
    this.#lastStep = step.catch(() => undefined);
    return step;
  }

  /** Closes the watch. Leaving a `for await` loop calls this. */
  return(): Promise<IteratorResult<T, undefined>> {
    this.close();
    return Promise.resolve({ done: true, value: undefined });
  }

  [Symbol.asyncIterator](): this {
    return this;
  }

  async #step(): Promise<IteratorResult<T, undefined>> {
    this.#signal?.throwIfAborted();
    const forget = onAbort(this.#signal, () => this.close());
    try {
      return { done: false, value: await this.#nextState() };
    } catch (error) {
      this.#signal?.throwIfAborted();
      if (!this.#closed.signal.aborted) throw error;
      return { done: true, value: undefined };
    } finally {
      forget();
    }
  }

  async #nextState(): Promise<T> {
    const firstDue = performance.now() + this.#watcher.cluster.timeoutMs;
    let failures = 0;

    for (;;) {
      try {
        // An answer that does not wait shows at once that an outage is over.
        const isOutage = this.#error && this.#error.reason !== BEHIND;
        const state = await this.#watcher.ask(isOutage ? 0 : Infinity);
        this.#error = this.#watcher.isBehind ? behind() : undefined;
        if (state !== undefined) return state;
      } catch (error) {
        if (!(error instanceof DynamoKVError)) throw error;
        this.#error = error;
        if (!this.#mayGoOn(error, firstDue)) throw error;

        const isFull = error.reason === "too_many_watches";
        await sleep(pauseMs(failures++) + (isFull ? FULL_PAUSE_MS : 0), this.#closed.signal);
      }
    }
  }

  #mayGoOn(error: DynamoKVError, firstDue: number): boolean {
    const { reason } = error;
    const isTransient = error instanceof NotAppliedError;
    if (!this.#watcher.token) return isTransient && performance.now() < firstDue;

    // A load balancer may be without nodes.
    return isTransient || reason === WRONG_SERVER;
  }
}

function behind(): DynamoKVError {
  const message =
    "the nodes that answer lack a write that this watch has seen, so it shows no change until " +
    "they have it; a new watch follows what they have";
  return Object.assign(new NotAppliedError(message), { reason: BEHIND });
}
