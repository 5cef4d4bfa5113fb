// What several pages are made of.

/** @import { Child, Cluster, Loaded, Member, Name } from "./types.js" */
import { fromBase64, label, toText, visible } from "./bytes.js";
import { h, redraw, svg } from "./dom.js";
import { command, count, list } from "./format.js";
import { showAll } from "./spelling.js";

/** @type {(title: string, aside: Child, ...content: Child[]) => Element} */
export function card(title, aside, ...content) {
  return h("section.card", { "data-key": title, tabindex: -1 }, h("div.head", {}, h("h2", {}, title), aside), content);
}

/** @param {Child} text */
export function empty(text) {
  return h("p.empty", {}, text);
}

/** @param {Child} text */
export function note(text) {
  return h("span.note", {}, text);
}

/** @param {Error | undefined} error */
export function failure(error) {
  return error && h("p.failure", { role: "alert", "data-key": "failure" }, commands(error.message));
}

/**
 * Shows an answer, that it is awaited, or why it has not come.
 * @template T
 * @param {Loaded<T>} loaded
 * @param {(value: T) => Child} view
 * @returns {Child}
 */
export function when({ value, error }, view) {
  return [failure(error), value === undefined ? !error && empty("Loading…") : view(value)];
}

/** Text in backticks. A name may have one too, which a command has in quotes. */
const CODE = /(?<!\w)`(dynamokv (?:'[^']*'|"[^"]*"|\\.|[^`'"\\])*|[^`]*)`/;

/** @param {string} text Commands are in backticks. */
export function commands(text) {
  return text.split(CODE).map((part, at) => (at % 2 ? h("code", {}, part) : part));
}

/**
 * Shows a command on a key, which is in base64 unless it can be read and pasted as text.
 * @type {(lead: string, verb: string, name: Omit<Name, "sort">, ...operands: string[]) => Child}
 */
export function keyCommand(lead, verb, { keyspace, key }, ...operands) {
  const text = toText(fromBase64(key));
  const encoded = text === null || visible(text) !== text || /[\n\t]/.test(text);
  const line = command(verb, { keyspace, encoded }, encoded ? `base64:${key}` : text, ...operands);
  return [h("p.note", {}, lead), h("pre.command", { tabindex: 0, role: "group", "aria-label": "Command" }, line)];
}

/**
 * @param {"good" | "warn" | "bad" | "plain"} tone
 * @param {string} text
 */
export function badge(tone, text) {
  return h(`span.badge.${tone}`, {}, text);
}

/**
 * @param {string} name
 * @param {string[]} columns Those of numbers begin with `>`.
 * @param {Child[][]} rows
 */
export function table(name, columns, rows) {
  const kind = (/** @type {number} */ at) => (columns[at]?.startsWith(">") ? ".number" : "");
  const titles = columns.map((column) => column.replace(">", ""));
  const head = titles.map((title, at) => h(`th${kind(at)}`, { scope: "col" }, title));
  const body = rows.map((row) => h("tr", {}, row.map((cell, at) => h(`td${kind(at)}`, { "data-label": titles[at] }, cell))));
  const content = h(columns.length > 3 ? "table.folding" : "table", {}, h("thead", {}, h("tr", {}, head)), h("tbody", {}, body));
  return h("div.scroll", { tabindex: 0, role: "group", "aria-label": name }, content);
}

/** Shows the beginning of a long list, and more on demand. */
export class Window {
  /** @param {number} step */
  constructor(step) {
    this.step = step;
    this.most = step;
  }

  /**
   * @template T
   * @param {T[]} all
   * @param {(shown: T[]) => Child} view
   * @returns {Child}
   */
  show(all, view) {
    const onclick = () => {
      this.most += 4 * this.step;
      redraw();
    };
    const more = all.length > this.most && h("button", { onclick }, `Show more of ${count(all.length)}`);
    return [view(all.slice(0, this.most)), more];
  }
}

