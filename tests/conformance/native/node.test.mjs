// What only the Node.js client has. `RINGMASTER_ENDPOINTS` names a node.

import assert from "node:assert/strict";
import { execFileSync, spawn } from "node:child_process";
import { randomBytes } from "node:crypto";
import { once } from "node:events";
import { createServer } from "node:http";
import { createRequire } from "node:module";
import { test } from "node:test";
import { setTimeout } from "node:timers/promises";
import { inspect } from "node:util";
import { runInNewContext } from "node:vm";

import { Client, LockHeldError, LockLostError, UnknownOutcomeError } from "../../../console/sdk/node/src/index.js";

const ring = new Client();
const source = new URL("../../../console/sdk/node/src/index.js", import.meta.url);

const rejection = (promise) => promise.catch((error) => error.name);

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
    [/list of keys/, () => ring.getMany(key)],
    [/empty/, () => ring.getMany([key, ""])],
    [/linger/, () => ring.liveMap(key, { linger: -1 })],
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

test("each built-in type is kept or refused", async ({ name: key }) => {
  class Point {
    x = 1;
    get length() {
      return this.x;
    }
  }
  class Hidden {
    #x = 1;
    read() {
      return this.#x;
    }
  }
  const kept = [
    [{ a: undefined, b: [null] }, { b: [null] }],
    [Object.create(null), {}],
    [[Object(1), Object("a"), Object(false)], [1, "a", false]],
    [new Point(), { x: 1 }],
    [new Date(0), "1970-01-01T00:00:00.000Z"],
    [new URL("http://a/"), "http://a/"],
    [Object.assign(new Map(), { toJSON: () => 7 }), 7],
    [new Proxy({ a: 1 }, {}), { a: 1 }],
    [runInNewContext("({ a: [{}] })"), { a: [{}] }],
  ];
  for (const [value, stored] of kept) {
    await ring.put(key, value);
    assert.deepEqual((await ring.get(key)).value, stored);
  }
  await ring.put(key, runInNewContext("Uint8Array.of(7)"));
  assert.deepEqual((await ring.get(key)).value, Buffer.of(7));

  // the classes of the language itself, so that a new one needs a decision here
  const classes = Object.getOwnPropertyNames(runInNewContext("globalThis")).filter((name) => /^[A-Z]/.test(name));
  const keptClasses = ["Object", "Array", "Number", "String", "Boolean", "BigInt", "Date", "Proxy"];
  const special = {
    Symbol: () => Symbol(),
    Promise: () => Promise.resolve(),
    DataView: () => new DataView(new ArrayBuffer(1)),
    WeakRef: () => new WeakRef({}),
    FinalizationRegistry: () => new FinalizationRegistry(() => {}),
    AggregateError: () => new AggregateError([]),
    Iterator: () => [1].values(),
  };
  const create = (type) => (type.prototype ? new type() : type);
  const instance = (name) => special[name]?.() ?? create(globalThis[name]);
  const refused = classes.filter((name) => !keptClasses.includes(name)).map(instance);
  refused.push(new Date(NaN), Object(NaN), Object(Symbol()), new Hidden(), new Array(1), [1].values());
  refused.push((function* () {})(), runInNewContext("new Map()"), Object.assign(new Error("a"), { code: 1 }));
  refused.push(new URLSearchParams("a=1"), new Headers({ a: "1" }), new Blob(["a"]), new FormData(), new Response());
  for (const value of refused) await assert.rejects(ring.put(key, [value]), /JSON cannot hold/, inspect(value));
  for (const value of [{ toJSON() {} }, new Int32Array(1)]) await assert.rejects(ring.put(key, value), TypeError);
});

test("a map has each change, and its snapshots and iterators have none", async ({ name: key }) => {
  await ring.put(`${key}/0`, 0);
  const map = await ring.liveMap(`${key}/`);
  for (const read of [() => map.snapshot(), () => map.keys(), () => map.values(), () => map[Symbol.iterator]()]) {
    const [size, taken] = [map.size, read()];
    await ring.put(`${key}/${size}`, size);
    while (!map.has(`${key}/${size}`)) await setTimeout(5);
    assert.deepEqual([[...taken].length, map.size], [size, size + 1]);
  }
  map.close();
});

