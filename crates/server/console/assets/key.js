// The page of one key: its values, items, counter, set or map, its place on the ring, and the copy of each node.

/** @import { Child, Cluster, Copies, Copy, Kind, Loaded, Member, Name, Outcome, Page, Value } from "./types.js" */
import { Refusal, call, keyspacePath, load, operate } from "./api.js";
import { fromBase64, label, toBase64, toPercent } from "./bytes.js";
import { Crdts } from "./crdts.js";
import { Deletion } from "./deletion.js";
import { h } from "./dom.js";
import { Editor, bytesOf } from "./editor.js";
import { count, counted, size, span, time } from "./format.js";
import { Listing } from "./listing.js";
import { Window, address, badge, card, choice, degraded, empty, failure, keyCommand, keyLink, keyParts, keyText, names, note, table, when } from "./parts.js";
import { COLOURS, ring, swatch } from "./ring.js";
import { showAll, valueBox } from "./spelling.js";

const URI_TOO_LONG = 414;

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
  return h("li", {}, valueBox(bytes, form), h("div.head", {}, note(facts.filter(Boolean).join(" · ")), action));
}

/** @type {(cluster: Cluster, copy: Copy, all: Copy[]) => Child} */
function verdict(cluster, { role, behind, failure }, all) {
  if (failure !== null) {
    const isHinted = all.some((copy) => copy.role === "fallback");
    return [badge("bad", "no answer"), " ", note(isHinted ? "behind: a fallback keeps a write for it" : failure)];
  }
  if (role === "fallback") return [badge("plain", "hint"), " ", note("kept for a replica that is unreachable")];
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
  const parts = keyParts(name);
  /** @type {Loaded<Copies>} */
  const copies = {};
  /** @type {Loaded<Kind>} */
  let kind = {};
  /** @type {Loaded<Outcome>} After a change it is replaced, so that an earlier read cannot fill it. */
  let read = {};
  /** The copies at the last read, which is repeated only when they change: it repairs them, and may be large. */
  let readAt = "";
  let form = "text";
  const listItems = () => new Listing(keyspacePath(name.keyspace, `items/?key=${toPercent(fromBase64(name.key))}`));
  let [items, crdts] = [listItems(), new Crdts(name)];
  const window = new Window(8);
  const editor = new Editor(name, (now) => ([read, readAt] = [{ value: now ?? read.value }, ""]));
  const deletion = new Deletion(name, () => ([read, readAt, items, crdts] = [{}, "", listItems(), new Crdts(name)]));

  const hasValue = () => Boolean(read.value?.values?.length);
  const hasMore = () => crdts.exist() || items.hasAny();
  const lacksKeyspace = () => read.error instanceof Refusal && read.error.reason === "keyspace_unknown";
  /** The request for items has the key in its URL, which has a limit. */
  const isTooLong = () => {
    const error = items.error();
    return error instanceof Refusal && error.status === URI_TOO_LONG;
  };

  /** @param {Cluster} cluster */
  async function loadValue({ now_ms }) {
    // A key that has only a CRDT refuses the read.
    if (crdts.exist() && copies.value?.copies.every((copy) => copy.values.length === 0)) {
      [read, readAt] = [{}, ""];
      return;
    }

    const now = JSON.stringify(copies.value?.copies);
    const hasExpired = read.value?.values?.some((value) => (value.expires_ms ?? Infinity) < now_ms);
    if (now === readAt && !read.error && !read.value?.degraded && !hasExpired) return;
    readAt = now;
    await load(read, operate(name, { op: "get" }));
  }

  /** Asks only for what the keyspace can hold, since a request that it refuses counts as an error. */
  async function loadMore() {
    if (!kind.value) await load(kind, call(`/api/keyspace?name=${encodeURIComponent(name.keyspace)}`));
    const awaitsItems = kind.value?.has_items && !items.hasAny() && !isTooLong();
    await Promise.all([awaitsItems && items.refresh(), kind.value?.has_crdts && crdts.load()]);
  }

  /** @returns {Child} */
  function itemList() {
    const link = (/** @type {Uint8Array} */ sort) => keyLink({ ...name, sort: toBase64(sort) }, [sort]);
    if (items.hasAny()) return card("Items", note("by sort key"), items.view(link, "This key has no items."));
    if (isTooLong()) return card("Items", null, keyCommand("This key is too long for the console to list its items. To list them:", "range", name));
    return failure(kind.error ?? items.error());
  }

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
    title: keyText(parts),
    async load(cluster) {
      await load(copies, call("/api/copies", name, true));
      if (!copies.value) return;
      // A keyspace that is missing may yet be created, as any kind.
      if (lacksKeyspace()) kind = {};
      else if (!name.sort) await loadMore();
      await loadValue(cluster);
    },
    resume: async () => items.hasAny() && items.refresh(),
    view(cluster) {
      // Value and copies would mislead for a key that has only items or a CRDT.
      const showsValue = hasValue() || !hasMore();
      const showsEditor = hasValue() || !crdts.exist();
      return [
        h("p.crumbs", {}, h("a", { href: "#/data" }, "Data"), " › ", h("a", { href: address("browse", { keyspace: name.keyspace }) }, name.keyspace)),
        h("div.row", {}, h("h1.key", {}, keyText(parts)), parts.map((part) => showAll(part))),
        name.sort && h("p", {}, h("a", { href: address("key", { ...name, sort: "" }) }, "List the items of this key")),
        lacksKeyspace() ? failure(read.error) : when(copies, (found) => [
          crdts.view(cluster),
          showsValue && card("Value", choice("Show as", ["text", "JSON", "hex"], form, (chosen) => (form = chosen)), when(read, (outcome) => values(cluster, outcome))),
          itemList(),
          showsEditor && (found.may_write ? read.value && editor.view(read.value) : h("p.note", {}, "Your roles do not allow a write to this key.")),
          found.may_write && !name.sort && deletion.view(hasMore(), hasValue()),
          replicas(cluster, found, showsValue),
        ]),
      ];
    },
  };
}
