// The button that cancels membership requests: preview, question and result.

/** @import { Cancellation, Child, Loaded } from "./types.js" */
import { call, load } from "./api.js";
import { h, redraw } from "./dom.js";
import { count } from "./format.js";
import { badge, commands, when } from "./parts.js";

/** @type {(lead: string, cancellation: Cancellation) => Child} */
function effects(lead, { withdrawn, aborted, going_on, warnings }) {
  const change = aborted === null ? "" : ` (change ${count(aborted)})`;
  return [
    h("p", { role: "status" }, h("b", {}, lead), ` ${withdrawn.join("; ")}${change}.`),
    [going_on, ...warnings].map((warning) => warning && h("p", {}, badge("warn", "warning"), " ", commands(warning))),
  ];
}

/** @type {(text: string, onclick: () => unknown, kind?: string) => Child} */
function button(text, onclick, kind = "") {
  return h(`button.${kind}`, { type: "button", onclick, "data-key": text }, text);
}

export class Canceller {
  /** @type {Loaded<Cancellation> | undefined} */
  #answer;
  #isPreview = false;
  /** The requests that the page has shown last. */
  #requests = "";

  /** @param {boolean} isPreview */
  async #send(isPreview) {
    this.#isPreview = isPreview;
    this.#answer = {};
    const loading = load(this.#answer, call("/api/cancel", { dry_run: isPreview }));
    redraw();

    await loading;
    redraw();
  }

  #dismiss = () => {
    this.#answer = undefined;
    redraw();
  };

  /**
   * @param {string} requests Identifies the open and queued requests; empty if there are none.
   * @returns {Child}
   */
  view(requests) {
    // A question holds only for the requests that it has named, and a result until new ones come.
    if (requests !== this.#requests && (this.#isPreview || !this.#requests)) this.#answer = undefined;
    this.#requests = requests;

    const lead = this.#isPreview ? "This would cancel" : "Cancelled:";
    const buttons = this.#isPreview && this.#answer?.value
      ? [button("Let it go on", this.#dismiss), button("Yes, cancel it", () => this.#send(false), "danger")]
      : button("Cancel the change…", () => this.#send(true));
    return [
      this.#answer && when(this.#answer, (cancellation) => effects(lead, cancellation)),
      requests && h("div.row", { "data-key": "cancel" }, buttons),
    ];
  }
}
