// Real processes on loopback, for the tests of this client and of the console.
// `DYNAMOKV` names the program.

import assert from "node:assert/strict";
import { execFile, spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { env } from "node:process";
import { setTimeout } from "node:timers/promises";
import { URL } from "node:url";
import { promisify } from "node:util";

const PROGRAM = env.DYNAMOKV ?? new URL("../../../target/debug/dynamokv", import.meta.url).pathname;
export const PATIENCE_MS = 60_000;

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
export class Processes {
  folder = mkdtempSync(join(tmpdir(), "dynamokv-"));
  /** @type {(() => Promise<unknown>)[]} */
  ends = [];

  /**
   * @param {{ after: (end: () => Promise<void>) => void }} test
   * @param {RegExp} ready Matches what a process prints once it serves. Its group becomes `url`.
   */
  constructor(test, ready) {
    this.ready = ready;
    test.after(async () => {
      for (const end of this.ends.reverse()) await end();
      rmSync(this.folder, { recursive: true });
    });
  }

  /**
   * Starts a command, and waits until it serves.
   * @param {string[]} args
   */
  async start(...args) {
    const child = spawn(PROGRAM, args, { env: { ...env, TMPDIR: this.folder } });
    const [said, exited] = [{ out: "", log: "" }, once(child, "exit")];
    child.stdout.on("data", (text) => (said.out += String(text)));
    child.stderr.on("data", (text) => (said.log += String(text)));
    const kill = async (/** @type {NodeJS.Signals} */ signal = "SIGKILL") => {
      child.kill(signal);
      await exited;
      return child.exitCode;
    };
    this.ends.push(kill);
    const url = await eventually("the process serves", () => {
      assert.equal(child.exitCode, null, said.log);
      return this.ready.exec(said.out)?.[1];
    });
    const address = /listens on ([\d.:]+)/.exec(said.out)?.[1] ?? "";
    return { url, address, pid: child.pid, said, kill };
  }

  /**
   * @param {string} name
   * @param {string[]} args
   */
  node(name, ...args) {
    const own = ["--name", name, "--data-dir", join(this.folder, name)];
    return this.start("serve", "--listen", "127.0.0.1:0", ...own, ...args);
  }
}
