// The page of one key: its values, its counter, set or map, its place on the ring, and the copy of each node.

/** @import { Child, Cluster, Copies, Copy, Loaded, Member, Name, Outcome, Page, Value } from "./types.js" */
import { call, load, operate } from "./api.js";
import { fromBase64, indented, label, toHex, toPercent, toText } from "./bytes.js";
import { Crdts } from "./crdts.js";
import { Deletion } from "./deletion.js";
import { h } from "./dom.js";
import { Editor, bytesOf } from "./editor.js";
import { count, counted, size, span, time } from "./format.js";
import { Window, address, badge, card, choice, degraded, empty, keyText, names, note, table, when } from "./parts.js";
import { COLOURS, ring, swatch } from "./ring.js";

/** A browser is slow with more. */
const SHOWN_BYTES = 32 << 10;

/** @type {(bytes: Uint8Array, form: string) => string} */
function spell(bytes, form) {
  const [start, isCut] = [bytes.subarray(0, SHOWN_BYTES), bytes.length > SHOWN_BYTES];
  const text = form === "hex" ? null : toText(start, isCut);
  const shown = text === null ? toHex(start) : (form === "JSON" && indented(text)) || text;
  return isCut ? `${shown}\n… and ${size(bytes.length - SHOWN_BYTES)} more` : shown;
}

/** @type {(cluster: Cluster, value: Value, form: string, action: Child) => Element} */
function sibling({ now_ms }, value, form, action) {
  const bytes = bytesOf(value);
  const facts = [
    size(bytes.length),
    value.content_type,
    value.text === undefined && "binary",
    `written ${time(value.time_ms)}`,
    value.expires_ms !== undefined && `expires in ${span(value.expires_ms - now_ms)}`,
  ];
  const content = h("pre", { tabindex: 0, role: "group", "aria-label": "Value" }, spell(bytes, form));
  return h("li", {}, content, h("div.head", {}, note(facts.filter(Boolean).join(" · ")), action));
}

/** @type {(cluster: Cluster, copy: Copy, all: Copy[]) => Child} */
function verdict(cluster, { role, behind, failure }, all) {
  if (failure !== null) {
    const isHinted = all.some((copy) => copy.role === "stand-in");
    return [badge("bad", "no answer"), " ", note(isHinted ? "behind: a stand-in keeps a write for it" : failure)];
  }
  if (role === "stand-in") return [badge("plain", "hint"), " ", note("kept for a replica that is unreachable")];
  if (behind.length === 0) return badge("good", "current");
  return [badge("warn", "behind"), " ", note(`lacks a write that ${names(cluster, behind)} ${behind.length > 1 ? "have" : "has"}`)];
}

/** @type {(cluster: Cluster, copies: Copies, showsValues: boolean) => Child} */
function replicas(cluster, { token, partition, copies }, showsValues) {
  const colour = (/** @type {string} */ id) => `c${cluster.members.findIndex((member) => member.id === id) % COLOURS}`;
  const isOwner = (/** @type {Member} */ { id }) => copies.some((copy) => copy.node === id && copy.role === "owner");
  const start = (/** @type {Copy["values"][0]} */ value) =>
    h("div", {}, h("span.key", {}, label(fromBase64(value.start), 60)), " ", note(size(value.bytes)));
  const row = (/** @type {Copy} */ copy) => [
    h("b", {}, swatch(copy.role === "owner" ? colour(copy.node) : "faint"), names(cluster, [copy.node])),
    copy.role.replace("owner", "replica"),
    h("span.prose", { title: copy.clock }, verdict(cluster, copy, copies)),
    copy.values.length > 0 ? copy.values.slice(0, 4).map(start) : note(copy.failure === null ? "no value" : "–"),
  ];
  /** @type {(member: Member) => string} */
  const paint = (member) => (isOwner(member) ? colour(member.id) : "faint");
  const picture = ring(cluster, paint, [count(partition), "its partition"], parseInt(token.slice(0, 8), 16) / 2 ** 32);
  return h(
    "div.split",
    {},
    card("Position on the ring", null, picture, h("p.note.centre", {}, `hash ${token}`)),
    showsValues
      ? card("Copies", note("as each node has it"), table("Copies", ["Node", "Role", "State", "Values"], copies.map(row)))
      : card("Replicas", null, table("Replicas", ["Node", "Role"], copies.map((copy) => row(copy).slice(0, 2)))),
  );
}

