// Nodes with a console, and a headless Chromium.
//
// CHROMIUM names the browser. SCREENSHOTS names a folder that gets a picture of each inspected page.

/** @import { TestContext } from "node:test" */
/** @import { Page, BrowserContextOptions } from "playwright-core" */
import assert from "node:assert/strict";
import { Buffer } from "node:buffer";
import { execFileSync } from "node:child_process";
import { join } from "node:path";
import axe from "axe-core";
import { chromium } from "playwright-core";
import { PATIENCE_MS, Processes } from "../../../../clients/typescript/test/processes.js";

export { eventually, run } from "../../../../clients/typescript/test/processes.js";

export class World extends Processes {
  /** @param {TestContext} test */
  constructor(test) {
    super(test, /console is at (\S+)\n/);
  }

  /**
   * @param {string} name
   * @param {string[]} args
   */
  node(name, ...args) {
    const gossip = args.includes("--gossip-interval-ms") ? [] : ["--gossip-interval-ms", "200"];
    return super.node(name, "--console-listen", "127.0.0.1:0", ...gossip, ...args);
  }

  /**
   * Opens a page. An error of its scripts, a dialog or a breach of its policy fails the test.
   * @param {string} url
   * @param {BrowserContextOptions} options
   */
  async open(url, options = {}) {
    const executablePath = process.env.CHROMIUM ?? execFileSync("which", ["chromium"]).toString().trim();
    const browser = await chromium.launch({ executablePath });
    const page = await browser.newPage({ viewport: { width: 1280, height: 900 }, ...options });
    /** @type {string[]} */
    const faults = [];
    page.on("pageerror", (error) => faults.push(error.stack ?? error.message));
    page.on("dialog", (dialog) => faults.push(`a dialog: ${dialog.message()}`));
    page.on("console", (line) => /Content Security|Trusted/.test(line.text()) && faults.push(line.text()));
    this.ends.push(() => browser.close());
    page.setDefaultTimeout(PATIENCE_MS);
    await page.goto(url);
    return {
      page,
      inspect: (/** @type {string} */ name) => inspect(page, name, faults),
      see: (/** @type {string | RegExp} */ text) => page.getByText(text).filter({ visible: true }).first().waitFor(),
      go: (/** @type {string} */ name) => page.getByRole("link", { name, exact: true }).first().click(),
      press: (/** @type {string} */ name) => page.getByRole("button", { name, exact: true }).first().click(),
      /** @type {(key: string | Uint8Array, keyspace?: string) => Promise<void>} Opens it from another page, so that nothing of the last key is left. */
      openKey: async (key, keyspace = "default") => {
        await page.goto(new URL("#/none", url).href);
        await page.getByRole("heading", { name: "No such page" }).waitFor();
        await page.goto(new URL(`#/key?${new URLSearchParams({ keyspace, key: Buffer.from(key).toString("base64") }).toString()}`, url).href);
      },
    };
  }
}

/**
 * Holds requests back, as a slow network does, until they are released.
 * @param {Page} page
 * @param {string} url
 * @param {string} text Part of the body of those requests.
 */
export async function hold(page, url, text = "") {
  /** @type {Record<"arrival" | "release", PromiseWithResolvers<void>>} */
  const { arrival, release } = { arrival: Promise.withResolvers(), release: Promise.withResolvers() };
  await page.route(url, async (route) => {
    if ((route.request().postData() ?? "").includes(text)) {
      arrival.resolve();
      await release.promise;
    }
    await route.fallback();
  });
  return { arrived: arrival.promise, release: release.resolve };
}

/**
 * Sends a request to the keys of a console's cluster, which unlike a command takes any bytes.
 * @type {(url: string, route: string, body: object) => Promise<unknown>}
 */
export async function post(url, route, body) {
  const headers = { "x-dynamokv-console": "page", "content-type": "application/json" };
  const response = await fetch(new URL(`/v1/keyspaces/default/${route}`, url), { method: "POST", headers, body: JSON.stringify(body) });
  assert.ok(response.ok, await response.clone().text());
  return response.json();
}

/** @type {(url: string, ...pairs: [key: string | Uint8Array, value: string | Uint8Array][]) => Promise<unknown>} */
export function put(url, ...pairs) {
  const base64 = (/** @type {string | Uint8Array} */ bytes) => Buffer.from(bytes).toString("base64");
  return post(url, "batch", { operations: pairs.map(([key, value]) => ({ op: "put", key_base64: base64(key), base64: base64(value), replace: true })) });
}

/**
 * Returns the words that a POSIX shell finds in a command.
 * @param {string} line
 */
export function shellWords(line) {
  return execFileSync("sh", ["-c", `printf '%s\\0' ${line}`], { encoding: "utf8" }).split("\0").slice(0, -1);
}

/**
 * Checks the page as it is now: wide and light, and narrow and dark.
 * @type {(page: Page, name: string, faults: string[]) => Promise<void>}
 */
async function inspect(page, name, faults) {
  for (const [width, colorScheme] of /** @type {const} */ ([[360, "dark"], [1280, "light"]])) {
    await page.setViewportSize({ width, height: 900 });
    await page.emulateMedia({ colorScheme });
    const folder = process.env.SCREENSHOTS;
    if (folder) await page.screenshot({ path: join(folder, `${name}-${width}.png`), fullPage: true, caret: "initial" });
    if (await page.evaluate("!window.axe")) await page.evaluate(axe.source);
    /** @type {axe.AxeResults} */
    const { violations } = await page.evaluate("axe.run({ preload: false, resultTypes: ['violations'] })");
    assert.deepEqual(violations.map(({ id, nodes }) => `${name}: ${id}: ${nodes[0]?.html ?? ""} ${nodes[0]?.failureSummary ?? ""}`), []);
    assert.equal(await page.evaluate("document.documentElement.scrollWidth"), width, `${name} is too wide`);
    const clipped = "[...document.querySelectorAll('.scroll')].filter((box) => box.scrollWidth > box.clientWidth).map((box) => box.ariaLabel)";
    if (width < 1280) assert.deepEqual(await page.evaluate(clipped), [], `${name} has tables that leave their cards`);
  }
  assert.deepEqual(faults, []);
}
