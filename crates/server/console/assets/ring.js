// Draws the ring: a track for each copy, in the colours of its owners.

/** @import { Child, Cluster, Member } from "./types.js" */
import { h, svg } from "./dom.js";
import { count, counted } from "./format.js";

export const COLOURS = 12;
const [OUTER, INNER] = [96, 56];

/** @type {(turn: number, radius: number) => string} */
function point(turn, radius) {
  const angle = turn * 2 * Math.PI;
  return `${(radius * Math.sin(angle)).toFixed(2)} ${(-radius * Math.cos(angle)).toFixed(2)}`;
}

/** @type {(from: number, to: number, radius: number) => string} */
function arc(from, to, radius) {
  // In halves, since an arc cannot end where it begins.
  const half = (/** @type {number} */ end) => `A${radius} ${radius} 0 0 1 ${point(end, radius)}`;
  return `M${point(from, radius)}${half((from + to) / 2)}${half(to)}`;
}

/**
 * @param {Cluster} cluster
 * @param {(member: Member, at: number) => string} paint Returns the classes of a member's arcs.
 * @param {[string, string]} centre
 * @param {number} [marked] A place on the ring, from 0 to 1.
 */
export function ring(cluster, paint, centre, marked) {
  const { arcs, members } = cluster;
  const tracks = Math.max(1, ...arcs.map((owners) => owners.length));
  const width = (OUTER - INNER) / tracks;
  const classes = members.map(paint);
  /** @type {Map<string, string>} */
  const paths = new Map();
  for (let track = 0; track < tracks; track++) {
    const kinds = arcs.map((owners) => classes[owners[track] ?? -1]);
    let from = 0;
    kinds.forEach((kind, at) => {
      if (kind === kinds[at + 1] && at + 1 < kinds.length) return;
      const piece = arc(from / arcs.length, (at + 1) / arcs.length, OUTER - width * (track + 0.5));
      if (kind) paths.set(kind, (paths.get(kind) ?? "") + piece);
      from = at + 1;
    });
  }
  const label = `A ring of ${counted(cluster.partitions, "partition")}: ${centre.join(", ")}`;
  return svg(
    "svg",
    { class: "ring", viewBox: "-104 -104 208 208", role: "img", "aria-label": label },
    [...paths].map(([kind, d]) => svg("path", { class: `arc ${kind}`, d, "stroke-width": width * 0.86 })),
    marked !== undefined && svg("path", { class: "pointer", d: `M${point(marked, INNER - 6)}L${point(marked, OUTER + 6)}` }),
    svg("text", { class: "large", y: 2 }, centre[0]),
    svg("text", { y: 17 }, centre[1]),
  );
}

/** @param {string} kind */
export function swatch(kind) {
  return h(`span.swatch.${kind}`);
}

/** @param {Member} member */
export function isAway({ state }) {
  return state === "down" || state === "cut";
}

/**
 * The ring with its legend. Beyond the colours that can be told apart, it shows zones.
 * @param {Cluster} cluster
 * @param {boolean} byZone
 * @returns {Child}
 */
export function ringWithLegend(cluster, byZone) {
  const zones = [...new Set(cluster.members.map((member) => member.zone))].sort();
  const colour = (/** @type {number} */ at) => `c${at % COLOURS}`;
  /** @type {(member: Member, at: number) => string} */
  const paint = (member, at) => (isAway(member) ? "away" : colour(byZone ? zones.indexOf(member.zone) : at));
  const entry = (/** @type {string} */ zone, /** @type {number} */ at) => {
    const members = cluster.members.filter((member) => member.zone === zone);
    const node = (/** @type {Member} */ member) =>
      h("span", {}, swatch(paint(member, cluster.members.indexOf(member))), member.name);
    const content = byZone ? h("span", {}, swatch(colour(at)), counted(members.length, "node")) : members.map(node);
    return h("li", {}, h("span.note", {}, `zone ${zone}`), content);
  };
  const away = cluster.members.filter(isAway).length;
  return [
    ring(cluster, paint, [count(cluster.partitions), `partitions × ${cluster.replicas}`]),
    h(
      "ul.legend",
      {},
      zones.slice(0, COLOURS).map(entry),
      zones.length > COLOURS && h("li.note", {}, `and ${counted(zones.length - COLOURS, "more zone")}`),
      byZone && away > 0 && h("li", {}, h("span", {}, swatch("away"), `${count(away)} unreachable`)),
    ),
  ];
}
