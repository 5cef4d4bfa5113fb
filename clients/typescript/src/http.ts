// The HTTP interface of DynamoKV: fields become a request, and a response becomes replies.

import { type DataType, Entry, Value, type Written, encoder } from "./values.js";

export const ROUTES = {
  get: ["GET", "keys/"],
  put: ["PUT", "keys/"],
  touch: ["PATCH", "keys/"],
  delete: ["DELETE", "keys/"],
  delete_all: ["DELETE", "keys/"],
  increment: ["POST", "keys/"],
  settle: ["POST", "keys/"],
  keys: ["GET", "keys"],
  partitionKeys: ["GET", "items"],
  range: ["GET", "items/"],
  deleteRange: ["DELETE", "items/"],
  crdtRead: ["POST", "crdts"],
  crdtWrite: ["POST", "crdts"],
  crdtAdd: ["POST", "crdts"],
  watch: ["POST", "watch"],
  createKeyspace: ["PUT", ""],
} as const;
/** Without the second type, a node of 0.1.1 withholds degraded reads. */
const ACCEPT = "application/json, application/problem+json";
const HEADERS: Record<string, string> = {
  after: "dynamokv-after",
  content_type: "content-type",
  context: "dynamokv-context",
  idempotency_key: "idempotency-key",
  if_match: "if-match",
  if_none_match: "if-none-match",
};
const PARAMETERS: Record<string, string> = { by: "increment", page: "after" };
export const WRONG_SERVER = "wrong_server";
export const WRONG_CLUSTER = "wrong_cluster";
export const CLUSTER_HEADER = "dynamokv-cluster";
export const PREDECESSOR_HEADER = "dynamokv-predecessor";
export const MEMBERS_HEADER = "dynamokv-members";
/** The status of a reply after which only another address can help. */
export const MISDIRECTED = 421;
/** Of target and headers; nginx takes lines of 8 KiB. A longer request goes as a batch of one. */
const HEAD_BYTES_MAX = 7500;

type Field = string | number | bigint | boolean | Uint8Array;
export type Query = Record<string, Field | undefined>;

/** Named as in a batch. What is undefined is left out. */
export interface Fields extends Query {
  op: keyof typeof ROUTES;
  key?: Uint8Array;
  sort?: Uint8Array;
  value?: Uint8Array;
}

export interface Problem {
  detail: string;
  outcome: "not_applied" | "unknown";
  reason?: string;
  limit?: number;
  present_version?: number;
  clock_ms?: number;
}

interface Found {
  bytes?: Uint8Array;
  text?: string;
  base64?: string;
  value?: string;
  content_type?: string;
  expires_ms?: number;
  time_ms?: number;
}

export interface CrdtElement {
  name?: string;
  name_base64?: string;
  text?: string;
  base64?: string;
  number?: string;
  expires_ms?: number;
}

/** The answer to one operation, as in a batch. The status is 0 if no node has answered. */
export interface Reply {
  status: number;
  problem?: Problem;
  values?: Found[];
  context?: string;
  etag?: string;
  more?: boolean;
  value?: number | string;
  applied?: boolean;
  keys?: string[];
  items?: (Reply & { sort: string })[];
  next?: string;
  cursor?: string;
  deleted?: number;
  number?: string;
  elements?: CrdtElement[];
  count?: number;
  /** Of one key, or of each in a listing. */
  types?: DataType[] | DataType[][];
  remains?: DataType[];
  ttl_ms?: number;
  next_base64?: string;
  degraded?: boolean;
  last_writer?: boolean;
  clock_ms?: number;
  changed?: boolean;
  behind?: boolean;
  token?: string;
}

/** The JSON of any response. */
interface Body extends Partial<Problem & Reply> {
  results?: Reply[];
  key?: Reply;
  range?: Reply;
  crdt?: Reply;
}

export interface Request {
  method: string;
  target: string;
  headers: Record<string, string>;
  body?: Uint8Array | string;
}

