// The addresses of a cluster, and one exchange with one of them.

import { NOT_SENT } from "./call.js";
import { Cancelled } from "./cancelled.js";
import type { ClientOptions } from "./cluster.js";
import { Health, isGood } from "./health.js";
import { type Fields, type Reply, type Request, type Response, decode, failed } from "./http.js";
import { CLUSTER_HEADER, MEMBERS_HEADER, MISDIRECTED, PREDECESSOR_HEADER } from "./http.js";
import { Identity } from "./identity.js";
import { SharedGets } from "./shared-gets.js";
import { type Transport, transportTo } from "./transport.js";
import { abortable, onAbort } from "./waits.js";

/** Each is `HOST:PORT` or a URL. In one string, commas separate them. */
export type Addresses = string | readonly string[];

/** What an exchange has shown. */
export interface Answer {
  /** The reply to each operation, or one that holds for all. */
  replies: Reply[];
  /** The id in the response, if that has one. */
  clusterId?: string;
  /** The cluster that the one of the response replaces, if a refusal names that. */
  predecessor?: string;
  /** Of the addresses that a probe has listed, those at which that cluster has members. */
  members?: string;
  /** The reason of a refusal does not tell this, since a gateway passes that of a node on. */
  isForeign?: boolean;
  /** Whether the address cannot serve the request, however often it is asked. */
  isMisdirected: boolean;
}

const PROBE: Request = { method: "GET", target: "/readyz", headers: {} };
const PROBE_TIMEOUT_MS = 2000;
/** How long a survey waits for the other addresses, after its first answer. */
const SURVEY_MS = 1000;
/** Each takes a connection, and `Promise.all` of thousands must not use up the descriptors. */
const CALLS_AT_ONCE = 64;
/** Codes of Node.js and Bun. After any other failure the request may have arrived. */
const NOT_CONNECTED = /^(ECONNREFUSED|ENOTFOUND|EAI_AGAIN|UND_ERR_CONNECT_|ConnectionRefused)/;
const MISTRUSTED = /CERT|UNKNOWN_CA|ALERT_DECRYPT_ERROR|UNABLE_TO_VERIFY|WRONG_VERSION/i;

export class Network {
  readonly identity: Identity;
  readonly health = new Health();
  readonly cancelled = new Cancelled();
  readonly gets = new SharedGets();
  /** The waiters for locks that have a watch. */
  watchingLeases = 0;
  readonly #addresses: string[];
  readonly #headers: Record<string, string>;
  readonly #transports: Map<string, Transport>;
  readonly #waiting = new Set<() => void>();
  #survey?: Promise<void>;
  #running = 0;
  #turn = Math.floor(Math.random() * 1000);

