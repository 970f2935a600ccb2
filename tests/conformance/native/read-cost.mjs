// Compares the CPU time of a read with that of `node:http` and `JSON.parse` on a kept connection, and of the release.

import assert from "node:assert/strict";
import http from "node:http";

import { Client } from "../../../console/sdk/node/src/index.js";

const released = await import(`${process.env.RELEASED_CLIENTS}/node/src/index.js`);
const [READS, ROUNDS, LIMIT, LIMIT_TO_RELEASE] = [1000, 15, 1.5, 1.15];
const [host, port] = process.env.RINGMASTER_ENDPOINTS.split(":");
const agent = new http.Agent({ keepAlive: true });
const ring = new Client();
await ring.put("cost", "v".repeat(100));

const bareRead = () =>
  new Promise((resolve) => {
    http.get({ agent, host, port, path: "/api/v1/data/cost" }, (response) => {
      let text = "";
      response.on("data", (chunk) => (text += chunk)).on("end", () => resolve(JSON.parse(text).value));
    });
  });

async function cost(read) {
  const began = process.cpuUsage();
  for (let done = 0; done < READS; done++) await read();
  const { user, system } = process.cpuUsage(began);
  return (user + system) / READS;
}

async function compare(name, baseline) {
  const pairs = [];
  while (pairs.length < ROUNDS) pairs.push([await cost(() => ring.get("cost")), await cost(baseline)]);
  const median = (of) => pairs.map(of).sort((a, b) => a - b)[ROUNDS >> 1];
  const ratio = median(([own, other]) => own / other);
  console.log(`Client, ${name}: ${ratio.toFixed(2)} times the CPU time (${median(([own]) => own).toFixed(0)} µs)`);
  return ratio;
}

const old = new released.Client();
assert.ok((await compare("node:http", bareRead)) <= LIMIT);
assert.ok((await compare("released", () => old.get("cost"))) <= LIMIT_TO_RELEASE);
