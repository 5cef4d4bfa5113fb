import assert from "node:assert/strict";
import { get } from "node:http";
import test from "node:test";
import { World, eventually, run } from "./support.js";

const HOSTILE = '<script>alert(1)</script><img src=x onerror="alert(2)">';

test("a page goes on when its node is killed", async (t) => {
  const world = new World(t);
  const n1 = await world.node("n1", "--bootstrap");
  const { page, inspect, see } = await world.open(n1.url.replace("127.0.0.1", "localhost"));
  await see("there are too few members");
  await inspect("overview-problem");
  let policy = "";
  page.on("response", (answer) => answer.request().isNavigationRequest() && (policy = answer.headers()["content-security-policy"]));
  const reloaded = page.waitForEvent("load", () => policy.match(/127\.0\.0\.1:/g)?.length === 3);
  const n2 = await world.node("n2", "--seed", n1.address);
  await world.node("n3", "--seed", n1.address);
  await reloaded;
  await see("All 3 nodes are up");
  assert.equal(await page.getByText("What the cluster survives").count(), 0);
  await n1.kill();
  await see("n1 is down; each key still has 2 of 3 replicas.");
  await see(/through 127\.0\.0\.1:\d+/);

  await page.getByRole("link", { name: "Data" }).click();
  await page.getByLabel("Key", { exact: true }).fill("cart");
  await page.keyboard.press("Enter");
  await see("This key has no value.");
  await page.getByLabel("New value").fill("tea");
  await page.getByRole("button", { name: "Write" }).click();
  await see("Written.");
  assert.equal(await run("get", "cart", "--node", n2.address), "tea\n");
  await eventually("n2 has logged the crash", () => n2.said.log.includes("n1 is down"));
});

test("the advice for a node that is down ends when the node is up", async (t) => {
  const world = new World(t);
  // Tombstones are due after half a second, and their delays are summed up only every 8 s.
  const times = ["--hint-age-max-s", "1", "--tombstone-grace-s", "2", "--tombstone-interval-ms", "8000", "--gossip-interval-ms", "50"];
  const n1 = await world.node("n1", "--bootstrap", ...times);
  await world.node("n2", "--seed", n1.address, ...times);
  const n3 = await world.node("n3", "--seed", n1.address, ...times);
  const { page, see } = await world.open(n1.url);
  await see("All 3 nodes are up");
  await run("put", "k", "v", "--node", n1.address);
  await n3.kill();
  await eventually("the key is deleted", () => run("delete", "k", "--node", n1.address).then(() => true, () => false));
  await see("tombstones cannot be removed until n3 confirms");

  await world.node("n3", "--seed", n1.address, ...times);
  await page.getByRole("row", { name: /^n3 up/ }).waitFor();
  assert.equal(await page.getByText("dynamokv remove").count(), 0);
  await see("All 3 nodes are up");
});

test("the overview and a preview tell what the loss of a zone costs", async (t) => {
  const world = new World(t);
  const n1 = await world.node("n1", "--bootstrap", "--zone", "east");
  await world.node("n2", "--seed", n1.address, "--zone", "east");
  await world.node("n3", "--seed", n1.address, "--zone", "west");
  await eventually("all have joined", async () => JSON.parse(await run("ring", "--output", "json", "--node", n1.address)).members.length === 3);
  const { page, inspect, see } = await world.open(n1.url);
  await see("have most of their replicas in zone east");
  await see("linearizable keys: reads and writes stop; the latest writes can be lost");
  await inspect("overview-zones");

  await page.getByRole("link", { name: "Changes", exact: true }).click();
  await page.getByLabel("Zone").fill("north");
  await page.getByRole("button", { name: "Preview" }).click();
  await see("after the change, if zone north or west is lost");
  assert.equal(await page.getByText("most of their replicas").count(), 0);
  await inspect("changes-zones");
});

