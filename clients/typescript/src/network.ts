// The addresses of a cluster, and one exchange with one of them.

import { ClusterClock } from "./clock.js";
import type { ClientOptions } from "./cluster.js";
import { Health } from "./health.js";
import { type Fields, MISDIRECTED, type Reply, type Request, decode, failed } from "./http.js";
import { abortable, onAbort } from "./waits.js";

/** Each is `HOST:PORT` or a URL. In one string, commas separate them. */
export type Addresses = string | readonly string[];

const PROBE: Request = { method: "GET", target: "/readyz", headers: {} };
const PROBE_TIMEOUT_MS = 2000;
/** Each takes a connection, and `Promise.all` of thousands must not use up the descriptors. */
const CALLS_AT_ONCE = 64;
/** Codes of Node.js and Bun. After any other failure the request may have arrived. */
const NOT_CONNECTED = /^(ECONNREFUSED|ENOTFOUND|EAI_AGAIN|UND_ERR_CONNECT_|ConnectionRefused)/;
const MISTRUSTED = /CERT|UNKNOWN_CA|ALERT_DECRYPT_ERROR|UNABLE_TO_VERIFY|WRONG_VERSION/;

export class Network {
  readonly clock = new ClusterClock();
  readonly health = new Health();
  /** The waiters for locks that have a watch. */
  watchingLeases = 0;
  readonly #addresses: string[];
  readonly #headers: Record<string, string>;
  readonly #fetch?: typeof fetch;
  readonly #waiting = new Set<() => void>();
  #running = 0;
  #turn = Math.floor(Math.random() * 1000);

  constructor(addresses: Addresses, { token, fetch }: ClientOptions) {
    const texts = typeof addresses === "string" ? addresses.split(",") : addresses;
    if (!texts.length) throw new TypeError("addresses: must be a string, or an array with one");
    this.#addresses = texts.map((text) => parse(text.trim(), token ? "https" : "http"));
    this.#headers = token ? { authorization: `Bearer ${token.trim()}` } : {};
    this.#fetch = fetch;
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
    if (!this.health.claimProbe(address)) return;

    void this.exchange(address, "get", PROBE, PROBE_TIMEOUT_MS).then(({ replies }) =>
      this.health.noteProbe(address, [replies].flat()),
    );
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

  async exchange(
    address: string,
    op: Fields["op"],
    { method, target, headers, body }: Request,
    waitMs: number,
    signal?: AbortSignal,
  ): Promise<{ replies: Reply | Reply[]; isMisdirected: boolean }> {
    headers = { ...headers, ...this.#headers };
    for (const [name, text] of Object.entries(headers)) {
      if (/[^ -~]/.test(text)) throw new TypeError(`${name}: must be visible ASCII`);
    }
    const attempt = new AbortController();
    const abort = () => attempt.abort(new Error(`no answer within ${Math.round(waitMs)} ms`));
    const timer = setTimeout(abort, waitMs);
    const forget = onAbort(signal, abort);
    try {
      const response = await (this.#fetch ?? fetch)(address + target, {
        method,
        headers,
        body: body as BodyInit,
        redirect: "manual",
        cache: "no-store",
        signal: attempt.signal,
      });
      const replies = decode(op, response, new Uint8Array(await response.arrayBuffer()));
      return { replies, isMisdirected: !Array.isArray(replies) && replies.status === MISDIRECTED };
    } catch (error) {
      signal?.throwIfAborted();
      const cause = ((error as Error).cause ?? error) as Error & Record<string, string | undefined>;
      const isMistrusted = MISTRUSTED.test(cause.code ?? "") || cause.message === "bad port";
      const isUnsent = cause.syscall === "connect" || NOT_CONNECTED.test(cause.code ?? "");
      const hint = isMistrusted ? "; check scheme, port and NODE_EXTRA_CA_CERTS" : "";
      const detail = `${address}: ${cause.message || cause.code}${hint}`;
      const replies = failed(0, detail, !isUnsent && !isMistrusted);
      return { replies, isMisdirected: isMistrusted };
    } finally {
      clearTimeout(timer);
      forget();
    }
  }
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
