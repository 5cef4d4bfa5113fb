// Starts real processes on loopback, and a headless Chromium.
//
// DYNAMOKV names the program, and CHROMIUM the browser. SCREENSHOTS names a folder that gets a picture
// of each page that is inspected.

/** @import { TestContext } from "node:test" */
/** @import { Page, BrowserContextOptions } from "playwright-core" */
import assert from "node:assert/strict";
import { execFile, execFileSync, spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { setTimeout } from "node:timers/promises";
import { promisify } from "node:util";
import axe from "axe-core";
import { chromium } from "playwright-core";

const PROGRAM = process.env.DYNAMOKV ?? new URL("../../../target/debug/dynamokv", import.meta.url).pathname;
const PATIENCE_MS = 60_000;

/** @type {<T>(what: string, condition: () => T | Promise<T>) => Promise<NonNullable<T>>} */
export async function eventually(what, condition) {
  for (const began = Date.now(); Date.now() - began < PATIENCE_MS; await setTimeout(50)) {
    const found = await condition();
    if (found) return found;
  }
  throw new Error(`not in a minute: ${what}`);
}

/** @param {string[]} args */
export async function run(...args) {
  return (await promisify(execFile)(PROGRAM, args)).stdout;
}

/** The processes and the folder of one test. */
export class World {
  folder = mkdtempSync(join(tmpdir(), "dynamokv-console-"));
  /** @type {(() => Promise<unknown>)[]} */
  #ends = [];

  /** @param {TestContext} test */
  constructor(test) {
    test.after(async () => {
      for (const end of this.#ends.reverse()) await end();
      rmSync(this.folder, { recursive: true });
    });
  }

  /**
   * Starts a command, and waits until it has printed the address of its console.
   * @param {string[]} args
   */
  async start(...args) {
    const child = spawn(PROGRAM, args, { env: { ...process.env, TMPDIR: this.folder } });
    const [said, exited] = [{ out: "", log: "" }, once(child, "exit")];
    child.stdout.on("data", (text) => (said.out += String(text)));
    child.stderr.on("data", (text) => (said.log += String(text)));
    const kill = async (/** @type {NodeJS.Signals} */ signal = "SIGKILL") => {
      child.kill(signal);
      await exited;
      return child.exitCode;
    };
    this.#ends.push(kill);
    const url = await eventually("a console is served", () => {
      assert.equal(child.exitCode, null, said.log);
      return /console is at (\S+)\n/.exec(said.out)?.[1];
    });
    return { url, address: /listens on ([\d.:]+)/.exec(said.out)?.[1] ?? "", pid: child.pid, said, kill };
  }

  /**
   * @param {string} name
   * @param {string[]} args
   */
  node(name, ...args) {
    const gossip = args.includes("--gossip-interval-ms") ? [] : ["--gossip-interval-ms", "200"];
    const ports = ["--listen", "127.0.0.1:0", "--console-listen", "127.0.0.1:0", ...gossip];
    return this.start("serve", "--name", name, "--data-dir", join(this.folder, name), ...ports, ...args);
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
    this.#ends.push(() => browser.close());
    page.setDefaultTimeout(PATIENCE_MS);
    await page.goto(url);
    return { page, inspect: (/** @type {string} */ name) => inspect(page, name, faults) };
  }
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