/**
 * @param {URLSearchParams} fields
 * @returns {Page}
 */
export function key(fields) {
  /** @type {Name} */
  const name = { keyspace: fields.get("keyspace") ?? "default", key: fields.get("key") ?? "", sort: fields.get("sort") ?? "" };
  /** @type {[Loaded<Copies>, Loaded<Outcome>]} */
  const [copies, read] = [{}, {}];
  /** The copies at the last read, which is repeated only when they change: it repairs them, and may be large. */
  let readAt = "";
  /** @type {Loaded<{ items: unknown[] }>} A linearizable keyspace refuses the question. */
  let items = {};
  let form = "text";
  const [editor, window] = [new Editor(name, () => (readAt = "")), new Window(8)];
  let crdts = new Crdts(name);
  const deletion = new Deletion(name, () => {
    readAt = "";
    items = {};
    crdts = new Crdts(name);
  });
  /** Editor and copies are those of the plain value, and would mislead for a key that has only a CRDT. */
  const isPlain = () => !crdts.exist() || Boolean(read.value?.values?.length);

  /** @type {(cluster: Cluster, outcome: Outcome) => Child} */
  function values(cluster, outcome) {
    const all = outcome.values ?? [];
    if (all.length === 0) return outcome.degraded ? [degraded("Values"), empty("No value was found.")] : empty("This key has no value.");
    const mayUse = all.length > 1 && copies.value?.may_write;
    const item = (/** @type {Value} */ value) => {
      const onclick = () => { editor.begin(outcome, value); };
      return sibling(cluster, value, form, mayUse && h("button", { onclick }, "Start from this"));
    };
    return [
      outcome.degraded === true && degraded("Values"),
      all.length > 1 && h("p", {}, badge("warn", counted(all.length, "sibling")), " They were written without seeing each other, so all are kept until one write merges them."),
      outcome.more === true && h("p.note", {}, "There are more. They stay when these are merged."),
      window.show(all, (some) => h("ul.siblings", {}, some.map(item))),
    ];
  }

  return {
    title: keyText(name),
    async load(cluster) {
      await load(copies, call(`/api/copies?${new URLSearchParams({ ...name }).toString()}`));
      if (copies.value && !name.sort) await crdts.load();

      const now = JSON.stringify(copies.value?.copies);
      const hasExpired = read.value?.values?.some((value) => (value.expires_ms ?? Infinity) < cluster.now_ms);
      if (!copies.value || (now === readAt && !read.error && !read.value?.degraded && !hasExpired)) return;
      readAt = now;
      const range = `/v1/keyspaces/${encodeURIComponent(name.keyspace)}/items/?limit=1&key=${toPercent(fromBase64(name.key))}`;
      await Promise.all([load(read, operate(name, { op: "get" })), items.value ?? load(items, call(range))]);
    },
    view: (cluster) => [
      h("p.crumbs", {}, h("a", { href: "#/data" }, "Data"), " › ", h("a", { href: address("browse", { keyspace: name.keyspace }) }, name.keyspace)),
      h("h1.key", {}, keyText(name)),
      Boolean(items.value?.items.length) && h("p", {}, h("a", { href: address("browse", { keyspace: name.keyspace, key: name.key }) }, "List the items of this key")),
      when(copies, (found) => [
        crdts.view(cluster),
        isPlain() && card("Value", choice("Show as", ["text", "JSON", "hex"], form, (chosen) => (form = chosen)), when(read, (outcome) => values(cluster, outcome))),
        isPlain() && (found.may_write ? read.value && editor.view(read.value) : h("p.note", {}, "Your roles do not allow a write to this key.")),
        found.may_write && !name.sort && deletion.view(crdts.exist() || Boolean(items.value?.items.length)),
        replicas(cluster, found, isPlain()),
      ]),
    ],
  };
}
