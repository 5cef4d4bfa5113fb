// Lists the keys of a keyspace with their types, or the items of one key.

/** @import { Child, Loaded, Page } from "./types.js" */
import { call, load } from "./api.js";
import { fromBase64, fromPercent, label, toBase64, toPercent, utf8 } from "./bytes.js";
import { Crdts } from "./crdts.js";
import { keyForm } from "./data.js";
import { h, redraw, submitted } from "./dom.js";
import { counted } from "./format.js";
import { address, badge, card, degraded, empty, field, keyLink, note, when } from "./parts.js";

/** @typedef {{ keys?: string[], types?: string[][], items?: { sort: string }[], cursor?: string, degraded?: boolean }} Answer */

/** A listing that is read page by page. It does not change while it is looked at. */
class Listing {
  /** @type {Loaded<{ names: Uint8Array[], types: string[][], cursor: string | undefined, isDegraded: boolean }>} */
  pages = {};

  /** @param {string} path It ends with a query. */
  constructor(path) {
    this.path = path;
  }

  async next() {
    const { names = [], types = [], cursor = "", isDegraded = false } = this.pages.value ?? {};
    /** @type {Promise<Answer>} */
    const answer = call(`${this.path}&limit=100${cursor && `&cursor=${cursor}`}`);
    const longer = answer.then(({ keys, types: more = [], items, cursor, degraded = false }) => {
      const page = keys ?? items?.map((item) => item.sort) ?? [];
      // `.` and `..` are listed as a query.
      return { names: [...names, ...page.map((name) => fromPercent(name.replace(/^\?key=/, "")))], types: [...types, ...more], cursor, isDegraded: isDegraded || degraded };
    });
    await load(this.pages, longer);
    redraw();
  }

  /** Reads the first page, until it has come. */
  async begin() {
    if (!this.pages.value) await this.next();
  }

  /**
   * @param {(name: Uint8Array) => Child} link
   * @param {string} none
   */
  view(link, none) {
    return when(this.pages, ({ names, types, cursor, isDegraded }) => [
      isDegraded && degraded("Items"),
      names.length > 0 ? h("ul.keys", {}, names.map((name, at) => h("li", {}, link(name), types[at]?.map((type) => [" ", badge("plain", type)])))) : !cursor && !isDegraded && empty(none),
      cursor ? h("button", { onclick: () => this.next() }, "Show more") : names.length > 0 && note(counted(names.length, "in all", "in all")),
    ]);
  }
}

/**
 * @param {URLSearchParams} fields
 * @returns {Page}
 */
export function browse(fields) {
  const [keyspace, prefix, key] = [fields.get("keyspace") ?? "default", fields.get("prefix") ?? "", fields.get("key")];
  const base = `/v1/keyspaces/${encodeURIComponent(keyspace)}`;
  const crumbs = h("p.crumbs", {}, h("a", { href: "#/data" }, "Data"), key !== null && [" › ", h("a", { href: address("browse", { keyspace }) }, keyspace)]);
  if (key !== null) {
    const items = new Listing(`${base}/items/?key=${toPercent(fromBase64(key))}`);
    const link = (/** @type {Uint8Array} */ sort) => keyLink({ keyspace, key, sort: toBase64(sort) }, label(sort));
    const crdts = new Crdts({ keyspace, key });
    const hasOnlyCrdts = () => crdts.exist() && items.pages.value?.names.length === 0;
    const title = label(fromBase64(key));
    return {
      title,
      async load() {
        await Promise.all([items.begin(), crdts.load()]);
      },
      view: (cluster) => [
        crumbs.cloneNode(true),
        h("h1.key", {}, title),
        crdts.view(cluster),
        !hasOnlyCrdts() && card("Items", note("by sort key"), items.view(link, "This key has no items.")),
      ],
    };
  }
  const query = `?prefix=${toPercent(utf8(prefix))}`;
  const keys = new Listing(`${base}/keys${query}&types`);
  const onsubmit = submitted((of) => (location.hash = address("browse", { keyspace, prefix: of("prefix") })));
  const ofKey = (/** @type {Uint8Array} */ name) => keyLink({ keyspace, key: toBase64(name), sort: "" });
  return {
    title: keyspace,
    load: () => keys.begin(),
    view: () => [
      crumbs.cloneNode(true),
      h("h1", {}, keyspace),
      card(
        "Keys",
        note("in the order of the ring"),
        h("form.row", { onsubmit }, field("Keys that begin with", h("input", { name: "prefix", value: prefix })), h("button", {}, "List")),
        keys.view(ofKey, prefix ? "No key begins with this." : "This keyspace has no keys."),
      ),
      card("Open or write a key", null, keyForm(keyspace)),
    ],
  };
}
