// The page of events.

/** @import { Cluster, ClusterEvent, Page } from "./types.js" */
import { h } from "./dom.js";
import { list, span, time } from "./format.js";
import { Window, badge, card, choice, commands, empty, table } from "./parts.js";

/** @type {Record<string, string[] | undefined>} */
const KINDS = {
  all: undefined,
  nodes: ["start", "down", "back", "join", "leave", "abort"],
  "admin commands": ["order"],
  problems: ["problem", "resolved"],
};

/** @param {ClusterEvent} event */
export function tone({ kind }) {
  if (kind === "down") return "bad";
  if (kind === "problem" || kind === "abort") return "warn";
  return kind === "back" || kind === "resolved" ? "good" : "plain";
}

/**
 * @param {Cluster} cluster
 * @param {ClusterEvent[]} events
 */
export function eventTable(cluster, events) {
  if (events.length === 0) return empty("Nothing of this kind has happened.");
  const row = (/** @type {ClusterEvent} */ event) => [
    time(event.time_ms),
    badge(tone(event), event.kind === "order" ? "admin" : event.kind),
    h("span.prose", {}, event.kind === "order" ? `${event.text}, by ${event.by ?? "?"}` : commands(event.text)),
    list(event.seen_by),
    span(cluster.now_ms - event.time_ms),
  ];
  return table("Events", ["Time", "Event", "What", "Seen by", ">Age"], events.map(row));
}

/** @returns {Page} */
export function events() {
  let shown = "all";
  const window = new Window(50);
  return {
    title: "Events",
    view(cluster) {
      const wanted = cluster.events.filter((event) => KINDS[shown]?.includes(event.kind) ?? true).reverse();
      const down = cluster.members.filter((member) => member.failure !== null).map((member) => member.name);
      const filter = choice("Kind", Object.keys(KINDS), shown, (kind) => (shown = kind));
      return [
        h("h1", {}, "Events"),
        card("The latest first", filter, window.show(wanted, (some) => eventTable(cluster, some))),
        down.length > 0 && h("p.note", {}, `Events that only ${list(down)} saw may be missing.`),
        cluster.events.length >= 300 && h("p.note", {}, commands("These are the last 300. `dynamokv events` has all that the nodes remember.")),
      ];
    },
  };
}
