// The page of membership changes.

/** @import { Change, Child, Cluster, Loaded, Member, Page, Preview } from "./types.js" */
import { call, load } from "./api.js";
import { Canceller } from "./cancel.js";
import { h, redraw, submitted } from "./dom.js";
import { command, count, counted, size } from "./format.js";
import { Window, bar, card, choice, commands, empty, field, memberField, names, note, stateBadge, table, when } from "./parts.js";
import { isAway, swatch } from "./ring.js";
import { zoneLosses } from "./survival.js";

const STAGES = ["announced", "writes go to both rings", "data is moved", "reads use the new ring", "writes use the new ring", "finished"];

/**
 * A bar for each node: the partitions that it keeps, gains and loses.
 * @type {(cluster: Cluster, preview: Preview, window: Window) => Child}
 */
function moves(cluster, { moves, bytes, keys, nodes, ...survival }, window) {
  const most = Math.max(1, ...nodes.map((node) => node.partitions + node.gains));
  const row = (/** @type {Preview["nodes"][0]} */ { node, partitions, gains, losses }) => [
    h("b", {}, cluster.members.find((member) => member.id === node)?.name ?? "the new node"),
    h("div.wide", {}, bar([[(partitions - losses) / most, "faint"], [losses / most, "c2"], [gains / most, "c1"]])),
    gains > 0 ? `+${count(gains)}` : "",
    losses > 0 ? `−${count(losses)}` : "",
    count(partitions + gains - losses),
  ];
  const sorted = [...nodes].sort((one, other) => other.gains - other.losses - (one.gains - one.losses));
  const ends = [...sorted.filter((node) => node.losses === node.partitions), ...sorted.filter((node) => node.losses !== node.partitions)];
  return [
    h("p", {}, h("b", {}, `${counted(moves, "copy", "copies")} of partitions move`), `: about ${size(bytes)} in ${counted(keys, "key")}.`),
    zoneLosses(survival, "after the change, "),
    h("p.legend", {}, [["faint", "kept"], ["c2", "handed over"], ["c1", "received"]].map(([kind = "", text]) => h("span", {}, swatch(kind), text))),
    window.show(ends, (some) => table("What moves", ["Node", "Partitions", ">Gains", ">Loses", ">Then has"], some.map(row))),
  ];
}

/** @type {(cluster: Cluster, change: Change) => string} */
function summary(cluster, { joining, leaving, removing, altered }) {
  /** @type {[string[], string, string][]} */
  const parts = [[joining, "joins", "join"], [leaving, "leaves", "leave"], [removing, "is removed", "are removed"], [altered, "changes its weight or zone", "change their weights or zones"]];
  const said = parts.filter(([ids]) => ids.length > 0).map(([ids, one, many]) => `${names(cluster, ids)} ${ids.length === 1 ? one : many}`);
  return said.join("; ") || "The number of replicas changes";
}

/** @type {(cluster: Cluster, id: string) => string} Returns a node's name, or its id if another node has that name too. */
function operand({ members }, id) {
  const name = members.find((member) => member.id === id)?.name;
  return name && members.every((member) => member.id === id || member.name !== name) ? name : id;
}

/** @type {(cluster: Cluster, away: Member) => Child} */
function advice(cluster, { id, name, state }) {
  if (state !== "down") return "Repair the network between the nodes.";
  return [`Start ${name} again, or run `, h("code", {}, command("remove", {}, operand(cluster, id))), " if it is permanently lost."];
}

