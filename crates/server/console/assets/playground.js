// The buttons that only the playground has.

/** @import { Cluster, Loaded } from "./types.js" */
import { call, load } from "./api.js";
import { h, redraw, reload } from "./dom.js";
import { address, commands, failure, note } from "./parts.js";

/** @typedef {{ name: string, is_running: boolean, is_cut_off: boolean }} Toy */

/** @type {Loaded<{ nodes: Toy[] }>} */
const state = {};
/** @type {Loaded<{ said: string }>} */
let last = { value: { said: "These nodes are real, and yours to break. Kill one, or cut the network." } };
let isBusy = false;

export function loadPlayground() {
  return load(state, call("/playground"));
}

/** @type {(text: string, action: string, kind?: string) => Element} */
function button(text, action, kind = "") {
  const onclick = async () => {
    if (isBusy) return;
    isBusy = true;
    redraw();

    /** @type {typeof last} */
    const result = {};
    await load(result, call(`/playground/${action}`, {}));
    await loadPlayground();
    [last, isBusy] = [result, false];
    redraw();
    reload();
  };
  return h(`button.${kind}`, { onclick, "aria-disabled": isBusy && "true" }, text);
}

/** @param {string} key */
function look(key) {
  return h("a", { href: address("key", { keyspace: "default", key: btoa(key) }) }, `Look at the ${key}`);
}

/** @param {Cluster | undefined} cluster */
export function playground(cluster) {
  const nodes = state.value?.nodes ?? [];
  const toggle = (/** @type {Toy} */ { name, is_running }) => {
    if (is_running) return button(`Kill ${name}`, `kill/${name}`);
    // A node that has left, or whose join was cancelled, would only stop again.
    const hasLeft = cluster?.members.every((member) => member.name !== name);
    return hasLeft ? note(`${name} has left`) : button(`Start ${name}`, `start/${name}`, "primary");
  };
  const isCut = nodes.some((node) => node.is_cut_off);
  const actions = [
    button("Add a node", "add"),
    button("Write on both sides", "write"),
    isCut ? button("Heal the network", "heal", "primary") : button("Cut the network", "cut"),
  ];
  return h(
    "section.playground",
    { "aria-label": "Playground", "data-key": "playground", tabindex: -1 },
    // The buttons of the nodes come last, so that a new one moves no other.
    h("div.row", {}, h("b", {}, "Playground"), h("div.row", {}, actions), h("div.row", {}, nodes.map(toggle))),
    h("p", {}, h("span", { role: "status" }, commands(last.value?.said ?? "")), " ", look("cart"), " · ", look("note")),
    failure(last.error),
  );
}
