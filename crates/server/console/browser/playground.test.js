import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { readdirSync } from "node:fs";
import test from "node:test";
import { World, eventually, hold } from "./support.js";

test("the playground shows a crash, a join that goes on, a hot key and siblings, and leaves nothing", async (t) => {
  const world = new World(t);
  const playground = await world.start("playground", "--port", "0");
  const { page, inspect, see, go, press } = await world.open(playground.url);
  const hints = async () => Number(await page.getByRole("row", { name: /^n3 / }).getByRole("cell").nth(6).innerText());

  await see("All 5 nodes are up, and each key has 3 replicas.");
  await page.getByRole("row", { name: /^n1 .* [MG]iB .* free/ }).waitFor();
  const http = /for HTTP on (\S+)/.exec(playground.said.out)?.[1];
  assert.equal(await (await fetch(`http://${http}/v1/keyspaces/exact/keys/orders?increment=1`, { method: "POST" })).text(), "1");

  await press("Kill n3");
  await see("n3 is down; each key still has 2 of 3 replicas.");
  await see(/n3 has been unreachable since \d\d:\d\d:\d\d, for \d+ s/);
  await see("dynamokv remove n3");
  await eventually("hints pile up", async () => (await hints()) > 5);
  await page.getByRole("img", { name: /^Hints since/ }).waitFor();
  await inspect("overview-down");

  // Neither a double click nor a press during the action adds a second node.
  const adding = await hold(page, "**/playground/add");
  await page.getByRole("button", { name: "Add a node" }).dblclick();
  await page.keyboard.press("Enter");
  adding.release();
  await go("Events");
  await see("n6 joined the ring");
  await go("Changes");
  await press("Start n3");
  await see("The members are not changing.");
  await press("leave");
  await press("Preview");
  await see("dynamokv leave n1");
  await inspect("changes-preview");
  await go("Maintenance");
  await see("has no backup yet");
  await page.getByRole("group", { name: "Workers" }).waitFor();
  await inspect("maintenance");
  await go("Overview");
  await see("All 6 nodes are up");
  assert.equal(await page.getByRole("button", { name: /^Kill/ }).count(), 6);
  await eventually("hints drain", async () => (await hints()) === 0);

  await go("Data");
  const first = (name) => page.getByRole("group", { name }).getByRole("link").first().innerText();
  await eventually("the keys stand out", async () => `${await first("Hottest keys")} ${await first("Largest keys")}` === "tea catalogue");
  await inspect("data");

  await go("Overview");
  await press("Cut the network");
  await see("cut off from the other nodes");
  await press("Write on both sides");
  await see("neither write has seen the other");
  await go("Look at the note");
  await see(/lacks a write that n\d/);
  await inspect("key-behind");
  await press("Heal the network");
  await see("2 siblings");
  await inspect("key-siblings");
  assert.equal(await page.getByLabel("New value").inputValue(), "");
  await page.getByRole("button", { name: "Start from this" }).last().click();
  await page.keyboard.press("Control+A");
  await page.keyboard.type('"call, then knock"');
  for (const key of ["Tab", "Tab", "Tab", "Enter"]) await page.keyboard.press(key);
  await see("Merged.");
  const values = () => page.getByRole("group", { name: "Value", exact: true }).allInnerTexts();
  await eventually("one value is left", async () => (await values()).join() === '"call, then knock"');
  await go("Look at the cart");
  await page.getByRole("row", { name: "milk 2 counter" }).waitFor();

  await go("Events");
  for (const event of ["n3 is down", "n3 started after a crash or restore", "n3 is back", "n6 joined the ring"]) await see(event);
  await inspect("events");
  assert.equal(await playground.kill("SIGINT"), 0);
  assert.deepEqual(readdirSync(world.folder), []);
  await see("Not live: the console does not answer");
  await inspect("failed");
});

test("redis-cli changes one cart on each side of a cut, and the console shows all three types and a cancelled join", async (t) => {
  const world = new World(t);
  const playground = await world.start("playground", "--port", "0");
  const { page, inspect, see, go, press, openKey } = await world.open(playground.url);
  const row = (name) => page.getByRole("row", { name, exact: true }).waitFor();

  const cli = (words) => execFileSync("redis-cli", words, { encoding: "utf8", timeout: 60_000 }).trim().replaceAll("\n", " ");
  const printed = Array.from(playground.said.out.matchAll(/^ {2}redis-cli (.*)/gm), (line) => line[1].split(" "));
  const [left, right] = printed.map((words) => (line) => cli([...words.slice(0, 4), ...line.split(" ")]));
  assert.equal(cli([...printed[0].slice(0, 2), "SET", "lock", "mine", "NX"]), "OK");

  await press("Cut the network");
  await page.getByText("The network is cut").waitFor();
  assert.deepEqual([cli(printed[0]), cli(printed[1])], ["1", "2"]);
  assert.deepEqual([left("HINCRBY cart tea 4"), right("HDEL cart tea")], ["5", "1"]);
  assert.deepEqual([left("HGETALL cart"), right("HGETALL cart")], ["milk 1 tea 5", "milk 2"]);
  await openKey("cart");
  await page.getByRole("group", { name: "Fields" }).waitFor();
  await inspect("key-map-cut");

  await press("Heal the network");
  await eventually("both sides read the merged cart", () => [cli(printed[2]), right("HGETALL cart")].every((cart) => cart === "milk 3 tea 4"));
  await row("milk 3 counter");

  const markup = "<img/src=x/onerror=alert(1)>";
  left(`HSET cart ${markup} ${markup}`);
  await row(`${markup} ${markup} 28 B`);

  left("INCRBY likes 9223372036854775807");
  await openKey("likes");
  await page.getByText("9223372036854775807").waitFor();

  left(`SADD tags ${Array.from({ length: 51 }, (_, at) => 100 + at).join(" ")} ${markup}`);
  await openKey("tags");
  await press("Next page");
  await row(markup);
  await inspect("key-set");
  await press("Previous page");
  await row("100");

  // Without two members, a join begins but cannot finish.
  for (const name of ["n4", "n5"]) await press(`Kill ${name}`);
  await press("Add a node");
  await go("Changes");
  await see("n6 joins.");
  for (const name of ["Cancel the change…", "Yes, cancel it"]) await press(name);
  await see("Cancelled:");
  for (const name of ["n4", "n5"]) await press(`Start ${name}`);
  await see("n6 has left");
  assert.equal(await page.getByRole("button", { name: "Start n6" }).count(), 0);
});
