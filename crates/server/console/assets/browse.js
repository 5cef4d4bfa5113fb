// Lists the keys of a keyspace with their types.

/** @import { Page } from "./types.js" */
import { keyspacePath } from "./api.js";
import { toBase64, toPercent, utf8 } from "./bytes.js";
import { keyForm } from "./data.js";
import { h, redraw, submitted } from "./dom.js";
import { Listing } from "./listing.js";
import { address, card, field, keyLink, note } from "./parts.js";

/**
 * @param {URLSearchParams} fields
 * @returns {Page}
 */
export function browse(fields) {
  const [keyspace, prefix] = [fields.get("keyspace") ?? "default", fields.get("prefix") ?? ""];
  const keys = new Listing(keyspacePath(keyspace, `keys?prefix=${toPercent(utf8(prefix))}&types`));
  const onsubmit = submitted((of) => {
    if (of("prefix") === prefix) void keys.refresh().then(redraw);
    else location.hash = address("browse", { keyspace, prefix: of("prefix") });
  });
  const ofKey = (/** @type {Uint8Array} */ name) => keyLink({ keyspace, key: toBase64(name), sort: "" });
  return {
    title: keyspace,
    load: () => keys.begin(),
    resume: () => keys.refresh(),
    view: () => [
      h("p.crumbs", {}, h("a", { href: "#/data" }, "Data")),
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
