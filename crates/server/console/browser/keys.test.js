import assert from "node:assert/strict";
import test from "node:test";
import { World, eventually, post, put, run, shellWords } from "./support.js";

test("the pages of keys", async (t) => {
  const world = new World(t);
  const node = await world.node("n1", "--single");
  const cli = (...args) => run("--node", node.address, ...args);
  const { page, inspect, see, go, press, openKey } = await world.open(node.url);
  const group = (name) => page.getByRole("group", { name, exact: true });
  const links = page.locator(".keys a");

  async function list(prefix) {
    await page.goto(`${node.url}/#/browse?keyspace=default&prefix=${encodeURIComponent(prefix)}`);
    await page.locator(`input[name=prefix][value="${prefix}"]`).waitFor();
  }

  /** Returns the text that a button "Show all" leads to. */
  async function allOf(button) {
    await button.click();
    const text = await page.getByRole("dialog").getByRole("group").textContent();
    await page.keyboard.press("Escape");
    return text;
  }

  await t.test("show characters that have no shape", async () => {
    const spellings = { " ": "\\u{20}", "\u200b": "\\u{200b}", "a b ": "a b\\u{20}", "a\u00a0b": "a\\u{a0}b", "\\u{20}": "\\u{5c}u{20}", "❤️": "❤️" };
    await put(node.url, ...Object.keys(spellings).map((key) => [key, "\0\0\0\x07"]));
    await page.goto(`${node.url}/#/browse`);
    await see("6 in all");
    assert.deepEqual((await links.allTextContents()).sort(), Object.values(spellings).sort());
    await go("\\u{20}");
    assert.equal(await group("Value").textContent(), "\\u{0}\\u{0}\\u{0}\\u{7}");
    assert.equal(await page.getByLabel("New value").inputValue(), "00 00 00 07");
  });

  await t.test("list a prefix again", async () => {
    await list("new");
    await see("No key begins with this.");
    await put(node.url, ["newer", "x"]);
    await press("List");
    await see("newer");
  });

  await t.test("return to a list as it was left, without a key that was deleted since", async () => {
    await put(node.url, ...Array.from({ length: 150 }, (_, at) => [`many${at}`, "x"]));
    await list("many");
    await press("Show more");
    await see("150 in all");
    await page.setViewportSize({ width: 1280, height: 400 });
    await links.last().scrollIntoViewIfNeeded();
    const scrolled = await page.evaluate("scrollY");
    await links.last().click();
    await press("Delete…");
    await press("Yes, delete it");
    await see("Deleted.");
    await page.goBack();
    await see("149 in all");
    assert.equal(await page.evaluate("scrollY"), scrolled);
  });

  await t.test("show the items of a key that has nothing else", async () => {
    await cli("put", "orders", "tea", "--sort", "first");
    await openKey("orders");
    await see("1 in all");
    assert.equal(await page.getByText("This key has no value").count(), 0);
    await inspect("key-items");
    await go("first");
    await go("List the items of this key");
    await see("1 in all");
  });

  await t.test("lead to all of a long name or value", async () => {
    const showAll = page.getByRole("button", { name: "Show all" });
    const twins = ["a", "b"].map((end) => "long".repeat(30) + end);
    await put(node.url, ...twins.map((key) => [key, `${"v".repeat(40_000)}end`]));
    await list("long");
    await see("2 in all");
    assert.deepEqual([await allOf(showAll.first()), await allOf(showAll.last())].sort(), twins);
    await inspect("browse-long");
    await openKey(twins[1]);
    await group("Value").waitFor();
    assert.equal(await allOf(showAll.first()), twins[1]);
    assert.match(await allOf(showAll.last()), /^v{40000}end$/);

    const [field, value] = ["f".repeat(225), "w".repeat(225)];
    await cli("map", "set", "wide", field, value);
    await openKey("wide");
    await group("Fields").waitFor();
    assert.deepEqual([await allOf(showAll.first()), await allOf(showAll.last())], [field, value]);
    await showAll.first().click();
    await inspect("key-all");
    await press("Close");
  });

  await t.test("open keys of 60,000 bytes", async () => {
    const [plain, accented] = ["k".repeat(60_000), "é".repeat(30_000)];
    await cli("put", plain, "x", "--sort", "its item");
    await openKey(plain);
    await see("its item");

    await post(node.url, "crdts", { op: "add", type: "counter", key: accented, amount: "77" });
    await openKey(accented);
    assert.equal(await group("Number").textContent(), "77");
    await see("This key is too long for the console to list its items.");
    assert.equal(await page.locator(".page").getByRole("alert").count(), 0);
  });

  await t.test("show commands that change a counter, set or map of any name", async () => {
    const cases = [
      { key: "it's $HOME `a` *", type: "counter", first: { op: "add", amount: "41" }, expected: "42" },
      { key: "--help", type: "set", first: { op: "put", elements: [{ name: "a" }] }, expected: "MEMBER" },
      { key: "a\0\n", type: "map", first: { op: "put", elements: [{ name: "a", text: "b" }] }, expected: "VALUE" },
    ];
    for (const { key, type, first, expected } of cases) {
      await post(node.url, "crdts", { key, type, ...first });
      await openKey(key);
      const [program, ...words] = shellWords(await group("Command").first().innerText());
      assert.equal(program, "dynamokv");
      await cli(...words);
      await page.locator("pre:not(.command), td .key").getByText(expected, { exact: true }).waitFor();
    }
    await inspect("key-commands");
  });

  await t.test("send no request that the kind of a keyspace or key refuses", async () => {
    const refused = [];
    await page.route("**/v1/**", async (route) => {
      const response = await route.fetch();
      const text = await response.text();
      if (text.includes('"detail"')) refused.push(text);
      await route.fulfill({ response });
    });
    for (const kind of ["linearizable", "last-writer"]) {
      await cli("keyspace", "create", kind, "--kind", kind);
      await openKey("lock", kind);
      await page.getByLabel("New value").fill("mine");
      await press("Write");
      await eventually("the copy is shown", async () => (await group("Copies").innerText()).includes("mine"));
    }
    await cli("counter", "add", "likes");
    await openKey("likes");
    await group("Number").waitFor();
    await page.unrouteAll({ behavior: "wait" });
    assert.deepEqual(refused, []);
  });
});
