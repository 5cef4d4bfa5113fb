// Sends calls until they end: fail-over, pauses and the deadline.

import { Call, NOT_SENT } from "./call.js";
import { laterMs } from "./clock.js";
import { type Fields, type Reply, type Request, clockMs, encode, failed } from "./http.js";
import { isTooLate } from "./http.js";
import type { Answer, Network } from "./network.js";
import type { Operation } from "./ops.js";
import type { Resolver } from "./values.js";
import { TIMER_MS_MAX, pauseMs, pollSockets, sleep, sleepUntil } from "./waits.js";

/** The options of a client's calls. */
export interface Options {
  /** The keyspace that stores the keys; `default` if unset. */
  keyspace?: string;
  /** Timeout of a request, including all retries; 10 s by default. */
  timeoutMs?: number;
  /** Merges the siblings that a read finds. */
  resolver?: Resolver;
  /** Number of replicas that must answer a read. */
  r?: number;
  /** Number of replicas that must store a write. */
  w?: number;
  /** If true, only replicas count towards `r` and `w`, and fallbacks do not. */
  strict?: boolean;
  /** Aborts calls with the signal's reason. A write that is aborted may still be applied. */
  signal?: AbortSignal;
}

export interface ClientOptions extends Options {
  /** An access token. If it is set, addresses without a scheme use TLS. */
  token?: string;
  /** Sends all requests in place of `node:http`, for example to send a client certificate. */
  fetch?: typeof fetch;
}

export const SMALL_BYTES = 64 << 10;
/** Longest attempt of a shared request, and so the longest delay of a get by another one. */
const SHARED_MS = 500;
/** Of one attempt, while its deadline is refused. */
const SENDS_MAX = 3;
const SURVEY_PAUSE_MS = 100;
/** Longest time until the deadline of an attempt, for which a later write may have to wait. */
const VALID_MS_MAX = 60_000;

export class Cluster {
  readonly keyspace: string;
  readonly timeoutMs: number;

  constructor(
    readonly network: Network,
    readonly options: Options,
    /** Set only by `pinned`. */
    readonly id?: string,
  ) {
    this.keyspace = options.keyspace ?? "default";
    this.timeoutMs = options.timeoutMs ?? 10_000;
    if (!(this.timeoutMs > 0 && this.timeoutMs <= TIMER_MS_MAX)) {
      throw new RangeError(`timeoutMs: ${this.timeoutMs}, but must be 1 to ${TIMER_MS_MAX}`);
    }
  }

  with(options: Options): Cluster {
    return new Cluster(this.network, { ...this.options, ...options }, this.id);
  }

  /** Returns a cluster for the steps of one call, which all fail after a change of cluster. */
  pinned(): Cluster {
    return new Cluster(this.network, this.options, this.id ?? this.network.identity.id);
  }

  get hasLeft(): boolean {
    return this.network.identity.hasLeft(this.id);
  }

  perform<T>(operation: Operation<T>): Promise<T> {
    return this.one(() => new Call(this.keyspace, operation));
  }

  page(fields: Fields): Promise<Reply> {
    return this.perform({ fields, result: (reply) => reply });
  }

  /** Makes the call when its turn has come, so that it is young and few slots are in use. */
  async one<T>(make: () => Call<T>): Promise<T> {
    const [call] = await this.sendInTurn(() => [make()]);
    return this.ended(call!);
  }

  async ended<T>(call: Call<T>): Promise<T> {
    call.end();
    return call.operation.result(await this.whole(call.fields, call.reply));
  }

  /** Adds the further pages of a key whose siblings exceed one response. */
  async whole(fields: Fields, reply: Reply): Promise<Reply> {
    if (!reply.more) return reply;
    const rest = await this.page({ ...fields, after: reply.context });
    const values = [...(reply.values ?? []), ...(rest.values ?? [])];
    return { ...rest, values, degraded: reply.degraded || rest.degraded };
  }

  sendInTurn<T>(make: () => Call<T>[]): Promise<Call<T>[]> {
    const queued = performance.now();
    return this.network.inTurn(async () => {
      const calls = make();
      // The wait counts only while the cluster is silent, so that a long queue can drain.
      const silentMs = performance.now() - Math.max(queued, this.network.health.lastAnswer);
      if (silentMs <= this.timeoutMs) await this.send(calls);
      else for (const call of calls) call.reply = failed(0, "not sent: no node answers", false);
      return calls;
    }, this.options.signal);
  }

