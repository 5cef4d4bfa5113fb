// Measures the size of the page, its first paint, and what ten viewers cost the node that serves it.
// Linux only: `DYNAMOKV=target/release/dynamokv node --test crates/server/console/browser/measure.js`

import { readFileSync } from "node:fs";
import test from "node:test";
import { setTimeout } from "node:timers/promises";
import { World, run } from "./support.js";

const [RUNS, VIEWERS, SECONDS] = [5, 10, 10];

/** @param {number[]} numbers */
function median(numbers) {
  return (numbers.sort((one, other) => one - other)[numbers.length >> 1] ?? NaN).toFixed(2);
}

/** @param {number | undefined} pid Returns its percent of a core during the next seconds. */
async function cpu(pid) {
  // In hundredths of a second. Only the process has the time of threads that have ended.
  const ticks = () => readFileSync(`/proc/${pid}/stat`, "utf8").split(" ").slice(13, 15).reduce((sum, of) => sum + Number(of), 0);
  const before = ticks();
  await setTimeout(SECONDS * 1000);
  return (ticks() - before) / SECONDS;
}

await test("the cost of the console", async (t) => {
  const world = new World(t);
  const usual = ["--gossip-interval-ms", "1000"];
  const n1 = await world.node("n1", "--bootstrap", ...usual);
  for (const name of ["n2", "n3"]) await world.node(name, "--seed", n1.address, ...usual);
  const { page } = await world.open(n1.url);
  await page.getByText("All 3 nodes are up").waitFor();
  await run("bench", "a", "--node", n1.address, "--records", "10000", "--duration", "1", "--warm-up", "0");

  /** @type {Record<string, number[]>} */
  const seen = { "KB of files": [], "ms to the first paint": [], "ms to the overview": [], "% of a core alone": [], "% with viewers": [] };
  const browser = page.context().browser();
  for (let round = 0; browser && round < RUNS; round++) {
    await page.goto("about:blank");
    const alone = await cpu(n1.pid);
    await page.goto(n1.url);
    await page.getByText("All 3 nodes are up").waitFor();
    /** @type {number[]} */
    const loaded = await page.evaluate(`[
      performance.getEntries().filter((of) => of.transferSize && !of.name.includes("/api/")).reduce((sum, of) => sum + of.transferSize, 0) / 1000,
      performance.getEntriesByName("first-contentful-paint")[0].startTime,
      performance.getEntries().find((of) => of.name.endsWith("/api/cluster")).responseEnd,
    ]`);
    const others = await browser.newContext();
    for (let viewer = 1; viewer < VIEWERS; viewer++) await (await others.newPage()).goto(`${n1.url}/#/${viewer % 2 ? "data" : ""}`);
    const figures = [...loaded, alone, await cpu(n1.pid)];
    Object.values(seen).forEach((numbers, at) => numbers.push(figures[at] ?? NaN));
    await others.close();
  }
  for (const [what, numbers] of Object.entries(seen)) t.diagnostic(`${median(numbers)} ${what}`);
});
