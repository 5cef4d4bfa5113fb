// The usual calls of the libraries for Node.js, on the server at REDIS_URL.
/* global fetch */
import assert from "node:assert/strict";
import { once } from "node:events";
import { env, kill } from "node:process";
import { test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";

import { RedisStore } from "connect-redis";
import express from "express";
import session from "express-session";
import Redis from "ioredis";
import { RateLimiterRedis, RateLimiterRes } from "rate-limiter-flexible";
import { createClient, WatchError } from "redis";

const url = env.REDIS_URL;
const { deepEqual, equal, ok, rejects } = assert;
const range = (length) => Array.from({ length }, (_, index) => index);

async function ioredis(t, options = {}) {
  const redis = new Redis(url, options);
  t.after(() => redis.quit());
  await redis.flushdb();
  return redis;
}

async function nodeRedis(t, options = {}) {
  const redis = await createClient({ url, ...options }).connect();
  t.after(() => redis.close());
  await redis.flushDb();
  return redis;
}

for (const protocol of [2, 3]) {
  test(`ioredis, RESP${protocol}`, async (t) => {
    const redis = await ioredis(t, { protocol, connectionName: "shop" });
    equal(await redis.set("a", "1", "EX", 100, "NX"), "OK");
    deepEqual(await redis.mget("a", "missing"), ["1", null]);
    equal(await redis.hset("h", { a: 1, b: 2 }), 2);
    deepEqual(await redis.hgetall("h"), { a: "1", b: "2" });
    equal(await redis.zadd("z", 2, "a", 1.5, "b"), 2);
    deepEqual(await redis.zrange("z", 0, -1, "WITHSCORES"), ["b", "1.5", "a", "2"]);
    await rejects(redis.incr("h"), /WRONGTYPE/);

    const values = (replies) => replies.map(([error, value]) => error ?? value);
    deepEqual(values(await redis.multi().incr("a").persist("a").exec()), [2, 1]);
    const pipeline = redis.pipeline().rpush("l", "x", "y").del("a").lrange("l", 0, -1);
    deepEqual(values(await pipeline.exec()), [2, 1, ["x", "y"]]);
    deepEqual(await Promise.all(range(200).map(() => redis.incr("n"))), range(201).slice(1));

    const lua = "return redis.call('INCRBY', KEYS[1], ARGV[1])";
    redis.defineCommand("add", { numberOfKeys: 1, lua });
    deepEqual([await redis.add("n", 5), await redis.add("n", 5)], [205, 210]);
    const keys = await redis.scanStream({ count: 2 }).toArray();
    deepEqual(new Set(keys.flat()), new Set(["h", "l", "n", "z"]));
  });

  test(`node-redis, RESP${protocol}`, async (t) => {
    const redis = await nodeRedis(t, { RESP: protocol, name: "shop" });
    const other = await nodeRedis(t);
    equal(await redis.set("a", "1", { EX: 100, NX: true }), "OK");
    deepEqual(await redis.mGet(["a", "missing"]), ["1", null]);
    equal(await redis.hSet("h", { a: 1, b: 2 }), 2);
    deepEqual({ ...(await redis.hGetAll("h")) }, { a: "1", b: "2" });
    equal(await redis.zAdd("z", { value: "a", score: 1.5 }), 1);
    deepEqual(await redis.zRangeWithScores("z", 0, -1), [{ value: "a", score: 1.5 }]);
    await rejects(redis.incr("h"), /WRONGTYPE/);

    deepEqual(await redis.multi().incr("a").sAdd("s", "x").sMembers("s").exec(), [2, 1, ["x"]]);
    await redis.watch("a");
    await other.incr("a");
    await rejects(redis.multi().set("a", "0").exec(), WatchError);
    equal(await redis.eval("return redis.call('GET', KEYS[1])", { keys: ["a"] }), "3");

    const keys = new Set();
    for await (const page of redis.scanIterator({ COUNT: 2 })) page.forEach((key) => keys.add(key));
    deepEqual(keys, new Set(["a", "h", "s", "z"]));
  });
}

for (const database of [0, 1]) {
  test(`connect-redis, database ${database}`, async (t) => {
    const client = await nodeRedis(t, { database });
    const store = new RedisStore({ client });
    const server = express()
      .use(session({ store, secret: "only for tests", resave: false, saveUninitialized: false }))
      .get("/visit", ({ session }, reply) => reply.json((session.n = (session.n ?? 0) + 1)))
      .get("/look", ({ session }, reply) => reply.json(session.n))
      .get("/logout", ({ session }, reply) => session.destroy(() => reply.json(0)))
      .listen(0, "127.0.0.1");
    t.after(() => server.close());
    await once(server, "listening");
    const browser = (cookie = "") => async (path) => {
      const address = `http://127.0.0.1:${server.address().port}/${path}`;
      const reply = await fetch(address, { headers: { cookie } });
      cookie = reply.headers.get("set-cookie")?.split(";")[0] ?? cookie;
      return reply.json();
    };

    const [ada, bob] = [browser(), browser()];
    deepEqual([await ada("visit"), await ada("visit"), await bob("visit")], [1, 2, 1]);
    equal(await store.length(), 2);
    await bob("logout");
    deepEqual((await store.all()).map(({ n }) => n), [2]);
    // A request that changes nothing renews the session.
    const [key] = await client.keys("sess:*");
    equal(await client.expire(key, 100), 1);
    equal(await ada("look"), 2);
    ok((await client.ttl(key)) > 86_000);
    await store.clear();
    equal(await ada("visit"), 1);
  });
}

for (const [name, connect] of Object.entries({ ioredis, nodeRedis })) {
  test(`rate-limiter-flexible over ${name}`, async (t) => {
    const store = { storeClient: await connect(t), useRedisPackage: connect === nodeRedis };
    const limiter = new RateLimiterRedis({ ...store, points: 25, duration: 600 });
    const hits = await Promise.allSettled(range(40).map(() => limiter.consume("ada")));
    equal(hits.filter(({ value }) => value).length, 25);
    equal(hits.filter(({ reason }) => reason instanceof RateLimiterRes).length, 15);
    const { consumedPoints, msBeforeNext } = await limiter.get("ada");
    equal(consumedPoints, 40);
    ok(msBeforeNext > 570_000 && msBeforeNext <= 600_000, `${msBeforeNext} ms`);
    equal((await limiter.reward("ada", 20)).remainingPoints, 5);
    await limiter.block("bob", 600);
    await rejects(limiter.consume("bob"), RateLimiterRes);
    ok(await limiter.delete("bob"));
    equal((await limiter.consume("bob")).remainingPoints, 24);
  });
}

test("ioredis counts exactly through twenty stalls", { skip: !env.SERVER_IS_OURS }, async (t) => {
  const redis = await ioredis(t);
  const server = Number(/process_id:(\d+)/.exec(await redis.info("server"))[1]);
  const connection = await redis.client("ID");

  const outcomes = { OK: 0, UNKNOWN: 0, NOTAPPLIED: 0 };
  const count = async () => {
    const code = await redis.incr("n").then(() => "OK", ({ message }) => message.split(" ")[0]);
    ok(code in outcomes, code);
    outcomes[code] += 1;
  };

  // Some callers wait for their replies, and one sends on regardless.
  let isOver = false;
  const patient = range(8).map(async () => {
    while (!isOver) await count();
  });
  const steady = (async () => {
    const sent = [];
    for (; !isOver; await sleep(10)) sent.push(count());
    await Promise.all(sent);
  })();

  for (let stalls = 0; stalls < 20; stalls += 1) {
    const enough = outcomes.OK + 200;
    while (outcomes.OK < enough) await sleep(7);
    kill(server, "SIGSTOP");
    await sleep(1000);
    kill(server, "SIGCONT");
  }
  isOver = true;
  await Promise.all([...patient, steady]);

  const counter = Number(await redis.get("n"));
  t.diagnostic(JSON.stringify({ counter, ...outcomes }));
  ok(outcomes.OK <= counter && counter <= outcomes.OK + outcomes.UNKNOWN);
  equal(await redis.client("ID"), connection);
});
