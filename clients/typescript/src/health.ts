// Judges addresses by the outcome of requests.

import { type Reply, WRONG_SERVER, isTooLate } from "./http.js";

const PROBE_INTERVAL_MS = 5000;

const GOOD = 0;
/** A caller has stopped waiting for it. */
const SUSPECT = 1;
/** The cause may be the key, so such an address comes before a silent one. */
const FAILING = 2;
const SILENT = 3;

export class Health {
  lastAnswer = 0;
  readonly #ranks = new Map<string, number>();
  readonly #nextProbe = new Map<string, number>();

  /** Returns the last outcome at an address; lower is better. */
  rank(address: string): number {
    return this.#ranks.get(address) ?? GOOD;
  }

  /** Returns whether the caller is to probe an address now. */
  claimProbe(address: string): boolean {
    const now = performance.now();
    if (this.rank(address) === GOOD || now < (this.#nextProbe.get(address) ?? 0)) return false;

    this.#nextProbe.set(address, now + PROBE_INTERVAL_MS);
    return true;
  }

  noteRequest(address: string, replies: Reply[]): void {
    // A missed deadline is the fault of the sender's estimate.
    const outcomes = replies.filter((reply) => !isTooLate(reply)).map(outcome);
    if (outcomes.length) {
      this.#ranks.set(address, Math.max(...outcomes));
      this.#nextProbe.set(address, performance.now() + PROBE_INTERVAL_MS);
    }
    if (outcomes.includes(GOOD)) this.lastAnswer = performance.now();
  }

  /** Lets a probe decide. No wait is too short, since the caller's limit may be any. */
  suspect(address: string): void {
    if (this.rank(address) !== GOOD) return;

    this.#ranks.set(address, SUSPECT);
    this.#nextProbe.delete(address);
  }

  /** The 404 of a node that has no `/readyz` on this port is a good outcome too. */
  noteProbe(address: string, replies: Reply[]): void {
    this.#ranks.set(address, Math.max(...replies.map(({ status }) => outcome({ status }))));
  }
}

export function isGood(reply: Reply): boolean {
  return outcome(reply) === GOOD;
}

function outcome({ status, problem }: Reply): number {
  if (!status) return SILENT;
  return status < 500 && problem?.reason !== WRONG_SERVER ? GOOD : FAILING;
}
