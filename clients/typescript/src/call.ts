// One operation over all its attempts: what makes a repeat safe, and what a failure means.

import * as errors from "./errors.js";
import { type Fields, MISDIRECTED, ROUTES, type Reply, failed, written } from "./http.js";
import { WRONG_CLUSTER } from "./http.js";
import type { Operation } from "./ops.js";

/** Refusals that hold for earlier attempts too. */
const FINAL = ["version_differs", "not_a_number", "out_of_bounds", "settled", "keyspace_kind"];
const REMOVALS = ["crdtWrite", "deleteRange", "delete_all"];
export const NOT_SENT = failed(0, "not sent, after an earlier failure", false);

/** A key keeps one receipt for each slot, so reuse lets a busy key answer a repeat. */
const freeSlots: [name: string, next: number][] = [];

/** Not a field of the error, so that a log of it has no value. */
export const unresolved = new WeakMap<Error, Call<unknown>>();

export class Call<T> {
  fields: Fields;
  reply = NOT_SENT;
  began = performance.now();
  /** The id under which it was first sent, which is empty if none was known. */
  clusterId?: string;
  /** Counted before they are sent, since the caller can abort while it waits. */
  openAttempts = 0;
  /** Of a watch: until when a node may keep its answer back, and where it was last sent. */
  waitsUntil = 0;
  address?: string;
  /** Whether it is one of the gets that share a request, which has one short attempt. */
  isShared = false;
  /** Whether it could undo a later write. One that requires the version of a value cannot. */
  isUnorderedWrite: boolean;
  /** The deadline of the latest attempt. */
  sentUntil = 0;
  /** Until then, an attempt with an unknown outcome can still begin. */
  #openUntil = 0;
  readonly #isWrite: boolean;
  #slot?: [string, number];

  constructor(
    readonly keyspace: string,
    readonly operation: Operation<T>,
  ) {
    this.fields = { ...operation.fields };
    const { op, idempotency_key } = this.fields;
    this.#isWrite = ROUTES[op][0] !== "GET" && op !== "crdtRead" && !this.isWatch;
    this.isUnorderedWrite = this.hasDeadline && !this.fields.if_match;
    if (this.#isWrite && this.isRepeatable && op !== "deleteRange" && !idempotency_key) {
      this.#slot = freeSlots.pop() ?? [crypto.getRandomValues(new BigUint64Array(2)).join(""), 1];
      this.fields.idempotency_key = `@slot/${this.#slot.join("/")}`;
    }
  }

  get isWatch(): boolean {
    return this.fields.op === "watch";
  }

  /** Such a write replaces what it reads, so only a deadline stops its late attempts. */
  get isRemoval(): boolean {
    return REMOVALS.includes(this.fields.op);
  }

  get hasDeadline(): boolean {
    return this.#isWrite && this.fields.op !== "settle";
  }

  get waitLeftMs(): number {
    return Math.ceil(Math.max(this.waitsUntil - performance.now(), 0));
  }

  /** Returns the fields of the next attempt. */
  attempt(): Fields {
    if (this.isWatch) return { ...this.fields, wait_ms: this.waitLeftMs };

    const isRepeat = this.#isWrite && this.openAttempts++ > 0 && this.fields.idempotency_key;
    const age_ms = this.isRemoval ? undefined : Math.ceil(performance.now() - this.began);
    return isRepeat ? { ...this.fields, repeated: true, age_ms } : this.fields;
  }

  /** Returns the call that ends this one. */
  settlement(): Call<boolean> {
    const { key, idempotency_key } = this.fields;
    const fields: Fields = { op: "settle", key, idempotency_key };
    const other = new Call(this.keyspace, { fields, result: (reply) => reply.applied === true });
    const { began, clusterId, openAttempts } = this;
    return Object.assign(other, { began, clusterId, openAttempts });
  }

  answered(reply: Reply): void {
    if (this.#isWrite && reply.problem?.outcome === "not_applied") this.openAttempts--;
    else if (this.#isWrite && reply.problem) {
      this.#openUntil = Math.max(this.#openUntil, this.sentUntil);
    }

    const isGuess = this.fields.if_none_match && this.fields.context;
    if (isGuess && reply.problem?.reason === "keyspace_kind") {
      [this.fields.if_none_match, reply] = [undefined, NOT_SENT];
    }
    // What a node has said tells more than that another one was not reached, or is foreign.
    const isTelling = reply.status && reply.problem?.reason !== WRONG_CLUSTER;
    if (isTelling || !(this.reply.status && this.maySucceedLater)) this.reply = reply;
  }

  /** Fails after a change of cluster. The new one knows nothing of earlier attempts. */
  abandon(): void {
    const detail = "the client has changed cluster since the call began: make a new call";
    const reason = this.openAttempts ? "forgotten" : WRONG_CLUSTER;
    this.reply = { status: 503, problem: { detail, outcome: "not_applied", reason } };
  }

  /** Adds to the text of its failure. */
  explain(cause: string): void {
    const problem = this.reply.problem!;
    this.reply = { ...this.reply, problem: { ...problem, detail: `${problem.detail}; ${cause}` } };
  }

  /** When the call may end: before, a late attempt could undo the next write. */
  get heldUntil(): number {
    // A removal that has failed waits too, since its caller retries it by a new call.
    return this.isRemoval || this.reply.last_writer ? this.#openUntil : 0;
  }

  /** A node cannot recognise the repeat of an addition, and would count it again. */
  get isRepeatable(): boolean {
    return this.fields.op !== "crdtAdd";
  }

  get maySucceedLater(): boolean {
    if (this.openAttempts && !this.isRepeatable) return false;

    const { status, problem } = this.reply;
    const isTransient =
      [0, 408, MISDIRECTED, 429].includes(status) || (status >= 500 && status !== 501);
    return isTransient && problem?.reason !== "forgotten";
  }

  /** Throws the error of the call, if it has failed. */
  end(): void {
    const [error, slot] = [this.#error(), this.#slot];
    this.#slot = undefined;
    if (error instanceof errors.UnknownOutcomeError) unresolved.set(error, this);
    else if (slot) freeSlots.push([slot[0], slot[1] + 1]);
    if (error) throw error;
  }

  #error(): errors.DynamoKVError | undefined {
    const { status, problem } = this.reply;
    // An empty context covers no value, so there is nothing to delete.
    if (!problem || status === 428) return undefined;
    const { reason, limit } = problem;
    let detail = problem.detail.replace(/(port requires TLS:).*/, "$1 give the address https://");
    if (reason === "keyspace_kind") detail = `keyspace ${this.keyspace}: ${detail}`;
    const isFinal = status === 412 || FINAL.includes(reason ?? "") || "present_version" in problem;
    let error;
    // That a keyspace cannot settle a write says nothing of that write.
    if (this.openAttempts && (!isFinal || this.fields.op === "settle")) {
      const said = problem.outcome === "unknown" && status;
      error = new errors.UnknownOutcomeError(said ? detail : `the write may be applied; ${detail}`);
    } else if (this.fields.op === "touch" && reason === "not_found") {
      return undefined;
    } else if (status === 412) {
      error = new errors.ConditionError(detail);
      error.version = written(this.reply).version;
    } else {
      error = new (this.maySucceedLater ? errors.NotAppliedError : errors.RefusedError)(detail);
    }
    if (problem.present_number !== undefined) error.presentNumber = BigInt(problem.present_number);
    return Object.assign(error, { reason, limit });
  }
}