  /** Sends calls for different keys, after the aborted writes that could undo them. */
  async send(calls: Call<unknown>[]): Promise<void> {
    const { cancelled } = this.network;
    const writes = calls.filter((call) => call.isUnorderedWrite);
    for (const { keyspace, fields } of cancelled.isEmpty ? [] : writes) {
      await cancelled.outlast(keyspace, fields, this.options.signal);
    }

    try {
      await this.#sendNow(calls);
    } catch (error) {
      for (const write of writes) cancelled.note(write.keyspace, write.fields, write.sentUntil);
      throw error;
    }
  }

  /** Sends calls until each has its last reply, and may report it. */
  async #sendNow(calls: Call<unknown>[]): Promise<void> {
    const { identity } = this.network;
    const deadline = performance.now() + calls[0]!.waitLeftMs + this.timeoutMs;
    for (const call of calls) {
      call.reply = NOT_SENT;
      call.clusterId ??= this.id ?? identity.id;
    }

    if (identity.needsSurvey) await this.#survey(deadline);
    const order = this.network.inOrder(calls[0]!.address);
    for (const address of order.slice(1)) this.network.probe(address);

    await this.#failOver(calls, order, deadline);
    for (const call of calls) {
      // Its error may be passed to another client, whose first cluster differs.
      call.clusterId = identity.ofCall(call.clusterId);
      if (!call.maySucceedLater) continue;

      const obstacle = identity.obstacle();
      if (identity.hasLeft(call.clusterId)) call.abandon();
      else if (obstacle) call.explain(obstacle);
    }

    // A proxy may take less in one body than a node does.
    const tooLarge = calls.filter((call) => call.reply.status === 413);
    if (tooLarge.length > 1) {
      const half = Math.floor(tooLarge.length / 2);
      await this.#sendNow(tooLarge.slice(0, half));
      await this.#sendNow(tooLarge.slice(half));
    }

