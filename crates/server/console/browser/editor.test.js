import assert from "node:assert/strict";
import test from "node:test";
import { World, hold, put, run } from "./support.js";

test("the editor", async (t) => {
  const world = new World(t);
  const node = await world.node("n1", "--single");
  const cli = (...args) => run(...args, "--node", node.address);
  await cli("keyspace", "create", "locks", "--kind", "linearizable");
  const { page, inspect, see, press, openKey } = await world.open(node.url);
  const [text, hex] = [page.getByLabel("New value"), page.getByLabel("The value is in hex")];
  const gone = (words) => page.getByText(words).waitFor({ state: "hidden" });
  t.afterEach(() => page.unrouteAll());

  /** Writes `one`, and types `one two` while that is on its way. */
  async function typeDuringWrite(key, keyspace) {
    await openKey(key, keyspace);
    await text.fill("one");
    const write = await hold(page, "**/batch", '"op":"put"');
    await press("Write");
    await write.arrived;
    await text.fill("one two");
    return write;
  }

  for (const keyspace of ["default", "locks"]) {
    await t.test(`is busy during a write to ${keyspace}, and keeps what is typed meanwhile`, async () => {
      const write = await typeDuringWrite("slow", keyspace);
      assert.ok(await page.getByRole("button", { name: "Write", exact: true }).isDisabled());
      write.release();
      await see("Written. What you have typed since is not written yet.");
      assert.equal(await text.inputValue(), "one two");
      await press("Write");
      await see(/^Written\.$/);
      assert.equal(await cli("get", "-k", keyspace, "slow"), "one two\n");
    });
  }

  await t.test("shows the failure of a write during which something is typed", async () => {
    const write = await typeDuringWrite("raced", "locks");
    await cli("put", "-k", "locks", "raced", "theirs");
    write.release();
    await page.locator("form").getByRole("alert").waitFor();
    assert.equal(await text.inputValue(), "one two");
  });

  await t.test("changes the spelling of a value by the hex box, and never its bytes", async () => {
    await put(node.url, ["lines", "a\r\nb"]);
    await openKey("lines");
    assert.equal(await text.inputValue(), "61 0d 0a 62");
    await hex.uncheck();
    assert.equal(await text.inputValue(), "a\nb");
    await press("Write");
    await see("Written.");
    assert.equal(await cli("get", "lines"), "a\r\nb\n");

    await hex.uncheck();
    await text.fill("é\nc");
    await inspect("key-lines");
    await hex.check();
    assert.equal(await text.inputValue(), "c3 a9 0d 0a 63");

    for (const digits of ["ff", "00 07", "61 0d 62", "0d 0a 0a", "6"]) {
      await text.fill(digits);
      await hex.click();
      await see(digits === "6" ? "hex has two digits" : "The value stays in hex");
      assert.deepEqual([await hex.isChecked(), await text.inputValue()], [true, digits]);
    }
  });

  await t.test("keeps the focus near a delete, and its message only while that is true", async () => {
    const focusedCard = () => page.evaluate("document.activeElement.closest('.card')?.dataset.key");
    await put(node.url, ["brief", "x"]);
    await openKey("brief");
    await press("Delete…");
    await press("Yes, delete it");
    await see("Deleted.");
    assert.equal(await focusedCard(), "Write");
    await put(node.url, ["brief", "y"]);
    await gone("Deleted.");

    await cli("put", "brief", "z", "--sort", "item");
    await press("Delete the whole key…");
    await press("Yes, delete all of it");
    await see("The whole key was deleted.");
    assert.equal(await focusedCard(), "Whole key");
    await text.fill("again");
    await press("Write");
    await see("Written.");
    await gone("The whole key was deleted.");
  });

  await t.test("takes a double click for one click", async () => {
    await put(node.url, ["twice", "x"]);
    await openKey("twice");
    await page.getByRole("button", { name: "Delete…" }).dblclick();
    await see("Yes, delete it");
  });
});
