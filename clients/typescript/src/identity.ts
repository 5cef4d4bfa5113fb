// Which cluster a client talks to.
//
// Answers name their cluster, and a node refuses a request that names another one. A client with
// one address takes the first id. With several it surveys them, and takes the id that most of them
// name. If only a minority answers, it passes over a cluster that has a member at just one address,
// and takes another one until a majority names its own. Otherwise it changes only to a cluster that
// replaces its own, as a restore records, and only when its own has stopped answering.
//
// A call keeps the id under which it began, so no write is applied in two clusters.

import { ClusterClock } from "./clock.js";

/**
 * Least time without an answer of the own cluster before a change. One address may be a load
 * balancer, whose other backend can answer several times in a row.
 */
const CHANGE_MS = 2000;

/** An id; empty if a proxy has dropped it, and undefined after a failure without one. */
export type Named = string | undefined;

/** The id of the cluster, which is empty until it is known, and the clock of that cluster. */
export class Identity {
  id = "";
  clock = new ClusterClock();
  needsSurvey: boolean;
  #firstId = "";
  /** By the last answer of each address. */
  readonly #named: Map<string, Named>;
  readonly #reported = new Set<string>();
  /** The clusters that have a member at only one of the addresses, which has told so itself. */
  readonly #strangers = new Set<string>();
  /** Whether the id is only that of a minority of the addresses. */
  #isDoubtful = false;
  /** Since when a cluster that replaces this one has answered, and this one has not. */
  #replacedSince?: number;

  constructor(addresses: string[]) {
    this.#named = new Map(addresses.map((address) => [address, undefined]));
    this.needsSurvey = this.#named.size > 1;
  }

  /** Returns the id for a call. One that began before any was known gets the first. */
  ofCall(beganUnder?: string): string {
    return beganUnder || this.#firstId;
  }

  /** Returns whether the client has changed cluster since a call began, if that has begun. */
  hasLeft(beganUnder?: string): boolean {
    return beganUnder !== undefined && !["", this.ofCall(beganUnder)].includes(this.id);
  }

  isForeign(address: string): boolean {
    return this.hasLeft(this.#named.get(address) || undefined);
  }

  get hasAnswer(): boolean {
    return this.#votes().size > 0;
  }

  get hasMajority(): boolean {
    return 2 * Math.max(...this.#votes().values()) > this.#named.size;
  }

  /** Chooses the cluster. Without any answer, the next attempt needs another survey. */
  endSurvey(): void {
    const votes = this.#candidates();
    if (this.id || !votes.size) return;

    const ids = [...votes].filter(([id]) => id).sort(([, a], [, b]) => b - a);
    const naming = ids.reduce((sum, [, count]) => sum + count, 0);
    const [chosen, count] = ids[0] ?? ["", 0];

    // Among addresses that name no id, the few that name one may be the foreign ones. After
    // such a survey, the choice waits until most addresses name an id.
    if (2 * count > this.#named.size || (this.needsSurvey && naming >= (votes.get("") ?? 0))) {
      this.id = this.#firstId = chosen;
      this.#isDoubtful = !this.#isOfMajority(chosen);
    }
    this.needsSurvey = false;
  }

  /** Notes at which of the addresses the cluster at `address` has members, if it can tell. */
  noteMembers(address: string, id: string, members: string): void {
    if (members === new URL(address).host) this.#strangers.add(id);
    else this.#strangers.delete(id);
  }

  /** `asked` is the id in the request, or empty. */
  note(address: string, asked: string, named: Named, isProbe: boolean, predecessor: string): void {
    // The request was sent before a change, so its answer is out of date.
    if (this.hasLeft(asked || undefined)) return;

    this.#named.set(address, named);
    if (this.id) this.#follow(address, named, predecessor);
    else if (!this.needsSurvey || (named === "" && !isProbe)) this.endSurvey();
  }

  /** Returns why the client stays with its cluster, if addresses name only other ones. */
  obstacle(): string | undefined {
    const ids = [...this.#named.values()];
    if (!this.id || ids.includes(this.id) || !ids.some(Boolean)) return undefined;

    const rule = "until another one is restored from it, or the client is made anew";
    return `the client stays with the cluster ${this.id} ${rule}: ${this.#answers()}`;
  }

  /** Returns why no call may be sent, if only clusters answer that may be foreign. */
  refusal(): string | undefined {
    if (!this.needsSurvey || !this.hasAnswer || this.#candidates().size) return undefined;
    return (
      "not sent: the cluster that answers has no member at any other of the client's " +
      `addresses, and may be a foreign one; if not, give only its addresses: ${this.#answers()}`
    );
  }

  #answers(): string {
    return [...this.#named].map(([address, named]) => `${address} ${said(named)}`).join(", ");
  }

  #isOfMajority(id: string): boolean {
    return 2 * (this.#votes().get(id) ?? 0) > this.#named.size;
  }

  /** Returns the votes for the clusters that the client may take. */
  #candidates(): Map<string, number> {
    const mayTake = (id: string) => !this.#strangers.has(id) || this.#isOfMajority(id);
    return new Map([...this.#votes()].filter(([id]) => mayTake(id)));
  }

  /** Counts the ids, in the order of the addresses. */
  #votes(): Map<string, number> {
    const votes = new Map<string, number>();
    for (const named of this.#named.values()) {
      if (named !== undefined) votes.set(named, (votes.get(named) ?? 0) + 1);
    }
    return votes;
  }

  /** Reports a foreign address, and changes to a cluster that has replaced the own one. */
  #follow(address: string, named: Named, predecessor: string): void {
    if (this.#isDoubtful && named && this.#isOfMajority(named)) {
      this.#isDoubtful = false;
      if (named !== this.id) this.#change(named);
    }

    if ([...this.#named.values()].some((each) => each === "" || each === this.id)) {
      this.#replacedSince = undefined;
    } else if (named && predecessor === this.id) {
      this.#replacedSince ??= performance.now();
      if (performance.now() >= this.#replacedSince + CHANGE_MS) this.#change(named);
    }

    if (!named || named === this.id) return;

    const report = `${address} belongs to the cluster ${named}, not to ${this.id}`;
    if (!this.#reported.has(report)) {
      this.#reported.add(report);
      console.warn(`dynamokv: ${report}: check the client's addresses`);
    }
  }

  #change(id: string): void {
    const report = `changed from the cluster ${this.id} to ${id}, which the addresses now name`;
    console.warn(`dynamokv: ${report}`);
    this.id = id;
    this.clock = new ClusterClock();
    this.#replacedSince = undefined;
    this.#reported.clear();
  }
}

function said(named: Named): string {
  return named === undefined ? "does not answer" : `names ${named || "no cluster"}`;
}
