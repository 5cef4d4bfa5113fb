// Shows the beginning of long bytes, and all of them on demand.

/** @import { Child } from "./types.js" */
import { LABEL_BYTES, indented, label, toHex, toText, visible } from "./bytes.js";
import { h } from "./dom.js";
import { size } from "./format.js";

/** A page is slow with more, since it is drawn at each look. */
const SHOWN_BYTES = 32 << 10;
/** The default limit of a value. A browser stalls with much more. */
const DIALOG_BYTES = 4 << 20;

/** @type {(name: string, bytes: Uint8Array, form: string, most: number) => Element} */
function box(name, bytes, form, most) {
  const [start, isCut] = [bytes.subarray(0, most), bytes.length > most];
  const text = form === "hex" ? null : toText(start, isCut);
  const shown = text === null ? toHex(start) : visible((form === "JSON" && indented(text)) || text);
  return h("pre", { tabindex: 0, role: "group", "aria-label": name }, shown, isCut && `\n… and ${size(bytes.length - most)} more`);
}

/** @type {(bytes: Uint8Array, form: string) => void} */
function openDialog(bytes, form) {
  const title = `All ${size(bytes.length)}`;
  const close = h("button", { onclick: () => { dialog.close(); } }, "Close");
  const content = [h("div.head", {}, h("h2", {}, title), close), box(title, bytes, form, DIALOG_BYTES)];
  const dialog = /** @type {HTMLDialogElement} */ (h("dialog.card", { "aria-label": title, onclose: () => { dialog.remove(); } }, content));
  document.body.append(dialog);
  dialog.showModal();
}

/**
 * A button that shows all bytes, if there are more than the `shown` ones.
 * @type {(bytes: Uint8Array, shown?: number, form?: string) => Child}
 */
export function showAll(bytes, shown = LABEL_BYTES, form = "text") {
  const onclick = () => { openDialog(bytes, form); };
  return bytes.length > shown && [" ", h("button.more", { type: "button", onclick }, `Show all ${size(bytes.length)}`)];
}

/**
 * A name or a value in one line.
 * @param {Uint8Array} bytes
 */
export function inLine(bytes) {
  return [h("span.key", {}, label(bytes)), showAll(bytes)];
}

/**
 * @param {Uint8Array} bytes
 * @param {string} form `text`, `JSON` or `hex`.
 */
export function valueBox(bytes, form) {
  return h("div.value", {}, box("Value", bytes, form, SHOWN_BYTES), showAll(bytes, SHOWN_BYTES, form));
}