test("a task that dies is reported", async (t) => {
  const [client, key, bug] = [new Client(), t.name, new TypeError("a bug")];
  const map = await client.liveMap(`${key}/`);
  const lock = await client.lock(`${key}.lock`, { ttl: 30 });
  const registration = await client.register(`${key}.own`, 1, { ttl: 3 });
  const require = createRequire(source);
  t.mock.method(require("./keys.js"), "renew", () => assert.fail(bug));
  t.mock.method(require("./map-state.js").MapState.prototype, "apply", () => assert.fail(bug));
  await client.put(`${key}/a`, 1);
  while (!map.error || !registration.error || lock.held()) await setTimeout(20);
  assert.deepEqual([map.error.cause, registration.error.cause, lock.signal.reason.cause.cause], [bug, bug, bug]);
  await client.close();
});

test("the reason of an abort passes through each call, even if it is an error of the client", async ({ name: key }) => {
  const absent = await ring.renew(key, 600).catch((error) => error);
  const [signal, ttl] = [AbortSignal.abort(absent), 600];
  for (const call of [
    () => ring.get(key, { signal }),
    () => ring.update(key, () => 1, { signal }),
    () => ring.lock(key, { ttl, signal }),
    () => ring.register(key, 1, { ttl, signal }),
    () => ring.watchKey(key, { signal }).next(),
  ]) {
    await assert.rejects(call, (error) => error === absent);
  }
});

test("an update may wait for another of its key", async ({ name: key }) => {
  const change = async (value) => (value ?? (await ring.update(key, () => 10))) + 1;
  assert.equal(await ring.update(key, change), 11);
});

test("an abort ends the calls that wait in a queue", async (t) => {
  const controller = new AbortController();
  const node = createServer(() => controller.abort());
  await once(node.listen(0, "127.0.0.1"), "listening");
  t.after(() => node.close());
  const client = new Client(`127.0.0.1:${node.address().port}`, { retryFor: 0, timeout: 600 });
  const running = Array.from({ length: 32 }, () => client.get("a").catch((error) => error.name));
  const { signal } = controller;
  for (const waiting of [client.get("a", { signal }), client.update("a", () => 1, { signal })].map(rejection)) {
    assert.equal(await waiting, "AbortError");
  }
  await client.close();
  assert.deepEqual(new Set(await Promise.all(running)), new Set(["ClosedError"]));
});

test("close may run inside a block, which then succeeds", async ({ name: key }) => {
  const client = new Client();
  const result = await client.withLock(key, { ttl: 600 }, async ({ signal }) => {
    await client.close();
    return [signal.reason.name, Boolean(await ring.get(key))];
  });
  assert.deepEqual([result, await ring.get(key)], [["AbortError", true], undefined]);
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

test("a process that exits at the error of a closed client has released its keys", async ({ name: key }) => {
  const text = `await ring.register("${key}/own", 1, { ttl: 600 }); await ring.lock("${key}/lock", { ttl: 600 });
    try { for await (const event of ring.watch("none/")) ring.close(); } finally { process.exit(0); }`;
  execFileSync("node", program(text));
  assert.deepEqual([await ring.get(`${key}/own`), await ring.get(`${key}/lock`)].filter(Boolean), []);
});

test("a process that exits at the error of a closed client has let its block end", async ({ name: key }) => {
  const text = `const events = ring.watch("none/"); await events.next();
    ring.withLock("${key}", { ttl: 600 }, () => { ring.close(); return new Promise((end) => setTimeout(end, 20)); });
    try { for await (const event of events); } finally { process.exit(0); }`;
  execFileSync("node", program(text));
  assert.ok(!(await ring.get(key)));
});

test("a block that waits for a call releases its lock before close returns", async ({ name: key }) => {
  const text = `await ring.withLock("${key}", { ttl: 600 }, async () => {
      const events = ring.watch("none/"); await events.next();
      ring.close().then(() => process.exit(0));
      try { for await (const event of events); } catch {}
    });`;
  execFileSync("node", program(text));
  assert.ok(!(await ring.get(key)));
});

test("work that never settles keeps neither its lock nor the process after close", async ({ name: key }) => {
  const text = `ring.withLock("${key}", { ttl: 600 }, () => { ring.close(); return new Promise(() => {}); });`;
  execFileSync("node", program(text), { timeout: 60_000 });
  assert.ok(!(await ring.get(key)));
});
