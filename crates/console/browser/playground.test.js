import assert from "node:assert/strict";
import { readdirSync } from "node:fs";
import test from "node:test";
import { World, eventually } from "./support.js";

test("the playground shows a crash, a join that waits, a hot key and siblings, and leaves nothing", async (t) => {
  const world = new World(t);
  const playground = await world.start("playground", "--port", "0");
  const { page, inspect } = await world.open(playground.url);
  const press = (name) => page.getByRole("button", { name, exact: true }).click();
  const go = (name) => page.getByRole("link", { name, exact: true }).first().click();
  const see = (text) => page.getByText(text).filter({ visible: true }).first().waitFor();
  const hints = async () => Number(await page.getByRole("row", { name: /^n3 / }).getByRole("cell").nth(6).innerText());

  await see("All 5 nodes are up, and each key has 3 owners.");
  await press("Kill n3");
  await see("n3 is down; each key still has 2 of 3 owners.");
  await see(/n3 has been away since \d\d:\d\d:\d\d, for \d+ s/);
  await see("dynamokv remove n3");
  await eventually("hints pile up", async () => (await hints()) > 20);
  await page.getByRole("img", { name: /^Hints since/ }).waitFor();
  await inspect("overview-down");

  await press("Add a node");
  await go("Changes");
  await see(/It waits for .*n3/);
  await inspect("changes-waiting");
  await press("Start n3");
  await see("The members are not changing.");
  await press("leave");
  await press("Preview");
  await see("dynamokv leave n1");
  await inspect("changes-preview");
  await go("Overview");
  await see("All 6 nodes are up");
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
  await go("Look at the cart");
  await see(/lacks a write that n\d/);
  await inspect("key-behind");
  await press("Heal the network");
  await see("2 siblings");
  await inspect("key-siblings");
  assert.equal(await page.getByLabel("New value").inputValue(), "");
  await page.getByRole("button", { name: "Start from this" }).last().click();
  await page.keyboard.press("Control+A");
  await page.keyboard.type('["tea","milk","eggs"]');
  for (const key of ["Tab", "Tab", "Tab", "Enter"]) await page.keyboard.press(key);
  await see("Merged.");
  const values = () => page.getByRole("group", { name: "Value", exact: true }).allInnerTexts();
  await eventually("one value is left", async () => (await values()).join() === '["tea","milk","eggs"]');

  await go("Events");
  for (const event of ["n3 is down", "n3 started after a crash", "n3 is back", "n6 joined the ring"]) await see(event);
  await inspect("events");
  assert.equal(await playground.kill("SIGINT"), 0);
  assert.deepEqual(readdirSync(world.folder), []);
  await see("Not live: the console does not answer");
  await inspect("failed");
});
