// Writes, merges and deletes the values of one key.

/** @import { Loaded, Name, Outcome, Value } from "./types.js" */
import { load, operate } from "./api.js";
import { fromBase64, fromHex, toBase64, toHex, utf8 } from "./bytes.js";
import { h, redraw, reload, submitted, valueOf } from "./dom.js";
import { counted, size } from "./format.js";
import { card, failure, field, note } from "./parts.js";

/** A text field is slow with more. */
const EDITED_BYTES = 256 << 10;

/** @type {WeakMap<Value, Uint8Array>} */
const decoded = new WeakMap();

/** @param {Value} value */
export function bytesOf(value) {
  const bytes = decoded.get(value) ?? (value.text === undefined ? fromBase64(value.base64 ?? "") : utf8(value.text));
  decoded.set(value, bytes);
  return bytes;
}

/**
 * What is being written. It replaces the values of `seen`, and none that have come since.
 * @typedef {{ seen: Outcome, text: string, type: string, isHex: boolean, remark: string }} Draft
 */

/** @type {(seen: Outcome, value: Value | undefined) => Draft} */
function draftOf(seen, value) {
  const draft = { seen, text: "", type: value?.content_type ?? "", isHex: false, remark: "" };
  if (!value) return draft;
  const bytes = bytesOf(value);
  if (bytes.length > EDITED_BYTES) return { ...draft, remark: `A value of ${size(bytes.length)} is too large to edit here. A write replaces it.` };
  // A text field would change carriage returns.
  const isText = value.text !== undefined && !value.text.includes("\r");
  return isText ? { ...draft, text: value.text ?? "" } : { ...draft, text: toHex(bytes), isHex: true };
}

export class Editor {
  /** @type {Draft | undefined} Until something is typed, the form follows the key. */
  #draft;
  /** @type {Outcome | undefined} The values that a delete would remove, while it asks. */
  #doomed;
  /** @type {Loaded<string>} */
  #result = {};
  /** Counts the times that the fields were set anew. */
  #round = 0;
  #isBusy = false;

  /**
   * @param {Name} name
   * @param {() => void} changed
   */
  constructor(name, changed) {
    this.name = name;
    this.changed = changed;
  }

  /**
   * @param {Outcome} seen
   * @param {Value} value
   */
  begin(seen, value) {
    this.#draft = draftOf(seen, value);
    this.#round++;
    redraw();
    document.querySelector("textarea")?.focus();
  }

  /**
   * @param {Outcome} seen
   * @param {() => object} operation
   * @param {string} done
   */
  async #send(seen, operation, done) {
    if (this.#isBusy) return;
    this.#isBusy = true;
    const send = async () => {
      await operate(this.name, { ...operation(), context: seen.context, if_match: seen.etag });
      this.#draft = undefined;
      this.#round++;
      return done;
    };
    this.#result = {};
    await load(this.#result, send());
    [this.#isBusy, this.#doomed] = [false, undefined];
    this.changed();
    reload();
  }

  /** @param {Draft} draft */
  #write({ seen, text, type, isHex }) {
    const expires = seen.values?.some((value) => value.expires_ms !== undefined);
    const base64 = () => toBase64(isHex ? fromHex(text) : utf8(text));
    const operation = () => ({ op: "put", base64: base64(), content_type: type.trim() || undefined, keep_ttl: expires });
    return this.#send(seen, operation, (seen.values?.length ?? 0) > 1 ? "Merged." : "Written.");
  }

  /** @param {Outcome} now */
  view(now) {
    const values = now.values ?? [];
    const draft = this.#draft ?? draftOf(now, values[0]);
    const edit = (/** @type {(event: Event) => Partial<Draft>} */ change) => (/** @type {Event} */ event) => {
      this.#draft = { ...(this.#draft ?? draft), ...change(event) };
      this.#result = {};
    };
    const press = (/** @type {string} */ text, /** @type {() => unknown} */ act, kind = "") => {
      const onclick = () => {
        act();
        redraw();
      };
      return h(`button.${kind}`, { type: "button", onclick }, text);
    };
    const [doomed, isStale] = [this.#doomed, draft.seen.context !== now.context || draft.seen.etag !== now.etag];
    const deletion = doomed
      ? [press("Keep it", () => (this.#doomed = undefined)), press("Yes, delete it", () => this.#send(doomed, () => ({ op: "delete" }), "Deleted."), "danger")]
      : values.length > 0 && press("Delete…", () => (this.#doomed = now));
    const key = `${this.#round}`;
    const isChecked = (/** @type {Event} */ event) => /** @type {HTMLInputElement} */ (event.target).checked;
    return card(
      values.length > 1 ? "Merge the siblings" : "Write",
      note(values.length > 1 && `Type what the key should hold. It replaces all ${counted(values.length, "sibling")}.`),
      h(
        "form.editor",
        { onsubmit: submitted(() => this.#write(this.#draft ?? draft)) },
        draft.remark && h("p.note", {}, draft.remark),
        isStale && h("p.stale", { "data-key": "stale" }, "The key has changed since you began. Your write will not replace what is new. ", press("Replace that too", () => (this.#draft = { ...(this.#draft ?? draft), seen: now }))),
        field("New value", h("textarea", { "data-key": key, rows: 4, spellcheck: "false", required: draft.remark !== "", oninput: edit((event) => ({ text: valueOf(event) })) }, draft.text)),
        h(
          "div.row",
          {},
          field("Content type", h("input", { "data-key": key, value: draft.type, oninput: edit((event) => ({ type: valueOf(event) })) })),
          h("label.check", {}, h("input", { "data-key": key, type: "checkbox", checked: draft.isHex, onchange: edit((event) => ({ isHex: isChecked(event) })) }), "The value is in hex"),
          h("button.primary", { "data-key": "write" }, values.length > 1 ? "Merge" : "Write"),
          deletion,
          h("span.done", { role: "status" }, this.#result.value),
        ),
        failure(this.#result.error),
      ),
    );
  }
}
