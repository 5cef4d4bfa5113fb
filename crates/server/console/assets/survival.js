// What the loss of a zone would cost.

/** @import { Child, Survival } from "./types.js" */
import { h } from "./dom.js";
import { badge, commands } from "./parts.js";

/**
 * The warnings, and a list for each set of zones with like effects.
 * @param {Survival} survival
 * @param {string} lead It stands before each heading.
 * @returns {Child}
 */
export function zoneLosses({ zone_losses, warnings }, lead = "") {
  return [
    warnings.map((warning) => h("p", {}, badge("warn", "warning"), " ", commands(warning))),
    zone_losses.map(({ heading, lines }) => h("div.losses", {}, h("h3", {}, lead + heading), h("ul", {}, lines.map((line) => h("li", {}, line))))),
  ];
}
