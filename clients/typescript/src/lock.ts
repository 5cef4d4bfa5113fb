// A lock on a linearizable key, with a lease.
//
// A conditional write takes the key. A waiter watches it until it has no value, and writes again.
// The node tells its waiters in turn. The watch only says when to try, so reads take its place
// wherever it fails.

import { Call } from "./call.js";
import type { Cluster } from "./cluster.js";
import { ConditionError, DynamoKVError, RefusedError, UnknownOutcomeError } from "./errors.js";
import { LockHeldError, LockLostError, LockUnavailableError } from "./errors.js";
import { WRONG_SERVER } from "./http.js";
import * as ops from "./ops.js";
import type { Data, Key, Written } from "./values.js";
import { TIMER_MS_MAX, awaitWithGrace, pauseMs, sleep } from "./waits.js";
import { Watcher } from "./watch.js";

/** Of one client. Each takes a connection, and waiters must leave descriptors to the holder. */
const WATCHING_MAX = 128;
/** How long a waiter polls after a watch has failed. */
const POLLING_MS = 1000;
/**
 * How long an aborted holder waits for its release. A process that is shutting down may exit next,
 * and its successor would have to wait for the TTL.
 */
const GRACE_MS = 250;
const NOT_TAKEN = "the lock was not taken";

export interface Lock {
  /**
   * The fencing token, which grows with each new holder. A holder can be paused beyond its TTL, so
   * the protected resource must refuse tokens below the highest it has seen.
   */
  readonly fencingNumber: bigint;
  /** Whether the lease is still valid, so that no other client can hold the lock. */
  readonly held: boolean;
  /** Aborts with `LockLostError` when the lease is lost. */
  readonly signal: AbortSignal;
}

export interface LockOptions {
  /** For how long a holder that has died blocks the others; 30 s by default. */
  ttlMs?: number;
  /**
   * After this time without the lock, the error is `LockHeldError` or `LockUnavailableError`. By
   * default it waits for ever, also in an outage.
   */
  waitMs?: number;
  /** Stored as the value of the key, so that others can see who holds the lock. */
  holder?: Data;
  /** Called when the wait meets an outage, and goes on. By default it warns on the console. */
  onUnavailable?: (error: LockUnavailableError) => void;
}

export class Lease implements Lock {
  fencingNumber = 0n;
  readonly #lost = new AbortController();
  readonly signal = this.#lost.signal;
  readonly #key: Key;
  readonly #holder: Data;
  readonly #onUnavailable: (error: LockUnavailableError) => void;
  readonly #ttlMs: number;
  readonly #timeoutMs: number;
  readonly #leastTimeoutMs: number;
  #cluster: Cluster;
  #pollsUntil = 0;
  #version = 0n;
  #validUntil = 0;
  #expiry?: ReturnType<typeof setTimeout>;
  #unresolved?: Call<Written>;