    await sleepUntil(Math.max(...calls.map((call) => call.heldUntil)), this.options.signal);
  }

  async #survey(deadline: number): Promise<void> {
    const leftMs = () => deadline - this.timeoutMs / 10 - performance.now();
    for (;;) {
      await this.network.survey(Math.min(this.timeoutMs / 3, leftMs()), this.options.signal);
      if (!this.network.identity.refusal() || leftMs() < this.timeoutMs / 10) return;
      await sleep(SURVEY_PAUSE_MS, this.options.signal);
    }
  }

  async #failOver(calls: Call<unknown>[], order: string[], deadline: number): Promise<void> {
    const { identity } = this.network;
    const { isWatch, isShared, clusterId } = calls[0]!;
    const leastMs = this.timeoutMs / 10;
    const misdirected = new Set<string>();
    for (let attempt = 0; !identity.hasLeft(clusterId); attempt++) {
      const refusal = identity.refusal();
      if (refusal) {
        for (const call of calls) call.reply = failed(0, refusal, false);
        return;
      }

      const address = order[attempt % order.length]!;
      // A third, so that a node that hangs leaves time for others; at first less.
      let ms = Math.max(Math.min(this.timeoutMs / 3, deadline - performance.now()), leastMs);
      const isSmall = calls.length === 1 && (calls[0]!.fields.value?.length ?? 0) < SMALL_BYTES;
      if (!attempt && order.length > 1 && isSmall) ms = Math.min(ms, Math.max(leastMs, 1000));
      if (isShared) ms = Math.min(ms, SHARED_MS);

      let answer;
      if (isWatch) {
        answer = await this.#attemptWatch(calls[0]!, address, ms);
      } else if (calls[0]!.isRepeatable) {
        answer = await this.#attempt(calls, address, ms);
      } else {
        await pollSockets();
        // A node that fails for certain leaves time for another one.
        const halfMs = Math.max(deadline - performance.now(), ms) / 2;
        answer = await this.#attempt(calls, address, halfMs);
      }

      calls = calls.filter((call) => call.maySucceedLater);
      if (answer.isMisdirected) misdirected.add(address);
      if (order.every((each) => misdirected.has(each))) {
        for (const call of calls) call.reply = { ...call.reply, status: 401 };
        return;
      }

      if (!calls.length || isShared) return;
      // The caller of a watch decides on a second round: a lock polls instead.
      if (isWatch && attempt + 1 === order.length) return;

      let pause = pauseMs(attempt);
      // Later rounds stay quick, so that a change of cluster comes soon.
      if (answer.isForeign) pause = attempt + 1 < order.length ? 0 : pauseMs(Math.min(attempt, 3));
      if (performance.now() + pause + leastMs > deadline) return;
      await sleep(pause, this.options.signal);
      if (identity.needsSurvey) await this.#survey(deadline);
    }
  }

  /** Asks one address. A write whose deadline it refuses is sent again, by its clock. */
  async #attempt(calls: Call<unknown>[], address: string, ms: number) {
    const ends = performance.now() + ms;
    let toDeadlineMs = (validMs: number) => this.network.identity.clock.deadlineMs(validMs);

    for (let sends = 1; ; sends++) {
      this.options.signal?.throwIfAborted();
      const validMs = Math.min(ms, VALID_MS_MAX);
      const request = this.#request(calls, ms, toDeadlineMs(validMs));
      for (const call of calls) call.sentUntil = performance.now() + validMs;

      // No other attempt can follow an addition, so its answer may take as long again.
      const waitMs = calls[0]!.isRepeatable ? ms : 2 * ms;
      const answer = await this.#ask(calls[0]!, address, request, waitMs);
      const given = answer.replies;
      const replies = given.length === 1 ? calls.map(() => given[0]!) : given;
      calls.forEach((call, at) => call.answered(this.#accepted(replies[at]!)));

      calls = calls.filter((_, at) => isTooLate(replies[at]!));
      ms = ends - performance.now();
      if (!calls.length || ms <= 0 || sends === SENDS_MAX) return answer;
      toDeadlineMs = (validMs) => laterMs(toldMs(answer), validMs);
    }
  }

  /** As `#attempt`, for a watch. The address has `ms` beyond the wait of that. */
  async #attemptWatch(call: Call<unknown>, address: string, ms: number) {
    this.options.signal?.throwIfAborted();
    call.address = address;

    const request = this.#request([call], ms, 0);
    const answer = await this.#ask(call, address, request, call.waitLeftMs + ms);
    call.answered(this.#accepted(answer.replies[0]!));
    return answer;
  }

  /** Carries out an exchange, and learns from it. */
  async #ask(call: Call<unknown>, address: string, request: Request, ms: number): Promise<Answer> {
    const { health, identity } = this.network;
    const { signal } = this.options;
    const id = identity.ofCall(call.clusterId);
    const sent = this.network.exchange(address, id, call.fields.op, request, ms, signal);
    const answer = await sent.catch((error: unknown) => {
      // Only beyond the wait of a watch does a node owe an answer.
      if (signal?.aborted && !call.waitLeftMs) health.suspect(address);
      throw error;
    });

    health.noteRequest(address, answer.replies);
    const told = toldMs(answer);
    if (told && !identity.hasLeft(answer.clusterId)) identity.clock.note(told);
    return answer;
  }

  /** A range has no mode, so a strict client checks the answer instead. */
  #accepted(reply: Reply): Reply {
    if (!(this.options.strict && reply.degraded && reply.items)) return reply;

    const detail = "too few replicas have answered for a strict range: try again later";
    return { status: 503, problem: { detail, outcome: "not_applied", reason: "unreadable" } };
  }

  #request(calls: Call<unknown>[], ms: number, deadlineMs: number) {
    const { r, w, strict } = this.options;
    // The node gives up first, so that its answer arrives.
    const timeout_ms = Math.min(Math.ceil(ms * 0.8), 60_000);
    const fields = calls.map((call) => call.attempt()) as [Fields];
    const options = { r, w, mode: strict ? "strict" : undefined, timeout_ms };
    const request = encode(calls[0]!.keyspace, fields, options);
    if (calls.some((call) => call.hasDeadline)) {
      request.headers["dynamokv-deadline-ms"] = String(deadlineMs);
    }
    return request;
  }
}

/** Returns the clock of the cluster, or 0 if the answer does not tell it. */
function toldMs({ replies }: Answer): number {
  return Math.max(...replies.map(clockMs));
}
