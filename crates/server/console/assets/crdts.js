// Shows the counter, set or map of a key. After concurrent writes it can have several.

/** @import { Child, Cluster, Loaded } from "./types.js" */
import { Refusal, call, keyspacePath, load } from "./api.js";
import { fromBase64, utf8 } from "./bytes.js";
import { h, reload } from "./dom.js";
import { size, span } from "./format.js";
import { badge, card, degraded, failure, keyCommand, note, table } from "./parts.js";
import { inLine } from "./spelling.js";

/** @typedef {"counter" | "set" | "map"} Type */
/** @typedef {{ name?: string, name_base64?: string, text?: string, base64?: string, number?: string, expires_ms?: number }} Entry */
/** @typedef {{ types?: Type[], number?: string, elements?: Entry[], cursor?: string, expires_ms?: number, degraded?: boolean }} Answer */

const PAGE_ELEMENTS = 50;
/** A large page is read again only as often as this rate allows. */
const BYTES_PER_MS = 100;

/** @type {Record<Type, [lead: string, verb: string, ...operands: string[]][]>} */
const CHANGES = {
  counter: [["To add to it:", "counter add", "1"]],
  set: [["To add a member:", "set add", "MEMBER"], ["To remove one:", "set remove", "MEMBER"]],
  map: [["To set a field:", "map set", "FIELD", "VALUE"], ["To add to the counter of a field:", "map add", "FIELD", "1"], ["To remove a field:", "map remove", "FIELD"]],
};

/** @type {(text: string | undefined, base64: string | undefined) => Uint8Array} */
function bytesOf(text, base64) {
  return text === undefined ? fromBase64(base64 ?? "") : utf8(text);
}

/** @type {(cluster: Cluster, entry: Entry) => Child} */
function nameOf({ now_ms }, { name, name_base64, expires_ms }) {
  return [
    name === "" ? note("empty") : inLine(bytesOf(name, name_base64)),
    expires_ms !== undefined && [" ", note(`expires in ${span(expires_ms - now_ms)}`)],
  ];
}

/** @type {(entry: Entry) => Child} */
function valueOf({ text, base64, number }) {
  const bytes = bytesOf(text, base64);
  return [
    number !== undefined && h("div", {}, h("span.key", {}, number), " ", note("counter")),
    (text ?? base64) !== undefined && h("div", {}, inLine(bytes), " ", note(size(bytes.length))),
  ];
}

export class Crdts {
  /** @type {Loaded<(Answer & { type: Type })[]>} */
  #found = {};
  /** @type {Record<Type, string[]>} The cursors of the pages up to the shown one. */
  #cursors = { counter: [], set: [], map: [] };
  #dueMs = 0;

  /** @param {{ keyspace: string, key: string }} name */
  constructor(name) {
    this.name = name;
  }

  exist() {
    return Boolean(this.#found.value?.length);
  }

  async load() {
    if (performance.now() < this.#dueMs) return;

    await load(this.#found, this.#read());
    this.#dueMs = performance.now() + JSON.stringify(this.#found.value ?? []).length / BYTES_PER_MS;

    // The keyspace or the cluster has none, and each further question would count as a failed request.
    const { error } = this.#found;
    if (error instanceof Refusal && ["keyspace_kind", "feature_off"].includes(error.reason)) {
      this.#found = {};
      this.#dueMs = Infinity;
    }
  }

  /** @type {(request: object) => Promise<Answer>} It is sent as a body, since a URL has no room for a long key. */
  #ask(request) {
    const { keyspace, key } = this.name;
    return call(keyspacePath(keyspace, "crdts"), { key_base64: key, ...request }, true);
  }

  async #read() {
    const { types = [] } = await this.#ask({ op: "types" });
    const read = async (/** @type {Type} */ type) => {
      const request = type === "counter" ? { op: "get" } : { op: "list", limit: PAGE_ELEMENTS, cursor: this.#cursors[type].at(-1) };
      return { type, ...(await this.#ask({ type, ...request })) };
    };
    return Promise.all(types.map(read));
  }

  /** @type {(cluster: Cluster) => Child} */
  view(cluster) {
    const { value = [], error } = this.#found;
    return [
      failure(error),
      value.length > 1 && h("p", {}, badge("warn", "several types"), " They were written without seeing each other, so each is kept until it is deleted."),
      value.map((found) => this.#card(cluster, found)),
    ];
  }

  /** @type {(cluster: Cluster, found: Answer & { type: Type }) => Child} */
  #card(cluster, { type, number, elements = [], cursor, expires_ms, degraded: isDegraded }) {
    const aside = note(["merges itself", expires_ms !== undefined && ` · the key expires in ${span(expires_ms - cluster.now_ms)}`]);
    const warning = isDegraded === true && degraded("Changes");
    const changes = h("div.commands", {}, CHANGES[type].map(([lead, verb, ...operands]) => keyCommand(lead, verb, this.name, ...operands)));
    if (type === "counter") return card("Counter", aside, warning, h("pre", { role: "group", "aria-label": "Number" }, number), changes);

    const before = this.#cursors[type];
    /** @type {(text: string, cursors: string[]) => Element} */
    const turn = (text, cursors) => {
      const onclick = () => {
        this.#cursors[type] = cursors;
        this.#dueMs = 0;
        reload();
      };
      return h("button", { onclick, "data-key": text }, text);
    };
    const turns = [before.length > 0 && turn("Previous page", before.slice(0, -1)), cursor && turn("Next page", [...before, cursor])];

    const content =
      type === "set"
        ? table("Members", ["Member"], elements.map((entry) => [nameOf(cluster, entry)]))
        : table("Fields", ["Field", "Value"], elements.map((entry) => [nameOf(cluster, entry), valueOf(entry)]));
    return card(type === "set" ? "Set" : "Map", aside, warning, content, turns.some(Boolean) && h("div.row", {}, turns), changes);
  }
}
