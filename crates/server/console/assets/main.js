// Chooses the page by the address, and keeps it current.

/** @import { Child, Cluster, Loaded, Page, Viewer } from "./types.js" */
import { Refusal, SPARES, call, hasToken, host, load, setToken, takeSecret } from "./api.js";
import { browse } from "./browse.js";
import { changes } from "./changes.js";
import { data } from "./data.js";
import { h, patch, submitted } from "./dom.js";
import { events } from "./events.js";
import { time } from "./format.js";
import { key } from "./key.js";
import { maintenance } from "./maintenance.js";
import { overview } from "./overview.js";
import { badge, card, commands, empty, failure, field } from "./parts.js";
import { loadPlayground, playground } from "./playground.js";
import { visit } from "./visits.js";

/** A page that has not seen the cluster for so long is not live. It allows for waits on a silent node. */
const LATE_MS = 7000;

/** @type {Map<string, [make: (fields: URLSearchParams) => Page, tab: string]>} */
const PAGES = new Map([
  ["", [overview, "#/"]],
  ["data", [data, "#/data"]],
  ["browse", [browse, "#/data"]],
  ["key", [key, "#/data"]],
  ["changes", [changes, "#/changes"]],
  ["maintenance", [maintenance, "#/maintenance"]],
  ["events", [events, "#/events"]],
]);

/** @type {Loaded<Viewer>} */
const viewer = {};
/** @type {Loaded<Cluster>} */
const cluster = {};
const main = /** @type {HTMLElement} */ (document.querySelector("main"));
const status = /** @type {HTMLElement} */ (document.querySelector("#status"));
/** @type {Page} */
let page;
let [timer, isLooking, isWanted] = [0, false, false];
let [lateTimer, isLate] = [0, false];

/** @returns {number} How far the page was scrolled when it was left. */
function route() {
  takeSecret();
  const [name = "", query] = location.hash.slice(2).split("?");
  const [make, tab] = PAGES.get(name) ?? [];
  const shown = visit(() => {
    try {
      if (!make) throw new Error("no such page");
      return make(new URLSearchParams(query));
    } catch {
      return { title: "No such page", view: () => [h("h1", {}, "No such page"), empty("The address is incomplete or wrong.")] };
    }
  });
  page = shown.page;
  for (const link of document.querySelectorAll("nav a")) link.setAttribute("aria-current", link.getAttribute("href") === tab ? "page" : "false");
  return shown.scrolled;
}

/** Notes that the cluster was just seen. A frozen console fails no request for a long time. */
function noteAnswer() {
  isLate = false;
  clearTimeout(lateTimer);
  lateTimer = setTimeout(() => {
    isLate = true;
    draw();
  }, LATE_MS);
}

/** @returns {string | undefined} Why the page is not live. */
function outage() {
  return (viewer.error ?? cluster.error)?.message ?? (isLate ? "the next answer of the console is late" : undefined);
}

/** @returns {Error | undefined} Why the viewer is not let in. */
function denial() {
  const error = viewer.error ?? cluster.error;
  return error instanceof Refusal && error.status === 401 ? error : undefined;
}

/** @param {string | null} token */
function signIn(token) {
  setToken(token);
  location.reload();
}

/** @param {Error} error */
function signInForm(error) {
  const onsubmit = submitted((of) => { signIn(of("token").trim()); });
  const input = h("input", { name: "token", type: "password", required: true, autocomplete: "off", pattern: " *[!-~]+ *" });
  return [
    h("h1", {}, "Sign in"),
    card(
      "This cluster asks who you are",
      null,
      h("p", {}, commands("Paste an access token from `dynamokv token create`. Its roles determine what you can see and do. The token is stored only in this tab.")),
      h("form.row", { onsubmit }, field("Token", input), h("button.primary", {}, "Sign in")),
      hasToken() && failure(error),
    ),
  ];
}

/** @returns {Child} */
function content() {
  const [denied, cause] = [denial(), outage()];
  if (denied) return signInForm(denied);
  const shown = cluster.value ? `This is the cluster at ${time(cluster.value.now_ms)}. ` : "";
  const view = cluster.value ? page.view(cluster.value) : [h("h1.hidden", {}, page.title), !cause && empty("Asking the nodes…")];
  return [
    cause && failure(new Error(`Not live: ${cause}. ${shown}The page keeps trying.`)),
    viewer.value?.is_playground && playground(cluster.value),
    h(`div.page.${cause ? "outdated" : ""}`, { "data-key": location.hash }, view),
  ];
}

function liveBadge() {
  if (!cluster.value) return badge("warn", "connecting");
  return outage() ? badge("bad", "not live") : badge("good", "live");
}

function draw() {
  const name = cluster.value?.name;
  document.title = [page.title, name, "DynamoKV"].filter(Boolean).join(" · ");
  patch(main, content());
  patch(status, [
    name && h("b", {}, name),
    !denial() && liveBadge(),
    host() !== location.host && h("span.note", {}, `through ${host()}`),
    viewer.value?.name && h("span", { title: viewer.value.roles?.join(" ") }, viewer.value.name),
    hasToken() && h("button", { onclick: () => { signIn(null); } }, "Sign out"),
  ]);
}

/** The policy of a page allows only the consoles that were known when it was loaded. */
async function meetNewConsoles() {
  const known = SPARES.length;
  const there = cluster.value?.members.filter((member) => member.has_console).length ?? 0;
  if (known === 0 || known >= Math.min(there, 3) || host() !== location.host || location.hash.startsWith("#/key")) return;
  /** @type {Loaded<Viewer>} */
  const now = {};
  await load(now, call("/api/viewer"));
  if ((now.value?.spares.length ?? 0) > known && host() === location.host) location.reload();
}

async function lookOnce() {
  if (!viewer.value) {
    await load(viewer, call("/api/viewer"));
    if (viewer.error) return;
  }
  await Promise.all([load(cluster, call("/api/cluster")), viewer.value?.is_playground && loadPlayground()]);
  if (!cluster.error) noteAnswer();
  draw();
  if (cluster.value && !cluster.error) await Promise.all([page.load?.(cluster.value), meetNewConsoles()]);
}

async function look() {
  isWanted = true;
  if (isLooking) return;
  clearTimeout(timer);
  isLooking = true;
  try {
    while (isWanted) {
      isWanted = false;
      await lookOnce();
      draw();
    }
  } finally {
    isLooking = false;
    // Nobody sees a hidden tab, and each refused attempt is audited.
    if (!document.hidden && !denial()) timer = setTimeout(() => void look(), viewer.value?.is_playground ? 1000 : 2000);
  }
}

addEventListener("hashchange", () => {
  const scrolled = route();
  draw();
  main.focus({ preventScroll: true });
  scrollTo(0, scrolled);
  void look();
});
// The second click of a double click would repeat an action, or hit the button that has taken its place.
main.addEventListener("click", (event) => {
  if (event.detail < 2 || !(event.target instanceof HTMLButtonElement)) return;
  event.preventDefault();
  event.stopPropagation();
}, { capture: true });
addEventListener("redraw", draw);
addEventListener("reload", () => void look());
document.addEventListener("visibilitychange", () => void look());
route();
void look();
