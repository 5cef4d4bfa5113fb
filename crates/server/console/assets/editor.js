// Writes, merges and deletes the values of one key.

/** @import { Loaded, Name, Outcome, Value } from "./types.js" */
import { load, operate } from "./api.js";
import { fromBase64, fromHex, toBase64, toHex, toText, utf8 } from "./bytes.js";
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
 * What is being written, in place of the values of `seen`. A text field turns each end of a line into a
 * line feed, so `lineEnd` is what that stands for.
 * @typedef {{ seen: Outcome, text: string, lineEnd: string, type: string, isHex: boolean, remark: string }} Draft
 */

/** A text field hides or changes these. */
const CONTROLS = /[\p{Cc}--[\n\t]]/v;

/** @param {Draft} draft */
function bytesOfDraft({ text, lineEnd, isHex }) {
  return isHex ? fromHex(text) : utf8(text.replaceAll("\n", lineEnd));
}

/**
 * Spells the same bytes in hex if they are text, and as text if they are in hex.
 * @type {(draft: Draft) => Draft}
 * @throws If a text field cannot hold them.
 */
function respelled(draft) {
  const bytes = bytesOfDraft(draft);
  if (!draft.isHex) return { ...draft, text: toHex(bytes), lineEnd: "\n", isHex: true };

  const whole = toText(bytes);
  const lineEnd = whole?.includes("\r\n") ? "\r\n" : "\n";
  const lines = whole?.split(lineEnd);
  if (!lines || lines.some((line) => CONTROLS.test(line) || line.includes("\n"))) {
    throw new Error("The value stays in hex, since a text field would change or hide some of its bytes.");
  }
  return { ...draft, text: lines.join("\n"), lineEnd, isHex: false };
}

/** @type {(seen: Outcome, value: Value | undefined) => Draft} */
function draftOf(seen, value) {
  const draft = { seen, text: "", lineEnd: "\n", type: (value ?? seen.values?.[0])?.content_type ?? "", isHex: false, remark: "" };
  if (!value) return draft;
  const bytes = bytesOf(value);
  if (bytes.length > EDITED_BYTES) return { ...draft, remark: `A value of ${size(bytes.length)} is too large to edit here. A write replaces it.` };
  const isText = value.text !== undefined && !CONTROLS.test(value.text);
  return isText ? { ...draft, text: value.text ?? "" } : { ...draft, text: toHex(bytes), isHex: true };
}

/** @type {(one: Outcome, other: Outcome) => boolean} */
function differ(one, other) {
  return one.etag !== other.etag || JSON.stringify(one.values) !== JSON.stringify(other.values);
}

/** @type {(outcome: Outcome, base64: string | undefined) => boolean} Returns whether the key has just this value, or none. */
function holds({ values = [] }, base64) {
  return values.length === (base64 === undefined ? 0 : 1) && values.every((value) => toBase64(bytesOf(value)) === base64);
}

/**
 * Returns the fields by which a write keeps the ttl. `keep_ttl` needs a read that is not degraded.
 * @param {Outcome} now
 */
function sameTtl({ values = [], degraded }) {
  const neverExpires = values.some((value) => value.expires_ms === undefined);
  return degraded && neverExpires ? { ttl_ms: 0 } : { keep_ttl: values.length > 0 };
}

export class Editor {
  /** @type {Draft | undefined} Until something is typed, the form follows the key. */
  #draft;
  /** @type {Outcome | undefined} The values that a delete would remove, while it asks. */
  #doomed;
  /** @type {Loaded<string>} */
  #result = {};
  /** @type {Outcome | undefined} The key after the last operation. Its message is shown until the key changes. */
  #after;
  /** Counts the times that the fields were set anew. */
  #round = 0;
  #isBusy = false;

  /**
   * @param {Name} name
   * @param {(now: Outcome | undefined) => void} changed It gets the key after an operation, if that is known.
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
   * Reads the key first: in a last-writer keyspace, a context would not save a value that is new.
   * @param {Outcome | null} seen What the operation may replace; `null` for whatever there is.
   * @param {Draft | null} draft What it writes; `null` to delete.
   */
  async #apply(seen, draft) {
    const before = this.#draft;
    const base64 = draft ? toBase64(bytesOfDraft(draft)) : undefined;
    const now = await operate(this.name, { op: "get" });
    if (seen && differ(seen, now)) throw new Error("Nothing was done, since the key has changed.");
    if (now.degraded && now.last_writer) throw new Error("Nothing was done: too few replicas have answered to tell whether the key has changed.");
    const operation = draft ? { op: "put", base64, content_type: draft.type.trim() || undefined, ...sameTtl(now) } : { op: "delete" };
    await operate(this.name, { ...operation, context: now.context, if_match: now.etag });