  constructor(cluster: Cluster, key: Key, options: LockOptions) {
    const { ttlMs = 30_000, holder = "", onUnavailable = warn } = options;
    // A shorter lease would be over before its write is answered.
    if (!(ttlMs >= 100 && ttlMs <= TIMER_MS_MAX)) {
      throw new RangeError(`ttlMs: ${ttlMs}, but a lock's TTL must be 100 to ${TIMER_MS_MAX}`);
    }
    // A renewal must find time to leave a node that hangs.
    this.#timeoutMs = Math.min(cluster.timeoutMs, Math.max(ttlMs, 1000));
    this.#leastTimeoutMs = cluster.timeoutMs / 3;
    this.#cluster = cluster.with({ signal: undefined }).pinned();
    [this.#key, this.#holder, this.#ttlMs] = [key, holder, ttlMs];
    this.#onUnavailable = onUnavailable;
  }

  get held(): boolean {
    return performance.now() < this.#validUntil && !this.#cluster.hasLeft;
  }

  async hold<T>(work: (lock: Lock) => T, waitMs: number, signal?: AbortSignal): Promise<T> {
    if (Number.isNaN(waitMs)) throw new RangeError("waitMs: NaN, but must be milliseconds");

    const ended = new AbortController();
    let renewals;
    try {
      await this.#take(performance.now() + waitMs, signal);
      this.#endRequestsBy(Infinity);
      signal?.throwIfAborted();
      renewals = this.#renew(ended.signal).catch(() => undefined);
      const result = await work(this);
      if (!this.held) this.#lose();
      this.signal.throwIfAborted();
      return result;
    } finally {
      ended.abort();
      // If the cluster cannot be reached, the ttl frees the lock.
      const released = this.#release(renewals).catch(() => undefined);
      await awaitWithGrace(released, signal, renewals ? GRACE_MS : 0);
    }
  }

  /** Waits for rivals and for the cluster, until the deadline. */
  async #take(deadline: number, signal?: AbortSignal): Promise<void> {
    let isFree = true;
    let hasWarned = false;

    for (;;) {
      signal?.throwIfAborted();
      this.#endRequestsBy(deadline);
      let failure;
      try {
        isFree ||= await this.#becomesFree(deadline, signal);
        if (isFree && (await this.#claim(signal))) return;

        isFree = this.#version > 0n;
        failure = isFree
          ? new LockUnavailableError(`${NOT_TAKEN}: a write takes longer than its TTL`)
          : new LockHeldError(`${NOT_TAKEN}: another client holds it`);
      } catch (cause) {
        // The reason of a signal may be an error of this package too.
        signal?.throwIfAborted();
        if (!(cause instanceof DynamoKVError)) throw cause;
        const { message, reason } = cause;
        // A load balancer without nodes may answer as a wrong address does.
        const isOutage = this.#cluster.network.health.lastAnswer > 0 && reason === WRONG_SERVER;
        if (cause instanceof RefusedError && !isOutage) throw cause;
        failure = Object.assign(new LockUnavailableError(`${NOT_TAKEN}: ${message}`), { reason });
        if (this.#cluster.hasLeft) throw failure;
      }

      if (performance.now() >= deadline) throw failure;

      const isUnavailable = failure instanceof LockUnavailableError;
      if (isUnavailable && !hasWarned) this.#onUnavailable(failure);
      hasWarned = isUnavailable;
      if (isUnavailable) await sleep(pauseMs(4), signal);
    }
  }

  /** Shortens the timeout, but leaves a request time to succeed. */
  #endRequestsBy(deadline: number): void {
    const timeoutMs = Math.max(deadline - performance.now(), this.#leastTimeoutMs);
    this.#cluster = this.#cluster.with({ timeoutMs: Math.min(this.#timeoutMs, timeoutMs) });
  }

  async #claim(signal?: AbortSignal): Promise<boolean> {
    let validUntil = await this.#write(signal);
    // A write that has waited for the end of an outage leaves little of its lease.
    if (this.#version && validUntil - performance.now() < this.#ttlMs / 2) {
      validUntil = await this.#write(signal);
    }
    if (validUntil <= performance.now() || this.#cluster.hasLeft) return false;

    this.fencingNumber = this.#version;
    this.#extend(validUntil);
    return true;
  }

  /** Watches the key until the deadline, or else reads it once after a pause. */
  async #becomesFree(deadline: number, signal?: AbortSignal): Promise<boolean> {
    const { network } = this.#cluster;
    if (performance.now() >= this.#pollsUntil && network.watchingLeases < WATCHING_MAX) {
      network.watchingLeases++;
      try {
        return await this.#watch(deadline, signal);
      } catch (error) {
        if (!(error instanceof DynamoKVError)) throw error;
        this.#pollsUntil = performance.now() + POLLING_MS;
        this.#endRequestsBy(deadline);
      } finally {
        network.watchingLeases--;
      }
    }

    // Whatever keeps a waiter from watching is a sign of load.
    await sleep(pauseMs(5), signal);
    const { values } = await this.#cluster.with({ signal }).perform(ops.get(this.#key));
    return !values.length;
  }

  async #watch(deadline: number, signal?: AbortSignal): Promise<boolean> {
    // An earlier watch has seen the key free, and could miss a short tenure since then.
    const { fields, result } = ops.get(this.#key);
    const cluster = this.#cluster.with({ signal });
    const watcher = new Watcher(cluster, { ...fields, in_turn: true }, result);
    do {
      const entry = await watcher.ask(deadline);
      if (entry && !entry.values.length) return true;
    } while (performance.now() < deadline);
    return false;
  }

  async #renew(ended: AbortSignal): Promise<void> {
    while (this.held) {
      const dueInMs = this.#validUntil - (this.#ttlMs * 2) / 3 - performance.now();
      await sleep(Math.max(dueInMs, Math.min(this.#ttlMs / 20, 500)), ended);
      const validUntil = await this.#write().catch(() => this.#validUntil);
      // A lock that was lost stays so.
      this.#extend(this.held && !this.signal.aborted ? validUntil : 0);
    }
  }

  #extend(validUntil: number): void {
    clearTimeout(this.#expiry);
    this.#validUntil = validUntil;
    this.#expiry = setTimeout(() => this.#lose(), Math.max(validUntil - performance.now(), 0));
  }

  #lose(): void {
    this.#validUntil = 0;
    this.#lost.abort(new LockLostError("the lease of the lock ended while it was in use"));
  }

  /** Takes or renews the lease, and returns its end; 0 if a rival has the key. */
  async #write(signal?: AbortSignal): Promise<number> {
    let call = this.#unresolved;
    // If an older write was applied, its lease is of no use, and ends by itself.
    if (!call || performance.now() > call.began + this.#ttlMs) {
      const options = { ttlMs: this.#ttlMs, ifVersion: this.#version };
      call = new Call(this.#cluster.keyspace, ops.put(this.#key, this.#holder, options));
      // The lease settles it after an abort, so the next one need not wait.
      call.isUnorderedWrite = false;
    }
    const calls = [call];
    const cluster = this.#cluster.with({ signal });
    this.#unresolved = undefined;
    try {
      // A renewal must not wait behind the holder's own work.
      await (this.held ? cluster.send(calls) : cluster.sendInTurn(() => calls));
      this.#version = (await cluster.ended(call)).version;
    } catch (error) {
      const isCutShort = signal?.aborted && call.openAttempts > 0;
      if (error instanceof UnknownOutcomeError || isCutShort) this.#unresolved = call;
      if (!(error instanceof ConditionError)) throw error;
      this.#version = 0n;
    }
    // A hundredth is left for clocks that run at different rates.
    return this.#version ? call.began + this.#ttlMs * 0.99 : 0;
  }

  async #release(renewals?: Promise<void>): Promise<void> {
    await renewals;
    clearTimeout(this.#expiry);
    this.#validUntil = 0;
    if (await this.#mayHaveWritten()) await this.#write();
    const ifVersion = this.#version;
    if (ifVersion) await this.#cluster.perform(ops.delete(this.#key, { ifVersion }));
  }

  /** Returns whether a release must repeat the last write, to learn its version. */
  async #mayHaveWritten(): Promise<boolean> {
    const call = this.#unresolved;
    if (!call) return false;
    if (this.#version) return true;

    // A repeat could take the lock for a waiter that has given up.
    if (performance.now() > call.began + this.#ttlMs) return false;
    return this.#cluster.one(() => call.settlement());
  }
}

function warn({ message }: Error): void {
  console.warn(`dynamokv: ${message}; still waiting`);
}
