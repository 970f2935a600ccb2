// Compares the CPU time of a read with that of `node:http` and `JSON.parse` on a kept connection.

import assert from "node:assert/strict";
import http from "node:http";

import { Client } from "../../../console/sdk/node/src/index.js";

const [READS, ROUNDS, LIMIT] = [1000, 15, 1.5];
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

const pairs = [];
while (pairs.length < ROUNDS) pairs.push([await cost(() => ring.get("cost")), await cost(bareRead)]);
const median = (of) => pairs.map(of).sort((a, b) => a - b)[ROUNDS >> 1];
const ratio = median(([own, bare]) => own / bare);
console.log(`Client, node:http: ${ratio.toFixed(2)} times the CPU time (${median(([own]) => own).toFixed(0)} µs)`);
assert.ok(ratio <= LIMIT);