export function failed(status: number, detail: string, mayBeApplied: boolean): Reply {
  return { status, problem: { detail, outcome: mayBeApplied ? "unknown" : "not_applied" } };
}

/** Returns the clock of the cluster, or 0 if the reply does not tell it. */
export function clockMs(reply: Reply): number {
  return reply.clock_ms ?? reply.problem?.clock_ms ?? 0;
}

/** Returns whether a write was refused for its deadline. */
export function isTooLate(reply: Reply): boolean {
  return reply.problem?.reason === "too_late" && clockMs(reply) > 0;
}

/** Programs store these contexts, and `ops` makes conditions of an etag and of `?`. */
export function written({ etag, context = "", degraded }: Reply, hasValue = true): Written {
  // Without a value, it looks like a deleted key until a condition is refused.
  context = etag ?? (context && !hasValue ? `?${context}` : context);
  const version = BigInt(etag?.replaceAll('"', "") ?? 0);
  return degraded ? { context, version, degraded } : { context, version };
}

export function deleted(reply: Reply): Written {
  const { remains } = reply;
  return { ...written(reply, false), ...(remains && { remains }) };
}

export function entry(reply: Reply): Entry {
  const values = (reply.values ?? []).map(value);
  const { context, version } = written(reply, values.length > 0);
  return new Entry(values, context, version, reply.degraded);
}

export function encode(keyspace: string, all: [Fields, ...Fields[]], options: Query): Request {
  const base = `/v1/keyspaces/${encodeURIComponent(keyspace)}`;
  const { op, value: body, ...fields } = all[0];
  if (op === "watch") return posted(`${base}/watch`, { ...options, w: undefined }, asJson(fields));

  const [method, route] = ROUTES[op];
  if (op === "createKeyspace") {
    return { ...posted(base, { timeout_ms: options.timeout_ms }, ""), method, body };
  }

  const headers: Record<string, string> = { accept: ACCEPT, prefer: "context-in-body" };
  const query: Query = { timeout_ms: options.timeout_ms, settle: op === "settle" || undefined };
  Object.assign(query, method === "GET" ? { r: options.r } : { w: options.w });
  if (route === "keys/") query.mode = options.mode;
  if (op === "deleteRange") query.r = options.r;
  if (op === "delete_all") query.all = true;
  for (const [name, field] of given(fields)) {
    const header = HEADERS[name];
    if (header) headers[header] = String(field);
    else query[PARAMETERS[name] ?? name] = field;
  }
  // The body of such a request names the key.
  if (route === "crdts") Object.assign(query, options, { key: undefined });
  // In the query, neither `fetch` nor a proxy takes the key `..` for a step in the path.
  const target = `${base}/${route}?${asQuery(query)}`;
  const fits = target.length + Object.values(headers).join("").length <= HEAD_BYTES_MAX;
  if (all.length === 1 && (fits || route !== "keys/")) {
    return { method, target, headers, body };
  }
  return posted(`${base}/batch`, options, `{"operations":[${all.map(asJson).join()}]}`);
}

function posted(path: string, options: Query, body: string): Request {
  const headers = { accept: ACCEPT, "content-type": "application/json" };
  return { method: "POST", target: `${path}?${asQuery(options)}`, headers, body };
}

