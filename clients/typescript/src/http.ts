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

/** Each byte as it is spelled in a query. */
const IN_QUERY = Array.from({ length: 256 }, (_, byte) =>
  String.fromCharCode(byte).replace(/[^\w.-]/, `%${byte.toString(16).padStart(2, "0")}`),
);
const lenient = new TextDecoder();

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
  present_number?: string;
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
  /** The number after an increment. */
  value?: string;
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

export interface Response {
  status: number;
  /** By their names in lower case. */
  headers: Record<string, string | undefined>;
  body: Uint8Array;
}

/** Returns a text that is equal for operations on the same key or item. */
export function nameOf({ key, sort }: Fields): string {
  return `${key?.join()} ${sort?.join()}`;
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
  if (op === "watch") {
    const { in_turn, ...watch } = fields;
    const request = posted(`${base}/watch`, { ...options, w: undefined }, asJson(watch));
    if (in_turn) request.headers.prefer = "in-turn";
    return request;
  }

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
  for (const name in fields) {
    const field = fields[name];
    if (field === undefined) continue;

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
export function decode(op: Fields["op"], response: Response): Reply | Reply[] {
  const { status, headers, body: bytes } = response;
  const context = headers["dynamokv-context"];
  const reply: Reply = {
    status,
    context,
    // A proxy that compresses makes the tag weak, but it still names the version.
    etag: headers.etag?.replace(/^W\//, ""),
    degraded: headers["dynamokv-degraded"] === "true",
    last_writer: headers["dynamokv-last-writer"] === "true",
    clock_ms: Number(headers["dynamokv-clock-ms"]) || undefined,
    remains: headers["dynamokv-remains"]?.split(/, */) as DataType[] | undefined,
  };
  if (context !== undefined && op === "get" && status !== 300) {
    const content_type = headers["content-type"];
    const expires_ms = Number(headers["dynamokv-expires-ms"]) || undefined;
    return { ...reply, values: status === 200 ? [{ bytes, content_type, expires_ms }] : [] };
  }
  if (context !== undefined && status === 204) return reply;
  const text = lenient.decode(bytes);
  if (reply.etag && op === "increment" && status === 200) return { ...reply, value: text };
  const isCrdt = ROUTES[op][1] === "crdts";
  try {
    // As a string, the number of an increment keeps its 64 bits. No text has an unescaped quote.
    const body = JSON.parse(text.replace(/"value":(-?\d+)/g, '"value":"$1"')) as Body;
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

/** Returns the text of each field that is not undefined. */
function spelled(fields: Query, spell: (name: string, field: Field) => string): string[] {
  const texts = [];
  for (const name in fields) {
    const field = fields[name];
    if (field !== undefined) texts.push(spell(name, field));
  }
  return texts;
}

function asQuery(fields: Query): string {
  return spelled(fields, (name, field) => `${name}=${escaped(field)}`).join("&");
}

function escaped(field: Field): string {
  if (typeof field !== "object") return encodeURIComponent(String(field));

  let text = "";
  for (const byte of field) text += IN_QUERY[byte];
  return text;
}

/** By hand, since `JSON.stringify` takes no bigint. */
function asJson(fields: Query): string {
  const member = (name: string, field: Field): string =>
    typeof field === "object"
      ? `"${name === "value" ? "" : `${name}_`}base64":"${field.toBase64()}"`
      : `"${name}":${typeof field === "bigint" ? field : JSON.stringify(field)}`;
  return `{${spelled(fields, member).join()}}`;
}

function value(found: Found): Value {
  // A copy, since the body may be part of a larger buffer, or the answer to several gets.
  let bytes = found.bytes && new Uint8Array(found.bytes);
  if (found.text !== undefined) bytes = encoder.encode(found.text);
  bytes ??= Uint8Array.fromBase64(found.base64 ?? found.value ?? "");
  // A single read names this type for a value without one.
  const contentType = found.content_type ?? "application/octet-stream";
  return new Value(bytes, contentType, found.expires_ms, found.time_ms);
}