/** @type {(cluster: Cluster, change: Change, window: Window) => Child} */
function progress(cluster, change, window) {
  const stageOf = (/** @type {Member} */ { mark }) => (mark?.startsWith(`${change.number}/`) ? Number(mark.split("/").at(-1)) : 0);
  const involved = cluster.members.filter(({ id, partitions }) => !change.removing.includes(id) && (partitions > 0 || change.joining.includes(id)));

  // A change goes on without members that are away, unless the nodes say that it needs them.
  const needed = involved.filter((member) => !isAway(member) || change.blocked_by.includes(member.id));
  const reached = Math.min(...needed.map(stageOf));
  const away = needed.filter(isAway);

  const row = (/** @type {Member} */ member) => {
    const { transfers } = member;
    return [
      h("b", {}, member.name),
      stateBadge(member),
      STAGES[stageOf(member) - 1] ?? "has not begun",
      transfers
        ? [`${count(transfers.complete)} of ${counted(transfers.partitions, "partition")}, ${size(transfers.bytes)} at ${size(transfers.bytes_per_second)}/s`, bar([[transfers.complete / transfers.partitions, "c1"]])]
        : "–",
    ];
  };
  const last = [...involved].sort((one, other) => stageOf(one) - stageOf(other) || Number(!one.transfers) - Number(!other.transfers));
  const [first] = away;
  return [
    h("p.lead", {}, `${summary(cluster, change)}.`),
    first
      ? h("p.stale", {}, h("b", {}, `It waits for ${names(cluster, away.map(({ id }) => id))}. `), advice(cluster, first))
      : h("p", {}, change.blocked_by.length > 0 ? `It waits for ${names(cluster, change.blocked_by)}.` : change.duty && `It waits until ${change.duty}.`),
    h("ol.stages", {}, STAGES.map((stage, at) => h(`li.${at < reached ? "past" : ""}`, { "aria-current": at === reached && "step" }, stage))),
    window.show(last, (some) => table("Progress", ["Node", "State", "Stage", "Receives"], some.map(row))),
  ];
}

/** @returns {Page} */
export function changes() {
  /** @type {{ open: Loaded<Preview>, planned?: Loaded<Preview> }} */
  const loaded = { open: {} };
  let [kind, toRun, previewed] = ["join", "", ""];
  const canceller = new Canceller();
  const windows = { nodes: new Window(12), open: new Window(12), planned: new Window(12), pending: new Window(5) };

  /** @param {Cluster} cluster */
  function planner(cluster) {
    const onsubmit = submitted(async (of) => {
      const isJoin = kind === "join";
      const place = { zone: of("zone"), weight: of("weight") };
      const query = new URLSearchParams(isJoin ? place : { [kind]: of("node") });
      toRun = isJoin ? command(kind, { seed: cluster.members[0]?.address ?? "", ...place }) : command(kind, {}, operand(cluster, of("node")));
      await load((loaded.planned = {}), call(`/api/preview?${query.toString()}`));
      redraw();
    });
    const ofJoin = [
      field("Zone", h("input", { name: "zone", value: cluster.members[0]?.zone, required: true })),
      field("Weight", h("input", { name: "weight", type: "number", min: 1, max: 4294967295, value: 100, required: true })),
    ];
    const choose = (/** @type {string} */ chosen) => ([kind, loaded.planned] = [chosen, undefined]);
    return card(
      "What would move?",
      choice("Change", ["join", "leave", "remove"], kind, choose),
      h("form.row", { onsubmit }, kind === "join" ? ofJoin : memberField("Node", cluster.members), h("button.primary", {}, "Preview")),
      loaded.planned && when(loaded.planned, (preview) => [moves(cluster, preview, windows.planned), h("p", {}, "This changes nothing. To do it: ", h("code", {}, toRun))]),
    );
  }

  return {
    title: "Changes",
    async load({ change }) {
      const open = change ? JSON.stringify([change.number, change.joining, change.removing]) : "";
      if (open && (open !== previewed || loaded.open.error)) await load((loaded.open = {}), call("/api/preview"));
      previewed = open;
    },
    view(cluster) {
      const { change, pending, replicas_asked } = cluster;
      const requests = [change?.number, replicas_asked, ...pending.map(({ node, wish }) => `${node} ${wish}`)].filter(Boolean).join();
      // Each request waits for a moment. One that needs an operator is also among the problems.
      const wish = (/** @type {Cluster["pending"][0]} */ { node, wish, waits_for }) =>
        h("p", {}, h("b", {}, `${names(cluster, [node])} asks to ${wish}. `), commands(`The request waits because ${waits_for}.`));
      return [
        h("h1", {}, "Changes"),
        card(
          "In progress",
          change && note(`change ${count(change.number)}`),
          change ? progress(cluster, change, windows.nodes) : !requests && empty("The members are not changing."),
          windows.pending.show(pending, (some) => some.map(wish)),
          replicas_asked && h("p", {}, `${counted(replicas_asked, "replica")} of each key ${replicas_asked === 1 ? "is" : "are"} requested.`),
          canceller.view(requests),
          change && pending.length === 0 && h("div", { "data-key": "moves" }, when(loaded.open, (preview) => moves(cluster, { ...preview, warnings: [] }, windows.open))),
        ),
        planner(cluster),
      ];
    },
  };
}
