// Writes whose callers have aborted.
//
// Such a write may still arrive, but no node begins it after its deadline. The next write of its
// key waits for that, and so is never undone by it.

import type { Fields } from "./http.js";
import { sleepUntil } from "./waits.js";

/** By keyspace and key, until when an aborted write can begin. */
export class Cancelled {
  readonly #until = new Map<string, number>();

  note(keyspace: string, fields: Fields, until: number): void {
    // The map is swept whenever it has doubled, so that a mass of aborts stays cheap.
    if (Number.isInteger(Math.log2(this.#until.size))) {
      for (const [other, end] of this.#until) {
        if (end < performance.now()) this.#until.delete(other);
      }
    }

    const name = nameOf(keyspace, fields);
    this.#until.set(name, Math.max(until, this.#until.get(name) ?? 0));
  }

  get isEmpty(): boolean {
    return this.#until.size === 0;
  }

  /** Waits until no aborted write of the key can begin. */
  outlast(keyspace: string, fields: Fields, signal?: AbortSignal): Promise<void> {
    return sleepUntil(this.#until.get(nameOf(keyspace, fields)) ?? 0, signal);
  }
}

function nameOf(keyspace: string, { key }: Fields): string {
  return `${keyspace} ${key?.join()}`;
}
