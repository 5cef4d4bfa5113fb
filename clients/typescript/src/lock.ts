// A lock on a linearizable key, with a lease.

import { Call } from "./call.js";
import type { Cluster } from "./cluster.js";
import { ConditionError, LockLostError, NotAppliedError, UnknownOutcomeError } from "./errors.js";
import * as ops from "./ops.js";
import type { Data, Key, Written } from "./values.js";
import { TIMER_MS_MAX, pauseMs, sleep } from "./waits.js";

export interface Lock {
  /**
   * Greater than that of every earlier holder. A holder can be paused beyond its ttl, so the
   * resource must refuse a number below the greatest that it has seen.
   */
  readonly fencingNumber: bigint;
  /** Whether no rival can have the lock now. */
  readonly held: boolean;
  /** Aborts with `LockLostError` when that ends. */
  readonly signal: AbortSignal;
}

export interface LockOptions {
  /** For how long a holder that has died blocks the others; 30 s by default. */
  ttlMs?: number;
  /** After this time without the lock, the error is `NotAppliedError`. By default it waits on. */
  waitMs?: number;
  /** The value of the key, for its readers. */
  holder?: Data;
}

export class Lease implements Lock {
  fencingNumber = 0n;
  readonly #lost = new AbortController();
  readonly signal = this.#lost.signal;
  readonly #cluster: Cluster;
  readonly #key: Key;
  readonly #holder: Data;
  readonly #ttlMs: number;
  readonly #patienceMs: number;
  #version = 0n;
  #validUntil = 0;
  #expiry?: ReturnType<typeof setTimeout>;
  #unresolved?: Call<Written>;

  constructor(cluster: Cluster, key: Key, { ttlMs = 30_000, holder = "" }: LockOptions) {
    // A shorter lease would be over before its write is answered.
    if (!(ttlMs >= 100 && ttlMs <= TIMER_MS_MAX)) {
      throw new RangeError(`ttlMs: ${ttlMs}, but that of a lock must be 100 to ${TIMER_MS_MAX}`);
    }
    // A renewal must find time to leave a node that hangs.
    const timeoutMs = Math.min(cluster.timeoutMs, Math.max(ttlMs, 1000));
    this.#cluster = cluster.with({ timeoutMs, signal: undefined });
    [this.#key, this.#holder, this.#ttlMs] = [key, holder, ttlMs];
    this.#patienceMs = cluster.timeoutMs * 0.8;
  }

  get held(): boolean {
    return performance.now() < this.#validUntil;
  }

  async hold<T>(work: (lock: Lock) => T, waitMs: number, signal?: AbortSignal): Promise<T> {
    const ended = new AbortController();
    let renewals;
    try {
      signal?.throwIfAborted();
      await this.#take(waitMs, signal);
      signal?.throwIfAborted();
      renewals = this.#renew(ended.signal).catch(() => undefined);
      const result = await work(this);
      if (!this.held) this.#lose();
      this.signal.throwIfAborted();
      return result;
    } finally {
      ended.abort();
      await renewals;
      clearTimeout(this.#expiry);
      // If the cluster cannot be reached, the ttl frees the lock.
      await this.#release().catch(() => undefined);
    }
  }

  /** Waits for rivals until `waitMs` has passed, and for the cluster as long as any call. */
  async #take(waitMs: number, signal?: AbortSignal): Promise<void> {
    let rivalSeen = performance.now();
    const deadline = rivalSeen + waitMs;
    for (let isFree = true; ; await sleep(pauseMs(2), signal)) {
      let cause = "a write takes longer than its ttl";
      try {
        // Waiters poll by reads, which store nothing.
        isFree ||= !(await this.#cluster.perform(ops.get(this.#key))).values.length;
        const validUntil = isFree ? await this.#write() : 0;
        this.fencingNumber = this.#version;
        if (validUntil > performance.now()) return this.#extend(validUntil);
        isFree = this.#version > 0n;
        if (!isFree) [cause, rivalSeen] = ["another client holds it", performance.now()];
      } catch (error) {
        const mayPass = error instanceof NotAppliedError || error instanceof UnknownOutcomeError;
        if (!mayPass) throw error;
        cause = error.message;
      }
      if (performance.now() >= Math.min(deadline, rivalSeen + this.#patienceMs)) {
        throw new NotAppliedError(`the lock was not taken: ${cause}`);
      }
    }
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
  async #write(): Promise<number> {
    let call = this.#unresolved;
    // If an older write was applied, its lease is of no use, and ends by itself.
    if (!call || performance.now() > call.began + this.#ttlMs) {
      const options = { ttlMs: this.#ttlMs, ifVersion: this.#version };
      call = new Call(this.#cluster.keyspace, ops.put(this.#key, this.#holder, options));
    }
    const calls = [call];
    this.#unresolved = undefined;
    try {
      // A renewal must not wait behind the holder's own work.
      await (this.held ? this.#cluster.send(calls) : this.#cluster.sendInTurn(() => calls));
      this.#version = (await this.#cluster.ended(call)).version;
    } catch (error) {
      if (error instanceof UnknownOutcomeError) this.#unresolved = call;
      if (!(error instanceof ConditionError)) throw error;
      this.#version = 0n;
    }
    // A hundredth is left for clocks that run at different rates.
    return this.#version ? call.began + this.#ttlMs * 0.99 : 0;
  }

  async #release(): Promise<void> {
    this.#validUntil = 0;
    if (this.#unresolved) await this.#write();
    const ifVersion = this.#version;
    if (ifVersion) await this.#cluster.perform(ops.delete(this.#key, { ifVersion }));
  }
}
