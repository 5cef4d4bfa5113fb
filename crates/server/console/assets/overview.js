// The first page: health, ring, members and load.

/** @import { Child, Cluster, Loaded, Member, Page, Survival } from "./types.js" */
import { call, load } from "./api.js";
import { chart } from "./chart.js";
import { h, redraw, valueOf } from "./dom.js";
import { eventTable } from "./events.js";
import { count, counted, latency, list, rate, size, span, time } from "./format.js";
import { Window, badge, card, choice, commands, empty, isArriving, note, stateBadge, table } from "./parts.js";
import { COLOURS, isAway, ringWithLegend } from "./ring.js";
import { zoneLosses } from "./survival.js";

/** @type {(cluster: Cluster, member: Member) => string} */
function since({ now_ms }, { down_since_ms }) {
  return down_since_ms === null ? "" : `since ${time(down_since_ms)}, for ${span(now_ms - down_since_ms)}`;
}

/** @param {Cluster} cluster */
function health(cluster) {
  const { level, sentence, help } = cluster.health;
  const away = cluster.members.filter((member) => isAway(member) && member.down_since_ms !== null).slice(0, 3);
  const isChanging = cluster.change !== null || cluster.pending.length > 0;
  return h(
    `section.health.${level}`,
    { "aria-label": "Health" },
    h("h1", { "aria-live": "polite" }, sentence),
    away.map((member) => h("p", {}, `${member.name} has been unreachable ${since(cluster, member)}.`)),
    help !== null && h("p", {}, h("b", {}, "What helps: "), commands(help)),
    isChanging && h("p", {}, h("a", { href: "#/changes" }, "See the change of members, and what it waits for")),
  );
}

/**
 * @param {Cluster["problems"]} problems
 * @returns {Child}
 */
function problemList(problems) {
  const items = problems.map(({ kind, what, help, lasts_ms, not_ready, nodes }) =>
    h(
      "li",
      {},
      h("p", {}, badge(not_ready ? "bad" : "warn", kind), " ", commands(what), " ", note(`on ${list(nodes)}, for ${span(lasts_ms)}`)),
      h("p.note", {}, commands(help)),
    ),
  );
  return h("ul.problems", {}, items);
}

/** @type {(text: string | null) => Child} */
function below(text) {
  return text && [" ", h("span.note.below", {}, text)];
}

/** @type {(used: number | null | undefined, room: number | null | undefined, describe: (room: string) => string) => Child} */
function usage(used, room, describe) {
  return [typeof used === "number" ? size(used) : "–", typeof room === "number" && below(describe(size(room)))];
}

/** @type {(cluster: Cluster, members: Member[]) => Child} */
function memberTable(cluster, members) {
  if (members.length === 0) return empty("No node has this name, zone or address.");
  const row = (/** @type {Member} */ member) => [
    h("b", { title: member.id }, member.name),
    [stateBadge(member), below(since(cluster, member) || (member.state === "down" || isArriving(member) ? "" : member.failure))],
    member.zone,
    member.address,
    count(member.partitions),
    member.requests === null ? "–" : rate(member.requests),
    member.hints_for > 0 ? badge("warn", count(member.hints_for)) : "0",
    usage(member.resources?.memory, member.resources?.memory_limit, (limit) => `of ${limit}`),
    usage(member.resources?.disk, member.resources?.disk_free, (free) => `${free} free`),
    member.uptime_ms === null ? "–" : h("span", { title: `release ${member.version ?? ""}` }, span(member.uptime_ms)),
  ];
  const columns = ["Node", "State", "Zone", "Address", ">Partitions", ">Requests", ">Hints for it", ">Memory", ">Disk", ">Up for"];
  return table("Members", columns, members.map(row));
}

/** @param {Cluster} cluster */
function charts(cluster) {
  if (cluster.points.length === 0) return empty("The first figures come within ten seconds.");
  return h(
    "div.charts",
    {},
    chart(cluster, "Requests", [["reads", 1, "c0"], ["writes", 2, "c1"]], rate),
    chart(cluster, "Latency", [["median", 4, "c0"], ["99th percentile", 5, "c3"]], latency),
    chart(cluster, "Errors", [["failed", 3, "away"]], rate),
    chart(cluster, "Hints", [["kept for other nodes", 6, "c2"]], count),
  );
}

/** @returns {Page} */
export function overview() {
  let [colours, filter] = ["nodes", ""];
  const [members, problems] = [new Window(12), new Window(4)];
  /** @type {Loaded<Survival>} */
  const survival = {};
  const oninput = (/** @type {Event} */ event) => {
    filter = valueOf(event).trim();
    redraw();
  };
  return {
    title: "Overview",
    load: () => load(survival, call("/api/survival")),
    view(cluster) {
      const isLarge = cluster.members.length > COLOURS;
      const wanted = cluster.members
        .filter(({ name, zone, address }) => [name, zone, address].some((text) => text.includes(filter)))
        .sort((one, other) => (isLarge ? Number(one.state === "up") - Number(other.state === "up") : 0));
      const search = h("input", { type: "search", "aria-label": "Find a node", placeholder: "Find a node", oninput });
      const ring = cluster.arcs.length > 0 ? ringWithLegend(cluster, isLarge || colours === "zones") : empty("There is no ring yet.");
      return [
        health(cluster),
        h(
          "div.split",
          {},
          card("Ring", !isLarge && choice("Colours", ["nodes", "zones"], colours, (by) => (colours = by)), ring),
          h(
            "div.stack",
            {},
            card("Members", isLarge || filter ? search : note(counted(wanted.length, "node")), members.show(wanted, (some) => memberTable(cluster, some))),
            cluster.problems.length > 0 && card("Problems", null, problems.show(cluster.problems, problemList)),
          ),
        ),
        card("The last hour", h("a", { href: "#/data" }, "Which keys cause it?"), charts(cluster)),
        survival.value && survival.value.zone_losses.length > 0 && card("What the cluster survives", null, zoneLosses(survival.value)),
        card("Latest events", h("a", { href: "#/events" }, "All events"), eventTable(cluster, cluster.events.slice(-5).reverse())),
      ];
    },
  };
}