  constructor(addresses: Addresses, { token, fetch }: ClientOptions) {
    const texts = typeof addresses === "string" ? addresses.split(",") : addresses;
    if (!texts.length) throw new TypeError("addresses: must be a string, or an array with one");
    this.#addresses = texts.map((text) => parse(text.trim(), token ? "https" : "http"));
    this.#headers = token ? { authorization: `Bearer ${token.trim()}` } : {};
    this.#transports = new Map(this.#addresses.map((each) => [each, transportTo(each, fetch)]));
    this.identity = new Identity(this.#addresses);
  }

  /** Takes turns among the addresses. One that has failed comes last, until it succeeds again. */
  inOrder(preferred?: string): string[] {
    const turn = preferred
      ? this.#addresses.indexOf(preferred)
      : this.#turn++ % this.#addresses.length;
    const order = [...this.#addresses.slice(turn), ...this.#addresses.slice(0, turn)];
    return order.sort((a, b) => this.health.rank(a) - this.health.rank(b));
  }

  after(address: string): string {
    return this.#addresses[(this.#addresses.indexOf(address) + 1) % this.#addresses.length]!;
  }

  /** Asks an address that has failed whether it is ready, if that is due. No call waits for it. */
  probe(address: string): void {
    if (this.health.claimProbe(address)) void this.#probe(address);
  }

  async #probe(address: string): Promise<void> {
    const sent = this.exchange(address, this.identity.id, "get", PROBE, PROBE_TIMEOUT_MS);
    // A token that cannot be sent fails the call itself.
    const answer = await sent.catch(() => undefined);
    if (answer) this.health.noteProbe(address, answer.replies);
  }

  /** Asks all addresses for their cluster, and waits at most `waitMs`. Calls share one survey. */
  async survey(waitMs: number, signal?: AbortSignal): Promise<void> {
    await abortable(signal, (resume) => {
      this.#survey ??= this.#probeAll().finally(() => (this.#survey = undefined));
      const timer = setTimeout(resume, Math.max(waitMs, 0));
      const cancel = () => clearTimeout(timer);
      void this.#survey.then(cancel).then(resume);
      return cancel;
    });
    this.identity.endSurvey();
  }

  async #probeAll(): Promise<void> {
    let timer: ReturnType<typeof setTimeout> | undefined;
    await new Promise((end) => {
      const probes = this.#addresses.map(async (address) => {
        // It counts as silent until it answers, so that no call waits for it twice.
        this.health.noteRequest(address, [NOT_SENT]);
        await this.#probe(address);
        if (this.identity.hasMajority) end(undefined);
        else if (this.identity.hasAnswer) timer ??= setTimeout(end, SURVEY_MS);
      });
      void Promise.all(probes).then(end);
    });
    clearTimeout(timer);
    // Its callers may all have aborted, and so may those of the next one.
    this.identity.endSurvey();
  }

  async inTurn<T>(work: () => Promise<T>, signal?: AbortSignal): Promise<T> {
    if (this.#running < CALLS_AT_ONCE) this.#running++;
    else {
      await abortable(signal, (resume) => {
        this.#waiting.add(resume);
        return () => this.#waiting.delete(resume);
      });
    }
    try {
      return await work();
    } finally {
      const [next] = this.#waiting;
      if (next && this.#waiting.delete(next)) next();
      else this.#running--;
    }
  }

  /** Sends a request for the cluster `id`, or any if that is empty. Notes which one answers. */
  async exchange(
    address: string,
    id: string,
    op: Fields["op"],
    request: Request,
    waitMs: number,
    signal?: AbortSignal,
  ): Promise<Answer> {
    const headers = { ...request.headers, ...this.#headers };
    if (id) headers[CLUSTER_HEADER] = id;
    // Behind a load balancer, only a new connection may lead to another backend.
    if (this.identity.isForeign(address)) headers.connection = "close";

    const isProbe = request === PROBE;
    if (isProbe && this.identity.needsSurvey) {
      headers[MEMBERS_HEADER] = this.#addresses.map((each) => new URL(each).host).join();
    }

    const answer = await this.#send(address, op, { ...request, headers }, waitMs, signal);
    const { clusterId, predecessor, members, replies } = answer;
    if (clusterId && members) this.identity.noteMembers(address, clusterId, members);

    const first = replies[0]!;
    // No answer to a probe is that of a read, so only its status counts.
    const isServed = isGood(isProbe ? { status: first.status } : first);
    const named = clusterId ?? (isServed ? "" : undefined);
    this.identity.note(address, id, named, isProbe, predecessor ?? "");
    answer.isForeign = Boolean(id && clusterId) && clusterId !== id;
    return answer;
  }

  async #send(
    address: string,
    op: Fields["op"],
    request: Request,
    waitMs: number,
    signal?: AbortSignal,
  ): Promise<Answer> {
    const { headers } = request;
    for (const name in headers) {
      if (/[^ -~]/.test(headers[name]!)) throw new TypeError(`${name}: must be visible ASCII`);
    }

    const sent = this.#transports.get(address)!(request);
    const abort = () => sent.abort(new Error(`no answer within ${Math.round(waitMs)} ms`));
    const timer = setTimeout(abort, waitMs);
    const forget = onAbort(signal, abort);
    // A caller's `fetch` may have aborted the signal already.
    if (signal?.aborted) abort();
    try {
      return answerOf(op, await sent.response);
    } catch (error) {
      signal?.throwIfAborted();
      return failureAt(address, error as Error);
    } finally {
      clearTimeout(timer);
      forget();
    }
  }
}

function answerOf(op: Fields["op"], response: Response): Answer {
  const { headers } = response;
  const replies = decode(op, response);
  return {
    replies: Array.isArray(replies) ? replies : [replies],
    clusterId: headers[CLUSTER_HEADER]?.match(/^[0-9a-f]{16}$/)?.[0],
    predecessor: headers[PREDECESSOR_HEADER],
    members: headers[MEMBERS_HEADER],
    isForeign: false,
    isMisdirected: !Array.isArray(replies) && replies.status === MISDIRECTED,
  };
}

function failureAt(address: string, error: Error): Answer {
  const { code = "", message, syscall } = (error.cause ?? error) as Record<string, string>;
  // If a write meets a failed handshake, only the message has the reason.
  const reason = code === "EPROTO" ? message!.replaceAll(" ", "_") : code;
  const isMistrusted = MISTRUSTED.test(reason) || message === "bad port";
  const isUnsent = syscall === "connect" || NOT_CONNECTED.test(code);

  const hint = isMistrusted ? "; check scheme, port and NODE_EXTRA_CA_CERTS" : "";
  const detail = `${address}: ${message?.trim() || code}${hint}`;
  return { replies: [failed(0, detail, !isUnsent && !isMistrusted)], isMisdirected: isMistrusted };
}

function parse(text: string, scheme: string): string {
  const port = /:\d+$/.test(text) ? "" : ":8080";
  const full = text.includes("://") ? text : `${scheme}://${text}${port}`;
  const url = URL.canParse(full) ? new URL(full) : undefined;
  if (url && /^https?:$/.test(url.protocol) && !url.username && !url.search) {
    return url.origin + url.pathname.replace(/\/$/, "");
  }
  throw new TypeError(`address: "${text}", but must be HOST:PORT or a URL of http(s)`);
}