/** Returns the reply to each operation, or one that holds for all. */
export function decode(op: Fields["op"], response: Response, bytes: Uint8Array): Reply | Reply[] {
  const { status, headers } = response;
  const context = headers.get("dynamokv-context") ?? undefined;
  const reply: Reply = {
    status,
    context,
    // A proxy that compresses makes the tag weak, but it still names the version.
    etag: headers.get("etag")?.replace(/^W\//, ""),
    degraded: headers.get("dynamokv-degraded") === "true",
    last_writer: headers.get("dynamokv-last-writer") === "true",
    clock_ms: Number(headers.get("dynamokv-clock-ms")) || undefined,
    remains: headers.get("dynamokv-remains")?.split(/, */) as DataType[] | undefined,
  };
  if (context !== undefined && op === "get" && status !== 300) {
    const content_type = headers.get("content-type") ?? undefined;
    const expires_ms = Number(headers.get("dynamokv-expires-ms")) || undefined;
    return { ...reply, values: status === 200 ? [{ bytes, content_type, expires_ms }] : [] };
  }
  if (context !== undefined && status === 204) return reply;
  const text = new TextDecoder().decode(bytes);
  if (reply.etag && op === "increment" && status === 200) return { ...reply, value: text };
  const isCrdt = ROUTES[op][1] === "crdts";
  try {
    // As a string, the number of an increment in a batch keeps its 64 bits.
    const exact = op === "increment" ? text.replace(/"value":(-?\d+)/, '"value":"$1"') : text;
    const body = JSON.parse(exact) as Body;
    if (status >= 400 && body.outcome) return { ...reply, problem: body as Problem };
    if (status <= 300 && body.results) return body.results;
    if (status === 200 && op === "watch" && body.token) {
      const { changed, behind, token } = body;
      return { ...reply, ...(body.key ?? body.range ?? body.crdt), changed, behind, token };
    }

    if (status === 200 && op === "createKeyspace" && "keyspace" in body) return reply;

    const known = isCrdt
      ? (body.number ?? body.elements ?? body.count ?? body.types)
      : (body.values ?? body.keys ?? body.items ?? body.deleted ?? body.applied ?? body.context);
    if (status <= 300 && known !== undefined) return { ...reply, ...body };
  } catch {
    // Reported below, as JSON of another server is.
  }
  return ofAnotherServer(status, text, isCrdt);
}

function ofAnotherServer(status: number, text: string, isCrdt: boolean): Reply {
  const detail = `status ${status}, which is not from DynamoKV's HTTP interface`;
  // A proxy may have passed the request on before its own timeout.
  const mayBeApplied = status >= 500 || (isCrdt && [200, 408].includes(status));

  const reply = failed(status, `${detail}: ${text.slice(0, 300).trim()}`, mayBeApplied);
  if (status >= 400 && ![404, 405, MISDIRECTED].includes(status)) return reply;
  return { status: MISDIRECTED, problem: { ...reply.problem!, reason: WRONG_SERVER } };
}

function given(fields: Query): [string, Field][] {
  return Object.entries(fields).filter((pair): pair is [string, Field] => pair[1] !== undefined);
}

function asQuery(fields: Query): string {
  const escape = (char: string) => `%${char.charCodeAt(0).toString(16).padStart(2, "0")}`;
  const text = (field: Field) => (typeof field === "object" ? latin1(field) : String(field));
  const pairs = given(fields).map(([name, v]) => `${name}=${text(v).replace(/[^\w.-]/g, escape)}`);
  return pairs.join("&");
}

/** By hand, since `JSON.stringify` takes no bigint. */
function asJson(fields: Query): string {
  const member = ([name, field]: [string, Field]): string =>
    typeof field === "object"
      ? `"${name === "value" ? "" : `${name}_`}base64":"${toBase64(field)}"`
      : `"${name}":${typeof field === "bigint" ? field : JSON.stringify(field)}`;
  return `{${given(fields).map(member).join()}}`;
}

export function toBase64(bytes: Uint8Array): string {
  return btoa(latin1(bytes));
}

export function fromBase64(text: string): Uint8Array {
  const binary = atob(text);
  return new Uint8Array(binary.length).map((_, at) => binary.charCodeAt(at));
}

function latin1(bytes: Uint8Array): string {
  let text = "";
  for (let at = 0; at < bytes.length; at += 8192) {
    text += String.fromCharCode(...bytes.subarray(at, at + 8192));
  }
  return text;
}

function value(found: Found): Value {
  let bytes = found.bytes ?? (found.text === undefined ? undefined : encoder.encode(found.text));
  bytes ??= fromBase64(found.base64 ?? found.value ?? "");
  // A single read names this type for a value without one.
  const contentType = found.content_type ?? "application/octet-stream";
  return new Value(bytes, contentType, found.expires_ms, found.time_ms);
}
