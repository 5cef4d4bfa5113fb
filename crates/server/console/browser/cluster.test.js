import assert from "node:assert/strict";
import process from "node:process";
import test from "node:test";
import { World, shellWords } from "./support.js";

test("the pages of the cluster", async (t) => {
  const world = new World(t);
  const node = await world.node("n1", "--single");
  const real = await (await fetch(`${node.url}/api/cluster`, { headers: { "x-dynamokv-console": "page" } })).json();
  const { page, inspect, see, go, press } = await world.open(node.url);
  const [n1] = real.members;
  const pretend = (changes) => page.route("**/api/cluster", (route) => route.fulfill({ json: { ...real, ...changes } }));
  t.afterEach(() => page.unrouteAll());

  await t.test("raise no alarm for a node that joins", async () => {
    const joiner = { ...n1, id: "2", name: "n2", state: "silent", status: "joining", failure: "connection refused", partitions: 0 };
    await pretend({ members: [n1, joiner], pending: [{ node: "2", wish: "join", waits_for: "n1 is about to propose it" }] });
    const row = page.getByRole("row", { name: /^n2 / });
    assert.equal(await row.getByRole("cell").nth(1).innerText(), "joining");
    assert.equal(await row.locator(".warn, .bad").count(), 0);
    await go("Changes");
    await see("n2 asks to join. The request waits because n1 is about to propose it.");
    assert.equal(await page.locator(".stale").count(), 0);
  });

  await t.test("print each name in a command as one word", async () => {
    const printed = async (verb) => shellWords(await page.locator("code", { hasText: `dynamokv ${verb}` }).innerText());
    const odd = { ...n1, id: "2", name: "-it's  `a` $b", state: "down", partitions: 1 };
    const change = { number: 2, stage: "announced", duty: "", blocked_by: ["2"], joining: [], leaving: [n1.id], removing: [], altered: [] };
    const health = { level: "warn", sentence: "A node is down.", help: "Run `dynamokv remove 'a`b'` or `dynamokv status`." };
    await pretend({ members: [n1, odd], change, health });
    await go("Changes");
    assert.deepEqual(await printed("remove"), ["dynamokv", "remove", "--", odd.name]);
    await page.getByLabel("Zone").fill("-east");
    await press("Preview");
    assert.deepEqual(await printed("join"), ["dynamokv", "join", "--seed", n1.address, "--zone=-east", "--weight", "100"]);
    await go("Overview");
    await see("What helps");
    assert.deepEqual(await printed("remove"), ["dynamokv", "remove", "a`b"]);
  });

  await t.test("say in view that they are not live, when the console freezes or stops", async () => {
    const notice = page.getByRole("alert");
    async function seeNotice(cause) {
      await see(`Not live: ${cause}`);
      await page.getByRole("heading", { name: "Latest events" }).scrollIntoViewIfNeeded();
      const { y } = await notice.boundingBox();
      assert.ok(y >= 0 && y < 400, `the notice is at ${y} px`);
      await page.getByRole("heading", { name: "Members · not live" }).waitFor();
    }
    await page.clock.install();
    await page.goto(node.url);
    await page.setViewportSize({ width: 1280, height: 400 });
    await see("The only node is up.");

    process.kill(node.pid, "SIGSTOP");
    await page.clock.runFor(7000);
    await seeNotice("the next answer of the console is late");
    process.kill(node.pid, "SIGCONT");
    await notice.waitFor({ state: "hidden" });

    await node.kill();
    await seeNotice("the console does not answer");
    await inspect("overview-outdated");
  });
});
