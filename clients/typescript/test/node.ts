// One node for the tests of a file, with the linearizable keyspace `exact`.

import { once } from "node:events";
import { type AddressInfo, createServer } from "node:net";
import { after } from "node:test";
import { Client } from "dynamokv";
import { Processes, run } from "./processes.js";

const processes = new Processes({ after }, /listens on (\S+) /);
export const http = await freeAddress();
export const { address: grpc } = await processes.node("n1", "--single", "--http-listen", http);

/** A call that waits for this has not found its cause. */
export const NEVER_MS = 600_000;
export const plain = new Client(http, { timeoutMs: NEVER_MS });
export const exact = plain.withOptions({ keyspace: "exact" });
await plain.put("started", "");
await run("keyspace", "create", "exact", "--kind", "linearizable", "--node", grpc);

export async function freeAddress(): Promise<string> {
  const server = createServer().listen(0, "127.0.0.1");
  await once(server, "listening");
  const { port } = server.address() as AddressInfo;
  await once(server.close(), "close");
  return `127.0.0.1:${port}`;
}
