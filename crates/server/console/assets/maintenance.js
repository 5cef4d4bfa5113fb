// The page of backups and background work.

/** @import { Child, Cluster, Loaded, Page, Worker } from "./types.js" */
import { call, load } from "./api.js";
import { h, reload, valueOf } from "./dom.js";
import { count, span, time } from "./format.js";
import { Window, badge, card, commands, empty, memberField, note, table, when } from "./parts.js";

/** As `dynamokv workers` shows them. */
const TITLES = new Map([
  ["hash trees", "Merkle trees"],
  ["register catch-up", "linearizable catch-up"],
  ["register sweep", "linearizable repair"],
]);

/** @param {Worker} worker */
function workerRow({ name, state, done, total, unit, errors, last_error, last_error_ms_ago }) {
  return [
    TITLES.get(name) ?? name,
    badge(state === "backoff" || state === "suspended" ? "warn" : "plain", state),
    unit && (total === null ? `${count(done)} ${unit}` : `${count(done)} of ${count(total)} ${unit}`),
    count(errors),
    last_error !== null && h("span.prose", {}, last_error, " ", note(`${span(last_error_ms_ago ?? 0)} ago`)),
  ];
}

/** @param {Cluster} cluster */
function backup({ backup, now_ms }) {
  if (!backup) return empty(commands("The whole cluster has no backup yet. `dynamokv backup create --to DIRECTORY` makes one."));
  return h("p", {}, h("code", {}, backup.name), ` began ${span(now_ms - backup.began_ms)} ago, at ${time(backup.began_ms)}.`);
}

/** @type {(workers: Worker[], window: Window) => Child} */
function workerTable(workers, window) {
  const rank = (/** @type {Worker} */ worker) => Number(worker.errors > 0) * 2 + Number(worker.done > 0);
  const sorted = [...workers].sort((one, other) => rank(other) - rank(one));
  return window.show(sorted, (some) => table("Workers", ["Worker", "State", "Progress", ">Errors", "Last error"], some.map(workerRow)));
}

/** @returns {Page} */
export function maintenance() {
  /** @type {Loaded<Worker[]>} */
  let workers = {};
  let node = "";
  const window = new Window(16);

  /** @param {Event} event */
  function chooseNode(event) {
    node = valueOf(event);
    workers = {};
    reload();
  }

  return {
    title: "Maintenance",
    async load({ members }) {
      if (!members.some((member) => member.id === node)) node = (members.find((member) => member.state === "up") ?? members[0])?.id ?? "";
      await load(workers, call(`/api/workers?node=${node}`));
    },
    view(cluster) {
      return [
        h("h1", {}, "Maintenance"),
        card("Last backup", null, backup(cluster)),
        card("Workers", memberField("On node", cluster.members, node, chooseNode), when(workers, (all) => workerTable(all, window))),
      ];
    },
  };
}
