// Calls a store for features.py: by the TypeScript client whose file is the second argument, or
// else by ioredis. Each line of input asks for some calls, and is answered with "done".

const { randomBytes } = require("node:crypto");
const { createInterface } = require("node:readline");

function dynamokv(addresses, file) {
  const { Client } = require(file);
  const client = new Client(addresses, { keyspace: "last-writer", timeoutMs: 60_000 });
  return { get: (key) => client.get(key), put: (key, value) => client.put(key, value) };
}

function ioredis(address) {
  const Redis = require("ioredis");
  const client = new Redis(address);
  return {
    get: (key) => client.get(key),
    put: (key, value) => client.pipeline().set(key, value).wait(1, 0).exec(),
  };
}

const [address, file] = process.argv.slice(2);
const store = file ? dynamokv(address, file) : ioredis(address);

createInterface(process.stdin).on("line", async (line) => {
  const [call, ...numbers] = line.split(" ");
  const [count, width, length] = numbers.map(Number);
  const value = randomBytes(length / 2).toString("hex");

  for (let first = 0; first < count; first += width) {
    const keys = Array.from({ length: width }, (_, at) => `${length}:${first + at}`);
    await Promise.all(keys.map((key) => store[call](key, value)));
  }
  console.log("done");
});