/** @param {[share: number, kind: string][]} parts Side by side; the shares are of the whole width. */
export function bar(parts) {
  let x = 0;
  const rects = parts.map(([share, kind]) => {
    const width = Math.max(0, Math.min(100 - x, share * 100));
    return svg("rect", { class: kind, x: `${(x += width) - width}%`, width: `${width}%`, height: "100%" });
  });
  return svg("svg", { class: "bar", "aria-hidden": "true" }, rects);
}

/**
 * Buttons of which one is chosen.
 * @template {string} T
 * @param {string} name
 * @param {readonly T[]} options
 * @param {T} chosen
 * @param {(option: T) => void} choose
 */
export function choice(name, options, chosen, choose) {
  const button = (/** @type {T} */ option) => {
    const onclick = () => {
      choose(option);
      redraw();
    };
    return h("button", { type: "button", "aria-pressed": String(option === chosen), onclick }, option);
  };
  return h("div.choice", { role: "group", "aria-label": name }, options.map(button));
}

/** @type {(name: string, input: Element) => Element} */
export function field(name, input) {
  return h("label", { "data-key": name }, h("span", {}, name), input);
}

/** @type {(name: string, members: Member[], chosen?: string, onchange?: (event: Event) => void) => Element} */
export function memberField(name, members, chosen, onchange) {
  const options = members.map((member) => h("option", { value: member.id, selected: member.id === chosen }, member.name));
  return field(name, h("select", { name: "node", onchange }, options));
}

/** @type {(page: string, fields: Record<string, string>) => string} */
export function address(page, fields) {
  const given = Object.entries(fields).filter(([, value]) => value);
  return `#/${page}?${new URLSearchParams(given).toString()}`;
}

/** A counter, member or field is an item. Its sort key is this, a byte for the type, and its name. */
const CRDT_PREFIX = "\xffcrdt\x01";

/** @param {string} sort In base64. */
function isOfCrdt(sort) {
  return atob(sort).startsWith(CRDT_PREFIX);
}

/** @param {Name} name Returns its key, and its sort key, member or field if it has one. */
export function keyParts({ key, sort }) {
  const name = fromBase64(sort).subarray(isOfCrdt(sort) ? CRDT_PREFIX.length + 1 : 0);
  return [fromBase64(key), name].filter((part) => part.length > 0);
}

/** @param {Uint8Array[]} parts */
export function keyText(parts) {
  return parts.map((part) => label(part)).join(" › ");
}

/**
 * @param {Name} name
 * @param {Uint8Array[]} parts What the link shows.
 */
export function keyLink({ keyspace, key, sort }, parts = keyParts({ keyspace, key, sort })) {
  const href = address("key", { keyspace, key, sort: isOfCrdt(sort) ? "" : sort });
  return [h("a.key", { href }, keyText(parts)), parts.map((part) => showAll(part))];
}

/** @type {(cluster: Cluster, ids: string[]) => string} */
export function names(cluster, ids) {
  return list(ids.map((id) => cluster.members.find((member) => member.id === id)?.name ?? id));
}

/** @param {Member} member Returns whether it is new. It gossips before it answers calls. */
export function isArriving({ state, status }) {
  return ["joining", "replacing"].includes(status) && ["up", "silent"].includes(state);
}

/** @param {Member} member */
export function stateBadge(member) {
  const { state, status } = member;
  if (isArriving(member)) return badge("plain", status);
  if (state === "down") return badge("bad", "down");
  if (state === "cut") return badge("bad", "cut off");
  if (state === "silent") return badge("warn", "no answer");
  return badge(status === "up" ? "good" : "warn", status);
}

/**
 * Warns of a degraded read.
 * @param {string} what
 */
export function degraded(what) {
  return h("p", {}, badge("warn", "degraded"), ` Too few replicas have answered. ${what} may be missing or out of date.`);
}