test("users' bytes stay text, and a write replaces only what was seen", async (t) => {
  const world = new World(t);
  const node = await world.node("n1", "--single", "--zone", "<b>zone</b>");
  const cli = (...args) => run(...args, "--node", node.address);
  await cli("keyspace", "create", "locks", "--kind", "linearizable", "--keys-max", "10");
  await cli("keyspace", "create", "sessions", "--last-writer", "--ttl", "30m");
  const ttls = { default: "1h", locks: "1h", sessions: "never" };
  for (const [keyspace, ttl] of Object.entries(ttls)) await cli("put", "-k", keyspace, HOSTILE, HOSTILE, "--ttl", ttl);
  await cli("put", "..", "hello", "--sort", "a+b/%");
  const { page, inspect, see, go, press } = await world.open(node.url);
  await see("zone <b>zone</b>");
  await see("keyspace locks: create");

  await go("Data");
  await see("1 of 10");
  await go("default");
  await see(".. items");
  await inspect("browse");
  await go("..");
  await go("a+b/%");
  await see("hello");
  await see("List the items of this key");
  await press("hex");
  await see("68 65 6c 6c 6f");
  await press("Delete…");
  await press("Yes, delete it");
  await see("This key has no value.");
  await inspect("key-empty");

  for (const [keyspace, ttl] of Object.entries(ttls)) {
    await go("Data");
    await go(keyspace);
    await page.getByRole("heading", { name: keyspace }).waitFor();
    await go(HOSTILE);
    assert.equal(await page.getByRole("group", { name: "Value", exact: true }).innerText(), HOSTILE);
    await page.getByLabel("New value").fill("mine");
    await cli("put", "-k", keyspace, HOSTILE, "theirs", "--ttl", ttl);
    await press("Write");
    await see("Nothing was done, since the key has changed.");
    await see("theirs");
    await inspect(`key-${keyspace}`);
    await press("Write over it");
    await see("Written.");
    assert.equal(await cli("get", "-k", keyspace, HOSTILE), "mine\n");
    assert.equal(await page.getByText("expires in").count(), ttl === "never" ? 0 : 1);
  }

  const status = (path, headers) => new Promise((done) => get(node.url + path, { headers }, (answer) => done(answer.resume().statusCode)));
  const proof = { "x-dynamokv-console": "page" };
  assert.equal(await status("/api/cluster", proof), 200);
  assert.equal(await status("/", { host: "other.example" }), 403);
  assert.equal(await status("/api/cluster", { ...proof, origin: "http://other.example" }), 403);
  assert.equal(await status("/v1/keyspaces/locks/keys", {}), 404);
  assert.equal(await status("/playground", proof), 404);
});

test("a cart is listed with its type, shows its expiry, and is deleted whole", async (t) => {
  const world = new World(t);
  const node = await world.node("n1", "--single");
  const cli = (...args) => run(...args, "--node", node.address);
  await cli("keyspace", "create", "shop", "--crdt-ttl", "30d");
  await cli("map", "add", "-k", "shop", "cart:ada", "milk", "3");
  await cli("put", "-k", "shop", "cart:ada", "hello", "--sort", "note");
  await cli("put", "-k", "shop", "drink", "tea");
  const { inspect, see, go, press } = await world.open(`${node.url}/#/data`);

  await see("crdt-ttl-s=2592000");
  await go("cart:ada › milk");
  await see(/the key expires in (29|30) days/);
  await go("shop");
  await see("cart:ada items map");
  await see("drink value");

  await go("cart:ada");
  await press("Delete the whole key…");
  await inspect("key-whole");
  await press("Yes, delete all of it");
  await see("The whole key was deleted.");
  await see("This key has no value.");
  await go("shop");
  await see("1 in all");
});

test("each role sees and does what it may", async (t) => {
  const world = new World(t);
  const dir = `${world.folder}/certs`;
  await run("certs", "create", "--dir", dir);
  await run("certs", "node", "n1", "--dir", dir);
  const node = await world.node("n1", "--single", "--tls-cert", `${dir}/n1.crt`);
  const admin = ["--node", node.address, "--tls-cert", `${dir}/admin.crt`];
  const token = async (...args) => JSON.parse(await run("token", "create", ...args, ...admin, "-o", "json")).token;
  for (const keyspace of ["shop", "pay"]) await run("keyspace", "create", keyspace, ...admin);
  await run("put", "-k", "shop", "cart", "tea", ...admin);
  await run("put", "-k", "pay", "salary", "much", ...admin);
  const { page, inspect, see } = await world.open(node.url, { ignoreHTTPSErrors: true });
  const signIn = async (text) => {
    await page.getByLabel("Token").fill(text);
    await page.keyboard.press("Enter");
  };
  await signIn("nonsense");
  await page.getByRole("alert").waitFor();
  await inspect("sign-in");

  for (const [name, roles, keys, ofCart] of [
    ["reader", ["read"], ["salary", "cart"], "Your roles do not allow a write"],
    ["shop", ["write", "--keyspace", "shop"], ["cart"], "New value"],
    ["operator", ["operate"], [], "does not have the role read"],
    ["keeper", ["maintain"], [], "does not have the role read"],
  ]) {
    await signIn(await token(name, "--role", ...roles));
    await page.getByRole("link", { name: "Overview" }).click();
    await see("The only node is up.");
    await see("a token: create, by admin");
    await page.getByRole("link", { name: "Data" }).first().click();
    await page.getByRole("heading", { name: "Largest keys" }).waitFor();
    assert.deepEqual(await page.getByRole("group", { name: "Largest keys" }).getByRole("link").allInnerTexts(), keys);
    await page.goto(`${node.url}/#/key?keyspace=shop&key=Y2FydA==`);
    await see(ofCart);
    assert.equal(await page.getByText("tea").count() > 0, keys.length > 0);
    await page.getByRole("button", { name: "Sign out" }).click();
  }

  const laptop = await world.start("console", "--port", "0", ...admin);
  await page.goto(laptop.url.split("#")[0]);
  await see("open the whole address");
  await page.goto(laptop.url);
  await see("The only node is up.");
  await eventually("the secret has left the address", () => !page.url().includes("secret"));
  await page.goto(new URL("/#/key?keyspace=pay&key=c2FsYXJ5", laptop.url).href);
  await see("much");
});

