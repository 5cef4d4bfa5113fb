// A list of keys or items that is read page by page.

/** @import { Child, Loaded } from "./types.js" */
import { call, load } from "./api.js";
import { fromPercent } from "./bytes.js";
import { h, redraw } from "./dom.js";
import { counted } from "./format.js";
import { badge, degraded, empty, note, when } from "./parts.js";

/** @typedef {{ keys?: string[], types?: string[][], items?: { sort: string }[], cursor?: string, degraded?: boolean }} Answer */
/** @typedef {{ entries: { name: Uint8Array, types: string[] }[], cursor: string | undefined, isDegraded: boolean }} Sheet */

/** It does not change while it is looked at, unless it is told to. */
export class Listing {
  /** @type {Loaded<Sheet[]>} */
  #sheets = {};
  /** Counts the reads, so that one which is overtaken shows nothing. */
  #reads = 0;

  /** @param {string} path It ends with a query. */
  constructor(path) {
    this.path = path;
  }

  /** @type {(after: Sheet | undefined) => Promise<Sheet>} */
  async #next(after) {
    /** @type {Answer} */
    const { keys, types, items, cursor, degraded } = await call(`${this.path}&limit=100${after?.cursor ? `&cursor=${after.cursor}` : ""}`);
    // `.` and `..` are listed as a query.
    const entry = (/** @type {string} */ name, /** @type {number} */ at) => ({ name: fromPercent(name.replace(/^\?key=/, "")), types: types?.[at] ?? [] });
    return { entries: (keys ?? items?.map((item) => item.sort) ?? []).map(entry), cursor, isDegraded: degraded === true };
  }

  /** @type {(kept: Sheet[], wanted: number) => Promise<void>} Reads on after `kept`, up to the `wanted` number of sheets. */
  async #read(kept, wanted) {
    const readOn = async () => {
      const sheets = [...kept];
      do sheets.push(await this.#next(sheets.at(-1)));
      while (sheets.length < wanted && sheets.at(-1)?.cursor);
      return sheets;
    };
    const [number, loaded] = [++this.#reads, { ...this.#sheets }];
    await load(loaded, readOn());
    if (number === this.#reads) this.#sheets = loaded;
  }

  /** Reads as much again as is shown. */
  refresh() {
    return this.#read([], this.#sheets.value?.length ?? 1);
  }

  /** Reads the first sheet, until it has come. */
  async begin() {
    if (!this.#sheets.value) await this.refresh();
  }

  /** Returns whether it has found something, or may yet. */
  hasAny() {
    return this.#sheets.value?.some(({ entries, cursor }) => entries.length > 0 || cursor) ?? false;
  }

  error() {
    return this.#sheets.error;
  }

  /**
   * @param {(name: Uint8Array) => Child} link
   * @param {string} none
   */
  view(link, none) {
    return when(this.#sheets, (sheets) => {
      const entries = sheets.flatMap((sheet) => sheet.entries);
      const [hasMore, isDegraded] = [Boolean(sheets.at(-1)?.cursor), sheets.some((sheet) => sheet.isDegraded)];
      const onclick = () => this.#read(sheets, sheets.length + 1).then(redraw);
      const items = entries.map(({ name, types }) => h("li", {}, link(name), types.map((type) => [" ", badge("plain", type)])));
      return [
        isDegraded && degraded("Items"),
        items.length > 0 ? h("ul.keys", {}, items) : !hasMore && !isDegraded && empty(none),
        hasMore ? h("button", { onclick }, "Show more") : items.length > 0 && note(counted(items.length, "in all", "in all")),
      ];
    });
  }
}
