// Deletes all data of a key.

/** @import { Loaded, Name } from "./types.js" */
import { load, operate } from "./api.js";
import { h, redraw, reload } from "./dom.js";
import { card, failure, note } from "./parts.js";

const DELETED = "The whole key was deleted.";

export class Deletion {
  /** @type {"idle" | "asking" | "busy"} */
  #stage = "idle";
  /** @type {Loaded<string>} */
  #result = {};

  /**
   * @param {Name} name
   * @param {() => void} changed
   */
  constructor(name, changed) {
    this.name = name;
    this.changed = changed;
  }

  /** @param {"idle" | "asking" | "busy"} stage */
  #enter(stage) {
    this.#stage = stage;
    this.#result = {};
    redraw();
  }

  async #deletePages() {
    /** @type {string | undefined} */
    let cursor;
    let isDegraded = false;
    do {
      const outcome = await operate(this.name, { op: "delete_all", cursor });
      cursor = outcome.cursor;
      isDegraded ||= outcome.degraded === true;
    } while (cursor);
    return isDegraded ? "What was found is deleted. Too few replicas have answered, so the key may have more." : DELETED;
  }

  async #run() {
    this.#enter("busy");
    await load(this.#result, this.#deletePages());
    this.#stage = "idle";
    this.changed();
    redraw();
    reload();
  }

  /**
   * @param {boolean} isOffered Whether the key has more than the value that the editor deletes.
   * @param {boolean} hasValue
   */
  view(isOffered, hasValue) {
    // The key was written again.
    if ((isOffered || hasValue) && this.#result.value === DELETED) this.#result = {};
    const { value, error } = this.#result;
    if (!isOffered && !value && !error) return null;

    const controls = {
      idle: h("button", { onclick: () => { this.#enter("asking"); } }, "Delete the whole key…"),
      asking: [h("span", {}, "This cannot be undone."), h("button", { onclick: () => { this.#enter("idle"); } }, "Keep it"), h("button.danger", { onclick: () => this.#run() }, "Yes, delete all of it")],
      busy: note("Deleting…"),
    };
    const row = h("div.row", {}, isOffered && controls[this.#stage], h("span.done", { role: "status" }, value));
    return card("Whole key", note("its value, items, counter, set and map"), row, failure(error));
  }
}
