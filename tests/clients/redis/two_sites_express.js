// The Express application of two_sites.py.

import { env, stdout } from "node:process";

import { RedisStore } from "connect-redis";
import express from "express";
import session from "express-session";
import { createClient } from "redis";

const client = await createClient({ url: env.REDIS_URL }).connect();
const store = new RedisStore({ client });

const server = express()
  .use(session({ store, secret: "only for tests", resave: false, saveUninitialized: false }))
  .get("/visit", ({ session }, reply) => reply.json((session.n = (session.n ?? 0) + 1)))
  .get("/look", ({ session }, reply) => reply.json(session.n ?? 0))
  .get("/logout", ({ session }, reply, fail) => session.destroy((error) => (error ? fail(error) : reply.json(0))))
  .listen(0, "127.0.0.1", () => stdout.write(`Listening at: http://127.0.0.1:${server.address().port}\n`));