    // The operation has succeeded even if this read fails.
    const after = await operate(this.name, { op: "get" }).catch(() => undefined);
    this.#after = after;
    const done = !draft ? "Deleted." : (seen?.values?.length ?? 0) > 1 ? "Merged." : "Written.";
    if (!this.#draft || this.#draft === before) {
      this.#draft = undefined;
      this.#round++;
      return done;
    }

    // What was typed meanwhile may replace the result of this operation, but not a write from elsewhere.
    if (after && holds(after, base64)) this.#draft = { ...this.#draft, seen: after };
    return `${done} What you have typed since is not written yet.`;
  }

  /** @type {(seen: Outcome | null, draft: Draft | null) => Promise<void>} */
  async #send(seen, draft) {
    if (this.#isBusy) return;
    [this.#isBusy, this.#result, this.#after] = [true, {}, undefined];
    redraw();

    // Typing clears the result, so this one is kept apart until it is there.
    /** @type {Loaded<string>} */
    const result = {};
    await load(result, this.#apply(seen, draft));
    [this.#isBusy, this.#result, this.#doomed] = [false, result, undefined];
    this.changed(this.#after);
    redraw();
    reload();
  }

  /** @param {Draft} draft */
  #respell(draft) {
    try {
      [this.#draft, this.#result] = [respelled(draft), {}];
    } catch (error) {
      this.#result = { error: /** @type {Error} */ (error) };
    }
    redraw();
  }

  /** @param {Outcome} now */
  #status(now) {
    if (this.#isBusy) return "Sending…";
    return this.#after && differ(this.#after, now) ? "" : this.#result.value;
  }

  /** @param {Outcome} now */
  view(now) {
    const values = now.values ?? [];
    const draft = this.#draft ?? draftOf(now, values.length > 1 ? undefined : values[0]);
    const edit = (/** @type {(event: Event) => Partial<Draft>} */ change) => (/** @type {Event} */ event) => {
      this.#draft = { ...(this.#draft ?? draft), ...change(event) };
      this.#result = {};
    };
    // Unlike `disabled`, this leaves a button its focus.
    const busy = { "aria-disabled": this.#isBusy && "true" };
    const press = (/** @type {string} */ text, /** @type {() => unknown} */ act, kind = "") => {
      const onclick = () => {
        if (!this.#isBusy) act();
        redraw();
      };
      return h(`button.${kind}`, { type: "button", onclick, ...busy }, text);
    };
    const [doomed, isStale] = [this.#doomed, !this.#isBusy && draft.seen !== now && differ(draft.seen, now)];
    const deletion = doomed
      ? [press("Keep it", () => (this.#doomed = undefined)), press("Yes, delete it", () => this.#send(doomed, null), "danger")]
      : values.length > 0 && press("Delete…", () => (this.#doomed = now));
    const [key, typed] = [`${this.#round}`, () => this.#draft ?? draft];
    return card(
      values.length > 1 ? "Merge the siblings" : "Write",
      note(values.length > 1 && `Type what the key should hold. It replaces all ${counted(values.length, "sibling")}.`),
      h(
        "form.editor",
        { onsubmit: submitted(() => this.#send(typed().seen, typed())) },
        draft.remark && h("p.note", {}, draft.remark),
        draft.lineEnd !== "\n" && h("p.note", {}, "Lines are written with CR LF at their ends, as the value has them."),
        isStale && h("p.stale", { "data-key": "stale" }, "The key has changed since you began; its value is above. ", press("Write over it", () => this.#send(null, typed()))),
        field("New value", h("textarea", { "data-key": `${key} ${draft.isHex}`, rows: 4, spellcheck: "false", required: draft.remark !== "" || values.length > 1, oninput: edit((event) => ({ text: valueOf(event) })) }, draft.text)),
        h(
          "div.row",
          {},
          field("Content type", h("input", { "data-key": key, value: draft.type, oninput: edit((event) => ({ type: valueOf(event) })) })),
          h("label.check", {}, h("input", { type: "checkbox", checked: draft.isHex, onchange: () => { this.#respell(typed()); } }), "The value is in hex"),
          h("button.primary", { "data-key": "write", ...busy }, values.length > 1 ? "Merge" : "Write"),
          deletion,
          h("span.done", { role: "status" }, this.#status(now)),
        ),
        failure(this.#result.error),
      ),
    );
  }
}
