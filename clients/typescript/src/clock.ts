// The clock of the cluster, for the deadlines of writes. The wall clock has no part in it.

/** The local clock may run faster than that of the cluster by this share. */
const DRIFT = 0.001;

/** A lower bound of the cluster's time, so that no attempt outlives the wait for it. */
export class ClusterClock {
  #reading?: { clockMs: number; received: number };

  note(clockMs: number): void {
    this.#reading = { clockMs, received: performance.now() };
  }

  /** Returns 1 without a reading. A node refuses that, and tells its clock. */
  deadlineMs(waitMs: number): number {
    if (!this.#reading) return 1;

    const { clockMs, received } = this.#reading;
    return laterMs(clockMs, performance.now() - received + waitMs);
  }
}

/** Returns the least time that the cluster's clock shows after so many local milliseconds. */
export function laterMs(clockMs: number, ms: number): number {
  return clockMs + Math.floor(ms * (1 - DRIFT));
}