test("a viewer with the role maintain cancels a leave", async (t) => {
  const world = new World(t);
  const dir = `${world.folder}/certs`;
  await run("certs", "create", "--dir", dir);
  const start = async (name, ...args) => {
    await run("certs", "node", name, "--dir", dir);
    return world.node(name, "--tls-cert", `${dir}/${name}.crt`, ...args);
  };
  const n1 = await start("n1", "--bootstrap");
  const cli = async (...args) => JSON.parse(await run(...args, "--node", n1.address, "--tls-cert", `${dir}/admin.crt`, "-o", "json"));
  const others = [];
  for (const name of ["n2", "n3", "n4", "n5"]) others.push(await start(name, "--seed", n1.address));
  await eventually("all are members", async () => (await cli("ring")).members.length === 5);
  const reader = await cli("token", "create", "reader", "--role", "read");
  const keeper = await cli("token", "create", "keeper", "--role", "maintain");

  // Without two members, a change begins but cannot finish.
  for (const node of others.slice(0, 2)) await node.kill();
  await cli("leave", "n5", "--yes");

  const { page, inspect, see, press } = await world.open(`${n1.url}/#/changes`, { ignoreHTTPSErrors: true });
  const askAs = async ({ token }) => {
    await page.getByLabel("Token").fill(token);
    await page.keyboard.press("Enter");
    await see("n5 leaves.");
    await press("Cancel the change…");
  };
  await askAs(reader);
  await see("reader does not have the role maintain");
  await press("Sign out");

  await askAs(keeper);
  await see("This would cancel the request of n5 to leave");
  await inspect("changes-cancel");
  await press("Let it go on");
  assert.ok((await cli("ring")).open);

  await press("Cancel the change…");
  await press("Yes, cancel it");
  await see("The members are not changing.");
  await see("Cancelled: the request of n5 to leave");

  await cli("set-replicas", "7", "--yes");
  await see("7 replicas of each key are requested.");
  await press("Cancel the change…");
  await press("Yes, cancel it");
  await see("The members are not changing.");

  await page.getByRole("link", { name: "Events", exact: true }).click();
  await see("cancel for keeper");
});

test("1,000 nodes and 65,536 partitions fit each page", async (t) => {
  const world = new World(t);
  const node = await world.node("n1", "--single", "--partitions", "65536");
  const real = await (await fetch(`${node.url}/api/cluster`, { headers: { "x-dynamokv-console": "page" } })).json();
  assert.equal(real.partitions, 65536);
  const members = Array.from({ length: 1000 }, (_, at) => ({
    ...real.members[0],
    id: at > 0 ? `${at}` : real.members[0].id,
    name: `storage-${at}.eu-central-1.example.org`,
    zone: `rack-${at % 40}`,
    state: at % 97 === 5 ? "down" : "up",
  }));
  const arcs = real.arcs.map((_, at) => [1, 2, 3].map((copy) => (at * 37 + copy * 331) % 1000));
  const joining = members.slice(900).map(({ id }) => id);
  const change = { number: 9, stage: "announced", duty: "", blocked_by: [], joining, leaving: [], removing: [], altered: [] };
  const { page, inspect } = await world.open("about:blank");
  let answer;
  const answered = new Promise((done) => (answer = done));
  await page.route("**/api/cluster", async (route) => route.fulfill({ json: await answered }));
  await page.goto(node.url);
  await page.getByText("Asking the nodes…").waitFor();
  await inspect("loading");
  answer({ ...real, members, arcs, change, replicas: 3 });
  await page.getByRole("button", { name: "Show more of 1,000" }).waitFor();
  await inspect("overview-large");
  await page.getByLabel("Find a node").fill("storage-777.");
  await eventually("one node is left", async () => (await page.getByRole("group", { name: "Members" }).getByRole("row").count()) === 2);
  await page.getByRole("link", { name: "Changes", exact: true }).click();
  await page.getByText("and 95 others join").waitFor();
  await inspect("changes-large");

  // Of the members that are down, only one that the change needs is blamed.
  assert.equal(await page.getByText("It waits for").count(), 0);
  change.blocked_by.push("102");
  await page.getByText("It waits for storage-102.eu-central-1.example.org. Start").waitFor();
  await inspect("changes-waiting");
});
