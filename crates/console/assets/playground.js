// The buttons that only the playground has.

/** @import { Loaded } from "./types.js" */
import { call, load } from "./api.js";
import { h, reload } from "./dom.js";
import { address, commands, failure } from "./parts.js";

/** @typedef {{ name: string, is_running: boolean, is_cut_off: boolean }} Toy */

/** @type {Loaded<{ nodes: Toy[] }>} */
const state = {};
/** @type {Loaded<{ said: string }>} */
let last = { value: { said: "These nodes are real, and yours to break. Kill one, or cut the network." } };

export function loadPlayground() {
  return load(state, call("/playground"));
}

/** @type {(text: string, action: string, kind?: string) => Element} */
function button(text, action, kind = "") {
  const onclick = async () => {
    /** @type {typeof last} */
    const result = {};
    await load(result, call(`/playground/${action}`, {}));
    last = result;
    reload();
  };
  return h(`button.${kind}`, { onclick }, text);
}

/** @param {string} key */
function look(key) {
  return h("a", { href: address("key", { keyspace: "default", key: btoa(key) }) }, `Look at the ${key}`);
}

export function playground() {
  const nodes = state.value?.nodes ?? [];
  const toggle = (/** @type {Toy} */ { name, is_running }) =>
    is_running ? button(`Kill ${name}`, `kill/${name}`) : button(`Start ${name}`, `start/${name}`, "primary");
  const isCut = nodes.some((node) => node.is_cut_off);
  const actions = [
    button("Add a node", "add"),
    button("Write on both sides", "write"),
    isCut ? button("Heal the network", "heal", "primary") : button("Cut the network", "cut"),
  ];
  return h(
    "section.playground",
    { "aria-label": "Playground", "data-key": "playground" },
    // The buttons of the nodes come last, so that a new one moves no other.
    h("div.row", {}, h("b", {}, "Playground"), h("div.row", {}, actions), h("div.row", {}, nodes.map(toggle))),
    h("p", {}, h("span", { role: "status" }, commands(last.value?.said ?? "")), " ", look("cart"), " · ", look("note")),
    failure(last.error),
  );
}
