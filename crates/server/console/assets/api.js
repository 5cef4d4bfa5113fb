// Calls the console, or that of another member once it has died.

/** @import { Loaded, Name, Outcome } from "./types.js" */

/** The longest wait for a console while another one can be asked. */
const TIMEOUT_MS = 8000;
/** The longest wait for the only console. Giving up cancels its work, so a slow one would never answer. */
const ALONE_TIMEOUT_MS = 40_000;

/** An answer that tells of a failure. */
export class Refusal extends Error {
  /**
   * @param {number} status
   * @param {string} detail
   */
  constructor(status, detail, reason = "") {
    super(detail);
    this.status = status;
    this.reason = reason;
  }
}

/** The consoles that the policy of this page allows. */
export const SPARES = document.querySelector("meta[name=spares]")?.getAttribute("content")?.match(/\S+/g) ?? [];

/** The consoles to call, the one that has answered last first. */
let hosts = [...new Set([location.host, ...SPARES])];

export function host() {
  return hosts[0] ?? location.host;
}

/** @param {string | null} token It lasts as long as the tab. */
export function setToken(token) {
  if (token) sessionStorage.setItem("token", token);
  else sessionStorage.removeItem("token");
}

export function hasToken() {
  return sessionStorage.getItem("token") !== null;
}

/** Moves the secret of `dynamokv console` out of the address. */
export function takeSecret() {
  const secret = /^#secret=(.*)/.exec(location.hash)?.[1];
  if (secret === undefined) return;
  sessionStorage.setItem("secret", secret);
  history.replaceState(null, "", "#/");
}

/**
 * @param {string} to
 * @param {string} path
 * @param {object} [body] With one, the request is a POST.
 */
function send(to, path, body) {
  const headers = new Headers({ "x-dynamokv-console": sessionStorage.getItem("secret") ?? "page" });
  const token = sessionStorage.getItem("token");
  if (token) headers.set("authorization", `Bearer ${token}`);
  if (body) headers.set("content-type", "application/json");
  return fetch(`${location.protocol}//${to}${path}`, {
    method: body ? "POST" : "GET",
    body: body ? JSON.stringify(body) : null,
    headers,
    credentials: "include",
    signal: AbortSignal.timeout(hosts.length > 1 ? TIMEOUT_MS : ALONE_TIMEOUT_MS),
  });
}

/**
 * @template T
 * @param {string} path
 * @param {object} [body]
 * @param {boolean} isRead Any other request is not repeated, since it may have been applied.
 * @returns {Promise<T>}
 */
export async function call(path, body, isRead = !body) {
  for (const to of isRead ? hosts : [host()]) {
    const response = await send(to, path, body).catch(() => null);
    if (!response) continue;
    hosts = [...new Set([to, ...hosts])];
    if (!response.headers.get("content-type")?.includes("json")) {
      throw new Refusal(response.status, await response.text());
    }
    const answer = /** @type {T & { detail?: string, reason?: string }} */ (await /** @type {Promise<unknown>} */ (response.json()));
    if (!response.ok) throw new Refusal(response.status, answer.detail ?? response.statusText, answer.reason);
    return answer;
  }
  throw new Error(isRead ? "the console does not answer" : "the console has not answered, so the outcome is unknown");
}

/** @type {(keyspace: string, route: string) => string} */
export function keyspacePath(keyspace, route) {
  return `/v1/keyspaces/${encodeURIComponent(keyspace)}/${route}`;
}

/**
 * Runs one operation of a batch, whose fields take any key.
 * @param {Name} name
 * @param {{ op: string, cursor?: string, context?: string, if_match?: string }} operation
 */
export async function operate({ keyspace, key, sort }, operation) {
  const operations = [{ key_base64: key, sort_base64: sort || undefined, ...operation }];
  /** @type {{ results: [Outcome] }} */
  const { results } = await call(keyspacePath(keyspace, "batch"), { operations }, operation.op === "get");
  const [outcome] = results;
  if (outcome.problem) throw new Refusal(outcome.status, outcome.problem.detail, outcome.problem.reason);
  return outcome;
}

/**
 * Keeps an answer or its failure.
 * @template T
 * @param {Loaded<T>} loaded
 * @param {Promise<T>} answer
 */
export async function load(loaded, answer) {
  try {
    loaded.value = await answer;
    loaded.error = undefined;
  } catch (error) {
    loaded.error = error instanceof Error ? error : new Error(String(error));
  }
}
