// What only the Node.js client has. `RINGMASTER_ENDPOINTS` names a node.

import assert from "node:assert/strict";
import { execFileSync, spawn } from "node:child_process";
import { randomBytes } from "node:crypto";
import { once } from "node:events";
import { createServer } from "node:http";
import { test } from "node:test";
import { setTimeout } from "node:timers/promises";

import { Client, LockHeldError, LockLostError, UnknownOutcomeError } from "../../../console/sdk/node/src/index.js";

const ring = new Client();
const source = new URL("../../../console/sdk/node/src/index.js", import.meta.url);

/** The arguments of `node` for a program with its own client. */
const program = (text) => [
  "--input-type=module",
  "-e",
  `import { Client } from "${source}"; const ring = new Client(); ${text}`,
];

test("bad input is refused with its reason", async ({ name: key }) => {
  for (const [reason, call] of [
    [/host:port/, () => new Client("localhost")],
    [/host:port/, () => new Client("ftp://localhost:8081")],
    [/list of endpoints/, () => new Client({ timeout: 1 })],
    [/"cafile"/, () => new Client(undefined, { cafile: "ca.crt" })],
    [/no certificate/, () => new Client(undefined, { caFile: process.argv[1] })],
    [/one token/, () => new Client("https://localhost", { token: "a\r\nb" })],
    [/string/, () => ring.get(7)],
    [/surrogate/, () => ring.get("\ud83d")],
    [/empty/, () => ring.watchKey("")],
    [/undefined/, () => ring.put(key)],
    [/undefined/, () => ring.update(key, () => {})],
    [/undefined/, () => ring.put(key, [undefined])],
    [/NaN/, () => ring.put(key, [NaN])],
    [/Map/, () => ring.put(key, new Map([[1, 2]]))],
    [/Promise/, () => ring.put(key, Promise.resolve(1))],
    [/Buffer/, () => ring.put(key, { nested: Buffer.from("a") })],
    [/too large/, () => ring.put(key, "v".repeat(7 << 20))],
    [/"ifmatch"/, () => ring.put(key, 1, { ifmatch: "c" })],
    [/ifAbsent/, () => ring.put(key, 1, { ifMatch: undefined })],
    [/header/, () => ring.put(key, 1, { ifMatch: "a\r\nb" })],
    [/seconds/, () => ring.lock(key, { ttl: "30s" })],
    [/ttl/, () => ring.lock(key)],
    [/at least 1/, () => ring.register(key, 1, { ttl: 0 })],
  ]) {
    await assert.rejects(async () => call(), reason);
  }
  assert.equal(await ring.get(key), undefined);
});

test("values have JavaScript types", async ({ name: key }) => {
  const value = { big: [2n ** 70n, -(2n ** 53n)], safe: 2 ** 53 - 1, text: '"12345678901234567890\\' };
  await ring.put(key, value);
  assert.deepEqual((await ring.get(key)).value, value);
  const largest = randomBytes(1 << 20);
  await ring.put(key, largest);
  assert.ok(largest.equals((await ring.get(key)).value));
});

test("withLock releases its lock, and reports a loss", async ({ name: key }) => {
  const failing = ring.withLock(key, { ttl: 300_000_000, holder: "me" }, async () => {
    await assert.rejects(ring.lock(key, { ttl: 600, timeout: 0.1 }), LockHeldError);
    throw new Error("of the work");
  });
  await assert.rejects(failing, /of the work/);
  assert.equal(await ring.get(key), undefined);
  const deleted = ring.withLock(key, { ttl: 3 }, async ({ signal }) => {
    await ring.delete(key);
    await setTimeout(600_000, undefined, { signal });
  });
  await assert.rejects(deleted, LockLostError);
});

test("a blocked event loop cannot hide the loss of a lock", async ({ name: key }) => {
  const blocked = ring.withLock(key, { ttl: 2 }, ({ held }) => {
    execFileSync("node", program(`await (await ring.lock("${key}", { ttl: 600 })).release();`));
    assert.equal(held(), false);
  });
  await assert.rejects(blocked, LockLostError);
});

test("a write after a blocked event loop uses no closed connection", async (t) => {
  // a node that closes all connections when it gets a request for /close
  const script = `const server = require("node:http").createServer((request, response) => {
      if (request.url === "/close") server.closeIdleConnections();
      response.end('{"context": "c"}');
    }).listen(0, "127.0.0.1", () => console.log(String(server.address().port)));`;
  const node = spawn("node", ["-e", script]);
  t.after(() => node.kill());
  const endpoint = `127.0.0.1:${String(await once(node.stdout, "data")).trim()}`;
  const client = new Client(endpoint);
  // the connection must not be dropped for its age
  const frozen = performance.now();
  t.mock.method(performance, "now", () => frozen);
  await client.put("a", 1);
  execFileSync("node", ["-e", `require("node:http").get("http://${endpoint}/close", () => process.exit())`]);
  await client.put("a", 2);
});

test("an abort has an unknown outcome only while a write is in flight", async (t) => {
  const controller = new AbortController();
  const node = createServer((request, response) => (request.method === "PUT" ? controller.abort() : response.end()));
  await once(node.listen(0, "127.0.0.1"), "listening");
  t.after(() => node.close());
  const client = new Client(`127.0.0.1:${node.address().port}`);
  const { signal } = controller;
  await assert.rejects(client.put("a", 1, { signal }), UnknownOutcomeError);
  await assert.rejects(client.put("a", 1, { signal }), { name: "AbortError" });
  await client.close();
});

test("a signal ends a watch", async ({ name: key }) => {
  const controller = new AbortController();
  const events = ring.watchKey(key, { signal: controller.signal });
  while ((await events.next()).value.type !== "synced");
  const next = events.next();
  controller.abort();
  await assert.rejects(next, { name: "AbortError" });
});

test("close ends everything, so that the process exits", async ({ name: key }) => {
  const text = `
    await ring.lock("${key}/lock", { ttl: 600 });
    await ring.register("${key}/own", 1, { ttl: 600 });
    await ring.liveMap("${key}");
    await ring.watch("${key}").next();
    await ring.close();
    await ring.get("a").catch((error) => console.log(error.message));`;
  assert.match(String(execFileSync("node", program(text))), /closed/);
  assert.deepEqual(await ring.list(key).next(), { done: true, value: undefined });
});
